//! Starts mirroring topics, and never removes records or the progress of groups without consent.
//! The servers compare the logs and truncate them.
//!
//! The servers first report what a start would remove. If that includes records, nothing is
//! started. Otherwise the start itself forbids removing any, because clients may write in between:
//! a partition where they did becomes FAILED, and `--stop` makes it writable again.

use std::collections::{BTreeMap, BTreeSet};

use client::{Error, Result};
use mirror::MirroringState;
use mirror::patterns::PatternSet;
use mirror::problem::Problem;
use net::Dialect;
use protocol::api::ApiKey;
use protocol::error_code::ErrorCode;

use super::admin::{MirrorAdmin, NOT_COMPARABLE_NOW, TopicOutcome, TopicPreview, start_request};
use super::note::Note;
use super::outcome::{OperationError, RecordedChange, TopicsOutcome, succeeded};
use super::request::{LocalRecordsPolicy, TopicRequest, TopicSelector};
use super::rows::PartitionRow;
use super::stop::source::rows_or_empty;
use super::{dialect, rewinds};

/// Whether the previews allow a start.
#[derive(Debug)]
pub enum StartVerdict {
    Allowed(Vec<TopicOutcome>),
    /// Nothing may be started, because of some of these previews.
    Blocked(Vec<TopicPreview>),
}

/// Starts the topics unless their previews block that. Only Heliograph serves the preview.
pub async fn if_allowed(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    policy: LocalRecordsPolicy,
) -> Result<StartVerdict> {
    let previews = preview_before_start(admin, request).await?;
    if is_blocked(&previews, policy) {
        return Ok(StartVerdict::Blocked(previews));
    }
    Ok(StartVerdict::Allowed(admin.start(request, policy).await?))
}

/// The preview for a start that is to follow. Only a start accepts a source that was rebuilt from
/// this cluster, so a start of no topics comes first if the source is another cluster.
pub(crate) async fn preview_before_start(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
) -> Result<Vec<TopicPreview>> {
    let previews = admin.preview_start(request).await;
    if previews.as_ref().err().and_then(Error::code) != Some(ErrorCode::InconsistentClusterId) {
        return previews;
    }

    let none = TopicSelector::default();
    // If this does not help, the second preview has the reason.
    drop(admin.start(&TopicRequest::new(request.mirror, &none), LocalRecordsPolicy::Keep).await);
    admin.preview_start(request).await
}

/// Like [`if_allowed`], on any cluster, and with notes for the operator on what is discarded.
pub async fn run(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    policy: LocalRecordsPolicy,
) -> Result<TopicsOutcome> {
    if dialect::is_foreign(admin.client()).await? {
        return Box::pin(without_preview(admin, request, policy)).await;
    }
    let previews = preview_before_start(admin, request).await?;
    if is_blocked(&previews, policy) {
        return Ok(OperationError::Blocked(previews, policy).into());
    }
    if policy == LocalRecordsPolicy::Keep {
        return Ok(outcome_with_rewinds(
            &previews,
            request.topics,
            &admin.start(request, policy).await?,
        ));
    }
    // Only for the notes below. If the mirror itself is at fault, the request fails and says so.
    let before = rows_or_empty(admin, request.mirror).await;
    let outcomes = admin.start(request, policy).await?;
    let mut outcome = outcome_with_rewinds(&previews, request.topics, &outcomes);
    let names = succeeded(&outcomes);
    for preview in previews {
        if names.contains(&preview.outcome.topic.as_str()) && needs_consent(&preview) {
            outcome.notes.push(Note::RecordsDiscarded(Box::new(preview)));
        }
    }
    for name in &names {
        if let Some(loss) = lost_keys(&before, name) {
            let topics = vec![(*name).to_owned()];
            outcome.notes.push(Note::FromServer { topics, remarks: vec![loss.clone()] });
        }
    }
    let again = names.into_iter().filter(|name| {
        before.iter().any(|row| row.topic == *name && row.is(MirroringState::Stopped))
    });
    outcome.notes.extend(again.map(str::to_owned).map(Note::ReadOnlyAgain));
    Ok(outcome)
}

/// The loss of a topic's keys at the source. Consent to discard records does not remove those
/// keys, and the problem's sentence says what does.
pub fn lost_keys<'a>(rows: &'a [PartitionRow], topic: &str) -> Option<&'a Problem> {
    rows.iter()
        .filter(|row| row.topic == topic)
        .filter_map(|row| row.reason.as_ref())
        .find(|reason| matches!(reason, Problem::KeysLostAtSource { .. }))
}

/// Starts topics on a cluster that is not Heliograph. Such a cluster truncates existing topics
/// without consent.
async fn without_preview(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    policy: LocalRecordsPolicy,
) -> Result<TopicsOutcome> {
    if start_request(request).to_standard().is_none() {
        return Err(Error::NeedsHeliograph(ApiKey::StartMirroring));
    }
    let request = &TopicRequest { exclude: &dialect::exclusions(request), ..*request };
    let at_risk = dialect::topics_at_risk(admin, request).await?;
    if policy == LocalRecordsPolicy::Keep && !at_risk.is_empty() {
        return Ok(OperationError::ExistingTopics(at_risk).into());
    }
    let outcomes = admin.start(request, LocalRecordsPolicy::Discard).await?;
    let mut outcome = outcome(request.topics, &outcomes);
    if !request.topics.patterns.is_empty() {
        outcome.notes.push(Note::DiscoveryDeferred);
    }
    Ok(outcome)
}

/// Whether any of the previews keeps all topics from starting. A topic does so if its log cannot
/// be compared with the source's, or if it would lose records or progress, and `policy` gives no
/// consent.
pub fn is_blocked(previews: &[TopicPreview], policy: LocalRecordsPolicy) -> bool {
    let is_lossy = |preview: &TopicPreview| needs_consent(preview) || may_lose_progress(preview);
    let lacks_consent = policy == LocalRecordsPolicy::Keep && previews.iter().any(is_lossy);
    lacks_consent || previews.iter().any(is_incomparable)
}

/// Whether the topic's log cannot be compared with the source's, now or ever. Topics that are
/// refused for other reasons do not keep the rest from starting.
pub fn is_incomparable(preview: &TopicPreview) -> bool {
    let codes = [ErrorCode::InvalidRequest, NOT_COMPARABLE_NOW].map(ErrorCode::code);
    codes.contains(&preview.outcome.code)
}

/// A note about running topics that the exclude patterns match, if the cluster is not Heliograph:
/// it stops them, which makes them writable. Call this before the start.
pub async fn exclusion_note(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
) -> Result<Option<Note>> {
    // Any cluster would refuse these patterns less clearly.
    let excluded = PatternSet::new(request.exclude)?;
    if excluded.is_empty()
        || admin.client().dialect(admin.admin.timeout()).await? == Dialect::Heliograph
    {
        return Ok(None);
    }

    let rows = admin.describe(Some(request.mirror)).await?;
    let running = rows.iter().filter(|row| !row.has_left_source());
    let running: BTreeSet<&str> = running.map(|row| &*row.topic).collect();
    let stopped = running.into_iter().filter(|topic| excluded.matches(topic));
    let stopped: Vec<_> = stopped.map(str::to_owned).collect();
    Ok((!stopped.is_empty()).then_some(Note::RunningTopicsExcluded(stopped)))
}

/// Sums up the response to a start of `topics`.
pub fn outcome(topics: &TopicSelector, outcomes: &[TopicOutcome]) -> TopicsOutcome {
    if outcomes.is_empty() {
        let change = (!topics.patterns.is_empty()).then_some(RecordedChange::PatternsSaved);
        return TopicsOutcome { change, ..TopicsOutcome::default() };
    }
    TopicsOutcome {
        notes: notes(outcomes),
        ..TopicsOutcome::of(RecordedChange::Started, outcomes)
    }
}

/// Like [`outcome`], and names the groups that the previews of the started topics rewind.
pub fn outcome_with_rewinds<'a>(
    previews: impl IntoIterator<Item = &'a TopicPreview>,
    topics: &TopicSelector,
    outcomes: &[TopicOutcome],
) -> TopicsOutcome {
    let mut outcome = outcome(topics, outcomes);
    let names: BTreeSet<_> = succeeded(outcomes).into_iter().collect();
    let started =
        previews.into_iter().filter(|preview| names.contains(preview.outcome.topic.as_str()));
    outcome.notes.extend(rewinds::notes(started));
    outcome
}

/// The server's notes on topics that start. Topics with the same remarks share a note.
pub fn notes<'a>(outcomes: impl IntoIterator<Item = &'a TopicOutcome>) -> Vec<Note> {
    let mut by_remarks: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for outcome in outcomes.into_iter().filter(|outcome| !outcome.notes.is_empty()) {
        by_remarks.entry(outcome.notes.clone()).or_default().push(outcome.topic.clone());
    }
    by_remarks.into_iter().map(|(remarks, topics)| Note::FromServer { topics, remarks }).collect()
}

/// Whether the source's offsets would replace what a group has committed, or that is not known.
pub fn may_lose_progress(preview: &TopicPreview) -> bool {
    match &preview.rewinds {
        Ok(rewinds) => rewinds.iter().any(|rewind| rewind.loses_progress),
        Err(_) => true,
    }
}

/// Whether a start would remove records, and so needs the operator's consent.
pub fn needs_consent(preview: &TopicPreview) -> bool {
    preview.records_to_truncate.minimum() > 0
        || preview.deleted_at_source.minimum() > 0
        || preview.copied_again.minimum() > 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_keys_are_found_in_any_partition_of_their_topic() {
        let row = |topic: &str, reason| PartitionRow {
            topic: topic.to_owned(),
            reason: Some(reason),
            ..PartitionRow::default()
        };
        let loss = Problem::KeysLostAtSource { offset: 5 };
        let rows = [
            row("orders", Problem::CopyOutdated),
            row("table", Problem::CopyOutdated),
            row("table", loss.clone()),
        ];

        assert_eq!(lost_keys(&rows, "table"), Some(&loss));
        assert_eq!(lost_keys(&rows, "orders"), None);
    }
}
