//! Fetches the parts of a split fetch, and adds their records to the session's response.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use net::Connection;
use protocol::api::{Request, Response};
use protocol::batch;
use protocol::ids::{Offset, TopicId};
use protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use protocol::messages::{FetchRequest, FetchResponse};

/// How long a part's connection may be silent. All of the fetcher's partitions wait meanwhile.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// The most requests for one part.
const REQUESTS_MAX: usize = 4;

/// A partition as a response names it: its topic has either a name or an id.
type PartitionKey = (String, TopicId, i32);

/// The request for one part. It has no session.
#[derive(Debug)]
pub struct PartFetch {
    pub connection: Connection,
    pub request: FetchRequest,
    /// For a part of one partition, the number of offsets up to the next part.
    pub length: Option<i64>,
    /// The limit for all of its responses together.
    pub bytes_max: usize,
}

/// The data received for one part of a split fetch.
#[derive(Debug, Default)]
pub struct FetchedPart {
    pieces: Vec<(PartitionKey, Piece)>,
    /// The bytes of records, including those that cannot be used.
    pub bytes: usize,
    throttle_time_ms: i32,
}

/// One response for one partition.
#[derive(Debug)]
struct Piece {
    from: Offset,
    data: PartitionData,
}

impl PartFetch {
    /// Sends further requests if a response does not reach the next part, because the records are
    /// larger than estimated or a segment has ended.
    pub async fn run(self, client_id: &str, by_id: bool) -> FetchedPart {
        let PartFetch { connection, mut request, length, bytes_max } = self;
        let mut fetched = FetchedPart::default();
        let mut missing = length.unwrap_or(0);
        for _ in 0..REQUESTS_MAX {
            let sent = Request::from(request.clone());
            let known = fetched.pieces.len();
            let response = connection.call_bulk_as(client_id, &sent, SILENCE_MAX).await;
            let Ok(Response::Fetch(response)) = response else { break };
            fetched.add(&request, response, by_id);
            let Some((_, piece)) = fetched.pieces.get(known).filter(|_| missing > 0) else {
                break;
            };
            let (batches, next) = piece.batches_from(piece.from);
            let offsets = next.since(piece.from);
            missing -= offsets;
            let room = bytes_max.saturating_sub(fetched.bytes);
            if offsets == 0 || missing <= 0 || room == 0 || fetched.throttle_time_ms > 0 {
                break;
            }
            let bytes = i64::try_from(batches.len()).unwrap_or(0);
            let room = i64::try_from(room).unwrap_or(0);
            let estimate = missing.saturating_mul(bytes + bytes / 4) / offsets;
            request.max_bytes = i32::try_from(estimate.clamp(1, room)).unwrap_or(i32::MAX);
            let partitions = request.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
            for partition in partitions {
                partition.fetch_offset = next.0;
            }
        }
        fetched
    }
}

impl FetchedPart {
    /// Keeps the requested partitions that have no error. The session reports the errors.
    fn add(&mut self, request: &FetchRequest, response: FetchResponse, by_id: bool) {
        self.bytes += record_bytes(&response);
        self.throttle_time_ms = response.throttle_time_ms;
        let mut offsets = offsets(request, by_id);
        for topic in response.responses {
            for data in topic.partitions.into_iter().filter(is_served) {
                let key = (topic.topic.clone(), TopicId(topic.topic_id), data.partition_index);
                self.pieces.extend(offsets.remove(&key).map(|from| (key, Piece { from, data })));
            }
        }
    }
}

impl Piece {
    /// The whole batches that continue a log which ends at `end`, and the end after them.
    fn batches_from(&self, mut end: Offset) -> (Bytes, Offset) {
        // Between the log's end and a later piece, the source may have records.
        let records = self.data.records.clone().filter(|_| self.from <= end).unwrap_or_default();
        let mut known = 0;
        let mut length = 0;
        for header in batch::whole_headers(&records) {
            let next = header.next_offset();
            if length == 0 && next <= end {
                known += header.size_in_bytes();
            } else if header.base_offset >= end && next > end {
                length += header.size_in_bytes();
                end = next;
            } else {
                break;
            }
        }
        (records.slice(known..known + length), end)
    }
}

/// Where the session fetches each partition that has parts.
pub fn positions(parts: &[PartFetch], by_id: bool) -> BTreeMap<PartitionKey, Offset> {
    // A partition's first part comes before its others, and so is inserted last.
    parts.iter().rev().flat_map(|part| offsets(&part.request, by_id)).collect()
}

fn offsets(request: &FetchRequest, by_id: bool) -> BTreeMap<PartitionKey, Offset> {
    let mut offsets = BTreeMap::new();
    for topic in &request.topics {
        let (name, id) = if by_id {
            ("", TopicId(topic.topic_id))
        } else {
            (topic.topic.as_str(), TopicId::ZERO)
        };
        for partition in &topic.partitions {
            let key = (name.to_owned(), id, partition.partition);
            offsets.insert(key, Offset(partition.fetch_offset));
        }
    }
    offsets
}

/// Adds the records that continue the partitions at `positions`, unless the session has refused
/// those positions or has not checked them.
pub fn merge(
    response: &mut FetchResponse,
    positions: &BTreeMap<PartitionKey, Offset>,
    parts: Vec<FetchedPart>,
) {
    if parts.is_empty() || response.error_code != 0 || response.is_withheld() {
        return;
    }
    let mut pieces: BTreeMap<PartitionKey, Vec<Piece>> = BTreeMap::new();
    for part in parts {
        response.throttle_time_ms = response.throttle_time_ms.max(part.throttle_time_ms);
        for (key, piece) in part.pieces {
            pieces.entry(key).or_default().push(piece);
        }
    }
    let mut joined: BTreeMap<PartitionKey, _> = pieces
        .into_iter()
        .filter_map(|(key, pieces)| {
            let data = concatenate(*positions.get(&key)?, pieces)?;
            Some((key, data))
        })
        .collect();
    for topic in &mut response.responses {
        for data in &mut topic.partitions {
            let key = (topic.topic.clone(), TopicId(topic.topic_id), data.partition_index);
            if let Some(more) = joined.remove(&key).filter(|_| is_served(data)) {
                data.records = more.records;
                data.high_watermark = data.high_watermark.max(more.high_watermark);
            }
        }
    }
    // A session leaves out the partitions whose offsets have not changed.
    response.responses.extend(joined.into_iter().map(|((topic, id, _), data)| {
        FetchableTopicResponse { topic, topic_id: id.0, partitions: vec![data] }
    }));
}

/// Joins a partition's pieces up to the first hole. `None` if they do not continue its log.
fn concatenate(mut end: Offset, pieces: Vec<Piece>) -> Option<PartitionData> {
    let high_watermark = pieces.iter().map(|piece| piece.data.high_watermark).max()?;
    let mut slices = Vec::new();
    for piece in &pieces {
        let (batches, next) = piece.batches_from(end);
        slices.extend((next > end).then_some(batches));
        end = next;
    }
    let records = if slices.len() > 1 { slices.concat().into() } else { slices.pop()? };
    let first = pieces.into_iter().next()?.data;
    Some(PartitionData { records: Some(records), high_watermark, ..first })
}

fn is_served(data: &PartitionData) -> bool {
    data.error_code == 0 && data.diverging_epoch.epoch < 0
}

pub fn record_bytes(response: &FetchResponse) -> usize {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.filter_map(|data| Some(data.records.as_ref()?.len())).sum()
}

#[cfg(test)]
mod tests {
    use protocol::batch::BatchBuilder;
    use protocol::error_code::ErrorCode;
    use protocol::ids::TimestampMs;

    use super::*;

    /// Batches of one record at these offsets, and the beginning of another.
    fn piece(from: i64, offsets: &[i64]) -> Piece {
        let batch = |offset: &i64| {
            let batch = BatchBuilder::new().base_offset(Offset(*offset));
            batch.record(TimestampMs(1), None, None).build()
        };
        let mut records: Vec<u8> = offsets.iter().chain(&[99]).flat_map(batch).collect();
        records.pop();
        let data = PartitionData { records: Some(records.into()), ..Default::default() };
        Piece { from: Offset(from), data }
    }

    /// The offsets in a response for a log that ends at 10, after the pieces were added.
    fn merged(mut response: FetchResponse, pieces: Vec<Piece>) -> Vec<i64> {
        let key = (String::new(), TopicId::ZERO, 0);
        let pieces = pieces.into_iter().map(|piece| (key.clone(), piece)).collect();
        let part = FetchedPart { pieces, ..FetchedPart::default() };
        merge(&mut response, &[(key, Offset(10))].into(), vec![part]);
        let partitions = response.responses.into_iter().flat_map(|topic| topic.partitions);
        let batches = partitions.filter_map(|data| data.records).flat_map(batch::split);
        batches.map(|batch| batch.unwrap().header.base_offset.0).collect()
    }

    #[test]
    fn parts_are_joined_without_duplicates_up_to_the_first_hole() {
        let joined = |pieces| merged(FetchResponse::default(), pieces);
        assert_eq!(joined(vec![piece(10, &[10, 11, 12]), piece(12, &[12, 13])]), [10, 11, 12, 13]);
        assert_eq!(joined(vec![piece(10, &[11]), piece(12, &[15])]), [11, 15], "compacted");
        assert_eq!(joined(vec![piece(10, &[10]), piece(12, &[12]), piece(13, &[13])]), [10]);
        assert!(joined(vec![piece(12, &[12])]).is_empty(), "the first part has failed");
    }

    #[test]
    fn parts_are_discarded_unless_the_session_accepts_the_position() {
        let with = |data| {
            let topic = FetchableTopicResponse { partitions: vec![data], ..Default::default() };
            FetchResponse { responses: vec![topic], ..FetchResponse::default() }
        };
        let count = |response| merged(response, vec![piece(10, &[10])]).len();
        let error_code = ErrorCode::FencedLeaderEpoch.code();
        let mut diverged = PartitionData::default();
        diverged.diverging_epoch.epoch = 0;
        assert_eq!(count(with(PartitionData::default())), 1);
        assert_eq!(count(with(diverged)), 0);
        assert_eq!(count(with(PartitionData { error_code, ..Default::default() })), 0);
        assert_eq!(count(FetchResponse { throttle_time_ms: 1, ..Default::default() }), 0);
    }
}
