//! Copies the settings of the source's topics: the explicit ones, and defaults that decide what a
//! topic keeps and accepts. Settings that the mirror excludes are left alone, and named where they
//! differ.

pub(super) mod drained;
pub(crate) mod write_rules;

use std::collections::BTreeSet;

use client::admin::configs::SET;
use config::{DynamicConfig, MirrorConfig};
use mirror::deletion::{CLEANUP_POLICY, PolicyChange};
use mirror::likeness::{self, Description, SettingName, is_same_setting};
use mirror::patterns::PatternSet;
use mirror::problem::Item;
use protocol::api::ApiKey;
use protocol::ids::{TopicId, TopicName};
use protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use protocol::messages::record_mirror_status_request::TopicPolicyChange;
use protocol::messages::{IncrementalAlterConfigsRequest, RecordMirrorStatusRequest};
use raft::{ExplicitSettings, MetadataImage, ResourceKind};

use self::write_rules::refuses_more;
use super::context::{MirrorContext, send_to_controller};
use super::delayed_settings::{Delay, DelayedSettings};
use super::error::{Error, join_errors, refusal};
use super::guard::{self, ChangePermit};
use super::history;
use super::locate::CopiedTopics;
use super::source::{self, SOURCE_TIMEOUT, SourceSettings, TopicSettings};
use super::sync_status::OffsetSyncReason;

/// `ConfigOperation`: delete.
const DELETE: i8 = 1;

/// The value depends on each cluster's brokers, so a difference is no reason for a warning.
pub const MIN_ISR: &str = "min.insync.replicas";

/// Topics per request to the controller.
const TOPICS_MAX: usize = 500;

/// The outcome of one sync.
pub(super) struct SettingsSync {
    /// What it has read from the source, so that a drain need not read that again.
    pub(super) read: Result<TopicSettings, Error>,
    pub(super) result: Result<(), Error>,
}

pub(super) async fn sync(
    context: &MirrorContext,
    config: &MirrorConfig,
    copied: &CopiedTopics,
    purpose: &OffsetSyncReason,
) -> SettingsSync {
    // The changes of a periodic sync must not arrive after those of a drain.
    let _turn = context.shared.syncs.settings_turn.lock().await;
    let image = context.host.image();
    let topics = image.followed_topics(context.mirror());
    let names: Vec<TopicName> = topics.map(|topic| topic.name.clone()).collect();
    if names.is_empty() {
        return SettingsSync { read: Ok(TopicSettings::new()), result: Ok(()) };
    }

    let client = context.client.clone();
    let read =
        source::mirrored_configs(client, &image, context.mirror(), names, SOURCE_TIMEOUT).await;
    let read = read.map_err(Error::from).inspect_err(|error| record_read_failure(context, error));
    let result = match &read {
        Ok(found) => Box::pin(copy(context, config, &image, found, copied, purpose)).await,
        Err(error) => Err(error.clone()),
    };
    SettingsSync { read, result }
}

/// `image` is from before the source's settings were read.
async fn copy(
    context: &MirrorContext,
    config: &MirrorConfig,
    image: &MetadataImage,
    found: &TopicSettings,
    copied: &CopiedTopics,
    purpose: &OffsetSyncReason,
) -> Result<(), Error> {
    let excluded = PatternSet::new(&config.topic_properties_exclude)?;
    let mut resources = Vec::new();
    let mut policies = Vec::new();
    let mut errors = Vec::new();
    let has_changed = context.shared.syncs.settings_cache.lock().replace(image, found);
    let defaults = effective(&ExplicitSettings::new(), context.host.settings().broker());
    let delay_ms =
        config::deletion_delay_ms(image.configs.settings(ResourceKind::Mirror, context.mirror()));
    let placeholders = possible_placeholders(context, image, found).await;

    for (name, theirs) in found {
        let Some(topic) = image.topics.by_name(name) else { continue };
        let id = topic.id;
        record_left_out(context, id, theirs, &excluded);
        let wanted = match theirs {
            Ok(theirs) => to_copy(theirs, &defaults),
            Err(error) => {
                errors.push(error.clone().into());
                continue;
            }
        };
        let explicit = image.configs.topic_settings(name);
        let mut configs = changes(explicit, &wanted, &excluded);
        configs.retain(|change| change.name != CLEANUP_POLICY || !placeholders.contains(name));
        let stored = image.last_known.policy_change(id);
        let mut policy_change = None;
        context.shared.syncs.edit_topic(id, |status| {
            if delay_ms == 0 || configs.is_empty() {
                status.delayed_settings = DelayedSettings::default();
                return;
            }
            let delay = Delay {
                ours: &effective(explicit, context.host.settings().broker()),
                defaults: &defaults,
                delay_ms,
                now: context.host.clock.now(),
                is_mirroring: copied.mirroring.contains(&id),
                is_waived: &|key, value| purpose.applies_setting(name, key, value),
                policy_change: stored,
            };
            policy_change = status.delayed_settings.hold_back(topic, &mut configs, &delay);
        });
        policies.extend((policy_change.as_ref() != stored).then_some((id, policy_change)));
        if !configs.is_empty() && copied.all.contains(&id) {
            resources.push(AlterConfigsResource {
                resource_type: ResourceKind::Topic.code(),
                resource_name: name.to_string(),
                configs,
            });
        }
    }

    record_policies(context, policies).await;
    errors.extend(apply(context, &resources).await?);
    if has_changed {
        // The last comparison may have relied on the old settings.
        context.shared.check.changed.notify_one();
    }
    join_errors(errors)
}

/// The topics whose empty `cleanup.policy` at the source must not replace the one here. A source
/// that has failed over from this cluster has none if a change was waiting for its deletion delay.
pub(super) async fn possible_placeholders(
    context: &MirrorContext,
    image: &MetadataImage,
    found: &TopicSettings,
) -> BTreeSet<TopicName> {
    let mut names = BTreeSet::new();
    for (name, theirs) in found {
        let policy = theirs.as_ref().ok().and_then(|theirs| theirs.explicit.get(CLEANUP_POLICY));
        if policy.is_some_and(String::is_empty)
            && image.topics.by_name(name).is_some_and(|topic| topic.was_writable())
        {
            names.insert(name.clone());
        }
    }

    if !names.is_empty()
        && let Ok(versions) = context.client.versions(SOURCE_TIMEOUT).await
        && versions.pick(ApiKey::DescribeMirrorDetails).is_none()
    {
        // This source has no deletion delay, so its operator has chosen that policy.
        names.clear();
    }
    names
}

/// Records the source's values of the settings that are not copied, or why they are unknown.
fn record_left_out(
    context: &MirrorContext,
    id: TopicId,
    theirs: &Result<SourceSettings, mirror::SourceError>,
    excluded: &PatternSet,
) {
    let left_out = theirs
        .as_ref()
        .map(|theirs| not_copied(theirs, excluded))
        .map_err(mirror::SourceError::problem);
    context.shared.syncs.edit_topic(id, |topic| {
        topic.uncopied_settings = Some(left_out);
        topic.has_stale_settings = matches!(theirs, Err(mirror::SourceError::Temporary { .. }));
    });
}

/// Has the controller store why topics are without a cleanup policy. Each sync tries that again.
async fn record_policies(context: &MirrorContext, changes: Vec<(TopicId, Option<PolicyChange>)>) {
    if changes.is_empty() || !context.host.image().has_mirror_ownership_formats() {
        return;
    }
    let changes = changes.into_iter().map(|(id, change)| {
        let (former, wanted) =
            change.map(|change| (change.former, change.wanted)).unwrap_or_default();
        TopicPolicyChange { topic_id: id.0, former, wanted }
    });
    let status = RecordMirrorStatusRequest {
        mirror: context.mirror().to_owned(),
        policy_changes: changes.collect(),
        ..RecordMirrorStatusRequest::default()
    };
    history::record_status(&context.host, status).await;
}

/// Changes the topics' settings, and returns an error for each topic that was refused.
async fn apply(
    context: &MirrorContext,
    resources: &[AlterConfigsResource],
) -> Result<Vec<Error>, Error> {
    let mut errors = Vec::new();
    for part in resources.chunks(TOPICS_MAX) {
        tracing::info!(mirror = context.mirror(), topics = part.len(), "copying topic settings");
        let permit = guard::permit_change(context).await?;
        errors.extend(alter(context, permit, part.to_vec()).await?);
    }
    Ok(errors)
}

/// The changes that make a topic's settings equal the source's. Leaves out values that are invalid
/// on this cluster: they were reported when the topic was started, and must not keep the other
/// settings from being copied.
fn changes(
    ours: &ExplicitSettings,
    theirs: &ExplicitSettings,
    excluded: &PatternSet,
) -> Vec<AlterableConfig> {
    let is_copied = |key: &&String| !config::is_never_mirrored(key) && !excluded.matches(key);
    let keys: BTreeSet<&String> = ours.keys().chain(theirs.keys()).filter(is_copied).collect();
    let changed = keys.into_iter().filter(|key| ours.get(*key) != theirs.get(*key));
    changed
        .filter_map(|key| match theirs.get(key) {
            Some(value) => {
                config::check_topic_setting(key, value).ok()?;
                let value = Some(value.clone());
                Some(AlterableConfig { name: key.clone(), config_operation: SET, value })
            }
            None => {
                Some(AlterableConfig { name: key.clone(), config_operation: DELETE, value: None })
            }
        })
        .collect()
}

/// Records why the settings are unknown, for the topics whose settings this broker has never read.
pub(super) fn record_read_failure(context: &MirrorContext, error: &Error) {
    // The source may return with other settings.
    context.shared.syncs.settings_cache.lock().clear();
    for topic in context.host.image().active_topics(context.mirror()) {
        context.shared.syncs.edit_topic(topic.id, |topic| {
            topic.uncopied_settings.get_or_insert_with(|| Err(error.problem()));
            topic.has_stale_settings = true;
        });
    }
}

/// The values in force here for a topic with these explicit settings.
pub fn effective(explicit: &ExplicitSettings, broker: &DynamicConfig) -> ExplicitSettings {
    let described = config::describe_topic(explicit, broker).into_iter();
    described.filter_map(|setting| Some((setting.name.into_owned(), setting.value?))).collect()
}

/// The explicit settings that a copy of a topic needs, given our defaults. Includes excluded ones.
pub fn to_copy(theirs: &SourceSettings, defaults: &ExplicitSettings) -> ExplicitSettings {
    let decisive = theirs.effective.iter().filter(|(key, value)| {
        (config::DECISIVE_TOPIC_KEYS.contains(&key.as_str())
            || refuses_more(key, defaults, &theirs.effective))
            && defaults.get(*key).is_none_or(|ours| !is_same_setting(ours, value))
    });
    decisive.chain(&theirs.explicit).map(|(key, value)| (key.clone(), value.clone())).collect()
}

/// The source's values that are not copied: excluded ones, and decisive ones that are invalid
/// here.
pub fn not_copied(theirs: &SourceSettings, excluded: &PatternSet) -> ExplicitSettings {
    let left_out = theirs.effective.iter().filter(|(key, value)| {
        let is_invalid = config::DECISIVE_TOPIC_KEYS.contains(&key.as_str())
            && config::check_topic_setting(key, value).is_err();
        *key != MIN_ISR && !config::is_never_mirrored(key) && (excluded.matches(key) || is_invalid)
    });
    left_out.map(|(key, value)| (key.clone(), value.clone())).collect()
}

/// Whether a topic's own `retention.*` settings apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retention {
    /// The settings apply, as in any ordinary topic.
    InForce,
    /// The settings do not apply while the topic is a copy of the source's.
    Suspended,
}

/// An item for each of the source's values that differs from ours.
pub fn differences(
    ours: &ExplicitSettings,
    theirs: &ExplicitSettings,
    retention: Retention,
) -> Vec<Item> {
    let pairs =
        theirs.iter().filter_map(|(name, at_source)| Some((name, at_source, ours.get(name)?)));
    let differing =
        pairs.filter(|(_, at_source, at_destination)| !is_same_setting(at_source, at_destination));
    let items = differing.map(|(key, original, local)| {
        let key = key.clone();
        let original = original.clone();
        let local = local.clone();
        if retention == Retention::Suspended && key.starts_with("retention.") {
            Item::SuspendedRetention { key, local, original }
        } else {
            Item::DifferentSetting { key, local, original }
        }
    });
    items.collect()
}

/// Describes a topic of either cluster for a comparison.
pub(super) fn describe<'a>(
    effective: &'a ExplicitSettings,
    explicit: &'a ExplicitSettings,
) -> Description<SettingName<'a>> {
    let all = explicit.iter().chain(effective);
    likeness::describe_settings(
        all.map(|(key, value)| (key.as_str(), value.as_str(), explicit.contains_key(key))),
    )
}

/// Returns an error for each resource that was refused.
pub(super) async fn alter(
    context: &MirrorContext,
    _permit: ChangePermit,
    mut resources: Vec<AlterConfigsResource>,
) -> Result<Vec<Error>, Error> {
    // Settings are read by name, so they may be those of a topic that has just replaced ours.
    let image = context.host.image();
    resources.retain(|resource| {
        let id = image.topics.id_of(&resource.resource_name);
        resource.resource_type != ResourceKind::Topic.code()
            || !id.is_some_and(|id| image.is_gone_at_source(id))
    });

    let request =
        IncrementalAlterConfigsRequest { resources, ..IncrementalAlterConfigsRequest::default() };
    let response = send_to_controller(context, request).await?;
    let results = response.responses.iter();
    Ok(results
        .filter_map(|result| {
            refusal(&result.resource_name, result.error_code, result.error_message.as_ref())
        })
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(pairs: &[(&str, &str)]) -> ExplicitSettings {
        pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
    }

    #[test]
    fn equivalent_values_are_not_reported_as_different() {
        let ours = settings(&[("cleanup.policy", "delete,compact"), ("retention.ms", "1")]);
        let theirs = settings(&[
            ("cleanup.policy", "compact, delete"),
            ("retention.ms", "2"),
            ("retention.bytes", "3"),
        ]);
        let texts = |is_copy| {
            let retention = if is_copy { Retention::Suspended } else { Retention::InForce };
            differences(&ours, &theirs, retention).iter().map(Item::to_string).collect::<Vec<_>>()
        };
        assert_eq!(texts(false), ["retention.ms is 1 on the destination, 2 at the source"]);
        let of_copy = "retention.ms is 2 at the source, and this copy deletes what the source \
                       deletes (1 applies only after a failover)";
        assert_eq!(texts(true), [of_copy]);
    }

    #[test]
    fn defaults_are_copied_unless_they_only_tune_files() {
        let defaults = [("compression.type", "producer"), ("flush.messages", "1")];
        let effective = [("compression.type", "zstd"), ("flush.messages", "1000")];
        let theirs = SourceSettings { effective: settings(&effective), explicit: settings(&[]) };
        assert_eq!(to_copy(&theirs, &settings(&defaults)), settings(&effective[..1]));
    }

    #[test]
    fn settings_are_set_and_unset_except_excluded_ones() {
        let ours = settings(&[
            ("retention.ms", "1"),
            ("cleanup.policy", "compact"),
            ("min.insync.replicas", "2"),
            ("segment.bytes", "1000000"),
            ("mirror.replication.throttled.replicas", "0:1"),
            ("leader.replication.throttled.replicas", "0:1"),
        ]);
        let theirs = settings(&[
            ("retention.ms", "2"),
            ("segment.bytes", "1000000"),
            ("no.such.key", "1"),
            ("follower.replication.throttled.replicas", "*"),
            ("min.insync.replicas", "1"),
        ]);
        let excluded = PatternSet::new(&["min\\..*"]).unwrap();
        let changed = changes(&ours, &theirs, &excluded);
        let changed: Vec<(&str, i8, Option<&str>)> = changed
            .iter()
            .map(|one| (one.name.as_str(), one.config_operation, one.value.as_deref()))
            .collect();
        assert_eq!(changed, [("cleanup.policy", DELETE, None), ("retention.ms", SET, Some("2"))]);
        assert!(changes(&ours, &ours, &excluded).is_empty());
    }
}
