//! What a stop means for topics that appear at the source later: its own patterns are removed from
//! `mirror.topics.include`, and all others keep discovering topics. `.*` removes them all.

use std::time::Duration;

use client::admin::configs::{MIRROR, SettingsResource};
use config::schema::split_list;
use mirror::patterns::{PatternSet, ends_discovery, is_literal};

use crate::admin::{MirrorAdmin, TopicOutcome};
use crate::note::Note;
use crate::outcome::{OperationError, RecordedChange, TopicsOutcome};
use crate::request::TopicRequest;

/// Short, because a failover must not wait for a note.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The setting with the patterns by which a mirror discovers topics.
pub const INCLUDE: &str = "mirror.topics.include";

/// The mirror's include patterns; `None` if they cannot be read. Plain names are left out.
pub async fn included(admin: &MirrorAdmin, mirror: &str) -> Option<Vec<String>> {
    let resource = SettingsResource { kind: MIRROR, name: mirror.to_owned() };
    let settings = admin.admin.with_timeout(TIMEOUT).settings(&resource, &[INCLUDE]).await;
    let list = settings.ok()?.remove(INCLUDE);
    let mut patterns = split_list(&list.unwrap_or_default());
    patterns.retain(|pattern| !is_literal(pattern));
    Some(patterns)
}

/// The result of a stop, given the patterns `included` before it. Removing a pattern is a success
/// even if it has no topics yet; any other pattern without topics is probably misspelt.
pub fn outcome(
    request: &TopicRequest<'_>,
    topics: &[TopicOutcome],
    included: Option<Vec<String>>,
) -> TopicsOutcome {
    let mut outcome = TopicsOutcome::of(RecordedChange::Stopped, topics);
    let mut notes = Vec::new();
    if included.is_none() {
        notes.push(Note::PatternsUnknown { stopped: request.topics.patterns.clone() });
    }
    let (removed, kept): (Vec<String>, Vec<String>) = included
        .into_iter()
        .flatten()
        .partition(|pattern| ends_discovery(&request.topics.patterns, pattern));
    if !removed.is_empty() {
        notes.push(Note::PatternsRemoved(removed.clone()));
        if topics.is_empty() {
            outcome.failures.clear();
        }
    }
    // Otherwise the outcome already says that nothing matches.
    if !topics.is_empty() || !removed.is_empty() {
        let others = request.topics.patterns.iter().filter(|pattern| {
            !removed.iter().any(|ended| ends_discovery(std::slice::from_ref(pattern), ended))
        });
        let unmatched = others.filter(|pattern| matches_none(pattern, topics));
        outcome.failures.extend(unmatched.cloned().map(OperationError::UnmatchedPattern));
    }
    if !kept.is_empty() {
        notes.push(Note::PatternsKept(kept));
    }
    TopicsOutcome { notes, ..outcome }
}

fn matches_none(pattern: &str, topics: &[TopicOutcome]) -> bool {
    PatternSet::new(&[pattern])
        .is_ok_and(|set| !topics.iter().any(|outcome| set.matches(&outcome.topic)))
}
