//! Maps mirrors and mirror partitions to their coordinators, the partitions of `__mirror_state`.

use protocol::ids::{PartitionIndex, TopicId};

/// The key that names one mirror partition: `{mirror}:{topicId}:{partition}`.
#[must_use]
pub fn partition_key(mirror: &str, topic_id: TopicId, partition: PartitionIndex) -> String {
    format!("{mirror}:{topic_id}:{}", partition.0)
}

/// Parses a key made by [`partition_key`], from the right; `None` if it is not one.
#[must_use]
pub fn parse_partition_key(text: &str) -> Option<(&str, TopicId, PartitionIndex)> {
    let (rest, partition) = text.rsplit_once(':')?;
    let (mirror, topic_id) = rest.rsplit_once(':')?;
    let partition: i32 = partition.parse().ok().filter(|index| *index >= 0)?;
    if mirror.is_empty() {
        return None;
    }
    Some((mirror, topic_id.parse().ok()?, PartitionIndex(partition)))
}

/// The coordinator of one mirror partition's state, among `count` partitions of `__mirror_state`.
#[must_use]
pub fn coordinator_of_partition(
    mirror: &str,
    topic_id: TopicId,
    partition: PartitionIndex,
    count: i32,
) -> PartitionIndex {
    coordinator_of(&partition_key(mirror, topic_id, partition), count)
}

/// The partition for a key, such as a group's or a mirror's name, among `count` of a topic.
///
/// # Panics
/// `count` is not positive.
#[must_use]
pub fn coordinator_of(text: &str, count: i32) -> PartitionIndex {
    assert!(count > 0, "an internal topic has at least one partition, not {count}");
    // Java's abs(MIN_VALUE) is negative; the protocol defines it as 0.
    PartitionIndex(java_hash(text).checked_abs().unwrap_or(0) % count)
}

/// Java's `String.hashCode`: 32-bit wrapping, over UTF-16 code units.
fn java_hash(text: &str) -> i32 {
    text.encode_utf16()
        .fold(0_i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hash_matches_java() {
        assert_eq!(java_hash(""), 0);
        // As Java's hashCode() prints them.
        assert_eq!(java_hash("my-mirror"), 1_191_661_312);
        assert_eq!(java_hash("my-mirror:AAAAAAAAAAAAAAAAAAAAAQ:0"), 730_107_872);
        assert_eq!(java_hash("polygenelubricants"), i32::MIN);
        assert_eq!(java_hash("standby"), -1_897_319_763);
        // A character outside the basic multilingual plane counts as two units.
        assert_eq!(java_hash("\u{1F600}"), 0xD83D * 31 + 0xDE00);
    }

    #[test]
    fn partition_is_chosen_by_the_absolute_hash() {
        let id: TopicId = "AAAAAAAAAAAAAAAAAAAAAQ".parse().unwrap();
        let partition =
            |index| coordinator_of_partition("my-mirror", id, PartitionIndex(index), 50);
        assert_eq!([partition(0), partition(1)], [22, 23].map(PartitionIndex));
        assert_eq!(coordinator_of("my-mirror", 50), PartitionIndex(12));
        assert_eq!(coordinator_of("standby", 50), PartitionIndex(13));
        // The hash is i32::MIN, which has no absolute value.
        assert_eq!(coordinator_of("polygenelubricants", 50), PartitionIndex(0));
    }

    #[test]
    fn key_round_trips_through_text() {
        let id: TopicId = "AAAAAAAAAAAAAAAAAAAAAQ".parse().unwrap();
        let text = partition_key("dr", id, PartitionIndex(3));
        assert_eq!(text, "dr:AAAAAAAAAAAAAAAAAAAAAQ:3");
        assert_eq!(parse_partition_key(&text), Some(("dr", id, PartitionIndex(3))));
        assert_eq!(parse_partition_key("dr:x:3"), None);
        assert_eq!(parse_partition_key("dr:AAAAAAAAAAAAAAAAAAAAAQ:-1"), None);
        assert_eq!(parse_partition_key("dr"), None);
    }
}
