//! The delivery state of every offset from a start offset on, kept as runs of equal states.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use protocol::ids::TimestampMs;

use super::{START_BY_SETTING, ShareState, StateBatch};

// Kafka's numbers for the delivery states in records and requests.
pub(super) const AVAILABLE: i8 = 0;
pub(super) const ACKNOWLEDGED: i8 = 2;
const ARCHIVED: i8 = 4;

pub(super) const ALL: Range<i64> = 0..i64::MAX;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum RecordState {
    #[default]
    Available,
    /// Locked for a member. Locks are never stored.
    Acquired {
        holder: Arc<str>,
        until: TimestampMs,
    },
    Acknowledged,
    /// Rejected, delivered too often, or not a record for consumers.
    Archived,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Delivery {
    pub(super) state: RecordState,
    /// How often the record has been delivered, including a delivery in progress.
    pub(super) count: i16,
}

impl Delivery {
    fn is_finished(&self) -> bool {
        matches!(self.state, RecordState::Acknowledged | RecordState::Archived)
    }

    pub(super) fn is_held_by(&self, member: &str) -> bool {
        matches!(&self.state, RecordState::Acquired { holder, .. } if **holder == *member)
    }
}

/// The deliveries of one share partition. A run is a range of offsets with equal deliveries.
#[derive(Clone, Debug)]
pub(super) struct Deliveries {
    /// The runs by their first offset. Each lasts until the next one begins. The last run has no
    /// end, so the map is never empty.
    runs: BTreeMap<i64, Delivery>,
}

/// A run that [`Deliveries::update`] is about to change.
struct ChangedRun {
    offsets: Range<i64>,
    before: Delivery,
    after: Delivery,
}

impl Deliveries {
    pub(super) fn new(start: i64, batches: &[StateBatch]) -> Deliveries {
        let runs = BTreeMap::from([(START_BY_SETTING, Delivery::default())]);
        let mut deliveries = Deliveries { runs };
        deliveries.merge(start, batches);
        deliveries
    }

    /// The first offset that is not finished.
    pub(super) fn start(&self) -> i64 {
        *self.runs.keys().next().expect("there is always a last run")
    }

    /// The runs that overlap `offsets`, each clipped to that range.
    pub(super) fn runs(
        &self,
        offsets: Range<i64>,
    ) -> impl Iterator<Item = (Range<i64>, &Delivery)> {
        let Range { start, end } = offsets;
        let run_at_start = self.runs.range(..=start).next_back();
        let from = run_at_start.map_or(start, |(first, _)| *first);
        // Each run ends where the next one begins.
        let ends = self.runs.range(from..).skip(1).map(|(first, _)| *first).chain([i64::MAX]);
        let runs = self.runs.range(from..).zip(ends);
        runs.map(move |((first, delivery), next)| (start.max(*first)..end.min(next), delivery))
            .take_while(|(run, _)| !run.is_empty())
    }

    /// Calls `change` for each run within `offsets`, with the run's number of records. Then moves
    /// the start offset past the finished records.
    pub(super) fn update(
        &mut self,
        offsets: Range<i64>,
        change: &mut dyn FnMut(&mut Delivery, u64),
    ) {
        let mut changed = Vec::new();
        for (run, before) in self.runs(offsets) {
            let mut after = before.clone();
            change(&mut after, run.end.abs_diff(run.start));
            if after != *before {
                changed.push(ChangedRun { offsets: run, before: before.clone(), after });
            }
        }
        for run in &changed {
            // If only a part of a run has changed, the rest becomes a run of its own.
            self.runs.entry(run.offsets.end).or_insert_with(|| run.before.clone());
            self.runs.insert(run.offsets.start, run.after.clone());
        }
        for run in &changed {
            self.join_equal_runs_at(run.offsets.start);
            self.join_equal_runs_at(run.offsets.end);
        }
        while self.runs.values().next().is_some_and(Delivery::is_finished) {
            self.runs.pop_first();
        }
    }

    fn join_equal_runs_at(&mut self, offset: i64) {
        let previous = self.runs.range(..offset).next_back().map(|(_, delivery)| delivery);
        if previous == self.runs.get(&offset) {
            self.runs.remove(&offset);
        }
    }

    /// Adds stored state. A finished record stays finished, and no delivery count decreases.
    pub(super) fn merge(&mut self, start: i64, batches: &[StateBatch]) {
        self.update(START_BY_SETTING..start, &mut |delivery, _| {
            delivery.state = RecordState::Archived
        });
        for batch in batches {
            let offsets = batch.first_offset..batch.last_offset.saturating_add(1);
            self.update(offsets, &mut |delivery, _| {
                delivery.count = delivery.count.max(batch.delivery_count);
                match batch.delivery_state {
                    ACKNOWLEDGED => delivery.state = RecordState::Acknowledged,
                    ARCHIVED => delivery.state = RecordState::Archived,
                    _ => {}
                }
            });
        }
    }

    /// Forgets all deliveries from the offset `end` on.
    pub(super) fn truncate(&mut self, end: i64) {
        self.runs.retain(|first, _| *first < end);
        self.runs.insert(end, Delivery::default());
    }

    /// The state to store. A locked record is stored as available, without its current delivery.
    pub(super) fn state(&self, state_epoch: i32, leader_epoch: i32) -> ShareState {
        let mut batches = Vec::new();
        let mut complete = 0;
        for (run, delivery) in self.runs(ALL) {
            let (delivery_state, delivery_count) = match delivery.state {
                RecordState::Available => (AVAILABLE, delivery.count),
                RecordState::Acquired { .. } => (AVAILABLE, delivery.count - 1),
                RecordState::Acknowledged => (ACKNOWLEDGED, delivery.count),
                RecordState::Archived => (ARCHIVED, delivery.count),
            };
            if delivery.is_finished() {
                complete += run.end - run.start;
            }
            if delivery.is_finished() || delivery_count > 0 {
                batches.push(StateBatch {
                    first_offset: run.start,
                    last_offset: run.end - 1,
                    delivery_state,
                    delivery_count,
                });
            }
        }
        let complete_count = i32::try_from(complete).unwrap_or(i32::MAX);
        ShareState {
            state_epoch,
            leader_epoch,
            start_offset: self.start(),
            complete_count,
            batches,
            ..ShareState::default()
        }
    }
}
