//! ListGroups (versions 0 to 5) and DescribeGroups (0 to 6). The other kinds of groups describe
//! themselves.

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use protocol::ids::TimestampMs;
use protocol::messages::ListGroupsResponse;
use protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use protocol::messages::list_groups_response::ListedGroup;

use super::group::{Group, GroupState};
use super::{DescribeApi, GroupDescription, GroupFilter, GroupKind, GroupMachine};

/// The type of classic groups, as named in the types filter.
const CLASSIC: &str = "classic";

/// The state of a group that has only offsets. It appears as a classic group.
const EMPTY: &str = "Empty";

/// The first version in which a missing group is an error (KIP-1043).
const NOT_FOUND_VERSION: i16 = 6;

impl GroupMachine {
    /// The groups that pass the filter, in no particular order.
    pub(super) fn list(&self, filter: &GroupFilter) -> ListGroupsResponse {
        let mut groups = Vec::new();
        let mut add = |id: &str, protocol_type: &str, state: &str, group_type: &str| {
            if filter.accepts(state, group_type) {
                groups.push(ListedGroup {
                    group_id: id.to_owned(),
                    protocol_type: protocol_type.to_owned(),
                    group_state: state.to_owned(),
                    group_type: group_type.to_owned(),
                });
            }
        };

        for (id, group) in &self.groups.classic {
            let protocol_type = group.protocol_type.as_deref().unwrap_or_default();
            add(id, protocol_type, group.state_name(), CLASSIC);
        }
        for (id, group) in self.groups.all_modern() {
            add(id, group.kind().name(), group.state().name(), group.kind().name());
        }
        for id in self.offsets.group_ids().filter(|id| !self.groups.contains(id)) {
            add(id, "", EMPTY, CLASSIC);
        }

        ListGroupsResponse { groups, ..ListGroupsResponse::default() }
    }

    pub(super) fn describe(
        &mut self,
        now: TimestampMs,
        api: DescribeApi,
        group_id: String,
    ) -> GroupDescription {
        match api {
            DescribeApi::Classic { api_version } => {
                GroupDescription::Classic(self.describe_classic_group(group_id, api_version))
            }
            DescribeApi::Modern(GroupKind::Consumer) => {
                GroupDescription::Consumer(self.describe_consumer_group(now, group_id))
            }
            DescribeApi::Modern(GroupKind::Share) => self.describe_share_group(now, &group_id),
            DescribeApi::Modern(GroupKind::Streams) => self.describe_streams_group(now, &group_id),
        }
    }

    fn describe_classic_group(&self, group_id: String, api_version: i16) -> DescribedGroup {
        if let Some(group) = self.groups.classic.get(&group_id) {
            return group.describe(group_id);
        }

        let is_modern = self.groups.modern(&group_id).is_some();
        if !is_modern && self.offsets.has_group(&group_id) {
            return DescribedGroup {
                group_id,
                group_state: EMPTY.to_owned(),
                ..Default::default()
            };
        }

        let fault = if is_modern { "is not a classic group" } else { "not found" };
        let mut dead =
            DescribedGroup { group_id, group_state: "Dead".to_owned(), ..Default::default() };
        if api_version >= NOT_FOUND_VERSION {
            dead.error_code = ErrorCode::GroupIdNotFound.code();
            dead.error_message = Some(format!("Group {} {fault}.", dead.group_id));
        }
        dead
    }
}

impl Group {
    fn describe(&self, group_id: String) -> DescribedGroup {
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
            group_id,
            group_state: self.state_name().to_owned(),
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            protocol_data: protocol.unwrap_or_default(),
            members,
            ..DescribedGroup::default()
        }
    }
}
