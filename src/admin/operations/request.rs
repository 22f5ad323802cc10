//! Which topics of which mirror an operation applies to.

use std::str::FromStr;

use config::StartPosition;
use config::schema::split_list;
use mirror::patterns::is_literal;

/// A list of topics: legal topic names are literals, the rest are patterns.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TopicSelector {
    /// Topic names.
    pub literals: Vec<String>,
    /// Regular expressions that match a whole name.
    pub patterns: Vec<String>,
}

impl TopicSelector {
    /// Splits a comma-separated list.
    pub fn parse(list: &str) -> TopicSelector {
        let (literals, patterns) = split_list(list).into_iter().partition(|item| is_literal(item));
        TopicSelector { literals, patterns }
    }

    /// Selects exactly these topics.
    pub fn names(literals: Vec<String>) -> TopicSelector {
        TopicSelector { literals, patterns: Vec::new() }
    }
}

/// Topics of one mirror to start or stop.
pub struct TopicRequest<'a> {
    pub mirror: &'a str,
    pub topics: &'a TopicSelector,
    pub exclude: &'a [String],
    /// Also redirects the mirror's bootstrap port: a stop to this cluster, a start to the source.
    pub redirect_clients: bool,
    /// Where a start begins to copy new topics, instead of `mirror.start.position`.
    pub from: Option<StartPosition>,
    /// What a drain does with the source's deletions. Without a choice, it fails if there are any.
    pub deletions: Option<Deletions>,
}

impl<'a> TopicRequest<'a> {
    /// Excludes nothing, and leaves the clients where they are.
    pub fn new(mirror: &'a str, topics: &'a TopicSelector) -> TopicRequest<'a> {
        TopicRequest {
            mirror,
            topics,
            exclude: &[],
            redirect_clients: false,
            from: None,
            deletions: None,
        }
    }
}

/// Whether a start may discard records that only this cluster has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocalRecordsPolicy {
    /// A partition that would have to discard some becomes FAILED instead.
    Keep,
    /// They are discarded.
    Discard,
}

/// What a drain does with the groups that the source has deleted, and with its settings that keep
/// less and still wait for the deletion delay. The copies of deleted topics stay read-only.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deletions {
    /// Clients find the destination as they have left the source.
    Apply,
    /// The destination keeps what it has, as in a failover.
    Keep,
    /// The drain applies what it can, and the destination keeps the other differences.
    ApplyAndKeep,
}

impl FromStr for Deletions {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Deletions, &'static str> {
        match text {
            "apply" => Ok(Deletions::Apply),
            "keep" => Ok(Deletions::Keep),
            "apply,keep" | "keep,apply" => Ok(Deletions::ApplyAndKeep),
            _ => Err("use apply, keep or apply,keep"),
        }
    }
}
