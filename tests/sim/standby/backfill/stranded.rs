//! The way back after a failover has completed the commit of a forwarded transaction.
//! The source may have committed that transaction too, or aborts it when it times out.

use std::sync::Arc;
use std::time::Duration;

use chaos_api::Command as Chaos;
use client::topic::Topic;
use client::topic::standby::Pipeline;
use operations::request::TopicSelector;
use operations::verify::Verifier;
use protocol::api::ApiKey;
use protocol::batch::BatchBuilder;
use protocol::control::TransactionEnd;
use protocol::ids::TopicPartition;
use tokio::join;
use tokio::time::sleep;

use self::Write::{InTransaction, Plain};
use super::command::Command;
use crate::harness::faults::kill_plan::{KillPlan, KillPoint, Kills, Moment};
use crate::harness::mirroring::clients::GROUPS;
use crate::harness::mirroring::laptop::{Laptop, STANDBY};
use crate::harness::mirroring::operator::{MIRROR, MIRROR_RESOURCE, Start, TOPIC_RESOURCE};
use crate::harness::mirroring::pair::{self, Pair};
use crate::harness::mirroring::site::{Site, TOPIC, retry};
use crate::harness::mirroring::site_client::{SiteClient, SiteProducer, TRANSACTIONAL_ID};
use crate::harness::mirroring::tool::{FAULTS_MAX, Tool};
use crate::harness::mirroring::workload::settled_records;
use crate::harness::seeds::{check_seeds, seeds};
use crate::harness::simulation::WAIT_TIMEOUT;

/// A record by its value, whose last digit is its key.
#[derive(Clone, Copy)]
enum Write {
    Plain(u64),
    InTransaction(u64),
}

/// Another producer's record lies among those of the transaction.
const INTERLEAVED: [Write; 4] = [Plain(1), InTransaction(2), Plain(3), InTransaction(4)];

pub fn partition() -> TopicPartition {
    TopicPartition::new(TOPIC, 0)
}

pub async fn write(site: &Site, batch: BatchBuilder, value: u64) {
    let now = site.brokers()[0].host.clock.wall_time();
    let key = (value % 10).to_be_bytes();
    let batch = batch.record(now, Some(&key[..]), Some(&value.to_be_bytes()[..]));
    site.write(&partition(), batch, &[]).await.unwrap();
}

pub async fn values(site: &Site) -> Vec<u64> {
    settled_records(site, 0).await.into_values().collect()
}

/// The values that a group has yet to read.
async fn unread(site: &Site, group: &str) -> Vec<u64> {
    let offset = site.committed_by(group, 0).await.unwrap();
    settled_records(site, 0).await.split_off(&offset).into_values().collect()
}

pub async fn forward_transactions(pair: &Pair, cleanup_policy: &str) {
    pair.source.set(TOPIC_RESOURCE, TOPIC, "cleanup.policy", cleanup_policy).await;
    pair.standby.set(MIRROR_RESOURCE, MIRROR, "mirror.writes", "forward").await;
    pair.standby
        .set(MIRROR_RESOURCE, MIRROR, config::standby::TRANSACTIONAL_IDS, TRANSACTIONAL_ID)
        .await;
    start(&pair.standby, &pair.source, Start::Keep).await;
}

/// Starts the mirror, and waits until its consumers get the same records as the source's.
async fn start(copy: &Site, source: &Site, how: Start) {
    copy.start(how).await;
    copy.wait_for("MIRRORING", |row| row.state == "MIRRORING" && row.lag == 0).await;
    let expected = settled_records(source, 0).await;
    retry("the copy", async || match settled_records(copy, 0).await {
        found if found == expected => Ok(()),
        found => Err(format!("{found:?} instead of {expected:?}")),
    })
    .await;
}

async fn begin(standby: &Site, writes: &[Write]) -> SiteProducer {
    let mut producer = SiteProducer::start(SiteClient::of(standby)).await;
    for one in writes {
        match *one {
            Plain(value) => write(standby, BatchBuilder::new(), value).await,
            InTransaction(value) => write(standby, producer.next_batch(&partition()), value).await,
        }
    }
    producer
}

/// Sends EndTxn for a forwarded transaction to one of its two coordinators.
async fn end_at(site: &Site, producer: &SiteProducer, end: TransactionEnd) {
    let mut resumed = SiteProducer::resume(SiteClient::of(site), producer.id, producer.epoch);
    resumed.end(end).await.unwrap();
}

/// Leaves the transaction committed on the standby, and open at the source.
async fn commit_during_failover(standby: &Site, producer: &SiteProducer) {
    standby.cluster.to_source.cut();
    let stop = async {
        sleep(Duration::from_secs(1)).await;
        standby.stop().await;
        standby.wait_for("STOPPED", |row| row.state == "STOPPED").await;
    };
    join!(Box::pin(end_at(standby, producer, TransactionEnd::Commit)), Box::pin(stop));
    standby.cluster.to_source.heal();
}

/// Leaves a transaction committed on the standby, and aborted at the source.
async fn strand(pair: &Pair, writes: &[Write]) {
    let producer = begin(&pair.standby, writes).await;
    commit_during_failover(&pair.standby, &producer).await;
    end_at(&pair.source, &producer, TransactionEnd::Abort).await;
}

fn draining_command(pair: &Pair) -> Command {
    let mut command = Command::new(pair);
    command.end_before_swap();
    command
}

/// Ends the active segment. Once the transaction has its marker, compaction reads its records, but
/// nothing that a start truncates.
async fn seal(site: &Site) {
    site.cluster
        .chaos()
        .execute(Chaos::RunCompaction { topic: Some(TOPIC.to_owned()) })
        .await
        .unwrap();
}

async fn wait_until_compacted(site: &Site, value: u64) {
    retry("compaction", async || match site.records(0).await {
        held if held.values().any(|other| *other == value) => Err(format!("{held:?}")),
        _ => Ok(()),
    })
    .await;
}

/// Each backfill begins while the transaction is still open at the source.
async fn two_round_trips(pair: &Pair, kills: Kills, faults_max: u64) {
    let Pair { source, standby, .. } = pair;
    forward_transactions(pair, "delete").await;
    // Each record needs a batch of its own, so that a run can end between two stranded ones.
    source.set(TOPIC_RESOURCE, TOPIC, "max.message.bytes", "150").await;
    let mut expected = Vec::new();
    for base in [0, 10] {
        let writes = [InTransaction(base + 1), Plain(base + 2), InTransaction(base + 3)];
        let producer = begin(standby, &writes).await;
        commit_during_failover(standby, &producer).await;
        write(standby, BatchBuilder::new(), base + 4).await;
        let mut command = draining_command(pair);
        let totals = command.dry_run().await.partitions[0].totals;
        assert_eq!((totals.records, totals.stranded, totals.only_at_source), (3, 2, 0));
        *command.tool.faults.kill_plan() = KillPlan::new(kills);
        let time_out = async {
            sleep(Duration::from_secs(2)).await;
            end_at(source, &producer, TransactionEnd::Abort).await;
        };
        join!(Box::pin(command.repeat(faults_max)), Box::pin(time_out));
        expected.extend([2, 1, 3, 4].map(|value| base + value));
        assert_eq!(values(source).await, expected);
        start(standby, source, Start::Keep).await;
    }
}

#[test]
fn stranded_records_are_backfilled_first_and_once_although_the_tool_is_killed() {
    let point = KillPoint { moment: Moment::After, api: ApiKey::Produce, occurrence: 1 };
    pair::run_with_kafka(1, async |pair| {
        Box::pin(two_round_trips(pair, Kills::At(point), 0)).await
    });
}

#[test]
#[ignore = "long: many seeds"]
fn many_seeds_of_interrupted_backfills_of_stranded_records() {
    check_seeds(seeds(200), |seed| {
        pair::run_with_kafka(seed, async |pair| {
            Box::pin(two_round_trips(pair, Kills::Never, FAULTS_MAX)).await;
        });
    });
}

#[test]
fn transaction_that_both_clusters_committed_is_neither_backfilled_nor_exported() {
    pair::run_with_kafka(2, async |pair| {
        forward_transactions(pair, "delete").await;
        let producer = begin(&pair.standby, &INTERLEAVED).await;
        commit_during_failover(&pair.standby, &producer).await;
        end_at(&pair.source, &producer, TransactionEnd::Commit).await;
        write(&pair.source, BatchBuilder::new(), 5).await;
        write(&pair.standby, BatchBuilder::new(), 6).await;
        let mut command = draining_command(pair);
        Box::pin(command.repeat(0)).await;
        assert_eq!(values(&pair.source).await, [1, 2, 3, 4, 5, 6]);
        assert_eq!(command.exported.take().into_iter().collect::<Vec<_>>(), [5]);
        start(&pair.standby, &pair.source, Start::Keep).await;
    });
}

#[test]
fn outcome_of_a_transaction_that_the_source_has_deleted_is_reported_as_unknown() {
    pair::run_with_kafka(1, async |pair| {
        forward_transactions(pair, "delete").await;
        let producer = begin(&pair.standby, &INTERLEAVED).await;
        commit_during_failover(&pair.standby, &producer).await;
        end_at(&pair.source, &producer, TransactionEnd::Commit).await;
        settled_records(&pair.source, 0).await;
        pair.source.delete_records(0, 2).await;
        let laptop = Laptop::new(pair, &Arc::new(Tool::new(pair)));
        let command = format!("failback --until copied --yes --on {STANDBY}");
        let result = Box::pin(laptop.run(&command)).await;
        assert_eq!(values(&pair.source).await, [3, 4, 2]);
        let notes = result["notes"].as_array().unwrap();
        let note = |code: &str| notes.iter().find(|note| note["code"] == code);
        assert_eq!(note("stranded-records"), None);
        assert_eq!(note("outcome-unknown").unwrap()["fields"]["records"], 1);
        assert!(laptop.has_shown("may get them a second time"));
    });
}

#[test]
fn stranded_record_does_not_replace_a_newer_value_of_its_key() {
    pair::run_with_kafka(2, async |pair| {
        forward_transactions(pair, "compact").await;
        strand(pair, &[InTransaction(11), InTransaction(12), Plain(21)]).await;
        pair.standby.commit_for(GROUPS[0], 0, 3).await;
        write(&pair.standby, BatchBuilder::new(), 22).await;
        Box::pin(draining_command(pair).repeat(0)).await;
        assert_eq!(values(&pair.source).await, [21, 12, 22]);
        assert_eq!(unread(&pair.source, GROUPS[0]).await, [22]);
    });
}

#[test]
fn only_a_group_that_has_read_everything_resumes_behind_stranded_records() {
    pair::run_with_kafka(1, async |pair| {
        let Pair { source, standby, .. } = &*pair;
        forward_transactions(pair, "delete").await;
        let producer = begin(standby, &INTERLEAVED).await;
        // A group that has read the last record is still below the offset where the logs diverge.
        write_invisible_offset(pair).await;
        commit_during_failover(standby, &producer).await;
        end_at(source, &producer, TransactionEnd::Abort).await;
        write(standby, BatchBuilder::new(), 5).await;
        let mut command = Command::new(pair);
        let cases: [(i64, &[u64], bool); 4] = [
            (1, &[3, 2, 4, 5], false),
            (2, &[3, 2, 4, 5], true),
            (4, &[5], false),
            (6, &[5], false),
        ];
        for (offset, expected, is_named) in cases {
            standby.commit_for(GROUPS[0], 0, offset).await;
            let report = Box::pin(command.repeat(0)).await;
            assert_eq!(unread(source, GROUPS[0]).await, expected, "from {offset}");
            assert_eq!(report.repeats_stranded, is_named, "from {offset}");
        }
    });
}

/// Appends another producer's marker at the source, and waits for its copy.
async fn write_invisible_offset(pair: &Pair) {
    let topic = Topic::open(&pair.source.client, TOPIC).await.unwrap();
    let mut pipeline = Pipeline::open(&topic, 0, WAIT_TIMEOUT).await.unwrap();
    pipeline.send_aborts(1_000_000, 0, 1).await;
    pipeline.receive().await.unwrap();
    let end = pair.source.leader(0).await.1.log_end();
    pair.row("the marker", |row| row.destination_offset == end.0).await;
}

/// Kafka Streams deletes what it has read from its repartition topics.
#[test]
fn group_that_deletes_what_it_has_read_resumes_at_its_next_record() {
    pair::run_with_kafka(2, async |pair| {
        let Pair { source, standby, .. } = &*pair;
        forward_transactions(pair, "delete").await;
        for (base, at_source) in [(0, TransactionEnd::Abort), (10, TransactionEnd::Commit)] {
            let producer = begin(standby, &[InTransaction(base + 1)]).await;
            commit_during_failover(standby, &producer).await;
            end_at(source, &producer, at_source).await;
            write(standby, BatchBuilder::new(), base + 2).await;
            let position = standby.leader(0).await.1.log_end().0;
            write(standby, BatchBuilder::new(), base + 3).await;
            standby.commit_for(GROUPS[0], 0, position).await;
            standby.delete_records(0, position).await;
            assert_eq!(Box::pin(draining_command(pair).repeat(0)).await.records_exported, 0);
            assert_eq!(unread(source, GROUPS[0]).await, [base + 3]);
            standby.start(Start::Keep).await;
            pair.row("MIRRORING", |row| row.state == "MIRRORING" && row.lag == 0).await;
            let moved = source.committed_by(GROUPS[0], 0).await;
            retry("the group's offset", async || match standby.committed_by(GROUPS[0], 0).await {
                offset if offset == moved => Ok(()),
                offset => Err(format!("{offset:?} instead of {moved:?}")),
            })
            .await;
            assert_eq!(unread(standby, GROUPS[0]).await, [base + 3]);
        }
    });
}

#[test]
fn stranded_record_that_was_deleted_before_the_backfill_is_reported() {
    pair::run_with_kafka(2, async |pair| {
        forward_transactions(pair, "delete").await;
        strand(pair, &INTERLEAVED).await;
        for (log_start, expected) in [(1, (2, 0)), (2, (1, 1))] {
            pair.standby.delete_records(0, log_start).await;
            let report = Command::new(pair).dry_run().await.partitions.remove(0);
            assert_eq!((report.totals.stranded, report.offsets_expired), expected);
        }
    });
}

#[test]
fn verification_reports_a_commit_that_only_the_standby_has() {
    pair::run_with_kafka(2, async |pair| {
        forward_transactions(pair, "delete").await;
        let producer = begin(&pair.standby, &INTERLEAVED).await;
        commit_during_failover(&pair.standby, &producer).await;
        let admin = &Command::new(pair).tool.standby();
        let verifier =
            Verifier { admin, source: &pair.source.client, rate_mb: 100, on_progress: &|_| {} };
        let topics = TopicSelector::parse(TOPIC);
        let mut report = Box::pin(verifier.compare_mirror(MIRROR, &topics)).await.unwrap();
        let difference = report.partitions.remove(0).findings.unwrap().difference;
        assert_eq!(difference.map(|difference| difference.offset), Some(4));
    });
}

#[test]
fn start_counts_stranded_records_as_local_until_they_are_backfilled() {
    pair::run_with_kafka(2, async |pair| {
        forward_transactions(pair, "delete").await;
        strand(pair, &INTERLEAVED).await;
        let unsaved = async || pair.standby.preview_start().await.records_to_truncate;
        assert_eq!(unsaved().await, 2);
        let mut command = draining_command(pair);
        let point = KillPoint { moment: Moment::Before, api: ApiKey::Produce, occurrence: 1 };
        *command.tool.faults.kill_plan() = KillPlan::new(Kills::At(point));
        assert!(command.tool.unless_killed(Box::pin(command.run())).await.is_none());
        assert_eq!(unsaved().await, 2, "a checkpoint alone saves nothing");
        Box::pin(command.repeat(0)).await;
        assert_eq!(unsaved().await, 0);
        start(&pair.standby, &pair.source, Start::Keep).await;
        assert_eq!(values(&pair.standby).await, [1, 3, 2, 4]);
    });
}

#[test]
fn discarding_a_stranded_record_brings_back_the_value_that_compaction_removed() {
    pair::run_with_kafka(2, async |pair| {
        let Pair { source, standby, .. } = &*pair;
        forward_transactions(pair, "compact").await;
        let producer = begin(standby, &[Plain(11), Plain(12), InTransaction(21)]).await;
        seal(standby).await;
        commit_during_failover(standby, &producer).await;
        end_at(source, &producer, TransactionEnd::Abort).await;
        wait_until_compacted(standby, 11).await;
        assert!(standby.preview_start().await.records_copied_again > 0);
        start(standby, source, Start::Discard).await;
        assert_eq!(values(standby).await, [11, 12]);
    });
}

#[test]
fn source_that_mirrors_back_takes_the_commit_in_place_of_its_abort() {
    for policy in ["delete", "compact"] {
        pair::run_unstarted(1, async |pair| {
            let Pair { source, standby, .. } = &*pair;
            forward_transactions(pair, policy).await;
            let producer = begin(standby, &INTERLEAVED).await;
            commit_during_failover(standby, &producer).await;
            let is_compacted = policy == "compact";
            if is_compacted {
                seal(source).await;
            }
            end_at(source, &producer, TransactionEnd::Abort).await;
            assert_eq!(values(source).await, [1, 3]);
            if is_compacted {
                wait_until_compacted(source, 2).await;
            }
            assert_eq!(source.preview_start().await.records_copied_again > 0, is_compacted);
            start(source, standby, if is_compacted { Start::Discard } else { Start::Keep }).await;
            assert_eq!(values(source).await, [1, 2, 3, 4]);
        });
    }
}
