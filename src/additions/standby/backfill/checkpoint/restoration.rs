//! The checkpoint of a log that has nothing in common with the source's. No I/O.
//!
//! Such logs diverge at offset 0. Once the padding is deleted, the source looks like one that has
//! written and deleted records of its own, so all other rules apply unchanged.

use std::collections::BTreeMap;

use protocol::ids::TopicId;
use serde::{Deserialize, Serialize};

use super::Checkpoint;
use super::rewind::Fingerprint;
use crate::backfill::offsets::StandbyOffset;

/// New values for a topic, by key. `None` stands for the brokers' default.
pub type SettingChanges = BTreeMap<String, Option<String>>;

/// Tells a topic of the source from an earlier or later one with the same name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceIdentity {
    pub cluster_id: String,
    pub topic_id: TopicId,
}

impl SourceIdentity {
    /// Sources before Kafka 2.8 have no topic ids, and get them in an upgrade.
    pub fn may_be(&self, other: &SourceIdentity) -> bool {
        let lacks_id = self.topic_id.is_zero() || other.topic_id.is_zero();
        self.cluster_id == other.cluster_id && (lacks_id || self.topic_id == other.topic_id)
    }
}

impl Checkpoint {
    /// Makes the checkpoint restore the whole log, beginning with the record at `log_start`.
    pub fn restore_from(&mut self, log_start: StandbyOffset) {
        debug_assert!(
            self.start == StandbyOffset::ZERO && self.records == 0,
            "nothing was backfilled"
        );
        self.restored_from = Some(log_start);
        self.next = log_start;
    }

    /// Whether it restores a whole log, and nothing but padding can have been sent so far.
    pub fn has_sent_only_padding(&self) -> bool {
        self.restored_from.is_some()
            && self.records == 0
            && self.source_end == self.origin
            && !self.may_be_writing()
    }

    /// Notes that the source's log is empty, and begins where the pending padding was to end.
    pub fn finish_padding(&mut self) {
        let Some(end) = self.pending_padding.take() else { return };
        self.origin = end;
        self.after_last = end;
        self.source_end = end;
        self.last_seen = Fingerprint::new(end, None);
        self.baseline = Some(self.last_seen);
        self.is_staging_stale = true;
    }
}

#[cfg(test)]
mod tests {
    use super::super::Fillers;
    use super::super::rewind::IntactRecords;
    use super::*;
    use crate::backfill::offsets::{source, standby};

    const BILLION: i64 = 1_000_000_000;

    fn with_two_records() -> Checkpoint {
        let mut checkpoint = Checkpoint {
            pending_padding: Some(source(BILLION)),
            ..Checkpoint::new(standby(0), source(0))
        };
        checkpoint.restore_from(standby(BILLION));
        checkpoint.finish_padding();
        assert!(checkpoint.has_sent_only_padding() && checkpoint.has_equal_offsets());
        checkpoint.announce([BILLION, BILLION + 1].map(standby));
        checkpoint.advance(2, source(BILLION), source(BILLION + 2));
        checkpoint
    }

    #[test]
    fn padded_log_keeps_its_positions_and_its_allowance_of_fillers() {
        let mut checkpoint = with_two_records();
        let translated = [7, BILLION + 1, BILLION + 2].map(|at| checkpoint.translate(standby(at)));
        assert_eq!(translated, [BILLION, BILLION + 1, BILLION + 2].map(source).map(Some));
        assert_eq!(checkpoint.fillers_before(standby(BILLION + 5), Fillers::Limited), 3);
    }

    #[test]
    fn loss_of_all_restored_records_rewinds_to_the_end_of_the_padding() {
        let mut checkpoint = with_two_records();
        checkpoint
            .rewind_records(IntactRecords { count: 0, source_end: source(BILLION) }, standby(0));
        checkpoint.rewind_source_end();
        assert_eq!((checkpoint.next.get(), checkpoint.source_end.get()), (BILLION, BILLION));
    }
}
