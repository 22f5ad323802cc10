//! Copies the `share.*` settings of share groups that read the mirror's topics. Other consumers
//! bring theirs along, but a share group with the defaults here could skip its backlog.
//!
//! A value that is set here stays, since the group may read other topics too.

use protocol::error_code::ErrorCode;
use protocol::messages::describe_configs_request::DescribeConfigsResource;
use protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use raft::{ExplicitSettings, ResourceKind};

use super::groups::SourceGroups;
use super::settings::{self, SET};
use super::{SOURCE_DEADLINE, SyncContext, expect, join_errors};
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
    let (mut resources, mut errors) = (Vec::new(), Vec::new());
    for (group, theirs) in read(context, names).await? {
        let Ok(mut theirs) = theirs.map_err(|error| errors.push(error)) else { continue };
        if is_last {
            let phrases = differences(context, &group, &theirs, true);
            errors.extend(phrases.iter().map(|it| format!("group {group}: {it}")));
        }
        let image = context.host.image();
        theirs.retain(|name, _| image.configs.get(ResourceKind::Group, &group, name).is_none());
        let set =
            |(name, value)| AlterableConfig { name, config_operation: SET, value: Some(value) };
        if !theirs.is_empty() {
            resources.push(AlterConfigsResource {
                resource_type: ResourceKind::Group.code(),
                resource_name: group,
                configs: theirs.into_iter().map(set).collect(),
            });
        }
    }
    for part in resources.chunks(GROUPS_MAX) {
        tracing::info!(mirror = context.mirror(), groups = part.len(), "copying group settings");
        errors.extend(settings::alter(context, part.to_vec()).await?);
    }
    join_errors(errors)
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

/// A phrase for each decisive value that differs: now, or even `after_copy`.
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
    let mut ours = if after_copy { theirs.clone() } else { ExplicitSettings::new() };
    ours.extend(context.host.image().configs.settings(ResourceKind::Group, group).clone());
    settings::differences(&decisive(&ours), &decisive(theirs), false)
}
