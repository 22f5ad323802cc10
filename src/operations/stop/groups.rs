//! Finds the source's groups that block a drain for a reason that is not obvious to the operator.

use protocol::messages::check_mirror_source_response::SourceGroupStatus;

use super::activity::{Activity, GroupActivity};

/// Lists the groups that have pending offsets, that consist of Connect workers, or that have
/// members but no offsets. Returns one activity for each of these cases that occurs.
pub(super) fn special_cases(groups: &[SourceGroupStatus]) -> impl Iterator<Item = Activity> {
    let select = |reason, is_selected: fn(&&SourceGroupStatus) -> bool| {
        let selected = groups.iter().filter(is_selected);
        let names = Vec::from_iter(selected.map(|group| group.group_id.clone()));
        (!names.is_empty()).then_some(Activity::Groups(reason, names))
    };
    let pending = select(GroupActivity::PendingOffsets, |group| group.has_pending_offsets);
    let connect = select(GroupActivity::ConnectWorkers, |group| group.is_connect);
    let without_offsets = select(GroupActivity::MembersWithoutOffsets, |group| {
        group.has_members && group.offset_sum < 0 && !group.is_connect
    });
    [pending, connect, without_offsets].into_iter().flatten()
}
