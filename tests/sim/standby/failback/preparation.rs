//! What a failback checks and asks before the pause, and how long it waits.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mirror::standby::staging::StagingAction;
use protocol::api::{ApiKey, Request};
use protocol::control::TransactionEnd;
use protocol::ids::{NodeId, TopicPartition};
use standby_cli::machine::Machine;
use tokio::time::{Instant, sleep};

use super::incidents::STOP_APPLICATIONS;
use super::plan::{Incident, Setup, Trigger};
use super::story::{self, Story};
use super::{after_outage, complete};
use crate::harness::distant_link::DistantLink;
use crate::harness::faults::holds::Message;
use crate::harness::faults::kill_plan::Moment;
use crate::harness::mirroring::laptop::{Laptop, STANDBY};
use crate::harness::mirroring::site::TOPIC;

pub async fn until_shown(laptop: &Laptop, phrase: &str) {
    while !laptop.has_shown(phrase) {
        sleep(Duration::from_millis(1)).await;
    }
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn failback_without_space_for_the_second_copy_is_refused_before_any_change() {
    after_outage(Setup::default(), async |story| {
        let id = TopicPartition::new(TOPIC, 0);
        let end = story.kafka.end(&id).await;
        story.pair.standby.cluster.disk(NodeId(1)).set_free_bytes(90 << 20);
        let result = story.command("failback").await;
        assert_eq!(result["errors"][0]["code"], "staging-lacks-space", "{result}");
        assert_eq!(result["errors"][0]["fields"]["missing"], 1);
        assert_eq!(result["phase"], "planning");
        assert_eq!(story.kafka.end(&id).await, end);
        story.pair.standby.cluster.disk(NodeId(1)).set_free_bytes(1 << 40);
        complete(story, "").await;
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn records_that_kafka_has_deleted_are_saved_before_the_pause_and_their_readers_are_named() {
    after_outage(Setup::default(), async |story| {
        let id = TopicPartition::new(TOPIC, 0);
        story.applications.write(&id).await;
        story.succeed("failback --until copied").await;
        story.standby.commit(&id, "behind", 0).await;
        // Kafka keeps only the last of the records whose offsets have shifted.
        let mut deleted = story.standby.records(&id).await;
        let (_, kept) = deleted.pop_last().unwrap();
        story.pair.source.delete_records(0, story.kafka.end(&id).await - 1).await;

        let mut run = story.command("failback");
        let laptop = Arc::clone(story.laptops.last().unwrap());
        tokio::select! {
            biased;
            () = until_shown(&laptop, STOP_APPLICATIONS) => {}
            result = &mut run => panic!("{result}"),
        }
        assert_eq!(laptop.exported(), deleted.into_values().collect());
        assert!(laptop.has_shown("would miss the rest: ") && laptop.has_shown("behind"));
        let result = run.await;
        assert_eq!(result["result"], "done", "{result}");
        assert_eq!(result["laterDiscardedFiles"], serde_json::json!([]));
        assert_eq!(story.standby.records(&id).await.pop_last().unwrap().1, kept);
    });
}

#[test]
#[ignore = "long: waits for the time limit of the staging logs"]
fn applications_are_not_stopped_while_the_standby_cannot_read_from_kafka() {
    after_outage(Setup::default(), async |story| {
        let mut run = story.command("failback");
        let laptop = Arc::clone(story.laptops.last().unwrap());
        tokio::select! {
            biased;
            () = until_shown(&laptop, "to copy to Kafka") => {}
            result = &mut run => panic!("{result}"),
        }
        story.pair.standby.cluster.to_source.cut();
        let result = run.await;
        assert_eq!(result["errors"][0]["code"], "staging-stalled", "{result}");
        assert!(!laptop.has_shown(STOP_APPLICATIONS));
        story.work_on_standby(2).await;
        story.pair.standby.cluster.to_source.heal();
        complete(story, "").await;
    });
}

#[test]
#[ignore = "long: the drain takes eleven simulated minutes"]
fn run_keeps_its_staging_topics_through_a_drain_that_outlasts_their_lease() {
    after_outage(Setup::default(), async |story| {
        let laptop = Laptop::new(&story.pair, &story.tool);
        let command = format!("failback --quiet-period 11m --yes --on {STANDBY}");
        let result = Box::pin(laptop.run(&command)).await;
        assert_eq!(result["result"], "done", "{result}");
        story.check_standby().await;
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn failover_before_the_swap_says_that_it_cancels_the_failback() {
    after_outage(Setup::default(), async |story| {
        let at = Trigger::at(Moment::Before, ApiKey::SwapMirrorTopics);
        assert!(story.attempt(Incident::KafkaIsLost { at, tool_survives: false }, "").await);
        let laptop = story.laptops.last().unwrap();
        assert!(laptop.has_shown("This cancels the unfinished failback"));
        assert!(!laptop.has_shown("has moved the applications to Kafka"));
    });
}

/// Runs a failback, which stands still at `phrase` while `change` happens.
pub async fn run_with_change(
    story: &mut Story,
    phrase: &str,
    change: impl AsyncFnOnce(&mut Story),
) -> serde_json::Value {
    let mut run = story.command("failback");
    tokio::select! {
        biased;
        () = until_shown(story.laptops.last().unwrap(), phrase) => {}
        result = &mut run => panic!("{result}"),
    }
    change(story).await;
    run.await
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn retention_on_kafka_during_the_pause_asks_no_question() {
    after_outage(Setup::default(), async |story| {
        let expire = async |story: &mut Story| {
            let end = story.kafka.end(&TopicPartition::new(TOPIC, 0)).await;
            story.pair.source.delete_records(0, end - 1).await;
        };
        let result = run_with_change(story, STOP_APPLICATIONS, expire).await;
        assert_eq!(result["result"], "done", "{result}");
        assert!(!story.laptops.last().unwrap().has_shown("must discard"));
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn disk_that_fills_after_the_plan_ends_the_run_and_loses_its_staging_logs() {
    after_outage(Setup::default(), async |story| {
        let fill = async |story: &mut Story| {
            story.pair.standby.cluster.disk(NodeId(1)).set_free_bytes(90 << 20);
            sleep(Duration::from_secs(3)).await;
        };
        let result = run_with_change(story, "to copy to Kafka", fill).await;
        assert_eq!(result["errors"][0]["code"], "staging-disk-full", "{result}");
        story.check_disks().await;
        story.work_on_standby(2).await;
    });
}

#[test]
#[ignore = "long: waits for a seal to expire"]
fn dry_run_leaves_an_earlier_run_alone_but_a_real_one_renews_its_lease_from_the_start() {
    after_outage(Setup::default(), async |story| {
        let at = Trigger::at(Moment::Before, ApiKey::SwapMirrorTopics);
        assert!(story.attempt(Incident::ToolIsKilled(at), "").await);
        sleep(Duration::from_secs(20)).await;
        let actions = Arc::new(Mutex::new(Vec::new()));
        let tool = Arc::clone(&story.tool);
        let seen = Arc::clone(&actions);
        let _watch = tool.faults.holds.add(move |message| {
            if let Message::Request(Request::StageMirrorTopics(request)) = message {
                seen.lock().unwrap().extend(StagingAction::from_code(request.action));
            }
            false
        });
        let result = story.command("failback --dry-run").await;
        assert_eq!(result["result"], "dry-run", "{result}");
        assert!(actions.lock().unwrap().is_empty());

        let hesitate = async |_: &mut Story| sleep(Duration::from_secs(11)).await;
        let result = run_with_change(story, "to copy to Kafka", hesitate).await;
        assert_eq!(result["result"], "done", "{result}");
        let expected = [StagingAction::Unseal, StagingAction::Renew, StagingAction::Stage];
        assert_eq!(actions.lock().unwrap()[..3], expected);
    });
}

#[test]
#[ignore = "long: waits for requests to time out"]
fn swap_without_any_response_is_reported_as_unconfirmed() {
    after_outage(Setup::default(), async |story| {
        let tool = Arc::clone(&story.tool);
        let hold = tool.faults.holds.add(|message| {
            matches!(message, Message::Response(protocol::api::Response::SwapMirrorTopics(_)))
        });
        let laptop = Laptop::new(&story.pair, &tool);
        story.laptops.push(Arc::clone(&laptop));
        let result = Box::pin(laptop.run(&format!("failback --yes --on {STANDBY}"))).await;
        assert_eq!(result["errors"][0]["code"], "swap-unconfirmed", "{result}");
        story.note_pause();
        drop(hold);
        complete(story, "").await;
    });
}

#[test]
fn ordinary_failback_fits_20_lines_and_keeps_its_details_in_a_report() {
    after_outage(Setup::default(), async |story| {
        story.applications.write(&TopicPartition::new(TOPIC, 0)).await;
        let result = story.succeed("failback").await;
        assert!(result["recordsExported"].as_u64() > Some(0), "{result}");
        let report = std::fs::read_to_string(result["reportFile"].as_str().unwrap()).unwrap();
        assert!(report.contains("offsets shift") && report.contains("OFFSET-ON-STANDBY"));
        // On a real machine, the files are named without their directory.
        let laptop = story.laptops.last().unwrap();
        let text = laptop.take_text().replace(laptop.working_file("").to_str().unwrap(), "");
        let lines: usize = text.lines().map(lines_of_80_columns).sum();
        // One more line has the question.
        assert!(lines < 20, "{lines} lines:\n{text}");
        let paragraphs = text.lines().filter(|line| !line.is_empty());
        let sentences: Vec<_> = paragraphs.flat_map(|line| line.split(". ")).collect();
        let distinct: BTreeSet<_> = sentences.iter().collect();
        assert_eq!(distinct.len(), sentences.len(), "{text}");
    });
}

fn lines_of_80_columns(paragraph: &str) -> usize {
    let mut lines = 1;
    let mut used = 0;
    for word in paragraph.split(' ') {
        if used + word.len() > 80 {
            (lines, used) = (lines + 1, 0);
        }
        used += word.len() + 1;
    }
    lines
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn estimate_for_many_transactions_follows_the_round_trip_to_kafka() {
    story::run(1, Setup::default(), async |story| {
        story.wait_for_copy().await;
        story.fail_over("--force").await;
        for _ in 0..600 {
            story.applications.write_transaction(TransactionEnd::Commit, || {}).await;
        }
        story.tool.to_source.cross(DistantLink::default());
        let mut run = story.command("failback --until copied");
        let laptop = Arc::clone(story.laptops.last().unwrap());
        let id = TopicPartition::new(TOPIC, 0);
        let first = story.kafka.end(&id).await + 1;
        let last = story.standby.end(&id).await;
        // This is the simulation's time, which does not depend on the machine.
        let time_at = async |end| {
            while story.kafka.end(&id).await < end {
                sleep(Duration::from_millis(100)).await;
            }
            Instant::now()
        };
        let times = async { (time_at(first).await, time_at(last).await) };
        let actual = tokio::select! {
            biased;
            (began, ended) = times => ended - began,
            result = &mut run => panic!("{result}"),
        };
        let estimate = run.await["estimatedSeconds"].as_u64().unwrap();
        let actual = actual.as_secs();
        assert!((actual / 2..actual * 2).contains(&estimate), "{estimate} s for {actual} s");
        assert!(laptop.has_shown("cannot catch up") && laptop.has_shown("--shift-offsets"));
    });
}
