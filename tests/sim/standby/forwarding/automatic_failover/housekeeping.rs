//! Everyday work on both clusters neither causes a failover nor prevents one. A simulated day has
//! every chore once. Its night is only as long as the standby remembers that a failover was safe.

use std::time::Duration;

use client::admin::acls::Acl;
use client::admin::topics::new_topic;
use mirror::standby::automatic_failover::AutomaticFailoverState;
use operations::admin::MirrorAdmin;
use protocol::messages::AlterUserScramCredentialsRequest;
use protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use protocol::messages::create_partitions_request::CreatePartitionsTopic;
use raft::acl::{Operation, ResourceType};

use super::{
    admin, assert_no_failover_within, await_failover, create_topic, lose_source,
    run_with_producers,
};
use crate::harness::faults::mover::Mover;
use crate::harness::mirroring::operator::{MIRROR, TOPIC_RESOURCE};
use crate::harness::mirroring::pair::Pair;
use crate::harness::mirroring::site::{Site, TOPIC};
use crate::harness::seeds::{check_seeds, seeds};
use crate::standby::forwarding::amid_writes;
use crate::standby::forwarding::producers::Producers;

const NIGHT: Duration = Duration::from_secs(75);

/// The protocol's numbers.
const SCRAM_SHA_256: i8 = 1;
const LITERAL: i8 = 3;
const ALLOW: i8 = 3;

#[derive(Clone, Copy, Debug)]
enum Chore {
    NewTopic,
    DeletedTopic,
    NewUser(Side),
    NewAcl(Side),
    NewSettings,
    Reassignment(Side),
    RollingRestart(Side),
}

#[derive(Clone, Copy, Debug)]
enum Side {
    Source,
    Standby,
}

impl Side {
    fn of(self, pair: &mut Pair) -> &mut Site {
        match self {
            Side::Source => &mut pair.source,
            Side::Standby => &mut pair.standby,
        }
    }
}

/// The chores of one day, in a random order.
fn chores(pair: &mut Pair) -> Vec<Chore> {
    let mut chores = vec![Chore::NewTopic, Chore::DeletedTopic, Chore::NewSettings];
    for side in [Side::Source, Side::Standby] {
        chores.extend([Chore::NewUser(side), Chore::NewAcl(side)]);
        if side.of(pair).cluster.nodes().len() > 1 {
            chores.extend([Chore::Reassignment(side), Chore::RollingRestart(side)]);
        }
    }
    chores.sort_by_cached_key(|_| pair.random.next_u64());
    chores
}

async fn perform(pair: &mut Pair, producers: &Producers, chore: Chore) {
    let name = format!("t{}", pair.random.next_u64());
    pair.standby.cluster.trace.note(&format!("{chore:?} {name}"));
    match chore {
        Chore::NewTopic => {
            let settings = [("message.timestamp.type", "LogAppendTime")];
            create_topic(pair, new_topic(&name, 1, -1, &settings)).await;
            let growth = CreatePartitionsTopic { name, count: 2, assignments: None };
            admin(&pair.source).grow_topics(vec![growth]).await.unwrap().remove(0).unwrap();
        }
        Chore::DeletedTopic => {
            create_topic(pair, new_topic(&name, 1, -1, &[])).await;
            admin(&pair.source).delete_topics(&[name]).await.unwrap().remove(0).unwrap();
        }
        Chore::NewUser(side) => add_user(side.of(pair), name).await,
        Chore::NewAcl(side) => allow_reading(side.of(pair), &name).await,
        Chore::NewSettings => {
            let bytes = (1_000_000 + pair.below(1_000_000)).to_string();
            pair.source.set(TOPIC_RESOURCE, TOPIC, "max.message.bytes", &bytes).await;
        }
        Chore::Reassignment(side) => {
            let cluster = &side.of(pair).cluster;
            let mut nodes = cluster.nodes();
            nodes.sort_by_cached_key(|_| cluster.random.next_u64());
            Mover::new(cluster).move_everything(&nodes[1..]).await;
            Mover::new(cluster).move_everything(&nodes).await;
        }
        Chore::RollingRestart(side) => {
            for node in side.of(pair).cluster.nodes() {
                amid_writes(pair, producers).await;
                let site = side.of(pair);
                site.cluster.stop(node).await;
                site.sleep_up_to(6_000).await;
                site.cluster.heal().await;
                site.cluster.wait_for_full_isrs().await;
            }
        }
    }
}

async fn add_user(site: &Site, name: String) {
    let upsertions = vec![ScramCredentialUpsertion {
        name,
        mechanism: SCRAM_SHA_256,
        iterations: 4_096,
        salt: vec![1; 16].into(),
        salted_password: vec![2; 32].into(),
    }];
    let request = AlterUserScramCredentialsRequest { upsertions, deletions: Vec::new() };
    let response = admin(site).send(request).await.unwrap();
    assert_eq!(response.results[0].error_code, 0, "{response:?}");
}

async fn allow_reading(site: &Site, user: &str) {
    let acl = Acl {
        resource_type: ResourceType::Topic.code(),
        name: TOPIC.to_owned(),
        pattern_type: LITERAL,
        principal: format!("User:{user}"),
        host: "*".to_owned(),
        operation: Operation::Read.code(),
        permission: ALLOW,
    };
    admin(site).create_acls(&[acl]).await.unwrap();
}

/// It does not retry, so that a standby which has to arm itself again fails the test.
async fn assert_armed_after(standby: &Site, time: Duration) {
    assert_no_failover_within(standby, time).await;
    let admin = MirrorAdmin::new(standby.client.with_own_connections());
    let checked = admin.check(MIRROR, Duration::ZERO).await.unwrap();
    let status = checked.protection.automatic_failover.as_ref().unwrap();
    assert_eq!(status.state, AutomaticFailoverState::Armed, "{checked:?}");
}

/// The source dies at a random moment of the day after the last.
fn run(seed: u64, nodes: [usize; 2], days: usize) {
    run_with_producers(seed, nodes, async |pair, producers| {
        for _ in 0..days {
            for chore in chores(pair) {
                Box::pin(perform(pair, producers, chore)).await;
                assert_armed_after(&pair.standby, Duration::from_secs(3)).await;
            }
            assert_armed_after(&pair.standby, NIGHT).await;
        }
        let chores = chores(pair);
        for (_, chore) in (0..=pair.below(chores.len() as u64)).zip(chores) {
            Box::pin(perform(pair, producers, chore)).await;
        }
        pair.standby.sleep_up_to(2_000).await;
        assert_no_failover_within(&pair.standby, Duration::ZERO).await;
        lose_source(pair, seed).await;
        await_failover(pair, producers).await;
    });
}

#[test]
#[ignore = "long: more than a minute of processor time in a debug build"]
fn standby_stays_armed_through_a_day_of_housekeeping_and_then_fails_over() {
    check_seeds(seeds(1), |seed| run(seed, [1, 3], 1));
}

#[test]
#[ignore = "long: a quarter of an hour of virtual time with six nodes"]
fn standby_stays_armed_through_a_week_of_housekeeping_and_then_fails_over() {
    check_seeds(seeds(1), |seed| run(seed, [3, 3], 7));
}
