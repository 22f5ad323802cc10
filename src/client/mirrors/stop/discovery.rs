//! What a stop means for topics that appear at the source later: its own patterns are removed from
//! `mirror.topics.include`, and all others keep discovering topics. `.*` removes them all.

use std::time::Duration;

use config::schema::split_list;
use mirror::patterns::{PatternSet, ends_discovery, is_everything, is_literal};

use crate::admin::configs::{MIRROR, Resource};
use crate::mirrors::admin::{MirrorAdmin, TopicOutcome};
use crate::mirrors::outcome::{Change, OperationError, Outcome};
use crate::mirrors::request::TopicRequest;

/// Short, because a failover must not wait for a note.
const DEADLINE: Duration = Duration::from_secs(1);

const INCLUDE: &str = "mirror.topics.include";

/// The mirror's include patterns; `None` if they cannot be read. Plain names are left out.
pub async fn included(admin: &MirrorAdmin, mirror: &str) -> Option<Vec<String>> {
    let resource = Resource { kind: MIRROR, name: mirror.to_owned() };
    let settings = admin.admin.with_timeout(DEADLINE).settings(&resource, &[INCLUDE]).await;
    let list = settings.ok()?.remove(INCLUDE);
    let mut patterns = split_list(&list.unwrap_or_default());
    patterns.retain(|pattern| !is_literal(pattern));
    Some(patterns)
}

/// The result of a stop, given the patterns `included` before it, which `are` or `would be`
/// removed. Removing a pattern is a success even if it has no topics yet; any other pattern
/// without topics is probably misspelt.
pub fn outcome(
    request: &TopicRequest<'_>,
    topics: &[TopicOutcome],
    included: Option<Vec<String>>,
    are: &str,
) -> Outcome {
    let mut outcome = Outcome::of(Change::Stopped, topics);
    let mut notes = Vec::new();
    if included.is_none() {
        notes.push(note_without_list(&request.topics.patterns, are));
    }
    let (removed, kept): (Vec<String>, Vec<String>) = included
        .into_iter()
        .flatten()
        .partition(|it| ends_discovery(&request.topics.patterns, it));
    if !removed.is_empty() {
        notes.push(format!("These patterns {are} removed from {INCLUDE}: {}", removed.join(",")));
        if topics.is_empty() {
            outcome.failures.clear();
        }
    }
    // Otherwise the outcome already says that nothing matches.
    if !topics.is_empty() || !removed.is_empty() {
        let others = request.topics.patterns.iter().filter(|pattern| {
            !removed.iter().any(|it| ends_discovery(std::slice::from_ref(pattern), it))
        });
        let unmatched = others.filter(|pattern| matches_none(pattern, topics));
        outcome.failures.extend(unmatched.cloned().map(OperationError::UnmatchedPattern));
    }
    if !kept.is_empty() {
        let kept = kept.join(",");
        notes.push(format!("These patterns go on discovering topics until stopped: {kept}"));
    }
    Outcome { notes, ..outcome }
}

/// What is known without reading the mirror's patterns, for which the caller may lack the right.
fn note_without_list(stopped: &[String], are: &str) -> String {
    if stopped.iter().any(|pattern| is_everything(pattern)) {
        return format!("All patterns {are} removed from {INCLUDE}.");
    }
    if stopped.is_empty() {
        return format!("{INCLUDE} could not be read: patterns may go on discovering topics.");
    }
    format!(
        "These patterns {are} removed from {INCLUDE}, if it has them: {}. It could not be read \
         to see whether it has others.",
        stopped.join(",")
    )
}

fn matches_none(pattern: &str, topics: &[TopicOutcome]) -> bool {
    PatternSet::new(&[pattern]).is_ok_and(|set| !topics.iter().any(|it| set.matches(&it.topic)))
}
