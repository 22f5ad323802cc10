//! `standby remove`, and the other commands that end the forwarding of a topic.

use std::collections::BTreeSet;
use std::time::Duration;

use mirror::MirroringState::{Failed, Paused};
use serde_json::json;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::desk::{self, Desk, OTHER_TOPIC, Setup, values, write};
use super::findings::delete_on_kafka;
use crate::harness::clients::transactional_producer::Member;
use crate::harness::mirroring::clients::GROUP;
use crate::harness::mirroring::connection::Connection;
use crate::harness::mirroring::kafka_tools::commands_in;
use crate::harness::mirroring::operator::TOPIC_RESOURCE;
use crate::harness::mirroring::site::TOPIC;

async fn assert_removed(desk: &Desk) {
    assert!(desk.tool.standby().list().await.unwrap().is_empty());
    assert!(!desk.laptop.connection_file().exists());
}

#[test]
fn remove_keeps_all_copies_names_those_that_kafka_lacks_and_changes_nothing_there() {
    desk::run(Setup::Plain, async |desk| {
        let kafka = &desk.pair.source;
        let standby = &desk.pair.standby;
        for topic in ["lost", "written", "paused"] {
            kafka.create_topic(topic, 1).await;
            write(kafka, topic, 100).await;
        }
        desk.create("").await;
        kafka.delete_records(0, 1).await;
        delete_on_kafka(desk, &["lost"]).await;
        desk.mirrors("--stop --wait", "written").await;
        write(standby, "written", 101).await;
        desk.mirrors("--pause", "paused").await;
        desk.wait_for_state("paused", Paused).await;
        desk.row("lost", |row| row.loss.is_some()).await;
        desk.row(TOPIC, |row| row.destination.delayed_deletion.is_some()).await;
        let on_kafka = || {
            let records = [TOPIC, OTHER_TOPIC, "written"].map(|topic| values(kafka, topic));
            (kafka.brokers()[0].host.image().to_records(), records)
        };
        let before = on_kafka();

        assert_eq!(desk.standby("remove --dry-run").await.json["result"], "dry-run");
        let removed = desk.confirm("remove").await;
        let copies = json!({
            "onKafka": [OTHER_TOPIC],
            "lostOnKafka": ["lost"],
            "writtenOnStandby": ["written"],
            "deletedOnKafka": [TOPIC],
            "unknown": ["paused"],
        });
        assert_eq!(removed.json["copies"], copies);
        let delete =
            |topic| format!("kafka-topics --delete --topic {topic} --bootstrap-server standby:1");
        assert_eq!(commands_in(&removed.text), [OTHER_TOPIC, "TOPIC"].map(delete));
        assert_removed(desk).await;
        sleep(Duration::from_secs(3)).await;
        for topic in [TOPIC, OTHER_TOPIC, "lost", "paused"] {
            write(standby, topic, 101).await;
            assert_eq!(values(standby, topic), [100, 101], "{topic}");
        }
        assert!(on_kafka() == before, "Kafka has changed");
    });
}

#[test]
#[ignore = "slow: a minute of virtual time"]
fn forwarding_ends_only_after_the_applications_have_left_or_by_force() {
    desk::run(Setup::Plain, async |desk| {
        desk.create("--forward").await;
        let deployment = "create --forward=false --unattended --force";
        for line in ["remove", "create --forward=false", deployment, "create --exclude t"] {
            write(&desk.pair.standby, TOPIC, 101).await;
            let refused = desk.standby(&format!("{line} --yes")).await;
            assert_eq!(refused.json["result"], "refused", "{}", refused.text);
            assert_eq!(refused.reason(), "applications-still-write");
            assert_eq!(refused.json["errors"][0]["fields"]["topics"], json!([TOPIC]));
        }
        desk.confirm(&format!("create --exclude {OTHER_TOPIC}")).await;
        desk.confirm("create --forward=false --force").await;

        desk.confirm("create --forward").await;
        write(&desk.pair.standby, TOPIC, 102).await;
        assert_eq!(values(&desk.pair.source, TOPIC), [100, 101, 101, 101, 101, 102]);
        sleep(Duration::from_secs(60)).await;
        assert!(desk.confirm("remove").await.says("most recently 1 minute ago: t."));
        assert_removed(desk).await;
    });
}

/// Commits an offset through the standby, and adds a member to that group.
async fn start_consumer(desk: &Desk) -> JoinHandle<()> {
    desk.pair.standby.commit(0, 1).await;
    let connection = Connection::new(&desk.pair.standby, "member", None);
    let mut member = Member { id: "member".to_owned(), epoch: 0 };
    let mut assigned = BTreeSet::new();
    connection.send_heartbeat(&mut member, &[TOPIC], &mut assigned).await;
    tokio::spawn(async move {
        loop {
            connection.send_heartbeat(&mut member, &[TOPIC], &mut assigned).await;
            sleep(Duration::from_millis(500)).await;
        }
    })
}

#[test]
fn forwarding_of_commits_ends_under_a_running_group_only_by_force() {
    desk::run(Setup::Plain, async |desk| {
        desk.create("--forward").await;
        desk.pair.standby.commit_for("stopped", 0, 1).await;
        let consumer = start_consumer(desk).await;
        for line in ["remove", "create --forward=false", "create --exclude t"] {
            let refused = desk.standby(&format!("{line} --yes")).await;
            assert_eq!(refused.json["result"], "refused", "{}", refused.text);
            assert_eq!(refused.reason(), "groups-still-commit");
            assert_eq!(refused.json["errors"][0]["fields"]["groups"], json!([GROUP]));
        }
        desk.confirm(&format!("create --exclude {OTHER_TOPIC}")).await;
        assert!(desk.confirm("create --forward=false --force").await.says("still have consumers"));
        consumer.abort();
    });
}

#[test]
fn running_group_does_not_prevent_a_removal_after_a_failover() {
    desk::run(Setup::Plain, async |desk| {
        desk.create("--forward").await;
        let consumer = start_consumer(desk).await;
        desk.confirm("failover --force").await;
        desk.confirm("remove").await;
        assert_removed(desk).await;
        consumer.abort();
    });
}

#[test]
fn remove_needs_force_for_a_bootstrap_port_and_a_failback_but_never_needs_kafka() {
    desk::run(Setup::Plain, async |desk| {
        desk.create("--bootstrap-port 9000").await;
        desk.confirm("failover --force").await;
        write(&desk.pair.standby, TOPIC, 101).await;
        desk.confirm("failback --until copied").await;
        desk.pair.standby.cluster.to_source.cut();
        let errors = &desk.standby("remove --yes").await.json["errors"];
        assert_eq!(errors[0]["code"], "removal-closes-port");
        assert_eq!(errors[1]["code"], "removal-ends-failback");
        assert_eq!(desk.confirm("remove --force").await.json["copies"]["onKafka"], json!([]));
        assert_removed(desk).await;
        assert_eq!(values(&desk.pair.standby, TOPIC), [100, 101]);
    });
}

#[test]
fn remove_refuses_to_let_retention_delete_the_last_copy_of_a_topic() {
    desk::run(Setup::Plain, async |desk| {
        desk.pair.source.set(TOPIC_RESOURCE, TOPIC, "retention.ms", "8000").await;
        desk.create("").await;
        delete_on_kafka(desk, &[TOPIC]).await;
        desk.wait_for_state(TOPIC, Failed).await;
        sleep(Duration::from_secs(10)).await;
        assert_eq!(desk.standby("remove --yes").await.reason(), "removal-expires-last-copy");
        assert_eq!(values(&desk.pair.standby, TOPIC), [100]);
    });
}
