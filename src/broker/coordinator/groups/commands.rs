//! The requests to a group coordinator, and its responses.

use std::collections::BTreeSet;
use std::sync::Arc;

use protocol::control::EndTransactionMarker;
use protocol::error_code::ErrorCode;
use protocol::ids::{TimestampMs, TopicIdPartition};
use protocol::messages::create_topics_request::CreatableTopic;
use protocol::messages::describe_groups_response::DescribedGroup;
use protocol::messages::describe_share_group_offsets_request as requested;
use protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use protocol::messages::{
    AlterShareGroupOffsetsRequest, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
    DeleteShareGroupStateRequest, HeartbeatRequest, HeartbeatResponse,
    InitializeShareGroupStateRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    LeaveGroupResponse, ListGroupsResponse, OffsetCommitRequest, OffsetCommitResponse,
    OffsetDeleteRequest, OffsetDeleteResponse, ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
    SyncGroupRequest, SyncGroupResponse, consumer_group_describe_response,
    share_group_describe_response, streams_group_describe_response,
};
use protocol::transaction::TransactionGuard;
use uuid::Uuid;

use super::group_filter::GroupFilter;
use super::modern::GroupKind;
use crate::machine::TransactionalProducer;

/// The sender of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientIdentity {
    /// The client id in the request's header; empty if there is none.
    pub id: String,
    /// The peer's address as Kafka shows it, with a leading `/`.
    pub host: String,
}

/// A request to a group coordinator. The caller has already checked permissions and topics.
#[derive(Clone, Debug, PartialEq)]
pub enum GroupCommand {
    /// JoinGroup.
    JoinGroup {
        request: JoinGroupRequest,
        /// Its version: from 4 on a new member first gets an id, from 9 on a leader can be asked
        /// to skip the assignment.
        api_version: i16,
        /// The sender.
        client: ClientIdentity,
        /// A fresh random id, in case a member id must be generated.
        fresh_id: Uuid,
    },
    /// SyncGroup.
    SyncGroup(SyncGroupRequest),
    /// Heartbeat.
    Heartbeat(HeartbeatRequest),
    /// LeaveGroup.
    LeaveGroup {
        request: LeaveGroupRequest,
        /// Its version: below 3 it names one member at the top level.
        api_version: i16,
    },
    /// ConsumerGroupHeartbeat.
    ConsumerHeartbeat(Box<ConsumerHeartbeat>),
    /// A request for the share group with this id.
    Share(String, ShareCommand),
    /// StreamsGroupHeartbeat.
    StreamsHeartbeat(Box<StreamsHeartbeat>),
    /// OffsetCommit for partitions that exist; each topic has its name and its id.
    CommitOffsets {
        request: OffsetCommitRequest,
        /// Its version: from 9 on a missing group has a code of its own.
        api_version: i16,
    },
    /// A mirror's copy of the source's offsets, in the form of `CommitOffsets`.
    CopyOffsets(OffsetCommitRequest),
    /// TxnOffsetCommit, in the form of `CommitOffsets` and with the response and the codes of its
    /// newest version.
    CommitInTransaction {
        /// The offsets.
        request: OffsetCommitRequest,
        /// Whose transaction it is.
        producer: TransactionalProducer,
    },
    /// WriteTxnMarkers: commits or discards the offsets of a transaction.
    EndTransaction {
        marker: EndTransactionMarker,
        /// The check that the log makes before it appends.
        guard: TransactionGuard,
    },
    /// OffsetFetch of one group; `offset_fetch` splits requests for several. Each topic has its
    /// name and its id, which is nil if the topic does not exist.
    FetchOffsets(OffsetFetchRequestGroup),
    /// Like `FetchOffsets`, but an offset that an open transaction may change is an error
    /// (KIP-447).
    FetchStableOffsets(OffsetFetchRequestGroup),
    /// `FetchOffsets` or `FetchStableOffsets` for several groups of this shard. It never waits.
    FetchMany { groups: Vec<OffsetFetchRequestGroup>, requires_stable: bool },
    /// ListGroups: this shard's part of the response.
    ListGroups(Arc<GroupFilter>),
    /// Describes the groups with these ids, which are this shard's part of a request.
    Describe(DescribeApi, Vec<String>),
    /// DeleteGroups: one group.
    DeleteGroup { group_id: String },
    /// OffsetDelete.
    DeleteOffsets(OffsetDeleteRequest),
    /// Expires offsets as if their retention time had passed.
    ExpireOffsets {
        /// The group, or all.
        group_id: Option<String>,
    },
    /// Evicts all members, and deletes all groups with their offsets.
    DeleteAll,
    /// A test's fault for the group with this id.
    Disrupt(String, Disruption),
    /// Topics were deleted: their offsets are removed.
    TopicsDeleted {
        /// Their names and ids.
        topics: BTreeSet<(String, Uuid)>,
        /// Later commits stay: they belong to a topic that came back under the same id, as mirror
        /// topics do.
        until: TimestampMs,
    },
}

/// The request that a description is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DescribeApi {
    /// DescribeGroups, with its version: from 6 on a missing group is an error.
    Classic { api_version: i16 },
    /// ConsumerGroupDescribe, ShareGroupDescribe or StreamsGroupDescribe.
    Modern(GroupKind),
}

/// A fault that a test injects into a group.
#[derive(Clone, Debug, PartialEq)]
pub enum Disruption {
    /// Makes all members of a stable group revoke all their partitions. The response,
    /// [`GroupResponse::Disrupted`], comes when the group is stable again.
    Rebalance,
    /// Removes the member with this id, or all members, as if their sessions had timed out. The
    /// response is [`GroupResponse::Disrupted`].
    Expire(Option<String>),
    /// Removes all members and commits these offsets in the same step, so that no member's commit
    /// can come after them. The response is that to [`GroupCommand::CommitOffsets`].
    Rewind(OffsetCommitRequest),
}

/// The offsets of one group.
#[derive(Clone, Debug, PartialEq)]
pub struct FetchedOffsets {
    pub offsets: OffsetFetchResponseGroup,
    /// The partitions with an offset that have been mirrored since its commit.
    pub mirrored: BTreeSet<TopicIdPartition>,
}

/// A group coordinator's response.
#[derive(Clone, Debug, PartialEq)]
pub enum GroupResponse {
    /// To a request for offsets that has failed as a whole: the code for the client.
    Failed(ErrorCode),
    /// To JoinGroup.
    JoinGroup(JoinGroupResponse),
    /// To SyncGroup.
    SyncGroup(SyncGroupResponse),
    /// To Heartbeat.
    Heartbeat(HeartbeatResponse),
    /// To LeaveGroup.
    LeaveGroup(LeaveGroupResponse),
    /// To ConsumerHeartbeat.
    ConsumerHeartbeat(ConsumerGroupHeartbeatResponse),
    /// To ConsumerHeartbeat, which had no effect: the caller repeats it with the topics that match
    /// this regular expression. Only the caller knows which of them the member may describe.
    ResolveRegex(String),
    /// To Disrupt, and to any request for a share group or a streams group: an error and its
    /// message.
    Refused(ErrorCode, String),
    /// To a share group's heartbeat. The caller sends the request to the share coordinators, and
    /// reports with [`ShareCommand::Initialized`].
    ShareHeartbeat(ShareGroupHeartbeatResponse, Option<InitializeShareGroupStateRequest>),
    /// To DeleteGroup, for a share group that has state. The caller sends the request to the share
    /// coordinators, reports with [`ShareCommand::Deleted`], and repeats the command.
    DeleteShareState(DeleteShareGroupStateRequest),
    /// To [`ShareCommand::ListPartitions`].
    SharePartitions(Vec<requested::DescribeShareGroupOffsetsRequestTopic>),
    /// To [`ShareCommand::AlterOffsets`]. The caller continues as after a heartbeat.
    ResetShareState(InitializeShareGroupStateRequest),
    /// To a report about share state, which the log has now.
    ShareStateRecorded,
    /// To StreamsHeartbeat, with the internal topics that the caller has to create.
    StreamsHeartbeat(Box<StreamsGroupHeartbeatResponse>, Vec<CreatableTopic>),
    /// To CommitOffsets.
    CommitOffsets(OffsetCommitResponse),
    /// To EndTransaction: the code of the log, or NOT_COORDINATOR.
    EndTransaction(ErrorCode),
    /// To FetchOffsets and FetchStableOffsets.
    FetchOffsets(FetchedOffsets),
    /// To FetchMany: one for each group, in the same order. `None` for a group that needs a
    /// command of its own, because it may have to wait for a mirror's source.
    FetchMany(Vec<Option<FetchedOffsets>>),
    /// To ListGroups.
    ListGroups(ListGroupsResponse),
    /// To Describe: one for each id, in the same order.
    Descriptions(Vec<GroupDescription>),
    /// To DeleteGroup.
    DeleteGroup(ErrorCode),
    /// To DeleteOffsets.
    DeleteOffsets(OffsetDeleteResponse),
    /// To ExpireOffsets and DeleteAll: the groups that were deleted or have lost offsets.
    Removed(Result<BTreeSet<String>, ErrorCode>),
    /// To Disrupt: the client ids of the members that were affected.
    Disrupted(Vec<String>),
    /// To TopicsDeleted: the tombstones are committed, or none were needed. On an error the caller
    /// retries.
    TopicsDeleted(ErrorCode),
}

/// One group, in the form that its [`DescribeApi`] calls for.
#[derive(Clone, Debug, PartialEq)]
pub enum GroupDescription {
    Classic(DescribedGroup),
    Consumer(consumer_group_describe_response::DescribedGroup),
    Share(share_group_describe_response::DescribedGroup),
    Streams(Box<streams_group_describe_response::DescribedGroup>),
    /// There is no share group or streams group with that id: an error and its message.
    Refused(ErrorCode, String),
}

/// A request for one share group.
#[derive(Clone, Debug, PartialEq)]
pub enum ShareCommand {
    /// ShareGroupHeartbeat.
    Heartbeat(ShareGroupHeartbeatRequest, ClientIdentity),
    /// Lists the partitions that may have a start offset.
    ListPartitions,
    /// AlterShareGroupOffsets, which creates the group if needed.
    AlterOffsets(AlterShareGroupOffsetsRequest),
    /// A mirror's copy of the source's start offsets, in the form of `AlterOffsets`.
    CopyOffsets(AlterShareGroupOffsetsRequest),
    /// DeleteShareGroupOffsets for these topics. The response is a
    /// [`GroupResponse::DeleteShareState`] with those that have state.
    DeleteOffsets(BTreeSet<Uuid>),
    /// This request has ended, and the share coordinators have confirmed these partitions.
    Initialized(InitializeShareGroupStateRequest, BTreeSet<(Uuid, i32)>),
    /// The share coordinators have deleted the state in these topics.
    Deleted(Vec<Uuid>),
}

/// A StreamsGroupHeartbeat request with its context.
#[derive(Clone, Debug, PartialEq)]
pub struct StreamsHeartbeat {
    pub request: StreamsGroupHeartbeatRequest,
    /// Its version: from 1 on, missing client tags are reported.
    pub api_version: i16,
    /// The sender.
    pub client: ClientIdentity,
}

/// A ConsumerGroupHeartbeat request with its context.
#[derive(Clone, Debug, PartialEq)]
pub struct ConsumerHeartbeat {
    pub request: ConsumerGroupHeartbeatRequest,
    /// The sender.
    pub client: ClientIdentity,
    /// A fresh random id in version 0, where the coordinator names new members.
    pub fresh_id: Option<Uuid>,
    /// Set in the second attempt, after [`GroupResponse::ResolveRegex`].
    pub matches: Option<RegexMatches>,
}

/// The topics that match a regular expression, and that the member may describe.
#[derive(Clone, Debug, PartialEq)]
pub struct RegexMatches {
    /// The regular expression.
    pub regex: String,
    /// The version of the metadata, read before the topics were.
    pub version: i64,
    /// Their names.
    pub topics: BTreeSet<String>,
}

/// The sender of an OffsetCommit or a TxnOffsetCommit.
pub(super) struct Committer<'a> {
    pub group_id: &'a str,
    pub member_id: &'a str,
    pub instance_id: Option<&'a str>,
    /// The generation or the member epoch; negative from a client that is not a member.
    pub generation: i32,
    pub api_version: i16,
    pub is_transactional: bool,
}
