//! The readers' view of a partition's log: bounds, epochs, producers and batches, without messages
//! and without locks held over I/O. Only the writer changes the log; this file holds the shared
//! atomics (bounds, incarnation, role) and reads no segments.
//!
//! The locks here guard small in-memory state and are never held over I/O.
//!
//! **Reads during a truncation.** The writer lowers the bounds, then increments the truncation
//! counter, then changes files. A reader loads the counter, then the bounds, reads, and loads the
//! counter again: if it is unchanged, none of the bytes were replaced.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use protocol::batch::BatchHeader;
use protocol::control::EndTransactionMarker;
use protocol::ids::{LeaderEpoch, Offset, ProducerId, TimestampMs};
use protocol::transaction::TransactionGuard;

use self::read::Hints;
use self::tail::TailSlot;
use crate::aborted::AbortedTransaction;
use crate::compaction::reach::CompactionReach;
use crate::epochs::{EpochStart, Epochs};
use crate::log_id::LogId;
use crate::open_files::Files;
use crate::producers::{
    LastTransaction, OpenTransaction, ProducerEntry, ProducerStates, SequenceState,
};
use crate::segment::Segment;

pub(crate) use self::buffers::BUFFERS;
pub(crate) use self::change::LogState;
pub use self::lookup::{SearchLimits, TimestampedOffset};
pub use self::tail::{Tail, TailBudget};

mod buffers;
mod change;
mod check;
mod damage;
mod headers;
mod lookup;
mod read;
mod retention;
mod tail;

/// This node's role for a partition, as connections see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServingRole {
    /// Serves Produce and Fetch.
    Leader,
    /// Copies from the leader.
    Follower,
    /// Serves nothing: not assigned, restarting or failed.
    Offline,
}

/// The role of the current lease's holder, and the leader epoch in which it serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Serving {
    /// The partition's leader epoch as the holder knows it.
    pub leader_epoch: LeaderEpoch,
    /// The holder's role in that epoch.
    pub role: ServingRole,
}

impl Serving {
    /// The state of a log between leases.
    pub const OFFLINE: Self = Self { leader_epoch: LeaderEpoch::NONE, role: ServingRole::Offline };

    fn to_word(self) -> u64 {
        let role = match self.role {
            ServingRole::Leader => 0,
            ServingRole::Follower => 1,
            ServingRole::Offline => 2,
        };
        (role << 32) | u64::from(self.leader_epoch.0.cast_unsigned())
    }

    fn from_word(word: u64) -> Self {
        let low = u32::try_from(word & u64::from(u32::MAX)).expect("masked to 32 bits");
        let role = match word >> 32 {
            0 => ServingRole::Leader,
            1 => ServingRole::Follower,
            _ => ServingRole::Offline,
        };
        Self { leader_epoch: LeaderEpoch(low.cast_signed()), role }
    }
}

/// Records that a log has lost. Other replicas must not copy from it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loss {
    /// A lower bound of where the log ended.
    pub log_end: Offset,
    /// How the loss was detected, with the file.
    pub reason: Arc<str>,
    /// The leader epoch that the log had recorded for the damaged batch at which it now ends, if
    /// a recovery has just found that batch.
    pub(crate) epoch_of_damage: Option<LeaderEpoch>,
}

impl Loss {
    pub(crate) fn new(log_end: Offset, reason: impl Into<Arc<str>>) -> Loss {
        Loss { log_end, reason: reason.into(), epoch_of_damage: None }
    }
}

/// Called after a bound of the log has moved, the log has closed itself, or its damage has
/// changed. Must be quick.
pub type LogListener = Arc<dyn Fn() + Send + Sync>;

/// How far a read may go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadUpTo {
    /// To the log's end: replicas.
    LogEnd,
    /// To the high watermark: consumers.
    HighWatermark,
    /// To the last stable offset: `read_committed` consumers.
    LastStable,
}

/// The result of a read, and the log's bounds at that time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadBatches {
    /// Whole record batches, starting with the one that contains the requested offset. Empty at
    /// the bound.
    pub bytes: Bytes,
    /// The size of the buffer that `bytes` keeps in memory.
    pub buffer_bytes: usize,
    /// The size of the first batch, if it was not read because it exceeds the limit.
    pub oversized_bytes: Option<usize>,
    /// The offset after the last batch read; the requested one if there is none.
    pub next_offset: Offset,
    /// Where the log starts.
    pub log_start: Offset,
    /// Where the log ends.
    pub log_end: Offset,
    /// The high watermark.
    pub high_watermark: Offset,
    /// The last stable offset.
    pub last_stable_offset: Offset,
    /// For a read up to the last stable offset: the aborted transactions with records in `bytes`.
    pub aborted: Vec<AbortedTransaction>,
    /// The current lease: compare with [`ReadView::incarnation`] before replying.
    pub incarnation: u64,
}

/// The shared state of one log.
pub struct ReadView {
    id: LogId,
    log_start: AtomicI64,
    log_end: AtomicI64,
    high_watermark: AtomicI64,
    /// Where the first undecided transaction begins: one that is open, or whose marker is at or
    /// above the high watermark. `i64::MAX` if there is none.
    first_unstable: AtomicI64,
    truncations: AtomicU64,
    kept_tombstone_bytes: AtomicU64,
    incarnation: AtomicU64,
    fenced: AtomicU64,
    serving: AtomicU64,
    /// Where the log ended when the current leadership began: at least as far as any earlier
    /// leader let consumers read.
    led_from: AtomicI64,
    deleted: AtomicBool,
    closed: AtomicBool,
    loss: Mutex<Option<Loss>>,
    /// Whether a segment was ever marked as damaged, so that most logs need not be searched.
    was_damaged: AtomicBool,
    /// The offset of the last read for a replica that damage has failed; −1 if there was none.
    unreadable_at: AtomicI64,
    /// Whether the listener has yet to learn that damage has appeared, or may be gone.
    has_damage_changed: AtomicBool,
    /// Held while bounds move, to keep them consistent; never over I/O.
    bounds: Mutex<()>,
    listener: RwLock<Option<LogListener>>,
    files: Files,
    /// Not an `ArcSwap`: each store and drop of one visits all threads, which slows down a start.
    segments: RwLock<Arc<Vec<Arc<Segment>>>>,
    epochs: RwLock<Epochs>,
    compaction: RwLock<Vec<CompactionReach>>,
    producers: Mutex<ProducerStates>,
    hints: Hints,
    pub(crate) tail: TailSlot,
}

impl ReadView {
    /// The view of a log that is being opened: empty until it is [installed](Self::install).
    pub(crate) fn new(id: LogId, files: Files) -> Self {
        Self {
            id,
            log_start: AtomicI64::new(0),
            log_end: AtomicI64::new(0),
            high_watermark: AtomicI64::new(0),
            first_unstable: AtomicI64::new(i64::MAX),
            truncations: AtomicU64::new(0),
            kept_tombstone_bytes: AtomicU64::new(0),
            incarnation: AtomicU64::new(0),
            fenced: AtomicU64::new(0),
            serving: AtomicU64::new(Serving::OFFLINE.to_word()),
            led_from: AtomicI64::new(0),
            deleted: AtomicBool::new(false),
            closed: AtomicBool::new(false),
            loss: Mutex::new(None),
            was_damaged: AtomicBool::new(false),
            unreadable_at: AtomicI64::new(Offset::NONE.0),
            has_damage_changed: AtomicBool::new(false),
            bounds: Mutex::new(()),
            listener: RwLock::new(None),
            files,
            segments: RwLock::default(),
            epochs: RwLock::default(),
            compaction: RwLock::default(),
            producers: Mutex::new(ProducerStates::new(Offset::ZERO)),
            hints: Hints::default(),
            tail: TailSlot::default(),
        }
    }

    /// The log's id.
    #[must_use]
    pub fn id(&self) -> &LogId {
        &self.id
    }

    pub(crate) fn files(&self) -> &Files {
        &self.files
    }

    /// The first offset that can be read.
    #[must_use]
    pub fn log_start(&self) -> Offset {
        Offset(self.log_start.load(Ordering::Acquire))
    }

    /// The next record's offset.
    #[must_use]
    pub fn log_end(&self) -> Offset {
        Offset(self.log_end.load(Ordering::Acquire))
    }

    /// Everything below it is on every in-sync replica, as far as this one knows.
    #[must_use]
    pub fn high_watermark(&self) -> Offset {
        Offset(self.high_watermark.load(Ordering::Acquire))
    }

    /// Everything below it belongs to decided transactions. At most the high watermark.
    #[must_use]
    pub fn last_stable_offset(&self) -> Offset {
        let unstable = self.first_unstable.load(Ordering::Acquire);
        let unstable = unstable.max(self.log_start.load(Ordering::Acquire));
        Offset(unstable.min(self.high_watermark.load(Ordering::Acquire)))
    }

    /// Size of the log's batches in bytes.
    #[must_use]
    pub fn size_in_bytes(&self) -> u64 {
        self.segments().iter().map(|segment| segment.bytes()).sum()
    }

    /// Increases whenever the log is truncated, reset, reopened or deleted.
    #[must_use]
    pub fn truncations(&self) -> u64 {
        self.truncations.load(Ordering::Acquire)
    }

    /// The current lease; 0 before the first one.
    #[must_use]
    pub fn incarnation(&self) -> u64 {
        self.incarnation.load(Ordering::Acquire)
    }

    /// Whether the log was deleted; its leases then stay stale.
    #[must_use]
    pub fn is_deleted(&self) -> bool {
        self.deleted.load(Ordering::Acquire)
    }

    /// Whether a write or sync failed: the log accepts no changes until a new lease reopens it.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// The log's loss, if the records have not been recovered yet.
    #[must_use]
    pub fn loss(&self) -> Option<Loss> {
        self.loss.lock().clone()
    }

    /// Clears the loss. Call it once the log has everything its leader has committed.
    pub fn clear_loss(&self) {
        *self.loss.lock() = None;
    }

    /// Raises the high watermark to `offset`, at most to the log end. A lower offset, or a fenced
    /// or older incarnation, changes nothing. Returns whether it moved.
    pub fn advance_high_watermark(&self, incarnation: u64, offset: Offset) -> bool {
        let guard = self.bounds.lock();
        if !self.is_current(incarnation) {
            return false;
        }
        let wanted = offset.min(self.log_end());
        if wanted <= self.high_watermark() {
            return false;
        }
        self.high_watermark.store(wanted.0, Ordering::Release);
        if self.first_unstable.load(Ordering::Acquire) < wanted.0 {
            self.refresh_unstable();
        }
        drop(guard);
        self.tail.trim(wanted);
        self.notify();
        true
    }

    /// Sets the role of the holder of `incarnation`, as connections see it. Returns false, and
    /// changes nothing, if that lease is fenced or outdated.
    pub fn set_serving(&self, incarnation: u64, serving: Serving) -> bool {
        let _guard = self.bounds.lock();
        let is_current = self.is_current(incarnation);
        if is_current {
            if serving.role == ServingRole::Leader && self.serving().role != ServingRole::Leader {
                self.led_from.store(self.log_end().0, Ordering::Release);
            }
            self.serving.store(serving.to_word(), Ordering::Release);
        }
        is_current
    }

    /// Whether a new leader's high watermark is still below where its log ended when it took over.
    /// Until it gets there, clients could see less than an earlier leader showed them (KIP-207).
    #[must_use]
    pub fn is_behind_its_takeover(&self) -> bool {
        self.led_from.load(Ordering::Acquire) > self.high_watermark().0
    }

    /// No leader has committed a record of this leader's log from here on.
    #[must_use]
    pub fn committed_at_most(&self) -> Offset {
        Offset(self.led_from.load(Ordering::Acquire)).max(self.high_watermark())
    }

    /// This node's current role for the partition.
    #[must_use]
    pub fn serving(&self) -> Serving {
        Serving::from_word(self.serving.load(Ordering::Acquire))
    }

    /// Fences the holder of `incarnation`: it can no longer serve or move the high watermark. For
    /// its supervisor, before a successor takes a lease.
    pub fn fence(&self, incarnation: u64) {
        let _guard = self.bounds.lock();
        self.fenced.fetch_max(incarnation, Ordering::AcqRel);
        if self.incarnation() <= incarnation {
            self.serving.store(Serving::OFFLINE.to_word(), Ordering::Release);
        }
    }

    /// Sets the listener of the holder of `incarnation`, replacing any earlier one. Returns false,
    /// and changes nothing, if another has taken the lease since.
    pub fn set_listener(&self, incarnation: u64, listener: LogListener) -> bool {
        let _bounds = self.bounds.lock();
        let is_current = self.incarnation() == incarnation;
        if is_current {
            *self.listener.write() = Some(listener);
        }
        is_current
    }

    /// Keeps the log's tail from the next write on, within `budget`. All callers share one tail.
    #[must_use]
    pub fn keep_tail(&self, budget: &Arc<TailBudget>) -> Arc<Tail> {
        self.tail.keep(budget)
    }

    /// The leader epoch of the last batch; [`LeaderEpoch::NONE`] in an empty log. Epochs in which
    /// this node led but wrote nothing are ignored, since other logs do not have them.
    #[must_use]
    pub fn last_epoch(&self) -> LeaderEpoch {
        self.epochs.read().last_written(self.log_end())
    }

    /// Where a leader epoch begins, even if its leader has written nothing yet.
    #[must_use]
    pub fn epoch_start(&self, epoch: LeaderEpoch) -> Option<Offset> {
        self.epochs.read().start_of(epoch)
    }

    /// Kafka's result for OffsetForLeaderEpoch: the largest epoch not above `requested`, and
    /// where it ends. Below all epochs, `requested` itself and the first one's start. `None` above
    /// the newest one that has a batch.
    #[must_use]
    pub fn end_offset_for_epoch(&self, requested: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        let epochs = self.epochs.read();
        epochs.end_offset_for(requested, self.log_end())
    }

    /// The newest epoch that [`ReadView::end_offset_for_epoch`] can return, and the log's end.
    #[must_use]
    pub fn newest_epoch_end(&self) -> (LeaderEpoch, Offset) {
        let epochs = self.epochs.read();
        let log_end = self.log_end();
        (epochs.newest_lookup_epoch(log_end), log_end)
    }

    /// The leader epoch of the batch at `offset`, if known.
    #[must_use]
    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.epochs.read().epoch_at(offset)
    }

    /// How far compaction may have read, as far as that is above `offset`. A copy of the batches
    /// from there on needs it, so call this after reading them.
    #[must_use]
    pub fn compaction_above(&self, offset: Offset) -> Vec<CompactionReach> {
        let reaches = self.compaction.read();
        reaches.iter().filter(|reach| reach.end > offset).copied().collect()
    }

    /// Whether this copy may lack older records of some keys, which the log that it is copied from
    /// has. `newer` are the epochs that begin there above this log's end, and `compacted` says how
    /// far compaction may have read there.
    ///
    /// That is so if compaction removed them because of newer records, and another leader replaced
    /// those before they were copied. If the other log is a copy with the same gap, it cannot fill
    /// this one.
    #[must_use]
    pub fn is_outdated_by(&self, newer: &[EpochStart], compacted: &[CompactionReach]) -> bool {
        let reaches = self.compaction.read();
        newer.iter().any(|epoch| {
            reaches.iter().any(|reach| reach.is_replaced_by(epoch))
                && !compacted.iter().any(|reach| reach.is_replaced_by(epoch))
        })
    }

    /// The epochs that begin at `offset` or later, even without a batch.
    #[must_use]
    pub fn epochs_from(&self, offset: Offset) -> Vec<EpochStart> {
        let epochs = self.epochs.read();
        let entries = epochs.entries();
        entries[entries.partition_point(|entry| entry.start < offset)..].to_vec()
    }

    /// The markers that abort every open transaction when mirroring ends, by first offset.
    #[must_use]
    pub fn abort_markers(&self, now: TimestampMs) -> Vec<EndTransactionMarker> {
        self.producers.lock().abort_markers(now)
    }

    /// The transactions without a marker, by their first offset.
    #[must_use]
    pub fn open_transactions(&self) -> Vec<OpenTransaction> {
        self.producers.lock().open_transactions().copied().collect()
    }

    /// The offsets that a mirror's source deleted before they were copied, in order. The log may
    /// start inside the first range.
    #[must_use]
    pub fn gaps(&self) -> Vec<Range<Offset>> {
        self.producers.lock().gaps().to_vec()
    }

    /// The first of [`Self::gaps`] that ends above `offset`.
    pub(crate) fn next_gap(&self, offset: Offset) -> Option<Range<Offset>> {
        self.producers.lock().next_gap(offset)
    }

    /// The state of one producer, and the guard for a write that is verified from now on.
    #[must_use]
    pub fn producer(&self, producer_id: ProducerId) -> (Option<ProducerEntry>, TransactionGuard) {
        let truncations = self.truncations();
        let producers = self.producers.lock();
        // Not the published end: the state also has the batches that are being written.
        let log_end = producers.end();
        (producers.get(producer_id).cloned(), TransactionGuard::Verified { log_end, truncations })
    }

    /// Where a client's batch stands among those of its producer.
    #[must_use]
    pub fn sequence_state(&self, header: &BatchHeader) -> SequenceState {
        self.producers.lock().sequence_state(header)
    }

    /// A producer's latest transaction here, until the producer expires.
    #[must_use]
    pub fn last_transaction(&self, producer_id: ProducerId) -> Option<LastTransaction> {
        self.producers.lock().last_transaction(producer_id)
    }

    /// The state of every producer, by id.
    #[must_use]
    pub fn producers(&self) -> Vec<(ProducerId, ProducerEntry)> {
        self.producers.lock().iter().map(|(id, entry)| (id, entry.clone())).collect()
    }

    /// Recomputes where the first undecided transaction begins. The caller holds `bounds`.
    fn refresh_unstable(&self) {
        let mut producers = self.producers.lock();
        producers.advance_high_watermark(self.high_watermark());
        let unstable = producers.first_unstable_offset().map_or(i64::MAX, |first| first.0);
        self.first_unstable.store(unstable, Ordering::Release);
    }

    /// Whether the holder of `incarnation` may still change the log: it is not fenced, and nobody
    /// has taken a newer lease.
    #[must_use]
    pub fn is_current(&self, incarnation: u64) -> bool {
        self.incarnation() == incarnation && self.fenced.load(Ordering::Acquire) < incarnation
    }

    fn notify(&self) {
        let listener = self.listener.read().clone();
        if let Some(listener) = listener {
            listener();
        }
    }

    /// The size of the keys of the tombstones that the last compaction has kept for a failback.
    /// It is 0 until the log is compacted for the first time after it was opened.
    #[must_use]
    pub fn kept_tombstone_bytes(&self) -> u64 {
        self.kept_tombstone_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn set_kept_tombstone_bytes(&self, bytes: u64) {
        self.kept_tombstone_bytes.store(bytes, Ordering::Relaxed);
    }
}

impl fmt::Debug for ReadView {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("ReadView")
            .field("log", &self.id)
            .field("log_start", &self.log_start())
            .field("high_watermark", &self.high_watermark())
            .field("log_end", &self.log_end())
            .field("incarnation", &self.incarnation())
            .finish_non_exhaustive()
    }
}
