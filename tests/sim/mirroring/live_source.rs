//! The client's stop has one second to find out whether producers still write to the source.

use std::time::Duration;

use operations::admin::MirrorAdmin;
use operations::request::{TopicRequest, TopicSelector};
use operations::stop::{self, source::StopObservation};
use operations::wait::WaitOptions;
use tokio::join;
use tokio::time::sleep;

use crate::harness::mirroring::operator::{MIRROR, Start};
use crate::harness::mirroring::pair::{self, Pair};
use crate::harness::mirroring::site::TOPIC;
use crate::harness::mirroring::tool::Tool;
use crate::harness::simulation::WAIT_TIMEOUT;

async fn stop_topic(admin: &MirrorAdmin) -> StopObservation {
    let topics = TopicSelector::parse(TOPIC);
    let request = TopicRequest::new(MIRROR, &topics);
    let stopped = stop::run(admin, &request, WaitOptions::silent(WAIT_TIMEOUT)).await;
    stopped.unwrap().report.unwrap().source
}

/// Stops the topic while the source gets `count` records, ten in a second. Returns whether the
/// stop reports that the topic is growing.
async fn stop_amid_writes(pair: &mut Pair, count: u32) -> bool {
    pair.write(1).await;
    pair.converge().await;
    let admin = Tool::new(pair).standby();
    let writing = async {
        for _ in 0..count {
            pair.write(1).await;
            sleep(Duration::from_millis(100)).await;
        }
    };
    let (source, ()) = join!(Box::pin(stop_topic(&admin)), Box::pin(writing));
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

#[test]
fn stop_reports_a_source_that_responds_too_late() {
    pair::run_without_mirror(1, async |pair| {
        // One query of the source takes three round trips.
        let latency = Duration::from_millis(350);
        pair.standby.cluster.to_source.lead_to(&pair.source.cluster.running, latency);
        pair.standby.create_mirror(&pair.source).await;
        pair.standby.start(Start::Keep).await;
        assert!(stop_topic(&Tool::new(pair).standby()).await.is_unconfirmed);
    });
}

#[test]
fn stop_does_not_report_a_source_that_refuses_connections_as_slow() {
    pair::run(1, async |pair| {
        pair.write(1).await;
        pair.converge().await;
        pair.standby.cluster.to_source.cut();
        let source = stop_topic(&Tool::new(pair).standby()).await;
        assert!(!source.is_unconfirmed && !source.status.errors.is_empty());
    });
}
