//! Permissions that the commands of a failback and a restore need beyond those of their rules.

use mirror::standby::positions::Translation;
use protocol::messages::{
    AttachMirrorTopicsRequest, BindMirrorSourceRequest, DescribeStagedTopicsRequest,
    StageMirrorTopicsRequest, SwapMirrorTopicsRequest,
};
use raft::ResourceKind;
use raft::acl::{Operation, ResourceType};

use super::guarded_settings::reason_against_new_topics;
use crate::api::authorization::Divided;
use crate::api::authorization::mirror_permissions::{
    CommandRefusal, all_or_nothing, check_admin, check_writes,
};
use crate::request::access::CallerAccess;

/// The records of an attached topic can be replaced with those of any topic of the source.
pub(crate) fn attach(access: &CallerAccess<'_>, request: AttachMirrorTopicsRequest) -> Divided {
    let checked = check_admin(access, "The mirror would take over topics of this cluster.");
    all_or_nothing(request.into(), checked)
}

/// Even a check sends the mirror's password to an address of the caller's choice.
pub(crate) fn bind(access: &CallerAccess<'_>, request: BindMirrorSourceRequest) -> Divided {
    let checked = check_admin(access, "Another cluster would become the mirror's source.");
    all_or_nothing(request.into(), checked)
}

/// Any action can affect the topics that are staged already, so it needs their permissions too.
pub(crate) fn stage(access: &CallerAccess<'_>, request: StageMirrorTopicsRequest) -> Divided {
    let image = access.image();
    let mirror = &request.mirror_name;
    let staged = image.staging_topics_of(mirror).map(|(_, staging)| &*staging.live_name);
    let named = request.topics.iter().map(|topic| &*topic.topic_name);
    let checked = check_swap(access, mirror, &named.chain(staged).collect::<Vec<_>>());
    all_or_nothing(request.into(), checked)
}

/// A failback sends this first, and so learns before any change whether it may swap.
pub(crate) fn describe_staged(
    access: &CallerAccess<'_>,
    request: DescribeStagedTopicsRequest,
) -> Divided {
    let topics: Vec<_> = request.topics.iter().map(|topic| &*topic.topic_name).collect();
    let checked = check_swap(access, &request.mirror_name, &topics);
    all_or_nothing(request.into(), checked)
}

/// A swap needs the same permissions as a start of its topics.
pub(crate) fn swap(access: &CallerAccess<'_>, request: SwapMirrorTopicsRequest) -> Divided {
    let topics: Vec<_> = request.topics.iter().map(|topic| &*topic.topic_name).collect();
    let checked = check_swap(access, &request.mirror_name, &topics);
    let checked = checked.and_then(|()| check_named_groups(access, &request));
    all_or_nothing(request.into(), checked)
}

/// Setting a group's offset needs READ on the group, unless the source sets that offset anyway.
fn check_named_groups(
    access: &CallerAccess<'_>,
    request: &SwapMirrorTopicsRequest,
) -> Result<(), CommandRefusal> {
    if access.allows_on_cluster(Operation::Alter) {
        return Ok(());
    }
    let copied = access.image().group_patterns(&request.mirror_name);
    let is_copied = |group: &str| copied.as_ref().is_some_and(|copied| copied.matches(group));
    let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    for translation in
        partitions.filter_map(|partition| Translation::decode(&partition.translation))
    {
        for group in translation.named_groups().filter(|group| !is_copied(group)) {
            access.check(Operation::Read, ResourceType::Group, group).map_err(|denial| {
                CommandRefusal { code: denial.code().code(), message: denial.to_string() }
            })?;
        }
    }
    Ok(())
}

fn check_swap(
    access: &CallerAccess<'_>,
    mirror: &str,
    topics: &[&str],
) -> Result<(), CommandRefusal> {
    check_writes(access, topics.iter().copied())?;
    let image = access.image();
    let settings = image.configs.settings(ResourceKind::Mirror, mirror);
    match reason_against_new_topics(settings) {
        Some(reason) if !topics.is_empty() => check_admin(access, reason),
        Some(_) | None => Ok(()),
    }
}
