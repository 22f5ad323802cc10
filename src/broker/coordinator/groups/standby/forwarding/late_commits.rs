//! Remembers a group's commits that the source has not answered. Kafka cannot fence them, so one
//! can take effect after a later reset, and would make the group skip records.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use protocol::ids::TopicIdPartition;

use super::INTERVALS_REMEMBERED;
use crate::standby::offset_call::Positions;

/// The most offsets that are remembered for one group.
const OFFSETS_MAX: usize = 4_096;

type Key = (TopicIdPartition, i64);

#[derive(Debug, Default)]
pub(super) struct LateCommits(BTreeMap<Key, LateCommit>);

#[derive(Debug, Default)]
struct LateCommit {
    /// Whether the source has accepted a lower offset since.
    is_revoked: bool,
    age_intervals: u32,
}

impl LateCommits {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn on_unanswered(&mut self, positions: &Positions) {
        for (id, position) in positions.iter().take(OFFSETS_MAX.saturating_sub(self.0.len())) {
            self.0.insert((*id, position.offset), LateCommit::default());
        }
    }

    pub(super) fn on_accepted(&mut self, positions: &Positions) {
        for (id, accepted) in positions {
            for ((_, offset), late) in self.0.range_mut(keys_of(*id)) {
                late.is_revoked = *offset > accepted.offset;
            }
        }
    }

    pub(super) fn on_interval(&mut self) {
        self.0.retain(|_, late| {
            late.age_intervals += 1;
            late.age_intervals <= INTERVALS_REMEMBERED
        });
    }

    /// The offsets that must not count if they appear at the source.
    pub(super) fn revoked(&self, id: TopicIdPartition) -> impl Iterator<Item = i64> {
        self.0.range(keys_of(id)).filter(|(_, late)| late.is_revoked).map(|(key, _)| key.1)
    }
}

fn keys_of(id: TopicIdPartition) -> RangeInclusive<Key> {
    (id, i64::MIN)..=(id, i64::MAX)
}
