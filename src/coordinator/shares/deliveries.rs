//! The delivery state of every offset from a start offset on, kept as runs of equal states.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use protocol::ids::TimestampMs;

use super::{ShareState, StateBatch};

/// The states in records and requests.
const AVAILABLE: i8 = 0;
const ACKNOWLEDGED: i8 = 2;
const ARCHIVED: i8 = 4;

pub(super) const ALL: Range<i64> = 0..i64::MAX;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum State {
    #[default]
    Available,
    /// Locked for a member until that time. Never stored.
    Acquired(Arc<str>, TimestampMs),
    Acknowledged,
    /// Rejected, delivered too often, or not a record for consumers.
    Archived,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Delivery {
    pub(super) state: State,
    pub(super) count: i16,
}

impl Delivery {
    fn is_finished(&self) -> bool {
        matches!(self.state, State::Acknowledged | State::Archived)
    }

    pub(super) fn is_held_by(&self, member: &str) -> bool {
        matches!(&self.state, State::Acquired(holder, _) if **holder == *member)
    }
}

/// Each run lasts until the next one begins, and the last one has no end. Never empty.
#[derive(Clone, Debug)]
pub(super) struct Deliveries(BTreeMap<i64, Delivery>);

impl Deliveries {
    pub(super) fn new(start: i64, batches: &[StateBatch]) -> Deliveries {
        let mut deliveries = Deliveries([(-1, Delivery::default())].into());
        deliveries.merge(start, batches);
        deliveries
    }

    pub(super) fn start(&self) -> i64 {
        *self.0.keys().next().expect("there is always a last run")
    }

    /// The runs, as far as they lie within `offsets`.
    pub(super) fn runs(
        &self,
        offsets: Range<i64>,
    ) -> impl Iterator<Item = (Range<i64>, &Delivery)> {
        let Range { start, end } = offsets;
        let from = self.0.range(..=start).next_back().map_or(start, |(first, _)| *first);
        let ends = self.0.range(from..).skip(1).map(|(first, _)| *first).chain([i64::MAX]);
        let runs = self.0.range(from..).zip(ends);
        runs.map(move |((first, it), next)| (start.max(*first)..end.min(next), it))
            .take_while(|(run, _)| !run.is_empty())
    }

    /// Changes the runs within `offsets`, each given with its length. Then the start moves past
    /// what is finished.
    pub(super) fn update(
        &mut self,
        offsets: Range<i64>,
        change: &mut dyn FnMut(&mut Delivery, u64),
    ) {
        let changed = Vec::from_iter(self.runs(offsets).filter_map(|(run, before)| {
            let mut after = before.clone();
            change(&mut after, run.end.abs_diff(run.start));
            (after != *before).then(|| (run, before.clone(), after))
        }));
        for (run, before, after) in &changed {
            self.0.entry(run.end).or_insert_with(|| before.clone());
            self.0.insert(run.start, after.clone());
        }
        for edge in changed.iter().flat_map(|(run, ..)| [run.start, run.end]) {
            if self.0.range(..edge).next_back().map(|(_, it)| it) == self.0.get(&edge) {
                self.0.remove(&edge);
            }
        }
        while self.0.values().next().is_some_and(Delivery::is_finished) {
            self.0.pop_first();
        }
    }

    /// Adds stored state. A finished record stays finished, and no count falls.
    pub(super) fn merge(&mut self, start: i64, batches: &[StateBatch]) {
        self.update(-1..start, &mut |it, _| it.state = State::Archived);
        for batch in batches {
            self.update(batch.first_offset..batch.last_offset.saturating_add(1), &mut |it, _| {
                it.count = it.count.max(batch.delivery_count);
                match batch.delivery_state {
                    ACKNOWLEDGED => it.state = State::Acknowledged,
                    ARCHIVED => it.state = State::Archived,
                    _ => {}
                }
            });
        }
    }

    /// Makes the offsets from `end` on new again.
    pub(super) fn truncate(&mut self, end: i64) {
        self.0.retain(|first, _| *first < end);
        self.0.insert(end, Delivery::default());
    }

    /// What is stored of it. A delivery in progress does not count yet.
    pub(super) fn state(&self, state_epoch: i32, leader_epoch: i32) -> ShareState {
        let (mut batches, mut complete) = (Vec::new(), 0);
        for (run, it) in self.runs(ALL) {
            let (delivery_state, delivery_count) = match it.state {
                State::Available => (AVAILABLE, it.count),
                State::Acquired(..) => (AVAILABLE, it.count - 1),
                State::Acknowledged => (ACKNOWLEDGED, it.count),
                State::Archived => (ARCHIVED, it.count),
            };
            complete += if it.is_finished() { run.end - run.start } else { 0 };
            if it.is_finished() || delivery_count > 0 {
                let (first_offset, last_offset) = (run.start, run.end - 1);
                batches.push(StateBatch {
                    first_offset,
                    last_offset,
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
