//! The writer's side of a [`ReadView`]: every change that readers see. Called only on the writer's
//! thread.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use protocol::ids::Offset;

use super::{Loss, ReadView, Serving};
use crate::compaction::reach::CompactionReach;
use crate::epochs::Epochs;
use crate::error::Error;
use crate::producers::ProducerStates;
use crate::segment::Segment;

/// The complete state of a newly opened log.
pub(crate) struct LogState {
    pub(crate) segments: Vec<Arc<Segment>>,
    pub(crate) epochs: Epochs,
    pub(crate) producers: ProducerStates,
    pub(crate) log_start: Offset,
    pub(crate) high_watermark: Offset,
    pub(crate) log_end: Offset,
    pub(crate) loss: Option<Loss>,
}

impl ReadView {
    /// Publishes a log that was opened or reopened.
    pub(crate) fn install(&self, state: LogState) {
        if state.loss.is_some() {
            *self.loss.lock() = state.loss;
        }
        let guard = self.bounds.lock();
        self.log_start.store(state.log_start.0, Ordering::Release);
        self.high_watermark.store(state.high_watermark.0, Ordering::Release);
        self.log_end.store(state.log_end.0, Ordering::Release);
        self.led_from.fetch_min(state.log_end.0, Ordering::AcqRel);
        self.set_segments(state.segments);
        *self.epochs.write() = state.epochs;
        *self.producers.lock() = state.producers;
        self.truncations.fetch_add(1, Ordering::AcqRel);
        // Last: a compaction that began before must see one or the other.
        self.closed.store(false, Ordering::Release);
        self.refresh_unstable();
        drop(guard);
        self.notify();
    }

    /// Starts a new lease. The log serves nothing until the lease's holder sets its role.
    pub(crate) fn begin_incarnation(&self, incarnation: u64) {
        let _guard = self.bounds.lock();
        self.serving.store(Serving::OFFLINE.to_word(), Ordering::Release);
        assert!(incarnation > self.incarnation(), "{}: a lease fences all earlier ones", self.id);
        self.incarnation.store(incarnation, Ordering::Release);
    }

    /// Publishes appended batches.
    pub(crate) fn set_log_end(&self, log_end: Offset) {
        let guard = self.bounds.lock();
        debug_assert!(log_end >= self.log_end(), "an append moved the end back to {log_end}");
        self.log_end.store(log_end.0, Ordering::Release);
        self.refresh_unstable();
        drop(guard);
        self.notify();
    }

    /// Raises the log's start, to at most the high watermark.
    pub(crate) fn set_log_start(&self, start: Offset) {
        let _guard = self.bounds.lock();
        assert!(start <= self.high_watermark(), "{}: only committed records are deleted", self.id);
        self.log_start.store(start.0, Ordering::Release);
    }

    /// Lowers the log's end, and the high watermark with it. No transaction counts as decided
    /// until the producers are rebuilt and [`Self::refresh_transactions`] is called.
    pub(crate) fn lower_end(&self, log_end: Offset) {
        let _guard = self.bounds.lock();
        debug_assert!(
            (self.log_start()..=self.log_end()).contains(&log_end),
            "{}: a truncation ends inside the log, not at {log_end}",
            self.id
        );
        self.first_unstable.store(self.log_start().0, Ordering::Release);
        self.high_watermark.fetch_min(log_end.0, Ordering::AcqRel);
        self.log_end.store(log_end.0, Ordering::Release);
        self.led_from.fetch_min(log_end.0, Ordering::AcqRel);
    }

    /// Notes that the log lacks records that it had. An earlier loss of more records stays.
    pub(crate) fn add_loss(&self, loss: Loss) {
        let mut known = self.loss.lock();
        if known.as_ref().is_none_or(|known| known.log_end < loss.log_end) {
            *known = Some(loss);
        }
    }

    /// Publishes an empty log that starts and ends at `start`.
    pub(crate) fn set_emptied(&self, start: Offset) {
        let _guard = self.bounds.lock();
        self.high_watermark.store(start.0, Ordering::Release);
        self.log_end.store(start.0, Ordering::Release);
        self.led_from.fetch_min(start.0, Ordering::AcqRel);
        self.log_start.store(start.0, Ordering::Release);
    }

    /// Invalidates reads in progress, because their bytes may be replaced. Call it after lowering
    /// the bounds and before changing files.
    pub(crate) fn count_truncation(&self) {
        self.truncations.fetch_add(1, Ordering::AcqRel);
    }

    /// The segments, first to last.
    pub(crate) fn segments(&self) -> Arc<Vec<Arc<Segment>>> {
        Arc::clone(&self.segments.read())
    }

    fn set_segments(&self, segments: Vec<Arc<Segment>>) {
        // Dropped after the lock is released: that may close files.
        let _old = std::mem::replace(&mut *self.segments.write(), Arc::new(segments));
    }

    /// Adds a new last segment.
    pub(crate) fn push_segment(&self, segment: &Arc<Segment>) {
        Arc::make_mut(&mut self.segments.write()).push(Arc::clone(segment));
    }

    /// Replaces consecutive segments by one. For compaction, which may run while the writer adds
    /// segments, but not while it removes some.
    pub(crate) fn exchange_segments(&self, old: &[Arc<Segment>], new: &Arc<Segment>) {
        let mut segments = self.segments.write();
        let is_old = |segment: &Arc<Segment>| old.iter().any(|old| Arc::ptr_eq(old, segment));
        let first = segments.iter().position(is_old).unwrap_or(0);
        debug_assert!(
            first + old.len() < segments.len()
                && segments[first..][..old.len()]
                    .iter()
                    .zip(old)
                    .all(|(segment, old)| Arc::ptr_eq(segment, old)),
            "{}: compaction replaces only consecutive sealed segments",
            self.id
        );
        let mut kept: Vec<_> =
            segments.iter().filter(|segment| !is_old(segment)).cloned().collect();
        kept.insert(first, Arc::clone(new));
        *segments = Arc::new(kept);
    }

    /// Replaces all segments.
    pub(crate) fn replace_segments(&self, segments: Vec<Arc<Segment>>) {
        self.set_segments(segments);
        if self.was_damaged.load(Ordering::Acquire) {
            self.has_damage_changed.store(true, Ordering::Release);
        }
    }

    pub(crate) fn change_epochs<T>(&self, change: impl FnOnce(&mut Epochs) -> T) -> T {
        change(&mut self.epochs.write())
    }

    /// Publishes how far compaction may have read.
    pub(crate) fn set_compaction(&self, reaches: &[CompactionReach]) {
        reaches.clone_into(&mut self.compaction.write());
    }

    pub(crate) fn with_epochs<T>(&self, read: impl FnOnce(&Epochs) -> T) -> T {
        read(&self.epochs.read())
    }

    pub(crate) fn with_producers<T>(&self, read: impl FnOnce(&ProducerStates) -> T) -> T {
        read(&self.producers.lock())
    }

    /// Changes the producers. The last stable offset follows when the log's end moves, or with
    /// [`Self::refresh_transactions`].
    pub(crate) fn change_producers<T>(&self, change: impl FnOnce(&mut ProducerStates) -> T) -> T {
        change(&mut self.producers.lock())
    }

    /// Updates the last stable offset and notifies the listener, at the end of a change of the
    /// bounds.
    pub(crate) fn refresh_transactions(&self) {
        let guard = self.bounds.lock();
        self.refresh_unstable();
        drop(guard);
        self.notify();
    }

    /// Marks the log as deleted.
    pub(crate) fn set_deleted(&self) {
        let guard = self.bounds.lock();
        self.serving.store(Serving::OFFLINE.to_word(), Ordering::Release);
        self.deleted.store(true, Ordering::Release);
        self.truncations.fetch_add(1, Ordering::AcqRel);
        drop(guard);
        // A successor's files will have the same names.
        for segment in self.segments().iter() {
            segment.set_replaced();
        }
        self.notify();
    }

    /// Marks the log as closed to changes, and notifies the listener.
    pub(crate) fn set_closed(&self) {
        self.closed.store(true, Ordering::Release);
        self.notify();
    }

    /// The error for a command whose lease `held` is outdated.
    pub(crate) fn stale(&self, held: u64) -> Error {
        let current = if self.is_deleted() { 0 } else { self.incarnation() };
        Error::StaleLease { log: self.id.to_string(), held, current }
    }
}
