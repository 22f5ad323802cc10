//! The wall clock jumps, as after a correction by NTP. Lags and sessions neither end early nor
//! last longer.

use std::sync::atomic::Ordering;
use std::time::Duration;

use actors::coordinators::{ShardId, ShardKind, locate};
use actors::runtime::clock::Clock;
use actors::runtime::entropy::Entropy;
use protocol::error_code::ErrorCode;
use protocol::ids::NodeId;
use protocol::messages::join_group_request::JoinGroupRequestProtocol;
use protocol::messages::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, SyncGroupRequest,
};
use tokio::time::sleep;

use crate::harness::clients::client::{Client, partition_id};
use crate::harness::clients::writer::Writer;
use crate::harness::simulation::{self, Simulation, WAIT_TIMEOUT};

const HOUR_MS: i64 = 3_600_000;
const SESSION: Duration = Duration::from_secs(6);
const GROUP: &str = "g";

fn jump(simulation: &Simulation, by_ms: i64) {
    for node in simulation.running.lock().unwrap().values() {
        let Clock::Simulated { wall_offset_ms, .. } = &node.host.clock else { unreachable!() };
        let before = node.host.clock.wall_time();
        wall_offset_ms.fetch_add(by_ms, Ordering::Relaxed);
        assert_eq!(node.host.clock.wall_time().0 - before.0, by_ms);
    }
}

fn client(simulation: &Simulation) -> Client {
    Client::new("client", &simulation.running, Entropy::seeded(1), &simulation.trace)
}

/// Joins the group as its only member. Returns the coordinator and the member's heartbeat.
async fn join(client: &Client) -> (NodeId, HeartbeatRequest) {
    let node = client.any_node().await;
    let kind = ShardKind::Group;
    locate::ensure_topic(&node.host, kind, WAIT_TIMEOUT).await.unwrap();
    let image = node.host.image();
    let partition = locate::group_partition(&image, GROUP).unwrap();
    let coordinator = locate::leader(&image, ShardId { kind, partition }).unwrap();
    let mut request = JoinGroupRequest {
        group_id: GROUP.to_owned(),
        session_timeout_ms: SESSION.as_millis().try_into().unwrap(),
        rebalance_timeout_ms: 60_000,
        protocol_type: "test".to_owned(),
        protocols: vec![JoinGroupRequestProtocol { name: "p".to_owned(), ..Default::default() }],
        ..JoinGroupRequest::default()
    };
    let JoinGroupResponse { generation_id, member_id, .. } = loop {
        let response = client.call(coordinator, request.clone()).await.unwrap();
        let joined = JoinGroupResponse::try_from(response).unwrap();
        match ErrorCode::from_code(joined.error_code) {
            ErrorCode::None => break joined,
            ErrorCode::MemberIdRequired => request.member_id = joined.member_id,
            code => assert!(code.is_retriable(), "{code:?}"),
        }
    };
    let sync = SyncGroupRequest {
        group_id: GROUP.to_owned(),
        generation_id,
        member_id: member_id.clone(),
        protocol_type: Some("test".to_owned()),
        protocol_name: Some("p".to_owned()),
        ..SyncGroupRequest::default()
    };
    assert_eq!(client.call(coordinator, sync).await.unwrap().error_code(), 0);
    let group_id = GROUP.to_owned();
    (coordinator, HeartbeatRequest { group_id, generation_id, member_id, ..Default::default() })
}

async fn group_session(simulation: &mut Simulation) {
    let client = client(simulation);
    let (coordinator, request) = join(&client).await;
    let heartbeat = async || {
        ErrorCode::from_code(client.call(coordinator, request.clone()).await.unwrap().error_code())
    };
    for _ in 0..4 {
        jump(simulation, HOUR_MS);
        sleep(SESSION / 3).await;
        assert_eq!(heartbeat().await, ErrorCode::None);
    }
    jump(simulation, -2 * HOUR_MS);
    sleep(SESSION * 2).await;
    assert_eq!(heartbeat().await, ErrorCode::UnknownMemberId);
}

#[test]
fn a_group_session_ignores_jumps_of_the_wall_clock() {
    simulation::run(1, 1, async |simulation| Box::pin(group_session(simulation)).await);
}

async fn follower_lag(simulation: &mut Simulation) {
    let client = client(simulation);
    client.create_topic("t", 3, &[]).await;
    client.wait_for_topic("t", 3).await;
    let node = client.any_node().await;
    let state = |index| {
        let image = node.host.image();
        image.topics.partition(partition_id(&node, "t", index)).unwrap().clone()
    };
    // Neither end of the link that is cut below is the controller, so no broker is fenced.
    let mut others = simulation.nodes();
    others.retain(|other| Some(*other) != node.host.quorum_leader());
    let leader = others[0];
    let follower = others[1];
    let index = (0..3).find(|index| state(*index).leader == Some(leader)).unwrap();
    let before = state(index).partition_epoch;
    simulation
        .faults(follower, leader)
        .delay(Duration::from_millis(200), Duration::from_millis(300));
    let writer = Writer::start(client.clone(), "t", index);
    for _ in 0..20 {
        jump(simulation, HOUR_MS);
        sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(state(index).partition_epoch, before, "the ISR has changed");
    simulation.faults(follower, leader).cut();
    sleep(Duration::from_millis(100)).await;
    jump(simulation, -2 * HOUR_MS);
    sleep(Duration::from_secs(3)).await;
    assert!(!state(index).isr.contains(&follower));
    writer.finish().await;
}

#[test]
fn the_lag_of_a_follower_ignores_jumps_of_the_wall_clock() {
    simulation::run(1, 3, async |simulation| Box::pin(follower_lag(simulation)).await);
}
