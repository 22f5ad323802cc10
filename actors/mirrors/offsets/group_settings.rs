//! Copies the `share.*` settings of share groups that read the mirror's topics. Other consumers
//! keep their settings in the client, but a share group's are on the broker. With this cluster's
//! defaults, a share group could skip its backlog after a failover.
//!
//! A value that is already set here is never replaced, because the group may read other topics
//! too. If the group is known to read other topics, none of its settings is copied.

use std::collections::BTreeSet;

use client::admin::configs::SET;
use config::ShareGroupConfig;
use mirror::problem::{Item, Problem};
use protocol::error_code::ErrorCode;
use protocol::messages::DescribeConfigsRequest;
use protocol::messages::describe_configs_response::DescribeConfigsResult;
use protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use raft::{ExplicitSettings, ResourceKind};

use super::groups::SourceGroups;
use super::stored::{self, GroupQuery};
use crate::mirrors::context::MirrorContext;
use crate::mirrors::error::{Error, join_errors};
use crate::mirrors::guard;
use crate::mirrors::settings::{self, Retention};
use crate::mirrors::source::SOURCE_TIMEOUT;
use crate::mirrors::sync_status::StepResult;

/// The maximum number of groups in one request.
const GROUPS_MAX: usize = 100;

/// The `config_source` with which DescribeConfigs marks a setting that is set on the group itself.
const SET_ON_GROUP: i8 = 8;

/// The settings that decide which records a group gets. No broker setting changes their defaults.
const DECISIVE: [&str; 2] = ["share.auto.offset.reset", "share.isolation.level"];

/// Selects the problems that a copy of settings reports as errors.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::mirrors) enum ErrorReporting {
    /// Only the requests that failed.
    Failures,
    /// Failed requests, and the values that still differ afterwards, so that the summary of a stop
    /// names them.
    Differences,
}

/// One group's settings at the source.
pub(in crate::mirrors) struct SourceGroupSettings {
    pub(in crate::mirrors) group: String,
    /// The explicit `share.*` settings that are valid here, or why they cannot be read.
    pub(in crate::mirrors) settings: Result<ExplicitSettings, Error>,
}

/// The settings to copy for one group.
struct CopyPlan {
    group: String,
    at_source: ExplicitSettings,
    /// The source's settings that the group lacks here, and that this broker's limits allow.
    missing: ExplicitSettings,
}

impl CopyPlan {
    fn new(context: &MirrorContext, group: String, at_source: ExplicitSettings) -> CopyPlan {
        let image = context.host.image();
        let local = image.configs.settings(ResourceKind::Group, &group);
        let mut missing = merged(&context.host.config.groups.share, local, &at_source);
        missing.retain(|name, _| !local.contains_key(name));
        CopyPlan { group, at_source, missing }
    }

    fn into_change(self) -> AlterConfigsResource {
        let configs = self.missing.into_iter().map(|(name, value)| AlterableConfig {
            name,
            config_operation: SET,
            value: Some(value),
        });
        AlterConfigsResource {
            resource_type: ResourceKind::Group.code(),
            resource_name: self.group,
            configs: configs.collect(),
        }
    }
}

/// Remembers the share groups that the offset sync has found at the source, and copies the
/// settings of the groups that are new.
pub(super) async fn update_share_readers(context: &MirrorContext, source: &SourceGroups) {
    let mut new_groups = Vec::new();
    {
        let mut known = context.shared.syncs.share_readers.lock();
        // After an error, a group that was not found may still exist.
        if source.errors.is_empty() {
            known.retain(|group| source.share_readers.contains(group));
        }
        for group in &source.share_readers {
            if known.insert(group.clone()) {
                new_groups.push(group.clone());
            }
        }
    }
    // If this fails, the next sync tries again and reports the error.
    drop(copy(context, &new_groups, ErrorReporting::Failures).await);
}

/// Copies the settings of all known share groups. The settings of topics belong to the same step,
/// so the result includes `topics_result`.
pub(in crate::mirrors) async fn sync(
    context: &MirrorContext,
    topics_result: Result<(), Error>,
    report: ErrorReporting,
) -> StepResult {
    let mut names = Vec::new();
    if context.host.image().active_topics(context.mirror()).next().is_some() {
        names.extend(context.shared.syncs.share_readers.lock().iter().cloned());
    }
    let groups_result = copy(context, &names, report).await;
    join_errors([topics_result, groups_result].into_iter().filter_map(Result::err).collect())?;
    Ok(None)
}

async fn copy(
    context: &MirrorContext,
    names: &[String],
    report: ErrorReporting,
) -> Result<(), Error> {
    let mut plans = Vec::new();
    let mut errors = Vec::new();
    for SourceGroupSettings { group, settings } in read(context, names).await? {
        match settings {
            Ok(settings) => plans.push(CopyPlan::new(context, group, settings)),
            Err(error) => errors.push(error),
        }
    }
    let incomplete: Vec<&String> =
        plans.iter().filter(|plan| !plan.missing.is_empty()).map(|plan| &plan.group).collect();
    let allowed = Box::pin(changeable_groups(context, &incomplete, &mut errors)).await;
    let mut resources = Vec::new();
    for plan in plans {
        let is_copied = allowed.contains(&plan.group);
        if report == ErrorReporting::Differences {
            let when = if is_copied { Compare::AfterCopy } else { Compare::BeforeCopy };
            for difference in differences(context, &plan.group, &plan.at_source, when) {
                errors.push(
                    Problem::GroupSettingDiffers {
                        group: plan.group.clone(),
                        difference: difference.into(),
                    }
                    .into(),
                );
            }
        }
        if is_copied {
            resources.push(plan.into_change());
        }
    }
    for part in resources.chunks(GROUPS_MAX) {
        let groups: Vec<_> = part.iter().map(|resource| &resource.resource_name).collect();
        tracing::info!(mirror = context.mirror(), ?groups, "copying group settings");
        let permit = guard::permit_change(context).await?;
        errors.extend(settings::alter(context, permit, part.to_vec()).await?);
    }
    join_errors(errors)
}

/// Selects the groups whose settings may be changed: on this cluster, they are known to have start
/// offsets only in the mirror's topics.
async fn changeable_groups(
    context: &MirrorContext,
    groups: &[&String],
    errors: &mut Vec<Error>,
) -> BTreeSet<String> {
    if groups.is_empty() {
        return BTreeSet::new();
    }
    let queries: Vec<_> = groups.iter().map(|name| GroupQuery { name, is_share: true }).collect();
    let reader = stored::LocalReader::open(context, errors).await;
    let mut start_offsets = reader.read(&queries, errors).await.offsets;
    let image = context.host.image();
    let mirror = context.mirror();
    let mirrored: BTreeSet<_> = image.mirror_topics(mirror).map(|topic| topic.id).collect();
    start_offsets.retain(|_, starts| starts.keys().all(|id| mirrored.contains(&id.topic_id)));
    let skipped: Vec<_> =
        groups.iter().filter(|group| !start_offsets.contains_key(group.as_str())).collect();
    if !skipped.is_empty() {
        tracing::info!(
            mirror,
            groups = ?skipped,
            "not copying settings: the groups read other topics here, or cannot be described"
        );
    }
    start_offsets.into_keys().collect()
}

/// Returns `local` plus each of the source's settings that it lacks and that `limits` allow.
fn merged(
    limits: &ShareGroupConfig,
    local: &ExplicitSettings,
    at_source: &ExplicitSettings,
) -> ExplicitSettings {
    let mut all = local.clone();
    // Two passes are needed, because the source's heartbeat interval may become valid only once
    // its session timeout has been added.
    for (name, value) in at_source.iter().chain(at_source) {
        if !all.contains_key(name) {
            all.insert(name.clone(), value.clone());
            if limits.check_group(&all).is_err() {
                all.remove(name);
            }
        }
    }
    all
}

/// Reads the settings of groups from the source.
pub(in crate::mirrors) async fn read(
    context: &MirrorContext,
    names: &[String],
) -> Result<Vec<SourceGroupSettings>, Error> {
    let mut found = Vec::new();
    for part in names.chunks(GROUPS_MAX) {
        let request = DescribeConfigsRequest::for_resources(
            part.iter().map(|name| (ResourceKind::Group.code(), name.as_str())),
            None,
        );
        let response = context.client.ask_any(request, SOURCE_TIMEOUT).await?;
        for result in response.results {
            if part.contains(&result.resource_name) {
                let group = result.resource_name.clone();
                found.push(SourceGroupSettings { group, settings: share_settings(result) });
            }
        }
    }
    Ok(found)
}

fn share_settings(result: DescribeConfigsResult) -> Result<ExplicitSettings, Error> {
    let group = result.resource_name;
    match ErrorCode::from_code(result.error_code) {
        ErrorCode::None => {}
        ErrorCode::GroupAuthorizationFailed => {
            return Err(Problem::GroupSettingsDenied { group }.into());
        }
        code => return Err(Problem::GroupRefused { group, code }.into()),
    }
    let valid = result
        .configs
        .into_iter()
        .filter(|setting| setting.config_source == SET_ON_GROUP)
        .filter_map(|setting| Some((setting.name, setting.value?)))
        .filter(|(name, value)| {
            name.starts_with("share.") && config::check_group_setting(name, value).is_ok()
        });
    Ok(valid.collect())
}

/// The values of the [`DECISIVE`] settings that are in force for a group with `explicit` settings.
fn decisive_values(context: &MirrorContext, explicit: &ExplicitSettings) -> ExplicitSettings {
    config::describe_group(explicit, context.host.settings().broker())
        .into_iter()
        .filter(|setting| DECISIVE.contains(&&*setting.name))
        .filter_map(|setting| Some((setting.name.into_owned(), setting.value?)))
        .collect()
}

/// Which of a group's settings here are compared with the source's.
#[derive(Clone, Copy)]
pub(in crate::mirrors) enum Compare {
    /// The settings that it has now.
    BeforeCopy,
    /// The settings that it will have once the missing ones are copied.
    AfterCopy,
}

/// Describes each [`DECISIVE`] setting that differs from the source's, and each value that this
/// broker's limits forbid.
pub(in crate::mirrors) fn differences(
    context: &MirrorContext,
    group: &str,
    at_source: &ExplicitSettings,
    when: Compare,
) -> Vec<Item> {
    let image = context.host.image();
    let local = image.configs.settings(ResourceKind::Group, group);
    let with_copied = merged(&context.host.config.groups.share, local, at_source);
    let compared = match when {
        Compare::BeforeCopy => local,
        Compare::AfterCopy => &with_copied,
    };
    let ours = decisive_values(context, compared);
    let theirs = decisive_values(context, at_source);
    let mut found = settings::differences(&ours, &theirs, Retention::InForce);
    for (name, value) in at_source.iter().filter(|(name, _)| !with_copied.contains_key(*name)) {
        found.push(Item::ForbiddenSetting { key: name.clone(), value: value.clone() });
    }
    found
}

#[cfg(test)]
mod tests {
    use config::{BrokerConfig, Profile};

    use super::*;

    #[test]
    fn share_group_settings_are_copied_only_if_missing_and_within_limits() {
        let parse = |text: &str| config::parse_properties(&text.replace(' ', "\n")).unwrap();
        let broker = "node.id=1 process.roles=broker,controller \
                      listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0 \
                      controller.listener.names=CONTROLLER controller.quorum.voters=1@127.0.0.1:0";
        let broker = BrokerConfig::from_settings(parse(broker), Profile::Server).unwrap();
        let local = parse("share.delivery.count.limit=3");
        let at_source = "share.auto.offset.reset=earliest share.delivery.count.limit=4 \
                      share.record.lock.duration.ms=300000";
        let expected = parse("share.auto.offset.reset=earliest share.delivery.count.limit=3");
        assert_eq!(merged(&broker.groups.share, &local, &parse(at_source)), expected);
    }
}
