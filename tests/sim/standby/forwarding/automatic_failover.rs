//! A standby fails over by itself when its source has failed, and in no other situation.

mod housekeeping;
mod triggers;

use std::time::Duration;

use chaos_api::{Command, Endpoint};
use client::admin::Admin;
use mirror::MirroringState;
use mirror::problem::{List, Problem};
use mirror::standby::automatic_failover::AutomaticFailoverState;
use operations::admin::MirrorAdmin;
use protocol::ids::NodeId;
use protocol::messages::create_topics_request::CreatableTopic;
use tokio::time::sleep;

use super::producers::{Producers, check};
use super::{amid_writes, forward_writes, start};
use crate::harness::mirroring::clients::GROUP;
use crate::harness::mirroring::operator::{MIRROR, MIRROR_RESOURCE, Start};
use crate::harness::mirroring::pair::{self, Pair, restart};
use crate::harness::mirroring::site::{Site, TOPIC, retry};
use crate::harness::seeds::{check_seeds, seeds};
use crate::harness::simulation::{Crash, Simulation, WAIT_TIMEOUT, in_virtual_time};
use crate::harness::trace::Trace;
use crate::mirroring::drain::{join_group, leave_group};

const AFTER: Duration = Duration::from_secs(4);

/// Seeds for two single nodes, for a standby of three, and for a source of three.
const SINGLE_NODES: u64 = 4;
const LARGE_STANDBY: u64 = 3;
const LARGE_SOURCE: u64 = 5;

/// Runs a story that begins with an armed standby.
fn run(seed: u64, story: impl AsyncFnOnce(&mut Pair)) {
    pair::run_unstarted(seed, async |pair| {
        forward_writes(pair).await;
        for site in [&pair.source, &pair.standby] {
            set(site, "mirror.failover.after.ms", &AFTER.as_millis().to_string()).await;
        }
        start(&pair.standby).await;
        await_state(&pair.standby, AutomaticFailoverState::Armed, None).await;
        Box::pin(story(pair)).await;
    });
}

/// Runs a story with an armed standby that copies all topics and ACLs, while producers write
/// through it. The clusters have these numbers of nodes.
fn run_with_producers(
    seed: u64,
    [source_nodes, standby_nodes]: [usize; 2],
    story: impl AsyncFnOnce(&mut Pair, &Producers),
) {
    in_virtual_time(seed, pair::trace_level(), async |trace: &Trace| {
        let source = Box::pin(start_site(2 * seed, source_nodes, trace)).await;
        let standby = Box::pin(start_site(2 * seed + 1, standby_nodes, trace)).await;
        source.create_topic(TOPIC, 1).await;
        source.commit(0, 0).await;
        standby.create_mirror(&source).await;
        standby.start(Start::Keep).await;
        for (key, value) in [
            ("mirror.writes", "forward"),
            ("mirror.topics.include", "t.*"),
            ("mirror.acl.include", "*"),
            ("mirror.deletion.delay.ms", "86400000"),
            ("mirror.failover.after.ms", &AFTER.as_millis().to_string()),
        ] {
            set(&standby, key, value).await;
        }
        await_state(&standby, AutomaticFailoverState::Armed, None).await;
        let producers = Producers::new(seed, &standby);
        let mut pair = Pair::new(seed, source, standby, 1);
        let operator = async {
            producers.progress().await;
            Box::pin(story(&mut pair, &producers)).await;
        };
        tokio::select! {
            biased;
            () = Box::pin(operator) => {}
            () = Box::pin(producers.run()) => {}
        }
        pair.end(trace).await;
    });
}

async fn start_site(seed: u64, nodes: usize, trace: &Trace) -> Site {
    let own = [
        ("min.insync.replicas", if nodes > 1 { "2" } else { "1" }),
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:ANONYMOUS"),
    ];
    Site::new(Simulation::start(seed, nodes, &[&pair::SETTINGS[..], &own].concat(), trace).await)
}

fn admin(site: &Site) -> Admin {
    Admin::new(site.client.with_own_connections(), WAIT_TIMEOUT)
}

/// Creates a topic at the source, and waits until the standby has copied it.
async fn create_topic(pair: &Pair, topic: CreatableTopic) {
    let name = topic.name.clone();
    admin(&pair.source).create_topic(topic).await.unwrap();
    let standby = MirrorAdmin::new(pair.standby.client.with_own_connections());
    retry("the new topic", async || {
        let mut rows = standby.describe(Some(MIRROR)).await.map_err(|error| error.to_string())?;
        rows.retain(|row| row.topic == name);
        let is_copied =
            !rows.is_empty() && rows.iter().all(|row| row.is(MirroringState::Mirroring));
        if is_copied { Ok(()) } else { Err(format!("{rows:?}")) }
    })
    .await;
}

/// Waits until writes succeed on a standby that has failed over, and checks that none is lost.
async fn await_failover(pair: &Pair, producers: &Producers) {
    await_state(&pair.standby, AutomaticFailoverState::FailedOver, None).await;
    producers.progress().await;
    check(&pair.standby.records(0).await, &producers.acknowledged());
}

async fn set(site: &Site, key: &str, value: &str) {
    site.set(MIRROR_RESOURCE, MIRROR, key, value).await;
}

async fn await_state(site: &Site, state: AutomaticFailoverState, reason: Option<Problem>) {
    let admin = MirrorAdmin::new(site.client.with_own_connections());
    retry(state.name(), async || {
        let checked =
            admin.check(MIRROR, Duration::ZERO).await.map_err(|error| error.to_string())?;
        let is_reached = checked.protection.automatic_failover.as_ref().is_some_and(|status| {
            let found = match &status.reason {
                Some(Problem::SourceAlsoFailing { cause }) => Some(&**cause),
                other => other.as_ref(),
            };
            status.state == state && (reason.is_none() || found == reason.as_ref())
        });
        if is_reached { Ok(()) } else { Err(format!("{checked:?}")) }
    })
    .await;
}

async fn assert_no_failover_within(site: &Site, time: Duration) {
    sleep(time).await;
    for broker in site.brokers() {
        let image = broker.host.image();
        assert!(image.topics.by_name(TOPIC).unwrap().is_active_in(MIRROR), "it has failed over");
    }
}

async fn assert_refused(site: &Site, reason: Problem) {
    await_state(site, AutomaticFailoverState::Refused, Some(reason)).await;
    assert_no_failover_within(site, AFTER).await;
}

fn coordinator(site: &Site) -> NodeId {
    let image = site.brokers()[0].host.image();
    let states = image.topics.by_name(raft::MIRROR_STATE).unwrap();
    states.partitions.values().find_map(|partition| partition.leader).unwrap()
}

/// Kills the source, refuses connections to it, or drops all that is sent to it.
async fn lose_source(pair: &mut Pair, how: u64) {
    match how % 3 {
        0 => pair.source.cluster.crash(&pair.source.cluster.nodes(), Crash::Kill).await,
        1 => pair.standby.cluster.to_source.cut(),
        _ => {
            let from = Endpoint::Mirror(MIRROR.to_owned());
            let to = Endpoint::Source;
            let cut = Command::Cut { from, to, one_way: false, reset: false, dial: false };
            pair.standby.cluster.chaos().execute(cut).await.unwrap();
        }
    }
}

async fn restore_source(pair: &mut Pair) {
    pair.standby.cluster.chaos().execute(Command::UndoAll { timeout_ms: None }).await.unwrap();
    pair.standby.cluster.to_source.heal();
    pair.source.cluster.heal().await;
}

/// The clusters change places after each disaster, so the first standby fails over twice.
async fn three_disasters(seed: u64, pair: &mut Pair) {
    let producers = Producers::new(seed, &pair.standby);
    let operator = async {
        for round in 0..3 {
            producers.progress().await;
            await_state(&pair.standby, AutomaticFailoverState::Armed, None).await;
            amid_writes(pair, &producers).await;
            lose_source(pair, seed / 3 + round).await;
            assert_no_failover_within(&pair.standby, AFTER - Duration::from_secs(1)).await;
            let before = producers.acknowledged().len();
            for _ in 0..30 {
                producers.wake.notify_waiters();
                sleep(Duration::from_millis(100)).await;
            }
            assert!(producers.acknowledged().len() > before, "writes still wait 2 s later");
            await_state(&pair.standby, AutomaticFailoverState::FailedOver, None).await;
            producers.progress().await;
            check(&pair.standby.records(0).await, &producers.acknowledged());
            restore_source(pair).await;
            std::mem::swap(&mut pair.source, &mut pair.standby);
            // The producers move first, or they would count as direct writers.
            producers.hold().await;
            start(&pair.standby).await;
            producers.move_to(&pair.standby);
        }
    };
    tokio::select! {
        biased;
        () = Box::pin(operator) => {}
        () = Box::pin(producers.run()) => {}
    }
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn writes_resume_in_time_after_each_disaster_and_none_is_lost() {
    // The first seed would have six nodes.
    check_seeds(seeds(3).map(|seed| seed + 1), |seed| {
        run(seed, async |pair| Box::pin(three_disasters(seed, pair)).await);
    });
}

#[test]
#[ignore = "long: each seed has four nodes"]
fn failover_outlasts_the_loss_of_the_controller_or_the_coordinator_during_the_silence() {
    check_seeds(seeds(4), |seed| {
        run(LARGE_STANDBY + 15 * seed, async |pair| {
            lose_source(pair, seed).await;
            pair.standby.sleep_up_to(4_000).await;
            let node = match seed % 2 {
                0 => coordinator(&pair.standby),
                _ => pair.standby.brokers()[0].host.quorum_leader().unwrap(),
            };
            pair.standby.cluster.crash(&[node], Crash::Kill).await;
            await_state(&pair.standby, AutomaticFailoverState::FailedOver, None).await;
            pair.row("STOPPED", |row| row.state == "STOPPED").await;
        });
    });
}

#[test]
#[ignore = "long: a minute of virtual time with four nodes"]
fn idle_standby_stays_through_its_own_faults_and_while_it_has_no_quorum() {
    check_seeds(seeds(3), |seed| {
        run(LARGE_STANDBY + 15 * seed, async |pair| {
            let nodes = pair.standby.cluster.nodes();
            for node in &nodes {
                pair.standby.cluster.isolate(*node);
                assert_no_failover_within(&pair.standby, 2 * AFTER).await;
                pair.standby.cluster.heal().await;
                pair.standby.cluster.wait_for_full_isrs().await;
            }
            await_state(&pair.standby, AutomaticFailoverState::Armed, None).await;
            nodes.iter().for_each(|node| pair.standby.cluster.isolate(*node));
            pair.standby.cluster.to_source.cut();
            sleep(3 * AFTER).await;
            pair.standby.cluster.heal().await;
            sleep(Duration::from_secs(1)).await;
            pair.standby.cluster.to_source.heal();
            assert_no_failover_within(&pair.standby, 2 * AFTER).await;
        });
    });
}

#[test]
#[ignore = "long: minutes of virtual time with four nodes"]
fn idle_source_that_dies_broker_by_broker_causes_a_failover_only_with_the_last() {
    check_seeds(seeds(3), |seed| {
        run(LARGE_SOURCE + 15 * seed, async |pair| {
            let mut nodes = pair.source.cluster.nodes();
            nodes.rotate_left(usize::try_from(seed % 3).unwrap());
            for node in &nodes[..2] {
                pair.source.cluster.crash(&[*node], Crash::Kill).await;
                assert_no_failover_within(&pair.standby, Duration::from_secs(70)).await;
            }
            pair.source.cluster.crash(&nodes[2..], Crash::Kill).await;
            await_state(&pair.standby, AutomaticFailoverState::FailedOver, None).await;
        });
    });
}

#[test]
#[ignore = "long: it waits through several silences and checks"]
fn restart_pause_disarming_and_new_address_each_need_the_source_to_be_seen_again() {
    run(SINGLE_NODES, async |pair| {
        for interruption in ["restart", "pause", "disarm", "address"] {
            pair.standby.cluster.to_source.cut();
            let standby = &mut pair.standby;
            match interruption {
                "restart" => restart(standby, Crash::Kill).await,
                "pause" => {
                    standby.pause().await;
                    sleep(2 * AFTER).await;
                    await_state(
                        standby,
                        AutomaticFailoverState::NotArmed,
                        Some(Problem::TopicsPaused),
                    )
                    .await;
                    standby.resume().await;
                }
                "disarm" => {
                    set(standby, "mirror.failover.disarmed", "true").await;
                    sleep(2 * AFTER).await;
                    await_state(standby, AutomaticFailoverState::Disarmed, None).await;
                    set(standby, "mirror.failover.disarmed", "false").await;
                }
                _ => set(standby, "bootstrap.servers", "mistyped:1").await,
            }
            assert_refused(standby, Problem::SourceNotSeenWorking).await;
            standby.cluster.to_source.heal();
            set(standby, "bootstrap.servers", &pair.source.bootstrap.join(",")).await;
            await_state(standby, AutomaticFailoverState::Armed, None).await;
        }
    });
}

#[test]
#[ignore = "long: it waits through several silences and checks"]
fn clients_at_the_source_leave_the_decision_to_a_person() {
    run(SINGLE_NODES, async |pair| {
        let members = Problem::MembersAtSource { groups: List::complete([GROUP.to_owned()]) };
        let member = join_group(&pair.source, GROUP, "consumer").await;
        await_state(&pair.standby, AutomaticFailoverState::NotArmed, Some(members.clone())).await;
        pair.standby.cluster.to_source.cut();
        assert_refused(&pair.standby, members).await;
        leave_group(&pair.source, GROUP, member).await;
        pair.standby.cluster.to_source.heal();
        await_state(&pair.standby, AutomaticFailoverState::Armed, None).await;
        pair.write(1).await;
        pair.converge().await;
        pair.standby.cluster.to_source.cut();
        assert_refused(&pair.standby, Problem::RecentDirectWriters).await;
        pair.standby.stop().await;
        await_state(&pair.standby, AutomaticFailoverState::NotArmed, Some(Problem::NothingCopied))
            .await;
    });
}

#[test]
#[ignore = "long: it waits through several silences and checks"]
fn rebalancing_group_without_offsets_in_the_mirror_does_not_prevent_a_failover() {
    run(SINGLE_NODES, async |pair| {
        set(&pair.standby, "mirror.groups.include", "other").await;
        join_group(&pair.source, "other", "consumer").await;
        await_state(&pair.standby, AutomaticFailoverState::Armed, Some(Problem::MembersUnknown))
            .await;
        pair.standby.cluster.to_source.cut();
        await_state(&pair.standby, AutomaticFailoverState::FailedOver, None).await;
    });
}

#[test]
#[ignore = "long: it waits through several silences and checks"]
fn direct_writer_still_counts_after_the_leader_has_forgotten_it() {
    run(SINGLE_NODES, async |pair| {
        pair.write(1).await;
        await_state(
            &pair.standby,
            AutomaticFailoverState::NotArmed,
            Some(Problem::RecentDirectWriters),
        )
        .await;
        pair.standby.cluster.kill_replicas(NodeId(1)).await;
        pair.row("a new count", |row| {
            row.forwarding.direct_records == 0 && row.forwarding.observed_ms > 10_000
        })
        .await;
        pair.standby.cluster.to_source.cut();
        assert_refused(&pair.standby, Problem::RecentDirectWriters).await;
    });
}
