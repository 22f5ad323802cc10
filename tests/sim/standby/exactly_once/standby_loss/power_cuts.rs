//! Power cuts of a forwarding standby in which chosen logs lose chosen tails.

use protocol::control::TransactionEnd::{Abort, Commit};
use protocol::ids::{NodeId, TopicPartition};
use raft::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use tokio::time::sleep;

use super::cases::{ID, SETTLING, commit_in_transaction, input, is_blocked, position, run, write};
use crate::harness::mirroring::clients::GROUP;
use crate::harness::mirroring::connection::Producer;
use crate::harness::mirroring::pair::restart;
use crate::harness::mirroring::site::TOPIC;
use crate::harness::simulation::{Crash, Snapshot};
use crate::standby::exactly_once::clusters::{self, COPIES, Clusters, reader};
use crate::standby::exactly_once::instance::is_fencing;
use crate::standby::exactly_once::window::Window;

const NODE: NodeId = NodeId(1);

const SEED_WITH_THREE_NODES: u64 = 4;

fn snapshot(clusters: &Clusters) -> Snapshot {
    clusters.pair.standby.cluster.snapshot(NODE)
}

/// The logs in `remains` lose all that was written after that snapshot, and the others nothing.
async fn cut_power(clusters: &mut Clusters, remains: Snapshot) {
    let remains = remains.completed_from(snapshot(clusters));
    let cluster = &mut clusters.pair.standby.cluster;
    cluster.crash(&[NODE], Crash::PowerCut).await;
    cluster.restore(&remains);
    cluster.heal().await;
}

#[test]
fn group_waits_for_the_offsets_of_the_source_after_a_power_cut() {
    run(async |clusters, _| {
        let mut producer = clusters.producer(ID).await;
        commit_in_transaction(&mut producer, 1).await;
        let remains = snapshot(clusters);
        commit_in_transaction(&mut producer, 5).await;
        clusters.pair.standby.cluster.to_source.cut();
        cut_power(clusters, remains).await;
        assert!(is_blocked(position(&clusters.pair.standby)).await);
        clusters.pair.standby.cluster.to_source.heal();
        assert_eq!(position(&clusters.pair.standby).await, 5);
    });
}

#[test]
fn stop_ends_the_waits_that_follow_a_power_cut() {
    run(async |clusters, client| {
        commit_in_transaction(&mut clusters.producer(ID).await, 1).await;
        clusters.pair.standby.cluster.to_source.cut();
        cut_power(clusters, snapshot(clusters)).await;
        assert!(is_blocked(client.end_offset(&input())).await);
        clusters.fail_over().await;
        assert_eq!(position(&clusters.pair.standby).await, 1);
        assert_eq!(client.end_offset(&input()).await, client.log(&input()).await.log_end().0);
    });
}

#[test]
fn consumers_wait_until_a_log_has_its_lost_tail_again() {
    run(async |clusters, client| {
        let remains = snapshot(clusters);
        let output = TopicPartition::new(COPIES, 1);
        commit_in_transaction(&mut clusters.producer(ID).await, 1).await;
        let end = client.end_offset(&output).await;
        client.reset(&output, end).await;
        let hold = clusters.hold(Window::LaggingPartition);
        cut_power(clusters, remains).await;
        hold.reached().await;
        assert!(is_blocked(reader(&clusters.pair.standby).fetch(&output, end)).await);
        // The next start finds no sign of the power cut.
        restart(&mut clusters.pair.standby, Crash::Kill).await;
        let standby = &clusters.pair.standby;
        assert!(is_blocked(reader(standby).end_offset(&output)).await);
        assert!(is_blocked(reader(standby).stable_offset(GROUP, &output)).await);
        drop(hold);
        assert_eq!(client.stable_offset(GROUP, &output).await, end);
        assert_eq!(client.end_offset(&output).await, end);
    });
}

#[test]
fn log_shows_its_end_after_a_mere_restart_although_the_source_is_down() {
    run(async |clusters, client| {
        let end = client.end_offset(&input()).await;
        clusters.pair.standby.cluster.to_source.cut();
        restart(&mut clusters.pair.standby, Crash::Kill).await;
        assert_eq!(client.end_offset(&input()).await, end);
    });
}

#[test]
fn follower_that_has_caught_up_after_a_power_cut_shows_its_end_without_the_source() {
    clusters::run(SEED_WITH_THREE_NODES, async |clusters| {
        let standby = &mut clusters.pair.standby;
        let end = reader(standby).end_offset(&input()).await;
        let (leader, _) = standby.leader(0).await;
        for follower in standby.cluster.nodes().into_iter().filter(|node| *node != leader) {
            standby.cluster.crash(&[follower], Crash::PowerCut).await;
            standby.cluster.heal().await;
            sleep(SETTLING * 4).await;
            standby.cluster.wait_for_full_isrs().await;
        }
        standby.cluster.to_source.cut();
        standby.cluster.stop(leader).await;
        assert_eq!(reader(standby).end_offset(&input()).await, end);
    });
}

#[test]
fn follower_hides_its_end_if_its_leader_has_lost_power_too() {
    clusters::run(SEED_WITH_THREE_NODES, async |clusters| {
        let standby = &mut clusters.pair.standby;
        standby.cluster.to_source.cut();
        restart(standby, Crash::PowerCut).await;
        sleep(SETTLING * 4).await;
        standby.cluster.wait_for_full_isrs().await;
        let (leader, _) = standby.leader(0).await;
        standby.cluster.stop(leader).await;
        assert_ne!(standby.leader(0).await.0, leader);
        assert!(is_blocked(reader(standby).end_offset(&input())).await);
    });
}

#[test]
fn committed_offsets_count_whichever_coordinator_loses_the_end_of_their_transaction() {
    for intact in [None, Some(CONSUMER_OFFSETS), Some(TRANSACTION_STATE)] {
        run(async |clusters, _| {
            let mut producer = clusters.producer(ID).await;
            write(&mut producer, 5).await;
            let remains = intact.into_iter().fold(snapshot(clusters), Snapshot::without_topics);
            producer.end(Commit).await.unwrap();
            sleep(SETTLING).await;
            cut_power(clusters, remains).await;
            assert_eq!(position(&clusters.pair.standby).await, 5, "with {intact:?} intact");
        });
    }
}

#[test]
fn transaction_whose_start_is_lost_fences_its_producer_and_blocks_no_group() {
    run(async |clusters, _| {
        let mut producer = clusters.producer(ID).await;
        commit_in_transaction(&mut producer, 1).await;
        let remains = snapshot(clusters).without_topics(CONSUMER_OFFSETS);
        write(&mut producer, 5).await;
        cut_power(clusters, remains).await;
        assert!(producer.end(Commit).await.is_err_and(is_fencing));
        assert_eq!(position(&clusters.pair.standby).await, 1);
    });
}

#[test]
fn later_commit_does_not_revive_offsets_whose_abort_marker_is_lost() {
    run(async |clusters, mut client| {
        client.transaction_timeout *= 10;
        let mut producer = Producer::start(client).await;
        commit_in_transaction(&mut producer, 1).await;
        write(&mut producer, 5).await;
        let remains = snapshot(clusters).without_topics(TRANSACTION_STATE);
        producer.end(Abort).await.unwrap();
        producer.send_offsets(None, &[(TopicPartition::new(TOPIC, 1), 7)]).await.unwrap();
        cut_power(clusters, remains).await;
        producer.end(Commit).await.unwrap();
        assert_eq!(position(&clusters.pair.standby).await, 1);
    });
}

/// Resets the group, and then loses all that was not synced since just before the reset.
async fn reset_and_cut_power(clusters: &mut Clusters, offset: i64) {
    let standby = &mut clusters.pair.standby;
    // A clean stop syncs every log.
    standby.cluster.stop(NODE).await;
    standby.cluster.heal().await;
    standby.commit(0, offset).await;
    standby.cluster.disk(NODE).crash();
    standby.cluster.crash(&[NODE], Crash::PowerCut).await;
    standby.cluster.heal().await;
}

#[test]
fn power_cut_does_not_undo_the_reset_of_a_transactional_group() {
    run(async |clusters, _| {
        commit_in_transaction(&mut clusters.producer(ID).await, 9).await;
        reset_and_cut_power(clusters, 2).await;
        assert_eq!(position(&clusters.pair.standby).await, 2);
    });
}

#[test]
fn power_cut_does_not_undo_a_reset_that_replaces_a_pending_offset() {
    run(async |clusters, mut client| {
        client.transaction_timeout *= 10;
        let mut producer = Producer::start(client).await;
        write(&mut producer, 9).await;
        reset_and_cut_power(clusters, 2).await;
        producer.end(Commit).await.unwrap();
        assert_eq!(position(&clusters.pair.standby).await, 2);
    });
}
