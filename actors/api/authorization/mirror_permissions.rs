//! Permissions that mirror commands need beyond those of KIP-1279. A mirror acts with the broker's
//! own authority, so the permission to change one must not open other topics, the broker's files
//! or AWS identity, stored passwords or the cluster's ACLs.

use std::collections::BTreeSet;

use config::schema::{SettingKey, split_list};
use config::standby::{MIRROR_WRITES, TRANSACTIONAL_IDS};
use config::{BOOTSTRAP_PORT, QUOTAS_INCLUDE};
use mirror::patterns::PatternSet;
use protocol::api::Request;
use protocol::messages::create_mirror_request::CreatableMirrorConfig;
use protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use protocol::messages::{
    CreateMirrorRequest, DeleteMirrorRequest, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, LeaseMirrorDrainRequest, PreviewMirrorStartRequest,
    PreviewMirrorStopRequest, StartMirrorTopicsRequest, StartMirroringRequest,
    StopMirrorTopicsRequest, StopMirroringRequest,
};
use raft::acl::{ACL_INCLUDE, Operation, ResourceType};
use raft::{ExplicitSettings, Listing, ResourceKind, TopicImage};

use super::Divided;
use crate::api::configs::DELETE;
use crate::api::configs::refusals::refuse_repeated;
use crate::api::standby;
use crate::limits::log_limit::Shortened;
use crate::request::access::CallerAccess;

const TOPICS_INCLUDE: &str = "mirror.topics.include";
const TOPICS_EXCLUDE: &str = "mirror.topics.exclude";
const GROUPS_INCLUDE: &str = "mirror.groups.include";
const GROUPS_EXCLUDE: &str = "mirror.groups.exclude";

/// The settings that decide which records and settings a mirror writes to its topics, or keeps.
const CONTENT_KEYS: [&str; 9] = [
    "bootstrap.servers",
    "mirror.deletion.delay.ms",
    "mirror.follow.truncation",
    "mirror.keep.tombstones",
    "mirror.local.retention",
    "mirror.offset.topics",
    "mirror.replication.factor",
    "mirror.start.position",
    "mirror.topic.properties.exclude",
];

/// The settings that trust the source with more than records, and what it then does.
const TRUSTING_KEYS: [(&str, &str); 5] = [
    (ACL_INCLUDE, "decides who has permissions on this cluster"),
    (QUOTAS_INCLUDE, "decides which quotas apply on this cluster"),
    (BOOTSTRAP_PORT, "gets clients' passwords"),
    (MIRROR_WRITES, "gets clients' records, under the mirror's login"),
    (TRANSACTIONAL_IDS, "lets clients of this cluster fence its own producers"),
];

/// The settings that decide which offsets a mirror commits.
const OFFSET_KEYS: [&str; 3] = ["bootstrap.servers", GROUPS_INCLUDE, GROUPS_EXCLUDE];

/// Why a command is not passed on.
pub(crate) struct CommandRefusal {
    pub code: i16,
    pub message: String,
}

/// Checks the settings of a new mirror. It copies no offsets unless the caller could commit them.
pub(crate) fn create(access: &CallerAccess<'_>, mut request: CreateMirrorRequest) -> Divided {
    let given = request
        .config
        .iter()
        .filter_map(|setting| Some((setting.name.clone(), setting.value.clone()?)));
    let mut after: ExplicitSettings = given.collect();
    if !may_commit_offsets(access, &after) {
        after.insert(GROUPS_INCLUDE.to_owned(), String::new());
    }
    // One entry, so that the controller cannot read repeated ones differently.
    request.config.retain(|entry| entry.name != GROUPS_INCLUDE);
    request.config.extend(after.get(GROUPS_INCLUDE).map(|value| CreatableMirrorConfig {
        name: GROUPS_INCLUDE.to_owned(),
        value: Some(value.clone()),
    }));
    let before = &ExplicitSettings::new();
    let after = &after;
    let named = after.keys().map(String::as_str).collect();
    let checked = Change { access, mirror: &request.mirror_name, before, after, named }.check();
    all_or_nothing(request.into(), checked)
}

/// A note for the creator of a mirror that copies no offsets, if missing permissions may be why.
pub(crate) fn groups_note(access: &CallerAccess<'_>, mirror: &str) -> Option<String> {
    let image = access.image();
    let is_empty =
        list(image.configs.settings(ResourceKind::Mirror, mirror), GROUPS_INCLUDE).is_empty();
    (is_empty && !may_commit_offsets(access, &ExplicitSettings::new())).then(|| {
        format!(
            "'{GROUPS_INCLUDE}' is empty, so no offsets of groups are copied. To set it, you need \
             READ on all groups that it can match, or ALTER on the cluster."
        )
    })
}

/// Checks a start with our options.
pub(crate) fn start(access: &CallerAccess<'_>, request: StartMirroringRequest) -> Divided {
    let checked = check_start(access, &request);
    all_or_nothing(request.into(), checked)
}

/// Checks the start of KIP-1279.
pub(crate) fn standard_start(
    access: &CallerAccess<'_>,
    request: StartMirrorTopicsRequest,
) -> Divided {
    let checked = check_start(access, &request.clone().into());
    all_or_nothing(request.into(), checked)
}

/// A preview needs the same permissions as the start.
pub(crate) fn preview_start(
    access: &CallerAccess<'_>,
    request: PreviewMirrorStartRequest,
) -> Divided {
    let checked = check_start(access, &request.to_start());
    all_or_nothing(request.into(), checked)
}

/// Checks a stop with our options.
pub(crate) fn stop(access: &CallerAccess<'_>, request: StopMirroringRequest) -> Divided {
    let checked = check_stop(access, &request);
    all_or_nothing(request.into(), checked)
}

/// Checks the stop of KIP-1279.
pub(crate) fn standard_stop(
    access: &CallerAccess<'_>,
    request: StopMirrorTopicsRequest,
) -> Divided {
    let checked = check_stop(access, &request.clone().into());
    all_or_nothing(request.into(), checked)
}

/// A preview needs the same permissions as the stop.
pub(crate) fn preview_stop(
    access: &CallerAccess<'_>,
    request: PreviewMirrorStopRequest,
) -> Divided {
    let checked = check_stop(access, &request.to_stop());
    all_or_nothing(request.into(), checked)
}

/// A drain needs the same permissions as the stop or the move that follows it.
pub(crate) fn lease_drain(access: &CallerAccess<'_>, request: LeaseMirrorDrainRequest) -> Divided {
    let checked = check_stop(access, &request.to_stop())
        .and_then(|()| check_group_move(access, &request.group_ids));
    all_or_nothing(request.into(), checked)
}

/// A move decides which offsets a group gets, so the caller must be able to commit them.
pub(crate) fn check_group_move(
    access: &CallerAccess<'_>,
    groups: &[String],
) -> Result<(), CommandRefusal> {
    let denied = groups.iter().find(|group| !may_move_group(access, group));
    denied.map_or(Ok(()), |group| {
        access.check(Operation::Read, ResourceType::Group, group).map_err(|denial| {
            CommandRefusal { code: denial.code().code(), message: denial.to_string() }
        })
    })
}

/// Whether the caller passes [`check_group_move`] for this group.
pub(crate) fn may_move_group(access: &CallerAccess<'_>, group: &str) -> bool {
    access.allows(Operation::Read, ResourceType::Group, group)
        || access.allows_on_cluster(Operation::Alter)
}

/// Checks the topics and patterns of a start. The controller checks each topic that the patterns
/// match now, by its name.
fn check_start(
    access: &CallerAccess<'_>,
    request: &StartMirroringRequest,
) -> Result<(), CommandRefusal> {
    let image = access.image();
    let mirror = &request.mirror_name;
    let before = image.configs.settings(ResourceKind::Mirror, mirror);
    let after = &image.with_patterns(mirror, &request.include_patterns, &request.exclude_patterns);
    Change { access, mirror, before, after, named: BTreeSet::new() }.check()?;
    check_redirect(access, mirror, request.redirect_clients)?;
    check_writes(access, request.topics.iter().map(|topic| &*topic.topic_name))?;
    if let Some(reason) = standby::guarded_settings::reason_against_new_topics(before) {
        check_admin(access, reason)?;
    }
    Ok(())
}

/// Checks the topics that the patterns of a stop match, and its redirect.
fn check_stop(
    access: &CallerAccess<'_>,
    request: &StopMirroringRequest,
) -> Result<(), CommandRefusal> {
    let mirror = &request.mirror_name;
    check_stop_patterns(access, mirror, &request.patterns, TopicImage::is_opened_by_stop)?;
    check_redirect(access, mirror, request.redirect_clients)
}

/// Checks the deletion of a mirror whose topics may still wait for their ACLs.
pub(crate) fn delete(access: &CallerAccess<'_>, request: DeleteMirrorRequest) -> Divided {
    let awaits_acls = access.image().acls.pending_topics(&request.mirror_name).next().is_some();
    let checked = if awaits_acls {
        check_admin(access, "Topics would become readable without the source's ACLs.")
    } else {
        Ok(())
    };
    all_or_nothing(request.into(), checked)
}

/// For a command whose rule is enough.
pub(crate) fn nothing(_: &CallerAccess<'_>, request: impl Into<Request>) -> Divided {
    (Some(request.into()), None)
}

/// Passes the whole request on, or refuses all of it.
pub(crate) fn all_or_nothing(request: Request, checked: Result<(), CommandRefusal>) -> Divided {
    match checked {
        Ok(()) => (Some(request), None),
        Err(why) => (None, Some(request.refused_whole(why.code, &why.message))),
    }
}

/// Checks the new settings of each mirror.
pub(crate) fn alter_configs(
    access: &CallerAccess<'_>,
    mut request: IncrementalAlterConfigsRequest,
) -> Divided {
    let responses = refuse_repeated(&mut request.resources);
    let mut refused = IncrementalAlterConfigsResponse { responses, ..Default::default() };
    request.resources.retain_mut(|resource| {
        let Err(CommandRefusal { code, message }) = check_resource(access, resource) else {
            return true;
        };
        refused.responses.push(AlterConfigsResourceResponse {
            error_code: code,
            error_message: Some(message),
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
        });
        false
    });
    if refused.responses.is_empty() {
        return (Some(request.into()), None);
    }
    ((!request.resources.is_empty()).then(|| request.into()), Some(refused.into()))
}

fn check_resource(
    access: &CallerAccess<'_>,
    resource: &mut AlterConfigsResource,
) -> Result<(), CommandRefusal> {
    if resource.resource_type != ResourceKind::Mirror.code() {
        return Ok(());
    }
    let image = access.image();
    let mirror = &resource.resource_name;
    let before = image.configs.settings(ResourceKind::Mirror, mirror);
    // Not left to the controller, where the mirror may exist by then.
    let after = &image
        .settings_after(resource)
        .map_err(|error| CommandRefusal { code: error.code(), message: error.to_string() })?;
    let named = resource.configs.iter().map(|entry| entry.name.as_str()).collect();
    let change = Change { access, mirror, before, after, named };
    change.check()?;
    if change.affects_connection() && !access.allows_on_cluster(Operation::Alter) {
        // None of these is set. The deletions ensure that even if another change comes first.
        let guarded = change.unnamed_keys().filter(|key| {
            let could_add_login = key.name.starts_with("sasl.") && !is_set(after, key.name);
            could_add_login
                || is_secret(key)
                || TRUSTING_KEYS.iter().any(|(name, _)| *name == key.name)
        });
        let deletions: Vec<_> = guarded
            .map(|key| AlterableConfig {
                name: key.name.to_owned(),
                config_operation: DELETE,
                value: None,
            })
            .collect();
        resource.configs.extend(deletions);
    }
    Ok(())
}

/// A change of a mirror's settings.
struct Change<'a> {
    access: &'a CallerAccess<'a>,
    mirror: &'a str,
    before: &'a ExplicitSettings,
    after: &'a ExplicitSettings,
    /// The keys in the request. They count even with their old values, or a refusal would show
    /// whether a guessed password is right.
    named: BTreeSet<&'a str>,
}

impl Change<'_> {
    fn check(&self) -> Result<(), CommandRefusal> {
        if let Some(reason) = self.reason_for_cluster_permission() {
            check_admin(self.access, &reason)?;
        }
        let image = self.access.image();
        // The controller's refusal of an exclusion names the topics that it matches.
        let excluded = &list(self.after, TOPICS_EXCLUDE) - &list(self.before, TOPICS_EXCLUDE);
        check_stop_patterns(
            self.access,
            self.mirror,
            &excluded.into_iter().collect::<Vec<_>>(),
            |topic| {
                topic.is_read_only()
                    && image.mirrors.listing(self.mirror, &topic.name) != Some(Listing::Explicit)
            },
        )
    }

    /// Why the change needs ALTER on the cluster, if it does.
    fn reason_for_cluster_permission(&self) -> Option<String> {
        if let Some(key) =
            self.named_keys().find(|key| is_location(key) && is_set(self.after, key.name))
        {
            return Some(format!("Brokers would open '{}' with their own permissions.", key.name));
        }
        if self.affects_connection()
            && let Some((key, _)) =
                self.after.iter().find(|(key, raw)| config::uses_secrets_of_broker(key, raw))
        {
            let key = Shortened(key);
            return Some(format!("With {key:?}, brokers use their own files or AWS identity."));
        }
        for (key, effect) in TRUSTING_KEYS {
            let is_used = is_set(self.before, key) || is_set(self.after, key);
            if is_used && (self.named.contains(key) || self.affects_connection()) {
                return Some(format!("With '{key}', the source {effect}."));
            }
        }
        let change = standby::guarded_settings::SettingsChange {
            after: self.after,
            named: &self.named,
            adds_topics: self.may_include_more(TOPICS_INCLUDE, TOPICS_EXCLUDE),
            adds_groups: self.may_include_more(GROUPS_INCLUDE, GROUPS_EXCLUDE),
        };
        if let Some(reason) = change.reason_for_cluster_permission() {
            return Some(reason);
        }
        let kept = self.unnamed_keys().find(|key| is_secret(key) && is_set(self.after, key.name));
        if let Some(key) = kept.filter(|_| self.affects_connection()) {
            return Some(format!(
                "Without that permission, a change of the connection must replace or delete '{}'.",
                key.name
            ));
        }
        // Unchanged values count too: another change may reach the controller first.
        if OFFSET_KEYS.iter().any(|key| self.named.contains(key))
            && !may_commit_offsets(self.access, self.after)
        {
            return Some(format!(
                "READ on all groups that '{GROUPS_INCLUDE}' can match is enough too, because the \
                 source sets their offsets. Or make that setting empty in the same change."
            ));
        }
        let is_changed = |key: &&str| self.before.get(*key) != self.after.get(*key);
        if let Some(key) = CONTENT_KEYS.into_iter().find(is_changed)
            && !self.may_alter_its_topics()
        {
            return Some(format!(
                "ALTER_CONFIGS and WRITE on the mirror's topics (with patterns, on all topics) \
                 are enough too: '{key}' decides what is copied to them."
            ));
        }
        let reason = "ALTER_CONFIGS and WRITE on all topics are enough too: patterns also start \
                      future topics.";
        (self.may_include_more(TOPICS_INCLUDE, TOPICS_EXCLUDE) && !self.may_alter_its_topics())
            .then(|| reason.to_owned())
    }

    /// Whether the caller could start each topic that the mirror has or may discover. Stopped
    /// ones count, since the next start copies from whatever source is set by then.
    fn may_alter_its_topics(&self) -> bool {
        let image = self.access.image();
        [Operation::AlterConfigs, Operation::Write].into_iter().all(|operation| {
            if is_set(self.after, TOPICS_INCLUDE) {
                return self.access.allows_on_all(operation, ResourceType::Topic);
            }
            let mut copied = image.mirror_topics(self.mirror);
            copied.all(|topic| self.access.allows(operation, ResourceType::Topic, &topic.name))
        })
    }

    /// Whether an include pattern is added, or an exclude pattern is removed that limited one.
    fn may_include_more(&self, include: &str, exclude: &str) -> bool {
        let included = list(self.after, include);
        let is_narrower = included.is_subset(&list(self.before, include))
            && list(self.before, exclude).is_subset(&list(self.after, exclude));
        !included.is_empty() && !is_narrower
    }

    fn affects_connection(&self) -> bool {
        self.named_keys().any(|key| config::is_connection_setting(key.name))
    }

    fn named_keys(&self) -> impl Iterator<Item = &'static SettingKey> {
        config::mirror_keys().iter().filter(|key| self.named.contains(key.name))
    }

    fn unnamed_keys(&self) -> impl Iterator<Item = &'static SettingKey> {
        config::mirror_keys().iter().filter(|key| !self.named.contains(key.name))
    }
}

/// Whoever starts a topic may own its source, and so decides which records it gets.
pub(crate) fn check_writes<'a>(
    access: &CallerAccess<'_>,
    mut topics: impl Iterator<Item = &'a str>,
) -> Result<(), CommandRefusal> {
    if access.allows_on_cluster(Operation::Alter) {
        return Ok(());
    }
    topics.try_for_each(|name| {
        access.check(Operation::Write, ResourceType::Topic, name).map_err(|denial| {
            CommandRefusal {
                code: denial.code().code(),
                message: format!("{denial} The mirror would write to {:?}.", Shortened(name)),
            }
        })
    })
}

/// The only text that a pattern matches, if it consists of plain characters and escaped dots.
fn as_literal(pattern: &str) -> Option<String> {
    let is_plain = |c: char| c.is_alphanumeric() || "-_".contains(c);
    pattern.replace("\\.", "").chars().all(is_plain).then(|| pattern.replace("\\.", "."))
}

/// Whether the caller could commit offsets for each group that the settings may include. A pattern
/// counts as all groups unless it is a name, or a prefix and `.*`.
fn may_commit_offsets(access: &CallerAccess<'_>, settings: &ExplicitSettings) -> bool {
    access.allows_on_cluster(Operation::Alter)
        || access.allows_on_all(Operation::Read, ResourceType::Group)
        || list(settings, GROUPS_INCLUDE).iter().all(|pattern| may_read_groups(access, pattern))
}

/// Whether the caller may read all groups that `pattern` matches. Only a literal name or a literal
/// prefix can be checked.
fn may_read_groups(access: &CallerAccess<'_>, pattern: &str) -> bool {
    match pattern.strip_suffix(".*") {
        Some(prefix) => as_literal(prefix).is_some_and(|text| {
            access.allows_on_prefix(Operation::Read, ResourceType::Group, &text)
        }),
        None => as_literal(pattern)
            .is_some_and(|name| access.allows(Operation::Read, ResourceType::Group, &name)),
    }
}

/// Checks ALTER on the cluster, which is needed for this reason.
pub(crate) fn check_admin(access: &CallerAccess<'_>, reason: &str) -> Result<(), CommandRefusal> {
    access.check_cluster(Operation::Alter).map_err(|denial| CommandRefusal {
        code: denial.code().code(),
        message: format!("{denial} {reason}"),
    })
}

/// A redirect moves the clients of all topics of the mirror, whichever the command names.
fn check_redirect(
    access: &CallerAccess<'_>,
    mirror: &str,
    redirects: bool,
) -> Result<(), CommandRefusal> {
    if !redirects {
        return Ok(());
    }
    let image = access.image();
    let is_allowed =
        |name: &str| access.allows(Operation::AlterConfigs, ResourceType::Topic, name);
    if image.mirror_topics(mirror).all(|topic| is_allowed(&topic.name)) {
        Ok(())
    } else {
        check_admin(access, "A redirect needs that, or ALTER_CONFIGS on all its topics.")
    }
}

/// Checks the permission to stop each affected topic of a mirror that a pattern matches.
fn check_stop_patterns(
    access: &CallerAccess<'_>,
    mirror: &str,
    patterns: &[String],
    is_affected: impl Fn(&TopicImage) -> bool,
) -> Result<(), CommandRefusal> {
    // The controller refuses patterns that are too long or invalid.
    if mirror::patterns::check_length(patterns).is_err() {
        return Ok(());
    }
    let Ok(patterns) = PatternSet::new(patterns) else { return Ok(()) };
    let image = access.image();
    for topic in image.mirror_topics(mirror).filter(|topic| patterns.matches(&topic.name)) {
        if is_affected(topic)
            && let Err(denial) =
                access.check(Operation::AlterConfigs, ResourceType::Topic, &topic.name)
        {
            let message = format!("{denial} A pattern would stop '{}'.", topic.name);
            return Err(CommandRefusal { code: denial.code().code(), message });
        }
    }
    Ok(())
}

/// A file or a URL.
fn is_location(key: &SettingKey) -> bool {
    key.name.ends_with(".location") || key.name.ends_with(".url")
}

/// Part of what the mirror logs in with.
fn is_secret(key: &SettingKey) -> bool {
    key.name == "ssl.keystore.location"
        || (key.is_sensitive() && !key.name.starts_with("ssl.truststore."))
}

fn is_set(settings: &ExplicitSettings, name: &str) -> bool {
    settings.get(name).is_some_and(|value| !value.trim().is_empty())
}

/// The entries of a list, or those of its default.
fn list(settings: &ExplicitSettings, name: &str) -> BTreeSet<String> {
    let text = settings
        .get(name)
        .map(String::as_str)
        .or_else(|| config::mirror_keys().iter().find(|key| key.name == name)?.default);
    split_list(text.unwrap_or_default()).into_iter().collect()
}
