//! Reads the first batches that a start would copy. They show how large the records in tiered
//! storage are, and whether there are records of an old format, which precede all newer ones.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use net::Client;
use protocol::batch;
use protocol::ids::Offset;
use tokio::time::Instant;

use super::CopyRange;
use crate::mirrors::source;
use crate::partition::mirror::services::SourcePartition;

/// Time limit for all partitions of one leader.
const DEADLINE: Duration = Duration::from_secs(5);

/// Requests in flight. Each has one partition, since only the first gets a large batch whole.
const REQUESTS_MAX: usize = 16;

/// What the first batches of a range show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sample {
    /// This many bytes hold this many offsets.
    Batches { bytes: i64, offsets: i64 },
    /// The record at this offset has format v0 or v1, which cannot be copied.
    OldFormat { offset: i64 },
}

/// Samples the ranges that are not empty, as far as the source responds in time.
pub(super) async fn add(
    client: &Client,
    leader: i32,
    led: &[SourcePartition],
    ranges: &mut [CopyRange],
) {
    let until = Instant::now() + DEADLINE;
    let filled = led.iter().zip(ranges).filter(|(_, range)| range.start < range.end);
    let mut filled = Vec::from_iter(filled);
    for round in filled.chunks_mut(REQUESTS_MAX) {
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return;
        }
        let mut reads = Vec::new();
        for (partition, range) in round.iter() {
            reads.push(source::sample(client, partition, leader, Offset(range.start), left));
        }
        let responses = join_all(reads).await;
        for ((_, range), response) in round.iter_mut().zip(responses) {
            let records = response.ok().flatten().and_then(|found| found.records);
            range.sample = records.and_then(measure);
        }
    }
}

fn measure(records: Bytes) -> Option<Sample> {
    let (mut first, mut sample, mut bytes) = (None, None, 0);
    for found in batch::split(records) {
        let header = match found {
            Ok(found) => found.header,
            Err(batch::Error::OldMagic { base_offset, .. }) => {
                return Some(Sample::OldFormat { offset: base_offset.0 });
            }
            Err(_) => break,
        };
        bytes += i64::try_from(header.size_in_bytes()).ok()?;
        let first = *first.get_or_insert(header.base_offset.0);
        let offsets = header.next_offset().0.checked_sub(first)?;
        sample = Some(Sample::Batches { bytes, offsets });
    }
    sample
}
