//! The appends of one shard in progress: their batches, and the order in which they are reported.
//! It appends nothing itself.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use coordinator::{CoordinatorRecord, EffectToken, TransactionalAppend};
use protocol::batch::BatchBuilder;
use protocol::control::end_transaction_marker;
use protocol::error_code::ErrorCode;
use protocol::ids::{Offset, Sequence, TimestampMs};
use protocol::transaction::TransactionGuard;
use tokio::sync::watch;

use crate::error::{ActorRefusal, Error};
use crate::host::Host;
use crate::partition::PartitionHandle;

/// Record bytes in a batch before the next one is started.
const BATCH_RECORD_BYTES_MAX: usize = 512 * 1024;

/// Encodes records as one batch, or as several if they are too big for one.
pub fn batches(records: &[CoordinatorRecord], now: TimestampMs) -> Bytes {
    batches_like(&BatchBuilder::new(), records, now)
}

/// Encodes a part of a producer's transaction, and says what the log has to check.
pub fn transactional(append: &TransactionalAppend, now: TimestampMs) -> (Bytes, TransactionGuard) {
    match append {
        TransactionalAppend::Records(producer, records) => {
            // The log checks no sequences of coordinators.
            let empty = BatchBuilder::new().producer(producer.id, producer.epoch, Sequence(0));
            (batches_like(&empty.transactional(), records, now), producer.guard)
        }
        TransactionalAppend::Marker(marker, guard) => (end_transaction_marker(marker), *guard),
    }
}

fn batches_like(empty: &BatchBuilder, records: &[CoordinatorRecord], now: TimestampMs) -> Bytes {
    let mut out = BytesMut::new();
    let mut batch = empty.clone();
    for record in records {
        let bytes = record.key.len() + record.value.as_ref().map_or(0, Bytes::len);
        if batch.count() > 0 && batch.records_len() + bytes > BATCH_RECORD_BYTES_MAX {
            out.extend_from_slice(&std::mem::replace(&mut batch, empty.clone()).build());
        }
        batch.append(now, Some(&record.key), record.value.as_deref(), &[]);
    }
    if out.is_empty() {
        return batch.build();
    }
    out.extend_from_slice(&batch.build());
    out.freeze()
}

/// How an append ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AppendEnd {
    /// The records are below the high watermark.
    Committed,
    /// Nothing was written.
    Refused(ErrorCode),
    /// The records may have been written: the shard has to read the log again.
    Unknown(ErrorCode),
}

impl AppendEnd {
    /// Converts a result of the partition.
    pub fn of<T>(result: &Result<T, Error>) -> AppendEnd {
        let error = match result {
            Ok(_) => return AppendEnd::Committed,
            Err(error) => error,
        };
        let wrote_nothing = match error {
            Error::Refused(ActorRefusal::TooFewInSync { .. }) => true,
            Error::Log(error) => {
                error.is_refused_batch() || matches!(**error, storage::Error::Producer(_))
            }
            Error::Refused(_)
            | Error::NoReply { .. }
            | Error::ControllerSilent
            | Error::Kafka { .. }
            | Error::Unreachable { .. } => false,
        };
        if wrote_nothing {
            AppendEnd::Refused(error.code())
        } else {
            AppendEnd::Unknown(error.code())
        }
    }
}

/// Reports outcomes in the order of the appends, whatever order they arrive in.
#[derive(Debug, Default)]
pub struct Reports {
    waiting: VecDeque<(EffectToken, Option<AppendEnd>)>,
}

impl Reports {
    /// Adds an append in progress.
    pub fn begin(&mut self, token: EffectToken) {
        self.waiting.push_back((token, None));
    }

    /// Sets the outcome of an append.
    pub fn end(&mut self, token: EffectToken, outcome: AppendEnd) {
        if let Some(place) = self.waiting.iter_mut().find(|(waiting, _)| *waiting == token) {
            place.1 = Some(outcome);
        }
    }

    /// The next outcome in order, if it is known.
    pub fn pop(&mut self) -> Option<(EffectToken, AppendEnd)> {
        let (token, outcome) = *self.waiting.front()?;
        let outcome = outcome?;
        self.waiting.pop_front();
        Some((token, outcome))
    }

    /// Whether no append is in progress.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}

/// Counts the appends to a shard's partition that are in progress. It outlives the shard's actor:
/// a successor must not read the log before they have ended.
#[derive(Debug, Clone, Default)]
pub struct InFlight {
    count: Arc<watch::Sender<usize>>,
}

/// Counts one append until it is dropped.
#[derive(Debug)]
pub struct AppendGuard {
    count: Arc<watch::Sender<usize>>,
}

impl InFlight {
    /// Counts one more append, until the guard is dropped.
    pub fn begin(&self) -> AppendGuard {
        self.count.send_modify(|count| *count += 1);
        AppendGuard { count: Arc::clone(&self.count) }
    }

    /// Waits until no append is in progress.
    pub async fn drained(&self) {
        let mut count = self.count.subscribe();
        // `self` keeps the channel open, so this ends only when the count is 0.
        if count.wait_for(|count| *count == 0).await.is_err() {
            tracing::trace!("the append counter is gone");
        }
    }
}

impl Drop for AppendGuard {
    fn drop(&mut self) {
        self.count.send_modify(|count| *count -= 1);
    }
}

/// Makes a committed append durable on the leader, whose log then wins after a power cut.
pub(super) async fn sync(host: &Host, partition: &PartitionHandle) -> AppendEnd {
    match partition.shared().sync_log(host, Offset(i64::MAX)).await {
        Ok(_) => AppendEnd::Committed,
        Err(error) => AppendEnd::Unknown(error.code()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn append_results_are_reported_in_order() {
        let mut reports = Reports::default();
        reports.begin(EffectToken(1));
        reports.begin(EffectToken(2));
        reports.end(EffectToken(2), AppendEnd::Committed);
        assert_eq!(reports.pop(), None);
        reports.end(EffectToken(1), AppendEnd::Refused(ErrorCode::NotEnoughReplicas));
        let refused = AppendEnd::Refused(ErrorCode::NotEnoughReplicas);
        assert_eq!(reports.pop(), Some((EffectToken(1), refused)));
        assert_eq!(reports.pop(), Some((EffectToken(2), AppendEnd::Committed)));
        assert!(reports.is_empty());
    }

    #[test]
    fn oversized_append_is_split_into_several_batches() {
        let record = |fill: u8| CoordinatorRecord {
            key: Bytes::from(vec![fill; 10]),
            value: Some(Bytes::from(vec![fill; 300 * 1024])),
        };
        let small = CoordinatorRecord { key: Bytes::from_static(b"k"), value: None };
        let bytes = batches(&[record(1), record(2), small], TimestampMs(5));
        let batches: Vec<_> = protocol::batch::split(bytes).map(Result::unwrap).collect();
        assert_eq!(batches.len(), 2);
        assert_eq!(batches[0].header.record_count, 1);
        assert_eq!(batches[1].header.record_count, 2);
        let last = batches[1].records().unwrap().last().unwrap().unwrap();
        assert_eq!((last.key.as_deref(), last.value), (Some(&b"k"[..]), None));
    }

    #[tokio::test]
    async fn drained_waits_for_appends_in_flight() {
        let in_flight = InFlight::default();
        in_flight.drained().await;
        let guard = in_flight.begin();
        let waiting = in_flight.clone();
        let waiter = tokio::spawn(async move { waiting.drained().await });
        tokio::task::yield_now().await;
        assert!(!waiter.is_finished());
        drop(guard);
        waiter.await.unwrap();
    }
}
