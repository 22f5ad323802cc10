//! Says which failures of a drain's last sync hold up the stop, after which nothing is copied. The
//! drain then repeats the sync. Waiting would not help with what the source refuses for good, so
//! the drain asks its operator about that.

use config::MirrorConfig;
use mirror::SourceError;
use mirror::deletion::CLEANUP_POLICY;
use mirror::likeness::{self, Direction};
use mirror::patterns::PatternSet;
use mirror::problem::Problem;
use mirror::sync_step::SyncStep;
use protocol::api::ApiKey;

use crate::mirrors::context::MirrorContext;
use crate::mirrors::error::Error;
use crate::mirrors::settings;
use crate::mirrors::source::{self, CallError, SOURCE_TIMEOUT};
use crate::mirrors::sync_status::OffsetSyncReason;

/// Why the stop must wait. `settings_error` is that of the copy of the topics' settings.
pub(super) async fn holdup(
    context: &MirrorContext,
    config: &MirrorConfig,
    purpose: &OffsetSyncReason,
    settings_error: Option<Error>,
) -> Option<Problem> {
    // After a loss, no sync changes anything.
    let has_lost_data = context.host.image().has_lost_data(context.mirror());
    if has_lost_data || !matches!(purpose, OffsetSyncReason::Drain { .. }) {
        return None;
    }
    if let Some(error) = settings_error
        && !are_settings_alike(context, config, purpose).await.unwrap_or(false)
    {
        return Some(Problem::SettingsCopyFailed { cause: error.problem().into() });
    }

    let copies_acls = !context.host.image().acl_rules(context.mirror()).is_empty();
    if copies_acls && let Some(problem) = passing_failure(context, SyncStep::Acls) {
        return Some(problem);
    }
    let problem = passing_failure(context, SyncStep::Quotas)?;
    let versions = context.client.versions(SOURCE_TIMEOUT).await;
    let is_unsupported =
        versions.is_ok_and(|versions| versions.pick(ApiKey::DescribeClientQuotas).is_none());
    (!is_unsupported).then_some(problem)
}

/// Whether no setting of the drained topics differs, except those that wait for the deletion
/// delay or cannot be copied. The operator has chosen for those.
async fn are_settings_alike(
    context: &MirrorContext,
    config: &MirrorConfig,
    purpose: &OffsetSyncReason,
) -> Result<bool, Error> {
    let excluded = PatternSet::new(&config.topic_properties_exclude)?;
    let image = context.host.image();
    let mirror = context.mirror();
    let drained = image.followed_topics(mirror).filter(|topic| purpose.covers(&topic.name));
    let names: Vec<_> = drained.map(|topic| topic.name.clone()).collect();
    if names.is_empty() {
        return Ok(true);
    }
    let client = context.client.clone();
    let found = match source::mirrored_configs(client, &image, mirror, names, SOURCE_TIMEOUT).await
    {
        Err(CallError::Source(SourceError::SettingsNotDescribed)) => return Ok(true),
        found => found?,
    };

    let placeholders = settings::possible_placeholders(context, &image, &found).await;
    Ok(found.iter().all(|(name, theirs)| {
        let theirs = match theirs {
            Ok(theirs) => settings::describe(&theirs.effective, &theirs.explicit),
            Err(error) => return !matches!(error, SourceError::Temporary { .. }),
        };
        let explicit = image.configs.topic_settings(name);
        let effective = settings::effective(explicit, context.host.settings().broker());
        let ours = settings::describe(&effective, explicit);
        let status = image.topics.id_of(name).map(|id| context.shared.syncs.topic(id));
        let delayed = status.unwrap_or_default().delayed_settings;
        let differences = likeness::compare(Direction::ToDestination, &excluded, &theirs, &ours);
        let is_held = |key: &str| {
            delayed.contains(key) || (key == CLEANUP_POLICY && placeholders.contains(name))
        };
        differences.iter().all(|found| !found.counts() || is_held(found.name.0))
    }))
}

/// The error of a step's last run, if the next run may succeed.
fn passing_failure(context: &MirrorContext, step: SyncStep) -> Option<Problem> {
    let syncs = &context.shared.syncs;
    let problem = syncs.steps().remove(&step)?.error.filter(|_| syncs.is_failing(step))?;
    let is_without_effect =
        matches!(problem, Problem::AclsNotEnforced | Problem::NoSourceAuthorizer);
    (!is_without_effect && !is_lasting(&problem)).then_some(problem)
}

/// Whether the last copy of ACLs was refused for its size, which a listing alone does not show.
pub(in crate::mirrors) fn has_too_many_acls(context: &MirrorContext) -> bool {
    let error = context.shared.syncs.steps().remove(&SyncStep::Acls).and_then(|step| step.error);
    if let Some(Problem::TopicAwaitsAcls { cause, .. }) = &error {
        return **cause == Problem::TooManyAcls;
    }
    error == Some(Problem::TooManyAcls)
}

/// Whether the source's ACLs or quotas cannot be copied until an operator changes something.
pub(in crate::mirrors) fn is_lasting(problem: &Problem) -> bool {
    if let Problem::AclsNotListed { code } | Problem::QuotasNotListed { code } = problem {
        !code.is_retriable()
    } else if let Problem::TopicAwaitsAcls { cause, .. } = problem {
        **cause == Problem::NoSourceAuthorizer || is_lasting(cause)
    } else {
        matches!(
            problem,
            Problem::ClusterDenied
                | Problem::ClusterSettingsDenied
                | Problem::SourceAclsUnknown
                | Problem::TooManyAcls
                | Problem::TooManyQuotas
        )
    }
}
