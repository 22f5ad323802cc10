//! What happens to a node that cannot write any more. If its log writer fails, the node ends and
//! others lead. If its writes fail although the disk reports free space, as under a quota, it runs
//! on without its partitions, and takes them back once they succeed again.

use std::time::Duration;

use actors::runtime::entropy::Entropy;
use protocol::ids::NodeId;

use crate::harness::check::{self, History};
use crate::harness::clients::client::Client;
use crate::harness::clients::writer::{Acknowledged, Writer};
use crate::harness::simulation::{self, Crash, Simulation};

const TOPIC: &str = "shared";
/// A topic with a single replica.
const SOLE: &str = "sole";

fn client(simulation: &Simulation, name: &str) -> Client {
    let random = Entropy::seeded(simulation.random.next_u64());
    Client::new(name, &simulation.running, random, &simulation.trace)
}

async fn wait(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

async fn leader(client: &Client, topic: &str) -> Option<NodeId> {
    client.leader(topic, 0).await.map(|leader| leader.node)
}

/// Writes for a moment; everything is acknowledged.
async fn write(simulation: &Simulation, topic: &str) -> Acknowledged {
    let writer = Writer::start(client(simulation, "writer"), topic, 0);
    wait(1).await;
    writer.finish().await
}

async fn check(simulation: &Simulation, topic: &str, acknowledged: Vec<Acknowledged>) {
    let history = History { acknowledged, read: Vec::new() };
    check::settle(simulation, topic, 0).await.unwrap();
    check::compare(simulation, topic, 0, &history).unwrap();
}

async fn a_writer_fails(simulation: &mut Simulation) {
    let admin = client(simulation, "admin");
    admin.create_topic(TOPIC, 1, &[]).await;
    admin.wait_for_topic(TOPIC, 1).await;
    let writer = Writer::start(client(simulation, "writer"), TOPIC, 0);
    wait(1).await;
    let broken = leader(&admin, TOPIC).await.expect("there is a leader");
    simulation.disk(broken).panic_at_write(1);
    wait(5).await;
    let why = simulation.why_ended(broken).await.expect("the node has ended");
    assert!(why.contains("the writer of its logs failed: a write panicked on purpose"), "{why}");
    let before = writer.acknowledged().values.len();
    wait(1).await;
    assert!(writer.acknowledged().values.len() > before, "others lead");
    simulation.crash(&[broken], Crash::Kill).await;
    simulation.restart(broken).await;
    check(simulation, TOPIC, vec![writer.finish().await]).await;
}

async fn a_disk_is_full(simulation: &mut Simulation) {
    let admin = client(simulation, "admin");
    admin.create(TOPIC, 1, 2, &[]).await;
    admin.create(SOLE, 1, 1, &[]).await;
    admin.wait_for_topic(SOLE, 1).await;
    let mut shared = vec![write(simulation, TOPIC).await];
    let sole = write(simulation, SOLE).await;
    let full = leader(&admin, SOLE).await.expect("its only replica leads");
    simulation.disk(full).set_full(true);
    let refused = Writer::start(client(simulation, "writer"), SOLE, 0);
    shared.push(write(simulation, TOPIC).await);
    assert_eq!(refused.abandon().values, Vec::<String>::new());
    wait(10).await;
    assert_eq!(leader(&admin, SOLE).await, None, "no replica can lead");
    assert_ne!(leader(&admin, TOPIC).await, Some(full), "the other node leads");
    simulation.disk(full).set_full(false);
    wait(32).await;
    // For each partition ten in a row, and then one after each pause.
    let restarts = simulation.trace.tail(usize::MAX).matches("child ended").count();
    assert!(restarts <= 2 * (11 + 1), "{restarts} restarts");
    assert_eq!(leader(&admin, SOLE).await, Some(full), "it came back by itself");
    let more = write(simulation, SOLE).await;
    let log = check::read(&simulation.running.lock().unwrap()[&full], SOLE, 0);
    for acknowledged in [sole, more] {
        check::holds(&log, &acknowledged).unwrap();
    }
    check(simulation, TOPIC, shared).await;
}

/// A restarted supervisor no longer knows which partitions were offline.
async fn an_offline_partition_outlives_its_supervisor(simulation: &mut Simulation) {
    let admin = client(simulation, "admin");
    admin.create(SOLE, 1, 1, &[]).await;
    admin.wait_for_topic(SOLE, 1).await;
    let full = leader(&admin, SOLE).await.expect("its only replica leads");
    simulation.disk(full).set_full(true);
    let refused = Writer::start(client(simulation, "writer"), SOLE, 0);
    wait(10).await;
    refused.abandon();
    assert_eq!(leader(&admin, SOLE).await, None, "no replica can lead");
    simulation.disk(full).set_full(false);
    simulation.kill_replicas(full).await;
    wait(3).await;
    assert_eq!(leader(&admin, SOLE).await, Some(full), "it leads again");
}

/// Both replicas give up the leadership, and the controller has no other to elect.
async fn nobody_can_lead(simulation: &mut Simulation) {
    let admin = client(simulation, "admin");
    admin.create(TOPIC, 1, 2, &[("unclean.leader.election.enable", "true")]).await;
    admin.wait_for_topic(TOPIC, 1).await;
    for node in simulation.nodes() {
        simulation.disk(node).set_full(true);
    }
    let refused = Writer::start(client(simulation, "writer"), TOPIC, 0);
    wait(20).await;
    refused.abandon();
    let epoch = |image: &raft::MetadataImage| {
        let topic = image.topics.by_name(TOPIC).expect("the topic exists");
        topic.partitions.values().next().expect("it has a partition").leader_epoch.0
    };
    let before = epoch(&admin.any_node().await.host.image());
    assert!(before > 1, "both have given up the leadership");
    wait(10).await;
    let elections = epoch(&admin.any_node().await.host.image()) - before;
    assert!(elections <= 50, "{elections} elections in 10 s");
}

#[test]
fn a_node_whose_log_writer_fails_ends_and_others_lead() {
    simulation::run(21, 3, async |simulation| Box::pin(a_writer_fails(simulation)).await);
}

#[test]
fn partitions_return_when_a_full_disk_has_space_again() {
    simulation::run(22, 2, async |simulation| Box::pin(a_disk_is_full(simulation)).await);
}

#[test]
fn a_partition_is_led_again_though_the_supervisor_forgot_that_it_was_offline() {
    let story = an_offline_partition_outlives_its_supervisor;
    simulation::run(23, 1, async |simulation| Box::pin(story(simulation)).await);
}

#[test]
#[ignore = "long: two partitions end too often, one after the other"]
fn replicas_that_cannot_lead_do_not_pass_the_leadership_on_without_a_pause() {
    simulation::run(24, 2, async |simulation| Box::pin(nobody_can_lead(simulation)).await);
}
