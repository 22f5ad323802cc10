//! Tests that the time for which a source has lacked an offset never changes any other offset.

use protocol::ids::TimestampMs;
use protocol::messages::OffsetCommitRequest;
use protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use protocol::offset_origin::MISSING_FOR_GOOD;

use super::shard::{Shard, topic_id};
use crate::groups::GroupCommand;
use crate::machine::{Machine, RequestId};

const COPIED: i64 = 5;

fn commit_of(committed_offset: i64) -> OffsetCommitRequest {
    let partitions = vec![OffsetCommitRequestPartition { committed_offset, ..Default::default() }];
    let topic = OffsetCommitRequestTopic { name: "t".into(), topic_id: topic_id("t"), partitions };
    OffsetCommitRequest { group_id: "g".into(), topics: vec![topic], ..Default::default() }
}

fn shard_with_a_copy() -> Shard {
    let mut shard = Shard::new(&[("t", 1)]);
    shard.send(GroupCommand::CopyOffsets(commit_of(COPIED)));
    shard
}

/// Reports the copied offset as missing, and returns whether the coordinator wrote anything.
fn report_missing(shard: &mut Shard) -> bool {
    let before = shard.log.clone();
    let request = OffsetCommitRequest { missing_ms: 1_000, ..commit_of(COPIED) };
    shard.send(GroupCommand::CopyOffsets(request));
    shard.log != before
}

fn later_changes() -> [GroupCommand; 3] {
    [
        GroupCommand::CommitOffsets { request: commit_of(COPIED), api_version: 10 },
        GroupCommand::CopyOffsets(commit_of(COPIED + 1)),
        GroupCommand::DeleteGroup { group_id: "g".into() },
    ]
}

#[test]
fn missing_time_is_stored_only_with_the_copy_that_it_was_counted_for() {
    assert!(report_missing(&mut shard_with_a_copy()));
    for change in later_changes() {
        let mut shard = shard_with_a_copy();
        shard.send(change);
        assert!(!report_missing(&mut shard));
    }
}

#[test]
fn missing_time_does_not_undo_a_change_that_is_being_appended() {
    for change in later_changes() {
        let mut shard = shard_with_a_copy();
        drop(shard.machine.handle(TimestampMs(1), RequestId(2), change));
        assert!(!report_missing(&mut shard));
    }
}

#[test]
fn late_drain_removes_no_offset_in_a_writable_partition() {
    let mut shard = Shard::new(&[("t", 1)]);
    shard.send(GroupCommand::CommitOffsets { request: commit_of(COPIED), api_version: 10 });
    let before = shard.log.clone();
    let request = OffsetCommitRequest { missing_ms: MISSING_FOR_GOOD, ..commit_of(-1) };
    shard.send(GroupCommand::CopyOffsets(request));
    assert_eq!(shard.log, before);
}
