//! Failovers after which the applications use the standby, Kafka, both or neither. Kafka stays
//! healthy, and the standby only loses its link to it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use protocol::api::{ApiKey, Request};
use protocol::control::TransactionEnd;
use protocol::ids::TopicPartition;
use serde_json::{Value, json};
use tokio::join;
use tokio::time::sleep;

use super::applications::{ACTIVE, LAGGING};
use super::complete;
use super::incidents::STOP_APPLICATIONS;
use super::losses::NOTICE_TIME;
use super::plan::{Incident, Setup, StoryPlan, Trigger};
use super::preparation::{run_with_change, until_shown};
use super::story::{self, LAST_RESPONSES, Story};
use crate::harness::faults::holds::Message;
use crate::harness::faults::kill_plan::{KillPlan, Kills, Moment};
use crate::harness::mirroring::clients::GROUP;
use crate::harness::mirroring::site::{TOPIC, retry};
use crate::harness::mirroring::site_client::{SiteClient, SiteProducer};
use crate::harness::seeds::{check_seeds, seeds};

/// The status and the plan both say this.
pub const UNUSED: &str = "Nobody has used the standby";
/// A group that the ledger does not know, so that it may repeat and skip records.
const SPLIT: &str = "split";

fn input() -> TopicPartition {
    TopicPartition::new(TOPIC, 0)
}

fn forwarding() -> Setup {
    Setup { forwards: true, ..Setup::default() }
}

/// Leaves the applications on the standby, where they have not worked yet.
async fn fail_over_in_vain(story: &mut Story) {
    Box::pin(story.work_while_mirrored()).await;
    story.applications.write(&input()).await;
    Box::pin(story.applications.process()).await;
    Box::pin(story.applications.consume(&input(), ACTIVE)).await;
    Box::pin(story.wait_for_copy()).await;
    story.pair.standby.cluster.to_source.cut();
    sleep(LAST_RESPONSES).await;
    Box::pin(story.fail_over("")).await;
    story.pair.standby.cluster.to_source.heal();
}

/// The processor ends behind some of its inputs.
async fn work_on_kafka(story: &mut Story) {
    story.applications.restart_on(&story.kafka);
    for _ in 0..=story.pair.below(3) {
        story.applications.work(2).await;
        Box::pin(story.applications.process()).await;
    }
    story.applications.write(&input()).await;
}

/// Runs a failback while the applications keep working on Kafka, which the tool must not change.
async fn follow_kafka_again(story: &mut Story) {
    let tool = Arc::clone(&story.tool);
    let writes = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&writes);
    let _watch = tool.faults.holds.add(move |message| {
        let is_write = matches!(
            message,
            Message::Request(
                Request::Produce(_) | Request::OffsetCommit(_) | Request::InitProducerId(_)
            )
        );
        counter.fetch_add(usize::from(is_write), Ordering::Relaxed);
        false
    });
    let run = story.command("failback");
    let laptop = Arc::clone(story.laptops.last().unwrap());
    let working = async {
        for _ in 0..4 {
            story.pair.standby.sleep_up_to(300).await;
            story.applications.work(1).await;
        }
    };
    let (result, ()) = join!(run, Box::pin(working));
    assert_eq!(result["result"], "done", "{result}");
    assert_eq!(writes.load(Ordering::Relaxed), 0);
    assert!(!laptop.has_shown("Stop") && laptop.exported().is_empty());
    Box::pin(story.wait_for_copy()).await;
    Box::pin(story.check_kafka()).await;
    Box::pin(story.check_standby()).await;
}

#[test]
fn failback_after_an_unused_failover_only_follows_kafka_again() {
    story::run(1, forwarding(), async |story| {
        Box::pin(fail_over_in_vain(story)).await;
        retry("the warning that Kafka is in use", async || {
            Box::pin(work_on_kafka(story)).await;
            sleep(NOTICE_TIME).await;
            let status = story.command("status").await;
            let cause = &status["check"]["protection"]["cause"];
            if cause == "source-in-use" { Ok(()) } else { Err(cause.to_string()) }
        })
        .await;
        let laptop = story.laptops.last().unwrap();
        assert!(laptop.has_shown(UNUSED) && !laptop.has_shown("Stop them"));
        Box::pin(follow_kafka_again(story)).await;
        assert_eq!(story.command("status").await["verdict"], "ready");
    });
}

/// One stray record on the standby makes it an ordinary failback.
async fn fail_back_a_stray_record(story: &mut Story) {
    let position = story.kafka.position(&input(), GROUP).await;
    story.applications.restart_on(&story.standby);
    story.applications.write(&input()).await;
    story.is_paused = true;
    let result = Box::pin(story.fail_back("")).await;
    assert_eq!(result["offsetConflicts"], json!([]));
    assert_eq!(story.kafka.position(&input(), GROUP).await, position);
}

#[test]
fn transactional_group_that_has_not_committed_on_the_standby_keeps_kafkas_offset() {
    for has_processed in [true, false] {
        story::run(1, forwarding(), async |story| {
            Box::pin(fail_over_in_vain(story)).await;
            // At the end of the common log, its offset would be translated past Kafka's records.
            story.applications.restart_on(&story.kafka);
            story.applications.write(&input()).await;
            if has_processed {
                Box::pin(work_on_kafka(story)).await;
            }
            Box::pin(fail_back_a_stray_record(story)).await;
        });
    }
}

#[test]
fn record_or_commit_that_arrives_after_the_plan_makes_it_an_ordinary_failback() {
    for writes in [true, false] {
        story::run(1, Setup::default(), async |story| {
            story.applications.write(&input()).await;
            story.kafka.commit(&input(), LAGGING, 0).await;
            story.applications.ledger.note_read(&input(), LAGGING, &[], true);
            Box::pin(story.wait_for_copy()).await;
            Box::pin(story.fail_over("--force")).await;
            let change = async |story: &mut Story| {
                if writes {
                    story.applications.write(&input()).await;
                } else {
                    story.standby.commit(&input(), LAGGING, 1).await;
                }
            };
            let result = Box::pin(run_with_change(story, UNUSED, change)).await;
            assert_eq!(result["result"], "done", "{result}");
            assert!(story.laptops.last().unwrap().has_shown(STOP_APPLICATIONS));
            if writes {
                Box::pin(story.check_kafka()).await
            } else {
                assert_eq!(story.kafka.position(&input(), LAGGING).await, 1)
            }
        });
    }
}

#[test]
fn commit_that_kafka_took_just_before_the_failover_needs_no_choice() {
    story::run(1, Setup::default(), async |story| {
        for _ in 0..4 {
            story.applications.write(&input()).await;
        }
        story.kafka.commit(&input(), SPLIT, 0).await;
        sleep(NOTICE_TIME).await;
        story.pair.standby.cluster.to_source.cut();
        story.kafka.commit(&input(), SPLIT, 3).await;
        sleep(LAST_RESPONSES).await;
        Box::pin(story.fail_over("")).await;
        story.pair.standby.cluster.to_source.heal();
        story.standby.commit(&input(), SPLIT, 4).await;
        assert_eq!(story.succeed("failback").await["offsetConflicts"], json!([]));
        assert_eq!(story.kafka.position(&input(), SPLIT).await, 4);
    });
}

#[test]
fn forwarded_commit_that_reaches_kafka_after_the_failover_needs_no_choice() {
    story::run(1, forwarding(), async |story| {
        for _ in 0..4 {
            story.applications.write(&input()).await;
        }
        story.standby.commit(&input(), SPLIT, 1).await;
        Box::pin(fail_over_in_vain(story)).await;
        story.standby.commit(&input(), SPLIT, 3).await;
        // Kafka stores a forwarded commit exactly like this one, without a member or an epoch.
        story.kafka.commit(&input(), SPLIT, 2).await;
        Box::pin(story.fail_back("")).await;
        assert_eq!(story.kafka.position(&input(), SPLIT).await, 3);
    });
}

/// A group reads a part of each cluster's log. The plan must predict what the choice costs.
async fn work_on_both(story: &mut Story, choice: &str) {
    story.write_only_to_kafka(&input()).await;
    story.applications.restart_on(&story.standby);
    for _ in 0..3 {
        story.applications.write(&input()).await;
    }
    let mut read = Vec::new();
    for (clients, at_least) in [(&story.kafka, 1), (&story.standby, 0)] {
        let log = clients.records(&input()).await;
        let unread = usize::try_from(story.pair.below(3) * 2 + at_least).unwrap();
        let count = log.len().saturating_sub(unread).max(1 + usize::try_from(at_least).unwrap());
        let last = *log.keys().nth(count - 1).unwrap();
        clients.commit(&input(), SPLIT, last + 1).await;
        read.extend(log.into_values().take(count));
    }
    let end = story.kafka.end(&input()).await;
    let refused = story.command("failback").await;
    if refused["result"] == "done" {
        // The standby's offset continues what the group has done on Kafka.
        return assert_eq!(refused["offsetConflicts"], json!([]));
    }
    assert_eq!(refused["errors"][0]["code"], "groups-worked-on-both", "{refused}");
    assert_eq!(story.kafka.end(&input()).await, end);
    let conflict = &refused["offsetConflicts"][0];
    // The group reads no further, so a foreseen conflict never arises.
    let no_cost = json!({"repeated": 0, "skipped": 0});
    let predicted = if conflict["foreseen"] == true { &no_cost } else { &conflict[choice] };

    story.is_paused = true;
    Box::pin(story.fail_back(&format!("--offsets {choice}"))).await;
    let mut before = story.kafka.records(&input()).await;
    let ahead = before.split_off(&story.kafka.position(&input(), SPLIT).await);
    let repeated = ahead.values().filter(|value| read.contains(value)).count();
    let skipped: Vec<_> = before.values().filter(|value| !read.contains(value)).collect();
    assert_eq!(*predicted, json!({"repeated": repeated, "skipped": skipped.len()}), "{refused}");
    let only_on_kafka = &story.applications.ledger.only_on_kafka;
    assert!(skipped.iter().all(|value| only_on_kafka.contains(value)), "{skipped:?}");
}

#[test]
fn group_that_has_worked_on_both_clusters_needs_a_choice_whose_cost_the_plan_names() {
    for choice in ["kafka", "standby"] {
        story::run(1, Setup::default(), async |story| {
            Box::pin(fail_over_in_vain(story)).await;
            story.write_only_to_kafka(&input()).await;
            Box::pin(work_on_both(story, choice)).await;
            assert!(story.laptops.iter().any(|laptop| laptop.has_shown("--offsets kafka")));
        });
    }
}

#[test]
fn run_that_is_killed_while_it_moves_groups_leaves_the_choice_open() {
    story::run(1, Setup::default(), async |story| {
        Box::pin(fail_over_in_vain(story)).await;
        story.write_only_to_kafka(&input()).await;
        story.applications.restart_on(&story.standby);
        story.applications.write(&input()).await;
        Box::pin(story.applications.consume(&input(), ACTIVE)).await;
        let on_kafka = story.kafka.end(&input()).await;
        story.kafka.commit(&input(), SPLIT, on_kafka).await;
        story.standby.commit(&input(), SPLIT, 1).await;
        story.is_paused = true;
        let killed = Incident::ToolIsKilled(Trigger::at(Moment::After, ApiKey::OffsetCommit));
        assert!(Box::pin(story.attempt(killed, "--offsets kafka")).await);
        let refused = story.command("failback").await;
        assert_eq!(refused["errors"][0]["code"], "groups-worked-on-both", "{refused}");
        assert_eq!(refused["offsetConflicts"].as_array().map(Vec::len), Some(1), "{refused}");
        Box::pin(story.fail_back("--offsets kafka")).await;
        assert_eq!(story.kafka.position(&input(), SPLIT).await, on_kafka);
    });
}

#[test]
fn offset_in_a_transaction_that_is_open_at_the_last_check_is_replaced_only_after_an_abort() {
    for (end, error, position) in [
        (Some(TransactionEnd::Commit), json!("groups-committed-at-source"), 3),
        (Some(TransactionEnd::Abort), Value::Null, 2),
        (None, json!("offsets-pending-at-source"), 3),
    ] {
        story::run(1, Setup::default(), async |story| {
            for _ in 0..4 {
                story.applications.write(&input()).await;
            }
            story.kafka.commit(&input(), SPLIT, 1).await;
            sleep(NOTICE_TIME).await;
            Box::pin(story.fail_over("--force")).await;
            story.standby.commit(&input(), SPLIT, 2).await;
            let client = SiteClient::of(&story.pair.source).named("job", SPLIT);
            let mut job = SiteProducer::start(client).await;
            let run = story.command("failback --timeout 90s");
            let working = async {
                until_shown(story.laptops.last().unwrap(), STOP_APPLICATIONS).await;
                job.send_offsets(None, &[(input(), 3)]).await.unwrap();
                if let Some(end) = end {
                    sleep(Duration::from_secs(10)).await;
                    job.end(end).await.unwrap();
                }
            };
            let (result, ()) = join!(run, Box::pin(working));
            if end.is_none() {
                job.end(TransactionEnd::Commit).await.unwrap();
            }
            assert_eq!(story.kafka.position(&input(), SPLIT).await, position);
            assert_eq!(result["errors"][0]["code"], error, "{result}");
            if !error.is_null() {
                let next = story.command("failback").await;
                assert_eq!(next["errors"][0]["code"], "groups-worked-on-both", "{next}");
            }
        });
    }
}

#[test]
#[ignore = "long: a rare case that needs clusters of its own"]
fn first_commit_that_becomes_pending_while_offsets_are_translated_is_not_replaced() {
    story::run(1, Setup::default(), async |story| {
        for _ in 0..4 {
            story.applications.write(&input()).await;
        }
        sleep(NOTICE_TIME).await;
        Box::pin(story.fail_over("--force")).await;
        story.standby.commit(&input(), SPLIT, 2).await;
        let client = SiteClient::of(&story.pair.source).named("job", SPLIT);
        let mut job = SiteProducer::start(client).await;
        let run = story.command("failback --timeout 90s");
        let working = async {
            until_shown(story.laptops.last().unwrap(), STOP_APPLICATIONS).await;
            let has_waited = AtomicBool::new(false);
            let translation = story.tool.faults.holds.add(move |message| {
                if let Message::Request(Request::OffsetFetch(request)) = message
                    && request.groups.iter().any(|group| group.topics.is_some())
                {
                    has_waited.store(true, Ordering::Relaxed);
                }
                has_waited.load(Ordering::Relaxed)
                    && matches!(message, Message::Request(Request::ListOffsets(_)))
            });
            translation.reached().await;
            job.send_offsets(None, &[(input(), 3)]).await.unwrap();
            drop(translation);
            sleep(Duration::from_secs(10)).await;
            job.end(TransactionEnd::Commit).await.unwrap();
        };
        let (result, ()) = join!(run, Box::pin(working));
        assert_eq!(result["errors"][0]["code"], "groups-committed-at-source", "{result}");
        assert_eq!(story.kafka.position(&input(), SPLIT).await, 3);
    });
}

#[test]
#[ignore = "long: a rare case that needs clusters of its own"]
fn pending_offset_that_the_failback_leaves_alone_does_not_stop_it() {
    story::run(1, Setup::default(), async |story| {
        story.applications.write(&input()).await;
        story.kafka.commit(&input(), SPLIT, 0).await;
        sleep(NOTICE_TIME).await;
        Box::pin(story.fail_over("--force")).await;
        story.applications.write(&input()).await;
        let client = SiteClient::of(&story.pair.source).named("job", SPLIT);
        let mut job = SiteProducer::start(client).await;
        job.send_offsets(None, &[(input(), 1)]).await.unwrap();
        story.succeed("failback --until copied").await;
        job.end(TransactionEnd::Commit).await.unwrap();
        assert_eq!(story.kafka.position(&input(), SPLIT).await, 1);
    });
}

/// Kills one run at a random request, which may leave the standby read-only.
async fn interrupt_a_run(story: &mut Story) -> Option<Value> {
    let kills = Kills::AfterPoints(story.pair.below(12).try_into().unwrap());
    *story.tool.faults.kill_plan() = KillPlan::new(kills);
    let run = story.command("failback");
    let result = story.tool.unless_killed(run).await;
    *story.tool.faults.kill_plan() = KillPlan::default();
    result
}

fn run(seed: u64) {
    let setup = Setup { has_share_group: false, ..StoryPlan::of_seed(seed).setup };
    story::run(seed, setup, async |story| {
        Box::pin(fail_over_in_vain(story)).await;
        match seed % 5 {
            0 => {
                Box::pin(story.work_on_standby(4)).await;
                let at = Trigger::at(Moment::After, ApiKey::OffsetCommit);
                Box::pin(story.attempt(Incident::ToolIsKilled(at), "")).await;
            }
            1 | 2 => {
                story.applications.restart_on(&story.kafka);
                if seed % 5 == 1 {
                    Box::pin(work_on_kafka(story)).await;
                }
                interrupt_a_run(story).await;
                sleep(Duration::from_millis(story.pair.below(2_000))).await;
                Box::pin(follow_kafka_again(story)).await;
            }
            3 => {
                Box::pin(work_on_kafka(story)).await;
                Box::pin(fail_back_a_stray_record(story)).await;
            }
            _ => {
                let choice = if story.pair.below(2) == 0 { "kafka" } else { "standby" };
                story.write_only_to_kafka(&input()).await;
                Box::pin(work_on_both(story, choice)).await;
            }
        }
        story.is_paused = true;
        Box::pin(complete(story, "")).await;
    });
}

#[test]
fn commits_on_kafka_during_the_plan_do_not_count_as_lost() {
    // In both seeds, a group commits beyond the end that the plan has read a moment earlier.
    check_seeds([7, 12], run);
}

#[test]
#[ignore = "long: 500 seeds take minutes"]
fn many_seeds_of_applications_on_either_cluster() {
    check_seeds(seeds(500), run);
}
