//! A round of offsets, as it is kept from one copy to the next. `rounds.rs` reads and releases it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use mirror::watermarks::Watermarks;
use mirror::watermarks::transaction_wait::TransactionWait;
use parking_lot::Mutex;
use protocol::ids::{TimestampMs, TopicIdPartition};
use tokio::time::Instant;

use crate::mirrors::locate::histories::SourceHistories;
use crate::mirrors::offsets::groups::{GroupOffsets, SourceGroups};

/// The rounds that a mirror's coordinator remembers.
#[derive(Debug, Default)]
pub(in crate::mirrors) struct Rounds {
    /// The offsets that wait for their records.
    pub pending: Mutex<Option<OffsetRound>>,
    /// The latest round, if its records had all been copied.
    pub released: Mutex<Option<OffsetRound>>,
    pub transaction_wait: Mutex<TransactionWait>,
}

impl Rounds {
    pub fn forget(&self) {
        *self.pending.lock() = None;
        *self.released.lock() = None;
        *self.transaction_wait.lock() = TransactionWait::default();
    }

    /// How long a copy of offsets that `took` this long would have taken with a new round.
    pub fn full_copy_duration(&self, took: Duration) -> Duration {
        self.released.lock().as_ref().map_or(took, |round| round.full_duration(took))
    }
}

/// What a round has found out about the paused partitions.
#[derive(Debug, Clone, Default)]
pub(in crate::mirrors) struct ComparedPauses {
    /// Those whose records the source has not lost.
    pub intact: BTreeSet<TopicIdPartition>,
    /// The intact ones that have reached their watermarks, and have no open transaction.
    pub complete: BTreeSet<TopicIdPartition>,
}

/// The offsets of the source's groups, and the watermarks that the mirror's logs must reach first.
#[derive(Debug, Clone)]
pub(in crate::mirrors) struct OffsetRound {
    /// The wall time before the offsets were read.
    pub began_at: TimestampMs,
    pub offsets: Arc<GroupOffsets>,
    /// Whether all groups could be read.
    pub is_complete: bool,
    /// The ends of the partitions of `mirror.offset.topics`.
    pub offset_topic_ends: Watermarks,
    pub watermarks: Watermarks,
    /// The histories in which the offsets and the watermarks are positions.
    pub histories: SourceHistories,
    pub pauses: ComparedPauses,
    /// The number of the last truncation of each partition here, before the offsets were read.
    pub truncations: BTreeMap<TopicIdPartition, i32>,
    pub repeatable_until: Instant,
    /// Whether its watermarks are those of an earlier round with the same offsets.
    pub is_repeat: bool,
    /// How long it took to read the watermarks.
    pub query_time: Duration,
}

impl OffsetRound {
    /// How long a copy of offsets that `took` this long would have taken with new watermarks. A
    /// repeat is meant to relieve the source, and not to change how often offsets are copied.
    fn full_duration(&self, took: Duration) -> Duration {
        // One slow query must not delay all later copies.
        if self.is_repeat { took + self.query_time.min(took) } else { took }
    }

    /// Lowers each offset that is above its `newer` value, and removes those that the source no
    /// longer has. A group that was reset or lost there must not get its old offset here.
    pub fn lower_to(&mut self, newer: &SourceGroups) {
        for (group, offsets) in Arc::make_mut(&mut self.offsets) {
            offsets.retain(|id, pending| {
                let latest = newer.offsets.get(group).and_then(|offsets| offsets.get(id));
                if let Some(latest) = latest.filter(|latest| latest.offset < pending.offset) {
                    pending.clone_from(latest);
                }
                latest.is_some() || !newer.errors.is_empty()
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeat_counts_as_no_longer_than_a_full_round() {
        let duration_ms = |is_repeat, query_ms| {
            let round = OffsetRound {
                began_at: TimestampMs::NONE,
                offsets: Arc::default(),
                is_complete: true,
                offset_topic_ends: Watermarks::default(),
                watermarks: Watermarks::default(),
                histories: SourceHistories::now(),
                pauses: ComparedPauses::default(),
                truncations: BTreeMap::new(),
                repeatable_until: Instant::now(),
                is_repeat,
                query_time: Duration::from_millis(query_ms),
            };
            round.full_duration(Duration::from_millis(300)).as_millis()
        };
        assert_eq!(duration_ms(false, 10), 300);
        assert_eq!(duration_ms(true, 10), 310);
        assert_eq!(duration_ms(true, 9_000), 600);
    }
}
