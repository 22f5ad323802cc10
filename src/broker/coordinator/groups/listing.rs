//! ListGroups (versions 0 to 5) and DescribeGroups (0 to 6).

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use protocol::ids::TimestampMs;
use protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use protocol::messages::list_groups_response::ListedGroup;
use protocol::messages::{ListGroupsRequest, ListGroupsResponse};

use super::GroupMachine;
use super::group::{Group, GroupState};

/// The type of classic groups, as named in the types filter.
const CLASSIC: &str = "classic";

/// The first version in which a missing group is an error (KIP-1043).
const NOT_FOUND_VERSION: i16 = 6;

/// The filters of a ListGroups request, in lower case. All coordinators share one copy.
#[derive(Debug, Default, PartialEq)]
pub struct GroupFilter {
    states: BTreeSet<String>,
    types: BTreeSet<String>,
}

impl GroupFilter {
    /// The filters of `request`. An empty one accepts every group.
    #[must_use]
    pub fn of(request: &ListGroupsRequest) -> Arc<GroupFilter> {
        Arc::new(GroupFilter {
            states: lowercase(&request.states_filter),
            types: lowercase(&request.types_filter),
        })
    }
}

impl GroupMachine {
    /// A group that has only offsets appears as an empty classic one.
    fn classic_group(&self, group_id: &str) -> Option<Cow<'_, Group>> {
        self.groups.classic.get(group_id).map(Cow::Borrowed).or_else(|| {
            (self.offsets.has_group(group_id) && !self.groups.contains(group_id))
                .then(|| Cow::Owned(Group::new(group_id, TimestampMs::NONE)))
        })
    }

    fn listed(&self, group_id: &str) -> Option<ListedGroup> {
        let (protocol_type, state, group_type) = match self.groups.modern(group_id) {
            Some(group) => {
                (Some(group.kind().name().to_owned()), group.state().name(), group.kind().name())
            }
            None => {
                let group = self.classic_group(group_id)?;
                (group.protocol_type.clone(), group.state_name(), CLASSIC)
            }
        };
        Some(ListedGroup {
            group_id: group_id.to_owned(),
            protocol_type: protocol_type.unwrap_or_default(),
            group_state: state.to_owned(),
            group_type: group_type.to_owned(),
        })
    }

    pub(super) fn list(&self, filter: &GroupFilter) -> ListGroupsResponse {
        let ids: BTreeSet<&String> = self.groups.ids().chain(self.offsets.group_ids()).collect();
        let groups = ids
            .into_iter()
            .filter_map(|id| self.listed(id))
            .filter(|group| passes_filter(&filter.states, &group.group_state))
            .filter(|group| passes_filter(&filter.types, &group.group_type))
            .collect();
        ListGroupsResponse { groups, ..ListGroupsResponse::default() }
    }

    pub(super) fn describe(&self, group_id: &str, api_version: i16) -> DescribedGroup {
        let fault =
            if self.groups.contains(group_id) { "is not a classic group" } else { "not found" };
        let dead = DescribedGroup {
            group_id: group_id.to_owned(),
            group_state: "Dead".to_owned(),
            ..DescribedGroup::default()
        };
        match self.classic_group(group_id) {
            Some(group) => group.describe(),
            None if api_version >= NOT_FOUND_VERSION => DescribedGroup {
                error_code: ErrorCode::GroupIdNotFound.code(),
                error_message: Some(format!("Group {group_id} {fault}.")),
                ..dead
            },
            None => dead,
        }
    }
}

impl Group {
    fn describe(&self) -> DescribedGroup {
        let is_stable = matches!(self.state, GroupState::Stable { .. });
        let protocol = if is_stable { self.protocol.clone() } else { None };
        let members = self
            .members
            .values()
            .map(|member| DescribedGroupMember {
                member_id: member.id.clone(),
                group_instance_id: member.instance_id.clone(),
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                member_metadata: protocol
                    .as_deref()
                    .map_or_else(Bytes::new, |protocol| member.metadata(protocol)),
                member_assignment: if is_stable {
                    member.assignment.clone()
                } else {
                    Bytes::new()
                },
            })
            .collect();
        DescribedGroup {
            group_id: self.id.clone(),
            group_state: self.state_name().to_owned(),
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            protocol_data: protocol.unwrap_or_default(),
            members,
            ..DescribedGroup::default()
        }
    }
}

fn lowercase(names: &[String]) -> BTreeSet<String> {
    names.iter().map(|name| name.to_ascii_lowercase()).collect()
}

/// An empty filter accepts every value.
fn passes_filter(accepted: &BTreeSet<String>, value: &str) -> bool {
    accepted.is_empty() || accepted.contains(&value.to_ascii_lowercase())
}
