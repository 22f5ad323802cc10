//! Measures the gaps between the latest batches of partitions led here. A drain has to watch the
//! source for longer than that, or it would mistake a slow producer for one that has left.

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::batch::BatchHeader;
use protocol::ids::{Offset, TimestampMs, TopicIdPartition};
use raft::MetadataImage;
use storage::{ReadMode, ReadView};
use tokio::time::Instant;

use super::describe::rows::DescribedRows;
use crate::request::broker::Broker;

/// This many of the latest batches are measured, however old they are. The number is small, so
/// that the slow beginning of a topic that is busy now does not count.
const LATEST_BATCHES: usize = 32;

/// One burst may have any number of batches, so this much time before the last is sampled too.
const WINDOW_MS: i64 = 120_000;

/// The minimum time between two samples, which limits their number. A gap is overestimated by less
/// than this.
const STEP_MS: i64 = 250;

/// The time limit for reading logs, well within the timeout of a describe request. The caller
/// requests the remaining partitions again.
const TIME_MAX: Duration = Duration::from_secs(1);

/// Sets the longest gap in the rows of `topics` that this broker leads, if their logs can be read.
pub async fn add(
    broker: &Broker,
    image: &MetadataImage,
    topics: &[String],
    rows: &mut DescribedRows,
) {
    let topics: BTreeSet<&String> = topics.iter().collect();
    let deadline = Instant::now() + TIME_MAX;
    for ((_, topic, partition), row) in rows {
        if !topics.contains(topic) {
            continue;
        }
        let view = image.topics.id_of(topic).and_then(|topic_id| {
            let id = TopicIdPartition { topic_id, partition: *partition };
            if image.topics.partition(id)?.leader != Some(broker.host.node_id()) {
                return None;
            }
            broker.partitions.get(&id)?.shared().view()
        });
        let Some(view) = view else { continue };
        let end = Offset(row.high_watermark);
        let reading = broker
            .host
            .mirror_permits
            .record_counts
            .run(net::BudgetOwner::Process, move || latest(&view, end));
        match tokio::time::timeout_at(deadline, reading).await {
            Ok(Some(Ok(batches))) => row.write_gap_ms = longest_gap_ms(&batches),
            Ok(Some(Err(error))) => tracing::debug!(topic, %error, "a log could not be read"),
            Ok(None) | Err(_) => return,
        }
    }
}

/// The latest batches below `end`, and samples of those before them.
fn latest(view: &ReadView, end: Offset) -> Result<Vec<BatchHeader>, storage::Error> {
    let mut from = end;
    for _ in 0..LATEST_BATCHES {
        match view.last_records(&(view.log_start()..from), ReadMode::MayBlock)? {
            Some(earlier) => from = earlier,
            None => break,
        }
    }
    let mut batches: Vec<BatchHeader> = Vec::new();
    while from < end {
        let headers = view.headers(from)?;
        from = headers.last().map_or(end, BatchHeader::next_offset);
        batches.extend(headers.into_iter().filter(|header| header.base_offset < end));
    }
    let written = batches.iter().filter(|batch| !batch.is_control());
    if let Some(last) = written.map(|batch| batch.max_timestamp).max() {
        batches.extend(sample(last, |time| view.first_batch_since(time))?);
    }
    Ok(batches)
}

/// At most one batch per step of the window before `last`, and one after each longer pause.
fn sample(
    last: TimestampMs,
    first_since: impl Fn(TimestampMs) -> Result<Option<BatchHeader>, storage::Error>,
) -> Result<Vec<BatchHeader>, storage::Error> {
    let mut samples = Vec::new();
    let mut from = last.0.saturating_sub(WINDOW_MS).max(0);
    while from < last.0
        && let Some(batch) = first_since(TimestampMs(from))?
        && batch.max_timestamp < last
    {
        from = batch.max_timestamp.0.saturating_add(STEP_MS);
        samples.push(batch);
    }
    Ok(samples)
}

/// Control batches have a broker's time, which need not be comparable with the producers'.
fn longest_gap_ms(batches: &[BatchHeader]) -> i64 {
    let written = batches.iter().filter(|batch| !batch.is_control());
    let mut times: Vec<i64> =
        written.map(|batch| batch.max_timestamp.0).filter(|timestamp| *timestamp >= 0).collect();
    times.sort_unstable();
    times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use protocol::batch::BatchBuilder;
    use protocol::control::mirror_pid_reset;

    use super::*;

    #[test]
    fn gap_ignores_control_batches_and_missing_timestamps() {
        let written = |at| BatchBuilder::new().record(TimestampMs(at), None, None).build();
        let reset = mirror_pid_reset("source", TimestampMs(90_000));
        let batches = [written(5_000), reset, written(-1), written(8_000), written(8_010)];
        let batches = batches.map(|batch| BatchHeader::parse(&batch).unwrap());
        assert_eq!(longest_gap_ms(&batches), 3_000);
        assert_eq!(longest_gap_ms(&batches[..3]), 0);
    }

    /// The number of samples of batches with these times, and the longest gap between them.
    fn sampled(times: &[i64]) -> (usize, i64) {
        let header = |at: &i64| {
            let batch = BatchBuilder::new().record(TimestampMs(*at), None, None).build();
            BatchHeader::parse(&batch).unwrap()
        };
        let last = TimestampMs(times[times.len() - 1]);
        let samples = sample(last, |from| Ok(times.iter().find(|at| **at >= from.0).map(header)));
        let samples = samples.unwrap();
        (samples.len(), longest_gap_ms(&samples))
    }

    #[test]
    fn samples_span_bursts_and_their_number_is_bounded() {
        let bursts: Vec<i64> = (0..100).chain(3_000..3_100).collect();
        assert_eq!(sampled(&bursts), (2, 3_000));
        let steady: Vec<i64> = (0..1).chain((100_000..=300_000).step_by(50)).collect();
        assert_eq!(sampled(&steady), (480, STEP_MS));
    }
}
