//! A share partition on its leader: which member holds which records, and until when. Its actor
//! reads the log, and stores the changes with the coordinator before a member learns of them.

use std::ops::Range;
use std::sync::Arc;

use protocol::error_code::ErrorCode;
use protocol::ids::TimestampMs;
use protocol::messages::share_fetch_request::AcknowledgementBatch;
use protocol::messages::share_fetch_response::AcquiredRecords;

use super::ShareState;
use super::deliveries::{ALL, Deliveries, Delivery, State};

/// The types of acknowledgements.
const GAP: i8 = 0;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
/// The type that extends a lock (KIP-1222).
pub const RENEW: i8 = 4;

/// The most offsets that one fetch gets of a batch. It bounds the state, which must fit a record.
const BATCH_OFFSETS_MAX: i64 = 20_000;

/// The group's settings.
#[derive(Clone, Copy, Debug, Default)]
pub struct ShareLimits {
    /// How often a record is delivered.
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
    /// Compaction may have removed some of them.
    pub offsets: Range<i64>,
    /// False for markers, and for aborted records that the group does not read.
    pub is_deliverable: bool,
}

/// What has become of deliveries since the partition was loaded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShareTotals {
    /// Processed.
    pub accepted: u64,
    /// Refused for good by a member.
    pub rejected: u64,
    /// Available again: released, timed out, or left behind by a member.
    pub released: u64,
    /// Given up after the last delivery.
    pub exhausted: u64,
}

impl ShareTotals {
    fn release(&mut self, it: &mut Delivery, records: u64, limits: ShareLimits) {
        let (state, total) = match it.count < limits.deliveries {
            true => (State::Available, &mut self.released),
            false => (State::Archived, &mut self.exhausted),
        };
        it.state = state;
        *total += records;
    }
}

/// The state machine. `now` is always monotonic time.
#[derive(Debug)]
pub struct SharePartition {
    /// For metrics.
    pub totals: ShareTotals,
    deliveries: Deliveries,
    /// What the coordinator is known to have.
    stored: ShareState,
    limits: ShareLimits,
    /// When a lock that is taken now ends.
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

    /// Precedes every other event: ends the locks that are due, and skips deleted records.
    pub fn advance(&mut self, now: TimestampMs, log_start: i64, limits: ShareLimits) {
        (self.limits, self.lock_end) = (limits, TimestampMs(now.0 + limits.lock_ms));
        self.release_if(&|it| matches!(it.state, State::Acquired(_, until) if until <= now));
        self.skip(0..log_start);
    }

    /// Archives offsets that have nothing to deliver. Locked ones can still be acknowledged.
    fn skip(&mut self, offsets: Range<i64>) {
        self.deliveries.update(offsets, &mut |it, _| {
            if it.state == State::Available {
                it.state = State::Archived;
            }
        });
    }

    /// Ends the locks of a member whose session has ended.
    pub fn release(&mut self, member: &str) {
        self.release_if(&|it| it.is_held_by(member));
    }

    fn release_if(&mut self, is_due: &dyn Fn(&Delivery) -> bool) {
        self.deliveries.update(ALL, &mut |it, records| {
            if is_due(it) {
                self.totals.release(it, records, self.limits);
            }
        });
    }

    /// Takes back records that never reached the member, without counting a delivery.
    pub fn revoke(&mut self, member: &str, acquired: &[AcquiredRecords]) {
        for range in acquired {
            self.deliveries.update(range.first_offset..range.last_offset + 1, &mut |it, _| {
                if it.is_held_by(member) && it.count == range.delivery_count {
                    *it = Delivery { state: State::Available, count: it.count - 1 };
                }
            });
        }
    }

    /// Whether any member holds a record.
    pub fn has_locks(&self) -> bool {
        self.deliveries.runs(ALL).any(|(_, it)| matches!(it.state, State::Acquired(..)))
    }

    /// Where the next fetch reads; `None` while too many records are in flight.
    pub fn next_offset(&self) -> Option<i64> {
        self.available(ALL).map(|(run, _)| run.start)
    }

    /// The first run within `offsets` that may be acquired, and its delivery count.
    fn available(&self, offsets: Range<i64>) -> Option<(Range<i64>, i16)> {
        let (run, it) =
            self.deliveries.runs(offsets).find(|(_, it)| it.state == State::Available)?;
        (it.count > 0 || run.start < self.window_end()).then_some((run, it.count))
    }

    fn window_end(&self) -> i64 {
        self.deliveries.start().saturating_add(self.limits.window)
    }

    /// Locks records for a member. `batches` were read from [`SharePartition::next_offset`] on.
    pub fn acquire(
        &mut self,
        member: &Arc<str>,
        demand: Demand,
        batches: &[LogBatch],
    ) -> Vec<AcquiredRecords> {
        let mut acquired: Vec<AcquiredRecords> = Vec::new();
        let (mut position, mut left) = (0, demand.records);
        for LogBatch { offsets, is_deliverable } in batches {
            self.skip(position..if *is_deliverable { offsets.start } else { offsets.end });
            position = offsets.start;
            while let Some((run, count)) = self.available(position..offsets.end) {
                let reduced = self.reduced_size(offsets.end - offsets.start, count);
                if left <= 0 || reduced.is_some() && !acquired.is_empty() {
                    return acquired;
                }
                let size = match (demand.is_strict, count) {
                    (true, 0) => left.min(self.window_end() - run.start),
                    (true, _) => left,
                    (false, _) => BATCH_OFFSETS_MAX,
                };
                let size = size.min(run.end - run.start).min(reduced.unwrap_or(size));
                position = run.start + size;
                left = if reduced.is_some() { 0 } else { left - size };
                let state = State::Acquired(Arc::clone(member), self.lock_end);
                let locked = Delivery { state, count: count.saturating_add(1) };
                self.deliveries.update(run.start..position, &mut |it, _| it.clone_from(&locked));
                let continued = acquired.pop_if(|last| {
                    (last.last_offset + 1, last.delivery_count) == (run.start, locked.count)
                        && (demand.is_strict || run.start - last.first_offset < demand.range_size)
                });
                acquired.push(AcquiredRecords {
                    first_offset: continued.map_or(run.start, |last| last.first_offset),
                    last_offset: position - 1,
                    delivery_count: locked.count,
                });
            }
            position = offsets.end;
        }
        acquired
    }

    /// Records that keep failing are delivered in ever smaller parts, and alone the last time, so
    /// that one that crashes its consumers does not take its neighbours with it.
    fn reduced_size(&self, batch_size: i64, count: i16) -> Option<i64> {
        let halvings = count - ((self.limits.deliveries + 1) / 2).max(2) + 1;
        let is_last = count >= self.limits.deliveries - 1;
        (halvings > 0).then(|| if is_last { 1 } else { (batch_size >> halvings).max(1) })
    }

    /// Applies all of a member's acknowledgements, or none.
    ///
    /// # Errors
    /// INVALID_REQUEST if they are malformed; INVALID_RECORD_STATE unless it holds every record.
    pub fn acknowledge(
        &mut self,
        member: &Arc<str>,
        batches: &[AcknowledgementBatch],
    ) -> Result<(), ErrorCode> {
        let (mut end, mut runs) = (0, Vec::new());
        for AcknowledgementBatch { first_offset, last_offset, acknowledge_types: types } in batches
        {
            let (mut first, count) = (*first_offset, types.len() as u64);
            if first < end
                || !(first..i64::MAX).contains(last_offset)
                || count != 1 && count != last_offset.abs_diff(first) + 1
                || types.iter().any(|kind| !(GAP..=RENEW).contains(kind))
            {
                return Err(ErrorCode::InvalidRequest);
            }
            end = last_offset + 1;
            if first < self.deliveries.start()
                || self.deliveries.runs(first..end).any(|(_, it)| !it.is_held_by(member))
            {
                return Err(ErrorCode::InvalidRecordState);
            }
            for same in types.chunk_by(i8::eq) {
                let next = if count == 1 {
                    end
                } else {
                    first.saturating_add_unsigned(same.len() as u64)
                };
                runs.push((std::mem::replace(&mut first, next)..next, same[0]));
            }
        }
        for (run, kind) in runs {
            self.deliveries.update(run, &mut |it, records| {
                self.totals.accepted += if kind == ACCEPT { records } else { 0 };
                self.totals.rejected += if kind == REJECT { records } else { 0 };
                match kind {
                    ACCEPT => it.state = State::Acknowledged,
                    RELEASE => self.totals.release(it, records, self.limits),
                    RENEW => it.state = State::Acquired(Arc::clone(member), self.lock_end),
                    _ => it.state = State::Archived,
                }
            });
        }
        Ok(())
    }

    /// The state to store.
    pub fn state(&self) -> ShareState {
        self.deliveries.state(self.stored.state_epoch, self.stored.leader_epoch)
    }

    /// The part of the state that the coordinator may lack, and whether there is any.
    pub fn change(&self) -> (ShareState, bool) {
        let (mut change, known) = (self.state(), &self.stored.batches);
        change.batches.retain(|batch| {
            let found = known.binary_search_by_key(&batch.first_offset, |it| it.first_offset);
            !found.is_ok_and(|at| known[at] == *batch)
        });
        let is_news =
            change.start_offset != self.stored.start_offset || !change.batches.is_empty();
        (change, is_news)
    }

    /// The coordinator has an earlier [`SharePartition::state`].
    pub fn on_stored(&mut self, state: ShareState) {
        self.stored = state;
    }
}
