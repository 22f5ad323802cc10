//! Kafka loses one topic, all topics or its newest records. The standby treats the first as
//! ordinary life, and keeps its ACLs, quotas, settings and offsets after the others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chaos_api::Command;
use client::admin::acls::{ANY, Acl};
use operations::request::{TopicRequest, TopicSelector};
use protocol::api::ApiKey;
use protocol::batch::BatchBuilder;
use protocol::control::TransactionEnd;
use protocol::ids::TopicPartition;
use protocol::messages::DeleteAclsRequest;
use protocol::messages::delete_acls_request::DeleteAclsFilter;
use serde_json::Value;
use standby::drop::DropPlan;
use standby::requests::binding;
use standby::requests::staging::is_fenced;
use tokio::time::{sleep, timeout};

use crate::harness::clients::transactional_producer::Output;
use crate::harness::faults::kill_plan::{KillPlan, KillPoint, Kills, Moment};
use crate::harness::faults::proxy::Proxy;
use crate::harness::mirroring::connection::{Connection, Producer};
use crate::harness::mirroring::laptop::{Laptop, STANDBY};
use crate::harness::mirroring::operator::{MIRROR_RESOURCE, TOPIC_RESOURCE};
use crate::harness::mirroring::pair::{Pair, SETTINGS, restart, trace_level};
use crate::harness::mirroring::site::{Site, TOPIC, retry};
use crate::harness::mirroring::tool::Tool;
use crate::harness::simulation::{self, Crash, Simulation, WAIT_TIMEOUT};
use crate::harness::trace::Trace;

const MIRROR: &str = "main";

/// The topic that Kafka loses. Unlike [`TOPIC`], it is never flushed.
const OTHER: &str = "other";

/// Long enough for several syncs.
const QUIET: Duration = Duration::from_secs(5);

const SECURITY: [(&str, &str); 2] = [
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:ANONYMOUS"),
];

struct Story {
    pair: Pair,
    tool: Arc<Tool>,
    laptop: Arc<Laptop>,
}

/// Runs a story on a standby that has copied two topics, an ACL, a quota, and the offset 5.
fn run(options: &str, story: impl AsyncFnOnce(&mut Story)) {
    simulation::in_virtual_time(0, trace_level(), async |trace: &Trace| {
        let settings = [&SETTINGS[..], &SECURITY].concat();
        let source = Site::new(Box::pin(Simulation::start(0, 1, &settings, trace)).await);
        let standby = Site::new(Box::pin(Simulation::start(1, 1, &settings, trace)).await);
        standby.cluster.to_source.lead_to(&source.cluster.running, Duration::ZERO);
        standby.cluster.to_source.pass_through(Proxy { poses_as_kafka: true, faults: None });
        let pair = Pair::new(0, source, standby, 1);
        let tool = Arc::new(Tool::new(&pair));
        let mut state = Story { laptop: Laptop::new(&pair, &tool), pair, tool };
        Box::pin(state.begin(options)).await;
        Box::pin(story(&mut state)).await;
        state.pair.end(trace).await;
    });
}

impl Story {
    async fn begin(&mut self, options: &str) {
        self.pair.source.create_topic(TOPIC, 1).await;
        self.pair.source.set(TOPIC_RESOURCE, TOPIC, "flush.messages", "1").await;
        self.pair.write(10).await;
        self.pair.source.commit(0, 5).await;
        self.create_other(&[1, 2, 3]).await;
        let may_read = Acl {
            resource_type: 2,
            name: "*".to_owned(),
            pattern_type: 3,
            principal: "User:shop".to_owned(),
            host: "*".to_owned(),
            operation: 3,
            permission: 3,
        };
        self.tool.source().create_acls(&[may_read]).await.unwrap();
        let user = BTreeMap::from([("user".to_owned(), Some("shop".to_owned()))]);
        let quota = BTreeMap::from([("consumer_byte_rate".to_owned(), 1e6)]);
        self.tool.source().set_quotas(&BTreeMap::from([(user, quota)])).await.unwrap();
        self.succeed(&format!("create --from {} {options}", self.pair.source.bootstrap[0])).await;
        self.await_offset(5).await;
        assert_eq!(self.acls_and_quotas().await, (1, 1));
    }

    async fn create_other(&self, values: &[u64]) {
        self.pair.source.create_topic(OTHER, 1).await;
        self.pair.source.write(&other(), BatchBuilder::new(), values).await.unwrap();
    }

    /// Returns once the standby has noticed.
    async fn delete_other(&self) {
        self.tool.source().delete_topics(&[OTHER.to_owned()]).await.unwrap().remove(0).unwrap();
        self.await_status("ready", "topics-deleted").await;
    }

    async fn revoke_all(&self) {
        let all = DeleteAclsFilter {
            resource_type_filter: ANY,
            resource_name_filter: None,
            pattern_type_filter: ANY,
            principal_filter: None,
            host_filter: None,
            operation: ANY,
            permission_type: ANY,
        };
        let request = DeleteAclsRequest { filters: vec![all] };
        let response = self.pair.source.call_any(request).await.unwrap();
        assert_eq!(response.filter_results[0].matching_acls.len(), 1);
    }

    async fn command(&self, line: &str) -> Value {
        Box::pin(self.laptop.run(&format!("{line} --on {STANDBY}"))).await
    }

    async fn succeed(&self, line: &str) -> Value {
        let result = self.command(&format!("{line} --yes")).await;
        assert_eq!(result["result"], "done", "{result}");
        result
    }

    async fn await_status(&self, verdict: &str, code: &str) -> Value {
        retry(verdict, async || {
            sleep(Duration::from_millis(500)).await;
            let status = self.command("status").await;
            let has_code = findings(&status).any(|finding| finding["code"] == code);
            if status["verdict"] == verdict && has_code {
                Ok(status)
            } else {
                Err(status.to_string())
            }
        })
        .await
    }

    async fn await_offset(&self, expected: i64) {
        retry("the copied offset", async || {
            let found = self.pair.standby.committed(0).await;
            found.filter(|offset| *offset == expected).ok_or(format!("{found:?}"))
        })
        .await;
    }

    async fn acls_and_quotas(&self) -> (usize, usize) {
        let admin = self.tool.standby().admin;
        let acls = admin.acls(ANY, None, ANY).await.unwrap();
        (acls.len(), admin.quotas(Vec::new()).await.unwrap().len())
    }

    fn is_writable(&self, topic: &str) -> bool {
        !self.pair.standby.brokers()[0].host.image().topics.by_name(topic).unwrap().is_read_only()
    }

    async fn set_fetchers_paused(&self, is_paused: bool) {
        let actors = "node/*/mirror-fetcher/*".to_owned();
        let command =
            if is_paused { Command::Pause { actors } } else { Command::Resume { actors } };
        self.pair.standby.cluster.chaos().execute(command).await.unwrap();
    }

    async fn empty_kafka(&mut self, keeps_id: bool) {
        let image = self.pair.source.brokers()[0].host.image();
        self.pair.source.cluster.rebuild(image.cluster.id().filter(|_| keeps_id)).await;
    }
}

fn other() -> TopicPartition {
    TopicPartition::new(OTHER, 0)
}

fn values_of_other(site: &Site) -> Vec<u64> {
    site.visible_records(&other()).into_values().collect()
}

fn findings(status: &Value) -> impl Iterator<Item = &Value> {
    status["check"]["findings"].as_array().into_iter().flatten()
}

/// The codes of the blockers and warnings.
fn faults(status: &Value) -> Vec<&str> {
    let faults = findings(status).filter(|finding| finding["severity"] != "ok");
    faults.map(|finding| finding["code"].as_str().unwrap()).collect()
}

#[test]
fn emptied_kafka_erases_nothing_even_after_a_restart_and_all_topics_fail_over() {
    for keeps_id in [true, false] {
        run("", async |story| {
            story.delete_other().await;
            story.empty_kafka(keeps_id).await;
            story.pair.source.create_topic("new", 1).await;
            sleep(QUIET).await;
            restart(&mut story.pair.standby, Crash::Kill).await;
            sleep(QUIET).await;
            let status = story.await_status("kafka-lost-data", "source-lost-topics").await;
            assert_eq!(faults(&status).contains(&"revocations-waiting"), keeps_id, "{status}");

            story.succeed("failover").await;
            sleep(QUIET).await;
            assert!(story.is_writable(TOPIC) && story.is_writable(OTHER));
            assert_eq!(story.acls_and_quotas().await, (1, 1));
            assert_eq!(story.pair.standby.committed(0).await, Some(5));
            let refused = story.command("drop --yes --topics other").await;
            assert_eq!(refused["errors"][0]["code"], "drop-of-writable-topics", "{refused}");
        });
    }
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn mirror_without_a_deletion_delay_follows_an_emptied_kafka() {
    run("", async |story| {
        story.empty_kafka(true).await;
        story.await_status("kafka-lost-data", "source-lost-topics").await;
        story.pair.standby.set(MIRROR_RESOURCE, MIRROR, "mirror.deletion.delay.ms", "0").await;
        sleep(QUIET).await;
        assert_eq!(story.acls_and_quotas().await, (0, 0));
    });
}

#[test]
fn lost_tail_suspends_the_sync_before_any_fetcher_notices_and_until_it_is_dropped() {
    run("", async |story| {
        story.set_fetchers_paused(true).await;
        restart(&mut story.pair.source, Crash::PowerCut).await;
        story.pair.source.commit(0, 2).await;
        assert!(values_of_other(&story.pair.source).is_empty());
        story.revoke_all().await;
        story.pair.source.set(TOPIC_RESOURCE, TOPIC, "max.message.bytes", "5000").await;
        sleep(QUIET).await;
        story.set_fetchers_paused(false).await;
        let status = story.await_status("kafka-lost-data", "source-lost-tail").await;
        assert_eq!(faults(&status)[..2], ["source-lost-tail", "revocations-waiting"]);
        assert_eq!(story.command("drop --topics other --dry-run").await["result"], "dry-run");
        assert!(story.laptop.has_shown("other: 3 records that Kafka has lost"));
        sleep(QUIET).await;
        assert_eq!(values_of_other(&story.pair.standby), [1, 2, 3]);
        assert_eq!(story.acls_and_quotas().await, (1, 1));
        assert_eq!(story.pair.standby.committed(0).await, Some(5));
        assert_eq!(story.pair.copied_setting("max.message.bytes"), None);

        story.succeed("drop --topics other").await;
        sleep(QUIET).await;
        assert!(values_of_other(&story.pair.standby).is_empty());
        assert_eq!(story.acls_and_quotas().await, (0, 1));
        assert_eq!(story.pair.standby.committed(0).await, Some(2));
        assert_eq!(story.pair.copied_setting("max.message.bytes").unwrap(), "5000");
        story.await_status("ready", "caught-up").await;
    });
}

#[test]
fn deleted_topic_is_only_a_warning_and_its_successor_is_mirrored_after_the_drop() {
    run("", async |story| {
        story.delete_other().await;
        assert!(story.laptop.has_shown("heliograph standby restore --topics other"));
        assert!(story.laptop.has_shown("heliograph standby drop --topics other"));
        story.pair.source.commit(0, 7).await;
        sleep(QUIET).await;
        assert_eq!(story.pair.standby.committed(0).await, Some(7));
        assert_eq!(faults(&story.command("status").await), ["topics-deleted"]);
        assert_eq!(story.succeed("create").await["verdict"], "ready");
        story.revoke_all().await;
        sleep(QUIET).await;
        assert_eq!(story.acls_and_quotas().await, (0, 1));

        story.create_other(&[9]).await;
        story.pair.source.commit(0, 8).await;
        story.await_status("not-ready", "topics-recreated").await;
        let refused = story.command("drop --yes --topics other,t").await;
        assert_eq!(refused["errors"][0]["code"], "nothing-to-drop", "{refused}");
        sleep(QUIET).await;
        assert_eq!(values_of_other(&story.pair.standby), [1, 2, 3]);
        assert_eq!(story.pair.standby.committed(0).await, Some(7), "its output is not here");

        story.succeed("drop --topics .*").await;
        story.await_offset(8).await;
        story.await_status("ready", "caught-up").await;
        assert_eq!(values_of_other(&story.pair.standby), [9]);
        assert_eq!(story.pair.standby.records(0).await.len(), 10);
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn switchover_asks_about_a_deleted_topic_and_never_deletes_its_copy() {
    run("", async |story| {
        story.delete_other().await;
        let refusal = story.command("switchover --yes").await;
        assert_eq!(refusal["errors"][0]["code"], "deletions-wait", "{refusal}");
        assert!(!story.is_writable(TOPIC));

        story.succeed("switchover --deletions apply").await;
        assert!(story.is_writable(TOPIC) && !story.is_writable(OTHER));
        assert_eq!(values_of_other(&story.pair.standby), [1, 2, 3]);
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn switchover_and_failback_leave_a_deleted_topic_alone() {
    for options in ["", "--forward"] {
        run(options, async |story| {
            story.delete_other().await;
            let result = story.succeed("switchover --deletions keep").await;
            assert_eq!(result["readOnlyTopics"][0], OTHER);
            assert!(story.is_writable(TOPIC) && !story.is_writable(OTHER));
            story.await_status("failed-over", "topics-deleted").await;
            story.succeed("failback").await;
            story.await_status("ready", "topics-deleted").await;
            assert_eq!(values_of_other(&story.pair.standby), [1, 2, 3]);
            assert!(story.pair.source.brokers()[0].host.image().topics.by_name(OTHER).is_none());
        });
    }
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn deleted_topic_that_is_stopped_by_name_returns_with_the_failback() {
    run("--forward", async |story| {
        story.delete_other().await;
        story.succeed("failover --force").await;
        let topics = TopicSelector::parse(OTHER);
        story.tool.standby().stop(&TopicRequest::new(MIRROR, &topics)).await.unwrap();
        story.pair.standby.write(&other(), BatchBuilder::new(), &[4]).await.unwrap();
        story.succeed("failback").await;
        assert_eq!(values_of_other(&story.pair.source), [1, 2, 3, 4]);
        let status = story.await_status("ready", "caught-up").await;
        assert!(!faults(&status).contains(&"topics-deleted"), "{status}");
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn commit_that_includes_a_deleted_topic_does_not_block_a_failover() {
    run("--forward", async |story| {
        story.pair.standby.create_topic(raft::TRANSACTION_STATE, 1).await;
        let mut connection = Connection::new(&story.pair.standby, "shop", None);
        connection.transaction_timeout = WAIT_TIMEOUT;
        let mut producer = Producer::start(connection.clone()).await;
        producer.send(&[Output::new(TOPIC, 0, 70), Output::new(OTHER, 0, 70)]).await.unwrap();
        story.delete_other().await;
        story.pair.standby.cluster.to_source.cut();
        let ending = tokio::spawn(async move { producer.end(TransactionEnd::Commit).await });
        sleep(Duration::from_millis(100)).await;
        timeout(WAIT_TIMEOUT, story.succeed("failover --force")).await.unwrap();
        ending.await.unwrap().unwrap();

        let mut producer = Producer::start(connection).await;
        producer.send(&[Output::new(TOPIC, 0, 71)]).await.unwrap();
        producer.end(TransactionEnd::Commit).await.unwrap();
        let records = story.pair.standby.visible_records(&TopicPartition::new(TOPIC, 0));
        assert_eq!(records.into_values().skip(10).collect::<Vec<_>>(), [70, 71]);
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn failback_does_not_omit_a_commit_that_an_interrupted_restore_has_skipped() {
    for (api, has_skipped) in [(ApiKey::StageMirrorTopics, false), (ApiKey::OffsetCommit, true)] {
        run("--forward", async |story| {
            story.pair.standby.create_topic(raft::TRANSACTION_STATE, 1).await;
            let mut connection = Connection::new(&story.pair.standby, "shop", None);
            connection.transaction_timeout = WAIT_TIMEOUT;
            let mut producer = Producer::start(connection).await;
            producer.send(&[Output::new(OTHER, 0, 70)]).await.unwrap();
            story.pair.standby.cluster.to_source.cut();
            story.empty_kafka(true).await;
            story.pair.standby.cluster.to_source.heal();
            story.await_status("kafka-lost-data", "source-lost-topics").await;
            let point = KillPoint { moment: Moment::Before, api, occurrence: 1 };
            *story.tool.faults.kill_plan() = KillPlan::new(Kills::At(point));
            assert_eq!(story.tool.unless_killed(story.command("restore --yes")).await, None);
            // A restore would refuse to begin if the commit were already on its way.
            story.pair.standby.cluster.to_source.cut();
            let ending = tokio::spawn(async move { producer.end(TransactionEnd::Commit).await });
            sleep(QUIET).await;
            story.succeed("failover").await;
            story.pair.standby.cluster.to_source.heal();
            ending.await.unwrap().unwrap();
            assert_eq!(values_of_other(&story.pair.standby), [1, 2, 3, 70]);

            if has_skipped {
                let refused = story.command("failback --yes").await;
                assert_eq!(values_of_other(&story.pair.standby), [1, 2, 3, 70]);
                assert_eq!(refused["errors"][0]["code"], "restore-skipped-commits", "{refused}");
                client::topic::delete(&story.pair.source.client, OTHER).await.unwrap();
            }
            story.succeed("failback").await;
            assert_eq!(values_of_other(&story.pair.source), [1, 2, 3, 70]);
        });
    }
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn loss_is_recorded_even_if_a_restore_has_frozen_the_topics_first() {
    run("", async |story| {
        story.pair.standby.cluster.to_source.cut();
        story.empty_kafka(true).await;
        binding::freeze(&story.tool.standby(), MIRROR, &[TOPIC, OTHER].map(str::to_owned))
            .await
            .unwrap();
        story.pair.standby.cluster.to_source.heal();
        sleep(4 * QUIET).await;
        assert_eq!(story.acls_and_quotas().await, (1, 1));
        story.await_status("kafka-lost-data", "restore-unfinished").await;
        story.succeed("drop --topics other").await;
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn restore_of_a_deleted_topic_cannot_begin_after_a_failover() {
    run("--forward", async |story| {
        story.delete_other().await;
        story.succeed("failover --force").await;
        let frozen = binding::freeze(&story.tool.standby(), MIRROR, &[OTHER.to_owned()]).await;
        assert!(!story.pair.standby.brokers()[0].host.image().is_mirror_running(MIRROR));
        assert!(is_fenced(&frozen.unwrap_err()));
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn failover_or_restore_outdates_the_plan_of_a_drop() {
    for command in ["failover", "restore"] {
        run("", async |story| {
            story.empty_kafka(true).await;
            story.await_status("kafka-lost-data", "source-lost-topics").await;
            let admin = story.tool.standby();
            let topics = TopicSelector::parse(OTHER);
            let plan = Box::pin(DropPlan::read(&admin, MIRROR, &topics)).await.unwrap();
            assert!(Box::pin(plan.is_current(&admin, MIRROR, &topics)).await.unwrap());
            story.succeed(command).await;
            assert!(!Box::pin(plan.is_current(&admin, MIRROR, &topics)).await.unwrap());
        });
    }
}
