//! What a reassignment does to the brokers' logs, step by step. Runs with random reassignments are
//! in `acknowledged_is_kept.rs`, `transactions.rs` and `mirroring.rs`.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use actors::runtime::entropy::Entropy;
use protocol::ids::{LeaderEpoch, NodeId};
use protocol::messages::DeleteRecordsRequest;
use protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use storage::ReadView;
use storage::disk::Disk;
use tokio::time::sleep;

use crate::harness::check;
use crate::harness::clients::client::{Client, partition_id};
use crate::harness::clients::writer::{Acknowledged, Writer};
use crate::harness::faults::mover::Mover;
use crate::harness::simulation::{self, Crash, Simulation};

const TOPIC: &str = "t";
const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

fn client(simulation: &Simulation) -> Client {
    let random = Entropy::seeded(simulation.random.next_u64());
    Client::new("client", &simulation.running, random, &simulation.trace)
}

/// Creates one partition on `replicas`.
async fn create(simulation: &Simulation, replicas: &[NodeId]) -> Mover {
    let admin = client(simulation);
    let mover = Mover::new(simulation);
    admin.create(TOPIC, 1, 1, &[("min.insync.replicas", "2")]).await;
    admin.wait_for_topic(TOPIC, 1).await;
    mover.move_everything(replicas).await;
    mover
}

async fn write(simulation: &Simulation) -> Acknowledged {
    let writer = Writer::start(client(simulation), TOPIC, 0);
    sleep(Duration::from_secs(3)).await;
    assert!(!writer.acknowledged().values.is_empty(), "the partition accepts no writes");
    writer.finish().await
}

fn assert_holds(simulation: &Simulation, node: NodeId, written: &Acknowledged) {
    let log = check::read(&client(simulation).node(node).unwrap(), TOPIC, 0);
    check::holds(&log, written).unwrap();
}

fn log(simulation: &Simulation, node: NodeId) -> Arc<ReadView> {
    let node = client(simulation).node(node).unwrap();
    node.partitions.get(&partition_id(&node, TOPIC, 0)).unwrap().shared().view().unwrap()
}

/// Whether a node has the partition's log, and whether it has a stray one, a moment from now.
async fn log_and_stray(simulation: &Simulation, node: NodeId) -> (bool, bool) {
    sleep(Duration::from_secs(1)).await;
    let path = PathBuf::from(format!("/simulated/node-{node}/data"));
    let entries = Disk::Memory(simulation.disk(node).clone()).list(&path).unwrap();
    let has = |suffix: &str| entries.iter().any(|entry| entry.name.ends_with(suffix));
    (has("t-0"), has("-stray"))
}

#[test]
fn a_removed_replica_is_deleted_and_copied_again_when_it_returns() {
    simulation::run(1, 3, async |simulation| {
        let mover = create(simulation, &NODES[..1]).await;
        let written = write(simulation).await;
        for (from, to) in [(0, 1), (1, 0), (0, 2)] {
            mover.move_everything(&[NODES[to]]).await;
            assert_eq!(log_and_stray(simulation, NODES[from]).await, (false, false));
            assert_holds(simulation, NODES[to], &written);
            simulation.crash(&NODES, Crash::Kill).await;
            simulation.heal().await;
        }
        write(simulation).await;
    });
}

#[test]
fn a_replica_removed_while_its_broker_is_down_is_set_aside() {
    simulation::run(2, 3, async |simulation| {
        let mover = create(simulation, &NODES[..2]).await;
        let written = write(simulation).await;
        simulation.stop(NODES[0]).await;
        mover.move_everything(&NODES[1..]).await;
        simulation.heal().await;
        assert_eq!(log_and_stray(simulation, NODES[0]).await, (false, true));
        mover.move_everything(&NODES[..1]).await;
        assert_holds(simulation, NODES[0], &written);
    });
}

/// `min.insync.replicas` is 2, capped by the one replica: the new ones must not raise the cap.
#[test]
fn a_partition_accepts_writes_while_its_new_broker_is_down_and_after_a_cancellation() {
    simulation::run(3, 3, async |simulation| {
        let mover = create(simulation, &NODES[..1]).await;
        simulation.stop(NODES[2]).await;
        while !mover.start_moving_everything(Some(&NODES[2..])).await {}
        write(simulation).await;
        while !mover.start_moving_everything(Some(&NODES[1..])).await {}
        assert_eq!(log_and_stray(simulation, NODES[1]).await, (true, false));
        assert!(mover.start_moving_everything(None).await);
        assert_eq!(log_and_stray(simulation, NODES[1]).await, (false, false));
        write(simulation).await;
    });
}

/// A mirror's failover records the epoch of its last record, even if that is deleted.
#[test]
fn a_new_replica_of_an_emptied_log_learns_its_epoch() {
    simulation::run(4, 3, async |simulation| {
        let mover = create(simulation, &NODES[..1]).await;
        write(simulation).await;
        let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: -1 }];
        let topics = vec![DeleteRecordsTopic { name: TOPIC.to_owned(), partitions }];
        let request = DeleteRecordsRequest { topics, timeout_ms: 1_000 };
        client(simulation).call(NODES[0], request).await.unwrap();
        mover.move_everything(&NODES[..2]).await;
        let [leader, follower] = [0, 1].map(|at| log(simulation, NODES[at]));
        assert_eq!(follower.log_start(), leader.log_end());
        assert_ne!(follower.newest_epoch_end().0, LeaderEpoch::NONE);
    });
}
