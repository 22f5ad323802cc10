//! The state of share groups: its initialization and deletion, also when calls get lost.

use protocol::messages::{InitializeShareGroupStateRequest as Call, ShareGroupHeartbeatRequest};

use super::shard::{Shard, client, code, topic_id};
use crate::groups::*;
use crate::shares::{START_AT_BEGINNING, START_BY_SETTING};

pub(super) fn heartbeat(member_epoch: i32) -> GroupCommand {
    let request = ShareGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "a".into(),
        member_epoch,
        rack_id: None,
        subscribed_topic_names: Some(vec!["t".into()]),
    };
    GroupCommand::Share("g".into(), ShareCommand::Heartbeat(request, client()))
}

/// The outcome of a heartbeat that joins the group.
#[derive(Debug, PartialEq)]
struct Joined {
    assigned: Vec<i32>,
    /// The call that the handler would make to the share coordinators.
    call: Option<Call>,
}

fn join(shard: &mut Shard) -> Joined {
    let GroupResponse::ShareHeartbeat(response, call) = shard.send(heartbeat(0)) else {
        panic!("refused")
    };
    let topics = response.assignment.unwrap().topic_partitions;
    Joined { assigned: topics.into_iter().flat_map(|topic| topic.partitions).collect(), call }
}

/// Reports that a call has initialized these partitions.
fn confirm(shard: &mut Shard, call: Option<Call>, partitions: &[i32]) {
    let confirmed = partitions.iter().map(|index| (topic_id("t"), *index)).collect();
    shard.send(GroupCommand::Share(
        "g".into(),
        ShareCommand::Initialized(call.unwrap(), confirmed),
    ));
}

#[test]
fn partitions_are_assigned_only_once_their_state_is_initialized() {
    let mut shard = Shard::new(&[("t", 2)]);
    let unconfirmed = join(&mut shard).call;
    assert_eq!(join(&mut shard), Joined { assigned: vec![], call: None });
    shard.now += 30_000;
    assert_eq!(join(&mut shard).call, unconfirmed);
    confirm(&mut shard, unconfirmed, &[1]);
    shard.reload();
    let Joined { assigned, call } = join(&mut shard);
    assert_eq!(assigned, [1]);
    confirm(&mut shard, call, &[0]);
    assert_eq!(join(&mut shard), Joined { assigned: vec![0, 1], call: None });

    // The topic is deleted and returns with the same id, as a mirror topic can.
    let topics = shard.machine.topics_with_offsets();
    let until = TimestampMs(shard.now);
    shard.send(GroupCommand::TopicsDeleted { topics, until });
    let Joined { assigned, call } = join(&mut shard);
    assert!(assigned.is_empty());
    assert_eq!(call.unwrap().topics[0].partitions.len(), 2);
}

#[test]
fn auto_offset_reset_applies_to_a_new_topic_but_not_to_added_partitions() {
    let starts = |call: &Option<Call>| {
        let partitions = &call.as_ref().unwrap().topics[0].partitions;
        partitions.iter().map(|data| (data.partition, data.start_offset)).collect::<Vec<_>>()
    };
    let mut shard = Shard::new(&[("t", 1)]);
    assert_eq!(starts(&join(&mut shard).call), [(0, START_BY_SETTING)]);
    shard.set_topic("t", 2);
    shard.now += 30_000;
    let repeated = join(&mut shard).call;
    assert_eq!(starts(&repeated), [(0, START_BY_SETTING), (1, START_AT_BEGINNING)]);
    confirm(&mut shard, repeated, &[0]);
    shard.reload();
    assert_eq!(starts(&join(&mut shard).call), [(1, START_AT_BEGINNING)]);
}

#[test]
fn share_group_never_expires_and_is_deleted_only_after_its_state() {
    let mut shard = Shard::new(&[("t", 2)]);
    join(&mut shard);
    assert_eq!(code(&shard.delete()), ErrorCode::NonEmptyGroup);
    shard.send(heartbeat(-1));
    shard.machine.on_timer(TimestampMs(i64::MAX), GroupTimer::Expiry);
    for _ in 0..2 {
        assert!(matches!(shard.delete(), GroupResponse::DeleteShareState(_)));
        shard.reload();
    }
    shard.send(GroupCommand::Share("g".into(), ShareCommand::Deleted(vec![topic_id("t")])));
    assert_eq!(shard.delete(), GroupResponse::DeleteGroup(ErrorCode::None));
    assert_eq!(shard.log, []);
}

#[test]
fn share_group_and_committed_offsets_exclude_each_other() {
    let mut shard = Shard::new(&[("t", 1)]);
    join(&mut shard);
    assert_eq!(shard.commit("", -1, 0), ErrorCode::GroupIdNotFound);
    shard.send(GroupCommand::DeleteAll);
    assert_eq!(code(&shard.send(heartbeat(2))), ErrorCode::UnknownMemberId);
    assert_eq!(shard.commit("", -1, 0), ErrorCode::None);
    assert_eq!(code(&shard.send(heartbeat(0))), ErrorCode::GroupIdNotFound);
}
