//! The commands of `heliograph standby` are killed before and after each request that changes
//! something, and repeated on a machine that knows nothing of the earlier run. `drill` only reads.

mod failback_checks;
mod incidents;
mod new_topic;
mod promises;
mod round_trip;

use std::panic::catch_unwind;

use mirror::problem::Item;
use protocol::api::ApiKey;

use self::round_trip::TripStep::{
    Create, CreateForOneTopic, Disaster, Failback, Failover, NewTopicOnStandby, RetentionOnKafka,
    Status, Switchover, WorkOnStandby,
};
use self::round_trip::{Access, RoundTrip, TripStep};
use crate::harness::clients::transactional_producer::Output;
use crate::harness::faults::kill_plan::{KillPlan, KillPoint, Kills, Moment};
use crate::harness::mirroring::connection::{Connection, Producer};
use crate::harness::mirroring::laptop::STANDBY;
use crate::harness::mirroring::operator::TOPIC_RESOURCE;
use crate::harness::mirroring::pair;
use crate::harness::mirroring::site::TOPIC;

/// Seeds that give the clusters these shapes.
const ONE_PARTITION: u64 = 1;
const TWO_PARTITIONS: u64 = 3;
const THREE_STANDBY_NODES: u64 = 8;

/// Takes the `steps` without any kill, and then continues with the `story`.
fn after(
    seed: u64,
    access: Access,
    steps: &[TripStep],
    story: impl AsyncFnOnce(&mut RoundTrip<'_>),
) {
    pair::run_without_mirror(seed, async |pair| {
        let mut trip = Box::pin(RoundTrip::begin(pair, access)).await;
        for step in steps {
            Box::pin(trip.take(*step, Kills::Never)).await;
        }
        Box::pin(story(&mut trip)).await;
    });
}

/// Kills every command again and again, on one pair of clusters.
fn kill_at_each_api(seed: u64, access: Access, steps: &[TripStep]) {
    after(seed, access, &[], async |trip| {
        for step in steps {
            let earlier_runs = trip.laptops.len();
            Box::pin(trip.take(*step, Kills::AtEachApi)).await;
            assert_ne!(trip.laptops.len() - earlier_runs, 1, "{step:?} was never killed");
        }
    });
}

/// Finds the points of the last step's command in an undisturbed run. Then kills the command at
/// each of them, on a new pair of clusters each time.
fn kill_last_step_at_each_point(seed: u64, access: Access, steps: &[TripStep]) {
    let (command, earlier) = steps.split_last().unwrap();
    let run = |kills| {
        let mut plan = KillPlan::default();
        after(seed, access, earlier, async |trip| plan = trip.take(*command, kills).await);
        plan
    };
    let points = run(Kills::Never).passed;
    assert!(!points.is_empty(), "{command:?} has changed nothing");
    let fails = |point: &KillPoint| {
        eprintln!("killing {command:?} at {point:?}");
        catch_unwind(|| assert_eq!(run(Kills::At(*point)).used, [*point])).is_err()
    };
    let failed: Vec<_> = points.into_iter().filter(fails).collect();
    assert!(failed.is_empty(), "{steps:?} with {access:?} fails after these kills: {failed:?}");
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn killed_commands_complete_a_round_trip_after_a_disaster() {
    let steps = [Create, Status, Disaster, Failover, WorkOnStandby, Failback];
    kill_at_each_api(TWO_PARTITIONS, Access::Direct, &steps);
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn killed_commands_complete_a_planned_round_trip_with_a_bootstrap_port() {
    let steps = [Create, Switchover, WorkOnStandby, Failback];
    kill_at_each_api(ONE_PARTITION, Access::BootstrapPort, &steps);
}

#[test]
fn repeated_switchover_fails_if_kafka_was_written_to_after_the_stop() {
    after(ONE_PARTITION, Access::Direct, &[Create], async |trip| {
        let point = KillPoint { moment: Moment::After, api: ApiKey::StopMirroring, occurrence: 1 };
        *trip.tool.faults.kill_plan() = KillPlan::new(Kills::At(point));
        assert_eq!(trip.run_once("switchover --yes").await, None);
        trip.only_on_kafka.write_batch(&trip.pair.source).await.unwrap();
        assert_eq!(trip.run_once("switchover --yes").await.unwrap()["result"], "failed");
        assert!(trip.last_laptop().has_shown("records in these stopped topics: t."));
    });
}

#[test]
fn failover_names_a_missing_transaction_coordinator_and_completes_after_the_remedy() {
    pair::run_without_mirror(THREE_STANDBY_NODES, async |pair| {
        let topic = raft::TRANSACTION_STATE;
        pair.standby.create_topic(topic, 1).await;
        let node = pair.standby.cluster.nodes()[2];
        pair.standby.cluster.stop(node).await;
        let mut trip = Box::pin(RoundTrip::begin(pair, Access::Forwarding)).await;
        let create = format!("create --yes --forward --from {}", pair.source.bootstrap[0]);
        assert_eq!(trip.run_once(&create).await.unwrap()["verdict"], "ready");
        // The coordinator will be unable to store the abort of this transaction.
        let mut producer = Producer::start(Connection::new(&pair.standby, "open", None)).await;
        producer.send(&[Output::new(TOPIC, 0, 0)]).await.unwrap();
        pair.standby.set(TOPIC_RESOURCE, topic, "min.insync.replicas", "3").await;
        let status = trip.run_once("status --all").await.unwrap();
        assert_eq!(status["verdict"], "not-ready");
        let mut findings = status["check"]["findings"].as_array().unwrap().iter();
        let blocker =
            findings.find(|finding| finding["code"] == "transaction-coordinators-below-min-isr");
        let missing = Item::Partition { topic: topic.to_owned(), partition: 0 };
        assert!(
            blocker.unwrap()["items"].as_array().unwrap().contains(&serde_json::json!(missing))
        );
        let missing = missing.to_string();
        assert!(trip.last_laptop().has_shown(&missing));
        assert_eq!(trip.run_once("failover --force --yes").await.unwrap()["result"], "failed");
        for phrase in [missing.as_str(), "--add-config min.insync.replicas=1"] {
            assert!(trip.last_laptop().has_shown(phrase), "{phrase}");
        }
        trip.pair.standby.set(TOPIC_RESOURCE, topic, "min.insync.replicas", "1").await;
        assert_eq!(trip.run_once("failover --yes").await.unwrap()["verdict"], "failed-over");
    });
}

#[test]
fn refusals_of_the_commands_have_codes() {
    after(ONE_PARTITION, Access::Direct, &[Create], async |trip| {
        let laptop = trip.last_laptop();
        let refused = laptop.run("failover --yes").await;
        assert_eq!(refused["errors"][0]["code"], "kafka-still-works", "{refused}");
        let failed = laptop.run("create --topics typo").await;
        assert_eq!(failed["errors"][0]["code"], "kafka-lacks-topics", "{failed}");
        assert_eq!(failed["errors"][0]["fields"]["topics"][0], "typo");
    });
}

#[test]
fn unreadable_connection_file_is_reported_unless_both_clusters_are_given() {
    after(ONE_PARTITION, Access::Direct, &[Create], async |trip| {
        let laptop = trip.last_laptop();
        std::fs::write(laptop.connection_file(), "{").unwrap();
        let result = laptop.run(&format!("create --on {STANDBY}")).await;
        let message = result["message"].as_str().unwrap();
        assert!(message.contains("connection.json; delete it, or give --from"), "{message}");
        let kafka = &trip.pair.source.bootstrap[0];
        laptop.run(&format!("create --on {STANDBY} --from {kafka}")).await;
        assert_eq!(laptop.run("status").await["verdict"], "ready");
    });
}

#[test]
#[ignore = "long: new clusters for each kill"]
fn create_survives_a_kill_at_each_step() {
    kill_last_step_at_each_point(THREE_STANDBY_NODES, Access::BootstrapPort, &[Create]);
    kill_last_step_at_each_point(TWO_PARTITIONS, Access::Forwarding, &[Create]);
    kill_last_step_at_each_point(ONE_PARTITION, Access::Direct, &[CreateForOneTopic, Create]);
}

#[test]
#[ignore = "long: new clusters for each kill"]
fn failover_survives_a_kill_at_each_step() {
    let steps = [Create, Disaster, Failover];
    kill_last_step_at_each_point(THREE_STANDBY_NODES, Access::BootstrapPort, &steps);
}

#[test]
#[ignore = "long: new clusters for each kill"]
fn switchover_survives_a_kill_at_each_step() {
    kill_last_step_at_each_point(
        THREE_STANDBY_NODES,
        Access::BootstrapPort,
        &[Create, Switchover],
    );
    kill_last_step_at_each_point(TWO_PARTITIONS, Access::Forwarding, &[Create, Switchover]);
}

#[test]
#[ignore = "long: new clusters for each kill"]
fn failback_after_a_disaster_survives_a_kill_at_each_step() {
    let steps = [Create, Disaster, Failover, WorkOnStandby, Failback];
    kill_last_step_at_each_point(TWO_PARTITIONS, Access::Direct, &steps);
}

#[test]
#[ignore = "long: new clusters for each kill"]
fn failback_with_equal_offsets_survives_a_kill_at_each_step() {
    let steps = [Create, Switchover, WorkOnStandby, Failback];
    kill_last_step_at_each_point(ONE_PARTITION, Access::BootstrapPort, &steps);
}

#[test]
#[ignore = "long: new clusters for each kill"]
fn failback_with_forwarding_survives_a_kill_at_each_step() {
    let steps = [Create, Disaster, Failover, WorkOnStandby, Failback];
    kill_last_step_at_each_point(ONE_PARTITION, Access::Forwarding, &steps);
}

#[test]
#[ignore = "long: new clusters for each kill"]
fn failback_without_new_records_survives_a_kill_at_each_step() {
    let steps = [Create, Switchover, Failback];
    kill_last_step_at_each_point(THREE_STANDBY_NODES, Access::BootstrapPort, &steps);
}

#[test]
#[ignore = "long: new clusters for each kill"]
fn failback_that_discards_records_survives_a_kill_at_each_step() {
    let steps = [Create, Switchover, WorkOnStandby, RetentionOnKafka, Failback];
    kill_last_step_at_each_point(ONE_PARTITION, Access::BootstrapPort, &steps);
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn killed_failback_takes_a_new_topic_to_kafka() {
    after(
        ONE_PARTITION,
        Access::Direct,
        &[Create, Disaster, Failover, WorkOnStandby, NewTopicOnStandby],
        async |trip| {
            let kills = trip.take(Failback, Kills::AtEachApi).await.used;
            assert!(kills.iter().any(|point| point.api == ApiKey::CreateTopics), "{kills:?}");
        },
    );
}

#[test]
#[ignore = "long: new clusters for each kill"]
fn failback_with_a_new_topic_survives_a_kill_at_each_step() {
    let steps = [Create, Disaster, Failover, WorkOnStandby, NewTopicOnStandby, Failback];
    kill_last_step_at_each_point(ONE_PARTITION, Access::BootstrapPort, &steps);
}
