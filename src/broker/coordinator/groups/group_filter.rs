//! Selects the groups that a ListGroups request asks for.

use std::collections::BTreeSet;
use std::sync::Arc;

use protocol::messages::ListGroupsRequest;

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

    pub(super) fn accepts(&self, state: &str, group_type: &str) -> bool {
        passes_filter(&self.states, state) && passes_filter(&self.types, group_type)
    }
}

fn lowercase(names: &[String]) -> BTreeSet<String> {
    names.iter().map(|name| name.to_ascii_lowercase()).collect()
}

/// An empty filter accepts every value.
fn passes_filter(accepted: &BTreeSet<String>, value: &str) -> bool {
    accepted.is_empty() || accepted.contains(&value.to_ascii_lowercase())
}
