//! What a failback does in its later stages, and about changes that its plan could not foresee.

use std::time::Duration;

use mirror::MirroringState::{Mirroring, Stopped};
use mirror::bootstrap::BootstrapTarget;
use operations::stop::INCLUDE;
use protocol::batch::BatchBuilder;
use protocol::ids::TopicPartition;
use standby::settings::EXCLUDE;
use tokio::time::sleep;

use super::round_trip::TripStep::{Create, Disaster, Failover, Switchover, WorkOnStandby};
use super::round_trip::{Access, RoundTrip, SCHEMAS};
use super::{ONE_PARTITION, after};
use crate::harness::faults::kill_plan::Kills;
use crate::harness::mirroring::laptop::{Laptop, STANDBY};
use crate::harness::mirroring::site::{Site, TOPIC, retry};

#[test]
fn later_stage_warns_only_of_new_writes_to_its_own_topics_on_kafka() {
    after(ONE_PARTITION, Access::Direct, &[Create, Disaster], async |trip| {
        let warning = "applications have written to Kafka since the failover";
        let kafka = &trip.pair.source;
        // The clusters' clocks differ by less than this.
        sleep(Duration::from_secs(5)).await;
        Box::pin(trip.take(Failover, Kills::Never)).await;
        trip.pair.standby.cluster.to_source.heal();
        fail_back(trip, &format!("--topics {SCHEMAS}")).await;
        Box::pin(trip.take(WorkOnStandby, Kills::Never)).await;

        register_schema(kafka, 1).await;
        trip.run_once("failback --dry-run").await.unwrap();
        assert!(trip.last_laptop().has_shown("that the standby never got"));
        assert!(!trip.last_laptop().has_shown(warning));

        trip.only_on_kafka.write_batch(kafka).await.unwrap();
        trip.run_once(&format!("failback --dry-run --topics {TOPIC}")).await.unwrap();
        assert!(trip.last_laptop().has_shown(warning));
    });
}

#[test]
fn last_stage_without_a_topic_to_start_restores_the_patterns_and_the_port() {
    after(ONE_PARTITION, Access::BootstrapPort, &[Create, Switchover], async |trip| {
        fail_back(trip, &format!("--topics {TOPIC}")).await;
        check_only_schemas_are_stopped(trip, BootstrapTarget::Destination).await;
        assert_eq!(trip.rows().await[0].mirror_status.stopped_patterns, [".*"]);
        register_schema(&trip.pair.standby, 1).await;

        fail_back(trip, &format!("--leave-behind {SCHEMAS}")).await;
        check_only_schemas_are_stopped(trip, BootstrapTarget::Source).await;
        assert!(trip.rows().await[0].mirror_status.stopped_patterns.is_empty());
        let settings = trip.stored_settings().await;
        assert!(settings[INCLUDE].split(',').any(|pattern| pattern == ".*"), "{settings:?}");
        assert!(settings[EXCLUDE].contains(SCHEMAS), "{settings:?}");
        assert_eq!(schemas(&trip.pair.standby), [1]);
    });
}

#[test]
fn topic_that_was_deleted_on_the_standby_is_named_until_it_is_gone_from_kafka() {
    after(ONE_PARTITION, Access::Direct, &[Create, Switchover, WorkOnStandby], async |trip| {
        let names = [SCHEMAS.to_owned()];
        let standby = trip.tool.standby().patient();
        Box::pin(standby.delete_topics(&names)).await.unwrap().remove(0).unwrap();
        let command = format!("failback --yes --differences standby --on {STANDBY}");
        let result = Box::pin(Laptop::new(trip.pair, &trip.tool).run(&command)).await;
        assert_eq!(result["errors"][0]["code"], "differences-stay", "{result}");
        assert!(result["changes"]["records"][0].to_string().contains(SCHEMAS), "{result}");

        Box::pin(trip.tool.source().delete_topics(&names)).await.unwrap().remove(0).unwrap();
        fail_back(trip, "").await;
    });
}

#[test]
fn conflicting_schema_registered_during_the_drain_is_copied_only_with_force() {
    after(ONE_PARTITION, Access::Direct, &[Create, Switchover, WorkOnStandby], async |trip| {
        let pair = trip.pair;
        register_schema(&pair.source, 1).await;
        let laptop = Laptop::new(pair, &trip.tool);
        let command = format!("failback --yes --on {STANDBY}");
        let registry = async {
            let is_draining = || laptop.has_shown("Stop your applications");
            retry("the drain", async || is_draining().then_some(()).ok_or_else(String::new)).await;
            register_schema(&pair.standby, 2).await;
        };
        let (result, ()) = tokio::join!(Box::pin(laptop.run(&command)), Box::pin(registry));
        assert_eq!(result["errors"][0]["code"], "conflicting-schemas", "{result}");
        assert_eq!(result["phase"], "draining");
        assert_eq!(schemas(&pair.source), [1]);

        fail_back(trip, "--force").await;
        assert_eq!(schemas(&pair.source), [1, 2]);
    });
}

async fn fail_back(trip: &mut RoundTrip<'_>, options: &str) {
    let result = trip.run_once(&format!("failback --yes {options}")).await.unwrap();
    assert_eq!(result["result"], "done", "{options}: {result}");
    assert_eq!(result["phase"], "done", "scripts wait for this phase");
}

async fn check_only_schemas_are_stopped(trip: &RoundTrip<'_>, port: BootstrapTarget) {
    let rows = trip.rows().await;
    assert_eq!(rows.len(), 2);
    for row in rows {
        assert!(row.is(if row.topic == SCHEMAS { Stopped } else { Mirroring }), "{row:?}");
        assert_eq!(row.mirror_status.bootstrap.as_ref().unwrap().leads_to, port);
    }
}

async fn register_schema(site: &Site, value: u64) {
    site.write(&TopicPartition::new(SCHEMAS, 0), BatchBuilder::new(), &[value]).await.unwrap();
}

fn schemas(site: &Site) -> Vec<u64> {
    site.visible_records(&TopicPartition::new(SCHEMAS, 0)).into_values().collect()
}
