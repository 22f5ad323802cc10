//! A failover completes the commits of two jobs, and Kafka aborts both transactions. The first job
//! goes to Kafka, and repeats its work there. The other one stays down.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chaos_api::Command as Chaos;
use protocol::api::{ApiKey, Request};
use protocol::batch::BatchBuilder;
use protocol::control::TransactionEnd::{Abort, Commit};
use protocol::ids::TopicPartition;
use protocol::messages::DeleteGroupsRequest;
use serde_json::Value;
use tokio::join;
use tokio::time::sleep;

use super::stranded::{forward_transactions, partition, values, write};
use crate::harness::clients::transactional_producer::Output;
use crate::harness::faults::holds::Message;
use crate::harness::faults::kill_plan::{KillPlan, KillPoint, Kills, Moment};
use crate::harness::mirroring::clients::GROUPS;
use crate::harness::mirroring::laptop::{Laptop, STANDBY};
use crate::harness::mirroring::operator::{MIRROR, MIRROR_RESOURCE, Start};
use crate::harness::mirroring::pair::{self, Pair};
use crate::harness::mirroring::site::{Site, TOPIC};
use crate::harness::mirroring::site_client::{SiteClient, SiteProducer};
use crate::harness::mirroring::tool::Tool;
use crate::harness::seeds::{check_seeds, seeds};

/// The transactional id and the group of a job.
type Job = (&'static str, &'static str);

const MOVING: Job = ("moving", GROUPS[0]);
const STAYING: Job = ("staying", GROUPS[1]);
const SECOND_INPUT: &str = "second-input";

#[derive(Clone, Copy, Debug, Default)]
struct Case {
    /// Whether the job has another transactional id on Kafka, so that only its group shows it.
    has_new_id: bool,
    /// Whether the job has ended on Kafka before the standby fails over.
    is_early: bool,
    /// Whether the job's transactions have no offsets, so that only its producer shows it.
    only_produces: bool,
    is_compacted: bool,
    /// Whether Kafka has committed both transactions instead.
    is_committed: bool,
    /// Whether the job's transaction also has an offset in a topic to which it writes nothing.
    has_second_input: bool,
    /// Whether the job's last record has the key of the other job's record, and follows it.
    shares_key: bool,
    /// Whether the job commits only offsets on Kafka.
    has_no_results: bool,
}

struct Story<'a> {
    pair: &'a Pair,
    case: Case,
    tool: Arc<Tool>,
    laptop: Arc<Laptop>,
    /// The values in the files of all runs.
    saved: BTreeSet<u64>,
}

fn client(site: &Site, (id, group): Job) -> SiteClient {
    SiteClient::of(site).named(id, group)
}

/// Leaves a transaction open. The last digit of a value is its key.
async fn begin(site: &Site, job: Job, outputs: &[u64], offset: Option<i64>) -> SiteProducer {
    let mut producer = SiteProducer::start(client(site, job)).await;
    for &value in outputs {
        let output = Output { target: partition(), key: Some(value % 10), value };
        producer.send(&[output]).await.unwrap();
    }
    if let Some(offset) = offset {
        producer.send_offsets(None, &[(partition(), offset)]).await.unwrap();
    }
    producer
}

/// Continues with `rest` after the failover. Both groups are at offset 1 on Kafka.
fn run(seed: u64, case: Case, rest: impl AsyncFnOnce(&mut Story<'_>)) {
    pair::run_with_kafka(seed, async |pair| {
        let tool = Arc::new(Tool::new(pair));
        let laptop = Laptop::new(pair, &tool);
        let mut story = Story { pair, case, tool, laptop, saved: BTreeSet::new() };
        Box::pin(story.fail_over_during_commits()).await;
        Box::pin(rest(&mut story)).await;
    });
}

impl Story<'_> {
    async fn fail_over_during_commits(&self) {
        let Pair { source, standby, .. } = self.pair;
        let policy = if self.case.is_compacted { "compact" } else { "delete" };
        forward_transactions(self.pair, policy).await;
        standby.set(MIRROR_RESOURCE, MIRROR, config::standby::TRANSACTIONAL_IDS, ".*").await;
        for input in [7, 8, 9] {
            write(standby, BatchBuilder::new(), input).await;
        }
        for job in [MOVING, STAYING] {
            begin(standby, job, &[], Some(1)).await.end(Commit).await.unwrap();
        }
        let second_input = TopicPartition::new(SECOND_INPUT, 0);
        if self.case.has_second_input {
            source.create_topic(SECOND_INPUT, 1).await;
            source.write(&second_input, BatchBuilder::new(), &[1]).await.unwrap();
            let mut job = begin(source, MOVING, &[], None).await;
            job.send_offsets(None, &[(second_input.clone(), 0)]).await.unwrap();
            job.end(Commit).await.unwrap();
            standby.start_topic(SECOND_INPUT, Start::Keep).await;
            sleep(Duration::from_secs(5)).await;
        }
        let offset = (!self.case.only_produces).then_some(3);
        let mut moving = begin(standby, MOVING, &[11, 12], offset).await;
        let mut staying = begin(standby, STAYING, &[13], Some(3)).await;
        if self.case.has_second_input {
            moving.send_offsets(None, &[(second_input, 1)]).await.unwrap();
        }
        if self.case.shares_key {
            moving.send(&[Output { target: partition(), key: Some(3), value: 33 }]).await.unwrap();
        }
        standby.cluster.to_source.cut();
        for (job, producer) in [(MOVING, &moving), (STAYING, &staying)] {
            let mut twin = SiteProducer::resume(client(source, job), producer.id, producer.epoch);
            twin.end(if self.case.is_committed { Commit } else { Abort }).await.unwrap();
        }
        let failover = async {
            if self.case.is_early {
                self.repeat_on_kafka().await;
            }
            sleep(Duration::from_secs(5)).await;
            let topics = [TOPIC, SECOND_INPUT];
            standby.stop_topics(&topics[..=usize::from(self.case.has_second_input)], false).await;
            standby.wait_for("STOPPED", |row| row.state == "STOPPED").await;
        };
        let (first, second, ()) =
            join!(Box::pin(moving.end(Commit)), Box::pin(staying.end(Commit)), Box::pin(failover));
        first.and(second).unwrap();
        standby.cluster.to_source.heal();
    }

    /// The job repeats only the first half of its transaction.
    async fn repeat_on_kafka(&self) {
        let job = if self.case.has_new_id { ("moved", MOVING.1) } else { MOVING };
        let offset = (!self.case.only_produces).then_some(2);
        let outputs: &[u64] = if self.case.has_no_results { &[] } else { &[21] };
        begin(&self.pair.source, job, outputs, offset).await.end(Commit).await.unwrap();
        values(&self.pair.source).await;
    }

    /// Runs a failback on a new machine. Returns `None` if it was killed.
    async fn attempt(&mut self, options: &str, kills: Kills) -> Option<Value> {
        self.laptop = Laptop::new(self.pair, &self.tool);
        *self.tool.faults.kill_plan() = KillPlan::new(kills);
        let command = format!("failback --yes --quiet-period 1s --on {STANDBY} {options}");
        let result = self.tool.unless_killed(Box::pin(self.laptop.run(&command))).await;
        self.saved.extend(self.laptop.exported());
        result
    }

    async fn fail_back(&mut self, options: &str) {
        let result = self.attempt(options, Kills::Never).await.unwrap();
        assert_eq!(result["result"], "done", "{result}");
    }

    async fn expect_refusal(&mut self, options: &str, code: &str) {
        let before = values(&self.pair.source).await;
        let result = self.attempt(options, Kills::Never).await.unwrap();
        assert_eq!(values(&self.pair.source).await, before);
        assert_eq!(result["errors"][0]["code"], code, "{result}");
    }

    async fn kill_at(&mut self, moment: Moment, api: ApiKey, options: &str) {
        let kills = Kills::At(KillPoint { moment, api, occurrence: 1 });
        assert_eq!(self.attempt(options, kills).await, None);
    }

    /// Both clusters must have these outputs, and this offset for the job that has moved.
    async fn check(&self, outputs: &[u64], offset: i64) {
        let offset = if self.case.only_produces { 1 } else { offset };
        for site in [&self.pair.source, &self.pair.standby] {
            assert_eq!(values(site).await[3..], *outputs);
            assert_eq!(site.committed_by(STAYING.1, 0).await, Some(3));
        }
        let mut offsets = Vec::new();
        for admin in [self.tool.source(), self.tool.standby().patient()] {
            let commits = admin.group(MOVING.1).committed().await.unwrap();
            offsets.push(commits[&partition()].offset);
        }
        assert_eq!(offsets, [offset; 2], "on Kafka and on the standby");
        for value in [11, 12] {
            assert_ne!(outputs.contains(&value), self.saved.contains(&value), "{value}");
        }
    }
}

#[test]
fn repeated_transaction_needs_a_choice_and_only_its_records_are_left_out() {
    for case in [
        Case { only_produces: true, is_compacted: true, ..Case::default() },
        Case { has_new_id: true, is_early: true, ..Case::default() },
    ] {
        run(1, case, async |story| {
            if !case.is_early {
                story.repeat_on_kafka().await;
            }
            write(&story.pair.standby, BatchBuilder::new(), 14).await;
            story.expect_refusal("", "transactions-repeated").await;
            story.fail_back("--offsets kafka").await;
            story.check(&[21, 13, 14], 2).await;
        });
    }
}

#[test]
fn status_promises_no_harmless_failback_and_the_plan_names_what_is_doubled() {
    run(1, Case::default(), async |story| {
        story.repeat_on_kafka().await;
        Box::pin(story.laptop.run(&format!("status --on {STANDBY}"))).await;
        assert!(!story.laptop.has_shown("only follows Kafka"));
        assert!(story.laptop.has_shown("The failover has committed transactions"));
        story.fail_back("--offsets standby").await;
        assert!(story.laptop.has_shown("twice") && story.laptop.has_shown("with 2 records in"));
        story.check(&[21, 11, 12, 13], 3).await;
    });
}

#[test]
#[ignore = "long: a rare case that needs clusters of its own"]
fn later_run_with_another_choice_leaves_out_the_same_records_and_saves_them_again() {
    run(1, Case::default(), async |story| {
        story.repeat_on_kafka().await;
        story.kill_at(Moment::After, ApiKey::Produce, "--offsets kafka").await;
        assert_eq!(std::mem::take(&mut story.saved), [11, 12, 21].into());
        story.fail_back("--offsets standby").await;
        assert!(story.laptop.has_shown("An earlier run has left out"));
        story.check(&[21, 13], 2).await;
    });
}

#[test]
#[ignore = "long: a rare case that needs clusters of its own"]
fn transaction_can_be_left_out_only_until_a_run_has_begun_to_write_it() {
    run(1, Case::default(), async |story| {
        story.kill_at(Moment::Before, ApiKey::StageMirrorTopics, "").await;
        story.repeat_on_kafka().await;
        story.expect_refusal("", "transactions-repeated").await;
        story.fail_back("--offsets kafka").await;
        story.check(&[21, 13], 2).await;
    });
    run(1, Case::default(), async |story| {
        story.kill_at(Moment::Before, ApiKey::Produce, "").await;
        story.repeat_on_kafka().await;
        story.expect_refusal("--offsets kafka", "transactions-partly-copied").await;
        story.fail_back("--offsets standby").await;
        story.check(&[21, 11, 12, 13], 3).await;
    });
}

#[test]
fn run_that_cannot_save_the_records_leaves_nothing_out() {
    run(1, Case::default(), async |story| {
        // A commit without records leaves nothing else to save.
        sleep(Duration::from_secs(5)).await;
        story.pair.source.commit_for(MOVING.1, 0, 2).await;
        story.laptop.lose_directory();
        let command = format!("failback --yes --offsets kafka --on {STANDBY}");
        let result = Box::pin(story.laptop.run(&command)).await;
        assert_eq!(result["errors"][0]["code"], "export-failed", "{result}");
        story.fail_back("--offsets standby").await;
        story.check(&[11, 12, 13], 3).await;
    });
}

#[test]
#[ignore = "long: a rare case that needs clusters of its own"]
fn transaction_is_not_left_out_while_kafka_has_no_offset_from_which_to_repeat_it() {
    run(1, Case::default(), async |story| {
        story.repeat_on_kafka().await;
        let request = DeleteGroupsRequest { groups_names: vec![MOVING.1.to_owned()] };
        story.pair.source.call_any(request).await.unwrap();
        story.expect_refusal("--offsets kafka", "no-offset-to-repeat-from").await;
        // The refusal advises `kafka-consumer-groups --reset-offsets`, which sends this request.
        story.pair.source.commit_for(MOVING.1, 0, 2).await;
        story.fail_back("--offsets kafka").await;
        story.check(&[21, 13], 2).await;
    });
}

#[test]
#[ignore = "long: a rare case that needs clusters of its own"]
fn no_later_choice_moves_a_group_past_a_transaction_that_is_left_out() {
    run(1, Case::default(), async |story| {
        story.repeat_on_kafka().await;
        story.pair.standby.commit_for(MOVING.1, 0, 4).await;
        story.kill_at(Moment::After, ApiKey::Produce, "--offsets kafka").await;
        story.fail_back("--offsets standby").await;
        story.check(&[21, 13], 2).await;
    });
}

#[test]
#[ignore = "long: a rare case that needs clusters of its own"]
fn force_writes_a_partly_copied_transaction_and_keeps_kafkas_offsets() {
    run(1, Case::default(), async |story| {
        story.kill_at(Moment::Before, ApiKey::Produce, "").await;
        story.repeat_on_kafka().await;
        // With this offset, the group would skip the record that only Kafka has.
        story.pair.standby.commit_for(MOVING.1, 0, 6).await;
        story.fail_back("--offsets kafka --force").await;
        assert!(story.laptop.has_shown("each record twice"));
        story.check(&[21, 11, 12, 13], 2).await;
    });
}

#[test]
#[ignore = "long: a rare case that needs clusters of its own"]
fn transaction_whose_offsets_compaction_has_removed_is_not_left_out() {
    run(1, Case::default(), async |story| {
        story.repeat_on_kafka().await;
        sleep(Duration::from_secs(5)).await;
        story.pair.standby.commit_for(MOVING.1, 0, 3).await;
        let compaction = Chaos::RunCompaction { topic: Some("__consumer_offsets".to_owned()) };
        story.pair.standby.cluster.chaos().execute(compaction).await.unwrap();
        story.expect_refusal("--offsets kafka", "transactions-not-whole").await;
        story.fail_back("--offsets standby").await;
        story.check(&[21, 11, 12, 13], 3).await;
    });
}

#[test]
#[ignore = "long: a rare case that needs clusters of its own"]
fn topics_of_a_transaction_return_together_or_it_is_written() {
    let only = |topic| format!("--offsets kafka --until copied --topics {topic}");
    for is_forced in [false, true] {
        run(1, Case { has_second_input: true, ..Case::default() }, async |story| {
            story.repeat_on_kafka().await;
            story.expect_refusal(&only(TOPIC), "transactions-split").await;
            story.expect_refusal(&only(SECOND_INPUT), "transactions-split").await;
            if is_forced {
                story.fail_back(&format!("{} --force", only(SECOND_INPUT))).await;
                story.expect_refusal("--offsets kafka", "transactions-not-whole").await;
                story.fail_back("--offsets standby").await;
                story.check(&[21, 11, 12, 13], 3).await;
            } else {
                story.fail_back("--offsets kafka").await;
                story.check(&[21, 13], 2).await;
            }
            let offsets = story.tool.source().group(MOVING.1).committed_stable().await.unwrap();
            let offset = offsets[&TopicPartition::new(SECOND_INPUT, 0)].offset;
            assert_eq!(offset, i64::from(is_forced));
        });
    }
}

#[test]
#[ignore = "long: a rare case that needs clusters of its own"]
fn transaction_that_kafka_has_committed_and_deleted_is_not_taken_as_repeated() {
    // Kafka deletes one of the transaction's records, or both.
    for start in [4, 5] {
        run(1, Case { is_committed: true, ..Case::default() }, async |story| {
            let source = &story.pair.source;
            begin(source, ("other", "other"), &[25], None).await.end(Commit).await.unwrap();
            values(source).await;
            source.delete_records(0, start).await;
            story.fail_back("--until copied").await;
        });
    }
}

#[test]
#[ignore = "long: a rare case that needs clusters of its own"]
fn exact_repetition_under_another_id_needs_a_choice_if_kafka_has_deleted_the_abort() {
    run(1, Case::default(), async |story| {
        let source = &story.pair.source;
        let after_markers = 8;
        begin(source, ("moved", MOVING.1), &[21, 22], Some(3)).await.end(Commit).await.unwrap();
        values(source).await;
        source.delete_records(0, after_markers).await;
        story.expect_refusal("", "transactions-repeated").await;
    });
}

#[test]
#[ignore = "long: a rare case that needs clusters of its own"]
fn offset_alone_shows_a_repetition_from_before_the_failover() {
    run(1, Case { is_early: true, has_no_results: true, ..Case::default() }, async |story| {
        story.expect_refusal("", "transactions-repeated").await;
    });
}

#[test]
#[ignore = "long: a rare case that needs clusters of its own"]
fn repetition_that_the_plan_did_not_name_is_neither_left_out_nor_doubled() {
    for options in ["--offsets kafka", "--offsets standby"] {
        run(1, Case::default(), async |story| {
            let after_plan =
                story.tool.faults.holds.add(|message| {
                    matches!(message, Message::Request(Request::InitProducerId(_)))
                });
            let repetition = async {
                after_plan.reached().await;
                story.repeat_on_kafka().await;
                drop(after_plan);
            };
            let command = format!("failback --yes --on {STANDBY} {options}");
            let (result, ()) = join!(Box::pin(story.laptop.run(&command)), Box::pin(repetition));
            assert_eq!(result["errors"][0]["code"], "transactions-not-in-plan", "{result}");
            story.fail_back("--offsets kafka").await;
            story.check(&[21, 13], 2).await;
        });
    }
}

#[test]
#[ignore = "long: a rare case that needs clusters of its own"]
fn status_and_plan_agree_if_kafka_has_committed_the_transactions_too() {
    run(1, Case { is_committed: true, ..Case::default() }, async |story| {
        begin(&story.pair.source, MOVING, &[21], Some(4)).await.end(Commit).await.unwrap();
        sleep(Duration::from_secs(60)).await;
        Box::pin(story.laptop.run(&format!("status --on {STANDBY}"))).await;
        assert!(story.laptop.has_shown("stop any applications that use it"));
        story.fail_back("").await;
        assert!(story.laptop.has_shown("Copied 0 records"));
        assert_eq!(values(&story.pair.source).await[3..], [11, 12, 13, 21]);
        assert_eq!(values(&story.pair.standby).await[3..], [11, 12, 13, 21]);
    });
}

#[test]
#[ignore = "long: a rare case that needs clusters of its own"]
fn records_are_saved_even_if_nothing_else_is_left_to_copy() {
    run(1, Case::default(), async |story| {
        story.repeat_on_kafka().await;
        begin(&story.pair.source, STAYING, &[23], Some(3)).await.end(Commit).await.unwrap();
        values(&story.pair.source).await;
        story.fail_back("--offsets kafka").await;
        story.check(&[21, 23], 2).await;
    });
}

#[test]
#[ignore = "long: a rare case that needs clusters of its own"]
fn record_that_is_left_out_replaces_no_other_record_of_its_key() {
    run(1, Case { is_compacted: true, shares_key: true, ..Case::default() }, async |story| {
        story.repeat_on_kafka().await;
        story.fail_back("--offsets kafka").await;
        story.check(&[21, 13], 2).await;
    });
}

#[test]
#[ignore = "long: many seeds"]
fn many_seeds_of_interrupted_failbacks_with_repeated_transactions() {
    check_seeds(seeds(300), |seed| {
        let case = Case {
            has_new_id: seed % 3 == 0,
            only_produces: seed % 3 == 1,
            is_early: seed % 2 == 0,
            is_compacted: seed % 7 < 2,
            ..Case::default()
        };
        run(seed, case, async |story| {
            if !case.is_early {
                story.repeat_on_kafka().await;
            }
            story.expect_refusal("", "transactions-repeated").await;
            for _ in 0..3 {
                let kills = Kills::AfterPoints(story.pair.below(30).try_into().unwrap());
                story.attempt("--offsets kafka", kills).await;
            }
            story.fail_back("--offsets kafka").await;
            story.check(&[21, 13], 2).await;
        });
    });
}
