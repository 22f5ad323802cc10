//! Parses and runs the group coordinator's golden scripts. The scripts and their output are in
//! `testscripts/`.
//!
//! A member's random id `00000000-…-0000000n` is written `#n`.

mod consumer_groups;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Write;

use bytes::Bytes;
use protocol::control::EndTransactionMarker;
use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, Offset, ProducerEpoch, TimestampMs};
use protocol::messages::describe_groups_response::DescribedGroup;
use protocol::messages::join_group_request::JoinGroupRequestProtocol;
use protocol::messages::leave_group_request::MemberIdentity;
use protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use protocol::messages::offset_fetch_request::OffsetFetchRequestTopics;
use protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use protocol::messages::{
    HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest, ListGroupsRequest, OffsetCommitRequest,
    OffsetDeleteRequest, SyncGroupRequest,
};
use protocol::transaction::TransactionGuard;
use uuid::Uuid;

use crate::groups::cluster_metadata::FakeCluster;
use crate::groups::mirrored::FakeMirror;
use crate::groups::*;
use crate::{GOLDEN, TransactionalAppend, TransactionalProducer};

const ZEROS: &str = "00000000-0000-0000-0000-00000000000";

struct Words<'a> {
    name: &'a str,
    plain: Vec<&'a str>,
    values: BTreeMap<&'a str, &'a str>,
}

impl<'a> Words<'a> {
    fn new(text: &'a str) -> Words<'a> {
        let mut parts = text.split(' ');
        let name = parts.next().expect("a command has a name");
        let mut words = Words { name, plain: Vec::new(), values: BTreeMap::new() };
        for part in parts {
            match part.split_once('=') {
                Some((key, value)) => {
                    words.values.insert(key, value);
                }
                None => words.plain.push(part),
            }
        }
        words
    }

    fn at(&self, index: usize) -> String {
        self.plain.get(index).copied().unwrap_or_default().to_owned()
    }

    fn id(&self, index: usize) -> String {
        self.at(index).replace('#', ZEROS)
    }

    fn number(&self, key: &str, default: i32) -> i32 {
        self.values.get(key).map_or(default, |value| value.parse().expect("a number"))
    }

    fn version(&self, default: i16) -> i16 {
        i16::try_from(self.number("version", i32::from(default))).expect("a version")
    }

    fn topic_id(&self) -> Uuid {
        Uuid::from_u128(u128::from(self.number("topic-id", 0).unsigned_abs()))
    }

    fn text(&self, key: &str) -> Option<String> {
        self.values.get(key).map(|value| (*value).replace('#', ZEROS))
    }

    fn list(&self, key: &str) -> Vec<String> {
        self.text(key).map_or_else(Vec::new, |text| text.split(',').map(str::to_owned).collect())
    }
}

/// One append.
enum Batch {
    Plain(Vec<CoordinatorRecord>),
    Transactional(TransactionalAppend),
}

/// The machine, its log and its clock.
struct Script {
    machine: GroupMachine,
    mirror: FakeMirror,
    cluster: FakeCluster,
    shows_sessions: bool,
    now: TimestampMs,
    request: u64,
    fresh: u128,
    appends: VecDeque<(EffectToken, Batch)>,
    committed: Vec<Batch>,
}

impl Script {
    fn new(delay: i32) -> Script {
        let config = GroupLimits { initial_rebalance_delay_ms: delay, ..GroupLimits::default() };
        Script {
            machine: GroupMachine::new(
                config,
                Box::new(FakeMirror::default()),
                Box::new(FakeCluster::default()),
            ),
            cluster: FakeCluster::default(),
            shows_sessions: true,
            mirror: FakeMirror::default(),
            now: TimestampMs(0),
            request: 0,
            fresh: 0,
            appends: VecDeque::new(),
            committed: Vec::new(),
        }
    }

    fn command(&mut self, text: &str) -> String {
        let words = Words::new(text);
        self.machine.mirrored = Box::new(self.mirror.clone());
        self.machine.metadata = Box::new(self.cluster.clone());
        match words.name {
            "topic" | "set" => {
                self.change_cluster(&words);
                String::new()
            }
            "at" => {
                self.now = TimestampMs(words.plain[0].parse().expect("a time"));
                String::new()
            }
            "delay" => {
                *self = Script::new(words.plain[0].parse().expect("a delay"));
                String::new()
            }
            "truncate" => {
                let offset = Offset(words.number("at", 0).into());
                self.mirror.truncations.push((offset, LeaderEpoch(words.number("epoch", -1))));
                String::new()
            }
            "mirror-until" => {
                self.mirror.stop = Some(TimestampMs(words.plain[0].parse().expect("a time")));
                String::new()
            }
            "flush" => {
                let appended = || (!self.appends.is_empty()).then(|| self.appended(""));
                std::iter::from_fn(appended).collect()
            }
            "appended" => self.appended(&words.at(0)),
            "reload" => self.reload(),
            "events" => {
                let events = self.machine.events().expect("groups report events");
                events.enable();
                events.take().iter().map(|event| format!("{event:?}\n")).collect()
            }
            "timer" => {
                let timer = timer(&words);
                let effects = self.machine.on_timer(self.now, timer);
                self.print(effects)
            }
            "resign" => {
                let effects = self.machine.on_resigned();
                self.print(effects)
            }
            _ => {
                self.request += 1;
                let command = self.group_command(&words);
                let effects = self.machine.handle(self.now, RequestId(self.request), command);
                self.print(effects)
            }
        }
    }

    fn appended(&mut self, code: &str) -> String {
        let (token, batch) = self.appends.pop_front().expect("an append is pending");
        let result = match code {
            "" => {
                self.committed.push(batch);
                Ok(())
            }
            "fenced" => Err(ErrorCode::InvalidProducerEpoch),
            "not-leader" => Err(ErrorCode::NotLeaderOrFollower),
            _ => Err(ErrorCode::NotEnoughReplicas),
        };
        let effects = self.machine.on_appended(self.now, token, result);
        self.print(effects)
    }

    fn reload(&mut self) -> String {
        self.machine = GroupMachine::new(
            self.machine.config.clone(),
            Box::new(self.mirror.clone()),
            Box::new(self.cluster.clone()),
        );
        self.appends.clear();
        let machine = &mut self.machine;
        for batch in &self.committed {
            let replayed = match batch {
                Batch::Plain(records) => records
                    .iter()
                    .try_for_each(|record| machine.replay(&record.key, record.value.as_ref())),
                Batch::Transactional(TransactionalAppend::Records(producer, records)) => {
                    records.iter().try_for_each(|record| {
                        machine.replay_in_transaction(
                            producer.id,
                            &record.key,
                            record.value.as_ref(),
                        )
                    })
                }
                Batch::Transactional(TransactionalAppend::Marker(marker, _)) => {
                    machine.replay_marker(marker.producer_id, marker.end);
                    Ok(())
                }
            };
            replayed.expect("own records");
        }
        let effects = self.machine.on_loaded(self.now);
        self.print(effects)
    }

    fn print(&mut self, effects: Effects<GroupMachine>) -> String {
        let mut out = String::new();
        for effect in effects {
            match effect {
                CoordinatorEffect::Append { records, token } => {
                    writeln!(out, "append {} records as {}", records.len(), token.0)
                        .expect("writing to a String cannot fail");
                    self.appends.push_back((token, Batch::Plain(records)));
                }
                CoordinatorEffect::AppendTransactional { append, token } => {
                    let what = match &append {
                        TransactionalAppend::Records(producer, records) => {
                            format!("{} records of producer {}", records.len(), producer.id)
                        }
                        TransactionalAppend::Marker(marker, _) => format!("{:?}", marker.end),
                    };
                    writeln!(out, "append {what} as {}", token.0)
                        .expect("writing to a String cannot fail");
                    self.appends.push_back((token, Batch::Transactional(append)));
                }
                CoordinatorEffect::Reply { to, response } => {
                    writeln!(out, "reply to {}: {}", to.0, show(response))
                        .expect("writing to a String cannot fail");
                }
                CoordinatorEffect::SetTimer { timer: GroupTimer::Member { .. }, .. }
                | CoordinatorEffect::CancelTimer { timer: GroupTimer::Member { .. } }
                    if !self.shows_sessions => {}
                CoordinatorEffect::SetTimer { timer, after_ms } => {
                    let at = TimestampMs(self.now.0 + i64::from(after_ms));
                    writeln!(out, "set {timer:?} at {at}")
                        .expect("writing to a String cannot fail");
                }
                CoordinatorEffect::Call { .. } => {
                    unreachable!("no source owns these offsets")
                }
                CoordinatorEffect::CancelTimer { timer } => {
                    writeln!(out, "cancel {timer:?}").expect("writing to a String cannot fail");
                }
            }
        }
        out.replace(ZEROS, "#")
    }

    fn group_command(&mut self, words: &Words<'_>) -> GroupCommand {
        match words.name {
            "join" => self.join(words),
            "sync" => GroupCommand::SyncGroup(SyncGroupRequest {
                group_id: words.at(0),
                member_id: words.id(1),
                generation_id: words.at(2).parse().expect("a generation"),
                group_instance_id: words.text("instance"),
                assignments: words
                    .list("assign")
                    .iter()
                    .filter_map(|pair| pair.split_once(':'))
                    .map(|(member, bytes)| SyncGroupRequestAssignment {
                        member_id: member.to_owned(),
                        assignment: consumer_groups::assignment(bytes),
                    })
                    .collect(),
                ..SyncGroupRequest::default()
            }),
            "heartbeat" => GroupCommand::Heartbeat(HeartbeatRequest {
                group_id: words.at(0),
                member_id: words.id(1),
                generation_id: words.at(2).parse().expect("a generation"),
                group_instance_id: words.text("instance"),
            }),
            "leave" => GroupCommand::LeaveGroup {
                request: LeaveGroupRequest {
                    group_id: words.at(0),
                    member_id: words.id(1),
                    members: vec![MemberIdentity {
                        member_id: words.id(1),
                        group_instance_id: words.text("instance"),
                        reason: None,
                    }],
                },
                api_version: words.version(5),
            },
            "beat" => consumer_groups::heartbeat(words, self.cluster.version),
            "members" => describe(DescribeApi::Modern(GroupKind::Consumer), words),
            "commit" => commit(words),
            "fetch" => GroupCommand::FetchOffsets(fetch(words)),
            "fetch-stable" => GroupCommand::FetchStableOffsets(fetch(words)),
            "marker" => marker(words),
            "list" => {
                GroupCommand::ListGroups(crate::groups::GroupFilter::of(&ListGroupsRequest {
                    states_filter: words.list("states"),
                    types_filter: words.list("types"),
                    ..ListGroupsRequest::default()
                }))
            }
            "describe" => describe(DescribeApi::Classic { api_version: words.version(6) }, words),
            "delete" => GroupCommand::DeleteGroup { group_id: words.at(0) },
            "revoke" => GroupCommand::Disrupt(words.at(0), Disruption::Rebalance),
            "expire" => GroupCommand::Disrupt(words.at(0), Disruption::Expire(words.text("id"))),
            "rewind" => {
                let GroupCommand::CommitOffsets { request, .. } = commit(words) else {
                    panic!("a rewind has no producer")
                };
                GroupCommand::Disrupt(words.at(0), Disruption::Rewind(request))
            }
            "delete-all" => GroupCommand::DeleteAll,
            "delete-offsets" => delete_offsets(words),
            "topic-deleted" => GroupCommand::TopicsDeleted {
                topics: BTreeSet::from([(words.at(0), words.topic_id())]),
                until: TimestampMs(words.number("until", i32::MAX).into()),
            },
            name => panic!("unknown command {name}"),
        }
    }

    fn join(&mut self, words: &Words<'_>) -> GroupCommand {
        self.fresh += 1;
        let protocols = words.text("protocols").unwrap_or_else(|| "range".into());
        let metadata = match words.text("reads") {
            Some(_) => consumer_groups::subscription(words),
            None => Bytes::from(format!("{}!", words.at(1))),
        };
        GroupCommand::JoinGroup {
            request: JoinGroupRequest {
                group_id: words.at(0),
                session_timeout_ms: words.number("session", 10_000),
                rebalance_timeout_ms: words.number("rebalance", 60_000),
                member_id: words.text("id").unwrap_or_default(),
                group_instance_id: words.text("instance"),
                protocol_type: words.text("type").unwrap_or_else(|| "consumer".into()),
                protocols: protocols
                    .split(',')
                    .filter(|name| !name.is_empty())
                    .map(|name| JoinGroupRequestProtocol {
                        name: name.to_owned(),
                        metadata: metadata.clone(),
                    })
                    .collect(),
                reason: None,
            },
            api_version: words.version(9),
            client: ClientIdentity { id: words.at(1), host: "/127.0.0.1".into() },
            fresh_id: Uuid::from_u128(self.fresh),
        }
    }
}

fn fetch(words: &Words<'_>) -> OffsetFetchRequestGroup {
    let topic = |name| OffsetFetchRequestTopics {
        name,
        topic_id: words.topic_id(),
        partition_indexes: vec![0, 1],
    };
    OffsetFetchRequestGroup {
        group_id: words.at(0),
        topics: words.text("topic").map(|name| vec![topic(name)]),
        member_id: words.text("id"),
        member_epoch: words.number("generation", -1),
    }
}

fn marker(words: &Words<'_>) -> GroupCommand {
    let marker = EndTransactionMarker {
        end: if words.at(0) == "commit" { TransactionEnd::Commit } else { TransactionEnd::Abort },
        producer_id: ProducerId(words.number("producer", 0).into()),
        producer_epoch: ProducerEpoch(0),
        coordinator_epoch: 0,
        timestamp: TimestampMs(0),
    };
    GroupCommand::EndTransaction { marker, guard: TransactionGuard::None }
}

fn delete_offsets(words: &Words<'_>) -> GroupCommand {
    let partitions =
        [0, 1].map(|partition_index| OffsetDeleteRequestPartition { partition_index });
    let topic = OffsetDeleteRequestTopic { name: words.at(1), partitions: partitions.into() };
    GroupCommand::DeleteOffsets(OffsetDeleteRequest { group_id: words.at(0), topics: vec![topic] })
}

fn describe(api: DescribeApi, words: &Words<'_>) -> GroupCommand {
    GroupCommand::Describe(api, vec![words.at(0)])
}

fn commit(words: &Words<'_>) -> GroupCommand {
    let request = OffsetCommitRequest {
        group_id: words.at(0),
        generation_id_or_member_epoch: words.number("generation", -1),
        member_id: words.text("id").unwrap_or_default(),
        group_instance_id: words.text("instance"),
        topics: vec![OffsetCommitRequestTopic {
            name: words.at(1),
            topic_id: words.topic_id(),
            partitions: words
                .list("offsets")
                .iter()
                .enumerate()
                .map(|(index, offset)| OffsetCommitRequestPartition {
                    partition_index: i32::try_from(index).expect("few partitions"),
                    committed_offset: offset.parse().expect("an offset"),
                    committed_leader_epoch: words.number("epoch", -1),
                    committed_metadata: words.text("metadata"),
                    is_raised: false,
                    metadata_end: -1,
                    local_version: 0,
                    truncation: -1,
                })
                .collect(),
        }],
        ..OffsetCommitRequest::default()
    };
    let id = ProducerId(words.number("producer", -1).into());
    if id == ProducerId::NONE {
        return GroupCommand::CommitOffsets { request, api_version: words.version(8) };
    }
    let epoch = ProducerEpoch(0);
    let guard = TransactionGuard::None;
    let producer = TransactionalProducer { id, epoch, guard };
    GroupCommand::CommitInTransaction { request, producer }
}

fn timer(words: &Words<'_>) -> GroupTimer {
    let group_id = words.at(1);
    match words.plain[0] {
        "member" => GroupTimer::Member { group_id, member_id: words.id(2) },
        "rebalance" => GroupTimer::Rebalance { group_id, member_id: words.id(2) },
        "retry" => GroupTimer::Retry { group_id },
        "join" => GroupTimer::Join { group_id },
        "expiry" => GroupTimer::Expiry,
        _ => GroupTimer::Sync { group_id },
    }
}

fn code(code: i16) -> String {
    format!("{:?}", ErrorCode::from_code(code))
}

fn text(bytes: &Bytes) -> String {
    bytes.escape_ascii().to_string()
}

#[expect(clippy::too_many_lines, reason = "one arm for each response")]
fn show(response: GroupResponse) -> String {
    match response {
        GroupResponse::JoinGroup(join) => {
            let members: Vec<String> = join
                .members
                .iter()
                .map(|m| format!("{}={}", m.member_id, text(&m.metadata)))
                .collect();
            format!(
                "join {} generation={} protocol={:?}/{:?} leader={} member={} members=[{}]{}",
                code(join.error_code),
                join.generation_id,
                join.protocol_type,
                join.protocol_name,
                join.leader,
                join.member_id,
                members.join(", "),
                if join.skip_assignment { " skip" } else { "" }
            )
        }
        GroupResponse::SyncGroup(sync) => {
            format!(
                "sync {} assignment={}",
                code(sync.error_code),
                consumer_groups::show_assignment(&sync.assignment)
            )
        }
        GroupResponse::Heartbeat(heartbeat) => {
            format!("heartbeat {}", code(heartbeat.error_code))
        }
        GroupResponse::LeaveGroup(leave) => {
            let members: Vec<String> = leave.members.iter().map(|m| code(m.error_code)).collect();
            format!("leave {} [{}]", code(leave.error_code), members.join(", "))
        }
        GroupResponse::CommitOffsets(commit) => {
            let codes: Vec<String> = commit
                .topics
                .iter()
                .flat_map(|topic| &topic.partitions)
                .map(|partition| code(partition.error_code))
                .collect();
            format!("commit [{}]", codes.join(", "))
        }
        GroupResponse::EndTransaction(code) => format!("marker {code:?}"),
        GroupResponse::ConsumerHeartbeat(beat) => consumer_groups::show_heartbeat(&beat),
        GroupResponse::ResolveRegex(regex) => format!("resolve {regex}"),
        GroupResponse::FetchOffsets(fetched) => show_offsets(&fetched.offsets),
        GroupResponse::ListGroups(mut list) => {
            list.groups.sort_by(|left, right| left.group_id.cmp(&right.group_id));
            let groups: Vec<String> = list
                .groups
                .iter()
                .map(|g| [&*g.group_id, &g.protocol_type, &g.group_state, &g.group_type].join(" "))
                .collect();
            format!("list [{}]", groups.join(", "))
        }
        GroupResponse::Descriptions(groups) => match &groups[..] {
            [GroupDescription::Classic(group)] => show_description(group),
            [GroupDescription::Consumer(group)] => consumer_groups::show_group(group),
            other => format!("{other:?}"),
        },
        GroupResponse::DeleteGroup(deleted) => format!("delete {deleted:?}"),
        GroupResponse::DeleteOffsets(deleted) => {
            let partitions = deleted.topics.iter().flat_map(|topic| &topic.partitions);
            let codes: Vec<String> = partitions.map(|p| code(p.error_code)).collect();
            format!("delete offsets {} [{}]", code(deleted.error_code), codes.join(", "))
        }
        GroupResponse::Removed(groups) => format!("removed {groups:?}"),
        GroupResponse::Disrupted(clients) => format!("disrupted {clients:?}"),
        GroupResponse::TopicsDeleted(ErrorCode::None) => "topics deleted".into(),
        GroupResponse::TopicsDeleted(code) => format!("topics not deleted: {code:?}"),
        GroupResponse::Refused(code, why) => format!("refused {code:?}: {why}"),
        other @ (GroupResponse::Failed(_)
        | GroupResponse::FetchMany(_)
        | GroupResponse::ShareHeartbeat(..)
        | GroupResponse::DeleteShareState(_)
        | GroupResponse::SharePartitions(_)
        | GroupResponse::ResetShareState(_)
        | GroupResponse::ShareStateRecorded
        | GroupResponse::StreamsHeartbeat(..)) => format!("{other:?}"),
    }
}

fn show_offsets(fetch: &OffsetFetchResponseGroup) -> String {
    let offsets: Vec<String> = fetch
        .topics
        .iter()
        .flat_map(|topic| {
            topic.partitions.iter().map(move |p| {
                if p.error_code != 0 {
                    return format!("{}-{} {}", topic.name, p.partition_index, code(p.error_code));
                }
                format!(
                    "{}-{}={} epoch {} {:?}",
                    topic.name,
                    p.partition_index,
                    p.committed_offset,
                    p.committed_leader_epoch,
                    p.metadata.clone().unwrap_or_default()
                )
            })
        })
        .collect();
    format!("offsets {} [{}]", code(fetch.error_code), offsets.join(", "))
}

fn show_description(group: &DescribedGroup) -> String {
    let members: Vec<String> = group
        .members
        .iter()
        .map(|m| {
            format!(
                "{} {:?} {} {} {} {}",
                m.member_id,
                m.group_instance_id,
                m.client_id,
                m.client_host,
                text(&m.member_metadata),
                text(&m.member_assignment)
            )
        })
        .collect();
    format!(
        "describe {} {:?} {} {} type={} protocol={} [{}]",
        code(group.error_code),
        group.error_message,
        group.group_id,
        group.group_state,
        group.protocol_type,
        group.protocol_data,
        members.join(", ")
    )
}

#[test]
fn scripts_match_their_golden_output() {
    for name in GOLDEN.scripts() {
        let mut script = Script::new(0);
        GOLDEN.run(&name, |command| script.command(command));
    }
}
