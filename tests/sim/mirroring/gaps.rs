//! Applications run transactions while the link breaks again and again, the source deletes what
//! was not copied, and nodes of both clusters crash. The standby has a deletion delay, so its logs
//! get gaps. Every replica must keep its older records, and show only committed ones.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use actors::runtime::entropy::Entropy;
use protocol::batch::{self, RecordBatch};
use protocol::control::{ControlRecord, TransactionEnd};
use protocol::ids::Offset;
use storage::{ReadMode, ReadUpTo, ReadView};
use tokio::time::sleep;
use tracing::Level;

use crate::harness::clients::client::Client;
use crate::harness::mirroring::operator::{MIRROR, MIRROR_RESOURCE, Start};
use crate::harness::mirroring::pair::start_site;
use crate::harness::mirroring::site::{Site, TOPIC, batches, retry};
use crate::harness::seeds::seeds;
use crate::harness::simulation::{Crash, in_virtual_time};
use crate::harness::trace::Trace;
use crate::transactions::PARTITIONS;
use crate::transactions::application::{Application, AttemptOutcome};

const BREAKS: usize = 4;
const DELAY: &str = "mirror.deletion.delay.ms";

struct Story {
    source: Site,
    standby: Site,
    random: Entropy,
}

impl Story {
    /// The standby has three nodes, and so has the source in half of the seeds.
    async fn begin(seed: u64, trace: &Trace) -> Story {
        let source = start_site(2 * seed, seed.is_multiple_of(2), trace).await;
        let standby = start_site(2 * seed + 1, true, trace).await;
        let admin = Client::new("admin", &source.cluster.running, Entropy::seeded(seed), trace);
        let segment_ms = if seed.is_multiple_of(3) { "200" } else { "600000" };
        admin.create(TOPIC, PARTITIONS, -1, &[("segment.ms", segment_ms)]).await;
        standby.create_mirror(&source).await;
        standby.set(MIRROR_RESOURCE, MIRROR, DELAY, "86400000").await;
        standby.start(Start::Keep).await;
        Story { source, standby, random: Entropy::seeded(seed) }
    }

    async fn run(&mut self, trace: &Trace) {
        let stops = Arc::new(AtomicBool::new(false));
        let applications: Vec<_> = (0..3)
            .map(|number| {
                let name = format!("application-{number}");
                let random = Entropy::seeded(self.random.next_u64());
                let running = &self.source.cluster.running;
                let client = Client::new(&name, running, random, trace);
                let application = Application::new(client, name, number > 0, 60);
                tokio::spawn(Box::pin(application.run(Arc::clone(&stops))))
            })
            .collect();
        self.standby.wait_for("first records", |row| row.high_watermark > 0).await;
        for _ in 0..BREAKS {
            Box::pin(self.purge_during_a_break()).await;
        }
        stops.store(true, Ordering::Relaxed);
        let mut committed = BTreeSet::new();
        for application in applications {
            let mut history = application.await.expect("an application failed");
            history.retain(|transaction| transaction.outcome == AttemptOutcome::Committed);
            committed.extend(history.into_iter().flat_map(|transaction| transaction.values));
        }
        for partition in 0..PARTITIONS {
            for log in self.complete_copies(partition, Some(Offset::ZERO)).await {
                check(&log, &committed);
            }
        }
        self.standby.set(MIRROR_RESOURCE, MIRROR, DELAY, "1000").await;
        for partition in 0..PARTITIONS {
            for log in self.complete_copies(partition, None).await {
                assert_eq!(log.gaps(), []);
                check(&log, &committed);
            }
        }
    }

    /// Deletes the source's records while the link is cut. The first crash leaves the standby's
    /// replicas with different ends. At the last crash, only some of them may have the gap.
    async fn purge_during_a_break(&mut self) {
        self.sleep_up_to(400).await;
        self.standby.cluster.to_source.cut();
        maybe_crash_a_leader(&mut self.standby, &self.random).await;
        self.sleep_up_to(400).await;
        if self.source.cluster.nodes().len() > 1 {
            maybe_crash_a_leader(&mut self.source, &self.random).await;
            self.source.cluster.heal().await;
        }
        for partition in 0..PARTITIONS {
            let end = self.source.leader(partition).await.1.high_watermark().0;
            let kept = i64::try_from(self.random.next_u64() % 3).unwrap();
            self.source.delete_records(partition, (end - kept).max(0)).await;
        }
        self.standby.cluster.to_source.heal();
        self.standby.cluster.heal().await;
        self.sleep_up_to(1_000).await;
        maybe_crash_a_leader(&mut self.standby, &self.random).await;
        self.standby.cluster.heal().await;
    }

    /// Waits until every replica is stable up to the source's end, and starts at `start` or else
    /// where the source does.
    async fn complete_copies(&self, partition: i32, start: Option<Offset>) -> Vec<Arc<ReadView>> {
        retry("complete copies", async || {
            let (_, source) = self.source.leader(partition).await;
            let expected = start.unwrap_or(source.log_start())..source.log_end();
            let logs: Vec<_> =
                self.standby.replicas(partition).into_iter().map(|(_, log)| log).collect();
            let is_complete = logs.len() == self.standby.cluster.nodes().len()
                && logs.iter().all(|log| (log.log_start()..log.last_stable_offset()) == expected);
            if is_complete { Ok(logs) } else { Err(format!("{logs:?}, not {expected:?}")) }
        })
        .await
    }

    async fn sleep_up_to(&self, millis: u64) {
        sleep(Duration::from_millis(self.random.next_u64() % millis)).await;
    }
}

async fn maybe_crash_a_leader(site: &mut Site, random: &Entropy) {
    if random.next_u64().is_multiple_of(2) {
        let partition = random.next_u64() % u64::from(PARTITIONS.unsigned_abs());
        let (leader, _) = site.leader(partition.try_into().unwrap()).await;
        site.cluster.crash(&[leader], Crash::Kill).await;
    }
}

fn control_record(batch: &RecordBatch) -> Option<ControlRecord> {
    batch.header.is_control().then(|| ControlRecord::of_batch(batch).unwrap()).flatten()
}

fn values(batch: &RecordBatch) -> Vec<String> {
    let values = batch.records().unwrap().map(|record| record.unwrap().value.unwrap());
    values.map(|value| String::from_utf8(value.to_vec()).unwrap()).collect()
}

/// Checks that only gaps lack offsets, and that consumers get exactly the records whose COMMIT
/// follows before the next gap.
fn check(log: &ReadView, committed: &BTreeSet<String>) {
    let mut open = Vec::<RecordBatch>::new();
    let mut expected = BTreeSet::new();
    let mut next = log.log_start();
    for batch in batches(log) {
        let header = batch.header;
        let record = control_record(&batch);
        if let Some(ControlRecord::MirrorGap { from }) = record {
            assert!(from <= next, "the gap at {} does not begin at {next}", header.base_offset);
            open.clear();
        } else {
            assert_eq!(header.base_offset, next, "offsets are missing without a gap");
        }
        if let Some(ControlRecord::EndTransaction { end, .. }) = record {
            let ended = open.extract_if(.., |data| data.header.producer_id == header.producer_id);
            let ended: Vec<_> = ended.flat_map(|data| values(&data)).collect();
            expected.extend(ended.into_iter().filter(|_| end == TransactionEnd::Commit));
        } else if record.is_none() {
            open.push(batch);
        }
        next = header.next_offset();
    }
    assert_eq!(read_committed(log), expected, "in {log:?}");
    assert!(expected.is_subset(committed), "{log:?} shows records that were not committed");
}

/// Reads a log as Kafka's consumer does: within a response, it skips an aborted producer's batches
/// until its ABORT marker.
fn read_committed(log: &ReadView) -> BTreeSet<String> {
    let mut seen = BTreeSet::new();
    let mut next = log.log_start();
    while next < log.last_stable_offset() {
        let read = log.read(next, 1 << 20, ReadUpTo::LastStable, ReadMode::MayBlock);
        let mut read = read.unwrap();
        let mut aborting = BTreeSet::new();
        assert!(read.next_offset > next, "a consumer is stuck at {next} of {log:?}");
        for batch in batch::split(read.bytes.clone()).map(Result::unwrap) {
            let last = batch.header.last_offset();
            let producer = batch.header.producer_id;
            let begun = read.aborted.extract_if(.., |aborted| aborted.first_offset <= last);
            aborting.extend(begun.map(|aborted| aborted.producer_id));
            let record = control_record(&batch);
            if let Some(ControlRecord::EndTransaction { end: TransactionEnd::Abort, .. }) = record
            {
                aborting.remove(&producer);
            } else if record.is_none() && !aborting.contains(&producer) {
                seen.extend(values(&batch));
            }
        }
        next = read.next_offset;
    }
    seen
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn replicas_with_gaps_keep_their_records_and_show_only_committed_ones() {
    for seed in seeds(2) {
        in_virtual_time(seed, Level::WARN, async |trace: &Trace| {
            let mut story = Box::pin(Story::begin(seed, trace)).await;
            Box::pin(story.run(trace)).await;
            trace.end();
            story.source.cluster.end().await;
            story.standby.cluster.end().await;
        });
    }
}
