//! A copy of offsets is still on its way to the coordinators when the topic is stopped.

use std::time::Duration;

use protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use protocol::messages::describe_share_group_offsets_request as describe;
use protocol::messages::{
    AlterShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest, OffsetFetchRequest,
};
use tokio::time::{Instant, sleep};

use crate::harness::mirroring::operator::{MIRROR, MIRROR_RESOURCE, Start};
use crate::harness::mirroring::pair::{self, Pair};
use crate::harness::mirroring::site::{Site, TOPIC, accepted, retry};
use crate::harness::simulation::{self, Simulation, WAIT_TIMEOUT};
use crate::harness::trace::Trace;

/// The mirror sends this many commits at a time, in the order of the groups' names.
const COMMITS_MAX: usize = net::LINK_REQUESTS_MAX / 2;

/// Both names follow those of the other groups.
const CONSUMERS: &str = "readers";
const SHARERS: &str = "workers";

/// Long enough for a stop, and for the commits after it.
const DELAY: Duration = Duration::from_secs(1);

async fn start(trace: &Trace) -> Pair {
    let settings = [
        // Heartbeats take the delayed link too.
        ("broker.heartbeat.interval.ms", "2000"),
        ("broker.session.timeout.ms", "9000"),
        ("controller.quorum.election.timeout.ms", "3000"),
        ("mirror.topic.num.partitions", "1"),
        ("offsets.topic.num.partitions", "1"),
        ("share.coordinator.state.topic.num.partitions", "1"),
    ];
    let source = Site::new(Box::pin(Simulation::start(0, 1, &settings, trace)).await);
    let standby = Site::new(Box::pin(Simulation::start(1, 1, &settings, trace)).await);
    let mut pair = Pair::new(0, source, standby, 1);
    pair.source.create_topic(TOPIC, 1).await;
    pair.write(10).await;
    move_other_groups(&pair.source, 1).await;
    move_groups(&pair.source, 1).await;
    pair.standby.create_mirror(&pair.source).await;
    pair.standby.set(MIRROR_RESOURCE, MIRROR, "mirror.groups.include", ".*").await;
    pair.standby.start(Start::Keep).await;
    await_positions(&pair.standby, 1).await;
    pair
}

/// Moves the groups whose commits the mirror sends first.
async fn move_other_groups(site: &Site, offset: i64) {
    for index in 0..COMMITS_MAX {
        site.commit_for(&format!("group-{index}"), 0, offset).await;
    }
}

/// Moves the consumer group and the share group.
async fn move_groups(site: &Site, start_offset: i64) {
    site.commit_for(CONSUMERS, 0, start_offset).await;

    let partitions =
        vec![AlterShareGroupOffsetsRequestPartition { start_offset, ..Default::default() }];
    let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name: TOPIC.into(), partitions }];
    let request = AlterShareGroupOffsetsRequest { group_id: SHARERS.into(), topics };
    retry("a reset", async || accepted(site.call_any(request.clone()).await?.error_code)).await;
}

/// The offsets of the consumer group and of the share group.
async fn positions(site: &Site) -> [Option<i64>; 2] {
    let committed = site.committed_by(CONSUMERS, 0).await;

    let group =
        describe::DescribeShareGroupOffsetsRequestGroup { group_id: SHARERS.into(), topics: None };
    let request = DescribeShareGroupOffsetsRequest { groups: vec![group], ..Default::default() };
    let response = site.call_any(request).await.unwrap();
    let topic = response.groups[0].topics.first();
    [committed, topic.map(|topic| topic.partitions[0].start_offset)]
}

/// The offset of the first group. With origins, the response does not wait for the delayed link.
async fn first_stored_offset(site: &Site) -> i64 {
    let request = OffsetFetchRequest::for_groups(&["group-0".to_owned()]);
    let response = site.call_any(OffsetFetchRequest { include_origins: true, ..request }).await;
    response.unwrap().groups[0].topics[0].partitions[0].committed_offset
}

async fn await_positions(site: &Site, offset: i64) {
    retry("the copy", async || match positions(site).await {
        found if found == [Some(offset); 2] => Ok(()),
        found => Err(format!("{found:?}")),
    })
    .await;
}

/// Returns while the offset 2 of both groups is on its way from the mirror to their coordinator.
async fn delay_copy(Pair { source, standby, .. }: &Pair) {
    // One copy has to find all changes, so none may be under way.
    standby.cluster.to_source.cut();
    sleep(5 * DELAY).await;
    move_other_groups(source, 2).await;
    move_groups(source, 2).await;

    let node = standby.cluster.nodes()[0];
    let link = standby.cluster.faults(node, node);
    link.delay(DELAY, DELAY);
    standby.cluster.to_source.heal();
    let began = Instant::now();
    while first_stored_offset(standby).await != 2 {
        assert!(began.elapsed() < WAIT_TIMEOUT, "the first commits do not arrive");
        sleep(DELAY / 10).await;
    }
    sleep(DELAY / 10).await;
    link.clear();
}

#[test]
fn offsets_read_before_a_stop_do_not_replace_later_ones_and_a_restart_copies_again() {
    simulation::in_virtual_time(0, pair::trace_level(), async |trace: &Trace| {
        let mut pair = Box::pin(start(trace)).await;
        Box::pin(delay_copy(&pair)).await;

        pair.standby.stop().await;
        pair.row("STOPPED", |row| row.state == "STOPPED").await;
        assert_eq!(positions(&pair.standby).await, [Some(1); 2], "the copy came too early");
        move_groups(&pair.standby, 9).await;
        sleep(3 * DELAY).await;
        assert_eq!(positions(&pair.standby).await, [Some(9); 2]);

        move_groups(&pair.source, 10).await;
        pair.standby.start(Start::Keep).await;
        await_positions(&pair.standby, 10).await;
        pair.end(trace).await;
    });
}
