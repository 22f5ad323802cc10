//! Copies the `share.*` settings of share groups that read the mirror's topics. Other consumers
//! bring theirs along, but a share group with the defaults here could skip its backlog.
//!
//! A value that is set here stays, since the group may read other topics too. If it is known
//! to, nothing is copied.

use std::collections::BTreeSet;

use config::ShareGroupConfig;
use protocol::error_code::ErrorCode;
use protocol::messages::describe_configs_request::DescribeConfigsResource;
use protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use raft::{ExplicitSettings, ResourceKind};

use super::groups::SourceGroups;
use super::settings::{self, SET};
use super::{SOURCE_DEADLINE, SyncContext, expect, join_errors, offsets};
use crate::mirrors::sync_status::StepResult;

/// Groups per request.
const GROUPS_MAX: usize = 100;

/// `ConfigSource`: set on the group.
const SET_ON_GROUP: i8 = 8;

/// The settings that decide which records a group gets. No broker setting changes their defaults.
const DECISIVE: [&str; 2] = ["share.auto.offset.reset", "share.isolation.level"];

/// Remembers the groups that a copy of offsets has found, and copies the settings of new ones.
pub(super) async fn note_readers(context: &SyncContext, source: &SourceGroups) {
    let new = {
        let mut known = context.shared.syncs.share_readers.lock();
        known.retain(|it| !source.errors.is_empty() || source.share_readers.contains(it));
        Vec::from_iter(
            source.share_readers.iter().filter(|it| known.insert((*it).clone())).cloned(),
        )
    };
    // The next sync repeats and reports what fails.
    drop(copy(context, &new, false).await);
}

/// Completes the step that had the result `of_topics`. If it `is_last` before a stop, decisive
/// values that differ count as errors, so that the summary names them.
pub(super) async fn sync(
    context: &SyncContext,
    of_topics: Result<(), String>,
    is_last: bool,
) -> StepResult {
    let mut names = Vec::new();
    if context.host.image().active_topics(context.mirror()).next().is_some() {
        names.extend(context.shared.syncs.share_readers.lock().iter().cloned());
    }
    let of_groups = copy(context, &names, is_last).await;
    join_errors(of_topics.err().into_iter().chain(of_groups.err()).collect()).map(|()| None)
}

async fn copy(context: &SyncContext, names: &[String], is_last: bool) -> Result<(), String> {
    let (mut resources, mut errors, mut found) = (Vec::new(), Vec::new(), Vec::new());
    for (group, theirs) in read(context, names).await? {
        let Ok(theirs) = theirs.map_err(|error| errors.push(error)) else { continue };
        let image = context.host.image();
        let ours = image.configs.settings(ResourceKind::Group, &group);
        let mut new = merged(&context.host.config.groups.share, ours, &theirs);
        new.retain(|name, _| !ours.contains_key(name));
        found.push((group, theirs, new));
    }
    let due = Vec::from_iter(found.iter().filter(|(.., new)| !new.is_empty()).map(|it| &it.0));
    let allowed = Box::pin(changeable(context, &due, &mut errors)).await;
    for (group, theirs, new) in found {
        let is_copied = allowed.contains(&group);
        if is_last {
            let phrases = differences(context, &group, &theirs, is_copied);
            errors.extend(phrases.iter().map(|it| format!("group {group}: {it}")));
        }
        let set =
            |(name, value)| AlterableConfig { name, config_operation: SET, value: Some(value) };
        if is_copied {
            resources.push(AlterConfigsResource {
                resource_type: ResourceKind::Group.code(),
                resource_name: group,
                configs: new.into_iter().map(set).collect(),
            });
        }
    }
    for part in resources.chunks(GROUPS_MAX) {
        let groups = Vec::from_iter(part.iter().map(|it| &it.resource_name));
        tracing::info!(mirror = context.mirror(), ?groups, "copying group settings");
        errors.extend(settings::alter(context, part.to_vec()).await?);
    }
    join_errors(errors)
}

/// The groups that are known to have no start offsets here in topics outside the mirror.
async fn changeable(
    context: &SyncContext,
    groups: &[&String],
    errors: &mut Vec<String>,
) -> BTreeSet<String> {
    if groups.is_empty() {
        return BTreeSet::new();
    }
    let shares = Vec::from_iter(groups.iter().map(|it| (*it, true)));
    let mut known = offsets::load_offsets(context, &shares, errors).await;
    let (image, mirror) = (context.host.image(), context.mirror());
    let mirrored = BTreeSet::from_iter(image.mirror_topics(mirror).map(|it| it.id));
    known.retain(|_, starts| starts.keys().all(|it| mirrored.contains(&it.topic_id)));
    let skipped = Vec::from_iter(groups.iter().filter(|it| !known.contains_key(it.as_str())));
    if !skipped.is_empty() {
        tracing::info!(
            mirror,
            groups = ?skipped,
            "not copying settings: the groups read other topics here, or cannot be described"
        );
    }
    known.into_keys().collect()
}

/// Our settings, and those of theirs that we lack and that this broker's limits allow.
fn merged(
    limits: &ShareGroupConfig,
    ours: &ExplicitSettings,
    theirs: &ExplicitSettings,
) -> ExplicitSettings {
    let mut all = ours.clone();
    // Twice, because a heartbeat interval may be valid only with their session timeout.
    for (name, value) in theirs.iter().chain(theirs) {
        if !all.contains_key(name) {
            all.insert(name.clone(), value.clone());
            if limits.check_group(&all).is_err() {
                all.remove(name);
            }
        }
    }
    all
}

/// What each group has set at the source, as far as it is valid here.
pub(super) async fn read(
    context: &SyncContext,
    names: &[String],
) -> Result<Vec<(String, Result<ExplicitSettings, String>)>, String> {
    let mut found = Vec::new();
    for part in names.chunks(GROUPS_MAX) {
        let resources = Vec::from_iter(part.iter().map(|name| DescribeConfigsResource {
            resource_type: ResourceKind::Group.code(),
            resource_name: name.clone(),
            configuration_keys: None,
        }));
        let request = DescribeConfigsRequest { resources, ..Default::default() };
        let response: DescribeConfigsResponse =
            expect(context.client.call_any(request, SOURCE_DEADLINE).await)?;
        for result in response.results.into_iter().filter(|it| part.contains(&it.resource_name)) {
            let own = result.configs.into_iter().filter(|it| it.config_source == SET_ON_GROUP);
            let own = own.filter_map(|it| Some((it.name, it.value?))).filter(|(name, value)| {
                name.starts_with("share.") && config::check_group_setting(name, value).is_ok()
            });
            let group = result.resource_name;
            let settings = match ErrorCode::from_code(result.error_code) {
                ErrorCode::None => Ok(own.collect()),
                ErrorCode::GroupAuthorizationFailed => Err(format!(
                    "the mirror's user lacks DESCRIBE_CONFIGS on group {group} at the source"
                )),
                code => Err(format!("group {group}: {}", code.message())),
            };
            found.push((group, settings));
        }
    }
    Ok(found)
}

/// A phrase for each decisive value that differs, now or even `after_copy`, and for each value
/// that this broker's limits keep from being copied.
pub(super) fn differences(
    context: &SyncContext,
    group: &str,
    theirs: &ExplicitSettings,
    after_copy: bool,
) -> Vec<String> {
    let decisive = |own: &ExplicitSettings| -> ExplicitSettings {
        let all = config::describe_group(own, context.host.settings().broker()).into_iter();
        let decisive = all.filter(|it| DECISIVE.contains(&&*it.name));
        decisive.filter_map(|it| Some((it.name.into_owned(), it.value?))).collect()
    };
    let image = context.host.image();
    let ours = image.configs.settings(ResourceKind::Group, group);
    let after = merged(&context.host.config.groups.share, ours, theirs);
    let ours = if after_copy { &after } else { ours };
    let mut phrases = settings::differences(&decisive(ours), &decisive(theirs), false);
    for (name, there) in theirs.iter().filter(|(name, _)| !after.contains_key(*name)) {
        phrases.push(format!("{name} is {there} there, which the limits here do not allow"));
    }
    phrases
}

#[cfg(test)]
mod tests {
    use config::{BrokerConfig, Profile};

    use super::*;

    #[test]
    fn only_missing_values_within_the_limits_are_copied() {
        let parse = |text: &str| config::parse_properties(&text.replace(' ', "\n")).unwrap();
        let broker = "node.id=1 process.roles=broker,controller \
                      listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0 \
                      controller.listener.names=CONTROLLER controller.quorum.voters=1@127.0.0.1:0";
        let broker = BrokerConfig::from_settings(parse(broker), Profile::Server).unwrap();
        let ours = parse("share.delivery.count.limit=3");
        let theirs = "share.auto.offset.reset=earliest share.delivery.count.limit=4 \
                      share.record.lock.duration.ms=300000";
        let expected = parse("share.auto.offset.reset=earliest share.delivery.count.limit=3");
        assert_eq!(merged(&broker.groups.share, &ours, &parse(theirs)), expected);
    }
}
