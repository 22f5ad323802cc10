//! Mirroring and failover with one replica left, where `min.insync.replicas` is 2.

use actors::host::peers::LinkMode;
use mirror::problem::Problem;
use protocol::error_code::ErrorCode;
use protocol::ids::NodeId;

use crate::fixture::{Fixture, eventually};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failover_with_one_replica_left_keeps_every_record_readable() {
    let mut source = Fixture::start("source", 1, LinkMode::Local, &[]).await;
    let settings = [
        ("min.insync.replicas", "2"),
        ("default.replication.factor", "2"),
        ("mirror.topic.replication.factor", "2"),
        ("mirror.topic.num.partitions", "2"),
    ];
    let mut standby = Fixture::start("standby", 3, LinkMode::Local, &settings).await;
    source.create("t", 1, 1).await;
    let id = source.id("t", 0);
    source.produce(id, "on two").await;
    standby.create_mirror(&source.cluster.bootstrap()).await;
    standby.start_mirroring("t").await;
    standby.wait_for_values("t", &["on two"]).await;

    // Node 1 stays, because it receives the commands.
    let mut replicas: [NodeId; 2] = standby.seen(id).replicas.clone().try_into().unwrap();
    replicas.sort();
    let [survivor, lost] = replicas;
    standby.cluster.crash_node(lost).await;
    standby.wait_for_isr(id, &[survivor.0]).await;
    source.produce(id, "on one").await;
    standby.wait_for_values("t", &["on two", "on one"]).await;
    source.cluster.stop().await;

    standby.stop_mirroring("t").await;
    let row = standby.wait_for_mirror_state("t", 0, "STOPPED").await;
    assert!(matches!(row.reason.map(Problem::decode), Some(Problem::BelowMinIsr { .. })));

    // The survivor returns without a checkpoint of its high watermark.
    standby.cluster.crash_node(survivor).await;
    std::fs::write(standby.data(survivor).join("replication-offset-checkpoint"), "0\n0\n")
        .unwrap();
    standby.cluster.start_node(survivor).await.unwrap();
    standby.reconnect().await;
    eventually("acks=all is refused", async || {
        let refused = standby.produce_to(survivor, id, "refused", -1).await;
        refused == Some(Err(ErrorCode::NotEnoughReplicas))
    })
    .await;
    standby.wait_for_values("t", &["on two", "on one"]).await;

    standby.cluster.start_node(lost).await.unwrap();
    standby.wait_for_isr(id, &[survivor.0, lost.0]).await;
    standby.produce(id, "written here").await;
    assert_eq!(standby.wait_for_mirror_state("t", 0, "STOPPED").await.reason, None);
    standby.cluster.stop().await;
}
