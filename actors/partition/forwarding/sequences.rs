//! Keeps a producer's batches in order where no log does: one that does not know the producer
//! accepts any sequence, also if the batch before it has failed, here or on an earlier leader.

use std::collections::BTreeMap;

use protocol::batch::BatchHeader;
use protocol::ids::{ProducerEpoch, ProducerId, Sequence, TimestampMs};

/// How many producers are remembered. A forgotten one may have to retry a batch.
const PRODUCERS_MAX: usize = 4_096;

/// How long a missing batch is awaited. After that, a log judges the gap.
const RETRY_MS: i64 = 30_000;

/// After this long without a write, the source may have expired a producer.
const IDLE_MS: i64 = 10_000;

/// How far each producer has come on this leader.
#[derive(Debug, Default)]
pub(super) struct Sequences {
    by_producer: BTreeMap<ProducerId, Progress>,
}

#[derive(Debug)]
struct Progress {
    epoch: ProducerEpoch,
    /// The sequence after the last admitted batch, or that of the earliest failed one.
    next: Sequence,
    /// When `next` expires.
    until: TimestampMs,
    /// The highest sequence that was forwarded.
    sent: Option<Sequence>,
    /// When the source last accepted a batch.
    written_at: Option<TimestampMs>,
}

impl Sequences {
    /// Whether no earlier batch can be missing. `logged` is the sequence that continues the log.
    /// If nothing explains a gap, the batch is refused once: its producer then begins again with
    /// its earliest.
    pub(super) fn admit(
        &mut self,
        batch: &BatchHeader,
        logged: Option<Sequence>,
        now: TimestampMs,
    ) -> bool {
        let Some(progress) = self.progress(batch, now) else { return true };
        let (first, expected) =
            (batch.base_sequence, (now < progress.until).then_some(progress.next));
        let is_admitted = logged.map_or(first == Sequence(0), |next| !next.precedes(first))
            || expected.is_some_and(|next| !next.precedes(first));
        if is_admitted {
            progress.expect(batch.last_sequence().plus(1), now);
        } else if expected.is_none() {
            progress.expect(first, now);
        }
        is_admitted
    }

    /// Refuses the successors of an admitted batch until it comes again.
    pub(super) fn on_failed(&mut self, batch: &BatchHeader, now: TimestampMs) {
        if let Some(progress) = self.progress(batch, now)
            && !progress.next.precedes(batch.base_sequence)
        {
            progress.expect(batch.base_sequence, now);
        }
    }

    pub(super) fn on_sent(&mut self, batch: &BatchHeader) {
        if !self.was_sent(batch)
            && let Some(progress) = self.by_producer.get_mut(&batch.producer_id)
        {
            progress.sent = Some(batch.last_sequence());
        }
    }

    pub(super) fn on_written(&mut self, batch: &BatchHeader, now: TimestampMs) {
        if let Some(progress) = self.progress(batch, now) {
            progress.written_at = Some(now);
        }
    }

    /// Whether the source has accepted nothing from the producer lately.
    pub(super) fn is_idle(&self, producer: ProducerId, now: TimestampMs) -> bool {
        let written_at = self.by_producer.get(&producer).and_then(|it| it.written_at);
        written_at.is_none_or(|at| now.0 - at.0 >= IDLE_MS)
    }

    /// Whether this leader has forwarded the batch, or a later one of its producer.
    pub(super) fn was_sent(&self, batch: &BatchHeader) -> bool {
        self.by_producer.get(&batch.producer_id).is_some_and(|it| {
            let covers = it.sent.is_some_and(|sent| !sent.precedes(batch.base_sequence));
            batch.producer_epoch < it.epoch || batch.producer_epoch == it.epoch && covers
        })
    }

    /// `None` for a batch without a producer, or of an earlier epoch.
    fn progress(&mut self, batch: &BatchHeader, now: TimestampMs) -> Option<&mut Progress> {
        let (id, epoch) =
            (batch.has_producer_id().then_some(batch.producer_id)?, batch.producer_epoch);
        let all = &mut self.by_producer;
        if all.get(&id).is_none_or(|known| known.epoch < epoch) {
            if all.len() >= PRODUCERS_MAX {
                let oldest = *all.iter().min_by_key(|(_, it)| it.until)?.0;
                all.remove(&oldest);
            }
            let next = batch.base_sequence;
            all.insert(id, Progress { epoch, next, until: now, sent: None, written_at: None });
        }
        all.get_mut(&id).filter(|known| known.epoch == epoch)
    }
}

impl Progress {
    fn expect(&mut self, next: Sequence, now: TimestampMs) {
        (self.next, self.until) = (next, TimestampMs(now.0 + RETRY_MS));
    }
}
