//! A failover completes the commits of two jobs, and Kafka aborts both transactions. The first job
//! goes to Kafka, and repeats its work there. The other one stays down.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use protocol::api::ApiKey;
use protocol::batch::BatchBuilder;
use protocol::control::TransactionEnd::{Abort, Commit};
use protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse};
use serde_json::Value;
use tokio::join;
use tokio::time::sleep;

use super::stranded::{forward_transactions, partition, values, write};
use crate::harness::clients::transactional_producer::Output;
use crate::harness::faults::kill_plan::{KillPlan, KillPoint, Kills, Moment};
use crate::harness::mirroring::clients::GROUPS;
use crate::harness::mirroring::laptop::{Laptop, STANDBY};
use crate::harness::mirroring::operator::{MIRROR, MIRROR_RESOURCE};
use crate::harness::mirroring::pair::{self, Pair};
use crate::harness::mirroring::site::Site;
use crate::harness::mirroring::site_client::{SiteClient, SiteProducer};
use crate::harness::mirroring::tool::Tool;
use crate::harness::seeds::{check_seeds, seeds};

/// The transactional id and the group of a job.
type Job = (&'static str, &'static str);

const MOVING: Job = ("moving", GROUPS[0]);
const STAYING: Job = ("staying", GROUPS[1]);

#[derive(Clone, Copy, Debug, Default)]
struct Case {
    /// Whether the job has another transactional id on Kafka, so that only its group shows it.
    has_new_id: bool,
    /// Whether the job has ended on Kafka before the standby fails over.
    is_early: bool,
    /// Whether the job's transactions have no offsets, so that only its producer shows it.
    only_produces: bool,
    is_compacted: bool,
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
        standby.set(MIRROR_RESOURCE, MIRROR, config::TRANSACTIONAL_IDS, ".*").await;
        for input in [7, 8, 9] {
            write(standby, BatchBuilder::new(), input).await;
        }
        for job in [MOVING, STAYING] {
            begin(standby, job, &[], Some(1)).await.end(Commit).await.unwrap();
        }
        let offset = (!self.case.only_produces).then_some(3);
        let mut moving = begin(standby, MOVING, &[11, 12], offset).await;
        let mut staying = begin(standby, STAYING, &[13], Some(3)).await;
        standby.cluster.to_source.cut();
        for (job, producer) in [(MOVING, &moving), (STAYING, &staying)] {
            let mut twin = SiteProducer::resume(client(source, job), producer.id, producer.epoch);
            twin.end(Abort).await.unwrap();
        }
        let failover = async {
            if self.case.is_early {
                self.repeat_on_kafka().await;
            }
            sleep(Duration::from_secs(5)).await;
            standby.stop().await;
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
        begin(&self.pair.source, job, &[21], offset).await.end(Commit).await.unwrap();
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
            assert_eq!(site.committed_by(MOVING.1, 0).await, Some(offset));
            assert_eq!(site.committed_by(STAYING.1, 0).await, Some(3));
        }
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
        let _: DeleteGroupsResponse = story.pair.source.call_any(request).await.unwrap();
        story.expect_refusal("--offsets kafka", "no-offset-to-repeat-from").await;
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
