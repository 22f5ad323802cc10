//! Copying from a Kafka in another region, over a link that limits each connection and can break.

use std::sync::Arc;
use std::time::Duration;

use operations::admin::MirrorAdmin;
use operations::request::{LocalRecordsPolicy, TopicRequest, TopicSelector};
use protocol::batch::BatchBuilder;
use protocol::ids::TopicPartition;
use storage::ReadView;
use tokio::time::sleep;

use crate::harness::distant_link::{DistantLink, ROUND_TRIP};
use crate::harness::mirroring::operator::{MIRROR, MIRROR_RESOURCE};
use crate::harness::mirroring::pair::{self, Pair};
use crate::harness::mirroring::site::{Site, batches};
use crate::harness::mirroring::site_client::SiteClient;
use crate::harness::seeds::seeds;
use crate::harness::simulation::Crash;

const TOPIC: &str = "far";
const BROKER_RESOURCE: i8 = 4;
const BATCH_BYTES: usize = 60_000;

/// A connection carries about one batch in a round trip.
const WINDOW: u32 = 64_000;

/// More than a mirror needs besides the connections of split fetches.
const USUAL_CONNECTIONS: usize = 10;

/// Only a copy that hangs takes longer.
const ROUND_TRIPS_MAX: usize = 3_000;

struct Distant<'a> {
    pair: &'a mut Pair,
    link: DistantLink,
    partitions: i32,
}

fn run(seed: u64, partitions: i32, story: impl AsyncFnOnce(&mut Distant<'_>)) {
    pair::run_without_mirror(seed, async |pair| {
        let link = DistantLink::default();
        link.state().window = Some(WINDOW);
        let route = &pair.standby.cluster.to_source;
        route.lead_to(&pair.source.cluster.running, Duration::ZERO);
        route.cross(link.clone());
        pair.source.create_topic(TOPIC, partitions).await;
        pair.standby.create_mirror(&pair.source).await;
        Box::pin(story(&mut Distant { pair, link, partitions })).await;
    });
}

fn log(site: &Site, index: i32) -> Option<Arc<ReadView>> {
    let (id, leader) = SiteClient::of(site).leader_of(&TopicPartition::new(TOPIC, index)).ok()?;
    let leader = site.brokers().into_iter().find(|node| node.host.node_id() == leader)?;
    leader.partitions.get(&id)?.shared().view()
}

impl Distant<'_> {
    async fn write(&self, index: i32, records: usize, record_bytes: usize) {
        let source = &self.pair.source;
        let now = source.brokers()[0].host.clock.wall_time();
        let value = vec![7; record_bytes];
        let batch = (0..records)
            .fold(BatchBuilder::new(), |builder, _| builder.record(now, None, Some(&value[..])));
        source.write(&TopicPartition::new(TOPIC, index), batch, &[]).await.unwrap();
    }

    /// Writes this many batches, to the partitions in turn, and starts the mirror.
    async fn start_with(&self, count: usize) {
        for index in (0..self.partitions).cycle().take(count) {
            self.write(index, 3, BATCH_BYTES / 3).await;
        }
        let topics = TopicSelector::names(vec![TOPIC.to_owned()]);
        let admin = MirrorAdmin::new(self.pair.standby.client.clone());
        admin.start(&TopicRequest::new(MIRROR, &topics), LocalRecordsPolicy::Keep).await.unwrap();
    }

    fn is_copied(&self, index: i32) -> bool {
        let end = |site| log(site, index).map(|log| log.log_end());
        let copied = end(&self.pair.standby);
        copied.is_some() && copied == end(&self.pair.source)
    }

    /// Waits until the logs are equal. Returns what the link has carried in each round trip.
    async fn copy(&self) -> Vec<usize> {
        let mut carried = Vec::new();
        while !(0..self.partitions).all(|index| self.is_copied(index)) {
            assert!(carried.len() < ROUND_TRIPS_MAX, "the copy does not end");
            let before = self.link.state().bytes;
            sleep(ROUND_TRIP).await;
            carried.push(self.link.state().bytes - before);
        }
        for index in 0..self.partitions {
            let bytes =
                |site| batches(&log(site, index).unwrap()).into_iter().map(|batch| batch.bytes);
            assert!(bytes(&self.pair.source).eq(bytes(&self.pair.standby)), "partition {index}");
        }
        carried
    }

    /// How many batches' worth of bytes the link has carried since the last call.
    fn take_batches(&self) -> usize {
        std::mem::take(&mut self.link.state().bytes) / BATCH_BYTES
    }

    /// Copies one batch of each partition, and cuts the link when the mirror is idle.
    async fn copy_and_cut(&self) {
        self.start_with(self.partitions.try_into().unwrap()).await;
        self.copy().await;
        sleep(Duration::from_secs(4)).await;
        self.pair.standby.cluster.to_source.cut();
        sleep(Duration::from_millis(200)).await;
        self.take_batches();
    }

    fn heal(&self) {
        self.pair.standby.cluster.to_source.heal();
    }
}

/// How many windows the link has carried per round trip, in its best 25 round trips in a row.
fn windows_at_peak(carried: &[usize]) -> usize {
    let best = carried.windows(25).map(|some| some.iter().sum::<usize>()).max().unwrap();
    best / 25 / usize::try_from(WINDOW).unwrap()
}

#[test]
fn short_break_of_the_link_reads_no_batch_again() {
    run(1, 24, async |far| {
        far.copy_and_cut().await;
        for index in 0..24 {
            far.write(index, 1, 10).await;
        }
        far.heal();
        let round_trips = far.copy().await.len();
        assert_eq!(far.take_batches(), 0);
        assert!(round_trips <= 20, "{round_trips}");
    });
}

#[test]
fn restart_of_the_source_reads_each_last_batch_once_and_busy_partitions_first() {
    run(1, 64, async |far| {
        far.copy_and_cut().await;
        pair::restart(&mut far.pair.source, Crash::Kill).await;
        far.write(63, 1, 10).await;
        far.link.state().window = Some(WINDOW / 16);
        far.heal();
        far.copy().await;
        let before = far.take_batches();
        assert!(before < 40, "the busy partition has waited for {before} batches");
        sleep(Duration::from_secs(15)).await;
        let all = before + far.take_batches();
        assert!((63..72).contains(&all), "{all}");
    });
}

#[test]
fn first_copy_fills_many_connections_and_closes_them_afterwards() {
    for partitions in [1, 12] {
        run(1, partitions, async |far| {
            far.start_with(500).await;
            let windows = windows_at_peak(&far.copy().await);
            let carried = far.take_batches();
            assert!(windows >= 12 && carried < 550, "{windows} windows, {carried} batches");
            sleep(Duration::from_secs(15)).await;
            assert!(far.link.state().connections < USUAL_CONNECTIONS);
        });
    }
}

#[test]
fn throttle_limits_all_connections_together() {
    run(1, 3, async |far| {
        // This rate is four windows in a round trip.
        let standby = &far.pair.standby;
        standby.set(BROKER_RESOURCE, "", "mirror.replication.throttled.rate", "3200000").await;
        standby.set(MIRROR_RESOURCE, MIRROR, "mirror.replication.throttled.replicas", "*").await;
        far.start_with(300).await;
        let carried = far.copy().await;
        let average = carried.iter().sum::<usize>() / carried.len();
        let windows = average / usize::try_from(WINDOW).unwrap();
        // A throttle allows a burst of one second.
        assert!(windows >= 2 && windows_at_peak(&carried) <= 6, "{carried:?}");
    });
}

#[test]
fn copy_leaves_connections_free_if_the_source_limits_them() {
    run(1, 3, async |far| {
        far.link.state().connections_max = Some(16);
        far.start_with(200).await;
        assert!(windows_at_peak(&far.copy().await) >= 3);
        assert!(far.link.state().connections <= 13);
    });
}

#[test]
fn connections_that_only_share_a_slow_link_are_closed_during_the_copy() {
    run(1, 3, async |far| {
        far.link.state().capacity = Some(WINDOW);
        far.start_with(260).await;
        sleep(Duration::from_secs(8)).await;
        assert!(far.link.state().connections > USUAL_CONNECTIONS);
        far.copy().await;
        assert!(far.link.state().connections < USUAL_CONNECTIONS);
        let carried = far.take_batches();
        assert!(carried < 290, "{carried}");
    });
}

#[test]
fn fetch_that_outlasts_its_timeout_is_not_repeated_while_bytes_arrive() {
    run(1, 1, async |far| {
        far.link.state().window = Some(WINDOW / 40);
        far.start_with(16).await;
        far.copy().await;
        let carried = far.take_batches();
        assert!(carried < 22, "{carried}");
    });
}

/// The sizes of records change abruptly, so that estimates are wrong, while the link breaks and
/// leaders restart.
fn uneven_copy(seed: u64) {
    let partitions = 1 + i32::try_from(seed % 4).unwrap();
    run(seed, partitions, async |far| {
        for index in (0..partitions).cycle().take(24) {
            let record_bytes = 1_000 << far.pair.below(8);
            let batch_bytes = far.pair.below(200_000);
            let records_max = 1 + batch_bytes / record_bytes;
            for _ in 0..12 {
                let sizes = [1 + far.pair.below(records_max), record_bytes];
                let [records, bytes] = sizes.map(|size| usize::try_from(size).unwrap());
                far.write(index, records, bytes).await;
            }
        }
        far.start_with(0).await;
        for _ in 0..2 {
            sleep(Duration::from_millis(3_000 + far.pair.below(3_000))).await;
            match far.pair.below(3) {
                0 => pair::restart_leader(&mut far.pair.source).await,
                _ => far.pair.standby.cluster.to_source.cut(),
            }
            far.pair.source.sleep_up_to(500).await;
            far.heal();
        }
        far.copy().await;
    });
}

#[test]
fn split_fetches_copy_uneven_logs_exactly_despite_faults() {
    seeds(2).for_each(uneven_copy);
}

#[test]
#[ignore = "long: many seeds"]
fn many_seeds_of_split_fetches() {
    seeds(100).for_each(uneven_copy);
}
