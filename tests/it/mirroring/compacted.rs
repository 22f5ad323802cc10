//! Copies of compacted topics that are interrupted. The logs are written directly, as
//! compactions, restores and elections at the right moments would leave them.

use std::collections::BTreeMap;
use std::sync::Arc;

use actors::host::peers::LinkMode;
use mirror::problem::Problem;
use protocol::batch::BatchBuilder;
use protocol::ids::{LeaderEpoch, NodeId, Offset, TimestampMs};
use protocol::messages::StartMirroringRequest;
use storage::{CompactionReach, Follows, Lease, LogAppend, LogDir, LogReply, Origin};

use crate::fixture::{Fixture, eventually};
use crate::mirroring::commands::{BROKER_CONFIG, MIRROR, TOPIC_CONFIG, start};

const NODE: NodeId = NodeId(1);
const SETTINGS: [(&str, &str); 2] =
    [("mirror.topic.num.partitions", "1"), ("log.cleanup.policy", "compact")];

/// The log of `t-0` on the only node of a cluster, while its partition does not run.
struct Log<'a> {
    cluster: &'a Fixture,
    dir: Arc<LogDir>,
    lease: Lease,
}

impl<'a> Log<'a> {
    async fn take(cluster: &'a Fixture) -> Log<'a> {
        let host = &cluster.node(NODE).host;
        let partition = cluster.node(NODE).partitions.get(&cluster.id("t", 0)).unwrap();
        let lease = partition
            .shared()
            .request_lease(host, &host.image())
            .unwrap()
            .receive()
            .await
            .unwrap()
            .0;
        Log { cluster, dir: host.log_dir().unwrap(), lease }
    }

    async fn run<T: Send + 'static>(&self, command: impl FnOnce(LogReply<T>)) -> T {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        command(Box::new(move |result| drop(sender.send(result))));
        receiver.await.unwrap().unwrap()
    }

    /// Adds batches of one record each. Compaction may have read the records below `read_to` where
    /// they come from, up to the epoch 2.
    async fn add(&self, offsets: &[i64], epoch: i32, read_to: i64) {
        self.add_with_prefix("", offsets, epoch, read_to).await;
    }

    async fn add_with_prefix(&self, prefix: &str, offsets: &[i64], epoch: i32, read_to: i64) {
        let reach = CompactionReach::at_source(Offset(read_to), LeaderEpoch(2));
        self.add_compacted(prefix, offsets, epoch, reach).await;
    }

    async fn add_compacted(
        &self,
        prefix: &str,
        offsets: &[i64],
        epoch: i32,
        reach: CompactionReach,
    ) {
        for offset in offsets {
            let value = format!("{prefix}{offset}");
            let batch = BatchBuilder::new()
                .record(TimestampMs(1), Some(value.as_bytes()), Some(value.as_bytes()))
                .base_offset(Offset(*offset))
                .leader_epoch(LeaderEpoch(epoch));
            let append = LogAppend {
                batches: batch.build(),
                leader_epoch: LeaderEpoch(epoch),
                origin: Origin::Mirror,
                log_end: None,
                now: TimestampMs(1),
                compacted: vec![reach],
                crc_verified: false,
                reset: None,
                guard: Default::default(),
            };
            self.run(|reply| self.dir.append(&self.lease, append, reply)).await;
        }
    }

    async fn empty(&self) {
        self.begin_at(Offset::ZERO).await;
    }

    async fn begin_at(&self, start: Offset) {
        self.run(|reply| self.dir.reset(&self.lease, start, Follows::Source, reply)).await;
    }

    async fn begin_epoch(&self, epoch: i32) {
        let epoch = LeaderEpoch(epoch);
        self.run(|reply| self.dir.start_leader_epoch(&self.lease, epoch, reply)).await;
    }

    /// Lets the partition run with this log.
    async fn give_back(self) {
        let id = self.cluster.id("t", 0);
        let end = self.lease.view.log_end();
        let incarnation = self.lease.incarnation;
        self.cluster.node(NODE).partitions.get(&id).unwrap().cell().kill();
        eventually("the partition leads with its new log", async || {
            let running = self.cluster.node(NODE).partitions.get(&id);
            running.and_then(|running| running.shared().view()).is_some_and(|view| {
                let leads = view.serving().role == storage::ServingRole::Leader;
                leads && view.incarnation() > incarnation && view.high_watermark() >= end
            })
        })
        .await;
    }
}

fn records(offsets: &[i64]) -> BTreeMap<i32, BTreeMap<i64, String>> {
    BTreeMap::from([(0, offsets.iter().map(|offset| (*offset, offset.to_string())).collect())])
}

/// The records that a start would remove: local ones, deleted ones, and those to be copied again.
async fn dry_run(copy: &Fixture) -> [i64; 3] {
    let topic = copy.preview_start(MIRROR, "t").await;
    assert_eq!(topic.error_code, 0, "{topic:?}");
    [topic.records_to_truncate, topic.records_deleted_at_source, topic.records_copied_again]
}

/// A source, and a mirror that has copied the first records of its compacted topic and is paused.
async fn begin(name: &str) -> (Fixture, Fixture) {
    let source = Fixture::start(&format!("{name}-source"), 1, LinkMode::Local, &SETTINGS).await;
    let copy = Fixture::start(&format!("{name}-copy"), 1, LinkMode::Local, &SETTINGS).await;
    source.create("t", 1, 1).await;
    source.raise_leader_epoch(source.id("t", 0), LeaderEpoch(2)).await;
    let log = Log::take(&source).await;
    log.empty().await;
    log.add(&[0, 5, 7, 10], 1, 0).await;
    log.give_back().await;
    copy.create_mirror(&source.cluster.bootstrap()).await;
    copy.start_mirroring("t").await;
    copy.wait_for_copy("t", &records(&[0, 5, 7, 10])).await;
    copy.wait_for_mirror_state("t", 0, "MIRRORING").await;
    assert_eq!(copy.pause("t").await, 0);
    copy.wait_for_mirror_state("t", 0, "PAUSED").await;
    (source, copy)
}

/// Compaction had removed the record at 3 because of one above 15, which is gone since another
/// broker leads the source. The first batches of its epoch were compacted away, too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_missing_records_restored_at_the_source_starts_over_with_consent() {
    let (mut source, mut copy) = begin("brought-back").await;
    let log = Log::take(&copy).await;
    log.add(&[15], 1, 50).await;
    log.give_back().await;
    source.raise_leader_epoch(source.id("t", 0), LeaderEpoch(4)).await;
    let log = Log::take(&source).await;
    log.empty().await;
    log.add(&[0, 3, 5, 7, 10, 15, 19], 1, 0).await;
    log.begin_epoch(4).await;
    log.add(&[60], 4, 0).await;
    log.give_back().await;

    assert_eq!(copy.resume("t").await, 0);
    let row = copy.wait_for_mirror_state("t", 0, "FAILED").await;
    assert!(
        Problem::decode(row.reason.as_ref().unwrap()).to_string().contains("may lack some keys"),
        "{row:?}"
    );
    copy.call(1, start(MIRROR, "t")).await;
    assert_eq!(dry_run(&copy).await, [0, 0, 5]);
    copy.wait_for_copy("t", &records(&[0, 5, 7, 10, 15])).await;
    let request =
        StartMirroringRequest { discard_local_records: true, ..start(MIRROR, "t").into() };
    copy.call(1, request).await;
    copy.wait_for_copy("t", &records(&[0, 3, 5, 7, 10, 15, 19, 60])).await;
    let row = copy.wait_for_mirror_state("t", 0, "MIRRORING").await;
    assert_eq!(row.reason.map(Problem::decode), Some(Problem::CopiedAgain));
    assert_eq!((row.records_truncated, row.truncation_offset), (0, -1));

    // Once is enough.
    assert_eq!(copy.pause("t").await, 0);
    copy.wait_for_mirror_state("t", 0, "PAUSED").await;
    assert_eq!(copy.resume("t").await, 0);
    copy.wait_for_mirror_state("t", 0, "MIRRORING").await;
    let log = Log::take(&source).await;
    log.add(&[61], 4, 0).await;
    log.give_back().await;
    copy.wait_for_copy("t", &records(&[0, 3, 5, 7, 10, 15, 19, 60, 61])).await;
    assert_eq!(copy.wait_for_mirror_state("t", 0, "MIRRORING").await.records_truncated, 0);
    copy.cluster.stop().await;
    source.cluster.stop().await;
}

/// The same election has also replaced the record at 15, which only the copy still has.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outdated_copy_with_records_that_the_source_lost_is_not_emptied() {
    let (mut source, mut copy) = begin("outdated-and-ahead").await;
    let log = Log::take(&copy).await;
    log.add(&[15], 1, 50).await;
    log.give_back().await;
    source.raise_leader_epoch(source.id("t", 0), LeaderEpoch(4)).await;
    let log = Log::take(&source).await;
    log.empty().await;
    log.add(&[0, 3, 5, 7, 10], 1, 0).await;
    log.begin_epoch(4).await;
    log.add(&[60], 4, 0).await;
    log.give_back().await;

    assert_eq!(copy.resume("t").await, 0);
    let row = copy.wait_for_mirror_state("t", 0, "FAILED").await;
    assert!(
        Problem::decode(row.reason.as_ref().unwrap()).to_string().contains("at offset 11,"),
        "{row:?}"
    );
    copy.wait_for_copy("t", &records(&[0, 5, 7, 10, 15])).await;
    let request =
        StartMirroringRequest { discard_local_records: true, ..start(MIRROR, "t").into() };
    // The consent for the lost record also covers the second copy that this loss needs.
    copy.call(1, request).await;
    copy.wait_for_copy("t", &records(&[0, 3, 5, 7, 10, 60])).await;
    copy.cluster.stop().await;
    source.cluster.stop().await;
}

/// A stopped copy whose compaction has read a local record at 15, and its source.
async fn with_compacted_tail(name: &str) -> (Fixture, Fixture) {
    let (source, copy) = begin(name).await;
    copy.stop_mirroring("t").await;
    copy.wait_for_mirror_state("t", 0, "STOPPED").await;
    let epoch = copy.seen(copy.id("t", 0)).leader_epoch;
    let log = Log::take(&copy).await;
    log.add_compacted("", &[15], epoch.0, CompactionReach::in_this_cluster(Offset(16), epoch))
        .await;
    log.give_back().await;
    (source, copy)
}

/// The fetcher would report the gap instead, after a time without the source's records.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn successor_has_the_records_of_a_source_that_starts_above_the_truncation() {
    let (mut source, mut copy) = with_compacted_tail("copied-after-gap").await;
    let log = Log::take(&source).await;
    log.begin_at(Offset(20)).await;
    log.add(&[20, 21], 1, 0).await;
    log.give_back().await;

    let discard =
        StartMirroringRequest { discard_local_records: true, ..start(MIRROR, "t").into() };
    copy.call(1, discard).await;
    copy.wait_for_mirror_state("t", 0, "MIRRORING").await;
    let expected = records(&[20, 21]).remove(&0).unwrap();
    assert_eq!(copy.read_from(copy.id("t", 0), 20).await, expected);
    let row = copy.wait_for_mirror_state("t", 0, "MIRRORING").await;
    let reason = Problem::decode(row.reason.unwrap()).to_string();
    assert!(reason.contains("copied again"), "{reason}");
    copy.cluster.stop().await;
    source.cluster.stop().await;
}

/// Compaction here has removed the record at 3 in favour of the one at 15, which the source lacks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_that_is_copied_again_keeps_its_tail_until_its_successor_is_whole() {
    const THROTTLED: &str = "mirror.replication.throttled.replicas";
    let (mut source, mut copy) = with_compacted_tail("copied-again").await;
    let log = Log::take(&source).await;
    log.empty().await;
    log.add(&[0, 3, 5, 7, 10, 12], 1, 0).await;
    log.give_back().await;
    let discard =
        StartMirroringRequest { discard_local_records: true, ..start(MIRROR, "t").into() };

    copy.set(BROKER_CONFIG, "", "mirror.replication.throttled.rate", Some("1")).await;
    copy.set(TOPIC_CONFIG, "t", THROTTLED, Some("*")).await;
    copy.call(1, discard.clone()).await;
    eventually("the successor is begun", async || {
        let entries = std::fs::read_dir(copy.directory(NODE, "t", 0)).unwrap();
        entries.flatten().any(|entry| entry.file_name().to_string_lossy().contains("successor"))
    })
    .await;
    copy.stop_mirroring("t").await;
    copy.wait_for_mirror_state("t", 0, "STOPPED").await;
    let kept: Vec<i64> = copy.read(copy.id("t", 0)).await.into_keys().collect();
    assert_eq!(kept, [0, 5, 7, 10, 11, 15], "the first stop has a control record at 11");

    copy.set(TOPIC_CONFIG, "t", THROTTLED, None).await;
    copy.call(1, discard).await;
    copy.wait_for_copy("t", &records(&[0, 3, 5, 7, 10, 12])).await;
    let row = copy.wait_for_mirror_state("t", 0, "MIRRORING").await;
    assert_eq!((row.records_truncated, row.truncation_offset), (1, 11));
    copy.cluster.stop().await;
    source.cluster.stop().await;
}

/// The source has compacted the record at 7 away meanwhile: only a log that was kept still has it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_copy_continues_after_a_stop_and_a_start() {
    let (mut source, mut copy) = begin("stopped").await;
    let log = Log::take(&copy).await;
    log.add(&[15], 1, 50).await;
    log.give_back().await;
    let log = Log::take(&source).await;
    log.empty().await;
    log.add(&[0, 5, 10, 15, 19, 30, 49], 1, 0).await;
    log.begin_epoch(2).await;
    log.add(&[60], 2, 0).await;
    log.give_back().await;

    copy.stop_mirroring("t").await;
    copy.wait_for_mirror_state("t", 0, "STOPPED").await;
    copy.start_mirroring("t").await;
    copy.wait_for_copy("t", &records(&[0, 5, 7, 10, 15, 19, 30, 49, 60])).await;
    copy.cluster.stop().await;
    source.cluster.stop().await;
}

/// The source has written other records in the same epoch, and ends below the copy or above it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn source_restored_from_a_backup_fails_the_mirror_without_truncation() {
    for offsets in [&[7][..], &[7, 10, 12]] {
        let (mut source, mut copy) = begin("restored").await;
        let before = copy.log(NODE, "t");
        let log = Log::take(&source).await;
        log.empty().await;
        log.add(&[0, 5], 1, 0).await;
        log.add_with_prefix("other-", offsets, 1, 0).await;
        log.give_back().await;
        assert_eq!(copy.resume("t").await, 0);
        let row = copy.wait_for_mirror_state("t", 0, "FAILED").await;
        let cause = "the source's log diverges at offset 6, as after a power loss, a restore or \
                     an unclean election there, and 2 records exist only on the destination";
        assert!(
            Problem::decode(row.reason.as_ref().unwrap()).to_string().starts_with(cause),
            "{row:?}"
        );
        assert_eq!((row.attempt, row.records_truncated), (-1, 0));
        assert_eq!(copy.log(NODE, "t"), before);
        copy.stop_mirroring("t").await;
        let row = copy.wait_for_mirror_state("t", 0, "STOPPED").await;
        assert_eq!(row.attempt, -1, "{row:?}");
        assert!(Problem::decode(row.reason.unwrap()).to_string().ends_with(cause));
        copy.cluster.stop().await;
        source.cluster.stop().await;
    }
}

/// The copy would have followed that deletion anyway, so neither needs consent.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dry_run_and_start_accept_a_recovered_source_whose_log_start_has_moved() {
    let (mut source, mut copy) = begin("recovered").await;
    let log = Log::take(&source).await;
    log.empty().await;
    log.add(&[0, 5], 1, 0).await;
    log.give_back().await;
    assert_eq!(copy.resume("t").await, 0);
    copy.wait_for_mirror_state("t", 0, "FAILED").await;
    let log = Log::take(&source).await;
    log.begin_at(Offset(5)).await;
    log.add(&[5, 7, 10, 11], 1, 0).await;
    log.give_back().await;

    assert_eq!(dry_run(&copy).await, [0; 3]);
    let request = StartMirroringRequest { keep_local_records: true, ..start(MIRROR, "t").into() };
    copy.call(1, request).await;
    let row = copy.wait_for_mirror_state("t", 0, "MIRRORING").await;
    assert_eq!(row.records_truncated, 0);
    copy.cluster.stop().await;
    source.cluster.stop().await;
}

/// The tombstone of the key at 7 was at 11. The pause is short by the destination's settings.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn key_whose_tombstone_was_missed_is_removed_however_short_the_pause() {
    let (mut source, mut copy) = begin("missed-tombstone").await;
    let log = Log::take(&source).await;
    log.empty().await;
    log.add(&[0, 5, 10, 12], 1, 0).await;
    log.give_back().await;

    assert_eq!(copy.resume("t").await, 0);
    copy.wait_for_copy("t", &records(&[0, 5, 10, 12])).await;
    eventually("the removal is reported instead of the suspicion", async || {
        let problems = copy.topic_problems("t").await.concat();
        problems.contains("removed from the copy, 1 in all") && !problems.contains("may keep keys")
    })
    .await;
    copy.cluster.stop().await;
    source.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: takes over five seconds"]
async fn long_pause_is_reported_while_it_lasts_and_at_a_stop() {
    let (mut source, mut copy) = begin("still-paused").await;
    source.set(TOPIC_CONFIG, "t", "delete.retention.ms", Some("5000")).await;
    assert_eq!(copy.resume("t").await, 0);
    eventually("the setting is copied, and a fetch recorded", async || {
        copy.setting("t", "delete.retention.ms").is_some()
            && copy.seen(copy.id("t", 0)).history.fetched_at != TimestampMs::NONE
    })
    .await;
    assert_eq!(copy.pause("t").await, 0);
    let has_problem = async || copy.topic_problems("t").await.concat().contains("out of touch");
    eventually("the problem is reported", &has_problem).await;
    copy.stop_mirroring("t").await;
    copy.wait_for_mirror_state("t", 0, "STOPPED").await;
    assert!(has_problem().await);
    copy.cluster.stop().await;
    source.cluster.stop().await;
}
