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
use crate::mirrors::{min_isr, syncs};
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
        lines.extend(self.forwarding_line());
        for (topic, _, losses) in self.topics() {
            let truncated: i64 = losses.iter().map(|loss| loss.row.records_truncated).sum();
            if truncated > 0 {
                lines.push(format!(
                    "Topic {topic}: mirroring has truncated {} here to agree with the source.",
                    plural(truncated, "record")
                ));
            }
            lines.extend(self.aborted_line(topic, losses));
        }
        lines.extend(syncs::offset_copies(&self.description.rows));
        lines.extend(self.rewind_line());
        lines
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
            json!({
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
            })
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
mod tests {
    use crate::mirrors::rows::row;
    use protocol::messages::describe_mirrors_response::{
        AbortedMirrorTransaction, PartitionRemoval, SourcePartitionStatus, SourceStatus,
        StopRemovals, TornTransaction,
    };

    use super::*;
    use crate::mirrors::stop::source::mirroring;

    fn stopped(lag: i64) -> PartitionRow {
        PartitionRow {
            state: "STOPPED".to_owned(),
            last_mirrored_offset: 99 - lag,
            source_heard_ms: 1_798_059_845_000,
            ..row("a", 0, lag)
        }
    }

    fn source(ends: &[i64]) -> Observation {
        let partitions =
            ends.iter().zip(0..).map(|(end, partition_index)| SourcePartitionStatus {
                topic_name: "a".to_owned(),
                partition_index,
                high_watermark: *end,
                last_stable_offset: *end,
                log_start_offset: 0,
                ..SourcePartitionStatus::default()
            });
        let status =
            SourceStatus { heard_ms: 0, partitions: partitions.collect(), ..Default::default() };
        Observation { status, compared: mirroring(&[row("a", 0, 0)]), ..Observation::default() }
    }

    /// The topic's loss, and all sentences.
    fn report(row: PartitionRow, source: &Observation) -> (String, String) {
        report_with(row, source, counted(PartitionRemoval::default()))
    }

    fn counted(partition: PartitionRemoval) -> StopRemovals {
        let partitions = vec![PartitionRemoval { topic_name: "a".to_owned(), ..partition }];
        StopRemovals { partitions, ..StopRemovals::default() }
    }

    fn report_with(
        row: PartitionRow,
        source: &Observation,
        found: StopRemovals,
    ) -> (String, String) {
        let removals = Removals::from(found);
        let description = Description { rows: vec![row], ..Description::default() };
        let report = Report::new(description, source.clone(), removals);
        let lost = report.topics().next().unwrap().1.to_string();
        (lost, [report.details(), report.loss_warnings(), report.warnings()].concat().join("\n"))
    }

    #[test]
    fn loss_without_the_source_is_a_timestamped_lower_bound() {
        let (lost, text) = report(stopped(0), &Observation::default());
        assert_eq!(lost, "at least 0");
        assert!(text.contains("last heard at 2026-12-23T21:04:05Z"), "{text}");
        assert_eq!(report(stopped(7), &source(&[-1])).0, "at least 7");
    }

    #[test]
    fn loss_is_exact_only_with_a_fresh_and_stable_source_end_offset() {
        assert_eq!(report(stopped(0), &source(&[600])).0, "500");
        let growing = Observation { growing: ["a".to_owned()].into(), ..source(&[600]) };
        assert_eq!(report(stopped(0), &growing).0, "at least 500");
        let unconfirmed = Observation { is_unconfirmed: true, ..source(&[600]) };
        assert_eq!(report(stopped(0), &unconfirmed).0, "at least 500");
        assert_eq!(report(stopped(0), &source(&[40])).0, "?", "the source has lost records");
    }

    #[test]
    fn loss_is_a_lower_bound_unless_the_partition_was_mirroring() {
        for state in ["PAUSED", "FAILED"] {
            let before = [PartitionRow { state: state.to_owned(), ..row("a", 0, 0) }];
            let seen = Observation { compared: mirroring(&before), ..source(&[100]) };
            assert_eq!(report(before[0].clone(), &seen).0, "at least 0");
            assert_eq!(report(stopped(0), &seen).0, "at least 0");
        }
    }

    #[test]
    fn offset_to_rewind_to_is_given_unless_everything_was_copied() {
        let rewind = |row, source| {
            let description = Description { rows: vec![row], ..Description::default() };
            let report = Report::new(description, source, StopRemovals::default().into());
            let offset = report.json()["partitions"][0]["rewindOffset"].as_i64().unwrap();
            let text = report.details().concat();
            assert_eq!(text.contains(&format!("rewind a-0 to {offset} ")), offset >= 0, "{text}");
            assert_eq!(text.contains("rewind"), offset >= 0, "{text}");
            offset
        };
        assert_eq!(rewind(stopped(0), source(&[100])), -1);
        assert_eq!(rewind(stopped(7), source(&[100])), 93);
        assert_eq!(rewind(stopped(0), Observation::default()), 100);
        let empty = PartitionRow { last_mirror_epoch: -1, log_start_offset: 80, ..stopped(100) };
        assert_eq!(rewind(empty, source(&[100])), 80);
        assert!(report(stopped(0), &source(&[100, 8])).1.contains("rewind a-1 to 0 "));
    }

    #[test]
    fn partitions_that_only_the_source_has_count_as_lost() {
        let (lost, text) = report(stopped(0), &source(&[100, 8]));
        assert_eq!(lost, "8");
        assert!(text.contains("only at the source: a 1"), "{text}");
    }

    #[test]
    fn incomplete_first_copy_is_a_warning_but_a_local_log_is_not() {
        let unfetched =
            PartitionRow { source_offset: -1, lag: -1, last_mirror_epoch: -1, ..stopped(100) };
        let (lost, text) = report(unfetched.clone(), &Observation::default());
        assert!(lost == "?" && text.contains("is empty here"), "{text}");
        let (_, text) =
            report(PartitionRow { copy_incomplete: true, ..stopped(7) }, &source(&[100]));
        assert!(text.contains("before its first copy was complete"), "{text}");
        let (lost, text) = report(PartitionRow { lag: 0, ..unfetched }, &source(&[100]));
        assert!(lost == "?" && !text.contains("Warning"), "{text}");
    }

    #[test]
    fn loss_after_a_permanent_failure_is_a_lower_bound_with_the_reason() {
        for state in ["FAILED", "STOPPED"] {
            let reason = Some("the logs differ".to_owned());
            let row = PartitionRow { state: state.to_owned(), attempt: -1, reason, ..stopped(0) };
            let (lost, text) = report(row, &source(&[100]));
            assert!(lost == "at least 0" && text.contains("the logs differ"), "{lost}: {text}");
        }
    }

    #[test]
    fn truncated_and_deleted_records_are_named() {
        let row = PartitionRow { records_truncated: 50, log_start_offset: 80, ..stopped(0) };
        let (_, text) = report(row, &source(&[100]));
        assert!(text.contains("truncated 50 records"), "{text}");
        assert!(text.contains("older records that were deleted here"), "{text}");
        let (_, text) = report(stopped(0), &source(&[100]));
        assert!(!text.contains("truncated") && !text.contains("older"), "{text}");
    }

    #[test]
    fn aborted_records_count_as_lost_and_are_exact_only_if_all_were_found() {
        let lost = |recorded: &[i64], is_minimum| {
            let (producer_id, records) = (7, 1_000);
            let aborted_transactions = vec![AbortedMirrorTransaction {
                producer_id,
                records,
                is_minimum,
                ..Default::default()
            }];
            let found = counted(PartitionRemoval { aborted_transactions, ..Default::default() });
            let row = PartitionRow { aborted_producers: recorded.to_vec(), ..stopped(0) };
            report_with(row, &source(&[101]), found).0
        };
        assert_eq!(lost(&[7], false), "1001");
        assert_eq!(lost(&[7], true), "at least 1001");
        assert_eq!(lost(&[7, 8], false), "at least 1001");
        let failed = StopRemovals { errors: vec!["no leader".to_owned()], ..Default::default() };
        let (lost, text) = report_with(stopped(0), &source(&[101]), failed);
        assert!(lost == "at least 1" && text.contains("summary: no leader"), "{lost}: {text}");
    }

    #[test]
    fn expired_records_and_torn_transactions_are_warnings() {
        let torn = |producer_id, is_certain, committed_in: &str| TornTransaction {
            producer_id,
            is_certain,
            committed_in: committed_in.to_owned(),
            aborted_in: vec!["a-0".to_owned()],
        };
        let found = StopRemovals {
            torn_transactions: vec![
                torn(7, true, "b-1"),
                torn(8, false, "a-1"),
                torn(7, true, "a-1"),
            ],
            ..counted(PartitionRemoval { records_expired: 40, ..Default::default() })
        };
        let (lost, text) = report_with(stopped(0), &source(&[100]), found);
        assert_eq!(lost, "0");
        for expected in [
            "deletes 40 old records",
            "id 7 is torn by the stop: committed in a-1, b-1, and aborted in a-0.",
            "id 8 may be torn",
        ] {
            assert!(text.contains(expected), "{text}");
        }
    }

    #[test]
    fn growth_of_the_source_is_no_warning_while_writes_are_forwarded() {
        let growing = Observation { growing: ["a".to_owned()].into(), ..source(&[600]) };
        let mut row = row("a", 0, 0);
        assert!(report(row.clone(), &growing).1.contains("Move its producers"));
        row.forwarding.get_or_insert_default().is_enabled = true;
        assert!(!report(row, &growing).1.contains("Move its producers"));
    }

    #[test]
    fn aborted_producers_are_named() {
        let row = PartitionRow { aborted_producers: vec![4002, 4001], ..stopped(0) };
        assert!(report(row, &source(&[100])).1.contains("producer ids 4001, 4002"));
    }
}
