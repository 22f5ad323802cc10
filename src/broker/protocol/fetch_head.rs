//! Reads the beginning of a Fetch response that is too large to be decoded, to find the partition
//! that makes it so. A broker exceeds a request's limit only for the first batch of its response,
//! so only partitions without records come before that one.

use bytes::Bytes;

use crate::api::{ApiKey, ResponseHeader};
use crate::error::Error;
use crate::ids::{PartitionIndex, TopicId};
use crate::reader::Reader;

/// The records of one partition in a response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LargeRecords {
    /// Empty if the response names topics by id.
    pub topic: String,
    /// Zero if the response names topics by name.
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    /// The size of the records.
    pub bytes: usize,
}

impl LargeRecords {
    /// The partition that fills most of a frame of `frame_bytes`, if its records begin within
    /// `head`, the first bytes of that frame.
    #[must_use]
    pub fn find(head: Bytes, version: i16, frame_bytes: usize) -> Option<LargeRecords> {
        find_above(&mut Reader::new(head), version, frame_bytes / 2).ok().flatten()
    }
}

fn find_above(
    input: &mut Reader,
    version: i16,
    bytes_max: usize,
) -> Result<Option<LargeRecords>, Error> {
    let flexible = version >= ApiKey::Fetch.flexible_from();
    ResponseHeader::decode(ApiKey::Fetch, version, input)?;
    // The throttle time, then the error code and the session's id.
    input.slice(if version >= 7 { 4 + 2 + 4 } else { 4 })?;

    for _ in 0..input.count(flexible, 0)?.unwrap_or(0) {
        let (topic, topic_id) = if version >= 13 {
            (String::new(), TopicId(input.uuid()?))
        } else {
            (input.string(flexible)?, TopicId::ZERO)
        };
        for _ in 0..input.count(flexible, 0)?.unwrap_or(0) {
            let partition = PartitionIndex(input.i32()?);
            let bytes = read_up_to_records(input, version, flexible)?;
            if bytes > bytes_max {
                return Ok(Some(LargeRecords { topic, topic_id, partition, bytes }));
            }
            input.slice(bytes)?;
            end_struct(input, flexible)?;
        }
        end_struct(input, flexible)?;
    }
    Ok(None)
}

/// Skips the fields between a partition's index and its records, and returns their size.
fn read_up_to_records(input: &mut Reader, version: i16, flexible: bool) -> Result<usize, Error> {
    // The error code, the high watermark and the last stable offset, then the log's start.
    input.slice(2 + 8 + 8 + if version >= 5 { 8 } else { 0 })?;
    for _ in 0..input.count(flexible, 0)?.unwrap_or(0) {
        // An aborted transaction has a producer id and an offset.
        input.slice(8 + 8)?;
        end_struct(input, flexible)?;
    }
    // The preferred read replica.
    input.slice(if version >= 11 { 4 } else { 0 })?;

    let length =
        if flexible { i64::from(input.unsigned_varint()?) - 1 } else { input.i32()?.into() };
    Ok(usize::try_from(length).unwrap_or(0))
}

fn end_struct(input: &mut Reader, flexible: bool) -> Result<(), Error> {
    if flexible { input.skip_tagged_fields() } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::frame::{PREFIX_BYTES, response_frame};
    use crate::messages::FetchResponse;
    use crate::messages::fetch_response::{
        AbortedTransaction, FetchableTopicResponse, PartitionData,
    };

    /// A frame with two topics, whose partitions have records of these sizes.
    fn frame(version: i16, sizes: [Option<usize>; 3]) -> Bytes {
        let partition = |partition_index, size: Option<usize>| PartitionData {
            partition_index,
            aborted_transactions: size.map(|_| vec![AbortedTransaction::default()]),
            records: size.map(|size| vec![7; size].into()),
            ..PartitionData::default()
        };
        let topic = |name: &str, id, partitions| FetchableTopicResponse {
            topic: name.to_owned(),
            topic_id: Uuid::from_u128(id),
            partitions,
        };
        let responses = vec![
            topic("a", 1, vec![partition(0, sizes[0])]),
            topic("b", 2, vec![partition(4, sizes[1]), partition(5, sizes[2])]),
        ];
        let response = FetchResponse { responses, ..FetchResponse::default() };
        response_frame(&response.into(), version, 1).unwrap().slice(PREFIX_BYTES..)
    }

    #[test]
    fn partition_that_fills_a_response_is_found_in_its_head_in_every_version() {
        for version in ApiKey::Fetch.versions() {
            let frame = frame(version, [None, Some(10), Some(5_000)]);
            let found = LargeRecords::find(frame.slice(..400), version, frame.len());

            let (topic, id) = if version >= 13 { ("", 2) } else { ("b", 0) };
            let expected = LargeRecords {
                topic: topic.to_owned(),
                topic_id: TopicId(Uuid::from_u128(id)),
                partition: PartitionIndex(5),
                bytes: 5_000,
            };
            assert_eq!(found, Some(expected), "version {version}");
        }
    }

    #[test]
    fn no_partition_is_blamed_if_several_share_the_response() {
        let frame = frame(12, [Some(2_000); 3]);
        for head_bytes in [0, 30, 400, frame.len()] {
            assert_eq!(LargeRecords::find(frame.slice(..head_bytes), 12, frame.len()), None);
        }
    }
}
