//! Voters are removed, added and replaced while faults happen. The cluster stays one cluster,
//! loses no acknowledged record, and keeps no member that has left.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use actors::host::{Host, QuorumRole};
use actors::runtime::entropy::Entropy;
use protocol::api::{Request, Response};
use protocol::error_code::ErrorCode;
use protocol::ids::NodeId;
use protocol::messages::add_raft_voter_request::Listener;
use protocol::messages::{AddRaftVoterRequest, RemoveRaftVoterRequest};
use tokio::time::{Instant, sleep};

use crate::harness::check;
use crate::harness::clients::client::Client;
use crate::harness::clients::writer::Writer;
use crate::harness::faults::nemesis::{self, Options};
use crate::harness::seeds::seeds;
use crate::harness::simulation::{self, Crash, Simulation, WAIT_TIMEOUT};

const TOPIC: &str = "kept";
pub(super) const CONTROLLERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

pub(super) fn client(simulation: &Simulation, name: &str) -> Client {
    let random = Entropy::seeded(simulation.random.next_u64());
    Client::new(name, &simulation.running, random, &simulation.trace)
}

pub(super) fn host(simulation: &Simulation, node: NodeId) -> Arc<Host> {
    Arc::clone(&simulation.running.lock().unwrap()[&node].host)
}

fn any_controller(random: &Entropy) -> NodeId {
    CONTROLLERS[usize::try_from(random.next_u64() % 3).unwrap()]
}

fn addition(host: &Host) -> AddRaftVoterRequest {
    let listener = Listener { name: "CONTROLLER".into(), host: "127.0.0.1".into(), port: 0 };
    AddRaftVoterRequest {
        cluster_id: None,
        voter_id: host.node_id().0,
        voter_directory_id: host.identity.metadata_directory_id.0,
        listeners: vec![listener],
        ..AddRaftVoterRequest::default()
    }
}

fn removal(host: &Host) -> RemoveRaftVoterRequest {
    let voter_directory_id = host.identity.metadata_directory_id.0;
    RemoveRaftVoterRequest { cluster_id: None, voter_id: host.node_id().0, voter_directory_id }
}

async fn send(client: &Client, request: impl Into<Request>) -> Option<ErrorCode> {
    let node = client.any_node().await.host.node_id();
    let response: Response = client.call(node, request).await?;
    client.note(&format!("{response:?}"));
    Some(ErrorCode::from_code(response.error_code()))
}

/// Waits until exactly the present directories of `voters` are members, on each of them, and all
/// nodes know that and are ready.
pub(super) async fn assert_members(simulation: &Simulation, voters: &[NodeId]) {
    let hosts: Vec<_> = voters.iter().map(|node| host(simulation, *node)).collect();
    let expected: BTreeSet<_> = hosts.iter().map(|host| host.identity.raft_id()).collect();
    let end = Instant::now() + WAIT_TIMEOUT;
    loop {
        let all: Vec<_> = hosts.iter().map(|host| host.consensus().unwrap().metrics()).collect();
        let running = simulation.running.lock().unwrap().clone();
        if all.iter().all(|one| !one.is_changing && one.members.keys().eq(&expected))
            && hosts.iter().all(|host| host.quorum_role() == QuorumRole::Voter)
            && running.values().all(|node| node.host.voters() == voters)
            && running.values().all(|node| node.host.why_unavailable().is_none())
        {
            return;
        }
        assert!(Instant::now() < end, "the members are not {voters:?}: {all:#?}");
        sleep(Duration::from_millis(20)).await;
    }
}

pub(super) async fn wait_in_sync(simulation: &Simulation) {
    let in_sync = |image: &raft::MetadataImage| {
        image.topics.partitions().all(|(_, one)| one.isr.len() == one.replicas.len())
    };
    for node in simulation.nodes() {
        assert!(host(simulation, node).wait_for_image(WAIT_TIMEOUT, in_sync).await, "out of sync");
    }
}

/// Runs `faults` under a writer, and checks that every replica has what was acknowledged.
async fn under_load(simulation: &mut Simulation, faults: impl AsyncFnOnce(&mut Simulation)) {
    let admin = client(simulation, "admin");
    let nodes = simulation.nodes();
    let replicas = i16::try_from(nodes.len()).unwrap();
    admin.create(TOPIC, 1, replicas, &[("min.insync.replicas", "2")]).await;
    admin.wait_for_topic(TOPIC, 1).await;
    let instance = host(simulation, NodeId(1)).instance_id();
    let writer = Writer::start(client(simulation, "writer"), TOPIC, 0);
    Box::pin(faults(simulation)).await;
    let acknowledged = writer.finish().await;
    assert!(acknowledged.values.len() > 10, "the writer wrote almost nothing");
    check::settle(simulation, TOPIC, 0).await.unwrap();
    for node in simulation.running.lock().unwrap().values() {
        assert_eq!(node.host.instance_id(), instance);
        check::holds(&check::read(node, TOPIC, 0), &acknowledged).unwrap();
    }
}

/// Removes and adds voters at random, whatever the outcome.
async fn operate(operator: Client) {
    loop {
        sleep(Duration::from_millis(operator.random.next_u64() % 400)).await;
        let Some(node) = operator.node(any_controller(&operator.random)) else { continue };
        let request: Request = match operator.random.next_u64() % 2 {
            0 => addition(&node.host).into(),
            _ => removal(&node.host).into(),
        };
        drop(node);
        send(&operator, request).await;
    }
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn voters_that_change_during_faults_lose_nothing() {
    let faults = async |simulation: &mut Simulation| {
        let operating = tokio::spawn(operate(client(simulation, "operator")));
        nemesis::run(simulation, Options { faults: 6, power_cuts: false }).await;
        operating.abort();
        // Until a removal that was on its way has ended.
        sleep(Duration::from_secs(5)).await;
        let admin = client(simulation, "admin");
        for node in CONTROLLERS {
            let added = send(&admin, addition(&host(simulation, node))).await.unwrap();
            assert!([ErrorCode::None, ErrorCode::DuplicateVoter].contains(&added), "{added:?}");
        }
        assert_members(simulation, &CONTROLLERS).await;
    };
    for seed in seeds(1) {
        simulation::run(3_000 + seed, 4, async |cluster| under_load(cluster, faults).await);
    }
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn every_voter_loses_its_disk_in_turn_while_nodes_crash() {
    let faults = async |simulation: &mut Simulation| {
        for node in CONTROLLERS {
            let old = host(simulation, node).identity.raft_id();
            simulation.crash(&[node], Crash::Kill).await;
            simulation.replace_disk(node);
            simulation.restart(node).await;
            assert_ne!(host(simulation, node).identity.raft_id(), old);
            // Slow links give the crash a chance to come between any two steps of the change.
            for (from, to) in simulation.pairs() {
                simulation.faults(from, to).delay(Duration::ZERO, Duration::from_millis(10));
            }
            sleep(Duration::from_millis(simulation.random.next_u64() % 500)).await;
            let victim = any_controller(&simulation.random);
            simulation.crash(&[victim], Crash::Kill).await;
            simulation.heal().await;
            assert_members(simulation, &CONTROLLERS).await;
            wait_in_sync(simulation).await;
            // Lets the writer find the leader, so that each disk is lost with new records on it.
            sleep(Duration::from_millis(500)).await;
        }
    };
    for seed in seeds(1) {
        simulation::run(4_000 + seed, 4, async |cluster| under_load(cluster, faults).await);
    }
}

#[test]
fn leaders_are_removed_down_to_one_voter_and_go_on_as_observers() {
    simulation::run(1, 3, async |simulation| {
        let admin = client(simulation, "admin");
        let mut voters = CONTROLLERS.to_vec();
        for expected in [ErrorCode::None, ErrorCode::None, ErrorCode::VoterNotFound] {
            let leader = host(simulation, voters[0]).quorum_leader().unwrap();
            assert_eq!(send(&admin, removal(&host(simulation, leader))).await, Some(expected));
            voters.retain(|voter| *voter != leader || expected != ErrorCode::None);
            assert_members(simulation, &voters).await;
        }
        admin.create(TOPIC, 1, 3, &[]).await;
        check::settle(simulation, TOPIC, 0).await.unwrap();
        simulation.crash(&CONTROLLERS, Crash::Kill).await;
        simulation.heal().await;
        assert_members(simulation, &voters).await;
    });
}

#[test]
fn changes_that_would_harm_the_quorum_are_refused() {
    simulation::run(2, 3, async |simulation| {
        let admin = client(simulation, "admin");
        let [first, second, third] = CONTROLLERS.map(|node| host(simulation, node));
        let cluster_id = Some("another".to_owned());
        let refusals: [(Request, ErrorCode); 4] = [
            (addition(&first).into(), ErrorCode::DuplicateVoter),
            (
                AddRaftVoterRequest { listeners: Vec::new(), ..addition(&first) }.into(),
                ErrorCode::InvalidRequest,
            ),
            (
                RemoveRaftVoterRequest { voter_id: 2, ..removal(&first) }.into(),
                ErrorCode::VoterNotFound,
            ),
            (
                RemoveRaftVoterRequest { cluster_id, ..removal(&first) }.into(),
                ErrorCode::InconsistentClusterId,
            ),
        ];
        for (request, code) in refusals {
            assert_eq!(send(&admin, request).await, Some(code));
        }
        simulation.crash(&[NodeId(3)], Crash::Kill).await;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(send(&admin, removal(&second)).await, Some(ErrorCode::InvalidRequest));
        let by_node_id = RemoveRaftVoterRequest { voter_id: 3, ..Default::default() };
        let by_node_id = RemoveRaftVoterRequest { cluster_id: None, ..by_node_id };
        assert_eq!(send(&admin, by_node_id).await, Some(ErrorCode::None));
        let absent = AddRaftVoterRequest { timeout_ms: 500, ..addition(&third) };
        assert_eq!(send(&admin, absent).await, Some(ErrorCode::RequestTimedOut));
        simulation.replace_disk(NodeId(3));
        simulation.heal().await;
        assert_eq!(send(&admin, addition(&third)).await, Some(ErrorCode::InvalidRequest));
        assert_members(simulation, &CONTROLLERS[..2]).await;
    });
}

#[test]
fn majority_with_new_disks_neither_elects_nor_creates_a_cluster() {
    simulation::run(3, 3, async |simulation| {
        simulation.crash(&CONTROLLERS, Crash::Kill).await;
        for node in CONTROLLERS {
            if node != NodeId(3) {
                simulation.replace_disk(node);
            }
            simulation.restart(node).await;
        }
        sleep(Duration::from_secs(10)).await;
        for host in CONTROLLERS.map(|node| host(simulation, node)) {
            assert!(!host.has_quorum_leader());
            assert_eq!(host.instance_id().is_nil(), host.node_id() != NodeId(3));
        }
    });
}
