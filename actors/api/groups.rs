//! JoinGroup (versions 0 to 9), SyncGroup (0 to 5), Heartbeat (0 to 4), LeaveGroup (0 to 5),
//! ListGroups (0 to 5) and DescribeGroups (0 to 6). Finds the group's coordinator and responds
//! when there is none here; the coordinator's state machine does the rest.
//!
//! Joins and syncs wait for other members. They end with their connection, or at a timeout long
//! after the rebalance should have finished.

pub(crate) mod consumer;
pub(crate) mod deletion;
mod modern;
pub(crate) mod offsets;
pub(super) mod ownership;
pub(crate) mod share;
pub(crate) mod share_offsets;
pub(crate) mod streams;
pub(crate) mod txn_offsets;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use coordinator::groups::{
    ClientIdentity, DescribeApi, GroupDescription, GroupFilter, topics_of_join,
};
use coordinator::{GroupCommand, GroupMachine, GroupResponse, partition_for};
use mirror::offset_ownership::Ruling;
use protocol::error_code::ErrorCode;
use protocol::ids::PartitionIndex;
use protocol::messages::describe_groups_response::DescribedGroup;
use protocol::messages::list_groups_response::ListedGroup;
use protocol::messages::{
    DescribeGroupsRequest, DescribeGroupsResponse, HeartbeatRequest, HeartbeatResponse,
    JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse, ListGroupsRequest,
    ListGroupsResponse, SyncGroupRequest, SyncGroupResponse,
};
use raft::acl::{Operation, ResourceType};

use self::ownership::joins::{self, Join, JoinKind};
use super::{batching, merging, standby};
use crate::coordinators::{ShardKind, locate};
use crate::error::Error;
use crate::request::context::RequestContext;

/// Timeout for requests that do not wait for other members.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a join may wait beyond its rebalance timeout. The state machine has timers of its own;
/// this only bounds what a bug would leave behind.
const REBALANCE_SLACK: Duration = Duration::from_secs(60);

/// The time between the joins of a classic consumer that waits for a mirror's stop.
const JOIN_RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Timeout for a sync, which does not know the rebalance timeout: it can be of any length.
const SYNC_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);

/// The most groups that one command reads. The requests of members pass between two commands.
const GROUPS_AT_ONCE: usize = 64;

/// First JoinGroup version whose members get their id before they join (KIP-394).
const MEMBER_ID_REQUIRED_VERSION: i16 = 4;

/// First JoinGroup version with a nullable protocol name.
const NULL_PROTOCOL_VERSION: i16 = 7;

/// First SyncGroup version that must name the protocol type and the protocol (KIP-559).
const SYNC_NAMES_PROTOCOL_FROM: i16 = 5;

/// An error code, perhaps with a message.
pub(super) struct GroupError {
    code: ErrorCode,
    message: Option<String>,
}

impl GroupError {
    pub(super) fn new(code: ErrorCode, message: impl Into<String>) -> GroupError {
        GroupError { code, message: Some(message.into()) }
    }
}

impl From<ErrorCode> for GroupError {
    fn from(code: ErrorCode) -> GroupError {
        GroupError { code, message: None }
    }
}

/// For any response but the expected one.
impl From<GroupResponse> for GroupError {
    fn from(response: GroupResponse) -> GroupError {
        match response {
            GroupResponse::Refused(code, message) => GroupError::new(code, message),
            _ => ErrorCode::UnknownServerError.into(),
        }
    }
}

/// For any description but the expected one.
impl From<GroupDescription> for GroupError {
    fn from(description: GroupDescription) -> GroupError {
        match description {
            GroupDescription::Refused(code, message) => GroupError::new(code, message),
            GroupDescription::Classic(_)
            | GroupDescription::Consumer(_)
            | GroupDescription::Share(_)
            | GroupDescription::Streams(_) => ErrorCode::UnknownServerError.into(),
        }
    }
}

/// Calls the coordinator of a group, if it is here.
async fn call_coordinator(
    context: &RequestContext,
    group_id: &str,
    command: GroupCommand,
    timeout: Duration,
) -> Result<GroupResponse, ErrorCode> {
    let response = match standby::groups::refusal(context, group_id, &command).await {
        Some(refusal) => refusal,
        None => {
            let shard = locate::group_shard(&context.broker.shards, group_id);
            let shard = shard.map_err(|refusal| refusal.code())?;
            let response = shard.call_for(context.sender(), command, timeout).await;
            let host = &context.broker.host;
            response.map_err(|error| standby::groups::client_code(host, group_id, &error))?
        }
    };

    match response {
        GroupResponse::Failed(code) => Err(code),
        response => Ok(response),
    }
}

/// Only groups with a name have members.
fn check_group_id(group_id: &str) -> Result<(), ErrorCode> {
    if group_id.is_empty() { Err(ErrorCode::InvalidGroupId) } else { Ok(()) }
}

/// Calls the coordinator of a group for one of its members.
async fn call_for_member(
    context: &RequestContext,
    group_id: &str,
    command: GroupCommand,
    timeout: Duration,
) -> Result<GroupResponse, ErrorCode> {
    check_group_id(group_id)?;
    call_coordinator(context, group_id, command, timeout).await
}

fn client_identity(context: &RequestContext) -> ClientIdentity {
    ClientIdentity {
        id: context.client_id.clone().unwrap_or_default(),
        host: context.client_host.to_string(),
    }
}

/// Handles a JoinGroup request.
pub async fn join(context: &RequestContext, request: JoinGroupRequest) -> JoinGroupResponse {
    let group_id = request.group_id.clone();
    let mut member_id = request.member_id.clone();
    let can_start_over = member_id.is_empty() && context.version >= MEMBER_ID_REQUIRED_VERSION;
    let timeout_ms = request.rebalance_timeout_ms.max(request.session_timeout_ms).max(0);
    let rebalance_timeout = Duration::from_millis(u64::from(timeout_ms.unsigned_abs()));
    let delay = context.broker.host.config.groups.initial_rebalance_delay;
    let client = client_identity(context);
    let fresh_id = context.broker.host.entropy.next_uuid();
    let api_version = context.version;
    let is_checked = joins::may_object(context, &group_id, &member_id);
    let topics = if is_checked { topics_of_join(&request) } else { Vec::new() };
    let command = GroupCommand::JoinGroup { request, api_version, client, fresh_id };
    let timeout = rebalance_timeout + delay + REBALANCE_SLACK;

    let kind = if member_id.is_empty() { JoinKind::New } else { JoinKind::Rejoin };
    let join = Join { group: &group_id, member_id: &member_id, kind, topics: &topics };
    let checked = joins::check(context, join).await;
    let joined = match checked {
        // The coordinator would fence a static member whose instance it knows by another id.
        Ok(()) if joins::is_refused_member_id(&member_id) => Err(ErrorCode::UnknownMemberId),
        Ok(()) => call_for_member(context, &group_id, command, timeout).await,
        // The consumer gets its refusal when it comes back with the id.
        Err(error) if error.code == Ruling::Refuse.code() && can_start_over => {
            member_id = joins::refused_member_id(fresh_id);
            joins::refuse_member_id(context, &group_id, &member_id);
            Err(ErrorCode::MemberIdRequired)
        }
        // Some clients give up after a few retriable errors, but join again at once after this
        // one. It takes nothing from a consumer that has no id yet.
        Err(error) if error.code == Ruling::Retry.code() && can_start_over => {
            tokio::time::sleep(JOIN_RETRY_PAUSE).await;
            Err(ErrorCode::UnknownMemberId)
        }
        Err(error) => Err(error.code),
    };
    let code = match joined {
        Ok(GroupResponse::JoinGroup(response)) => return response,
        Ok(_) => ErrorCode::UnknownServerError,
        Err(code) => code,
    };

    JoinGroupResponse {
        error_code: code.code(),
        generation_id: -1,
        protocol_name: (api_version < NULL_PROTOCOL_VERSION).then(String::new),
        member_id,
        ..JoinGroupResponse::default()
    }
}

/// Handles a SyncGroup request.
pub async fn sync(context: &RequestContext, request: SyncGroupRequest) -> SyncGroupResponse {
    let group_id = request.group_id.clone();
    // Kafka checks this before it looks up the group.
    let names_protocol = request.protocol_type.is_some() && request.protocol_name.is_some();
    if context.version >= SYNC_NAMES_PROTOCOL_FROM && !names_protocol {
        let error_code = ErrorCode::InconsistentGroupProtocol.code();
        return SyncGroupResponse { error_code, ..SyncGroupResponse::default() };
    }
    let command = GroupCommand::SyncGroup(request);
    let code = match call_for_member(context, &group_id, command, SYNC_TIMEOUT).await {
        Ok(GroupResponse::SyncGroup(response)) => return response,
        Ok(_) => ErrorCode::UnknownServerError,
        Err(code) => code,
    };
    SyncGroupResponse { error_code: code.code(), ..SyncGroupResponse::default() }
}

/// Handles a Heartbeat request.
pub async fn heartbeat(context: &RequestContext, request: HeartbeatRequest) -> HeartbeatResponse {
    let group_id = request.group_id.clone();
    let command = GroupCommand::Heartbeat(request);
    let code = match call_for_member(context, &group_id, command, CALL_TIMEOUT).await {
        Ok(GroupResponse::Heartbeat(response)) => return response,
        // As in Kafka, heartbeats succeed while the group is loading.
        Err(ErrorCode::CoordinatorLoadInProgress) => ErrorCode::None,
        Ok(_) => ErrorCode::UnknownServerError,
        Err(code) => code,
    };
    HeartbeatResponse { error_code: code.code(), ..HeartbeatResponse::default() }
}

/// Handles a LeaveGroup request.
pub async fn leave(context: &RequestContext, request: LeaveGroupRequest) -> LeaveGroupResponse {
    let group_id = request.group_id.clone();
    let command = GroupCommand::LeaveGroup { request, api_version: context.version };
    let code = match call_for_member(context, &group_id, command, CALL_TIMEOUT).await {
        Ok(GroupResponse::LeaveGroup(response)) => return response,
        Ok(_) => ErrorCode::UnknownServerError,
        Err(code) => code,
    };
    LeaveGroupResponse { error_code: code.code(), ..LeaveGroupResponse::default() }
}

/// Handles a ListGroups request with the groups of all shards on this node. The list would be
/// incomplete while a shard is loading, so it returns that error instead.
pub async fn list(context: &RequestContext, request: ListGroupsRequest) -> ListGroupsResponse {
    let (mut groups, code) = match list_all(context, &request).await {
        Ok(groups) => (groups, ErrorCode::None),
        Err(code) => (Vec::new(), code),
    };

    let access = context.access();
    if !access.allows_on_cluster(Operation::Describe) {
        groups.retain(|group| {
            access.allows(Operation::Describe, ResourceType::Group, &group.group_id)
        });
    }

    groups.sort_by(|left, right| left.group_id.cmp(&right.group_id));
    let mut response =
        ListGroupsResponse { error_code: code.code(), groups, ..Default::default() };
    if context.is_from_mirror() {
        standby::groups::add_to_list(&context.broker.host, &request, &mut response);
    }
    response
}

async fn list_all(
    context: &RequestContext,
    request: &ListGroupsRequest,
) -> Result<Vec<ListedGroup>, ErrorCode> {
    let filter = GroupFilter::of(request);
    let command = || GroupCommand::ListGroups(Arc::clone(&filter));
    let responses =
        batching::call_every_shard::<GroupMachine>(context, command, CALL_TIMEOUT).await?;

    let mut groups = Vec::new();
    for response in responses {
        let GroupResponse::ListGroups(listed) = response else {
            return Err(ErrorCode::UnknownServerError);
        };
        groups.extend(listed.groups);
    }
    Ok(groups)
}

/// Handles a DescribeGroups request.
pub async fn describe(
    context: &RequestContext,
    request: DescribeGroupsRequest,
) -> DescribeGroupsResponse {
    let group_ids = merging::names(request.groups);
    let api = DescribeApi::Classic { api_version: context.version };
    let descriptions = request_descriptions(context, api, &group_ids).await;

    let access = context.access();
    let groups = group_ids.into_iter().zip(descriptions).map(|(group_id, description)| {
        let code = match description {
            Ok(GroupDescription::Classic(mut group)) => {
                if request.include_authorized_operations && group.error_code == 0 {
                    group.authorized_operations =
                        access.authorized_operations(ResourceType::Group, &group_id);
                }
                return group;
            }
            Ok(_) => ErrorCode::UnknownServerError,
            Err(code) => code,
        };
        DescribedGroup { error_code: code.code(), group_id, ..DescribedGroup::default() }
    });
    DescribeGroupsResponse { groups: groups.collect(), ..DescribeGroupsResponse::default() }
}

/// Has groups described. The results are in the order of `group_ids`.
async fn request_descriptions(
    context: &RequestContext,
    api: DescribeApi,
    group_ids: &[String],
) -> Vec<Result<GroupDescription, ErrorCode>> {
    let command = |positions: &[usize]| {
        GroupCommand::Describe(api, positions.iter().map(|at| group_ids[*at].clone()).collect())
    };
    let query = Query {
        group_ids: group_ids.iter().map(String::as_str).collect(),
        command: &command,
        results: |response| match response {
            GroupResponse::Descriptions(groups) => Some(groups),
            _ => None,
        },
    };
    query.send(context).await
}

/// Reads something about many groups, with one command for many groups of a coordinator.
struct Query<'a, T> {
    group_ids: Vec<&'a str>,
    /// Builds the command for the groups at these positions of `group_ids`.
    command: &'a (dyn Fn(&[usize]) -> GroupCommand + Sync),
    /// Takes a result for each of those groups out of the response, if it is the expected one.
    results: fn(GroupResponse) -> Option<Vec<T>>,
}

/// The results of one coordinator. If some are missing at the end, `failure` is the reason.
struct ShardResults<T> {
    results: VecDeque<T>,
    failure: Option<Error>,
}

impl<T: Send> Query<'_, T> {
    /// Returns the results in the order of the groups.
    async fn send(&self, context: &RequestContext) -> Vec<Result<T, ErrorCode>> {
        let host = &context.broker.host;
        let Some(count) = locate::partition_count(&host.image(), ShardKind::Group) else {
            return self.group_ids.iter().map(|_| Err(ErrorCode::NotCoordinator)).collect();
        };

        let shards: Vec<_> = self.group_ids.iter().map(|id| partition_for(id, count)).collect();
        let mut by_shard: BTreeMap<PartitionIndex, Vec<usize>> = BTreeMap::new();
        for (position, shard) in shards.iter().enumerate() {
            by_shard.entry(*shard).or_default().push(position);
        }

        let calls = by_shard.iter().map(|(shard, positions)| async move {
            let mut results = VecDeque::new();
            let failure = self.send_to(context, *shard, positions, &mut results).await.err();
            (*shard, ShardResults { results, failure })
        });
        let answers = batching::call_shards(context, calls.collect()).await;
        let mut answers: BTreeMap<_, _> = answers.into_iter().collect();

        let results = self.group_ids.iter().zip(&shards).map(|(group_id, shard)| {
            let answer = answers.get_mut(shard).expect("every shard with a group was called");
            answer.results.pop_front().ok_or_else(|| match &answer.failure {
                Some(error) => standby::groups::client_code(host, group_id, error),
                None => ErrorCode::UnknownServerError,
            })
        });
        results.collect()
    }

    /// Stops at the first error, because each further command could take as long to fail.
    async fn send_to(
        &self,
        context: &RequestContext,
        partition: PartitionIndex,
        positions: &[usize],
        results: &mut VecDeque<T>,
    ) -> Result<(), Error> {
        let shard = locate::shard::<GroupMachine>(&context.broker.shards, partition)?;

        for chunk in positions.chunks(GROUPS_AT_ONCE) {
            let command = (self.command)(chunk);
            let response = shard.call_for(context.sender(), command, CALL_TIMEOUT).await?;
            let Some(more) = (self.results)(response) else { break };

            if results.is_empty() {
                *results = more.into();
            } else {
                results.extend(more);
            }
        }
        Ok(())
    }
}
