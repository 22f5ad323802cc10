//! Estimates the size and the duration of a backfill for its plan.

use std::time::Duration;

use client::admin::Admin;
use tokio::time::Instant;

use super::BatchSize;
use super::meter::Meter;
use crate::backfill::checkpoint::Fillers;
use crate::backfill::error::{Error, Result};
use crate::backfill::offsets::StandbyOffset;
use crate::backfill::topics::partition::{PartitionPair, Totals};

/// A dry run reads at least this many bytes or records of a log before it extrapolates.
const SAMPLE_BYTES: usize = 3 << 20;
const SAMPLE_RECORDS: usize = 25_000;
/// Cautious speeds of a single Kafka broker on a local network.
const MEGABYTES_PER_SECOND: u32 = 30;
const PADDING_PER_SECOND: u64 = 4_000_000;
const FILLERS_PER_SECOND: u64 = 2_000;
/// One partition's throughput per round trip. Five transactions may be in flight, but the
/// checkpoints take time too: over a link of 80 ms, a partition copies 44 transactions a second.
const FILLER_REQUESTS_PER_TEN_TRIPS: u64 = 35;
const BYTES_PER_TRIP: u64 = 1_000_000;
/// The partitions that can read at full speed at once.
const PARALLEL_PARTITIONS: u64 = 16;
const PROBES: usize = 3;

/// Whether a dry run that has read from the offset `first` knows enough about the log below `end`.
/// A whole log may take hours to read, which is needed only to see whether its offsets shift.
pub fn has_enough(partition: &PartitionPair, first: StandbyOffset, end: StandbyOffset) -> bool {
    let PartitionPair { topic, checkpoint, totals, .. } = partition;
    topic.is_lost
        && (checkpoint.shift.is_some() || partition.fillers() == Fillers::Always)
        && (totals.bytes >= SAMPLE_BYTES || totals.records >= SAMPLE_RECORDS)
        && partition.backlog(end) > checkpoint.next - first
}

/// Advances to `end`, as if the rest of the log were like the part from `first` that was read.
pub fn extrapolate(
    partition: &mut PartitionPair,
    first: StandbyOffset,
    end: StandbyOffset,
    meter: &Meter<'_>,
) -> Result<()> {
    let rest = partition.backlog(end);
    let PartitionPair { checkpoint, totals, .. } = partition;
    let read = u128::try_from(checkpoint.next - first)?;
    let scaled = |count: usize| -> Result<u128> {
        Ok(u128::try_from(count)? * u128::try_from(rest)? / read.max(1))
    };
    let records = i64::try_from(scaled(totals.records)?)?.min(rest);
    let size = BatchSize { records, content_bytes: scaled(totals.bytes)?.try_into()? };
    if checkpoint.shift.is_none() {
        checkpoint.source_end += rest - records;
        totals.fillers += rest - records;
        totals.filler_requests += u64::try_from(scaled(totals.filler_requests.try_into()?)?)?;
    }
    totals.is_estimate = true;
    checkpoint.announced = [(end - records, end)].into();
    partition.advance_past(size, meter)
}

/// The shortest of a few round trips to the source.
pub async fn measure_round_trip(source: &Admin) -> Result<Duration> {
    let mut shortest = Duration::MAX;
    for _ in 0..PROBES {
        let began = Instant::now();
        source.retry(|| source.brokers()).await.map_err(Error::at_source)?;
        shortest = shortest.min(began.elapsed());
    }
    Ok(shortest)
}

/// Roughly how long it takes to write these partitions, with an optional limit in MB/s. Either the
/// source's speed decides that, or the distance to it.
pub fn duration(partitions: &[Totals], round_trip: Duration, rate_mb: Option<u32>) -> Duration {
    let working: Duration = partitions.iter().map(|totals| time_at_source(totals, rate_mb)).sum();
    let trips = || partitions.iter().map(round_trips);
    let waits = trips().max().unwrap_or(0).max(trips().sum::<u64>() / PARALLEL_PARTITIONS);
    working.max(round_trip.saturating_mul(waits.try_into().unwrap_or(u32::MAX)))
}

fn round_trips(totals: &Totals) -> u64 {
    let bytes = u64::try_from(totals.bytes).unwrap_or(u64::MAX);
    totals.filler_requests * 10 / FILLER_REQUESTS_PER_TEN_TRIPS + bytes / BYTES_PER_TRIP
}

fn time_at_source(totals: &Totals, rate_mb: Option<u32>) -> Duration {
    let rate_mb = rate_mb.unwrap_or(u32::MAX).clamp(1, MEGABYTES_PER_SECOND);
    // At 1 MB/s, a byte takes a microsecond.
    Duration::from_micros(u64::try_from(totals.bytes).unwrap_or(u64::MAX)) / rate_mb
        + time_for(totals.padding, PADDING_PER_SECOND)
        + time_for(totals.fillers, FILLERS_PER_SECOND)
}

fn time_for(count: i64, per_second: u64) -> Duration {
    Duration::from_millis(count.unsigned_abs() / (per_second / 1_000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_counts_bytes_padding_and_fillers_and_obeys_the_rate() {
        let bytes = 300_000_000;
        let padding = 1_000_000_000;
        let fillers = 100_000;
        let totals = [Totals { bytes, padding, fillers, ..Totals::default() }];
        let seconds =
            [None, Some(1)].map(|rate| duration(&totals, Duration::ZERO, rate).as_secs());
        assert_eq!(seconds, [10 + 250 + 50, 300 + 250 + 50]);
    }

    #[test]
    fn week_of_ten_transactions_a_second_takes_38_hours_at_80_ms() {
        let totals = Totals { filler_requests: 7 * 86_400 * 10, ..Totals::default() };
        let hours = |count| {
            duration(&vec![totals; count], Duration::from_millis(80), None).as_secs() / 3_600
        };
        assert_eq!([1, 16, 32].map(hours), [38, 38, 76]);
    }
}
