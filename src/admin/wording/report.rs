//! Describes what a stop leaves behind, or would.

use std::collections::BTreeSet;

use client::text::plural;
use mirror::MirroringState;
use mirror::problem::{Clusters, List, Problem};
use mirror::sync_step::SyncStep;
use operations::count::Count;
use operations::notice::Notice;
use operations::partitions::PartitionsByTopic;
use operations::rows::PartitionRow;
use operations::stop::removals::Removals;
use operations::stop::report::{Loss, StopSummary, aborted_producers, uncompared_offsets};
use operations::stop::source::is_timeout;

use crate::text::{partitions_of, some_of};
use crate::timestamp::utc;
use crate::{gaps, min_isr, problems, resume, standby, syncs};

/// How a report begins: what is writable, and what it lacks. Its length does not depend on the
/// number of topics.
pub fn overview(report: &StopSummary, clusters: Clusters) -> String {
    let Clusters { source, destination } = clusters;
    let writable = match report.description.rows.chunk_by(|a, b| a.topic == b.topic).count() {
        1 => format!("1 topic is writable on {destination}."),
        count => format!("{count} topics are writable on {destination}."),
    };

    let lacking = report.topics().filter(|(_, lost, _)| lost.minimum() > 0);
    let lacking: Vec<_> = lacking.map(|(topic, ..)| topic).collect();
    let loss = if !lacking.is_empty() {
        let records = plural(report.losses.iter().map(Loss::records).sum::<Count>(), "record");
        format!("It lacks {records} of {source}, in {}.{}", some_of(&lacking), uncounted(report))
    } else if report.may_reuse_offsets() {
        format!("It may lack the newest records of {source}.")
    } else if report.description.rows.iter().any(|row| row.destination.gaps.is_some()) {
        format!("It lacks records that {source} deleted before they were copied.")
    } else if report.is_complete() {
        "No record is missing.".to_owned()
    } else {
        "No record is known to be missing.".to_owned()
    };

    let stale = report.losses.iter().filter(|loss| !loss.is_fresh);
    let times = stale.map(|loss| loss.source_heard_ms);
    if report.may_reuse_offsets() && times.clone().any(|time| time.is_some()) {
        let source = clusters.fill("{Source}");
        return format!(
            "{writable} {loss} {source} last responded {}.",
            problems::last_heard(times)
        );
    }
    format!("{writable} {loss}")
}

/// A sentence on the topics whose loss may be higher than its count, or nothing.
fn uncounted(report: &StopSummary) -> String {
    let may_lack_more =
        |loss: &Loss| !matches!(loss.uncopied, Count::Exact(_)) && loss.rewind_offset().is_some();
    let topics = report.topics().filter(|(_, _, losses)| losses.iter().any(may_lack_more));
    let topics: Vec<_> = topics.map(|(topic, ..)| topic).collect();
    if topics.is_empty() {
        return String::new();
    }
    format!(" It may also lack the newest records in {}.", some_of(&topics))
}

/// A lower bound of zero would read as if nothing were lost.
fn shown(count: Count) -> Count {
    if count == Count::AtLeast(0) { Count::Unknown } else { count }
}

/// A header, and a row per partition with the end of its copy.
pub fn table(report: &StopSummary) -> Vec<[String; 5]> {
    let header = ["TOPIC", "PARTITION", "LAST-MIRRORED-OFFSET", "EPOCH", "RECORDS-LOST"];
    [header.map(str::to_owned)].into_iter().chain(report.losses.iter().map(loss_cells)).collect()
}

fn loss_cells(loss: &Loss) -> [String; 5] {
    let last_offset = match loss.copied_end() {
        None => "?".to_owned(),
        Some(0) => "-".to_owned(),
        Some(end) => (end - 1).to_string(),
    };
    let epoch = loss.row.as_ref().and_then(|row| row.stop.last_mirror_epoch);
    [
        loss.topic.clone(),
        loss.partition.to_string(),
        last_offset,
        epoch.map_or_else(|| "-".to_owned(), |epoch| epoch.to_string()),
        shown(loss.records()).to_string(),
    ]
}

/// A sentence per topic for a dry run.
pub fn forecast(report: &StopSummary) -> Vec<String> {
    let lines = report.topics().map(|(topic, records, _)| {
        let records = match shown(records) {
            Count::Unknown => "an unknown number of records".to_owned(),
            Count::Exact(_) | Count::AtLeast(_) => plural(records, "record"),
        };
        format!("Topic {topic} would become writable; {records} of the source would be missing.")
    });
    lines.collect()
}

/// How current the figures are, the aborted transactions, and where applications with their own
/// offsets resume.
pub fn details(report: &StopSummary) -> Vec<Notice> {
    let mut details = source_details(report);
    details.extend(uncompared(report));
    details.extend(standby::forwarded_writes(report));
    for (topic, _, losses) in report.topics() {
        let records: i64 = rows_of(losses).map(|row| row.destination.records_truncated).sum();
        if records > 0 {
            details.push(Notice::TruncatedEarlier { topic: topic.to_owned(), records });
        }
        details.extend(aborted_transactions(report, topic, losses));
    }
    details.extend(syncs::offset_copies(&report.description.rows));
    details.extend(resume::rewinds(report));
    details
}

/// The [`details`], except for the source's last response if the [`overview`] has all of that.
pub fn details_after_overview(report: &StopSummary) -> Vec<Notice> {
    let mut details = details(report);
    if report.may_reuse_offsets() && !report.losses.iter().any(|loss| loss.is_fresh) {
        details.retain(|detail| !matches!(detail, Notice::SourceLastHeard { .. }));
    }
    details
}

/// Whether the source has responded, and when it last did for the other partitions.
fn source_details(report: &StopSummary) -> Vec<Notice> {
    let mut details = Vec::new();
    let status = &report.source.status;
    let is_slow = report.source.is_unconfirmed;
    if status.heard_ms >= 0 {
        details.push(Notice::SourceAlive { time: utc(status.heard_ms) });
    }
    // A timeout is reported only once.
    let mut errors = status.errors.iter().map(Problem::decode);
    let error = errors.find(|error| !(is_slow && is_timeout(error)));
    details.extend(error.map(|error| Notice::SourceNotChecked { cause: error.into() }));
    if is_slow {
        details.push(Notice::SourceTooSlow);
    }
    let stale = report.losses.iter().filter(|loss| !loss.is_fresh);
    if let Some(partitions) = partitions_of_losses(stale.clone()) {
        let when = problems::last_heard(stale.map(|loss| loss.source_heard_ms)).into();
        details.push(Notice::SourceLastHeard { partitions, when });
    }
    details
}

/// The partitions that the destination has.
fn rows_of(losses: &[Loss]) -> impl Iterator<Item = &PartitionRow> {
    losses.iter().filter_map(|loss| loss.row.as_ref())
}

fn partitions_of_losses<'a>(losses: impl Iterator<Item = &'a Loss>) -> Option<PartitionsByTopic> {
    losses
        .map(|loss| (loss.topic.as_str(), loss.partition))
        .collect::<PartitionsByTopic>()
        .non_empty()
}

fn uncompared(report: &StopSummary) -> Option<Notice> {
    let rows =
        report.description.rows.iter().filter(|row| uncompared_offsets(row, &report.source) > 0);
    let rows: Vec<&PartitionRow> = rows.collect();
    let offsets = rows.iter().map(|row| uncompared_offsets(row, &report.source)).sum();
    let partitions = partitions_of(&rows).non_empty()?;
    Some(Notice::StoppedBeforeComparison { partitions, offsets })
}

fn aborted_transactions(report: &StopSummary, topic: &str, losses: &[Loss]) -> Option<Notice> {
    let mut ids = BTreeSet::new();
    for row in rows_of(losses) {
        ids.extend(report.removals.producers(row).chain(aborted_producers(row).iter().copied()));
    }
    let producers = List::complete(ids).non_empty()?;
    let (records, minimum) = losses.iter().map(|loss| loss.aborted).sum::<Count>().bound();
    let topic = topic.to_owned();
    let preview = !losses[0].is_stopped();
    Some(Notice::TransactionsAborted { topic, producers, records, minimum, preview })
}

/// A warning for each topic that has records past its retention.
fn expiry_warnings(report: &StopSummary) -> impl Iterator<Item = Notice> {
    report.topics().filter_map(|(topic, _, losses)| {
        let expired: Count = rows_of(losses).map(|row| report.removals.expired(row)).sum();
        let (records, minimum) = expired.bound();
        if records <= 0 {
            return None;
        }
        let topic = topic.to_owned();
        Some(if losses[0].is_stopped() {
            Notice::RecordsExpire { topic, records, minimum }
        } else {
            Notice::RecordsWouldExpire { topic, records, minimum }
        })
    })
}

/// The records that wait for their deletion at the stop, unless retention deletes them anyway. The
/// list is complete, because nothing knows these offsets after the stop.
fn kept_records(report: &StopSummary) -> Option<Notice> {
    let starts = report.description.rows.iter().filter_map(|row| {
        let log = &row.destination;
        let is_kept =
            log.delayed_deletion.as_ref()?.records > report.removals.expired(row).minimum();
        let offset = log.deleted_below().filter(|_| is_kept)?;
        Some(Notice::SourceLogStart { topic: row.topic.clone(), partition: row.partition, offset })
    });
    Some(Notice::DeletedRecordsKept { starts: List::complete(starts).non_empty()? })
}

/// A warning for each stopped topic that is known to lack records.
pub fn loss_warnings(report: &StopSummary) -> Vec<Notice> {
    let warnings = report.topics().filter_map(|(topic, lost, losses)| {
        let lacking = losses.iter().filter(|loss| loss.uncopied != Count::Exact(0));
        let early = lacking.flat_map(|loss| &loss.row).any(|row| row.destination.copy_incomplete);
        let is_empty = losses.iter().all(|loss| loss.copied_end() == Some(0));
        let topic = topic.to_owned();
        match lost.bound() {
            (0, _) if early => Some(Notice::StoppedEarly { topic }),
            (0, _) if is_empty && lost == Count::Unknown => Some(Notice::StoppedEmpty { topic }),
            (0, _) => None,
            (records, minimum) => Some(Notice::RecordsLost { topic, records, minimum, early }),
        }
    });
    warnings.collect()
}

/// Everything else that the operator may have to act on.
pub fn warnings(report: &StopSummary) -> Vec<Notice> {
    let rows = &report.description.rows;
    // Forwarded writes make the source grow too. A dry run's check names the direct ones.
    let forwarding = rows.iter().filter(|row| row.forwarding.is_some());
    let forwarding: BTreeSet<_> = forwarding.map(|row| row.topic.clone()).collect();
    let growing: Vec<_> = (&report.source.growing - &forwarding).into_iter().collect();
    let mut warnings = Vec::new();
    if !growing.is_empty() {
        warnings.push(Notice::SourceStillWritten { topics: growing });
    }
    warnings.extend(min_isr::warning(&report.source.status.partitions));
    warnings.extend(expiry_warnings(report).chain(removal_warnings(&report.removals)));
    warnings.extend(kept_records(report));
    if let Some(topics) = List::complete(owned(&report.unmirrored())).non_empty() {
        warnings.push(Notice::MatchingTopicsUnmirrored { topics });
    }
    let only_at_source = report.losses.iter().filter(|loss| loss.row.is_none());
    if let Some(partitions) = partitions_of_losses(only_at_source) {
        warnings.push(Notice::PartitionsOnlyAtSource { partitions });
    }
    warnings.extend(gaps::notices(rows));
    if let Some(partitions) = partitions_of(&report.partitions_missing_older_records()).non_empty()
    {
        warnings.push(Notice::SourceHasOlderRecords { partitions });
    }
    let failed = rows.iter().filter(|row| row.is(MirroringState::Failed));
    warnings.extend(problems::of_partitions(&failed.cloned().collect::<Vec<_>>()));
    warnings.extend(problems::of_topics(rows));
    // Without the source every step fails, and the report says already that it is silent.
    let is_alive = report.source.status.heard_ms >= 0;
    for sync in report.description.mirrors.values().flat_map(|status| &status.syncs) {
        let is = |step: SyncStep| step.name() == sync.name;
        let needs_source = is(SyncStep::Acls) || is(SyncStep::Quotas) || is(SyncStep::Settings);
        if let Some(error) = &sync.last_error
            && (is(SyncStep::Groups) || (is_alive && needs_source))
            && (is_alive || !(*error == Problem::SourceUnreachable || is_timeout(error)))
        {
            let step = sync.name.clone();
            let cause = error.clone().into();
            let cause = Problem::SyncIncomplete { step, cause }.into();
            warnings.push(Notice::MirrorProblem { cause });
        }
    }
    warnings.extend(problems::of_stopped(rows));
    warnings
}

/// A warning for each producer with a torn transaction, and one if a count has failed.
fn removal_warnings(removals: &Removals) -> Vec<Notice> {
    let torn = removals.torn().map(|torn| Notice::TransactionTorn {
        producer: torn.producer_id,
        certain: torn.is_certain,
        committed: owned(&torn.committed_in),
        aborted: owned(&torn.aborted_in),
    });
    let error = removals.errors.first().cloned();
    torn.chain(error.map(|error| Notice::RemovalsUnknown { cause: error.into() })).collect()
}

fn owned(names: &[&str]) -> Vec<String> {
    names.iter().map(ToString::to_string).collect()
}

#[cfg(test)]
mod tests;
