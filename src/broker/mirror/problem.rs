//! The problems that mirrors report. Programs decide by a [`Problem`]'s code and fields, and only
//! people read its sentence.
//!
//! On the wire, on disk and in the tools' JSON, a problem is the same JSON object:
//!
//! ```json
//! {"code": "source-down", "fields": {"seconds": 7},
//!  "text": "the source has not answered for 7 s"}
//! ```
//!
//! A reader that knows the code ignores the text, and builds its own sentence from
//! `problem/sentences.txt`. An older reader shows the text, and passes the object on unchanged.

mod codes;
mod declaration;
pub mod field;
pub mod sentences;
mod subject;

use std::collections::BTreeSet;
use std::fmt::Display;

use bytes::Bytes;
use protocol::ids::NodeId;

pub use self::codes::{Item, Problem, SENTENCES};
pub(crate) use self::field::ProblemField;
pub use self::field::{List, UnknownCode};
pub use self::sentences::{Clusters, escape, quote};
pub use self::subject::Subject;

/// The limit for all fields of an encoded problem together. They may come from a hostile source.
const FIELD_BYTES_MAX: usize = 8_192;

/// The limit for an encoded problem, in which escapes and nested texts multiply the fields' size.
const ENCODED_BYTES_MAX: usize = 3 * FIELD_BYTES_MAX;

/// A permission that lets a caller see a name in a problem, or an item of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission<'a> {
    AlterMirror,
    DescribeTopic(&'a str),
    DescribeTopicConfigs(&'a str),
    DescribeGroup(&'a str),
    DescribeTransactionalId(&'a str),
    DescribeCluster,
    DescribeClusterConfigs,
}

impl Problem {
    /// Wraps the error of a lower layer.
    #[must_use]
    pub fn other(error: impl Display) -> Problem {
        Problem::Other { message: error.to_string() }
    }

    /// Combines problems into one. Returns `None` if there are none.
    pub fn several(problems: impl IntoIterator<Item = Problem>) -> Option<Problem> {
        let mut problems = List::abbreviated(problems);
        if problems.count > 1 { Some(Problem::Several { problems }) } else { problems.items.pop() }
    }

    /// The reason of a partition that refuses records because these brokers have no space.
    #[must_use]
    pub fn disks_full(brokers: &BTreeSet<NodeId>) -> Problem {
        Problem::DisksFull { brokers: List::abbreviated(brokers.iter().map(|id| id.0)) }
    }

    /// Encodes the problem for a message or a record. Very long fields are truncated.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut field_bytes = FIELD_BYTES_MAX;
        loop {
            let encoded = self.clone().truncated(field_bytes).to_json().to_string();
            if encoded.len() < ENCODED_BYTES_MAX || field_bytes == 0 {
                return encoded.into();
            }
            field_bytes /= 2;
        }
    }

    /// Hides the groups, and the topics outside the mirror, that a caller may not see. A caller
    /// who may alter the mirror sees all, as in the preview of a stop.
    pub fn hide_names(&mut self, is_allowed: &dyn Fn(Permission<'_>) -> bool) {
        self.redact(Default::default(), &|place, name| {
            let needed = match place {
                (_, "group" | "groups") | ("group", "name") => Permission::DescribeGroup(name),
                ("new-topics" | "new-topic-names-taken" | "deleted-copies-left-out", "topics")
                | ("topics-not-started", "topics")
                | ("topic-in-mirror", "topic") => Permission::DescribeTopic(name),
                // The item is a topic or a group, and the message may name others too.
                ("item-refused", "item") if is_allowed(Permission::DescribeGroup(name)) => {
                    Permission::DescribeTopic(name)
                }
                ("item-refused", _) => Permission::AlterMirror,
                _ => return true,
            };
            is_allowed(Permission::AlterMirror) || is_allowed(needed)
        });
    }

    /// The inverse of [`Problem::encode`]. Malformed bytes become [`Problem::Other`].
    #[must_use]
    pub fn decode(bytes: impl AsRef<[u8]>) -> Problem {
        let json = serde_json::from_slice(bytes.as_ref()).ok();
        json.and_then(|json| Problem::from_json(&json))
            .unwrap_or_else(|| Problem::other(String::from_utf8_lossy(bytes.as_ref())))
    }

    /// Whether this result of a sync says that the offsets of groups wait for their records.
    #[must_use]
    pub fn is_waiting_for_records(&self) -> bool {
        if let Problem::Remarks { problems } = self {
            return problems.items.iter().any(Problem::is_waiting_for_records);
        }
        matches!(self, Problem::OffsetsWait { .. })
    }

    /// Whether this reason of a partition says that its source has lost records of the copy.
    #[must_use]
    pub fn is_loss_of_records(&self) -> bool {
        matches!(self, Problem::Diverged { .. } | Problem::KeysLostAtSource { .. })
    }

    /// Whether this reason of a partition says why its deleted keys are not being removed.
    #[must_use]
    pub fn is_obstacle_to_key_repair(&self) -> bool {
        matches!(
            self,
            Problem::KeyRepairFailed { .. }
                | Problem::KeyRepairNeedsUpgrade
                | Problem::KeysLostAtSource { .. }
        )
    }
}

impl std::error::Error for Problem {}

impl Item {
    #[must_use]
    pub fn topic(name: impl Display) -> Item {
        Item::Topic { name: name.to_string() }
    }

    #[must_use]
    pub fn group(name: impl Display) -> Item {
        Item::Group { name: name.to_string() }
    }

    #[must_use]
    pub fn transactional_id(name: impl Display) -> Item {
        Item::TransactionalId { name: name.to_string() }
    }

    /// The unescaped name of its topic, group, transactional id or user, for ACLs and commands.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        let (Item::Topic { name }
        | Item::Group { name }
        | Item::TransactionalId { name }
        | Item::ScramUser { name, .. }
        | Item::Partition { topic: name, .. }
        | Item::TopicSettings { topic: name, .. }) = self
        else {
            return None;
        };
        Some(name)
    }
}

#[cfg(test)]
mod tests;
