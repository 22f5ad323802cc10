//! Finds the source's groups that hold up a drain for a reason that needs an explanation.

use protocol::messages::check_mirror_source_response::SourceGroupStatus;

use super::activity::{Activity, GroupActivity};

/// The groups that the drain waits for, beyond those that simply have members.
pub(super) fn special_cases(groups: &[SourceGroupStatus]) -> impl Iterator<Item = Activity> {
    let select = |why, is_selected: fn(&&SourceGroupStatus) -> bool| {
        let selected = groups.iter().filter(is_selected);
        let names = Vec::from_iter(selected.map(|group| group.group_id.clone()));
        (!names.is_empty()).then_some(Activity::Groups(why, names))
    };
    let pending = select(GroupActivity::PendingOffsets, |group| group.has_pending_offsets);
    let connect = select(GroupActivity::ConnectWorkers, |group| group.is_connect);
    let unrelated = select(GroupActivity::MembersWithoutOffsets, |group| {
        group.has_members && group.offset_sum < 0 && !group.is_connect
    });
    [pending, connect, unrelated].into_iter().flatten()
}
