//! The identity of a partition's log, and the name of its directory.

use std::fmt;

use protocol::ids::{MirrorIncarnation, PartitionIndex, TopicId, TopicName, TopicPartition};

/// Longest file name on common file systems.
const FILE_NAME_BYTES_MAX: usize = 255;

/// One partition's log on this node. Its directory is `<topic>-<partition>`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogId {
    /// The topic's name.
    pub topic: TopicName,
    /// The topic's id. Logs with the same name but different ids are different logs (KIP-516).
    pub topic_id: TopicId,
    /// The partition's number within the topic.
    pub partition: PartitionIndex,
    /// The topic's incarnation: a mirror recreates a deleted topic under the same id. `None` if
    /// the directory does not record it; the next lease then sets it.
    pub incarnation: Option<MirrorIncarnation>,
}

impl LogId {
    /// The topic and partition alone, which are unique within a directory.
    pub(crate) fn key(&self) -> TopicPartition {
        TopicPartition { topic: self.topic.clone(), partition: self.partition }
    }

    /// Whether both are the same log. An unknown incarnation matches any.
    pub(crate) fn is_same_log(&self, other: &LogId) -> bool {
        let incarnations = self.incarnation.zip(other.incarnation);
        self.topic_id == other.topic_id && incarnations.is_none_or(|(one, other)| one == other)
    }

    /// Whether the topic was deleted and recreated under the same id, as `next`.
    pub(crate) fn is_earlier_incarnation(&self, next: &LogId) -> bool {
        let incarnations = self.incarnation.zip(next.incarnation);
        self.topic_id == next.topic_id && incarnations.is_some_and(|(this, next)| this < next)
    }

    /// The name of the log's directory.
    #[must_use]
    pub fn directory_name(&self) -> String {
        format!("{}-{}", self.topic, self.partition)
    }

    /// The directory name followed by `mark`. As in Kafka, the topic's name is shortened if the
    /// result would be too long for a file system.
    pub(crate) fn marked_directory_name(&self, mark: &str) -> String {
        let end = format!("-{}{mark}", self.partition);
        let room = FILE_NAME_BYTES_MAX.saturating_sub(end.len());
        let topic = &self.topic[..self.topic.floor_char_boundary(room)];
        format!("{topic}{end}")
    }
}

impl fmt::Display for LogId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}", self.topic, self.partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_has_kafkas_name() {
        let id = LogId {
            topic: TopicName::from("a.b-c"),
            topic_id: TopicId::ZERO,
            partition: PartitionIndex(3),
            incarnation: None,
        };
        assert_eq!(id.directory_name(), "a.b-c-3");
    }
}
