//! Starts mirroring topics, and never removes records without consent. The servers
//! compare the logs and truncate them.
//!
//! The servers first report what a start would remove. If that includes records, nothing is
//! started. Otherwise the start itself forbids removing any, because clients may write in between:
//! a partition where they did becomes FAILED, and `--stop` makes it writable again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mirror::MirroringState;
use mirror::patterns::PatternSet;
use protocol::error_code::ErrorCode;

use super::admin::{MirrorAdmin, NOT_COMPARABLE_NOW, TopicOutcome, TopicPreview};
use super::outcome::{Change, OperationError, Outcome, succeeded};
use super::problems::some_of;
use super::request::{LocalRecordsPolicy, TopicRequest, TopicSelector};
use super::timestamp::utc;
use super::{dialect, rewinds};
use crate::Result;
use crate::text::plural;

/// Time limit for reading the previous states, which are needed only for a note.
const NOTE_PATIENCE: Duration = Duration::from_secs(2);

/// Whether the previews allow a start.
#[derive(Debug)]
pub enum Verdict<T> {
    Allowed(T),
    /// Nothing may be started; [`obstacles`] says why.
    Blocked(Vec<TopicPreview>),
}

/// Previews a start. A single topic blocks all of them if its log cannot be compared with the
/// source's, or if it would lose records and `policy` gives no consent.
pub async fn judge(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    policy: LocalRecordsPolicy,
) -> Result<Verdict<Vec<TopicPreview>>> {
    let previews = admin.preview_start(request).await?;
    let is_allowed = obstacles(&previews, policy).is_empty();
    Ok(if is_allowed { Verdict::Allowed(previews) } else { Verdict::Blocked(previews) })
}

/// Starts the topics if [`judge`] allows it. Only Heliograph serves the preview.
pub async fn if_allowed(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    policy: LocalRecordsPolicy,
) -> Result<Verdict<Vec<TopicOutcome>>> {
    Ok(match judge(admin, request, policy).await? {
        Verdict::Allowed(_) => Verdict::Allowed(admin.start(request, policy).await?),
        Verdict::Blocked(previews) => Verdict::Blocked(previews),
    })
}

/// Like [`if_allowed`], on any cluster, and with notes for the operator on what is discarded.
pub async fn run(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    policy: LocalRecordsPolicy,
) -> Result<Outcome> {
    if dialect::is_foreign(admin.client()).await? {
        return Box::pin(without_preview(admin, request, policy)).await;
    }
    let previews = match judge(admin, request, policy).await? {
        Verdict::Allowed(previews) => previews,
        Verdict::Blocked(previews) => return Ok(OperationError::Blocked(previews, policy).into()),
    };
    if policy == LocalRecordsPolicy::Keep {
        return Ok(outcome_after(&previews, request.topics, &admin.start(request, policy).await?));
    }
    // Only for the note below. If the mirror itself is at fault, the request fails and says so.
    let before = tokio::time::timeout(NOTE_PATIENCE, admin.describe(Some(request.mirror))).await;
    let before = before.ok().and_then(Result::ok).unwrap_or_default();
    let outcomes = admin.start(request, policy).await?;
    let mut outcome = outcome_after(&previews, request.topics, &outcomes);
    let names = succeeded(&outcomes);
    let started = previews.iter().filter(|it| names.contains(&it.outcome.topic.as_str()));
    let discarded =
        started.filter_map(in_the_way).map(|line| format!("{line} They are discarded."));
    outcome.notes.extend(discarded);
    let again = names.into_iter().filter(|name| {
        before.iter().any(|row| row.topic == *name && row.is(MirroringState::Stopped))
    });
    outcome.notes.extend(again.map(|name| {
        format!(
            "Topic {name} was stopped and is read-only again: records written here since then \
             are discarded unless the source has them (recordsTruncated in --describe --json)."
        )
    }));
    Ok(outcome)
}

/// Starts topics on a cluster that is not Heliograph, which truncates existing ones without
/// consent.
async fn without_preview(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    policy: LocalRecordsPolicy,
) -> Result<Outcome> {
    let request = &TopicRequest { exclude: &dialect::exclusions(request), ..*request };
    let at_risk = dialect::topics_at_risk(admin, request).await?;
    if policy == LocalRecordsPolicy::Keep && !at_risk.is_empty() {
        return Ok(OperationError::ExistingTopics(at_risk).into());
    }
    let outcomes = admin.start(request, LocalRecordsPolicy::Discard).await?;
    let mut outcome = outcome(request.topics, &outcomes);
    if !request.topics.patterns.is_empty() {
        outcome.notes.push("This cluster looks for matching topics at its next sync.".to_owned());
    }
    Ok(outcome)
}

/// Why nothing may be started, and the remedies; empty if nothing blocks the start.
pub fn obstacles(previews: &[TopicPreview], policy: LocalRecordsPolicy) -> Vec<String> {
    let incomparable = incomparable(previews);
    let in_the_way: Vec<String> = match policy {
        LocalRecordsPolicy::Keep => previews.iter().filter_map(in_the_way).collect(),
        LocalRecordsPolicy::Discard => Vec::new(),
    };
    if !in_the_way.is_empty() {
        [incomparable, in_the_way, ways_out()].concat()
    } else if !incomparable.is_empty() {
        [incomparable, vec!["Nothing was started.".to_owned()]].concat()
    } else {
        Vec::new()
    }
}

/// A line for each topic whose log cannot be compared with the source's, now or ever. Topics that
/// are refused for other reasons do not keep the rest from starting.
fn incomparable(previews: &[TopicPreview]) -> Vec<String> {
    let codes = [ErrorCode::InvalidRequest, NOT_COMPARABLE_NOW].map(ErrorCode::code);
    let refused = previews.iter().map(|preview| &preview.outcome);
    let refused = refused.filter(|outcome| codes.contains(&outcome.code));
    refused.filter_map(TopicOutcome::failure_line).collect()
}

/// A note about running topics that the exclude patterns match: the mirror stops them, which makes
/// them writable here. They `are` or `would be` stopped.
pub async fn to_be_stopped(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    are: &str,
) -> Option<String> {
    let excluded = PatternSet::new(request.exclude).ok().filter(|set| !set.is_empty())?;
    let rows = admin.describe(Some(request.mirror)).await.ok()?;
    let running = rows.iter().filter(|row| !row.has_left_source());
    let running: BTreeSet<&str> = running.map(|row| &*row.topic).collect();
    let stopped: Vec<&str> = running.into_iter().filter(|topic| excluded.matches(topic)).collect();
    let note = format!(
        "Running topics match --exclude: {}. Those that were not started by name {are} stopped, \
         and take writes here.",
        stopped.join(", ")
    );
    (!stopped.is_empty()).then_some(note)
}

/// Sums up the response to a start of `topics`.
pub fn outcome(topics: &TopicSelector, outcomes: &[TopicOutcome]) -> Outcome {
    if outcomes.is_empty() {
        let change = (!topics.patterns.is_empty()).then_some(Change::PatternsSaved);
        return Outcome { change, ..Outcome::default() };
    }
    Outcome { notes: notes(outcomes), ..Outcome::of(Change::Started, outcomes) }
}

/// Like [`outcome`], and names the groups that the previews of the started topics set back.
pub fn outcome_after<'a>(
    previews: impl IntoIterator<Item = &'a TopicPreview>,
    topics: &TopicSelector,
    outcomes: &[TopicOutcome],
) -> Outcome {
    let (mut outcome, names) =
        (outcome(topics, outcomes), BTreeSet::from_iter(succeeded(outcomes)));
    let started = previews.into_iter().filter(|one| names.contains(one.outcome.topic.as_str()));
    outcome.notes.extend(rewinds::notes(started, "sets"));
    outcome
}

/// The server's notes on topics that start. Topics with the same note share a line.
pub fn notes<'a>(outcomes: impl IntoIterator<Item = &'a TopicOutcome>) -> Vec<String> {
    let mut topics: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for outcome in outcomes {
        let note = outcome.note.as_deref().map(|note| topics.entry(note).or_default());
        note.into_iter().for_each(|names| names.push(&outcome.topic));
    }
    let line = |(note, names): (&str, Vec<&str>)| {
        let noun = if names.len() == 1 { "Topic" } else { "Topics" };
        format!("{noun} {}: {note}", some_of(&names))
    };
    topics.into_iter().map(line).collect()
}

/// Whether a start would remove records, and so needs the operator's consent.
pub fn needs_consent(preview: &TopicPreview) -> bool {
    in_the_way(preview).is_some()
}

/// The records that a start would discard, if there are any: a sentence for each kind.
pub fn in_the_way(preview: &TopicPreview) -> Option<String> {
    let TopicPreview { outcome, deleted_at_source: deleted, copied_again, .. } = preview;
    let topic = &outcome.topic;
    let deleted = (deleted.minimum() > 0).then(|| {
        format!(
            "Topic {topic} has {} that the source has deleted, and that its retention here would \
             keep.",
            plural(deleted, "old record")
        )
    });
    let copied_again = (copied_again.minimum() > 0).then(|| {
        format!(
            "Topic {topic} has {} in compacted logs that must be emptied and copied again: until \
             that is done, only the source has them.",
            plural(copied_again, "record")
        )
    });
    let sentences = [local_records(preview), deleted, copied_again].into_iter().flatten();
    sentences.reduce(|all, next| format!("{all} {next}"))
}

fn local_records(preview: &TopicPreview) -> Option<String> {
    let (topic, records) = (&preview.outcome.topic, preview.records_to_truncate);
    let (first, last) = preview.timestamps;
    let at_least = if preview.is_minimum { "at least " } else { "" };
    let when = match (first, last) {
        (..0, _) | (_, ..0) => String::new(),
        _ if preview.is_minimum => format!(" from {} on", utc(first)),
        _ if utc(first) == utc(last) => format!(" from {}", utc(first)),
        _ => format!(" from {} to {}", utc(first), utc(last)),
    };
    let what = "that the source does not have";
    (records > 0).then(|| {
        format!("Topic {topic} has {at_least}{}{when} {what}.", plural(records, "record"))
    })
}

fn ways_out() -> Vec<String> {
    [
        "Nothing was started, because that would discard them. The ways out:",
        "  --push-back                            write those since a stop to the source",
        "  --discard-local-records                start, and discard them",
        "  --discard-local-records --export FILE  first save those that the source lacks",
        "  --stop                                 write here again if a topic is FAILED",
    ]
    .map(str::to_owned)
    .to_vec()
}

#[cfg(test)]
mod tests {
    use protocol::messages::preview_mirror_start_response::StartPreview;

    use super::*;
    use crate::mirrors::count::Count;

    fn preview(records_to_truncate: i64, timestamps: (i64, i64)) -> TopicPreview {
        let name = "orders".to_owned();
        let result = StartPreview { name, records_to_truncate, ..Default::default() };
        TopicPreview { timestamps, ..result.into() }
    }

    #[test]
    fn only_local_data_records_block_a_start() {
        let (from, to) = (1_798_059_845_000, 1_798_059_900_000);
        assert_eq!(
            in_the_way(&preview(3, (from, to))).unwrap(),
            "Topic orders has 3 records from 2026-12-23T21:04:05Z to 2026-12-23T21:05:00Z that \
             the source does not have."
        );
        let many = TopicPreview { is_minimum: true, ..preview(3, (from, to)) };
        let expected = "Topic orders has at least 3 records from 2026-12-23T21:04:05Z on that";
        assert!(in_the_way(&many).unwrap().starts_with(expected));
        let unknown = in_the_way(&preview(3, (-1, -1))).unwrap();
        assert_eq!(unknown, "Topic orders has 3 records that the source does not have.");
        assert_eq!(in_the_way(&preview(0, (-1, -1))), None, "a stop's own records do not count");
        assert_eq!(in_the_way(&preview(-1, (-1, -1))), None, "the start itself fails");
    }

    #[test]
    fn records_deleted_at_the_source_or_copied_again_block_a_start() {
        let deleted =
            TopicPreview { deleted_at_source: Count::AtLeast(9), ..preview(0, (-1, -1)) };
        let emptied = TopicPreview { copied_again: Count::Exact(5), ..preview(0, (-1, -1)) };
        assert!(needs_consent(&deleted) && needs_consent(&emptied));
        let lines = obstacles(&[deleted, emptied], LocalRecordsPolicy::Keep);
        assert!(lines[0].contains("at least 9 old records that the source has deleted"));
        assert!(lines[1].contains("5 records in compacted logs that must be emptied"));
    }

    #[test]
    fn one_incomparable_log_blocks_all_topics_under_either_policy() {
        for code in [ErrorCode::InvalidRequest, NOT_COMPARABLE_NOW] {
            let refused = StartPreview { error_code: code.code(), ..Default::default() };
            let previews = [preview(0, (-1, -1)), refused.into()];
            for policy in [LocalRecordsPolicy::Keep, LocalRecordsPolicy::Discard] {
                assert_eq!(obstacles(&previews, policy).last().unwrap(), "Nothing was started.");
            }
        }
    }

    #[test]
    fn topics_with_the_same_note_share_a_line() {
        let outcome = |topic: &str, note: Option<&str>| TopicOutcome {
            topic: topic.to_owned(),
            code: 0,
            failure: None,
            note: note.map(str::to_owned),
            was_stopped: false,
        };
        let same = ["a", "b", "c", "d", "e", "f", "g"].map(|topic| outcome(topic, Some("x.")));
        assert_eq!(notes(&same), ["Topics a, b, c, d, e and 2 more: x."]);
        let one = [outcome("a", Some("x.")), outcome("b", None)];
        assert_eq!(notes(&one), ["Topic a: x."]);
    }

    #[test]
    fn suggested_remedies_fit_80_columns() {
        assert!(ways_out().iter().all(|line| line.len() <= 80), "{:?}", ways_out());
    }

    #[test]
    fn a_pattern_without_a_match_is_kept_for_later() {
        let topics = TopicSelector { literals: Vec::new(), patterns: vec!["a.*".to_owned()] };
        let result = outcome(&topics, &[]);
        assert!(result.text("m").starts_with("No matching topics found yet."));
        assert!(result.failures.is_empty());
    }
}
