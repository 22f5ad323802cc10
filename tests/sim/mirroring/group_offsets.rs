//! How often the offsets of groups are copied from a distant source, in virtual time.

use std::time::Duration;

use actors::runtime::entropy::Entropy;
use protocol::messages::OffsetFetchRequest;
use protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use tokio::time::{Instant, sleep};
use tracing::Level;

use crate::harness::clients::client::Client;
use crate::harness::mirroring::clients::Producer;
use crate::harness::mirroring::operator::{MIRROR, MIRROR_RESOURCE, Start};
use crate::harness::mirroring::pair::SETTINGS;
use crate::harness::mirroring::site::{Site, TOPIC};
use crate::harness::simulation::{self, Simulation, WAIT_TIMEOUT};
use crate::harness::trace::Trace;

/// A source with a coordinator on each of its three nodes, and a standby that copies all groups.
async fn start(round_trip: Duration, trace: &Trace) -> (Site, Site) {
    let own = [
        ("offsets.topic.num.partitions", "3"),
        ("offsets.topic.replication.factor", "1"),
        ("mirror.metadata.refresh.interval.ms", "30000"),
    ];
    let settings = [&SETTINGS[..], &own].concat();
    let source = Site::new(Box::pin(Simulation::start(0, 3, &settings, trace)).await);
    let standby = Site::new(Box::pin(Simulation::start(1, 1, &settings, trace)).await);
    let admin = Client::new("admin", &source.cluster.running, Entropy::seeded(0), trace);
    admin.create(TOPIC, 1, 1, &[]).await;
    Producer::default().write(&source, 0, &(0..10).collect::<Vec<_>>()).await;
    standby.cluster.to_source.lead_to(&source.cluster.running, round_trip);
    standby.create_mirror(&source).await;
    standby.set(MIRROR_RESOURCE, MIRROR, "mirror.groups.include", ".*").await;
    standby.start(Start::Keep).await;
    // Syncs are more frequent at first.
    sleep(Duration::from_secs(8)).await;
    (source, standby)
}

/// The longest time until a commit is copied, while the source has so many other groups.
fn longest_delay(groups: usize, round_trip: Duration) -> Duration {
    let story = async |trace: &Trace| {
        let (mut source, mut standby) = Box::pin(start(round_trip, trace)).await;
        let mut request = OffsetFetchRequest::default();
        for group_id in (0..groups).map(|index| format!("group-{index}")) {
            source.commit_for(&group_id, 0, 7).await;
            let group = OffsetFetchRequestGroup { group_id, topics: None, ..Default::default() };
            request.groups.push(group);
        }
        let mut delays = Vec::new();
        for offset in 1..=4 {
            source.commit(0, offset).await;
            let began = Instant::now();
            while standby.committed(0).await != Some(offset) {
                assert!(began.elapsed() < WAIT_TIMEOUT, "offset {offset} is not copied");
                sleep(Duration::from_millis(50)).await;
            }
            delays.push(began.elapsed());
        }
        let response = standby.call_any(request).await.unwrap();
        let copied =
            response.groups.iter().map(|group| group.topics[0].partitions[0].committed_offset);
        assert_eq!(copied.collect::<Vec<_>>(), vec![7; groups]);
        trace.end();
        source.cluster.end().await;
        standby.cluster.end().await;
        // Only the later commits come right after a copy.
        delays.into_iter().skip(1).max().unwrap()
    };
    simulation::in_virtual_time(0, Level::WARN, story).1
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn offsets_of_a_thousand_groups_are_copied_about_every_second() {
    let delay = longest_delay(1_000, Duration::from_millis(20));
    assert!((900..=1_300).contains(&delay.as_millis()), "{delay:?}");
}

/// A copy that waits for the records takes five round trips.
#[test]
#[ignore = "long: 1,000 groups, like the test before it"]
fn slow_copies_take_a_tenth_of_the_time() {
    let delay = longest_delay(1, Duration::from_millis(80));
    assert!((3_700..=4_300).contains(&delay.as_millis()), "{delay:?}");
}
