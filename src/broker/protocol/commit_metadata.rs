//! Decides whether a commit keeps its metadata when the commit is moved.
//!
//! A commit is its offset and its metadata. Some consumers, such as Confluent's Parallel Consumer,
//! list their finished records in the metadata, counted from the committed offset. If that list
//! came to describe other records, the consumer would skip them. Without it, the consumer only
//! repeats work.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Buf;

/// What has happened to the records that a commit refers to. The variants are ordered, so that the
/// effect of several moves is the greatest of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CommitMove {
    /// The group resumes at the same record, and all later records keep their distances from it.
    SameDistances,
    /// The group resumes at the same record, but later records may be shifted or replaced.
    SameRecord,
    /// The group resumes at another record than the one that it committed.
    OtherRecord,
}

impl CommitMove {
    /// The metadata to store with the moved commit.
    #[must_use]
    pub fn kept_metadata(self, metadata: &str) -> &str {
        match self {
            Self::SameDistances => metadata,
            Self::SameRecord if !may_count_offsets(metadata) => metadata,
            Self::SameRecord | Self::OtherRecord => "",
        }
    }
}

/// Whether the metadata may describe records by their offsets. Only that of Kafka Streams is known
/// not to.
#[must_use]
pub fn may_count_offsets(metadata: &str) -> bool {
    !metadata.is_empty() && !is_from_streams(metadata)
}

/// Kafka Streams stores a version and its stream time, in Base64. In version 2, named timestamps
/// of its processors may follow.
fn is_from_streams(metadata: &str) -> bool {
    let Ok(bytes) = STANDARD.decode(metadata) else { return false };
    let Some(([version, _stream_time @ ..], rest)) = bytes.split_first_chunk::<9>() else {
        return false;
    };
    match version {
        1 => rest.is_empty(),
        2 => rest.is_empty() || skip_named_times(rest).is_some_and(<[u8]>::is_empty),
        _ => false,
    }
}

/// Returns what follows a counted list of names, each with its length and a timestamp.
fn skip_named_times(mut bytes: &[u8]) -> Option<&[u8]> {
    let count = bytes.try_get_u32().ok()?;
    for _ in 0..count {
        let name_length = usize::try_from(bytes.try_get_u32().ok()?).ok()?;
        bytes = bytes.get(name_length..)?;
        bytes.try_get_i64().ok()?;
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn streams(version: u8, rest: &[u8]) -> String {
        STANDARD.encode([&[version], &1_700_000_000_000_i64.to_be_bytes()[..], rest].concat())
    }

    #[test]
    fn only_the_exact_layouts_of_streams_are_known_not_to_count_offsets() {
        let named_time = b"\0\0\0\x01\0\0\0\x02ab\0\0\0\0\0\0\0\x07";
        for known in [streams(1, b""), streams(2, b""), streams(2, named_time), String::new()] {
            assert!(!may_count_offsets(&known), "{known}");
        }
        let truncated = streams(2, &named_time[..17]);
        for unknown in [&streams(3, b""), &streams(1, b"x"), &truncated, "bgABAGM=", "a note"] {
            assert!(may_count_offsets(unknown), "{unknown}");
        }
    }

    #[test]
    fn metadata_is_kept_only_while_it_describes_the_same_records() {
        let moves = [CommitMove::SameDistances, CommitMove::SameRecord, CommitMove::OtherRecord];
        assert_eq!(moves.map(|moved| moved.kept_metadata("bgABAGM=")), ["bgABAGM=", "", ""]);
        let time = streams(2, b"");
        assert_eq!(moves.map(|moved| moved.kept_metadata(&time)), [&*time, &*time, ""]);
    }
}
