//! Tests that coordinators refuse the copied offsets that were read before a stop.

use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, TimestampMs, TopicIdPartition};
use protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use protocol::messages::{AlterShareGroupOffsetsRequest, OffsetCommitRequest};

use super::shard::{Shard, code, topic_id};
use crate::groups::standby::StandbyMetadata;
use crate::groups::{GroupCommand, GroupResponse, MirroredPartitions, ShareCommand};
use crate::machine::{CoordinatorEffect, Machine, RequestId};
use crate::shares::{
    ShareKey, ShareMachine, ShareOperation, ShareResult, ShareState, ShareStateCommand,
};

const LEADER_EPOCH: i32 = 7;
const REFUSED: ErrorCode = ErrorCode::UnstableOffsetCommit;

/// What a coordinator's node knows of a partition.
#[derive(Clone, Copy, Debug)]
struct Known {
    stops: i32,
    is_mirrored: bool,
}

const MIRRORING: Known = Known { stops: 0, is_mirrored: true };
const STOPPED: Known = Known { stops: 1, is_mirrored: false };
const RESTARTED: Known = Known { stops: 1, is_mirrored: true };

/// What the coordinator knows, how many stops the mirror knew of, and the response.
const CASES: [(Known, i32, ErrorCode); 7] = [
    (MIRRORING, 0, ErrorCode::None),
    (STOPPED, 0, REFUSED),
    (RESTARTED, 0, REFUSED),
    (RESTARTED, 1, ErrorCode::None),
    // The coordinator lags behind a restart.
    (MIRRORING, 1, REFUSED),
    (STOPPED, 1, REFUSED),
    // The mirror runs on an older broker.
    (RESTARTED, -1, ErrorCode::None),
];

impl StandbyMetadata for Known {}

impl MirroredPartitions for Known {
    fn last_truncation(&self, _: TopicIdPartition) -> i32 {
        self.stops
    }

    fn is_mirrored(&self, _: TopicIdPartition) -> bool {
        self.is_mirrored
    }

    fn last_mirrored(&self, _: TopicIdPartition, now: TimestampMs) -> TimestampMs {
        now
    }

    fn leader_epoch(&self, _: TopicIdPartition) -> Option<LeaderEpoch> {
        Some(LeaderEpoch(LEADER_EPOCH))
    }
}

fn shard(known: Known) -> Shard {
    let mut shard = Shard::new(&[("t", 1)]);
    shard.machine.mirrored = Box::new(known);
    shard
}

fn commit_of(committed_offset: i64, truncation: i32) -> OffsetCommitRequest {
    let partitions =
        vec![OffsetCommitRequestPartition { committed_offset, truncation, ..Default::default() }];
    let topic = OffsetCommitRequestTopic { name: "t".into(), topic_id: topic_id("t"), partitions };
    OffsetCommitRequest { group_id: "g".into(), topics: vec![topic], ..Default::default() }
}

/// Runs an operation at a share coordinator, and completes its append.
fn apply(machine: &mut ShareMachine, operation: ShareOperation) -> ShareResult {
    let key = ShareKey { group: "g".into(), topic_id: topic_id("t"), partition: 0 };
    let now = TimestampMs(1);
    let mut effects = machine.handle(now, RequestId(1), ShareStateCommand::One(key, operation));
    if let [CoordinatorEffect::Append { token, .. }] = effects[..] {
        effects = machine.on_appended(now, token, Ok(()));
    }
    let Some(CoordinatorEffect::Reply { response, .. }) = effects.pop() else {
        panic!("no reply")
    };
    response
}

fn copy(machine: &mut ShareMachine, truncation: i32) -> ErrorCode {
    let copy =
        ShareOperation::Copy { state_epoch: -1, start_offset: 20, is_raised: false, truncation };
    apply(machine, copy).err().unwrap_or(ErrorCode::None)
}

#[test]
fn copy_replaces_a_commit_only_if_it_was_read_since_the_last_stop() {
    for (known, truncation, expected) in CASES {
        let mut shard = shard(known);
        shard.send(GroupCommand::CommitOffsets { request: commit_of(90, -1), api_version: 10 });

        let response = shard.send(GroupCommand::CopyOffsets(commit_of(20, truncation)));

        let stored = shard.machine.offsets.of("g").next().unwrap().1.offset;
        assert_eq!(stored, if expected == REFUSED { 90 } else { 20 }, "{known:?}, {truncation}");
        let GroupResponse::CommitOffsets(response) = response else { panic!("{response:?}") };
        assert_eq!(response.topics[0].partitions[0].error_code, expected.code());
    }
}

#[test]
fn outdated_copy_does_not_reset_a_share_group() {
    for (known, truncation, expected) in CASES {
        let partitions =
            vec![AlterShareGroupOffsetsRequestPartition { truncation, ..Default::default() }];
        let topic = AlterShareGroupOffsetsRequestTopic { topic_name: "t".into(), partitions };
        let request = AlterShareGroupOffsetsRequest { group_id: "g".into(), topics: vec![topic] };
        let command = GroupCommand::Share("g".into(), ShareCommand::CopyOffsets(request));

        assert_eq!(code(&shard(known).send(command)), expected, "{known:?}, {truncation}");
    }
}

#[test]
fn share_coordinator_refuses_an_outdated_copy() {
    for (known, truncation, expected) in CASES {
        let mut machine = ShareMachine::new(10).with_mirrors(Box::new(known));
        assert_eq!(copy(&mut machine, truncation), expected, "{known:?}, {truncation}");
    }
}

#[test]
fn share_coordinator_that_lags_keeps_the_progress_of_a_later_leader() {
    for (leader_epoch, expected) in [(LEADER_EPOCH, 20), (LEADER_EPOCH + 1_000, 90)] {
        let machine = &mut ShareMachine::new(10).with_mirrors(Box::new(MIRRORING));
        copy(machine, 0);
        let read = ShareOperation::Read { leader_epoch, epoch_starts: Vec::new() };
        let state = apply(machine, read).unwrap();
        apply(machine, ShareOperation::Write(ShareState { start_offset: 90, ..state })).unwrap();

        copy(machine, 0);

        assert_eq!(apply(machine, ShareOperation::Summarize).unwrap().start_offset, expected);
    }
}
