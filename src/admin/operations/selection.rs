//! Resolves names and patterns to a mirror's topics, for requests that carry names only. It
//! reports patterns that match nothing, and leaves it to the server to validate named topics.

use std::collections::{BTreeMap, BTreeSet};

use client::Result;
use mirror::MirroringState;
use mirror::patterns::PatternSet;

use super::admin::MirrorAdmin;
use super::description::Description;
use super::outcome::OperationError;
use super::request::TopicSelector;
use super::rows::PartitionRow;
use super::source_status;

/// Topics to act on, and an error for each pattern that matches none.
#[derive(Debug)]
pub struct TopicSelection {
    pub names: Vec<String>,
    pub failures: Vec<OperationError>,
}

/// Which topics patterns match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatternScope {
    /// All of the mirror's.
    All,
    /// The topics that are not stopped: a stopped topic can neither be paused nor resumed.
    NotStopped,
}

/// Resolves the patterns against the topics in `rows`, which are those of one mirror.
///
/// # Errors
/// A pattern is not a valid regular expression.
pub fn select(
    topics: &TopicSelector,
    scope: PatternScope,
    rows: &[PartitionRow],
) -> Result<TopicSelection> {
    let mut stopped: BTreeMap<&str, bool> = BTreeMap::new();
    for row in rows {
        *stopped.entry(&row.topic).or_insert(true) &= row.has_left_source();
    }
    let mut names: BTreeSet<String> = topics.literals.iter().cloned().collect();
    let mut failures = Vec::new();
    for pattern in &topics.patterns {
        let set = PatternSet::new(&[pattern])?;
        let matching: Vec<_> = stopped.iter().filter(|(topic, _)| set.matches(topic)).collect();
        let eligible: Vec<String> = matching
            .iter()
            .filter(|(_, stopped)| scope == PatternScope::All || !**stopped)
            .map(|(topic, _)| (**topic).to_owned())
            .collect();
        if matching.is_empty() {
            failures.push(OperationError::UnmatchedPattern(pattern.clone()));
        } else if eligible.is_empty() {
            failures.push(OperationError::OnlyStoppedTopics(pattern.clone()));
        }
        names.extend(eligible);
    }
    Ok(TopicSelection { names: names.into_iter().collect(), failures })
}

/// The names and patterns that match none of the `rows`.
pub fn unmatched(topics: &TopicSelector, rows: &[PartitionRow]) -> Result<Vec<String>> {
    let mut unmatched = topics.literals.clone();
    unmatched.retain(|name| !rows.iter().any(|row| row.topic == *name));
    for pattern in &topics.patterns {
        let set = PatternSet::new(&[pattern])?;
        if !rows.iter().any(|row| set.matches(&row.topic)) {
            unmatched.push(pattern.clone());
        }
    }
    Ok(unmatched)
}

/// Selects the rows that `--describe` shows; all by default.
#[derive(Clone, Copy)]
pub struct Filter<'a> {
    pub mirror: Option<&'a str>,
    pub topics: Option<&'a TopicSelector>,
    pub only_failed: bool,
}

impl Filter<'_> {
    /// The matching partitions, and the names and patterns that match none.
    pub async fn describe(self, admin: &MirrorAdmin) -> Result<(Description, Vec<String>)> {
        let mut description = admin.describe_with_ports(self.mirror).await?;
        let rows = &mut description.rows;
        let mut not_found = Vec::new();
        source_status::mark_min_isr_and_growth(admin, rows).await;
        if let Some(topics) = self.topics {
            let patterns = PatternSet::new(&topics.patterns)?;
            rows.retain(|row| {
                topics.literals.contains(&row.topic) || patterns.matches(&row.topic)
            });
            not_found = unmatched(topics, rows)?;
        }
        rows.retain(|row| !self.only_failed || row.is(MirroringState::Failed));
        Ok((description, not_found))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_pattern_is_named() {
        let error =
            select(&TopicSelector::parse("a("), PatternScope::All, &[]).unwrap_err().to_string();
        assert!(error.contains("\"a(\""), "{error}");
    }
}
