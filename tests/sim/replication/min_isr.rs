//! While the ISR is below `min.insync.replicas`, no leader commits a record that fewer replicas
//! have. Once it has grown again, everything is committed exactly once.

use std::sync::Arc;
use std::time::Duration;

use actors::runtime::entropy::Entropy;
use protocol::ids::{NodeId, TopicIdPartition};
use storage::ReadView;

use crate::harness::check::{self, History};
use crate::harness::clients::client::{Client, Leader, isr};
use crate::harness::clients::reader::Reader;
use crate::harness::clients::writer::Writer;
use crate::harness::simulation::{self, Crash, Simulation};

const TOPIC: &str = "kept";

/// Virtual time in which a silent broker is fenced, and leaders act on that.
const FENCING: Duration = Duration::from_secs(5);

fn client(simulation: &Simulation, name: &str) -> Client {
    let random = Entropy::seeded(simulation.random.next_u64());
    Client::new(name, &simulation.running, random, &simulation.trace)
}

fn log(simulation: &Simulation, node: NodeId, id: TopicIdPartition) -> Arc<ReadView> {
    simulation.running.lock().unwrap()[&node].partitions.get(&id).unwrap().shared().view().unwrap()
}

async fn lose_a_follower_and_then_the_leader(simulation: &mut Simulation) {
    let admin = client(simulation, "admin");
    admin.create(TOPIC, 1, 3, &[("min.insync.replicas", "3")]).await;
    admin.wait_for_topic(TOPIC, 1).await;
    let writer = Writer::start(client(simulation, "writer"), TOPIC, 0);
    let reader = Reader::start(client(simulation, "reader"), TOPIC, 0);
    tokio::time::sleep(Duration::from_millis(500)).await;
    let Leader { id, node: first, .. } = admin.leader(TOPIC, 0).await.unwrap();
    let follower = simulation.nodes().into_iter().find(|node| *node != first).unwrap();
    let on_all_replicas = log(simulation, follower, id).log_end();
    simulation.crash(&[follower], Crash::Kill).await;
    // First under the same leader, then under its successor.
    for _ in 0..2 {
        tokio::time::sleep(FENCING).await;
        assert_eq!(isr(&*admin.any_node().await, id).len(), 2);
        let leader = admin.leader(TOPIC, 0).await.unwrap().node;
        let view = log(simulation, leader, id);
        assert!(view.log_end() > on_all_replicas, "a write was in flight");
        assert!(view.high_watermark() <= on_all_replicas, "committed by too few replicas");
        drop(view);
        simulation.crash(&[leader], Crash::Kill).await;
        simulation.restart(leader).await;
    }
    simulation.heal().await;
    let history =
        History { acknowledged: vec![writer.finish().await], read: vec![reader.finish().await] };
    check::settle(simulation, TOPIC, 0).await.unwrap();
    check::compare(simulation, TOPIC, 0, &history).unwrap();
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn high_watermark_stands_still_under_min_isr() {
    for seed in 1..=3 {
        simulation::run(seed, 3, async |simulation| {
            Box::pin(lose_a_follower_and_then_the_leader(simulation)).await;
        });
    }
}
