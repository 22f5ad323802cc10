//! A share partition on its leader: which member holds which records, and until when. Its actor
//! reads the log, and stores the changes with the coordinator before a member learns of them.

use std::ops::Range;
use std::sync::Arc;

use protocol::error_code::ErrorCode;
use protocol::ids::TimestampMs;
use protocol::messages::share_fetch_request::AcknowledgementBatch;
use protocol::messages::share_fetch_response::AcquiredRecords;

use super::ShareState;
use super::deliveries::{ALL, Deliveries, Delivery, RecordState};

// Kafka's numbers for the types of acknowledgement.
const GAP: i8 = 0;
pub(super) const ACCEPT: i8 = 1;
pub(super) const RELEASE: i8 = 2;
pub(super) const REJECT: i8 = 3;
/// The type that extends a lock (KIP-1222).
pub const RENEW: i8 = 4;

/// The most offsets that one fetch acquires from a batch. This bounds the size of the state, which
/// must fit into one record.
const BATCH_OFFSETS_MAX: i64 = 20_000;

/// The group's settings.
#[derive(Clone, Copy, Debug, Default)]
pub struct ShareLimits {
    /// The maximum number of deliveries of a record.
    pub deliveries: i16,
    /// How far past the start offset a fetch may begin.
    pub window: i64,
    /// How long a lock lasts.
    pub lock_ms: i64,
}

/// How many records a member wants.
#[derive(Clone, Copy, Debug)]
pub struct Demand {
    /// The limit. Unless it is strict, the last batch is acquired to its end.
    pub records: i64,
    /// The acquire mode `record_limit` (KIP-1206).
    pub is_strict: bool,
    /// Acquired ranges end at the first batch boundary after this many records.
    pub range_size: i64,
}

/// A batch of the log.
#[derive(Clone, Debug)]
pub struct LogBatch {
    /// The batch's range of offsets. Compaction may have removed some of its records.
    pub offsets: Range<i64>,
    /// False for markers, and for aborted records that the group does not read.
    pub is_deliverable: bool,
}

/// The outcomes of deliveries since the partition was loaded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShareTotals {
    /// Records that a member has processed.
    pub accepted: u64,
    /// Records that a member has rejected, and that are not delivered again.
    pub rejected: u64,
    /// Records that became available again: released, timed out, or left behind by a member.
    pub released: u64,
    /// Records that were archived because they reached the delivery limit.
    pub exhausted: u64,
}

impl ShareTotals {
    /// Ends the lock on a run of records, and counts the outcome.
    fn release(&mut self, delivery: &mut Delivery, records: u64, limits: ShareLimits) {
        if delivery.count < limits.deliveries {
            delivery.state = RecordState::Available;
            self.released += records;
        } else {
            delivery.state = RecordState::Archived;
            self.exhausted += records;
        }
    }
}

/// The difference between a share partition and what its coordinator is known to have.
#[derive(Debug)]
pub struct ShareChange {
    /// The current state, without the batches that the coordinator already has.
    pub state: ShareState,
    /// Whether the start offset or any batch has changed.
    pub needs_write: bool,
}

/// Consecutive offsets that may be acquired, and have been delivered equally often.
struct AvailableRun {
    offsets: Range<i64>,
    delivery_count: i16,
}

/// The state machine of a share partition. Its methods take monotonic time as `now`.
#[derive(Debug)]
pub struct SharePartition {
    /// For metrics.
    pub totals: ShareTotals,
    deliveries: Deliveries,
    /// The state that the coordinator is known to have.
    stored: ShareState,
    limits: ShareLimits,
    /// The expiry time of a lock that is taken now.
    lock_end: TimestampMs,
}

impl SharePartition {
    /// Continues from stored state. Nothing is locked.
    pub fn new(stored: ShareState) -> SharePartition {
        SharePartition {
            totals: ShareTotals::default(),
            deliveries: Deliveries::new(stored.start_offset, &stored.batches),
            stored,
            limits: ShareLimits::default(),
            lock_end: TimestampMs::NONE,
        }
    }

    /// Ends expired locks and skips deleted records. Must be called before every other event.
    pub fn advance(&mut self, now: TimestampMs, log_start: i64, limits: ShareLimits) {
        self.limits = limits;
        self.lock_end = TimestampMs(now.0 + limits.lock_ms);
        self.release_if(
            &|delivery| {
            matches!(delivery.state, RecordState::Acquired { until, .. } if until <= now)
        },
        );
        self.skip(0..log_start);
    }

    /// Archives offsets that have nothing to deliver. Locked ones can still be acknowledged.
    fn skip(&mut self, offsets: Range<i64>) {
        self.deliveries.update(offsets, &mut |delivery, _| {
            if delivery.state == RecordState::Available {
                delivery.state = RecordState::Archived;
            }
        });
    }

    /// Ends the locks of a member whose session has ended.
    pub fn release(&mut self, member: &str) {
        self.release_if(&|delivery| delivery.is_held_by(member));
    }

    fn release_if(&mut self, is_due: &dyn Fn(&Delivery) -> bool) {
        self.deliveries.update(ALL, &mut |delivery, records| {
            if is_due(delivery) {
                self.totals.release(delivery, records, self.limits);
            }
        });
    }

    /// Takes back records that never reached the member, without counting a delivery.
    pub fn revoke(&mut self, member: &str, acquired: &[AcquiredRecords]) {
        for range in acquired {
            let offsets = range.first_offset..range.last_offset + 1;
            self.deliveries.update(offsets, &mut |delivery, _| {
                if delivery.is_held_by(member) && delivery.count == range.delivery_count {
                    *delivery =
                        Delivery { state: RecordState::Available, count: delivery.count - 1 };
                }
            });
        }
    }

    /// Whether any member holds a record.
    pub fn has_locks(&self) -> bool {
        self.deliveries
            .runs(ALL)
            .any(|(_, delivery)| matches!(delivery.state, RecordState::Acquired { .. }))
    }

    /// Where the next fetch reads; `None` while too many records are in flight.
    pub fn next_offset(&self) -> Option<i64> {
        self.available(ALL).map(|run| run.offsets.start)
    }

    /// The first run within `offsets` that may be acquired. The window limits only first
    /// deliveries.
    fn available(&self, offsets: Range<i64>) -> Option<AvailableRun> {
        let (run, delivery) = self
            .deliveries
            .runs(offsets)
            .find(|(_, delivery)| delivery.state == RecordState::Available)?;
        let is_allowed = delivery.count > 0 || run.start < self.window_end();
        is_allowed.then_some(AvailableRun { offsets: run, delivery_count: delivery.count })
    }

    fn window_end(&self) -> i64 {
        self.deliveries.start().saturating_add(self.limits.window)
    }

    /// Locks records for a member. `batches` must have been read from the log, starting at
    /// [`SharePartition::next_offset`].
    pub fn acquire(
        &mut self,
        member: &Arc<str>,
        demand: Demand,
        batches: &[LogBatch],
    ) -> Vec<AcquiredRecords> {
        let mut acquired = Vec::new();
        let mut position = 0;
        let mut remaining = demand;
        for LogBatch { offsets, is_deliverable } in batches {
            // Compaction may have left a gap before this batch.
            let skipped_end = if *is_deliverable { offsets.start } else { offsets.end };
            self.skip(position..skipped_end);
            position = offsets.start;
            while let Some(run) = self.available(position..offsets.end) {
                // Records that keep failing are delivered without any others.
                let reduced = self.reduced_size(offsets.end - offsets.start, run.delivery_count);
                if remaining.records <= 0 || (reduced.is_some() && !acquired.is_empty()) {
                    return acquired;
                }
                let size = self.allowed_size(&run, remaining).min(reduced.unwrap_or(i64::MAX));
                remaining.records = if reduced.is_some() { 0 } else { remaining.records - size };
                position = run.offsets.start + size;
                let range = self.lock(member, run.offsets.start..position, run.delivery_count);
                add_range(&mut acquired, range, demand);
            }
            position = offsets.end;
        }
        acquired
    }

    /// How many records of a run may be acquired for a demand.
    fn allowed_size(&self, run: &AvailableRun, demand: Demand) -> i64 {
        let limit = if !demand.is_strict {
            BATCH_OFFSETS_MAX
        } else if run.delivery_count == 0 {
            demand.records.min(self.window_end() - run.offsets.start)
        } else {
            demand.records
        };
        limit.min(run.offsets.end - run.offsets.start)
    }

    fn lock(
        &mut self,
        member: &Arc<str>,
        offsets: Range<i64>,
        earlier_deliveries: i16,
    ) -> AcquiredRecords {
        let locked = Delivery {
            state: RecordState::Acquired { holder: Arc::clone(member), until: self.lock_end },
            count: earlier_deliveries.saturating_add(1),
        };
        self.deliveries.update(offsets.clone(), &mut |delivery, _| delivery.clone_from(&locked));
        AcquiredRecords {
            first_offset: offsets.start,
            last_offset: offsets.end - 1,
            delivery_count: locked.count,
        }
    }

    /// Limits the size of a delivery for records that were already delivered `count` times.
    /// Returns `None` if no limit applies yet.
    ///
    /// Records that keep failing are delivered in ever smaller parts, and alone the last time, so
    /// that a record that crashes consumers does not use up the deliveries of its neighbours.
    fn reduced_size(&self, batch_size: i64, count: i16) -> Option<i64> {
        let reduced_from = ((self.limits.deliveries + 1) / 2).max(2);
        if count < reduced_from {
            return None;
        }
        let is_last_delivery = count >= self.limits.deliveries - 1;
        let halvings = count - reduced_from + 1;
        Some(if is_last_delivery { 1 } else { (batch_size >> halvings).max(1) })
    }

    /// Applies all of a member's acknowledgements, or none.
    ///
    /// # Errors
    /// INVALID_REQUEST if the batches are malformed, and INVALID_RECORD_STATE if the member does
    /// not hold every record in them.
    pub fn acknowledge(
        &mut self,
        member: &Arc<str>,
        batches: &[AcknowledgementBatch],
    ) -> Result<(), ErrorCode> {
        let mut previous_end = 0;
        for batch in batches {
            if batch.first_offset < previous_end || !is_well_formed(batch) {
                return Err(ErrorCode::InvalidRequest);
            }
            let end = batch.last_offset + 1;
            if !self.holds_all(member, batch.first_offset..end) {
                return Err(ErrorCode::InvalidRecordState);
            }
            previous_end = end;
        }
        for batch in batches {
            self.acknowledge_batch(member, batch);
        }
        Ok(())
    }

    fn holds_all(&self, member: &str, offsets: Range<i64>) -> bool {
        offsets.start >= self.deliveries.start()
            && self.deliveries.runs(offsets).all(|(_, delivery)| delivery.is_held_by(member))
    }

    fn acknowledge_batch(&mut self, member: &Arc<str>, batch: &AcknowledgementBatch) {
        let mut start = batch.first_offset;
        if let [kind] = batch.acknowledge_types[..] {
            self.acknowledge_range(member, start..batch.last_offset + 1, kind);
            return;
        }
        for equal_types in batch.acknowledge_types.chunk_by(i8::eq) {
            let end = start.saturating_add_unsigned(equal_types.len() as u64);
            self.acknowledge_range(member, start..end, equal_types[0]);
            start = end;
        }
    }

    fn acknowledge_range(&mut self, member: &Arc<str>, offsets: Range<i64>, kind: i8) {
        self.deliveries.update(offsets, &mut |delivery, records| match kind {
            ACCEPT => {
                delivery.state = RecordState::Acknowledged;
                self.totals.accepted += records;
            }
            REJECT => {
                delivery.state = RecordState::Archived;
                self.totals.rejected += records;
            }
            RELEASE => self.totals.release(delivery, records, self.limits),
            RENEW => {
                delivery.state =
                    RecordState::Acquired { holder: Arc::clone(member), until: self.lock_end };
            }
            // Only GAP remains: the member has found no records at these offsets.
            _ => delivery.state = RecordState::Archived,
        });
    }

    /// The state to store.
    pub fn state(&self) -> ShareState {
        self.deliveries.state(self.stored.state_epoch, self.stored.leader_epoch)
    }

    /// The part of the state that the coordinator may lack.
    pub fn change(&self) -> ShareChange {
        let known = &self.stored.batches;
        let mut state = self.state();
        state.batches.retain(|batch| {
            let found =
                known.binary_search_by_key(&batch.first_offset, |stored| stored.first_offset);
            !found.is_ok_and(|index| known[index] == *batch)
        });
        let needs_write =
            state.start_offset != self.stored.start_offset || !state.batches.is_empty();
        ShareChange { state, needs_write }
    }

    /// Notes that the coordinator has stored an earlier result of [`SharePartition::state`].
    pub fn on_stored(&mut self, state: ShareState) {
        self.stored = state;
    }
}

/// Appends a range to the acquired ones, or extends the last of them if the demand allows that.
fn add_range(acquired: &mut Vec<AcquiredRecords>, range: AcquiredRecords, demand: Demand) {
    if let Some(last) = acquired.last_mut()
        && last.last_offset + 1 == range.first_offset
        && last.delivery_count == range.delivery_count
        && (demand.is_strict || range.first_offset - last.first_offset < demand.range_size)
    {
        last.last_offset = range.last_offset;
    } else {
        acquired.push(range);
    }
}

/// A batch needs a valid range, and either one type for all its offsets or one type for each.
fn is_well_formed(batch: &AcknowledgementBatch) -> bool {
    if batch.last_offset < batch.first_offset || batch.last_offset == i64::MAX {
        return false;
    }
    let offset_count = batch.last_offset.abs_diff(batch.first_offset) + 1;
    let types = &batch.acknowledge_types;
    (types.len() == 1 || types.len() as u64 == offset_count)
        && types.iter().all(|kind| (GAP..=RENEW).contains(kind))
}
