//! Tests the offsets that a mirror's source owns. Each test answers the calls itself.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64};

use protocol::control::TransactionEnd;
use protocol::error_code::ErrorCode;
use protocol::ids::{ProducerEpoch, ProducerId, TimestampMs, TopicId, TopicIdPartition};
use protocol::messages::offset_commit_request::OffsetCommitRequestTopic;
use protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use protocol::messages::{ConsumerGroupHeartbeatRequest, OffsetDeleteRequest};
use protocol::transaction::TransactionGuard;

use super::copied_offsets::commit_of;
use crate::groups::mirrored::{MirroredPartitions, partition_id};
use crate::groups::standby::{RepairTimer, StandbyMetadata};
use crate::groups::tests::shard::{Shard, client, topic_id};
use crate::groups::{ConsumerHeartbeat, GroupCommand, GroupMachine, GroupResponse, GroupTimer};
use crate::machine::{
    CoordinatorEffect, EffectToken, Effects, Machine, RequestId, TransactionalProducer,
};
use crate::standby::offset_call::{
    GroupPosition, OffsetFailure, OffsetReport, OffsetResult, OffsetStep, Positions,
};

const NOW: TimestampMs = TimestampMs(1);
const PRODUCER: ProducerId = ProducerId(7);
const RETRY: ErrorCode = OffsetFailure::RETRY;

/// Forwards the topic `t`, and not the topic `local`.
#[derive(Debug, Default)]
struct Mirror {
    is_stopped: AtomicBool,
    version: AtomicI64,
}

impl StandbyMetadata for Arc<Mirror> {
    fn is_forwarded(&self, id: TopicIdPartition) -> bool {
        self.is_mirrored(id)
    }

    fn source_owns(&self, group_id: &str, topic: TopicId) -> bool {
        self.forwards_group(group_id) && topic.0 == topic_id("t")
    }

    fn forwards_group(&self, _: &str) -> bool {
        !self.is_stopped.load(Relaxed)
    }

    fn next_version(&self) -> i64 {
        self.version.fetch_add(1, Relaxed) + 1
    }
}

impl MirroredPartitions for Arc<Mirror> {
    fn last_truncation(&self, _: TopicIdPartition) -> i32 {
        0
    }

    fn is_mirrored(&self, id: TopicIdPartition) -> bool {
        self.source_owns("g", id.topic_id)
    }

    fn last_mirrored(&self, _: TopicIdPartition, now: TimestampMs) -> TimestampMs {
        now
    }
}

/// A coordinator of the group `g`, whose appends succeed at once.
struct Standby {
    machine: GroupMachine,
    mirror: Arc<Mirror>,
    call: Option<(EffectToken, OffsetStep)>,
    replies: BTreeMap<RequestId, GroupResponse>,
    requests: u64,
    syncs: usize,
}

fn partition() -> TopicIdPartition {
    partition_id(topic_id("t"), 0)
}

fn at(offset: i64) -> Positions {
    Positions::from([(partition(), GroupPosition { offset, metadata: String::new() })])
}

fn found(offset: i64) -> OffsetResult {
    Ok(OffsetReport { found: at(offset), ..OffsetReport::default() })
}

impl Standby {
    /// The group begins with the copied offset 5.
    fn new() -> Standby {
        let Shard { mut machine, cluster, .. } = Shard::new(&[("t", 1), ("local", 1)]);
        let mirror = Arc::new(Mirror::default());
        machine.metadata = Box::new(cluster);
        machine.mirrored = Box::new(Arc::clone(&mirror));
        let replies = BTreeMap::new();
        let mut standby = Standby { machine, mirror, call: None, replies, requests: 0, syncs: 0 };
        standby.copy(5, 0);
        standby
    }

    fn execute(&mut self, effects: Effects<GroupMachine>) {
        let mut effects = VecDeque::from(effects);
        while let Some(effect) = effects.pop_front() {
            if let CoordinatorEffect::Append { token, .. }
            | CoordinatorEffect::AppendTransactional { token, .. } = effect
            {
                self.syncs += usize::from(self.machine.needs_sync(token));
                effects.extend(self.machine.on_appended(NOW, token, Ok(())));
            } else if let CoordinatorEffect::Call { call, token } = effect {
                assert_eq!(self.call.replace((token, call.step)), None, "a second call");
            } else if let CoordinatorEffect::Reply { to, response } = effect {
                assert_eq!(self.replies.insert(to, response), None, "a second reply");
            }
        }
    }

    fn send(&mut self, command: GroupCommand) -> RequestId {
        self.requests += 1;
        let effects = self.machine.handle(NOW, RequestId(self.requests), command);
        self.execute(effects);
        RequestId(self.requests)
    }

    /// Ends the call in flight, and returns its step.
    fn answer(&mut self, result: OffsetResult) -> OffsetStep {
        let (token, step) = self.call.take().expect("a call");
        let effects = self.machine.on_call_ended(NOW, token, result);
        self.execute(effects);
        step
    }

    fn accept(&mut self) -> OffsetStep {
        self.answer(Ok(OffsetReport::default()))
    }

    fn commit(&mut self, offset: i64) -> RequestId {
        self.send(GroupCommand::CommitOffsets { request: commit_of(offset), api_version: 10 })
    }

    fn commit_in_transaction(&mut self, offset: i64) -> RequestId {
        let guard = TransactionGuard::None;
        let producer = TransactionalProducer { id: PRODUCER, epoch: ProducerEpoch(0), guard };
        self.send(GroupCommand::CommitInTransaction { request: commit_of(offset), producer })
    }

    /// Returns the stored offset afterwards.
    fn copy(&mut self, offset: i64, version: i64) -> Option<i64> {
        let mut request = commit_of(offset);
        request.topics[0].partitions[0].local_version = version;
        self.send(GroupCommand::CopyOffsets(request));
        self.stored()
    }

    fn fetch(&mut self) -> RequestId {
        let name = "t".to_owned();
        let partition_indexes = vec![0];
        let topic = OffsetFetchRequestTopics { name, topic_id: topic_id("t"), partition_indexes };
        let all = OffsetFetchRequestGroup::all_offsets("g");
        let request = OffsetFetchRequestGroup { topics: Some(vec![topic]), ..all };
        self.send(GroupCommand::FetchStableOffsets(request))
    }

    fn fetch_with(&mut self, result: OffsetResult) -> Result<i64, ErrorCode> {
        let request = self.fetch();
        self.answer(result);
        match (&self.replies[&request], self.code(request).unwrap()) {
            (GroupResponse::FetchOffsets(fetched), ErrorCode::None) => {
                Ok(fetched.offsets.topics[0].partitions[0].committed_offset)
            }
            (_, code) => Err(code),
        }
    }

    fn join(&mut self) {
        let request = ConsumerGroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: "m".into(),
            rebalance_timeout_ms: 1_000,
            subscribed_topic_names: Some(vec!["t".into()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        let join = ConsumerHeartbeat { request, client: client(), fresh_id: None, matches: None };
        self.send(GroupCommand::ConsumerHeartbeat(Box::new(join)));
        assert!(self.machine.groups.has_members("g"));
    }

    fn pass_interval(&mut self) {
        let timer = GroupTimer::Standby(RepairTimer { group_id: "g".into() });
        let effects = self.machine.on_timer(NOW, timer);
        self.execute(effects);
    }

    fn stored(&self) -> Option<i64> {
        self.machine.committed("g").iter().find(|(topic, ..)| topic == "t").map(|commit| commit.2)
    }

    /// The code for the first partition of a request; `None` while it waits.
    #[expect(clippy::wildcard_enum_match_arm, reason = "these tests send only a few requests")]
    fn code(&self, request: RequestId) -> Option<ErrorCode> {
        Some(ErrorCode::from_code(match self.replies.get(&request)? {
            GroupResponse::CommitOffsets(it) => it.topics[0].partitions[0].error_code,
            GroupResponse::FetchOffsets(fetched) => {
                fetched.offsets.topics[0].partitions[0].error_code
            }
            GroupResponse::DeleteOffsets(it) => it.topics[0].partitions[0].error_code,
            GroupResponse::Failed(code) | GroupResponse::DeleteGroup(code) => code.code(),
            other => panic!("{other:?}"),
        }))
    }
}

#[test]
fn commit_is_stored_and_answered_only_after_the_source_has_accepted_it() {
    let mut standby = Standby::new();
    let commit = standby.commit(10);
    assert_eq!((standby.code(commit), standby.stored()), (None, Some(5)));
    assert_eq!(standby.accept(), OffsetStep::Commit(at(10)));
    assert_eq!((standby.code(commit), standby.stored()), (Some(ErrorCode::None), Some(10)));
}

#[test]
fn commit_of_a_client_that_is_no_member_does_not_reach_the_source() {
    let mut standby = Standby::new();
    standby.join();
    let commit = standby.commit(10);
    assert_eq!((standby.code(commit), standby.call), (Some(ErrorCode::UnknownMemberId), None));
}

#[test]
fn waiting_commits_share_a_call_and_nothing_overtakes_them() {
    let mut standby = Standby::new();
    let commits = [10, 12, 11].map(|offset| standby.commit(offset));
    let transaction = standby.commit_in_transaction(20);
    standby.accept();
    assert_eq!(standby.code(transaction), None);
    assert_eq!(standby.accept(), OffsetStep::Commit(at(11)));
    assert_eq!(commits.map(|commit| standby.code(commit)), [Some(ErrorCode::None); 3]);
    assert_eq!((standby.code(transaction), standby.stored()), (Some(ErrorCode::None), Some(11)));
}

#[test]
fn partition_that_the_source_refuses_does_not_fail_a_local_one_in_the_same_commit() {
    let mut standby = Standby::new();
    let mut request = commit_of(10);
    let name = "local".to_owned();
    let partitions = request.topics[0].partitions.clone();
    request.topics.push(OffsetCommitRequestTopic { topic_id: topic_id(&name), name, partitions });
    let commit = standby.send(GroupCommand::CommitOffsets { request, api_version: 10 });
    let report = OffsetReport { refused: [(partition(), RETRY)].into(), ..Default::default() };
    assert_eq!(standby.answer(Ok(report)), OffsetStep::Commit(at(10)));
    assert_eq!(standby.code(commit), Some(RETRY));
    assert_eq!(standby.machine.committed("g"), [("local".into(), 0, 10), ("t".into(), 0, 5)]);
}

#[test]
fn silent_source_fails_the_whole_queue_with_a_retriable_error() {
    let mut standby = Standby::new();
    let requests = [standby.commit(10), standby.fetch(), standby.commit(11)];
    standby.answer(Err(OffsetFailure::Unanswered));
    assert_eq!(requests.map(|request| standby.code(request)), [Some(RETRY); 3]);
    assert_eq!((standby.stored(), standby.call), (Some(5), None));
}

#[test]
fn commits_in_flight_at_a_stop_are_stored_here_in_their_order() {
    let mut standby = Standby::new();
    let before = standby.commit(10);
    standby.mirror.is_stopped.store(true, Relaxed);
    let after = standby.commit(11);
    standby.answer(Err(OffsetFailure::Unanswered));
    assert_eq!([before, after].map(|commit| standby.code(commit)), [Some(ErrorCode::None); 2]);
    assert_eq!((standby.stored(), standby.call), (Some(11), None));
}

#[test]
fn resigning_answers_the_requests_that_wait_for_the_source() {
    let mut standby = Standby::new();
    let requests = [standby.commit(10), standby.fetch()];
    let effects = standby.machine.on_resigned();
    standby.execute(effects);
    assert_eq!(
        requests.map(|request| standby.code(request)),
        [Some(ErrorCode::NotCoordinator); 2]
    );
}

#[test]
fn consumer_gets_the_offset_of_the_source_and_waits_while_the_source_is_silent() {
    let mut standby = Standby::new();
    let silence = || Err(OffsetFailure::Unreachable);
    assert_eq!(standby.fetch_with(silence()), Err(RETRY));
    assert_eq!(standby.fetch_with(found(5)), Ok(5));
    assert_eq!(standby.fetch_with(silence()), Err(RETRY));
    assert_eq!((standby.fetch_with(found(9)), standby.stored()), (Ok(9), Some(5)));
    assert_eq!(standby.fetch_with(silence()), Err(RETRY));
}

#[test]
fn offset_stays_unstable_if_its_transaction_ends_while_the_source_is_read() {
    let mut standby = Standby::new();
    standby.commit_in_transaction(10);
    let fetch = standby.fetch();
    standby.machine.replay_marker(PRODUCER, TransactionEnd::Abort);
    assert!(standby.accept().partitions().is_empty());
    assert_eq!(standby.code(fetch), Some(ErrorCode::UnstableOffsetCommit));
}

#[test]
fn copy_that_was_read_before_the_end_of_a_reset_is_dropped() {
    let mut standby = Standby::new();
    standby.commit(0);
    let during = standby.mirror.next_version();
    assert_eq!(standby.copy(7, during), Some(5));
    standby.accept();
    assert_eq!([0, during].map(|version| standby.copy(7, version)), [Some(0); 2]);
    standby.machine.on_loaded(NOW);
    assert_eq!(standby.copy(7, during), Some(0), "a new coordinator drops it too");
    standby.join();
    assert_eq!(standby.copy(7, standby.mirror.next_version()), Some(7));
}

#[test]
fn unanswered_commit_that_arrives_after_a_reset_is_undone_and_not_copied() {
    let mut standby = Standby::new();
    standby.commit(10);
    standby.answer(Err(OffsetFailure::Unanswered));
    standby.commit(0);
    standby.accept();
    assert_eq!(standby.copy(10, standby.mirror.next_version()), Some(0));
    standby.pass_interval();
    let OffsetStep::Repair(local) = standby.accept() else { panic!("no repair") };
    let copy = &local[&partition()];
    assert!(copy.overrides(10, -1) && !copy.overrides(9, -1) && !copy.overrides(10, 3));
}

#[test]
fn only_a_group_with_members_and_without_a_pending_offset_is_repaired() {
    let mut standby = Standby::new();
    standby.commit_in_transaction(10);
    standby.machine.replay_marker(PRODUCER, TransactionEnd::Commit);
    standby.pass_interval();
    assert_eq!(standby.call, None);
    standby.join();
    standby.pass_interval();
    let OffsetStep::Repair(local) = standby.accept() else { panic!("no repair") };
    assert_eq!([-1, 9, 10].map(|at| local[&partition()].overrides(at, -1)), [true, true, false]);
    standby.commit_in_transaction(20);
    standby.pass_interval();
    assert_eq!(standby.call, None);
}

#[test]
fn only_a_reset_below_the_offset_of_a_transaction_is_synced_to_disk() {
    let mut standby = Standby::new();
    standby.commit_in_transaction(10);
    standby.machine.replay_marker(PRODUCER, TransactionEnd::Commit);
    let syncs = [12, 11, 3, 2].map(|offset| {
        standby.commit(offset);
        standby.accept();
        standby.syncs
    });
    assert_eq!(syncs, [0, 0, 1, 1]);
}

#[test]
fn copy_that_passes_the_offset_of_a_transaction_is_synced_to_disk_and_needs_confirmation() {
    let mut standby = Standby::new();
    standby.commit_in_transaction(10);
    standby.machine.replay_marker(PRODUCER, TransactionEnd::Commit);
    assert_eq!(standby.fetch_with(found(10)), Ok(10));
    for offset in [12, 13] {
        assert_eq!(standby.copy(offset, standby.mirror.next_version()), Some(offset));
        assert_eq!(standby.syncs, 1);
    }
    assert_eq!(standby.fetch_with(Err(OffsetFailure::Unreachable)), Err(RETRY));
}

#[test]
fn copy_that_removes_the_offset_of_a_transaction_is_synced_after_forwarding_has_ended() {
    let mut standby = Standby::new();
    standby.commit_in_transaction(10);
    standby.machine.replay_marker(PRODUCER, TransactionEnd::Commit);
    standby.mirror.is_stopped.store(true, Relaxed);

    for offset in [3, 4] {
        assert_eq!(standby.copy(offset, 0), Some(offset));
        assert_eq!(standby.syncs, 1);
    }
}

#[test]
fn fetch_of_all_offsets_has_the_version_of_the_last_forwarded_change() {
    let fetch_version = |standby: &mut Standby| {
        let all = OffsetFetchRequestGroup::all_offsets("g");
        let request = standby.send(GroupCommand::FetchOffsets(all));
        let response = &standby.replies[&request];
        let GroupResponse::FetchOffsets(fetched) = response else { panic!("{response:?}") };
        fetched.offsets.topics[0].partitions[0].local_version
    };
    let mut standby = Standby::new();
    assert_eq!(fetch_version(&mut standby), 0);

    standby.commit(10);
    let before_result = standby.mirror.next_version();
    assert_eq!(fetch_version(&mut standby), i64::MAX);

    standby.accept();
    let version = fetch_version(&mut standby);
    assert!((before_result + 1..standby.mirror.next_version()).contains(&version), "{version}");
}

#[test]
fn deletion_takes_effect_here_unless_the_source_refuses_it() {
    let partitions = vec![OffsetDeleteRequestPartition { partition_index: 0 }];
    let topics = vec![OffsetDeleteRequestTopic { name: "t".into(), partitions }];
    let offsets =
        GroupCommand::DeleteOffsets(OffsetDeleteRequest { group_id: "g".into(), topics });
    let refused = |code| Err(OffsetFailure::Refused(code));
    for command in [offsets, GroupCommand::DeleteGroup { group_id: "g".into() }] {
        for (result, code, left) in [
            (Ok(OffsetReport::default()), ErrorCode::None, None),
            (refused(ErrorCode::GroupIdNotFound), ErrorCode::None, None),
            (refused(ErrorCode::NonEmptyGroup), ErrorCode::NonEmptyGroup, Some(5)),
        ] {
            let mut standby = Standby::new();
            let earlier = standby.mirror.next_version();
            let deletion = standby.send(command.clone());
            standby.answer(result);
            assert_eq!((standby.code(deletion), standby.stored()), (Some(code), left));
            assert_eq!(standby.copy(5, earlier), left, "an older copy brings nothing back");
        }
    }
}
