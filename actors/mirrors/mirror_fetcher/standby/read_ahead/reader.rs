//! Fetches one partition's batches from their predicted offsets, over one connection.
//!
//! A broker serves a connection's requests in order. So it begins each fetch only once the
//! previous batch exists, when the fetch's offset is within its log.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use net::{Client, Connection, Reconnecting};
use protocol::batch::{self, BatchHeader};
use protocol::ids::{LeaderEpoch, Offset};
use protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use protocol::messages::fetch_response::PartitionData;
use protocol::messages::{FetchRequest, FetchResponse};
use tokio::sync::mpsc;
use tokio::task::coop::unconstrained;
use tokio::time::Instant;

use crate::partition::mirror::services::SourcePartition;

/// A producer that pauses for this long ends the reader.
const WAIT_MS: u16 = 1_000;

/// The producer stands still meanwhile, so a source that takes no more connections must not delay
/// the return to the session.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A response that has only one batch.
#[derive(Debug)]
pub(super) struct FetchedBatch {
    pub(super) requested_at: Instant,
    pub(super) data: PartitionData,
}

pub(super) struct AheadReader {
    pub(super) client: Client,
    pub(super) link: Arc<Reconnecting>,
    pub(super) client_id: String,
    pub(super) partition: SourcePartition,
    pub(super) source_epoch: LeaderEpoch,
    /// How long the source may be silent.
    pub(super) timeout: Duration,
}

impl AheadReader {
    /// Delivers the `forwarded` batches as the source has stored them after `last_copied`. Returns
    /// as soon as the source responds with anything else.
    pub(super) async fn run(
        self,
        last_copied: BatchHeader,
        mut forwarded: mpsc::Receiver<BatchHeader>,
        deliver: impl Fn(FetchedBatch) -> Option<()>,
    ) -> Option<()> {
        let connection = self.link.connection(CONNECT_TIMEOUT).await.ok()?;
        let wait = Duration::from_millis(WAIT_MS.into());
        let mut watchdog = pin!(self.client.watch_long_poll(&connection, wait));
        // Fetches are first polled in this order. None may yield before it is sent.
        let fetch = |offset| unconstrained(self.fetch(&connection, offset));
        // This connection could lead to a restored source, so the logs are compared first.
        let mut unconfirmed = Some(last_copied);
        let mut end = last_copied.next_offset();
        let mut fetches: FuturesOrdered<_> =
            [fetch(last_copied.base_offset), fetch(end)].into_iter().collect();
        let mut expected = VecDeque::new();
        loop {
            tokio::select! {
                biased;
                batch = forwarded.recv(), if expected.len() < super::BATCHES_MAX => {
                    let batch = batch?;
                    end = Offset(end.0.checked_add(batch.record_count.into())?);
                    expected.push_back(batch);
                    fetches.push_back(fetch(end));
                }
                fetched = fetches.next() => {
                    let (stored, data) = fetched??;
                    match unconfirmed.take() {
                        Some(ours) if ours == stored => {}
                        None if is_same_write(&expected.pop_front()?, &stored) => deliver(data)?,
                        _ => return None,
                    }
                }
                never = &mut watchdog => match never {},
            }
        }
    }

    /// The batch at an offset, and the response that has only that batch.
    async fn fetch(
        &self,
        connection: &Connection,
        offset: Offset,
    ) -> Option<(BatchHeader, FetchedBatch)> {
        let requested_at = Instant::now();
        let request = self.request(offset).into();
        let response = connection.call_bulk_as(&self.client_id, &request, self.timeout).await;
        let mut response = FetchResponse::try_from(response.ok()?).ok()?;
        let mut data = response.responses.pop()?.partitions.pop()?;
        let first = batch::split(data.records.take()?).next()?.ok()?;
        data.records = Some(first.bytes);
        let is_served = data.error_code == 0 && response.throttle_time_ms <= 0;
        is_served.then_some((first.header, FetchedBatch { requested_at, data }))
    }

    /// A broker returns the first batch whatever the size limit is.
    fn request(&self, offset: Offset) -> FetchRequest {
        let partition = FetchPartition {
            partition: self.partition.partition.0,
            current_leader_epoch: self.source_epoch.0,
            fetch_offset: offset.0,
            partition_max_bytes: 1,
            ..FetchPartition::default()
        };
        let topic = FetchTopic {
            topic: self.partition.topic.to_string(),
            topic_id: self.partition.source_id.0,
            partitions: vec![partition],
        };
        let max_wait_ms = WAIT_MS.into();
        FetchRequest { max_wait_ms, min_bytes: 1, topics: vec![topic], ..FetchRequest::default() }
    }
}

impl Drop for AheadReader {
    fn drop(&mut self) {
        self.link.disconnect();
    }
}

/// The source may have recompressed a batch or set its time, but it keeps these fields.
pub(super) fn is_same_write(left: &BatchHeader, right: &BatchHeader) -> bool {
    left.producer_id == right.producer_id
        && left.producer_epoch == right.producer_epoch
        && left.base_sequence == right.base_sequence
        && left.record_count == right.record_count
}
