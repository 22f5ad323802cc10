//! Tests that a mirror's copy never undoes the offset of a forwarded transaction.

use protocol::control::TransactionEnd;
use protocol::ids::{ProducerEpoch, ProducerId, TimestampMs, TopicIdPartition};
use protocol::messages::OffsetCommitRequest;
use protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use protocol::transaction::TransactionGuard;

use crate::groups::mirrored::MirroredPartitions;
use crate::groups::standby::StandbyMetadata;
use crate::groups::tests::shard::{Shard, topic_id};
use crate::groups::{GroupCommand, GroupResponse};
use crate::machine::{
    CoordinatorEffect, EffectToken, Machine, RequestId, TransactionalAppend, TransactionalProducer,
};

const PRODUCER: ProducerId = ProducerId(7);
const NOW: TimestampMs = TimestampMs(1);
const FORWARDING: RunningMirror = RunningMirror { forwards: true, last_stop: TimestampMs::NONE };

#[derive(Debug)]
struct RunningMirror {
    forwards: bool,
    last_stop: TimestampMs,
}

impl StandbyMetadata for RunningMirror {
    fn is_forwarded(&self, _: TopicIdPartition) -> bool {
        self.forwards
    }
}

impl MirroredPartitions for RunningMirror {
    fn last_truncation(&self, _: TopicIdPartition) -> i32 {
        0
    }

    fn is_mirrored(&self, _: TopicIdPartition) -> bool {
        true
    }

    fn last_mirrored(&self, _: TopicIdPartition, now: TimestampMs) -> TimestampMs {
        now
    }

    fn stopped_at(&self, _: TopicIdPartition) -> TimestampMs {
        self.last_stop
    }
}

pub(super) fn commit_of(committed_offset: i64) -> OffsetCommitRequest {
    let partitions = vec![OffsetCommitRequestPartition { committed_offset, ..Default::default() }];
    let topic = OffsetCommitRequestTopic { name: "t".into(), topic_id: topic_id("t"), partitions };
    OffsetCommitRequest { group_id: "g".into(), topics: vec![topic], ..Default::default() }
}

/// Sends a copy, which must get no error, and returns the group's offset afterwards.
fn copy(shard: &mut Shard, offset: i64) -> i64 {
    let response = shard.send(GroupCommand::CopyOffsets(commit_of(offset)));
    let GroupResponse::CommitOffsets(response) = response else { panic!("{response:?}") };
    assert_eq!(response.topics[0].partitions[0].error_code, 0);
    shard.machine.offsets.of("g").next().unwrap().1.offset
}

/// A group at the copied offset 5, for which a transaction is appending the offset 10.
fn appending(mirror: RunningMirror) -> (Shard, EffectToken) {
    let mut shard = Shard::new(&[("t", 1)]);
    shard.machine.mirrored = Box::new(mirror);
    copy(&mut shard, 5);
    let guard = TransactionGuard::None;
    let producer = TransactionalProducer { id: PRODUCER, epoch: ProducerEpoch(0), guard };
    let command = GroupCommand::CommitInTransaction { request: commit_of(10), producer };
    let effect = shard.machine.handle(NOW, RequestId(2), command).pop();
    let Some(CoordinatorEffect::AppendTransactional { append, token }) = effect else {
        panic!("no append")
    };
    let TransactionalAppend::Records(_, records) = append else { panic!("a marker") };
    // A reload finds the offset as if its transaction had been committed.
    shard.log.extend(records);
    (shard, token)
}

fn after_commit(mirror: RunningMirror) -> Shard {
    let (mut shard, token) = appending(mirror);
    drop(shard.machine.on_appended(NOW, token, Ok(())));
    shard.machine.replay_marker(PRODUCER, TransactionEnd::Commit);
    shard
}

#[test]
fn copy_is_ignored_while_a_transaction_has_an_offset_pending() {
    for (end, expected) in [(TransactionEnd::Commit, 10), (TransactionEnd::Abort, 6)] {
        let (mut shard, token) = appending(FORWARDING);
        assert_eq!(copy(&mut shard, 6), 5);
        drop(shard.machine.on_appended(NOW, token, Ok(())));
        assert_eq!(copy(&mut shard, 6), 5);
        shard.machine.replay_marker(PRODUCER, end);
        assert_eq!(copy(&mut shard, 6), expected);
    }
}

#[test]
fn copy_below_a_committed_transaction_is_ignored_until_the_group_continues_at_the_source() {
    let mut shard = after_commit(FORWARDING);
    assert_eq!([9, 10, 9].map(|offset| copy(&mut shard, offset)), [10, 10, 10]);
    shard.reload();
    shard.machine.mirrored = Box::new(FORWARDING);
    assert_eq!([9, 12, 9].map(|offset| copy(&mut shard, offset)), [10, 12, 9]);
}

#[test]
fn copy_rewinds_the_group_after_a_reset_here() {
    let mut shard = after_commit(FORWARDING);
    shard.send(GroupCommand::CommitOffsets { request: commit_of(3), api_version: 10 });
    assert_eq!(copy(&mut shard, 2), 2);
}

#[test]
fn copy_rewinds_the_group_after_another_start() {
    let mut shard = after_commit(FORWARDING);
    shard.machine.mirrored = Box::new(RunningMirror { last_stop: NOW, ..FORWARDING });
    assert_eq!([12, 2].map(|offset| copy(&mut shard, offset)), [12, 2]);
}

#[test]
fn copy_rewinds_the_group_if_the_mirror_does_not_forward() {
    let mut shard = after_commit(RunningMirror { forwards: false, ..FORWARDING });
    assert_eq!(copy(&mut shard, 2), 2);
}
