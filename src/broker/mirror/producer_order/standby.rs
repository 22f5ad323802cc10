//! Keeps the order of the batches that are forwarded to the source. Its log, too, accepts any
//! sequence from a producer that it does not know yet.

use protocol::batch::BatchHeader;
use protocol::ids::{ProducerId, Sequence, TimestampMs};

use super::ProducerOrder;

/// After this long without a write, the source may have expired a producer.
const IDLE_MS: i64 = 10_000;

impl ProducerOrder {
    /// Admits a batch for forwarding if it follows the log, which continues at `next_in_log`, or
    /// an admitted batch. Otherwise its predecessor may have failed on an earlier leader. The
    /// batch is then refused once, which makes its producer begin again with its earliest batch.
    pub(crate) fn admit_forwarded(
        &mut self,
        batch: &BatchHeader,
        next_in_log: Option<Sequence>,
        now: TimestampMs,
    ) -> bool {
        let Some(progress) = self.progress(batch, now) else { return true };
        let first = batch.base_sequence;
        let is_expired = now >= progress.expires_at;
        let follows_log = next_in_log.map_or(first == Sequence(0), |next| !next.precedes(first));
        let follows_admitted = !is_expired && !progress.expected.precedes(first);
        if follows_log || follows_admitted {
            progress.advance_past(batch, now);
            return true;
        }
        if is_expired {
            progress.expect(first, now);
        }
        false
    }

    /// Keeps the successors of an admitted batch from being forwarded until it is retried.
    pub(crate) fn on_forwarding_failed(&mut self, batch: &BatchHeader, now: TimestampMs) {
        if let Some(progress) = self.progress(batch, now)
            && !progress.expected.precedes(batch.base_sequence)
        {
            progress.expect(batch.base_sequence, now);
        }
    }

    pub(crate) fn on_sent(&mut self, batch: &BatchHeader, now: TimestampMs) {
        if !self.was_sent(batch)
            && let Some(progress) = self.progress(batch, now)
        {
            progress.last_sent = Some(batch.last_sequence());
        }
    }

    pub(crate) fn on_written_at_source(&mut self, batch: &BatchHeader, now: TimestampMs) {
        if let Some(progress) = self.progress(batch, now) {
            progress.written_at = Some(now);
        }
    }

    /// Whether the source has accepted nothing from the producer lately.
    pub(crate) fn is_idle(&self, producer: ProducerId, now: TimestampMs) -> bool {
        let written_at = self.by_producer.get(&producer).and_then(|progress| progress.written_at);
        written_at.is_none_or(|written_at| now.0 - written_at.0 >= IDLE_MS)
    }

    /// Whether this leader has forwarded the batch, or a later batch of its producer.
    pub(crate) fn was_sent(&self, batch: &BatchHeader) -> bool {
        let Some(progress) = self.by_producer.get(&batch.producer_id) else { return false };
        if batch.producer_epoch == progress.epoch {
            return progress.last_sent.is_some_and(|last| !last.precedes(batch.base_sequence));
        }
        // A producer that was only refused has not been forwarded.
        batch.producer_epoch < progress.epoch && progress.last_refused.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::producer_order::tests::{NOW, batch, refused};

    #[test]
    fn forwarded_batch_does_not_overtake_a_batch_refused_for_the_local_log() {
        let mut order = refused(&[5]);
        let admitted =
            [6, 6, 5, 6].map(|sequence| order.admit_forwarded(&batch(1, sequence), None, NOW));
        assert_eq!(admitted, [false, false, true, true]);
        assert!(order.admit_local(&batch(1, 7), NOW), "the refused batch is no longer awaited");
    }

    #[test]
    fn held_batch_does_not_overtake_a_held_batch_that_is_refused_after_the_stop() {
        let mut order = ProducerOrder::default();
        assert!(order.admit_forwarded(&batch(1, 0), None, NOW));
        assert!(order.admit_forwarded(&batch(1, 1), None, NOW));
        order.on_refused(&batch(1, 0), NOW);
        assert!(!order.admit_local(&batch(1, 1), NOW));
        assert!(!order.admit_forwarded(&batch(1, 2), None, NOW));
    }
}
