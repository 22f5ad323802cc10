//! Tests what the seal and the swap of a failback mean for consumer groups and share groups.

use protocol::commit_metadata::CommitMove;
use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, TimestampMs, TopicId, TopicIdPartition};
use protocol::messages::OffsetCommitRequest;
use protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use protocol::offset_change::{OffsetChange, SwappedOffset};
use protocol::offset_origin::{OffsetAuthor, OffsetOrigin};

use super::copied_offsets::commit_of;
use crate::groups::mirrored::MirroredPartitions;
use crate::groups::standby::StandbyMetadata;
use crate::groups::tests::shard::{Shard, topic_id};
use crate::groups::{GroupCommand, GroupResponse};
use crate::machine::{CoordinatorEffect, Machine, RequestId};
use crate::shares::{
    EpochStart, ShareKey, ShareMachine, ShareOperation, ShareResult, ShareState,
    ShareStateCommand, StateBatch,
};

const RETRY: GroupResponse = GroupResponse::Failed(ErrorCode::CoordinatorLoadInProgress);

/// A failback of the topic `t`, whose logs diverge at offset 10.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Failback {
    Sealed,
    /// The swap has moved every group by this distance.
    Swapped(i64),
}

impl StandbyMetadata for Failback {}

impl MirroredPartitions for Failback {
    fn is_closed(&self, id: TopicId) -> bool {
        *self == Failback::Sealed && id.0 == topic_id("t")
    }

    fn last_truncation(&self, id: TopicIdPartition) -> i32 {
        self.is_mirrored(id).into()
    }

    fn change_after(
        &self,
        _: TopicIdPartition,
        number: i32,
        _: &str,
        offset: i64,
    ) -> Option<OffsetChange> {
        let Failback::Swapped(shift) = self else { return None };
        let 0 = number else { return None };
        let offset = offset + shift;
        Some(OffsetChange {
            truncation: 1,
            offset,
            leader_epoch: Some(LeaderEpoch::NONE),
            equal_end: 10,
            moved: CommitMove::SameRecord,
            swapped: Some(SwappedOffset { offset, leader_epoch: LeaderEpoch(9) }),
        })
    }

    fn is_mirrored(&self, _: TopicIdPartition) -> bool {
        *self != Failback::Sealed
    }

    fn last_mirrored(&self, _: TopicIdPartition, now: TimestampMs) -> TimestampMs {
        now
    }
}

fn commit(shard: &mut Shard, offset: i64) -> GroupResponse {
    shard.send(GroupCommand::CommitOffsets { request: commit_of(offset), api_version: 10 })
}

fn group_at_20(failback: Failback) -> Shard {
    let mut shard = Shard::new(&[("t", 1), ("u", 1)]);
    commit(&mut shard, 20);
    shard.machine.mirrored = Box::new(failback);
    shard
}

/// The group's offset, its author, and the last copied offset.
fn stored(shard: &mut Shard) -> (i64, OffsetAuthor, i64) {
    let response =
        shard.send(GroupCommand::FetchOffsets(OffsetFetchRequestGroup::all_offsets("g")));
    let GroupResponse::FetchOffsets(fetched) = response else { panic!("{response:?}") };
    let partition = &fetched.offsets.topics[0].partitions[0];
    let origin = OffsetOrigin::decode(&partition.origin);
    (partition.committed_offset, origin.author, origin.copied_offset)
}

#[test]
fn seal_refuses_only_the_commits_and_fetches_that_name_its_topic() {
    let mut shard = group_at_20(Failback::Sealed);
    assert_eq!(commit(&mut shard, 21), RETRY);
    let is_refused = |name: &str| {
        let topics = Some(vec![OffsetFetchRequestTopics {
            name: name.to_owned(),
            topic_id: topic_id(name),
            partition_indexes: vec![0],
        }]);
        let request =
            OffsetFetchRequestGroup { group_id: "g".into(), topics, ..Default::default() };
        shard.send(GroupCommand::FetchStableOffsets(request)) == RETRY
    };
    assert_eq!(["t", "u"].map(is_refused), [true, false]);
    assert_eq!(stored(&mut shard), (20, OffsetAuthor::Client, -1));
}

#[test]
fn fetch_of_many_groups_leaves_out_only_the_one_that_names_a_sealed_topic() {
    let mut shard = group_at_20(Failback::Sealed);
    let topics = Some(vec![OffsetFetchRequestTopics {
        name: "t".to_owned(),
        topic_id: topic_id("t"),
        partition_indexes: vec![0],
    }]);
    let groups = vec![
        OffsetFetchRequestGroup::all_offsets("unknown"),
        OffsetFetchRequestGroup { group_id: "consumer".into(), topics, ..Default::default() },
        OffsetFetchRequestGroup::all_offsets("g"),
    ];

    let response = shard.send(GroupCommand::FetchMany { groups, requires_stable: true });

    let GroupResponse::FetchMany(results) = response else { panic!("{response:?}") };
    let [Some(unknown), None, Some(known)] = &results[..] else { panic!("{results:?}") };
    assert_eq!(unknown.offsets.topics, []);
    assert_eq!(known.offsets.topics[0].partitions[0].committed_offset, 20);
}

#[test]
fn fetch_of_all_offsets_waits_for_a_commit_that_was_accepted_before_the_seal() {
    let mut shard = Shard::new(&[("t", 1)]);
    let now = TimestampMs(1);
    let command = GroupCommand::CommitOffsets { request: commit_of(20), api_version: 10 };
    let effect = shard.machine.handle(now, RequestId(2), command).pop();
    let Some(CoordinatorEffect::Append { token, .. }) = effect else { panic!("no append") };
    shard.machine.mirrored = Box::new(Failback::Sealed);
    let fetch = GroupCommand::FetchOffsets(OffsetFetchRequestGroup::all_offsets("g"));
    assert_eq!(shard.send(fetch), RETRY);
    drop(shard.machine.on_appended(now, token, Ok(())));
    assert_eq!(stored(&mut shard).0, 20);
}

#[test]
fn swapped_offset_counts_as_a_copy_and_later_commits_are_not_translated() {
    let mut shard = group_at_20(Failback::Swapped(5));
    assert_eq!(stored(&mut shard), (25, OffsetAuthor::Mirror, 25));
    commit(&mut shard, 26);
    assert_eq!(stored(&mut shard), (26, OffsetAuthor::Client, 25));
}

#[test]
fn swapped_offset_that_is_stored_again_for_its_expiry_is_translated_once() {
    let mut shard = group_at_20(Failback::Swapped(5));
    shard.send(GroupCommand::CopyOffsets(OffsetCommitRequest { missing_ms: 7, ..commit_of(25) }));
    shard.reload();
    shard.machine.mirrored = Box::new(Failback::Swapped(5));
    assert_eq!(shard.machine.offsets.of("g").next().unwrap().1.origin.missing_ms, 7);
    assert_eq!(stored(&mut shard), (25, OffsetAuthor::Mirror, 25));
}

fn run(machine: &mut ShareMachine, operation: ShareOperation) -> ShareResult {
    let key = ShareKey { group: "g".into(), topic_id: topic_id("t"), partition: 0 };
    let now = TimestampMs(1);
    let mut effect =
        machine.handle(now, RequestId(1), ShareStateCommand::One(key, operation)).pop();
    if let Some(CoordinatorEffect::Append { token, .. }) = effect {
        effect = machine.on_appended(now, token, Ok(())).pop();
    }
    let Some(CoordinatorEffect::Reply { response, .. }) = effect else { panic!("no reply") };
    response
}

/// A share group that has finished the offsets below 20, and 30 to 32, in leader epoch 1.
fn share_group_at_20(failback: Failback) -> (ShareMachine, ShareState) {
    let mut machine = ShareMachine::new(10);
    run(&mut machine, ShareOperation::Initialize { state_epoch: 1, start_offset: 20 }).unwrap();
    let read = ShareOperation::Read { leader_epoch: 1, epoch_starts: Vec::new() };
    let mut state = run(&mut machine, read).unwrap();
    state.batches = vec![StateBatch {
        first_offset: 30,
        last_offset: 32,
        delivery_state: 2,
        delivery_count: 1,
    }];
    run(&mut machine, ShareOperation::Write(state.clone())).unwrap();
    (machine.with_mirrors(Box::new(failback)), state)
}

#[test]
fn sealed_share_state_can_be_described_but_neither_loaded_nor_changed() {
    let (mut machine, state) = share_group_at_20(Failback::Sealed);
    for operation in [
        ShareOperation::Read { leader_epoch: 9, epoch_starts: Vec::new() },
        ShareOperation::Write(state),
        ShareOperation::Initialize { state_epoch: -1, start_offset: 3 },
    ] {
        assert_eq!(run(&mut machine, operation), Err(ErrorCode::CoordinatorLoadInProgress));
    }
    assert_eq!(run(&mut machine, ShareOperation::Summarize).unwrap().start_offset, 20);
}

#[test]
fn swap_moves_a_share_group_forgets_its_shifted_records_and_fences_the_old_leader() {
    for shift in [-15, -5, 0, 5] {
        let (mut machine, old) = share_group_at_20(Failback::Swapped(shift));
        assert_eq!(
            run(&mut machine, ShareOperation::Write(old)),
            Err(ErrorCode::FencedLeaderEpoch)
        );
        let epoch_starts = vec![EpochStart { epoch: 2, start_offset: 10 }];
        run(&mut machine, ShareOperation::Read { leader_epoch: 9, epoch_starts }).unwrap();
        let state = run(&mut machine, ShareOperation::Summarize).unwrap();
        assert_eq!((state.start_offset, state.batches.len()), (20 + shift, 0));
        let copy = OffsetOrigin::of_copy(20 + shift, TimestampMs::NONE);
        assert_eq!(state.origin, OffsetOrigin { is_swapped: true, ..copy });
    }
}
