//! Failbacks to a Kafka that has lost records, has stored retried writes, or has transactions
//! whose outcome differs from the standby's.

use std::time::Duration;

use protocol::api::ApiKey;
use protocol::control::TransactionEnd;
use protocol::ids::TopicPartition;
use raft::consensus::MemoryStore;
use serde_json::{Value, json};
use tokio::join;
use tokio::time::sleep;

use super::applications::COMPACTED;
use super::incidents::STOP_APPLICATIONS;
use super::plan::{Disaster, Incident, Outage, Setup, Trigger};
use super::story::{self, KAFKA_NODE, Story};
use super::{after_outage, complete};
use crate::harness::clients::transactional_producer::Output;
use crate::harness::faults::kill_plan::Moment;
use crate::harness::mirroring::connection::Producer;
use crate::harness::mirroring::laptop::Laptop;
use crate::harness::mirroring::operator::MIRROR_RESOURCE;
use crate::harness::mirroring::site::{TOPIC, retry};
use crate::harness::seeds::{check_seeds, seeds};
use crate::harness::simulation::{Crash, Snapshot};

fn input() -> TopicPartition {
    TopicPartition::new(TOPIC, 0)
}

/// The fields of the note with this code; null if the result has none.
fn note(result: &Value, code: &str) -> Value {
    let found = result["notes"].as_array().unwrap().iter().find(|note| note["code"] == code);
    found.map_or(Value::Null, |note| note["fields"].clone())
}

/// The one transaction that a note names.
fn transaction(result: &Value, code: &str) -> Value {
    let transactions = &note(result, code)["transactions"];
    assert_eq!(transactions["count"], 1, "{code} in {}", result["notes"]);
    transactions["items"][0]["fields"].clone()
}

async fn wait_for_phrase(laptop: &Laptop, phrase: &str) {
    retry(phrase, async || laptop.has_shown(phrase).then_some(()).ok_or_else(String::new)).await;
}

async fn copy(story: &mut Story) -> Value {
    story.succeed("failback --until copied").await
}

/// With the metadata, Kafka uses its leader epochs and producer ids again after the restore.
async fn back_up(story: &mut Story, has_metadata: bool) -> (Snapshot, Option<MemoryStore>) {
    let kafka = &mut story.pair.source.cluster;
    kafka.crash(&[KAFKA_NODE], Crash::Kill).await;
    let metadata = has_metadata.then(|| kafka.store(KAFKA_NODE).backup());
    let backup = (kafka.snapshot(KAFKA_NODE), metadata);
    kafka.heal().await;
    backup
}

/// A forgotten producer writes to Kafka until its log reaches `end`.
async fn write_to_kafka(story: &mut Story, end: i64) {
    story.applications.restart_on(&story.kafka);
    while story.kafka.end(&input()).await < end {
        let batch = story.applications.next_batch(&input()).await;
        story.kafka.send(&batch).await;
        story.applications.ledger.only_on_kafka.extend(batch.values);
    }
    story.applications.restart_on(&story.standby);
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn records_in_a_reused_leader_epoch_are_not_taken_for_the_mirrored_ones() {
    story::run(1, Setup::default(), async |story| {
        let (logs, metadata) = back_up(story, true).await;
        story.applications.work(8).await;
        story.wait_for_copy().await;
        let end = story.kafka.end(&input()).await;
        story.fail_over("--force").await;
        story.restore_kafka(logs, metadata).await;
        write_to_kafka(story, end).await;
        let result = story.fail_back("").await;
        assert_eq!(result["recordsOnlyOnKafka"], story.applications.ledger.only_on_kafka.len());
        assert!(note(&result, "lost-records-backfilled").is_object());
    });
}

/// Kafka goes back to before the outage, to before the first run, or to between two runs.
fn lose_records_between_runs(seed: u64) {
    let setup = Setup { has_compacted_topic: true, ..Setup::default() };
    story::run(seed, setup, async |story| {
        let disasters = [
            Disaster::EqualLogs,
            Disaster::UncopiedTail,
            Disaster::RetriedWrite,
            Disaster::HangingTransaction,
        ];
        let disaster = disasters[usize::try_from(story.pair.below(4)).unwrap()];
        let before_swap = Trigger::at(Moment::Before, ApiKey::SwapMirrorTopics);
        let is_drained = story.pair.below(2) == 0;
        let mut backup = None;
        for step in 0..3 {
            if step == seed % 3 {
                backup = Some(back_up(story, seed.is_multiple_of(2)).await);
            }
            if step == 0 {
                Box::pin(story.go_through(Outage { disaster, ..Outage::default() })).await;
            } else {
                story.work_on_standby(6).await;
                let incident = if step == 2 && is_drained {
                    Incident::ToolIsKilled(before_swap)
                } else {
                    Incident::UntilCopied
                };
                Box::pin(story.attempt(incident, "")).await;
            }
        }
        let end = story.kafka.end(&input()).await;
        let (logs, metadata) = backup.unwrap();
        story.restore_kafka(logs, metadata).await;
        if story.pair.below(2) == 0 {
            write_to_kafka(story, end).await;
        }
        let result = Box::pin(story.fail_back("")).await;
        assert!(note(&result, "copied-records-lost").is_object(), "{}", result["notes"]);
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn next_run_copies_what_kafka_has_lost_and_doubles_nothing() {
    check_seeds(1..4, lose_records_between_runs);
}

/// The group has read one of Kafka's own records, and the mirror has never copied its offset.
#[test]
#[ignore = "slow: seconds of processor time"]
fn group_that_only_kafka_knows_skips_nothing_after_a_loss_between_runs() {
    check_seeds([500_613], lose_records_between_runs);
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn loss_between_runs_lowers_the_groups_that_only_kafka_knows() {
    story::run(1, Setup::default(), async |story| {
        story.go_through(Outage { disaster: Disaster::EqualLogs, ..Outage::default() }).await;
        story.pair.standby.set(MIRROR_RESOURCE, "main", "mirror.groups.exclude", "excluded").await;
        let logs = story.pair.source.cluster.snapshot(KAFKA_NODE);
        let intact_end = story.kafka.end(&input()).await;
        story.applications.write(&input()).await;
        copy(story).await;

        let end = story.kafka.end(&input()).await;
        for group in ["unknown", "excluded"] {
            story.kafka.commit(&input(), group, end).await;
        }
        story.restore_kafka(logs, None).await;

        let result = copy(story).await;
        assert_eq!(note(&result, "groups-moved-to-end")["groups"], json!(["excluded", "unknown"]));
        for group in ["unknown", "excluded"] {
            let commits = story.kafka.admin.group(group).committed().await.unwrap();
            assert_eq!(commits[&input()].offset, intact_end, "{group}");
        }
    });
}

#[test]
#[ignore = "long: 200 seeds take minutes"]
fn many_seeds_of_losses_between_runs() {
    check_seeds(seeds(200), lose_records_between_runs);
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn run_repairs_a_loss_without_another_export() {
    after_outage(Setup::default(), async |story| {
        let logs = story.pair.source.cluster.snapshot(KAFKA_NODE);
        let run = story.command("failback --quiet-period 5s");
        let laptop = story.laptops.last().unwrap().clone();
        let crash = async {
            wait_for_phrase(&laptop, STOP_APPLICATIONS).await;
            story.restore_kafka(logs, None).await;
        };
        let (result, ()) = join!(run, Box::pin(crash));
        assert_eq!(result["result"], "done", "{}", result["message"]);
        assert_eq!(note(&result, "copied-records-lost")["records"], result["recordsCopied"]);
        story.check_kafka().await;
        story.check_standby().await;
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn batch_of_a_killed_run_that_kafka_has_deleted_is_not_staged_twice() {
    story::run(1, Setup::default(), async |story| {
        story.go_through(Outage { disaster: Disaster::EqualLogs, ..Outage::default() }).await;
        story.applications.write(&input()).await;
        story.is_paused = true;
        let at = Trigger::at(Moment::After, ApiKey::Produce);
        assert!(story.attempt(Incident::ToolIsKilled(at), "").await);
        // The staging log fetches the batch.
        sleep(Duration::from_secs(5)).await;
        story.applications.ledger.expired.extend(story.kafka.records(&input()).await.values());
        story.pair.source.delete_records(0, story.kafka.end(&input()).await).await;
        story.fail_back("").await;
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn compaction_of_lost_records_on_the_standby_doubles_no_earlier_record() {
    after_outage(Setup { has_compacted_topic: true, ..Setup::default() }, async |story| {
        let id = TopicPartition::new(COMPACTED, 0);
        for _ in 0..4 {
            story.applications.write(&id).await;
        }
        story.succeed("failback --until copied --shift-offsets").await;
        let logs = story.pair.source.cluster.snapshot(KAFKA_NODE);
        // Only one key gets new values, so that the other keys keep their copied records.
        let mut written = 0;
        while written < 4 {
            story.applications.restart_on(&story.standby);
            let batch = story.applications.next_batch(&id).await;
            if matches!(batch.values[..], [value] if value.is_multiple_of(3)) {
                story.applications.deliver(&batch).await;
                written += 1;
            }
        }
        copy(story).await;
        let compaction = chaos_api::Command::RunCompaction { topic: Some(COMPACTED.to_owned()) };
        story.pair.standby.cluster.chaos().execute(compaction).await.unwrap();
        story.restore_kafka(logs, None).await;
        let result = copy(story).await;
        assert_eq!(note(&result, "copied-records-lost")["records"], 4);
        assert_eq!(result["recordsCopied"], 1);
        complete(story, "").await;
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn retried_write_is_stored_once_even_if_it_arrives_after_the_first_run() {
    for is_late in [false, true] {
        story::run(1, Setup::default(), async |story| {
            story.go_through(Outage { disaster: Disaster::EqualLogs, ..Outage::default() }).await;
            let batch = story.applications.next_batch(&input()).await;
            story.kafka.send(&batch).await;
            story.applications.restart_on(&story.standby);
            story.applications.write(&input()).await;
            if is_late {
                assert_eq!(copy(story).await["recordsExported"], batch.values.len());
            }
            story.applications.deliver(&batch).await;
            story.applications.ledger.retried.extend(&batch.values);
            let result = story.fail_back("").await;
            assert_eq!(result["recordsOnlyOnKafka"], 0);
            assert_eq!(note(&result, "retried-records-left-out")["records"], batch.values.len());
        });
    }
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn hanging_transaction_is_named_in_the_plan_and_aborted_only_by_the_run() {
    story::run(1, Setup::default(), async |story| {
        let disaster = Disaster::HangingTransaction;
        story.go_through(Outage { disaster, steps: 3, ..Outage::default() }).await;
        let plan = story.command("failback --dry-run").await;
        let hanging = transaction(&plan, "hanging-transactions");
        let log = story.kafka.connection.log(&input()).await;
        assert_eq!(hanging["offset"], log.last_stable_offset().0);
        assert_eq!(transaction(&plan, "transactions-committed-only-on-standby"), hanging);

        assert_eq!(transaction(&copy(story).await, "hanging-transactions-aborted"), hanging);
        assert!(story.laptops.last().unwrap().has_shown("Kafka has hanging transactions"));
        let result = story.fail_back("").await;
        assert_eq!(transaction(&result, "transactions-committed-only-on-standby"), hanging);
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn commit_that_kafkas_coordinator_has_forgotten_does_not_keep_its_group_from_moving() {
    after_outage(Setup::default(), async |story| {
        story.applications.process().await;
        let earlier = story.pair.source.cluster.snapshot(KAFKA_NODE);
        let producer = Box::pin(Producer::start(story.kafka.connection.clone())).await;
        producer.send_offsets(None, &[(input(), 0)]).await.unwrap();
        let logs = story.pair.source.cluster.snapshot(KAFKA_NODE);
        let kafka = &mut story.pair.source.cluster;
        kafka.crash(&[KAFKA_NODE], Crash::Kill).await;
        kafka.restore(&logs.without_topics("__transaction_state").completed_from(earlier));
        kafka.heal().await;
        let result = story.fail_back("").await;
        let aborted = transaction(&result, "hanging-transactions-aborted");
        assert_eq!(aborted["topic"], "__consumer_offsets");
    });
}

const IN_RUNNING_TRANSACTION: u64 = 999;

/// The failover aborts the transaction on the standby, while it stays open on Kafka.
async fn fail_over_during_a_transaction(story: &mut Story) -> Producer {
    story.wait_for_copy().await;
    let mut connection = story.kafka.connection.clone();
    connection.transaction_timeout = Duration::from_secs(60);
    let mut producer = Box::pin(Producer::start(connection)).await;
    producer.send(&[Output::without_key(input(), IN_RUNNING_TRANSACTION)]).await.unwrap();
    story.applications.ledger.only_on_kafka.insert(IN_RUNNING_TRANSACTION);
    let end = story.kafka.end(&input()).await;
    retry("the open transaction", async || {
        let copied = story.standby.end(&input()).await;
        if copied == end { Ok(()) } else { Err(format!("the copy ends at {copied}")) }
    })
    .await;
    story.fail_over("--force").await;
    producer
}

#[test]
fn unused_standby_follows_the_commit_of_a_transaction_that_its_failover_has_aborted() {
    story::run(1, Setup::default(), async |story| {
        let mut producer = Box::pin(fail_over_during_a_transaction(story)).await;
        story.succeed("failback").await;
        producer.end(TransactionEnd::Commit).await.unwrap();
        story.wait_for_copy().await;
        let records = story.standby.records(&input()).await;
        assert_eq!(records.values().last(), Some(&IN_RUNNING_TRANSACTION));
        assert_eq!(records, story.kafka.records(&input()).await);
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn running_transaction_is_awaited_and_named_if_only_kafka_commits_it() {
    story::run(1, Setup::default(), async |story| {
        let mut producer = Box::pin(fail_over_during_a_transaction(story)).await;
        let end = story.kafka.end(&input()).await;
        story.applications.write(&input()).await;
        let run = story.command("failback --quiet-period 500ms");
        let laptop = story.laptops.last().unwrap();
        let commit = async {
            wait_for_phrase(laptop, "Kafka still has open transactions").await;
            sleep(Duration::from_secs(5)).await;
            producer.end(TransactionEnd::Commit).await.unwrap();
        };
        let (result, ()) = join!(run, Box::pin(commit));
        assert!(note(&result, "hanging-transactions-aborted").is_null());
        assert_eq!(
            transaction(&result, "transactions-committed-only-at-source")["offset"],
            end - 1
        );
        assert_eq!(result["recordsExported"], 1);
        story.check_kafka().await;
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn hanging_transaction_with_an_unknown_outcome_is_exported() {
    after_outage(Setup::default(), async |story| {
        story.attempt(Incident::UntilCopied, "").await;
        let mut producer = Box::pin(Producer::start(story.kafka.connection.clone())).await;
        producer.send(&[Output::without_key(input(), 999_u64)]).await.unwrap();
        let logs = story.pair.source.cluster.snapshot(KAFKA_NODE);
        producer.end(TransactionEnd::Commit).await.unwrap();
        // The coordinator completes the commit.
        sleep(Duration::from_secs(1)).await;
        story.restore_kafka(logs, None).await;
        let earlier = story.applications.ledger.only_on_kafka.len();
        let end = story.kafka.end(&input()).await;
        write_to_kafka(story, end + 1).await;
        let others = story.applications.ledger.only_on_kafka.len() - earlier;
        let result = story.fail_back("").await;
        transaction(&result, "hanging-transactions-aborted");
        assert_eq!(result["recordsExported"], others + 1, "each record is saved once");
        let laptop = story.laptops.last().unwrap();
        assert!(laptop.has_shown("Kafka has hanging transactions"));
        assert!(laptop.exported().contains(&999));
    });
}
