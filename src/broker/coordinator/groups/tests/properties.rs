//! Property tests that send random and oversized requests to the group coordinator. They check
//! that every request gets exactly one response, a new coordinator loads what the old one had, and
//! no large request is kept in memory or compared with itself.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use proptest::prelude::*;
use protocol::error_code::ErrorCode;
use protocol::ids::TimestampMs;
use protocol::messages::join_group_request::JoinGroupRequestProtocol;
use protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use protocol::messages::{
    HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest, OffsetCommitRequest,
    OffsetDeleteRequest, SyncGroupRequest,
};
use uuid::Uuid;

use crate::groups::cluster_metadata::FakeCluster;
use crate::groups::group::GroupState;
use crate::groups::*;

const GROUPS: [&str; 2] = ["g", "h"];

#[derive(Clone, Debug)]
enum GroupAction {
    Join {
        group: usize,
        member: usize,
        instance: Option<u8>,
        version: i16,
        other: bool,
    },
    Sync {
        group: usize,
        member: usize,
        generation: i32,
    },
    Heartbeat {
        group: usize,
        member: usize,
        generation: i32,
    },
    Leave {
        group: usize,
        member: usize,
    },
    Commit {
        group: usize,
        member: Option<usize>,
        generation: i32,
        partition: i32,
        offset: i64,
        topic_id: u128,
    },
    TopicDeleted {
        topic_id: u128,
    },
    DeleteAll,
    DeleteGroup {
        group: usize,
    },
    DeleteOffsets {
        group: usize,
    },
    Append {
        succeeds: bool,
    },
    Timer(usize),
    Wait(i64),
}

fn step() -> impl Strategy<Value = GroupAction> {
    let group = 0..GROUPS.len();
    let member = 0..6_usize;
    prop_oneof![
        6 => (group.clone(), member.clone(), proptest::option::weighted(0.3, 0..2_u8), 0..10_i16,
              any::<bool>())
            .prop_map(|(group, member, instance, version, other)| GroupAction::Join {
                group, member, instance, version, other
            }),
        4 => (group.clone(), member.clone(), 0..4_i32)
            .prop_map(|(group, member, generation)| {
                GroupAction::Sync { group, member, generation }
            }),
        2 => (group.clone(), member.clone(), 0..4_i32)
            .prop_map(|(group, member, generation)| {
                GroupAction::Heartbeat { group, member, generation }
            }),
        1 => (group.clone(), member.clone())
            .prop_map(|(group, member)| GroupAction::Leave { group, member }),
        1 => Just(GroupAction::DeleteAll),
        1 => group.clone().prop_map(|group| GroupAction::DeleteGroup { group }),
        1 => group.clone().prop_map(|group| GroupAction::DeleteOffsets { group }),
        4 => (
            group, proptest::option::of(member), -1..4_i32, 0..3_i32, 0..99_i64, 1..3_u128
        ).prop_map(
            |(group, member, generation, partition, offset, topic_id)| GroupAction::Commit {
                group, member, generation, partition, offset, topic_id
            }
        ),
        1 => (1..3_u128).prop_map(|topic_id| GroupAction::TopicDeleted { topic_id }),
        6 => proptest::bool::weighted(0.8).prop_map(|succeeds| GroupAction::Append { succeeds }),
        3 => (0..8_usize).prop_map(GroupAction::Timer),
        1 => (0..20_000_i64).prop_map(GroupAction::Wait),
    ]
}

/// Offsets expire within a few steps.
fn limits() -> GroupLimits {
    GroupLimits { offsets_retention_ms: 15_000, ..GroupLimits::default() }
}

/// The machine with a simulated log, and the requests without a response.
struct World {
    machine: GroupMachine,
    now: TimestampMs,
    next_request: u64,
    awaiting_reply: BTreeSet<RequestId>,
    members: Vec<String>,
    timers: Vec<GroupTimer>,
    appends: VecDeque<(EffectToken, Vec<CoordinatorRecord>)>,
    committed: Vec<CoordinatorRecord>,
    /// A shard loads its log again after an append that failed.
    has_failed: bool,
}

impl World {
    fn new() -> World {
        World {
            machine: GroupMachine::new(
                limits(),
                Box::new(mirrored::FakeMirror::default()),
                Box::new(FakeCluster::default()),
            ),
            now: TimestampMs(1),
            next_request: 0,
            awaiting_reply: BTreeSet::new(),
            members: Vec::new(),
            timers: vec![GroupTimer::Expiry],
            appends: VecDeque::new(),
            committed: Vec::new(),
            has_failed: false,
        }
    }

    fn member(&self, index: usize) -> String {
        self.members.get(index).cloned().unwrap_or_default()
    }

    fn send(&mut self, command: GroupCommand) {
        self.next_request += 1;
        let id = RequestId(self.next_request);
        self.awaiting_reply.insert(id);
        let effects = self.machine.handle(self.now, id, command);
        self.take(effects);
    }

    fn take(&mut self, effects: Effects<GroupMachine>) {
        for group in self.machine.groups.classic.values() {
            group.members.check_invariants();
        }

        for effect in effects {
            match effect {
                CoordinatorEffect::Append { records, token } => {
                    assert!(!records.is_empty(), "an append has records");
                    self.appends.push_back((token, records));
                }
                CoordinatorEffect::AppendTransactional { .. } => {
                    panic!("no step is in a transaction")
                }
                CoordinatorEffect::Reply { to, response } => {
                    assert!(self.awaiting_reply.remove(&to), "{to:?} got two replies");
                    if let GroupResponse::JoinGroup(join) = response
                        && !join.member_id.is_empty()
                        && !self.members.contains(&join.member_id)
                    {
                        self.members.insert(0, join.member_id);
                        self.members.truncate(5);
                    }
                }
                CoordinatorEffect::SetTimer { timer, .. } => {
                    self.timers.retain(|set| *set != timer);
                    self.timers.push(timer);
                }
                CoordinatorEffect::Call { .. } => {
                    unreachable!("no source owns these offsets")
                }
                CoordinatorEffect::CancelTimer { timer } => {
                    self.timers.retain(|set| *set != timer)
                }
            }
        }
    }

    fn step(&mut self, step: GroupAction) {
        match step {
            GroupAction::Join { group, member, instance, version, other } => {
                let member_id = self.member(member);
                self.send(join(
                    GROUPS[group],
                    member_id,
                    instance,
                    version,
                    other,
                    u128::from(self.next_request),
                ));
            }
            GroupAction::Sync { group, member, generation } => {
                let member_id = self.member(member);
                self.send(GroupCommand::SyncGroup(SyncGroupRequest {
                    group_id: GROUPS[group].into(),
                    generation_id: generation,
                    member_id,
                    ..SyncGroupRequest::default()
                }));
            }
            GroupAction::Heartbeat { group, member, generation } => {
                let member_id = self.member(member);
                self.send(GroupCommand::Heartbeat(HeartbeatRequest {
                    group_id: GROUPS[group].into(),
                    generation_id: generation,
                    member_id,
                    group_instance_id: None,
                }));
            }
            GroupAction::Leave { group, member } => {
                let request = LeaveGroupRequest {
                    group_id: GROUPS[group].into(),
                    member_id: self.member(member),
                    ..LeaveGroupRequest::default()
                };
                self.send(GroupCommand::LeaveGroup { request, api_version: 2 });
            }
            GroupAction::Commit { group, member, generation, partition, offset, topic_id } => {
                let member_id = member.map_or_else(String::new, |member| self.member(member));
                let at = (partition, offset);
                self.send(commit(GROUPS[group], member_id, generation, at, topic_id));
            }
            GroupAction::TopicDeleted { topic_id } => self.delete_topic(topic_id),
            GroupAction::DeleteAll => {
                self.send(GroupCommand::DeleteAll);
            }
            GroupAction::DeleteGroup { group } => {
                self.send(GroupCommand::DeleteGroup { group_id: GROUPS[group].into() });
            }
            GroupAction::DeleteOffsets { group } => {
                let partition = OffsetDeleteRequestPartition { partition_index: 0 };
                let topic =
                    OffsetDeleteRequestTopic { name: "t".into(), partitions: vec![partition] };
                self.send(GroupCommand::DeleteOffsets(OffsetDeleteRequest {
                    group_id: GROUPS[group].into(),
                    topics: vec![topic],
                }));
            }
            GroupAction::Append { succeeds } => self.append(succeeds),
            GroupAction::Timer(index) => {
                if index < self.timers.len() {
                    let timer = self.timers.remove(index);
                    let effects = self.machine.on_timer(self.now, timer);
                    self.take(effects);
                }
            }
            GroupAction::Wait(ms) => self.now = TimestampMs(self.now.0 + ms),
        }
    }

    fn delete_topic(&mut self, topic_id: u128) {
        let topic = ("t".to_owned(), Uuid::from_u128(topic_id));
        let topics = BTreeSet::from([topic]);
        let until = self.now;
        self.send(GroupCommand::TopicsDeleted { topics, until });
    }

    fn end_join_phase(&mut self) {
        self.now = TimestampMs(self.now.0 + 60_000);
        let join = self.timers.iter().position(|timer| matches!(timer, GroupTimer::Join { .. }));
        self.step(GroupAction::Timer(join.expect("the join phase ends by its timer")));
    }

    fn append(&mut self, succeeds: bool) {
        let Some((token, records)) = self.appends.pop_front() else { return };
        let result = if succeeds {
            self.committed.extend(records);
            Ok(())
        } else {
            self.has_failed = true;
            Err(ErrorCode::NotEnoughReplicasAfterAppend)
        };
        let effects = self.machine.on_appended(self.now, token, result);
        self.take(effects);
    }

    fn reloaded(&self) -> GroupMachine {
        let mut machine = GroupMachine::new(
            limits(),
            Box::new(mirrored::FakeMirror::default()),
            Box::new(FakeCluster::default()),
        );
        for record in &self.committed {
            machine.replay(&record.key, record.value.as_ref()).expect("own records are readable");
        }
        machine
    }
}

fn join(
    group: &str,
    member_id: String,
    instance: Option<u8>,
    version: i16,
    other: bool,
    fresh: u128,
) -> GroupCommand {
    let names: &[&str] = if other { &["range", "sticky"] } else { &["range"] };
    GroupCommand::JoinGroup {
        request: JoinGroupRequest {
            group_id: group.into(),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 20_000,
            member_id,
            group_instance_id: instance.map(|instance| format!("i{instance}")),
            protocol_type: "consumer".into(),
            protocols: names
                .iter()
                .map(|name| JoinGroupRequestProtocol {
                    name: (*name).into(),
                    metadata: Bytes::new(),
                })
                .collect(),
            reason: None,
        },
        api_version: version,
        client: ClientIdentity { id: "c".into(), host: "/h".into() },
        fresh_id: Uuid::from_u128(fresh),
    }
}

fn commit(
    group: &str,
    member_id: String,
    generation: i32,
    (partition, offset): (i32, i64),
    topic_id: u128,
) -> GroupCommand {
    let request = OffsetCommitRequest {
        group_id: group.into(),
        generation_id_or_member_epoch: generation,
        member_id,
        topics: vec![OffsetCommitRequestTopic {
            name: "t".into(),
            topic_id: Uuid::from_u128(topic_id),
            partitions: vec![OffsetCommitRequestPartition {
                partition_index: partition,
                committed_offset: offset,
                committed_leader_epoch: -1,
                committed_metadata: None,
                is_raised: false,
                metadata_end: -1,
                local_version: 0,
                truncation: -1,
            }],
        }],
        ..OffsetCommitRequest::default()
    };
    GroupCommand::CommitOffsets { request, api_version: 9 }
}

/// Joins with one protocol per name, whose metadata are slices of `frame`.
fn join_with(world: &mut World, names: impl Iterator<Item = String>, frame: &Bytes) {
    let mut command = join("g", String::new(), None, 3, false, u128::from(world.next_request));
    let GroupCommand::JoinGroup { request, .. } = &mut command else { unreachable!() };
    let metadata = || frame.slice(..1);
    request.protocols =
        names.map(|name| JoinGroupRequestProtocol { name, metadata: metadata() }).collect();
    world.send(command);
}

#[test]
fn members_with_very_many_protocols_agree_on_one() {
    // Comparing each name with all others would take minutes.
    let mut world = World::new();
    let frame = Bytes::from_static(b"m");
    let names = |numbers: std::ops::Range<u32>| numbers.map(|number| format!("{number:06}"));
    join_with(&mut world, names(0..60_000).rev(), &frame);
    join_with(&mut world, names(59_990..120_000), &frame);
    while !world.awaiting_reply.is_empty() {
        world.end_join_phase();
    }
    let group = &world.machine.groups.classic["g"];
    assert_eq!((group.members.len(), group.protocol.as_deref()), (2, Some("059990")));
}

#[test]
fn group_does_not_retain_the_request_buffer() {
    let mut world = World::new();
    let frame = Bytes::from(vec![7; 1_000_000]);
    join_with(&mut world, ["range".to_owned()].into_iter(), &frame);
    world.end_join_phase();
    let member_id = world.members[0].clone();
    let assignments = vec![SyncGroupRequestAssignment {
        member_id: member_id.clone(),
        assignment: frame.slice(..1),
    }];
    world.send(GroupCommand::SyncGroup(SyncGroupRequest {
        group_id: "g".into(),
        generation_id: 1,
        member_id,
        assignments,
        ..SyncGroupRequest::default()
    }));
    while !world.appends.is_empty() {
        world.append(true);
    }
    let member = world.machine.groups.classic["g"].members.values().next().unwrap();
    assert_eq!((&*member.protocols[0].1, &*member.assignment), (&[7][..], &[7][..]));
    assert!(frame.is_unique(), "the whole frame stays in memory");
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 400,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn each_request_gets_one_response_and_offsets_survive_a_coordinator_change(
        steps in proptest::collection::vec(step(), 1..150)
    ) {
        let mut world = World::new();
        for step in steps {
            world.step(step);
        }
        while !world.appends.is_empty() {
            world.append(true);
        }
        let reloaded = world.reloaded();
        for group in GROUPS {
            prop_assert_eq!(world.machine.committed(group), reloaded.committed(group));
            let generation = |machine: &GroupMachine| {
                let found = machine.groups.classic.get(group);
                let empty = found.filter(|g| g.state == GroupState::Empty);
                empty.map(|group| group.generation)
            };
            if let Some(generation) = generation(&world.machine)
                && !world.has_failed
            {
                let stored = reloaded.groups.generation(group);
                prop_assert_eq!(generation, stored, "an empty group is stored as it is");
            }
        }
        let effects = world.machine.on_resigned();
        world.take(effects);
        prop_assert!(world.awaiting_reply.is_empty(), "no reply: {:?}", world.awaiting_reply);
    }
}
