//! Decides whether a mirror that forwards writes would lose acknowledged records if its source
//! were destroyed. Only the records of *direct writers* are at risk: those are producers that
//! bypass this cluster and write to the source.

use std::collections::{BTreeMap, BTreeSet};

use protocol::messages::describe_mirror_details_response::{
    DescribedMirrorPartition, DirectProducer,
};
use serde::{Deserialize, Serialize};

use crate::problem::Item;

/// How long a producer counts as a direct writer after its last write.
pub(crate) const RECENT_MS: i64 = 600_000;

/// A direct write is noticed only when it is copied, so a copy this far behind may hide some.
pub(crate) const BEHIND_MAX_MS: i64 = 5_000;

/// How many direct writers are listed. The rest are only counted.
const WRITERS_MAX: usize = 20;

/// The combined reports of the leaders of a mirror that forwards writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Forwarding {
    /// Whether the mirror is protected and current, and no recent direct writer is known.
    pub zero_recovery_point: bool,
    /// How long all leaders have been watching for direct writers, up to ten minutes.
    pub observed_ms: i64,
    /// The most recent direct writers. `direct_writer_count` also counts the others.
    pub direct_writers: Vec<DirectWriter>,
    pub direct_writer_count: usize,
    /// The number of records from all direct writers.
    pub direct_records: i64,
    /// The topics that they have written to.
    pub direct_topics: Vec<String>,
}

/// A producer that has recently written to the source directly.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DirectWriter {
    /// -1 for all producers that are not idempotent.
    pub producer_id: i64,
    pub records: i64,
    /// The time since its last record was copied.
    pub age_ms: i64,
}

impl Forwarding {
    /// Whether some leader has been watching too briefly to know all recent direct writers.
    #[must_use]
    pub fn is_partial(&self) -> bool {
        self.observed_ms < RECENT_MS
    }

    /// Combines the observations of the partitions in `rows`, each with its topic's name. None of
    /// them may be stopped.
    #[must_use]
    pub fn of(rows: &[(&str, &DescribedMirrorPartition)], is_protected: bool) -> Forwarding {
        let mut writers = BTreeMap::new();
        for producer in rows.iter().flat_map(|(_, row)| direct_producers(row)) {
            let producer_id = producer.producer_id;
            let age_ms = producer.age_ms;
            let new_writer = DirectWriter { producer_id, records: 0, age_ms };
            let writer = writers.entry(producer_id).or_insert(new_writer);
            writer.records = writer.records.saturating_add(producer.records);
            writer.age_ms = writer.age_ms.min(age_ms);
        }
        let mut writers: Vec<_> =
            writers.into_values().filter(|writer| writer.age_ms < RECENT_MS).collect();
        writers.sort_by_key(|writer| writer.age_ms / 1_000);
        let is_current =
            rows.iter().all(|(_, row)| row.forwarding.is_enabled && row.lag_ms < BEHIND_MAX_MS);
        let observed_ms = rows.iter().map(|(_, row)| observed_ms(row)).min();
        let written = rows.iter().filter(|(_, row)| has_direct_writers(row));
        let topics: BTreeSet<_> = written.map(|(topic, _)| *topic).collect();
        let record_counts = writers.iter().map(|writer| writer.records);
        let direct_records = record_counts.fold(0, i64::saturating_add);
        Forwarding {
            zero_recovery_point: is_protected && is_current && writers.is_empty(),
            observed_ms: observed_ms.unwrap_or(0).min(RECENT_MS),
            direct_writer_count: writers.len(),
            direct_records,
            direct_topics: topics.into_iter().map(str::to_owned).collect(),
            direct_writers: writers.into_iter().take(WRITERS_MAX).collect(),
        }
    }
}

/// Whether a partition has recently been written to at the source.
#[must_use]
pub fn has_direct_writers(row: &DescribedMirrorPartition) -> bool {
    direct_producers(row).any(|producer| producer.age_ms < RECENT_MS)
}

/// For how long a partition's leader has been able to tell direct writes from forwarded ones.
pub(crate) fn observed_ms(row: &DescribedMirrorPartition) -> i64 {
    row.forwarding.observed_ms.saturating_sub(row.forwarding.handover_ms).max(0)
}

/// Leaves out the producers whose records an earlier leader may have forwarded.
fn direct_producers(row: &DescribedMirrorPartition) -> impl Iterator<Item = &DirectProducer> {
    row.forwarding.direct_producers.iter().filter(|producer| producer.records > 0)
}

impl DirectWriter {
    pub(crate) fn item(&self) -> Item {
        let records = self.records;
        let seconds = self.age_ms / 1_000;
        match self.producer_id {
            ..0 => Item::ProducersWithoutId { records, seconds },
            id => Item::Producer { id, records, seconds },
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::messages::describe_mirror_details_response::ForwardingStatus;

    use super::*;

    /// A partition that forwards writes. Each direct writer is given as its id and its age in ms.
    fn row(writers: &[(i64, i64)]) -> DescribedMirrorPartition {
        let seen = |&(producer_id, age_ms)| DirectProducer { producer_id, records: 2, age_ms };
        let direct_producers = writers.iter().map(seen).collect();
        let forwarding =
            ForwardingStatus { is_enabled: true, direct_producers, ..Default::default() };
        DescribedMirrorPartition { forwarding, lag_ms: 0, ..Default::default() }
    }

    #[test]
    fn recovery_point_is_zero_only_if_a_current_copy_shows_no_recent_direct_write() {
        let is_zero =
            |other| Forwarding::of(&[("a", &row(&[])), ("b", &other)], true).zero_recovery_point;
        assert!(is_zero(row(&[(7, RECENT_MS)])));
        assert!(!is_zero(row(&[(7, RECENT_MS - 1)])));
        assert!(!is_zero(DescribedMirrorPartition { lag_ms: BEHIND_MAX_MS, ..row(&[]) }));
        assert!(!is_zero(DescribedMirrorPartition::default()), "its leader does not forward yet");
        assert!(!Forwarding::of(&[("a", &row(&[]))], false).zero_recovery_point);
    }

    #[test]
    fn direct_writers_are_added_up_across_partitions_with_the_latest_first() {
        let rows = [row(&[(-1, 5_000), (7, 9_000)]), row(&[]), row(&[(7, 0)])];
        let found =
            Forwarding::of(&["a", "b", "c"].into_iter().zip(&rows).collect::<Vec<_>>(), true);
        assert_eq!(found.direct_topics, ["a", "c"]);
        let expected = [
            "producer id 7 (4 records, the last 0 s ago)",
            "producers without an id (2 records, the last 5 s ago)",
        ];
        assert_eq!(
            found
                .direct_writers
                .iter()
                .map(|writer| writer.item().to_string())
                .collect::<Vec<_>>(),
            expected
        );
        assert_eq!(found.direct_records, 6);
    }
}
