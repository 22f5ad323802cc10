//! What a stop leaves behind, or would. A loss is exact only if the source has just reported where
//! the partition ends, is not being written to, and the partition was MIRRORING until the stop.

use std::collections::{BTreeMap, BTreeSet};

use mirror::MirroringState;
use serde_json::{Value, json};

use super::removals::Removals;
use super::source::{Observation, ends};
use crate::mirrors::admin::Description;
use crate::mirrors::count::Count;
use crate::mirrors::rows::PartitionRow;

/// The summary of a stop or its dry run.
pub struct Report {
    pub description: Description,
    pub source: Observation,
    pub removals: Removals,
    /// Sorted by topic and partition; includes partitions that only the source has.
    pub losses: Vec<Loss>,
}

/// What one partition lacks.
pub struct Loss {
    pub row: PartitionRow,
    /// The offsets that were not copied.
    pub uncopied: Count,
    /// The records that were, but are aborted by the stop.
    pub aborted: Count,
    /// Whether the source has just reported its end.
    pub is_fresh: bool,
}

impl Loss {
    pub fn records(&self) -> Count {
        [self.uncopied, self.aborted].into_iter().sum()
    }

    /// The first offset that may stand for one record at the source, and for another one here.
    pub fn rewind_offset(&self) -> Option<i64> {
        let end = if self.row.state.is_empty() { 0 } else { copied_end(&self.row)? };
        (self.uncopied != Count::Exact(0)).then_some(end.max(self.row.log_start_offset))
    }
}

impl Report {
    /// `description` has only the topics of the stop.
    pub fn new(description: Description, source: Observation, removals: Removals) -> Report {
        let mut ends = ends(&source.status);
        let mut losses = Vec::new();
        for row in &description.rows {
            let end = ends.remove(&(row.topic.as_str(), row.partition)).filter(|end| *end >= 0);
            let is_growing = source.may_grow(&row.topic);
            let is_compared = source.compared.contains(&(row.topic.clone(), row.partition));
            let uncopied = match (copied_end(row), end) {
                (None, _) => Count::Unknown,
                (Some(copied), Some(end)) if is_growing => Count::AtLeast((end - copied).max(0)),
                (Some(copied), Some(end)) => {
                    Count::new(end - copied, is_compared && row.attempt >= 0)
                }
                (Some(_), None) => row.missing().map_or(Count::Unknown, Count::AtLeast),
            };
            let uncopied = match (copied_end(row), past_copy(row, &source)) {
                (Some(copied), maybe_there @ 1..) if uncopied != Count::Unknown => {
                    let source_end = end.unwrap_or(row.source_offset);
                    Count::AtLeast((source_end - copied - maybe_there).max(0))
                }
                (Some(_) | None, _) => uncopied,
            };
            let source_heard_ms = end.map_or(row.source_heard_ms, |_| source.status.heard_ms);
            let row = PartitionRow { source_heard_ms, ..row.clone() };
            let aborted = removals.aborted(&row, aborted_producers(&row));
            losses.push(Loss { row, uncopied, aborted, is_fresh: end.is_some() });
        }
        for ((topic, partition), end) in ends {
            let row = PartitionRow {
                topic: topic.to_owned(),
                partition,
                last_mirrored_offset: -1,
                last_mirror_epoch: -1,
                offsets_copied_ms: -1,
                source_heard_ms: source.status.heard_ms,
                ..PartitionRow::default()
            };
            let uncopied = Count::new(end, !source.may_grow(topic));
            losses.push(Loss { row, uncopied, aborted: Count::Exact(0), is_fresh: true });
        }
        losses.sort_by_cached_key(|loss| (loss.row.topic.clone(), loss.row.partition));
        Report { description, source, removals, losses }
    }

    /// Whether it is certain that no record is missing.
    pub fn is_complete(&self) -> bool {
        self.losses.iter().all(|loss| loss.records() == Count::Exact(0))
    }

    /// Whether the source has just reported records that are not here.
    pub fn source_has_more(&self) -> bool {
        self.losses.iter().any(|loss| loss.is_fresh && loss.uncopied.minimum() > 0)
    }

    /// The report for scripts. Offsets and times are negative if there are none.
    pub fn json(&self) -> Value {
        let partition = |loss @ Loss { row, .. }: &Loss| {
            let is_stopped = row.is(MirroringState::Stopped);
            let mut fields = json!({
                "topic": row.topic,
                "partition": row.partition,
                "lastMirroredOffset": copied_end(row).map_or(-1, |end| end - 1),
                "lastMirrorEpoch": if is_stopped { row.last_mirror_epoch } else { -1 },
                "abortedProducers": is_stopped.then_some(&row.aborted_producers),
                "recordsLost": loss.records().json(),
                "rewindOffset": loss.rewind_offset().unwrap_or(-1),
                "recordsAborted": loss.aborted.json(),
                "recordsExpired": self.removals.expired(row).json(),
                "recordsTruncated": row.records_truncated,
                "sourceHeardMs": row.source_heard_ms,
                "offsetsCopiedMs": row.offsets_copied_ms,
            });
            if let Some(gaps) = &row.gaps {
                fields["gaps"] = json!(gaps);
            }
            fields
        };
        json!({
            "partitions": self.losses.iter().map(partition).collect::<Vec<_>>(),
            "tornTransactions": self.removals.torn_json(),
            "source": {
                "answered": self.source.status.heard_ms >= 0,
                "errors": self.source.status.errors,
                "growingTopics": self.source.growing,
                "topicsWithOlderRecords":
                    BTreeSet::from_iter(self.starting_later().iter().map(|row| &row.topic)),
                "unmirroredTopics": self.unmirrored(),
            },
        })
    }

    /// The partitions whose log starts later here than at the source.
    pub fn starting_later(&self) -> Vec<&PartitionRow> {
        let partitions = self.source.status.partitions.iter();
        let starts: BTreeMap<(&str, i32), i64> = partitions
            .map(|status| {
                ((status.topic_name.as_str(), status.partition_index), status.log_start_offset)
            })
            .collect();
        let rows = self.description.rows.iter().filter(|row| {
            let start = starts.get(&(row.topic.as_str(), row.partition));
            start.is_some_and(|start| (0..row.log_start_offset).contains(start))
        });
        rows.collect()
    }

    pub fn unmirrored(&self) -> Vec<&str> {
        self.source
            .status
            .unmirrored_topics
            .iter()
            .map(|topic| topic.topic_name.as_str())
            .collect()
    }

    /// Each topic with its total loss and its partitions.
    pub fn topics(&self) -> impl Iterator<Item = (&str, Count, &[Loss])> {
        self.losses.chunk_by(|a, b| a.row.topic == b.row.topic).map(|losses| {
            (losses[0].row.topic.as_str(), losses.iter().map(Loss::records).sum(), losses)
        })
    }
}

/// The producers whose transactions the stop has aborted. Before it, a row has an earlier stop's.
pub fn aborted_producers(row: &PartitionRow) -> &[i64] {
    if row.is(MirroringState::Stopped) { &row.aborted_producers } else { &[] }
}

/// How many offsets a log had past its copy when the stop began. The source may have them too.
pub fn past_copy(row: &PartitionRow, source: &Observation) -> i64 {
    let log_end = source.uncompared_ends.get(&(row.topic.clone(), row.partition));
    log_end.zip(copied_end(row)).map_or(0, |(log_end, copied)| (log_end - copied).max(0))
}

/// The first offset that was not copied; `None` if the log is not known to be a copy.
pub fn copied_end(row: &PartitionRow) -> Option<i64> {
    if row.is(MirroringState::Stopped) {
        let was_never_compared = row.source_offset < 0 && row.lag == 0;
        // Brokers other than Heliograph's report only the epoch.
        let is_unreported = row.last_mirrored_offset < 0 && row.last_mirror_epoch >= 0;
        return (!was_never_compared && !is_unreported).then_some(row.last_mirrored_offset + 1);
    }
    (row.source_offset >= 0 && row.destination_offset >= 0).then_some(row.destination_offset)
}
