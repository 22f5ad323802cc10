//! Code shared by the handlers for consumer groups, share groups and streams groups: whether the
//! kind of group is enabled, the caller's access to topics, and the responses for errors.

use coordinator::groups::{DescribeApi, GroupDescription, GroupKind};
use protocol::error_code::ErrorCode;
use protocol::messages;
use raft::acl::{Operation, ResourceType};

use super::{GroupError, check_group_id, request_descriptions};
use crate::api::merging;
use crate::request::context::RequestContext;

/// Refuses a request for a kind of group that the broker's settings or a feature have disabled.
pub(super) fn check_enabled(context: &RequestContext, kind: GroupKind) -> Result<(), ErrorCode> {
    let config = &context.broker.host.config.groups;
    let image = context.broker.host.image();
    let is_enabled = match kind {
        GroupKind::Consumer => config.consumer.is_enabled && image.group_version() > 0,
        GroupKind::Share => image.share_version() > 0,
        GroupKind::Streams => config.streams.is_enabled && image.streams_version() > 0,
    };
    if is_enabled { Ok(()) } else { Err(ErrorCode::UnsupportedVersion) }
}

/// A member needs DESCRIBE on the topics that it names.
pub(super) fn check_topics<'a>(
    context: &RequestContext,
    mut topics: impl Iterator<Item = &'a String>,
) -> Result<(), ErrorCode> {
    let access = context.access();
    topics
        .try_for_each(|topic| access.check(Operation::Describe, ResourceType::Topic, topic))
        .map_err(|denial| denial.code())
}

/// A group is described only to those who may describe its topics.
pub(super) fn check_visible<'a>(
    context: &RequestContext,
    mut topics: impl Iterator<Item = &'a String>,
) -> Result<(), GroupError> {
    let access = context.access();
    if topics.all(|topic| access.allows(Operation::Describe, ResourceType::Topic, topic)) {
        return Ok(());
    }
    let message = "The group reads topics that the client is not authorized to describe.";
    Err(GroupError::new(ErrorCode::TopicAuthorizationFailed, message))
}

/// One group in the response to a describe request.
pub(super) trait Description {
    const KIND: GroupKind;

    fn refused(group_id: String, error: GroupError) -> Self;

    /// Adds the caller's permissions on the group, unless the entry reports an error.
    fn add_authorized_operations(&mut self, context: &RequestContext);
}

/// Describes each of the groups once. `extract` takes a description of its own kind, and checks
/// that the caller may see it.
pub(super) async fn describe<D: Description>(
    context: &RequestContext,
    group_ids: Vec<String>,
    include_authorized_operations: bool,
    extract: fn(&RequestContext, GroupDescription) -> Result<D, GroupError>,
) -> Vec<D> {
    let group_ids = merging::names(group_ids);
    if let Err(code) = check_enabled(context, D::KIND) {
        return group_ids.into_iter().map(|id| D::refused(id, code.into())).collect();
    }

    let descriptions =
        request_descriptions(context, DescribeApi::Modern(D::KIND), &group_ids).await;
    let groups = group_ids.into_iter().zip(descriptions).map(|(group_id, description)| {
        let mut group = check_group_id(&group_id)
            .and(description)
            .map_err(GroupError::from)
            .and_then(|description| extract(context, description))
            .unwrap_or_else(|error| D::refused(group_id, error));
        if include_authorized_operations {
            group.add_authorized_operations(context);
        }
        group
    });
    groups.collect()
}

/// Implements [`Description`]. The generated types have the same fields, but no common trait.
macro_rules! descriptions {
    ($($kind:ident => $response:ident,)*) => {$(
        impl Description for messages::$response::DescribedGroup {
            const KIND: GroupKind = GroupKind::$kind;

            fn refused(group_id: String, error: GroupError) -> Self {
                let error_code = error.code.code();
                Self { group_id, error_code, error_message: error.message, ..Self::default() }
            }

            fn add_authorized_operations(&mut self, context: &RequestContext) {
                if self.error_code == 0 {
                    let access = context.access();
                    self.authorized_operations =
                        access.authorized_operations(ResourceType::Group, &self.group_id);
                }
            }
        }
    )*};
}

descriptions! {
    Consumer => consumer_group_describe_response,
    Share => share_group_describe_response,
    Streams => streams_group_describe_response,
}

/// Converts a [`GroupError`] into each response that has a code and a message at its top.
macro_rules! error_responses {
    ($($response:ident,)*) => {$(
        impl From<GroupError> for messages::$response {
            fn from(GroupError { code, message }: GroupError) -> Self {
                Self { error_code: code.code(), error_message: message, ..Self::default() }
            }
        }
    )*};
}

error_responses! {
    ConsumerGroupHeartbeatResponse,
    ShareGroupHeartbeatResponse,
    StreamsGroupHeartbeatResponse,
    StreamsGroupTopologyDescriptionUpdateResponse,
    AlterShareGroupOffsetsResponse,
    DeleteShareGroupOffsetsResponse,
}
