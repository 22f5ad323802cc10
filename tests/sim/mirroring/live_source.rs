//! The client's stop has one second to find out whether producers still write to the source.

use std::time::Duration;

use client::mirrors::request::{TopicRequest, TopicSelector};
use client::mirrors::stop;
use client::mirrors::wait::WaitOptions;
use tokio::join;
use tokio::time::sleep;

use crate::harness::mirroring::operator::MIRROR;
use crate::harness::mirroring::pair::{self, Pair};
use crate::harness::mirroring::site::TOPIC;
use crate::harness::mirroring::tool::Tool;
use crate::harness::simulation::WAIT_TIMEOUT;

/// Stops the topic while the source gets `count` records, ten in a second. Returns whether the
/// stop reports that the topic is growing.
async fn stop_amid_writes(pair: &mut Pair, count: u32) -> bool {
    pair.write(1).await;
    pair.converge().await;
    let (admin, topics) = (Tool::new(pair).standby(), TopicSelector::parse(TOPIC));
    let request = TopicRequest::new(MIRROR, &topics);
    let stopping = stop::run(&admin, &request, WaitOptions::silent(WAIT_TIMEOUT));
    let writing = async {
        for _ in 0..count {
            pair.write(1).await;
            sleep(Duration::from_millis(100)).await;
        }
    };
    let (stopped, ()) = join!(Box::pin(stopping), Box::pin(writing));
    let source = stopped.unwrap().report.unwrap().source;
    assert!(!source.status.partitions.is_empty(), "the first response came too late");
    assert!(!source.is_unconfirmed, "the second response came too late");
    source.growing.contains(TOPIC)
}

#[test]
fn stop_reports_a_topic_that_still_grows_at_the_source() {
    pair::run(1, async |pair| assert!(stop_amid_writes(pair, 50).await));
}

#[test]
fn stop_does_not_report_an_idle_topic_as_growing() {
    pair::run(1, async |pair| assert!(!stop_amid_writes(pair, 0).await));
}
