//! Says which failures of a drain's last sync hold up the stop, after which nothing is copied. The
//! drain then repeats the sync. Waiting would not help with what the source refuses for good, so
//! the drain asks its operator about that.

use mirror::problem::Problem;
use mirror::sync_step::SyncStep;
use protocol::api::ApiKey;

use crate::mirrors::context::MirrorContext;
use crate::mirrors::error::{Error, join_errors};
use crate::mirrors::settings::SettingsSync;
use crate::mirrors::settings::drained::DrainedSettings;
use crate::mirrors::source::SOURCE_TIMEOUT;
use crate::mirrors::sync_status::OffsetSyncReason;

/// Why the stop must wait, given the last sync of the topics' settings.
pub(super) async fn holdup(
    context: &MirrorContext,
    purpose: &OffsetSyncReason,
    settings: SettingsSync,
) -> Option<Problem> {
    if !matches!(purpose, OffsetSyncReason::Drain { .. }) {
        return None;
    }
    if let Err(error) = check_settings(context, purpose, settings).await {
        return Some(Problem::SettingsCopyFailed { cause: error.problem().into() });
    }
    // After a loss, no sync changes anything.
    if context.host.image().has_lost_data(context.mirror()) {
        return None;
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

/// Fails if a failed sync has left a setting of the drained topics uncopied. After a loss at the
/// source, the operator has chosen to move with those, but no choice lets them delete more.
async fn check_settings(
    context: &MirrorContext,
    purpose: &OffsetSyncReason,
    SettingsSync { read, result }: SettingsSync,
) -> Result<(), Error> {
    let Err(error) = result else { return Ok(()) };
    let drained = DrainedSettings::new(read, |name| purpose.covers(name))?;
    let uncopied = drained.uncopied(context).await?;
    if !context.host.image().has_lost_data(context.mirror()) {
        return if uncopied.is_empty() { Ok(()) } else { Err(error) };
    }

    let harmful = uncopied.into_iter().filter(|setting| setting.deletes_more).map(|setting| {
        let message = format!(
            "{}, which keeps more; add it to mirror.topic.properties.exclude, and change it",
            setting.item
        );
        Error::from(Problem::ItemRefused { item: setting.topic.to_string(), message })
    });
    join_errors(harmful.collect())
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
