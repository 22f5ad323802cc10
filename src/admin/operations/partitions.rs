//! A set of partitions as the field of a code.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use mirror::problem::field::{ITEMS_SHOWN_MAX, ProblemField};
use mirror::problem::sentences::{Show, Style, escape};
use protocol::ids::TopicPartition;
use serde::Deserialize;
use serde_json::{Value, json};

/// Partitions by topic, shown as `orders 0-5, payments 0,2`. Only the text is abbreviated.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionsByTopic(BTreeMap<String, BTreeSet<i32>>);

impl PartitionsByTopic {
    /// The set, unless it is empty.
    #[must_use]
    pub fn non_empty(self) -> Option<PartitionsByTopic> {
        (!self.0.is_empty()).then_some(self)
    }
}

impl<'a> FromIterator<(&'a str, i32)> for PartitionsByTopic {
    fn from_iter<I: IntoIterator<Item = (&'a str, i32)>>(partitions: I) -> PartitionsByTopic {
        let mut topics: BTreeMap<String, BTreeSet<i32>> = BTreeMap::new();
        for (topic, partition) in partitions {
            topics.entry(topic.to_owned()).or_default().insert(partition);
        }
        PartitionsByTopic(topics)
    }
}

impl<'a> FromIterator<&'a TopicPartition> for PartitionsByTopic {
    fn from_iter<I: IntoIterator<Item = &'a TopicPartition>>(names: I) -> PartitionsByTopic {
        names.into_iter().map(|name| (&*name.topic, name.partition.0)).collect()
    }
}

impl fmt::Display for PartitionsByTopic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = self.0.iter().take(ITEMS_SHOWN_MAX);
        let named = named.map(|(topic, indexes)| format!("{} {}", escape(topic), ranges(indexes)));
        f.write_str(&named.collect::<Vec<_>>().join(", "))?;
        match self.0.len().saturating_sub(ITEMS_SHOWN_MAX) {
            0 => Ok(()),
            more => write!(f, " and {more} more topics"),
        }
    }
}

impl Show for PartitionsByTopic {
    fn show(&self, _: Style) -> String {
        self.to_string()
    }
}

impl ProblemField for PartitionsByTopic {
    fn to_json(&self) -> Value {
        json!(self.0)
    }

    fn from_json(json: &Value) -> Option<Self> {
        BTreeMap::deserialize(json).ok().map(PartitionsByTopic)
    }
}

fn ranges(partitions: &BTreeSet<i32>) -> String {
    let mut ranges: Vec<(i32, i32)> = Vec::new();
    for partition in partitions {
        match ranges.last_mut() {
            Some((_, last)) if *last + 1 == *partition => *last = *partition,
            _ => ranges.push((*partition, *partition)),
        }
    }
    ranges
        .iter()
        .map(
            |(first, last)| {
                if first == last { first.to_string() } else { format!("{first}-{last}") }
            },
        )
        .collect::<Vec<_>>()
        .join(",")
}
