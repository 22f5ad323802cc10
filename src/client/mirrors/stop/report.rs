//! What a stop leaves behind, or would. A loss is exact only if the source has just reported where
//! the partition ends, is not being written to, and the partition was MIRRORING until the stop.

use std::collections::{BTreeMap, BTreeSet};

use mirror::MirroringState;
use serde_json::{Value, json};

use super::removals::Removals;
use super::source::{Observation, ends};
use crate::mirrors::admin::Description;
use crate::mirrors::count::Count;
use crate::mirrors::problems::{self, some_of};
use crate::mirrors::rows::PartitionRow;
use crate::mirrors::timestamp::utc;
use crate::mirrors::{gaps, min_isr, syncs};
use crate::text::plural;

/// The summary of a stop or its dry run.
pub struct Report {
    description: Description,
    source: Observation,
    removals: Removals,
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
    fn records(&self) -> Count {
        [self.uncopied, self.aborted].into_iter().sum()
    }

    /// The first offset that may stand for one record at the source, and for another one here.
    fn rewind_offset(&self) -> Option<i64> {
        let end = if self.row.state.is_empty() { 0 } else { copied_end(&self.row)? };
        (self.uncopied != Count::Exact(0)).then_some(end.max(self.row.log_start_offset))
    }
}

impl Report {
    /// `description` has only the topics of the stop.
    pub(super) fn new(
        description: Description,
        source: Observation,
        removals: Removals,
    ) -> Report {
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

    /// Whether the source has just reported records that are not here.
    pub fn source_has_more(&self) -> bool {
        self.losses.iter().any(|loss| loss.is_fresh && loss.uncopied.minimum() > 0)
    }

    /// A header, and a row per partition with the end of its copy.
    pub fn table(&self) -> Vec<[String; 5]> {
        let or_none = |number: i64| if number < 0 { "-".to_owned() } else { number.to_string() };
        let cells = |loss @ Loss { row, .. }: &Loss| {
            [
                row.topic.clone(),
                row.partition.to_string(),
                copied_end(row).map_or_else(|| "?".to_owned(), |end| or_none(end - 1)),
                or_none(row.last_mirror_epoch.into()),
                loss.records().to_string(),
            ]
        };
        let header = ["TOPIC", "PARTITION", "LAST-MIRRORED-OFFSET", "EPOCH", "RECORDS-LOST"];
        [header.map(str::to_owned)].into_iter().chain(self.losses.iter().map(cells)).collect()
    }

    /// A sentence per topic for a dry run.
    pub fn forecast(&self) -> Vec<String> {
        let lines = self.topics().map(|(topic, records, _)| {
            let records = match records {
                Count::Unknown => "an unknown number of records".to_owned(),
                Count::Exact(_) | Count::AtLeast(_) => plural(records, "record"),
            };
            format!(
                "Topic {topic} would become writable; {records} of the source would be missing."
            )
        });
        lines.collect()
    }

    /// How current the figures are, the aborted transactions, and where consumers resume.
    pub fn details(&self) -> Vec<String> {
        let mut lines = Vec::new();
        let status = &self.source.status;
        if status.heard_ms >= 0 {
            lines.push(format!("The source is alive: it answered at {}.", utc(status.heard_ms)));
        }
        if let Some(error) = status.errors.first() {
            lines.push(format!("The source could not be checked: {error}"));
        }
        if self.source.is_unconfirmed {
            lines.push("It did not answer again in time, and may still be written to.".to_owned());
        }
        let stale = self.losses.iter().filter(|loss| !loss.is_fresh).map(|loss| &loss.row);
        let stale: Vec<&PartitionRow> = stale.collect();
        if !stale.is_empty() {
            lines.push(format!(
                "For {}, the source was last heard {}. Later records there are not counted.",
                problems::places_of(&stale),
                problems::last_heard(&stale)
            ));
        }
        lines.extend(self.uncompared_line());
        lines.extend(self.forwarding_line());
        for (topic, _, losses) in self.topics() {
            let truncated: i64 = losses.iter().map(|loss| loss.row.records_truncated).sum();
            if truncated > 0 {
                lines.push(format!(
                    "Topic {topic}: at some earlier time, mirroring truncated {} here to agree \
                     with the source. A stop truncates nothing.",
                    plural(truncated, "record")
                ));
            }
            lines.extend(self.aborted_line(topic, losses));
        }
        lines.extend(syncs::offset_copies(&self.description.rows));
        lines.extend(self.rewind_line());
        lines
    }

    fn uncompared_line(&self) -> Option<String> {
        let rows = self.description.rows.iter().filter(|row| past_copy(row, &self.source) > 0);
        let rows: Vec<&PartitionRow> = rows.collect();
        let offsets: i64 = rows.iter().map(|row| past_copy(row, &self.source)).sum();
        (offsets > 0).then(|| {
            format!(
                "The stop came before {} had been compared with the source. This cluster has {} \
                 past the copy there. Unless they were pushed or mirrored back to the source, up \
                 to that many more records are lost.",
                problems::places_of(&rows),
                plural(offsets, "offset")
            )
        })
    }

    fn forwarding_line(&self) -> Option<String> {
        self.description.rows.first()?.protection.as_ref()?.forwarding.as_ref()?;
        let text = "Every forwarded write that was acknowledged with acks=all is here. Only \
                    others can be missing, such as direct writes to the source.";
        self.losses.iter().any(|it| it.uncopied != Count::Exact(0)).then(|| text.to_owned())
    }

    fn rewind_line(&self) -> Option<String> {
        let rewinds = self.losses.iter().filter_map(|loss @ Loss { row, .. }| {
            Some(format!("{}-{} to {}", row.topic, row.partition, loss.rewind_offset()?))
        });
        let rewinds: Vec<String> = rewinds.collect();
        (!rewinds.is_empty()).then(|| {
            format!(
                "New records get the offsets of any lost ones, so applications that store their \
                 own offsets, such as Spark, may skip them. If they had read further at the \
                 source, rewind {} before they read here (rewindOffset in --json).",
                some_of(&Vec::from_iter(rewinds.iter().map(String::as_str)))
            )
        })
    }

    fn aborted_line(&self, topic: &str, losses: &[Loss]) -> Option<String> {
        let mut ids = BTreeSet::new();
        for Loss { row, .. } in losses {
            ids.extend(self.removals.producers(row).chain(aborted_producers(row).iter().copied()));
        }
        let ids = ids.iter().map(i64::to_string).reduce(|all, id| format!("{all}, {id}"))?;
        let is_over = losses[0].row.is(MirroringState::Stopped);
        let aborted = if is_over { "aborted" } else { "the stop would abort" };
        let records: Count = losses.iter().map(|loss| loss.aborted).sum();
        Some(format!(
            "Topic {topic}: {aborted} the open transactions of producer ids {ids}, with {}. \
             These count as lost, because the source may have committed them.",
            plural(records, "record")
        ))
    }

    /// A line for each topic that has records past its retention.
    fn expiry_warnings(&self) -> impl Iterator<Item = String> {
        self.topics().filter_map(|(topic, _, losses)| {
            let here = losses.iter().filter(|loss| !loss.row.state.is_empty());
            let records: Count = here.map(|loss| self.removals.expired(&loss.row)).sum();
            let is_over = losses[0].row.is(MirroringState::Stopped);
            let when = match is_over {
                true => "at once",
                false => "first: at the source, or here once the mirror excludes the setting",
            };
            (records.minimum() > 0).then(|| {
                format!(
                    "retention applies to topic {topic} from the stop on, and deletes {}. To \
                     keep them, raise retention.ms or retention.bytes {when}.",
                    plural(records, "old record")
                )
            })
        })
    }

    /// A warning for each stopped topic that is known to lack records.
    pub fn loss_warnings(&self) -> Vec<String> {
        let warnings = self.topics().filter_map(|(topic, records, losses)| {
            let is_first_copy = losses
                .iter()
                .any(|loss| loss.uncopied != Count::Exact(0) && loss.row.copy_incomplete);
            let is_empty = losses.iter().all(|loss| copied_end(&loss.row) == Some(0));
            let early = "was stopped before its first copy was complete";
            let lacks = format!("lacks {} of the source", plural(records, "record"));
            match (is_first_copy, records.minimum()) {
                (false, 0) if is_empty && records == Count::Unknown => Some(format!(
                    "Warning: topic {topic} is empty here, and it is not known whether the source \
                     had records."
                )),
                (false, 0) => None,
                (false, _) => Some(format!("Warning: topic {topic} {lacks}.")),
                (true, 0) => Some(format!("Warning: topic {topic} {early}.")),
                (true, _) => Some(format!("Warning: topic {topic} {early}, and {lacks}.")),
            }
        });
        warnings.collect()
    }

    /// Everything else that the operator may have to act on.
    pub fn warnings(&self) -> Vec<String> {
        // Forwarded writes make the source grow too. A dry run's check names the direct ones.
        let forwarding = self.description.rows.iter().filter(|row| row.forwarding.is_some());
        let forwarding = BTreeSet::from_iter(forwarding.map(|row| row.topic.clone()));
        let growing =
            Vec::from_iter(self.source.growing.difference(&forwarding).map(String::as_str));
        let mut lines = Vec::new();
        if !growing.is_empty() {
            lines.push(format!(
                "the source is still being written to: {}. Move its producers here: nothing is \
                 copied after a stop.",
                some_of(&growing)
            ));
        }
        lines.extend(min_isr::problem(&self.source.status.partitions));
        lines.extend(self.expiry_warnings().chain(self.removals.warnings()));
        let unmirrored = self.unmirrored();
        if !unmirrored.is_empty() {
            let names = unmirrored.join(", ");
            lines.push(format!("topics at the source match, but are not mirrored: {names}"));
        }
        let rows = self.losses.iter().map(|loss| &loss.row);
        let absent: Vec<&PartitionRow> = rows.filter(|row| row.state.is_empty()).collect();
        if !absent.is_empty() {
            let places = problems::places_of(&absent);
            lines.push(format!("partitions exist only at the source: {places}"));
        }
        lines.extend(gaps::lines(&self.description.rows));
        let short = self.starting_later();
        if !short.is_empty() {
            lines.push(format!(
                "the source still has older records that were deleted here or never copied, and \
                 are not counted as lost: {}. Only a new copy, after deleting the topic here, \
                 brings them back.",
                problems::places_of(&short)
            ));
        }
        let failed = self.description.rows.iter().filter(|row| row.is(MirroringState::Failed));
        lines.extend(problems::lines(&failed.cloned().collect::<Vec<_>>(), &BTreeMap::new()));
        lines.extend(problems::of_topics(&self.description.rows));
        // Without the source every step fails, and one line says enough.
        let is_alive = self.source.status.heard_ms >= 0;
        for sync in self.description.syncs.values().flatten() {
            if let Some(error) = &sync.last_error
                && (is_alive && ["ACLs", "quotas", "settings"].contains(&sync.name.as_str())
                    || sync.name == syncs::GROUP_OFFSETS)
            {
                lines.push(format!("the last sync of {}: {error}", sync.name));
            }
        }
        let lines = lines.iter().map(|line| format!("Warning: {line}"));
        lines.chain(problems::of_stopped(&self.description.rows)).collect()
    }

    /// The same for scripts. Offsets and times are negative if there are none.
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
    fn starting_later(&self) -> Vec<&PartitionRow> {
        let partitions = self.source.status.partitions.iter();
        let starts: BTreeMap<(&str, i32), i64> = partitions
            .map(|it| ((it.topic_name.as_str(), it.partition_index), it.log_start_offset))
            .collect();
        let rows = self.description.rows.iter().filter(|row| {
            let start = starts.get(&(row.topic.as_str(), row.partition));
            start.is_some_and(|start| (0..row.log_start_offset).contains(start))
        });
        rows.collect()
    }

    fn unmirrored(&self) -> Vec<&str> {
        self.source.status.unmirrored_topics.iter().map(|it| it.topic_name.as_str()).collect()
    }

    /// Each topic with its total loss and its partitions.
    pub fn topics(&self) -> impl Iterator<Item = (&str, Count, &[Loss])> {
        self.losses.chunk_by(|a, b| a.row.topic == b.row.topic).map(|losses| {
            (losses[0].row.topic.as_str(), losses.iter().map(Loss::records).sum(), losses)
        })
    }
}

/// The producers whose transactions the stop has aborted. Before it, a row has an earlier stop's.
fn aborted_producers(row: &PartitionRow) -> &[i64] {
    if row.is(MirroringState::Stopped) { &row.aborted_producers } else { &[] }
}

/// How many offsets a log had past its copy when the stop began. The source may have them too.
fn past_copy(row: &PartitionRow, source: &Observation) -> i64 {
    let log_end = source.uncompared_ends.get(&(row.topic.clone(), row.partition));
    log_end.zip(copied_end(row)).map_or(0, |(log_end, copied)| (log_end - copied).max(0))
}

/// The first offset that was not copied; `None` if the log is not known to be a copy.
fn copied_end(row: &PartitionRow) -> Option<i64> {
    if row.is(MirroringState::Stopped) {
        let was_never_compared = row.source_offset < 0 && row.lag == 0;
        // Brokers other than Heliograph's report only the epoch.
        let is_unreported = row.last_mirrored_offset < 0 && row.last_mirror_epoch >= 0;
        return (!was_never_compared && !is_unreported).then_some(row.last_mirrored_offset + 1);
    }
    (row.source_offset >= 0 && row.destination_offset >= 0).then_some(row.destination_offset)
}

#[cfg(test)]
mod tests;
