//! A failback asks about what clients would notice, and about nothing else.

use std::collections::BTreeMap;
use std::time::Duration;

use client::admin::acls::ANY;
use client::admin::quotas::{Entity, Quotas};
use protocol::batch::BatchBuilder;
use protocol::control::TransactionEnd;
use protocol::ids::TopicPartition;
use protocol::messages::join_group_request::JoinGroupRequestProtocol;
use protocol::messages::{DeleteGroupsRequest, JoinGroupRequest};
use serde_json::json;
use tokio::time::sleep;

use super::remedies::desk::{self, Desk, MIRROR, OTHER_TOPIC, Setup, values, write};
use crate::harness::clients::transactional_producer::Output;
use crate::harness::mirroring::clients::GROUP;
use crate::harness::mirroring::operator::TOPIC_RESOURCE;
use crate::harness::mirroring::site::{TOPIC, retry};
use crate::harness::mirroring::site_client::{SiteClient, SiteProducer};

const FAILBACK: &str = "failback --quiet-period 1s";

/// Both clusters then have the values 100 and 101, and the offset 0 of one group.
async fn fail_over(desk: &Desk) {
    write(&desk.pair.source, TOPIC, 101).await;
    desk.create("").await;
    let is_copied = async || desk.pair.standby.committed_by(GROUP, 0).await.ok_or(String::new());
    retry("the copied offset", is_copied).await;
    desk.confirm("failover --force").await;
}

/// Runs a failback that must be refused, and returns the subjects that need a choice.
async fn open_subjects(desk: &Desk, options: &str) -> serde_json::Value {
    let output = desk.standby(&format!("{FAILBACK} --yes {options}")).await;
    assert_eq!(output.reason(), "clusters-differ", "{}", output.text);
    output.json["errors"][0]["fields"]["subjects"].clone()
}

async fn retention_on_kafka(desk: &Desk) -> String {
    let settings = desk.tool.source().topic_settings(&[TOPIC.to_owned()]).await.unwrap();
    settings[TOPIC]["retention.ms"].value.clone().unwrap()
}

#[test]
fn each_subject_needs_a_choice_and_only_the_chosen_ones_change_on_kafka() {
    desk::run(Setup::Plain, async |desk| {
        let kafka = &desk.pair.source;
        let standby = &desk.pair.standby;
        fail_over(desk).await;
        write(standby, TOPIC, 102).await;
        standby.delete_records(0, 1).await;
        standby.set(TOPIC_RESOURCE, TOPIC, "retention.ms", "-1").await;
        let deletion = DeleteGroupsRequest { groups_names: vec![GROUP.to_owned()] };
        let response = desk.tool.standby().admin.group(GROUP).call(deletion).await.unwrap();
        assert_eq!(response.results[0].error_code, 0);
        let retention = retention_on_kafka(desk).await;

        assert_eq!(open_subjects(desk, "").await, json!(["records", "groups", "settings"]));
        let partial = "--differences records=standby,groups=standby";
        assert_eq!(open_subjects(desk, partial).await, json!(["settings"]));
        assert_eq!(values(kafka, TOPIC), [100, 101]);

        desk.confirm(&format!("{FAILBACK} --differences standby,settings=kafka")).await;
        assert_eq!(values(kafka, TOPIC), [101, 102]);
        assert_eq!(kafka.committed_by(GROUP, 0).await, None);
        assert_eq!(retention_on_kafka(desk).await, retention);
    });
}

#[test]
fn group_that_was_never_copied_needs_no_choice_and_is_not_deleted() {
    for options in ["", "--differences standby"] {
        desk::run(Setup::Plain, async |desk| {
            fail_over(desk).await;
            desk.pair.source.commit_for("new", 0, 1).await;
            write(&desk.pair.standby, TOPIC, 102).await;

            desk.confirm(&format!("{FAILBACK} {options}")).await;
            assert_eq!(desk.pair.source.committed_by("new", 0).await, Some(1));
        });
    }
}

#[test]
fn setting_that_changes_while_the_applications_stop_needs_a_choice_too() {
    desk::run(Setup::Plain, async |desk| {
        let standby = &desk.pair.standby;
        fail_over(desk).await;
        write(standby, TOPIC, 102).await;
        let change = async {
            while !desk.laptop.has_shown("Stop your applications") {
                sleep(Duration::from_millis(10)).await;
            }
            standby.set(TOPIC_RESOURCE, TOPIC, "retention.ms", "-1").await;
        };
        let (subjects, ()) = tokio::join!(Box::pin(open_subjects(desk, "")), Box::pin(change));
        assert_eq!(subjects, json!(["settings"]));

        desk.confirm(&format!("{FAILBACK} --differences settings=standby")).await;
        assert_eq!(retention_on_kafka(desk).await, "-1");
        assert_eq!(values(&desk.pair.source, TOPIC), [100, 101, 102]);
    });
}

#[test]
fn work_on_both_clusters_is_found_whatever_the_times_of_kafkas_records_and_commits() {
    // The common records end at 2.
    for (on_kafka, skipped) in [(1, 2), (2, 2), (3, 1)] {
        desk::run(Setup::Plain, async |desk| {
            let kafka = &desk.pair.source;
            let standby = &desk.pair.standby;
            fail_over(desk).await;
            let id = TopicPartition::new(TOPIC, 0);
            kafka.move_clock(-60_000);
            kafka.write(&id, BatchBuilder::new(), &[150, 151]).await.unwrap();
            kafka.commit(0, on_kafka).await;
            kafka.move_clock(60_000);
            write(standby, TOPIC, 102).await;
            standby.commit(0, 2).await;

            let output = desk.standby(&format!("{FAILBACK} --yes")).await;
            assert_eq!(output.reason(), "groups-worked-on-both", "{}", output.text);
            assert_eq!(output.json["offsetConflicts"][0]["standby"]["skipped"], skipped);
        });
    }
}

/// Kafka gets two records of its own, and the group reads up to them there. The standby gets one.
async fn diverge_after_a_commit_on_kafka(desk: &Desk) {
    let kafka = &desk.pair.source;
    fail_over(desk).await;
    kafka.write(&TopicPartition::new(TOPIC, 0), BatchBuilder::new(), &[150, 151]).await.unwrap();
    kafka.commit(0, 1).await;
    write(&desk.pair.standby, TOPIC, 102).await;
}

/// Gives the group a member on the standby, which commits nothing and expires after 20 seconds.
async fn join_on_standby(desk: &Desk) {
    let protocol = JoinGroupRequestProtocol { name: "range".into(), ..Default::default() };
    let join = JoinGroupRequest {
        group_id: GROUP.into(),
        group_instance_id: Some("reader".into()),
        session_timeout_ms: 20_000,
        rebalance_timeout_ms: 20_000,
        protocol_type: "consumer".into(),
        protocols: vec![protocol],
        ..Default::default()
    };
    let joined = desk.tool.standby().admin.group(GROUP).call(join).await.unwrap();
    assert_eq!(joined.error_code, 0);
}

#[test]
fn plan_asks_about_a_group_that_will_conflict_once_it_has_read_on() {
    for has_member in [true, false] {
        desk::run(Setup::Plain, async |desk| {
            diverge_after_a_commit_on_kafka(desk).await;
            // In neither case does the standby's offset cost anything yet.
            if has_member {
                join_on_standby(desk).await;
            } else {
                desk.pair.standby.commit(0, 1).await;
            }

            for option in ["--dry-run", "--yes"] {
                let output = desk.standby(&format!("{FAILBACK} {option}")).await;
                assert_eq!(output.reason(), "groups-worked-on-both", "{}", output.text);
                let conflicts = &output.json["offsetConflicts"];
                assert_eq!(conflicts.as_array().map(Vec::len), Some(1), "{conflicts}");
                assert_eq!(conflicts[0]["foreseen"], true);
            }
            assert_eq!(values(&desk.pair.source, TOPIC), [100, 101, 150, 151]);

            // The group has not read on after all, so the choice changes nothing.
            desk.confirm(&format!("{FAILBACK} --offsets standby")).await;
            assert_eq!(desk.pair.source.committed_by(GROUP, 0).await, Some(1));
        });
    }
}

#[test]
fn group_that_begins_to_work_during_the_copy_is_asked_about_before_the_applications_stop() {
    desk::run(Setup::Plain, async |desk| {
        diverge_after_a_commit_on_kafka(desk).await;
        let line = format!("{FAILBACK} --yes");
        let commit = async {
            while !desk.laptop.has_shown("1/4") {
                sleep(Duration::from_millis(1)).await;
            }
            desk.pair.standby.commit(0, 2).await;
        };
        let (output, ()) = tokio::join!(Box::pin(desk.standby(&line)), Box::pin(commit));
        assert_eq!(output.reason(), "groups-worked-on-both", "{}", output.text);
        assert!(!output.says("Stop your applications"), "{}", output.text);

        desk.confirm(&format!("{FAILBACK} --offsets standby")).await;
        assert_eq!(desk.pair.source.committed_by(GROUP, 0).await, Some(4));
    });
}

#[test]
fn group_that_stands_before_kafkas_last_transaction_marker_needs_no_choice() {
    desk::run(Setup::Plain, async |desk| {
        let kafka = &desk.pair.source;
        let standby = &desk.pair.standby;
        fail_over(desk).await;
        let mut producer = SiteProducer::start(SiteClient::of(kafka).named("job", GROUP)).await;
        let output = Output { target: TopicPartition::new(TOPIC, 0), key: None, value: 150 };
        producer.send(&[output]).await.unwrap();
        producer.end(TransactionEnd::Commit).await.unwrap();
        kafka.commit(0, 3).await;
        write(standby, TOPIC, 102).await;
        standby.commit(0, 2).await;

        desk.confirm(FAILBACK).await;
        assert_eq!(kafka.committed_by(GROUP, 0).await, Some(4));
    });
}

#[test]
fn deleted_group_that_has_gone_on_at_kafka_keeps_its_offset_whatever_the_commits_time() {
    desk::run(Setup::Plain, async |desk| {
        let kafka = &desk.pair.source;
        fail_over(desk).await;
        let deletion = DeleteGroupsRequest { groups_names: vec![GROUP.to_owned()] };
        desk.tool.standby().admin.group(GROUP).call(deletion).await.unwrap();
        write(kafka, TOPIC, 150).await;
        kafka.move_clock(-60_000);
        kafka.commit(0, 3).await;
        kafka.move_clock(60_000);

        for option in ["--dry-run", "--yes"] {
            let output = desk.standby(&format!("{FAILBACK} {option} --differences standby")).await;
            assert_eq!(output.reason(), "differences-stay", "{}", output.text);
        }
        assert_eq!(kafka.committed_by(GROUP, 0).await, Some(3));
    });
}

#[test]
fn deleted_group_whose_last_commit_was_never_copied_is_deleted_on_kafka_if_that_is_chosen() {
    desk::run(Setup::Plain, async |desk| {
        let kafka = &desk.pair.source;
        fail_over(desk).await;
        kafka.commit(0, 1).await;
        let deletion = DeleteGroupsRequest { groups_names: vec![GROUP.to_owned()] };
        desk.tool.standby().admin.group(GROUP).call(deletion).await.unwrap();

        assert_eq!(open_subjects(desk, "").await, json!(["groups"]));
        let plan = desk.standby(&format!("{FAILBACK} --dry-run")).await;
        let sentence = format!("These offsets of the group {GROUP} were deleted on the standby");
        assert!(plan.says(&sentence), "{}", plan.text);
        desk.confirm(&format!("{FAILBACK} --differences standby")).await;
        assert_eq!(kafka.committed_by(GROUP, 0).await, None);
    });
}

#[test]
fn quota_of_the_standby_alone_holds_up_no_switchover_after_a_failback() {
    desk::run(Setup::Plain, async |desk| {
        fail_over(desk).await;
        let user = BTreeMap::from([("user".to_owned(), Some("backup".to_owned()))]);
        let quota = BTreeMap::from([("consumer_byte_rate".to_owned(), 1e6)]);
        desk.tool.standby().admin.set_quotas(&BTreeMap::from([(user, quota)])).await.unwrap();
        desk.confirm(FAILBACK).await;

        desk.confirm("switchover --force --deletions apply").await;
    });
}

fn quota_of_alice(rate: f64) -> BTreeMap<Entity, Quotas> {
    let user = Entity::from([("user".to_owned(), Some("alice".to_owned()))]);
    BTreeMap::from([(user, Quotas::from([("consumer_byte_rate".to_owned(), rate)]))])
}

fn reading_group(user: &str) -> String {
    format!("--allow-principal User:{user} --operation Read --group readers")
}

/// Stops these topics, and then gives Alice a new ACL and another quota on the standby.
async fn admit_alice_during_an_outage(desk: &Desk, topics: &str) {
    let everything = "--operation All --topic * --group * --transactional-id * --cluster";
    desk.on_kafka(&format!("kafka-acls --add --allow-principal User:mirror {everything}")).await;
    desk.tool.source().set_quotas(&quota_of_alice(1e6)).await.unwrap();
    desk.create("").await;
    desk.mirrors("--stop --wait", topics).await;

    write(&desk.pair.standby, TOPIC, 101).await;
    desk.on_standby(&format!("kafka-acls --add {}", reading_group("alice"))).await;
    desk.tool.standby().admin.set_quotas(&quota_of_alice(2e6)).await.unwrap();
}

async fn has_acl_on_standby(desk: &Desk, principal: &str) -> bool {
    let acls = desk.tool.standby().admin.acls(ANY, None, ANY).await.unwrap();
    acls.iter().any(|acl| acl.principal == principal)
}

async fn assert_alice_follows_kafka(desk: &Desk) {
    let standby = desk.tool.standby().admin;
    assert!(has_acl_on_standby(desk, "User:alice").await);
    assert_eq!(desk.tool.source().quotas(Vec::new()).await.unwrap(), quota_of_alice(2e6));
    // A restore puts back what counts as a copy.
    assert_eq!(standby.copied_quotas(MIRROR).await.unwrap(), quota_of_alice(2e6));

    desk.on_kafka(&format!("kafka-acls --remove --force {}", reading_group("alice"))).await;
    desk.tool.source().set_quotas(&quota_of_alice(3e6)).await.unwrap();
    sleep(Duration::from_secs(40)).await;
    assert!(!has_acl_on_standby(desk, "User:alice").await);
    assert_eq!(standby.quotas(Vec::new()).await.unwrap(), quota_of_alice(3e6));
}

#[test]
fn acl_and_quota_that_were_taken_to_kafka_follow_kafka_unlike_an_acl_granted_on_both() {
    for topics in [format!("{TOPIC},{OTHER_TOPIC}"), TOPIC.to_owned()] {
        desk::run(Setup::Secured, async |desk| {
            admit_alice_during_an_outage(desk, &topics).await;
            let bob = reading_group("bob");
            desk.on_standby(&format!("kafka-acls --add {bob}")).await;
            desk.on_kafka(&format!("kafka-acls --add {bob}")).await;

            desk.confirm(&format!("{FAILBACK} --differences standby")).await;
            desk.on_kafka(&format!("kafka-acls --remove --force {bob}")).await;
            assert_alice_follows_kafka(desk).await;
            assert!(has_acl_on_standby(desk, "User:bob").await);
        });
    }
}

#[test]
fn failback_that_is_killed_when_kafka_gets_an_acl_or_a_quota_names_what_it_has_not_handed_over() {
    for topics in [format!("{TOPIC},{OTHER_TOPIC}"), TOPIC.to_owned()] {
        desk::run(Setup::Secured, async |desk| {
            admit_alice_during_an_outage(desk, &topics).await;
            let bob = reading_group("bob");
            desk.on_standby(&format!("kafka-acls --add {bob}")).await;
            desk.on_kafka(&format!("kafka-acls --add {bob}")).await;
            let failback = format!("{FAILBACK} --differences standby");
            let confirmed = format!("{failback} --yes");
            let kafka = &desk.pair.source.brokers()[0].host;
            let has_acl = || kafka.image().acls.iter().any(|acl| acl.principal == "User:alice");
            let quotas = kafka.image().quotas.clone();
            let has_quota = || kafka.image().quotas != quotas;

            for has_arrived in [&has_acl as &dyn Fn() -> bool, &has_quota] {
                let arrival = async {
                    while !has_arrived() {
                        sleep(Duration::from_millis(1)).await;
                    }
                };
                tokio::select! {
                    biased;
                    () = arrival => {}
                    output = Box::pin(desk.standby(&confirmed)) => panic!("{}", output.text),
                }
                sleep(Duration::from_secs(40)).await;
                assert!(has_acl_on_standby(desk, "User:alice").await);
            }

            let named = desk.confirm(&failback).await.json["notFollowing"].to_string();
            let standby = desk.tool.standby().admin;
            let acls = standby.copied_acls(MIRROR).await.unwrap();
            let is_copy = |user: &str| acls.iter().any(|acl| acl.principal == user);
            let is_quota_copy = !standby.copied_quotas(MIRROR).await.unwrap().is_empty();
            assert!(!is_copy("User:bob") && named.contains("User:bob"), "{named}");
            assert_ne!(is_copy("User:alice"), named.contains("User:alice"), "{named}");
            assert_ne!(is_quota_copy, named.contains("_rate"), "{named}");
            assert!(is_copy("User:alice") || topics == TOPIC);
        });
    }
}

fn note<'a>(output: &'a desk::Output, code: &str) -> Option<&'a serde_json::Value> {
    output.json["notes"].as_array()?.iter().find(|note| note["code"] == code)
}

#[test]
fn groups_that_keep_their_offsets_in_front_of_exported_records_are_named() {
    desk::run(Setup::Plain, async |desk| {
        let kafka = &desk.pair.source;
        fail_over(desk).await;
        kafka
            .write(&TopicPartition::new(TOPIC, 0), BatchBuilder::new(), &[150, 151])
            .await
            .unwrap();
        kafka.commit_for("late", 0, 3).await;
        kafka.commit_for("past", 0, 4).await;
        write(&desk.pair.standby, TOPIC, 102).await;

        let mut expected = [GROUP, "late"];
        expected.sort_unstable();
        for option in ["--dry-run", "--yes"] {
            let output = desk.standby(&format!("{FAILBACK} {option}")).await;
            let readers = note(&output, "groups-read-exported").expect(&output.text);
            assert_eq!(readers["fields"]["groups"], json!(expected), "{}", output.text);
        }
    });
}

#[test]
fn plan_does_not_say_that_a_new_topic_or_a_chosen_setting_stays_on_the_standby() {
    desk::run(Setup::Plain, async |desk| {
        let standby = &desk.pair.standby;
        fail_over(desk).await;
        standby.create_topic("fresh", 1).await;
        write(standby, "fresh", 102).await;
        standby.set(TOPIC_RESOURCE, TOPIC, "retention.ms", "-1").await;

        for (choice, do_settings_stay) in [("kafka", true), ("standby", false)] {
            let plan = desk.standby(&format!("{FAILBACK} --dry-run --differences {choice}")).await;
            assert_eq!(plan.json["newTopics"], json!(["fresh"]), "{}", plan.text);
            assert_eq!(note(&plan, "unmirrored-topics-stay"), None);
            assert_eq!(note(&plan, "source-settings-apply").is_some(), do_settings_stay);
        }
    });
}

#[test]
fn plan_names_a_topic_that_the_standby_never_got() {
    desk::run(Setup::Plain, async |desk| {
        let kafka = &desk.pair.source;
        fail_over(desk).await;
        kafka.create_topic("late", 1).await;
        write(kafka, "late", 150).await;
        write(&desk.pair.standby, TOPIC, 102).await;

        let output = desk.confirm(FAILBACK).await;
        assert_eq!(output.json["topicsOnlyOnKafka"], json!(["late"]));
        assert!(output.says("topics that the standby never got: late."), "{}", output.text);
        assert_eq!(values(kafka, "late"), [150]);
    });
}
