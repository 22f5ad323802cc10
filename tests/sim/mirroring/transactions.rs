//! Applications run transactions on a mirrored topic, and the mirror is stopped in the middle of
//! them. Every figure of the dry runs and of the stops must match a model that replays the logs,
//! and that knows each record's transaction from its value.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use actors::runtime::entropy::Entropy;
use protocol::batch::RecordBatch;
use protocol::control::{ControlRecord, TransactionEnd};
use protocol::messages::count_stop_removals_response::StopRemovals;
use tokio::time::sleep;
use tracing::Level;

use crate::harness::clients::client::Client;
use crate::harness::mirroring::operator::{MIRROR, MIRROR_RESOURCE, Start, TOPIC_RESOURCE};
use crate::harness::mirroring::pair::SETTINGS;
use crate::harness::mirroring::site::{Site, TOPIC, batches};
use crate::harness::seeds::seeds;
use crate::harness::simulation::{Crash, Simulation, in_virtual_time};
use crate::harness::trace::Trace;
use crate::transactions::PARTITIONS;
use crate::transactions::application::Application;

/// The application that keeps its producer epoch, unlike the others.
const OLDER_PROTOCOL: &str = "application-0";

/// Longer than the interval of retention checks.
const CHECK: Duration = Duration::from_millis(1_100);

/// A record, as the model sees it.
struct Record {
    offset: i64,
    time: i64,
    producer: i64,
    /// The application's name and the transaction's number.
    transaction: String,
    /// The offset of the marker that ends it in this log, and whether that commits.
    marker: Option<(i64, bool)>,
}

/// The clients' records in a log.
fn replay(log: &[RecordBatch]) -> Vec<Record> {
    let mut records: Vec<Record> = Vec::new();
    for batch in log {
        let producer = batch.header.producer_id.0;
        if !batch.header.is_control() {
            records.extend(batch.records().unwrap().map(Result::unwrap).map(|record| {
                let value = String::from_utf8(record.value.unwrap().to_vec()).unwrap();
                let transaction = value.split('.').next().unwrap().to_owned();
                let offset = record.offset.0;
                let time = batch.header.max_timestamp.0;
                Record { offset, time, producer, transaction, marker: None }
            }));
        } else if let Some(ControlRecord::EndTransaction { end, .. }) =
            ControlRecord::of_batch(batch).unwrap()
        {
            let marker = (batch.header.base_offset.0, end == TransactionEnd::Commit);
            for record in records.iter_mut().filter(|record| record.producer == producer) {
                record.marker.get_or_insert(marker);
            }
        }
    }
    records
}

/// The records of all partitions of a site.
struct Logs(Vec<Vec<Record>>);

/// A producer, a partition with its commit, and one in which the same transaction is aborted.
type Tear = (i64, String, String);

impl Logs {
    async fn of(site: &Site) -> Logs {
        let mut logs = Vec::new();
        for index in 0..PARTITIONS {
            logs.push(replay(&batches(&site.leader(index).await.1)));
        }
        Logs(logs)
    }

    /// The number of records without a marker, by partition and producer.
    fn open(&self) -> BTreeMap<(i32, i64), i64> {
        let mut counts = BTreeMap::new();
        for (records, index) in self.0.iter().zip(0..) {
            for record in records.iter().filter(|record| record.marker.is_none()) {
                *counts.entry((index, record.producer)).or_default() += 1;
            }
        }
        counts
    }

    /// What a stop would tear apart now, and whether the producer's epochs show that.
    fn tears(&self) -> BTreeMap<Tear, bool> {
        let all = || {
            let logs = self.0.iter().zip(0..);
            logs.flat_map(|(records, index)| records.iter().map(move |record| (index, record)))
        };
        let mut tears = BTreeMap::new();
        for (aborted_in, open) in all().filter(|(_, entry)| entry.marker.is_none()) {
            let same = all().filter(|(_, entry)| entry.transaction == open.transaction);
            for (committed_in, _) in
                same.filter(|(_, entry)| matches!(entry.marker, Some((_, true))))
            {
                let [committed, aborted] =
                    [committed_in, aborted_in].map(|index: i32| format!("{TOPIC}-{index}"));
                let has_own_epoch = !open.transaction.starts_with(OLDER_PROTOCOL);
                tears.insert((open.producer, committed, aborted), has_own_epoch);
            }
        }
        tears
    }

    /// Checks the figures for a stop of these logs.
    fn check(&self, found: &StopRemovals) {
        let mut counted = BTreeMap::new();
        for partition in &found.partitions {
            for it in &partition.aborted_transactions {
                assert!(!it.is_minimum, "{partition:?}");
                counted.insert((partition.partition_index, it.producer_id), it.records);
            }
        }
        assert_eq!(counted, self.open(), "the aborted records");
        let mut named = BTreeMap::new();
        for it in &found.torn_transactions {
            let tear =
                |aborted: &String| (it.producer_id, it.committed_in.clone(), aborted.clone());
            named.extend(it.aborted_in.iter().map(|aborted| (tear(aborted), it.is_certain)));
        }
        let tears = self.tears();
        for (tear, has_own_epoch) in &tears {
            assert_eq!(named.get(tear), Some(has_own_epoch), "{tear:?} among {named:?}");
        }
        for (tear, _) in named.iter().filter(|(_, is_certain)| **is_certain) {
            assert!(tears.contains_key(tear), "{tear:?} is not torn");
        }
    }

    /// The records that consumers lose if each log is truncated at its offset in `ends`, and the
    /// transactions that are open there are aborted.
    fn lost_after(&self, ends: &[i64]) -> i64 {
        let lost = self.0.iter().zip(ends).flat_map(|(records, end)| {
            records
                .iter()
                .filter(|record| record.marker.is_none_or(|(at, commits)| commits && at >= *end))
        });
        lost.count().try_into().unwrap()
    }
}

struct Story {
    source: Site,
    standby: Site,
    random: Entropy,
    /// The kinds of tears so far: with an epoch of their own, and without.
    torn: BTreeSet<bool>,
}

impl Story {
    /// The source has three nodes, and so has the standby in a quarter of the seeds.
    async fn begin(seed: u64, trace: &Trace) -> Story {
        let site = async |index: u64, is_large: bool| {
            let nodes = if is_large { 3 } else { 1 };
            Site::new(Box::pin(Simulation::start(2 * seed + index, nodes, &SETTINGS, trace)).await)
        };
        let source = site(0, true).await;
        let standby = site(1, seed.is_multiple_of(4)).await;
        let admin = Client::new("admin", &source.cluster.running, Entropy::seeded(seed), trace);
        admin.create(TOPIC, PARTITIONS, -1, &[("segment.ms", "200")]).await;
        source.create_mirror(&standby).await;
        standby.create_mirror(&source).await;
        Story { source, standby, random: Entropy::seeded(seed), torn: BTreeSet::new() }
    }

    async fn run(&mut self, seed: u64, trace: &Trace) {
        let stops = Arc::new(AtomicBool::new(false));
        let applications: Vec<_> = (0..3)
            .map(|number| {
                let name = format!("application-{number}");
                let random = self.random.next_u64();
                let running = &self.source.cluster.running;
                let client = Client::new(&name, running, Entropy::seeded(random), trace);
                let application = Application::new(client, name, number > 0, 30);
                tokio::spawn(Box::pin(application.run(Arc::clone(&stops))))
            })
            .collect();
        for _ in 0..2 {
            Box::pin(self.mirror_and_cut()).await;
            Box::pin(self.stop()).await;
        }
        Box::pin(self.mirror_and_cut()).await;
        stops.store(true, Ordering::Relaxed);
        for application in applications {
            application.await.expect("an application failed");
        }
        match seed % 2 {
            0 => Box::pin(self.stop_with_retention()).await,
            _ => Box::pin(self.preview_failback()).await,
        }
    }

    /// Cuts the mirror's connections: first to one leader, so that its partition falls behind.
    async fn mirror_and_cut(&self) {
        self.standby.cluster.to_source.heal();
        let preview = self.standby.preview_start().await;
        assert!(
            preview
                .truncations
                .iter()
                .all(|truncation| truncation.deleted_from == truncation.deleted_to)
        );
        assert_eq!(preview.records_to_truncate, 0, "only markers were written here");
        self.standby.start(Start::Keep).await;
        self.standby.wait_for("MIRRORING", |row| row.state == "MIRRORING" && row.lag >= 0).await;
        sleep(Duration::from_millis(50 + self.below(150))).await;
        let behind = self.below(PARTITIONS.unsigned_abs().into()).try_into().unwrap();
        for _ in 0..30 {
            if self.standby.leader(behind).await.1.open_transactions().len() > 1 {
                break;
            }
            sleep(Duration::from_millis(10)).await;
        }
        self.standby.cluster.to_source.cut_node(self.source.leader(behind).await.0.0);
        sleep(Duration::from_millis(100 + self.below(200))).await;
        self.standby.cluster.to_source.cut();
        sleep(Duration::from_millis(100)).await;
    }

    /// Returns where the copies end.
    async fn stop(&mut self) -> Vec<i64> {
        let logs = Logs::of(&self.standby).await;
        self.torn.extend(logs.tears().into_values());
        logs.check(&self.standby.check_stop().await);
        self.standby.stop().await;
        if self.below(6) == 0 {
            self.restart_standby().await;
        }
        self.standby.wait_for("STOPPED", |row| row.state == "STOPPED").await;
        logs.check(&self.standby.check_stop().await);
        if self.below(4) == 0 {
            self.restart_standby().await;
            logs.check(&self.standby.check_stop().await);
        }
        let rows = self.standby.wait_for("STOPPED", |row| row.state == "STOPPED").await;
        let recorded = rows.iter().flat_map(|row| {
            row.aborted_producers.iter().map(|producer| (row.partition_index, *producer))
        });
        assert_eq!(recorded.collect::<Vec<_>>(), logs.open().into_keys().collect::<Vec<_>>());
        rows.iter().map(|row| row.last_mirrored_offset + 1).collect()
    }

    async fn restart_standby(&mut self) {
        let nodes = self.standby.cluster.nodes();
        self.standby.cluster.crash(&nodes, Crash::Kill).await;
        self.standby.cluster.heal().await;
    }

    /// Retention deletes all that is counted, and at its first check no more than that.
    async fn stop_with_retention(&self) {
        let standby = &self.standby;
        let now = || standby.brokers()[0].host.clock.wall_time().0;
        let logs = Logs::of(standby).await;
        let oldest = logs.0.iter().flatten().map(|record| record.time).min().unwrap();
        let retention = 1 + self.below((now() - oldest).unsigned_abs() + 1_000);
        standby
            .set(MIRROR_RESOURCE, MIRROR, "mirror.topic.properties.exclude", "retention.ms")
            .await;
        standby.set(TOPIC_RESOURCE, TOPIC, "retention.ms", &retention.to_string()).await;
        sleep(Duration::from_millis(100)).await;
        let expired = async || {
            let partitions = standby.check_stop().await.partitions.into_iter();
            let counts =
                partitions.map(|partition| (partition.partition_index, partition.records_expired));
            counts.collect::<BTreeMap<_, _>>().into_values().collect::<Vec<_>>()
        };
        let previewed = expired().await;
        standby.stop().await;
        let rows = standby.wait_for("STOPPED", |row| row.state == "STOPPED").await;
        let stopped_at = tokio::time::Instant::now();
        let counted = expired().await;
        let expired_before = now() + 1_000 - i64::try_from(retention).unwrap();
        let start = async |index: usize| {
            let start = standby.leader(index.try_into().unwrap()).await.1.log_start().0;
            start.min(rows[index].last_mirrored_offset + 1)
        };
        tokio::time::sleep_until(stopped_at + Duration::from_millis(990)).await;
        for (index, count) in counted.iter().enumerate() {
            assert!(
                previewed[index] <= *count,
                "{previewed:?} before the stop, {counted:?} after"
            );
            assert!(start(index).await <= *count, "retention has deleted more than {counted:?}");
            let mut records = logs.0[index].iter().filter(|record| record.offset < *count);
            assert!(
                records.all(|record| record.time < expired_before),
                "{counted:?} are not that old"
            );
        }
        // The stop's own records may keep the last segment for another while.
        sleep(Duration::from_millis(retention) + CHECK).await;
        let later = expired().await;
        for (index, count) in counted.iter().enumerate() {
            assert!(start(index).await >= *count, "retention has deleted less than {counted:?}");
            assert!(later[index] >= *count, "what is deleted no longer counts: {later:?}");
        }
    }

    /// The source's dry run counts what the stop has aborted and what was not copied.
    async fn preview_failback(&mut self) {
        let ends = Box::pin(self.stop()).await;
        // The last transactions may time out meanwhile.
        let lost = async || Logs::of(&self.source).await.lost_after(&ends);
        let before = lost().await;
        let preview = self.source.preview_start().await;
        let after = lost().await;
        let is_true =
            (after..=before).contains(&preview.records_to_truncate) && !preview.is_minimum;
        assert!(is_true, "{after} to {before} records would be lost: {preview:?}");
    }

    fn below(&self, limit: u64) -> u64 {
        self.random.next_u64() % limit
    }
}

/// Returns the kinds of tears that have occurred.
fn run(seed: u64) -> BTreeSet<bool> {
    let story = async |trace: &Trace| {
        let mut story = Box::pin(Story::begin(seed, trace)).await;
        Box::pin(story.run(seed, trace)).await;
        trace.end();
        story.source.cluster.end().await;
        story.standby.cluster.end().await;
        story.torn
    };
    in_virtual_time(seed, Level::WARN, story).1
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn figures_of_stops_with_transactions_match_the_model() {
    seeds(2).for_each(|seed| drop(run(seed)));
}

#[test]
#[ignore = "long: many seeds"]
fn many_seeds_of_stops_with_transactions_match_the_model() {
    let torn: BTreeSet<_> = seeds(30).flat_map(run).collect();
    // A single seed is the repetition of a failure.
    if seeds(30).count() > 1 {
        assert_eq!(torn.len(), 2, "these seeds do not tear transactions of both protocols");
    }
}
