//! Kafka is lost for good during a failback. A failover must then give the applications every
//! record that the standby has acknowledged.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use crate::harness::mirroring::laptop::{Laptop, STANDBY};
use crate::harness::mirroring::pair;
use crate::harness::mirroring::tool::Tool;
use crate::harness::mirroring::workload::{Workload, settled_records};

#[test]
fn standby_keeps_its_records_if_kafka_is_lost_as_its_log_changes() {
    pair::run_without_mirror(1, async |pair| {
        let (kafka, standby) = (&pair.source, &pair.standby);
        let link = &standby.cluster.to_source;
        link.lead_to(&kafka.cluster.running, Duration::from_millis(40));
        let laptop = Laptop::new(pair, &Arc::new(Tool::new(pair)));
        let run = async |command: &str| {
            let line = format!("{command} --yes --on {STANDBY}");
            let result = Box::pin(laptop.run(&line)).await;
            assert_eq!(result["result"], "done", "{command}: {}", result["message"]);
        };
        let (mut on_kafka, mut on_standby) = (Workload::new(pair, 1), Workload::new(pair, 2));
        on_kafka.write_batch(kafka).await.unwrap();
        run(&format!("create --from {}", kafka.bootstrap[0])).await;
        link.cut();
        on_kafka.write_batch(kafka).await.unwrap();
        run("failover").await;
        for _ in 0..5 {
            on_standby.write_batch(standby).await.unwrap();
        }
        let before = standby.records(0).await;
        link.heal();
        let log_changes = async {
            while standby.records(0).await == before {
                sleep(Duration::from_millis(2)).await;
            }
        };
        tokio::select! {
            biased;
            () = log_changes => link.cut(),
            () = run("failback") => panic!("the standby's log has not changed"),
        }
        run("failover").await;
        on_standby.check(0, &settled_records(standby, 0).await);
    });
}
