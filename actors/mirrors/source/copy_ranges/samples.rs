//! Samples the first batches that a mirror would copy if it started. A sample gives an estimate
//! of the size of records in tiered storage. It also reveals records of an old format, because
//! those precede all newer records.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use net::Client;
use protocol::batch;
use protocol::ids::Offset;
use tokio::time::Instant;

use super::CopyRange;
use crate::mirrors::source::{self, Sample};
use crate::partition::mirror::services::SourcePartition;

/// Time limit for all partitions of one leader.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of fetches in flight. Each names one partition, because a broker exceeds the
/// size limit for a large batch only in the first partition of a fetch.
const REQUESTS_MAX: usize = 16;

/// The result of reading the first batches of a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RangeSample {
    /// The total size of the batches, and the number of offsets that they span.
    Batches { bytes: i64, offsets: i64 },
    /// The record at this offset has format v0 or v1, which cannot be copied.
    OldFormat { offset: i64 },
}

/// Adds a sample to each range that is not empty, until the timeout has passed. `ranges` is in
/// the order of `partitions`.
pub(super) async fn add(
    client: &Client,
    leader: i32,
    partitions: &[SourcePartition],
    ranges: &mut [CopyRange],
) {
    let ends_at = Instant::now() + TIMEOUT;
    let non_empty = partitions.iter().zip(ranges).filter(|(_, range)| range.start < range.end);
    let mut non_empty: Vec<_> = non_empty.collect();
    for round in non_empty.chunks_mut(REQUESTS_MAX) {
        let time_left = ends_at.saturating_duration_since(Instant::now());
        if time_left.is_zero() {
            return;
        }
        let mut reads = Vec::new();
        for (partition, range) in round.iter() {
            let from = Offset(range.start);
            let call = client.call(leader, source::sample_request(partition, from), time_left);
            reads.push(async move { source::read_sample(partition, from, call.await?) });
        }
        let responses = join_all(reads).await;
        for ((_, range), response) in round.iter_mut().zip(responses) {
            if let Ok(Sample::Batches(data)) = response {
                range.sample = data.records.and_then(measure);
            }
        }
    }
}

/// Measures the complete batches at the start of `records`.
fn measure(records: Bytes) -> Option<RangeSample> {
    let mut first_offset = None;
    let mut sample = None;
    let mut bytes = 0;
    for parsed in batch::split(records) {
        let header = match parsed {
            Ok(parsed) => parsed.header,
            Err(batch::Error::OldMagic { base_offset, .. }) => {
                return Some(RangeSample::OldFormat { offset: base_offset.0 });
            }
            Err(_) => break,
        };
        bytes += i64::try_from(header.size_in_bytes()).ok()?;
        let first_offset = *first_offset.get_or_insert(header.base_offset.0);
        let offsets = header.next_offset().0.checked_sub(first_offset)?;
        sample = Some(RangeSample::Batches { bytes, offsets });
    }
    sample
}
