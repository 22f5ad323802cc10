//! A coordinator whose appends all succeed, and which can be loaded again from its compacted log.

use std::collections::VecDeque;

use uuid::Uuid;

use crate::groups::cluster_metadata::FakeCluster;
use crate::groups::mirrored::FakeMirror;
use crate::groups::*;

pub(super) struct Shard {
    pub machine: GroupMachine,
    pub cluster: FakeCluster,
    pub now: i64,
    pub log: Vec<CoordinatorRecord>,
}

pub(super) fn client() -> ClientIdentity {
    ClientIdentity { id: "c".into(), host: "/h".into() }
}

pub(super) fn topic_id(name: &str) -> Uuid {
    Uuid::from_u128(name.bytes().fold(0, |id, byte| (id << 8) | u128::from(byte)))
}

pub(super) fn code(response: &GroupResponse) -> ErrorCode {
    if let GroupResponse::Refused(code, _) | GroupResponse::DeleteGroup(code) = response {
        *code
    } else {
        ErrorCode::None
    }
}

impl Shard {
    /// An empty coordinator in a cluster with these topics and numbers of partitions.
    pub(super) fn new(topics: &[(&str, i32)]) -> Shard {
        let cluster = FakeCluster::default();
        let machine = GroupMachine::new(
            GroupLimits::default(),
            Box::new(FakeMirror::default()),
            Box::new(cluster.clone()),
        );
        let mut shard = Shard { machine, cluster, now: 1, log: Vec::new() };
        for (name, partition_count) in topics {
            shard.set_topic(name, *partition_count);
        }
        shard
    }

    pub(super) fn set_topic(&mut self, name: &str, size: i32) {
        self.cluster.set_topic(name, topic_id(name), size);
    }

    /// Runs a command, completes its appends, and returns its response.
    pub(super) fn send(&mut self, command: GroupCommand) -> GroupResponse {
        self.machine.metadata = Box::new(self.cluster.clone());
        let now = TimestampMs(self.now);
        let mut reply = None;
        let mut effects = VecDeque::from(self.machine.handle(now, RequestId(1), command));
        while let Some(effect) = effects.pop_front() {
            if let CoordinatorEffect::Append { records, token } = effect {
                // The log is compacted at once.
                self.log.retain(|old| records.iter().all(|new| new.key != old.key));
                self.log.extend(records.into_iter().filter(|record| record.value.is_some()));
                effects.extend(self.machine.on_appended(now, token, Ok(())));
            } else if let CoordinatorEffect::Reply { response, .. } = effect {
                reply = Some(response);
            }
        }
        reply.expect("every request gets a response")
    }

    /// Replaces the coordinator with one that has replayed the log.
    pub(super) fn reload(&mut self) {
        self.machine = Shard::new(&[]).machine;
        for record in &self.log {
            self.machine.replay(&record.key, record.value.as_ref()).expect("own records");
        }
        self.machine.on_loaded(TimestampMs(self.now));
    }

    pub(super) fn delete(&mut self) -> GroupResponse {
        self.send(GroupCommand::DeleteGroup { group_id: "g".into() })
    }

    /// Commits an offset of the group `g` in the topic `t`.
    pub(super) fn commit(&mut self, member: &str, epoch: i32, partition_index: i32) -> ErrorCode {
        use protocol::messages::offset_commit_request::*;
        let partitions =
            vec![OffsetCommitRequestPartition { partition_index, ..Default::default() }];
        let topics = vec![OffsetCommitRequestTopic {
            name: "t".into(),
            topic_id: topic_id("t"),
            partitions,
        }];
        let request = OffsetCommitRequest {
            group_id: "g".into(),
            member_id: member.into(),
            generation_id_or_member_epoch: epoch,
            topics,
            ..Default::default()
        };
        let response = self.send(GroupCommand::CommitOffsets { request, api_version: 10 });
        let GroupResponse::CommitOffsets(response) = response else { panic!("{response:?}") };
        ErrorCode::from_code(response.topics[0].partitions[0].error_code)
    }
}
