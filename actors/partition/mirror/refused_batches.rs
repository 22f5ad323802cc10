//! Keeps a producer's batches in order while a mirror partition becomes writable.
//!
//! A producer has several batches in flight, and after a stop the log accepts any sequence from
//! it. If the stop ends between two batches, the second must not overtake the refused first.

use std::collections::BTreeMap;

use protocol::batch::BatchHeader;
use protocol::ids::{ProducerEpoch, ProducerId, Sequence, TimestampMs};

use crate::error::{Error, Refusal};

/// How many producers are remembered.
const PRODUCERS_MAX: usize = 10_000;

/// How long a refused batch is awaited. Its producer may have delivered it to the source instead.
const RETRY_MS: i64 = 30_000;

/// The batches that each producer has to send again.
#[derive(Debug, Default)]
pub struct RefusedBatches {
    by_producer: BTreeMap<ProducerId, Awaited>,
}

#[derive(Debug, Clone, Copy)]
struct Awaited {
    epoch: ProducerEpoch,
    /// The sequence that has to come next. It moves with each admitted batch: one that turns out
    /// to be a duplicate leaves its producer unknown to the log.
    next: Sequence,
    /// The last refused sequence.
    last: Sequence,
    until: TimestampMs,
}

impl RefusedBatches {
    /// Notes whether a batch was `admitted`, and refuses it if an earlier one is still awaited.
    pub fn keep_order<T>(
        &mut self,
        batch: &BatchHeader,
        admitted: Result<T, Error>,
        now: TimestampMs,
    ) -> Result<T, Error> {
        let (id, epoch, first) = (batch.producer_id, batch.producer_epoch, batch.base_sequence);
        let known = self.by_producer.get(&id).copied().filter(|it| now < it.until);
        let is_late = known.is_some_and(|it| it.epoch > epoch);
        if !batch.has_producer_id() || batch.is_control() || is_late {
            return admitted;
        }
        let known = known.filter(|it| it.epoch == epoch);
        let end = batch.last_sequence();
        let last = known.map(|it| it.last).filter(|last| end.precedes(*last)).unwrap_or(end);
        if let Some(earlier) = known.filter(|it| it.next.precedes(first)) {
            self.by_producer.insert(id, Awaited { last, ..earlier });
            return admitted.and(Err(Refusal::EarlierBatchRefused.into()));
        }
        if admitted.is_ok() && last == end {
            self.forget(id);
            return admitted;
        }
        if known.is_none() && self.by_producer.len() >= PRODUCERS_MAX {
            let oldest = self.by_producer.iter().min_by_key(|(_, it)| it.until);
            self.forget(oldest.map_or(id, |(id, _)| *id));
        }
        let next = if admitted.is_ok() { end.plus(1) } else { first };
        let until = TimestampMs(now.0 + RETRY_MS);
        self.by_producer.insert(id, Awaited { epoch, next, last, until });
        admitted
    }

    /// Stops waiting for a producer's batches.
    pub fn forget(&mut self, producer_id: ProducerId) {
        self.by_producer.remove(&producer_id);
    }
}

#[cfg(test)]
mod tests {
    use protocol::batch::BatchBuilder;

    use super::*;

    fn batch(epoch: i16, sequence: i32) -> BatchHeader {
        let batch =
            BatchBuilder::new().producer(ProducerId(7), ProducerEpoch(epoch), Sequence(sequence));
        batch.record(TimestampMs(1), None, None).build_batch().header
    }

    fn refused(sequences: &[i32]) -> RefusedBatches {
        let mut all = RefusedBatches::default();
        for sequence in sequences {
            let refusal: Result<(), Error> = Err(Refusal::NotLeader.into());
            all.keep_order(&batch(1, *sequence), refusal, TimestampMs(0)).unwrap_err();
        }
        all
    }

    fn admits(all: &mut RefusedBatches, epoch: i16, sequence: i32, now: i64) -> bool {
        all.keep_order(&batch(epoch, sequence), Ok(()), TimestampMs(now)).is_ok()
    }

    #[test]
    fn refused_batches_are_admitted_only_in_order_also_where_sequences_wrap() {
        for [one, two, three] in [[5, 6, 7], [i32::MAX, 0, 1]] {
            let mut all = refused(&[one, two]);
            let admitted = [three, one, three, two, three].map(|it| admits(&mut all, 1, it, 1));
            assert_eq!(admitted, [false, true, false, true, true]);
            assert!(all.by_producer.is_empty());
        }
    }

    #[test]
    fn refused_batch_is_awaited_until_a_timeout_or_a_newer_epoch() {
        let mut all = refused(&[5]);
        assert!(admits(&mut all, 0, 9, 1), "the log judges an older epoch");
        assert!(!admits(&mut all, 1, 9, RETRY_MS - 1));
        assert!(admits(&mut all, 1, 9, RETRY_MS));
        assert!(admits(&mut refused(&[5]), 2, 9, 1));
    }
}
