//! Finds the patterns in a start request that match no topic, and suggests similar topics.

use std::collections::BTreeSet;

use client::Result;
use mirror::patterns::{PatternSet, is_everything};
use protocol::messages::check_mirror_source_request::SourceCheck;

use super::admin::MirrorAdmin;
use super::dialect;
use super::request::{TopicRequest, TopicSelector};
use super::source_status::TIMEOUT_MS;

/// A pattern that matches none of the topics in the response to a start request.
pub struct UnmatchedPattern {
    pub pattern: String,
    /// The source's topics that may have been meant.
    pub similar_topics: BTreeSet<String>,
    /// Whether the pattern does match topics at the source, but all of those are excluded.
    pub matches_excluded_topics: bool,
}

/// Returns the patterns of `request` that match none of the `topics` in its response.
///
/// The pattern `.*` is never reported, because it cannot be a typo. Nothing is reported if the
/// cluster is not Heliograph, because other brokers resolve patterns only after they respond.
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
        unmatched.push(UnmatchedPattern {
            pattern: pattern.clone(),
            matches_excluded_topics: similar.iter().any(|topic| set.matches(topic)),
            similar_topics: similar,
        });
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
