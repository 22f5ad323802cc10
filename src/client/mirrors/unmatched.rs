//! Explains the patterns of a start that match no topic. They are often written for a shell, where
//! `order*` would match `orders`.

use std::collections::BTreeSet;

use mirror::patterns::{PatternSet, is_everything};
use protocol::messages::check_mirror_source_request::SourceCheck;

use super::admin::MirrorAdmin;
use super::dialect;
use super::min_isr::TIMEOUT_MS;
use super::problems::some_of;
use super::request::{TopicRequest, TopicSelector};
use crate::Result;

/// A pattern that matches no topic of a start.
pub struct UnmatchedPattern {
    pub pattern: String,
    /// Says so, and suggests what may have been meant.
    pub explanation: String,
}

/// The patterns of `request` that match none of the `topics` in its response. `.*` cannot be
/// mistyped, and other brokers than Heliograph's look for topics only later.
pub async fn find(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    topics: &[&str],
) -> Result<Vec<UnmatchedPattern>> {
    let mut unmatched = Vec::new();
    for pattern in request.topics.patterns.iter().filter(|pattern| !is_everything(pattern)) {
        let set = PatternSet::new(&[pattern])?;
        if topics.iter().any(|topic| set.matches(topic))
            || dialect::is_foreign(admin.client()).await?
        {
            continue;
        }
        let similar = similar_topics(admin, request.mirror, pattern).await;
        let explanation = match similar.iter().any(|topic| set.matches(topic)) {
            true => format!("Pattern '{pattern}' matches only topics that are excluded."),
            false => explain(pattern, &Vec::from_iter(similar.iter().map(String::as_str))),
        };
        unmatched.push(UnmatchedPattern { pattern: pattern.clone(), explanation });
    }
    Ok(unmatched)
}

/// The source's topics that contain the pattern's longest word. Best effort.
async fn similar_topics(admin: &MirrorAdmin, mirror: &str, pattern: &str) -> BTreeSet<String> {
    let words = pattern.split(|letter: char| !letter.is_ascii_alphanumeric());
    let Some(word) = words.max_by_key(|word| word.len()).filter(|word| !word.is_empty()) else {
        return BTreeSet::new();
    };
    let topics = TopicSelector { literals: Vec::new(), patterns: vec![format!(".*{word}.*")] };
    let check = SourceCheck { timeout_ms: TIMEOUT_MS, ..SourceCheck::default() };
    let status = admin.check_source(&TopicRequest::new(mirror, &topics), check).await;
    let status = status.unwrap_or_default();
    let mirrored = status.partitions.into_iter().map(|partition| partition.topic_name);
    mirrored.chain(status.unmirrored_topics.into_iter().map(|topic| topic.topic_name)).collect()
}

fn explain(pattern: &str, similar: &[&str]) -> String {
    let mut sentences = vec![format!("Pattern '{pattern}' matches no topic of the source.")];
    if !similar.is_empty() {
        sentences.push(format!("Did you mean {}?", some_of(similar)));
    }
    let is_for_shell = !pattern.contains(['(', '[', '\\']);
    let as_regex = pattern.replace(".*", "*").replace('*', ".*");
    if is_for_shell && as_regex != pattern {
        sentences.push(format!("Patterns are regular expressions, so try '{as_regex}'."));
    }
    sentences.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_shell_pattern_is_translated() {
        assert!(explain("order*", &["orders"]).ends_with(
            "Did you mean orders? Patterns are regular expressions, so try 'order.*'."
        ));
        for pattern in ["order.*", "order[0-9]*"] {
            assert!(explain(pattern, &[]).ends_with("matches no topic of the source."));
        }
    }
}
