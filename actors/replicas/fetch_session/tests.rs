//! Tests of the client side of a session: full and incremental requests, removed and paused
//! partitions.

use protocol::ids::{PartitionIndex, TopicId};
use uuid::Uuid;

use super::*;

const LIMITS: FetchLimits = FetchLimits {
    wait_max_ms: 500,
    min_bytes: 1,
    response_max_bytes: 100,
    partition_max_bytes: 10,
};

fn id(topic: u128, partition: i32) -> TopicIdPartition {
    TopicIdPartition {
        topic_id: TopicId(Uuid::from_u128(topic)),
        partition: PartitionIndex(partition),
    }
}

fn at(offset: i64) -> FetchPosition {
    FetchPosition {
        topic: TopicName::from("t"),
        leader_epoch: LeaderEpoch(1),
        offset: Offset(offset),
        last_fetched_epoch: LeaderEpoch(0),
        log_start: Offset(0),
        compare_from: Offset::NONE,
        mirror_leader_epoch: LeaderEpoch::NONE,
    }
}

fn requested(request: &FetchRequest) -> Vec<(i32, i64)> {
    let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|partition| (partition.partition, partition.fetch_offset)).collect()
}

#[test]
fn incremental_request_lists_only_changed_partitions() {
    let mut session = FetchSession::default();
    session.set(id(1, 0), at(0));
    session.set(id(1, 1), at(0));
    let full = session.next_request(LIMITS);
    assert_eq!((full.session_id, full.session_epoch), (0, 0));
    assert_eq!(requested(&full), [(0, 0), (1, 0)]);
    session.on_response(7);
    session.set(id(1, 1), at(5));
    let next = session.next_request(LIMITS);
    assert_eq!((next.session_id, next.session_epoch), (7, 1));
    assert_eq!(requested(&next), [(1, 5)]);
    session.on_response(7);
    assert_eq!(requested(&session.next_request(LIMITS)), []);
}

#[test]
fn removed_and_held_partitions_are_sent_as_forgotten() {
    let mut session = FetchSession::default();
    session.set(id(1, 0), at(0));
    session.set(id(2, 1), at(0));
    session.next_request(LIMITS);
    session.on_response(7);
    session.remove(id(1, 0));
    session.hold(id(2, 1));
    assert!(session.is_idle() && session.must_forget() && !session.is_empty());
    let next = session.next_request(LIMITS);
    let forgotten: Vec<&[i32]> =
        next.forgotten_topics_data.iter().map(|topic| &topic.partitions[..]).collect();
    assert_eq!(forgotten, [&[0][..], &[1][..]]);
    assert!(!session.must_forget());
    session.on_response(7);
    session.release(id(2, 1));
    assert_eq!(requested(&session.next_request(LIMITS)), [(1, 0)]);
}

#[test]
fn requests_stay_full_when_the_broker_creates_no_session() {
    let mut session = FetchSession::default();
    session.set(id(1, 0), at(0));
    session.next_request(LIMITS);
    session.on_response(0);
    let again = session.next_request(LIMITS);
    assert_eq!((again.session_id, again.session_epoch), (0, 0));
    assert_eq!(requested(&again), [(0, 0)]);
}

#[test]
fn session_reset_closes_the_previous_session() {
    let mut session = FetchSession::default();
    session.set(id(1, 0), at(0));
    session.next_request(LIMITS);
    session.on_response(7);
    session.next_request(LIMITS);
    session.restart();
    let full = session.next_request(LIMITS);
    assert_eq!((full.session_id, full.session_epoch), (7, 0));
    assert_eq!(requested(&full), [(0, 0)]);
    session.on_response(8);
    assert_eq!(session.next_request(LIMITS).session_id, 8);
}

#[test]
fn partitions_take_turns_if_the_broker_grants_no_session() {
    let mut session = FetchSession::default();
    (0..3).for_each(|partition| session.set(id(1, partition), at(0)));
    session.next_request(LIMITS);
    session.on_response(0);
    session.mark_served(id(1, 1));
    assert_eq!(requested(&session.next_request(LIMITS)), [(2, 0), (0, 0), (1, 0)]);
}
