//! Lists of names, numbers and escapes. Knows nothing about terminals.

use std::borrow::{Borrow, Cow};
use std::fmt::Display;

use mirror::problem::{escape, quote};
use operations::partitions::PartitionsByTopic;
use operations::rows::PartitionRow;
use protocol::ids::TopicPartition;

/// Topics named per line; the rest are counted.
const TOPICS_MAX: usize = 5;

/// The first few names, escaped, and the number of the others.
pub fn some_of(names: &[impl Borrow<str>]) -> String {
    some_phrases(&names.iter().map(|name| quote(name.borrow())).collect::<Vec<_>>())
}

/// Like [`some_of`], for phrases in which the names are quoted already.
pub fn some_phrases(phrases: &[impl Borrow<str>]) -> String {
    let shown: Vec<_> =
        phrases.iter().take(TOPICS_MAX).map(|phrase| escape(phrase.borrow())).collect();
    match phrases.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

/// The partitions of these rows.
pub(crate) fn partitions_of(rows: &[&PartitionRow]) -> PartitionsByTopic {
    rows.iter().map(|row| (row.topic.as_str(), row.partition)).collect()
}

/// `orders 0-5, payments 0,2`; empty without rows.
pub fn places_of(rows: &[&PartitionRow]) -> String {
    partitions_of(rows).to_string()
}

/// Like [`places_of`], for the names of partitions.
pub fn partition_list(partitions: &[TopicPartition]) -> String {
    partitions.iter().collect::<PartitionsByTopic>().to_string()
}

/// Escapes a whole text, but keeps its lines. This is the last defence of a terminal: a name must
/// have passed [`escape`] before, or its line breaks would count as the text's own.
pub fn printable(text: &str) -> Cow<'_, str> {
    if !text.contains('\n') {
        return escape(text);
    }
    text.split('\n').map(escape).collect::<Vec<_>>().join("\n").into()
}

/// An integer with commas between thousands.
pub fn thousands(number: impl Display) -> String {
    let text = number.to_string();
    let digits = text.trim_start_matches('-');
    let sign = if text.starts_with('-') { "-" } else { "" };
    let groups = digits.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy);
    format!("{sign}{}", groups.collect::<Vec<_>>().join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listed_names_cannot_begin_a_line() {
        assert_eq!(some_of(&["a\nb", "c"]), r"a\nb, c");
        assert_eq!(partition_list(&[TopicPartition::new("a\nb", 0)]), r"a\nb 0");
    }

    #[test]
    fn thousands_are_separated_by_commas() {
        assert_eq!(thousands(0), "0");
        assert_eq!(thousands(999), "999");
        assert_eq!(thousands(1_000), "1,000");
        assert_eq!(thousands(-1_234_567), "-1,234,567");
    }
}
