//! Explains why some of the source's groups hold up a drain, and what the operator can do.

use protocol::messages::check_mirror_source_response::SourceGroupStatus;

use crate::mirrors::problems::some_of;

const EXCLUDE: &str = "add them to the mirror's mirror.groups.exclude until the drain is over";

/// A line for each kind of group that the drain waits for, beyond those that simply have members.
pub(super) fn explain(groups: &[SourceGroupStatus]) -> impl Iterator<Item = String> {
    let names = |is_selected: fn(&&SourceGroupStatus) -> bool| {
        let names = groups.iter().filter(is_selected).map(|group| group.group_id.as_str());
        let names = Vec::from_iter(names);
        (!names.is_empty()).then(|| some_of(&names))
    };
    let pending = names(|group| group.has_pending_offsets)
        .map(|names| format!("groups whose offsets wait for the end of a transaction: {names}"));
    let connect = names(|group| group.is_connect).map(|names| {
        format!(
            "workers of Kafka Connect, in the groups: {names}. Shut the workers down. The source \
             does not reveal their topics: if these groups use none of the drained ones, \
             {EXCLUDE}."
        )
    });
    // A group whose topics the mirror cannot see may hold up a drain needlessly.
    let unrelated = names(|group| group.has_members && group.offset_sum < 0 && !group.is_connect);
    let unrelated = unrelated.map(|names| {
        format!(
            "groups with members, but without offsets in these topics: {names}. If they read \
             other topics, {EXCLUDE}."
        )
    });
    [pending, connect, unrelated].into_iter().flatten()
}
