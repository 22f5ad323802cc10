//! The source changes a topic's `cleanup.policy`, and the standby has a deletion delay of a day.

use std::time::Duration;

use mirror::problem::Problem;
use operations::request::Deletions;
use tokio::time::sleep;

use super::tombstones;
use crate::harness::mirroring::clients::Producer;
use crate::harness::mirroring::kafka_tools::commands_in;
use crate::harness::mirroring::operator::{MIRROR, Start, TOPIC_RESOURCE};
use crate::harness::mirroring::pair::{self, Pair, restart};
use crate::harness::mirroring::site::{Records, TOPIC, retry};
use crate::harness::mirroring::tool::Tool;
use crate::harness::simulation::Crash;
use crate::standby::remedies::desk::{self, Desk, OTHER_TOPIC, Setup, values};

const POLICY: &str = "cleanup.policy";
const RETENTION: Duration = Duration::from_secs(20);

/// Long enough for the mirror to read the source's settings.
const SYNC: Duration = Duration::from_secs(3);

/// Runs a story with a mirrored topic that has this policy, and is cleaned eagerly.
fn run(policy: &str, story: impl AsyncFnOnce(&mut Pair)) {
    // This seed has the delay, one partition, and one node in each cluster.
    pair::run_with_kafka(2, async |pair| {
        let retention = RETENTION.as_millis().to_string();
        for (key, value) in [
            (POLICY, policy),
            ("retention.ms", &retention),
            ("segment.ms", "500"),
            ("min.cleanable.dirty.ratio", "0"),
        ] {
            pair.source.set(TOPIC_RESOURCE, TOPIC, key, value).await;
        }
        pair.standby.start(Start::Keep).await;
        pair.converge().await;
        Box::pin(story(pair)).await;
    });
}

async fn change(pair: &Pair, settings: &[(&str, &str)]) {
    for (key, value) in settings {
        pair.source.set(TOPIC_RESOURCE, TOPIC, key, value).await;
    }
    sleep(SYNC).await;
}

/// Writes two records for each of five keys, and returns them once they are copied.
async fn write(pair: &mut Pair) -> Records {
    pair.write(10).await;
    pair.converge().await
}

async fn fail_over(pair: &Pair) {
    pair.standby.cluster.to_source.cut();
    pair.standby.stop().await;
    pair.row("STOPPED", |row| row.state == "STOPPED").await;
}

async fn drain(pair: &Pair, deletions: Deletions) {
    let failures = Tool::new(pair).drain_with(Some(deletions)).await.unwrap().outcome.failures;
    assert!(failures.is_empty(), "{failures:?}");
}

/// The standby's first ten offsets, after retention and compaction have had their chance.
async fn survivors(pair: &Pair) -> Records {
    sleep(SYNC).await;
    // Only a new segment lets the standby compact.
    Producer::default().write(&pair.standby, 0, &[100]).await;
    sleep(RETENTION + SYNC).await;
    let mut records = pair.standby.records(0).await;
    records.retain(|offset, _| *offset < 10);
    records
}

fn policy(pair: &Pair) -> String {
    pair.copied_setting(POLICY).unwrap_or_else(|| "delete".to_owned())
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn drain_after_a_change_to_compaction_keeps_every_key() {
    run("delete", async |pair| {
        let newest = write(pair).await.split_off(&5);
        change(pair, &[(POLICY, "compact"), ("retention.ms", "1")]).await;
        drain(pair, Deletions::Apply).await;

        assert_eq!(survivors(pair).await, newest);
        assert_eq!(policy(pair), "compact");
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn drain_asks_about_waiting_settings_and_applies_or_keeps_them() {
    for (old, new, choice, expected) in [
        ("compact", "delete", Deletions::Apply, ["delete", "1"]),
        ("delete", "compact,delete", Deletions::Apply, ["compact,delete", "1"]),
        ("compact", "delete", Deletions::Keep, ["", "20000"]),
    ] {
        run(old, async |pair| {
            change(pair, &[(POLICY, new), ("retention.ms", "1")]).await;
            assert!(Tool::new(pair).drain().await.unwrap().needs_choice());
            pair.row("MIRRORING", |row| row.state == "MIRRORING").await;

            drain(pair, choice).await;
            assert_eq!([policy(pair), pair.copied_setting("retention.ms").unwrap()], expected);
        });
    }
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn waiting_policy_outlasts_restarts_and_is_named_after_a_failover_until_it_is_settled() {
    run("delete", async |pair| {
        change(pair, &[(POLICY, "compact")]).await;
        restart(&mut pair.standby, Crash::Kill).await;
        change(pair, &[(POLICY, "delete")]).await;
        let is_undone = async || (policy(pair) == "delete").then_some(()).ok_or_else(String::new);
        retry("the old policy", is_undone).await;

        change(pair, &[(POLICY, "compact")]).await;
        fail_over(pair).await;
        restart(&mut pair.standby, Crash::Kill).await;
        let unsettled = Problem::PolicyUnsettled { policy: "compact".to_owned() };
        let is_named = async || {
            let readiness = Tool::new(pair).standby().check(MIRROR, Duration::ZERO).await;
            let readiness = readiness.map_err(|error| error.to_string())?;
            Ok::<_, String>(readiness.warnings().any(|finding| finding.problem == unsettled))
        };
        retry("the warning", async || is_named().await?.then_some(()).ok_or_else(String::new))
            .await;

        pair.standby.set(TOPIC_RESOURCE, TOPIC, POLICY, "compact").await;
        sleep(SYNC).await;
        assert_eq!(is_named().await, Ok(false));
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn failover_after_a_change_to_compaction_deletes_by_neither_policy() {
    run("delete", async |pair| {
        let written = write(pair).await;
        change(pair, &[(POLICY, "compact")]).await;
        fail_over(pair).await;

        assert_eq!(survivors(pair).await, written);
        let is_dropped =
            |problem: &Problem| matches!(problem, Problem::DelayedSettingsDropped { .. });
        pair.standby.has_topic_problem(is_dropped).await.unwrap();
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn failover_after_a_change_from_compaction_deletes_by_neither_policy() {
    run("compact", async |pair| {
        change(pair, &[("retention.ms", "-1"), (POLICY, "delete")]).await;
        let written = write(pair).await;
        fail_over(pair).await;

        assert_eq!(survivors(pair).await, written);
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn copy_has_only_what_both_policies_share_until_the_change_is_undone() {
    for (old, new, waiting, undone) in [
        ("delete", "compact", "", "delete"),
        ("compact", "delete", "", "compact"),
        ("delete", "compact,delete", "delete", "delete"),
        ("compact", "compact,delete", "compact", "compact"),
        // This change does not wait, so the way back is a change of its own.
        ("compact,delete", "compact", "compact", "compact"),
    ] {
        run(old, async |pair| {
            change(pair, &[(POLICY, new)]).await;
            assert_eq!(policy(pair), waiting, "{old} to {new}");
            change(pair, &[(POLICY, old)]).await;
            assert_eq!(policy(pair), undone, "{old} to {new} and back");
        });
    }
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn missed_tombstones_are_repaired_while_a_change_to_compaction_waits() {
    run("delete", async |pair| {
        tombstones::begin(pair).await;
        tombstones::change_unseen(pair, &[1], None).await;
        pair.standby.cluster.to_source.heal();

        tombstones::wait_until_repaired(pair).await;
        assert_eq!(policy(pair), "");
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn stop_before_the_repair_names_the_topic_while_a_change_to_compaction_waits() {
    run("delete", async |pair| {
        tombstones::stop_before_the_repair(pair).await;
        assert_eq!(policy(pair), "");
    });
}

/// Kafka loses its topics while the standby's copy of one has no policy.
async fn lose_topics_during_a_change(desk: &Desk) {
    desk.create("").await;
    desk.pair.source.set(TOPIC_RESOURCE, TOPIC, POLICY, "compact").await;
    retry("the empty policy", async || {
        let found = policy(&desk.pair);
        if found.is_empty() { Ok(()) } else { Err(found) }
    })
    .await;

    let names = [TOPIC, OTHER_TOPIC].map(str::to_owned);
    for result in desk.tool.source().delete_topics(&names).await.unwrap() {
        result.unwrap();
    }
    for name in &names {
        desk.row(name, |row| row.loss.is_some()).await;
    }
}

async fn assert_kafka_keeps_everything(desk: &Desk) {
    assert_eq!(values(&desk.pair.source, TOPIC), [100]);
    let topics = desk.tool.source().topic_settings(&[TOPIC.to_owned()]).await.unwrap();
    for (key, value) in [(POLICY, "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")] {
        assert_eq!(topics[TOPIC][key].value.as_deref(), Some(value), "{key}");
    }
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn restore_during_a_change_creates_a_topic_that_deletes_nothing() {
    desk::run(Setup::Plain, async |desk| {
        lose_topics_during_a_change(desk).await;
        desk.confirm("restore").await;
        assert_kafka_keeps_everything(desk).await;
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn restore_during_a_change_fills_an_existing_topic_once_that_deletes_nothing() {
    desk::run(Setup::Plain, async |desk| {
        lose_topics_during_a_change(desk).await;
        desk.pair.source.create_topic(TOPIC, 1).await;

        let refusal = desk.standby("restore --yes").await;
        assert_eq!(refusal.reason(), "topic-keeps-less", "{}", refusal.text);
        desk.paste(&commands_in(&refusal.text)[0]).await;
        desk.confirm("restore").await;
        assert_kafka_keeps_everything(desk).await;
    });
}
