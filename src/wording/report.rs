//! Describes what a stop leaves behind, or would.

use std::collections::{BTreeMap, BTreeSet};

use client::mirrors::count::Count;
use client::mirrors::rows::PartitionRow;
use client::mirrors::stop::removals::Removals;
use client::mirrors::stop::report::{Loss, Report, aborted_producers, past_copy};
use client::text::plural;
use mirror::MirroringState;
use mirror::problem::Problem;
use mirror::sync_step::SyncStep;

use crate::line::Line;
use crate::text::{places, places_of, some_of, some_phrases};
use crate::timestamp::utc;
use crate::{gaps, min_isr, problems, syncs};

/// A header, and a row per partition with the end of its copy.
pub fn table(report: &Report) -> Vec<[String; 5]> {
    let cells = |loss: &Loss| {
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
            loss.records().to_string(),
        ]
    };
    let header = ["TOPIC", "PARTITION", "LAST-MIRRORED-OFFSET", "EPOCH", "RECORDS-LOST"];
    [header.map(str::to_owned)].into_iter().chain(report.losses.iter().map(cells)).collect()
}

/// A sentence per topic for a dry run.
pub fn forecast(report: &Report) -> Vec<String> {
    let lines = report.topics().map(|(topic, records, _)| {
        let records = match records {
            Count::Unknown => "an unknown number of records".to_owned(),
            Count::Exact(_) | Count::AtLeast(_) => plural(records, "record"),
        };
        format!("Topic {topic} would become writable; {records} of the source would be missing.")
    });
    lines.collect()
}

/// How current the figures are, the aborted transactions, and where consumers resume.
pub fn details(report: &Report) -> Vec<String> {
    let mut lines = Vec::new();
    let status = &report.source.status;
    if status.heard_ms >= 0 {
        lines.push(format!("The source is alive: it answered at {}.", utc(status.heard_ms)));
    }
    if let Some(error) = status.errors.first().map(Problem::decode) {
        lines.push(format!("The source could not be checked: {error}"));
    }
    if report.source.is_unconfirmed {
        lines.push(
            "The source did not report its latest offsets in time, so it is not known whether \
             producers still write to it."
                .to_owned(),
        );
    }
    let stale = Vec::from_iter(report.losses.iter().filter(|loss| !loss.is_fresh));
    if !stale.is_empty() {
        lines.push(format!(
            "For {}, the source last responded {}. Records written to the source since then are \
             not counted in this report.",
            places_of_losses(&stale),
            problems::last_heard(stale.iter().map(|loss| loss.source_heard_ms))
        ));
    }
    lines.extend(uncompared_line(report));
    lines.extend(forwarding_line(report));
    for (topic, _, losses) in report.topics() {
        let truncated: i64 = rows_of(losses).map(|row| row.destination.records_truncated).sum();
        if truncated > 0 {
            lines.push(format!(
                "Topic {topic}: at some earlier time, mirroring truncated {} on this cluster to \
                 agree with the source. A failover truncates nothing.",
                plural(truncated, "record")
            ));
        }
        lines.extend(aborted_line(report, topic, losses));
    }
    lines.extend(syncs::offset_copies(&report.description.rows));
    lines.extend(rewind_line(report));
    lines
}

/// The partitions that the destination has.
fn rows_of(losses: &[Loss]) -> impl Iterator<Item = &PartitionRow> {
    losses.iter().filter_map(|loss| loss.row.as_ref())
}

fn places_of_losses(losses: &[&Loss]) -> String {
    places(losses.iter().map(|loss| (loss.topic.as_str(), loss.partition)))
}

fn uncompared_line(report: &Report) -> Option<String> {
    let rows = report.description.rows.iter().filter(|row| past_copy(row, &report.source) > 0);
    let rows: Vec<&PartitionRow> = rows.collect();
    let offsets: i64 = rows.iter().map(|row| past_copy(row, &report.source)).sum();
    (offsets > 0).then(|| {
        format!(
            "The failover came before {} had been compared with the source, so more records may \
             be lost. In those partitions, this cluster has {} after the last mirrored record. \
             Compare the records at those offsets in both clusters. Any that differ at the source \
             are missing from this cluster. Records that you copied from this cluster to the \
             source are not lost.",
            places_of(&rows),
            plural(offsets, "offset")
        )
    })
}

fn forwarding_line(report: &Report) -> Option<String> {
    report.description.rows.first()?.mirror_status.protection.as_ref()?.forwarding.as_ref()?;
    let text = "Writes that producers send to the standby are forwarded to the source until the \
        failover. Every forwarded write that was acknowledged with acks=all is on the standby. \
        Other writes, such as direct writes to the source, can be missing.";
    report.losses.iter().any(|loss| loss.uncopied != Count::Exact(0)).then(|| text.to_owned())
}

fn rewind_line(report: &Report) -> Option<String> {
    let rewinds = report.losses.iter().filter_map(|loss| {
        Some(format!("{}-{} to {}", loss.topic, loss.partition, loss.rewind_offset()?))
    });
    let rewinds: Vec<String> = rewinds.collect();
    (!rewinds.is_empty()).then(|| {
        format!(
            "The standby reuses the offsets of any lost records for new records. So applications \
             that store their own offsets, such as Spark, may skip those new records. If such an \
             application had read records that the standby lacks, change its stored offsets \
             before it reads from the standby: rewind {} (rewindOffset in --json).",
            some_phrases(&Vec::from_iter(rewinds.iter().map(String::as_str)))
        )
    })
}

fn aborted_line(report: &Report, topic: &str, losses: &[Loss]) -> Option<String> {
    let mut ids = BTreeSet::new();
    for row in rows_of(losses) {
        ids.extend(report.removals.producers(row).chain(aborted_producers(row).iter().copied()));
    }
    let ids = ids.iter().map(i64::to_string).reduce(|all, id| format!("{all}, {id}"))?;
    let is_over = losses[0].is_stopped();
    let aborted = if is_over { "aborted" } else { "the failover would abort" };
    let records: Count = losses.iter().map(|loss| loss.aborted).sum();
    Some(format!(
        "Topic {topic}: {aborted} the open transactions of producer ids {ids}, with {}. Those \
         records count as lost, because the source may have committed them.",
        plural(records, "record")
    ))
}

/// A line for each topic that has records past its retention.
fn expiry_warnings(report: &Report) -> impl Iterator<Item = String> {
    report.topics().filter_map(|(topic, _, losses)| {
        let records: Count = rows_of(losses).map(|row| report.removals.expired(row)).sum();
        let is_over = losses[0].is_stopped();
        let when = match is_over {
            true => "at once",
            false => {
                "first: at the source, or on the standby after adding the setting to \
                 mirror.topic.properties.exclude"
            }
        };
        (records.minimum() > 0).then(|| {
            format!(
                "retention applies to topic {topic} once it is writable, and deletes {}. To keep \
                 them, raise retention.ms or retention.bytes {when}.",
                plural(records, "old record")
            )
        })
    })
}

/// A warning for each stopped topic that is known to lack records.
pub fn loss_warnings(report: &Report) -> Vec<Line> {
    let warnings = report.topics().filter_map(|(topic, records, losses)| {
        let lacking = losses.iter().filter(|loss| loss.uncopied != Count::Exact(0));
        let is_first_copy =
            lacking.flat_map(|loss| &loss.row).any(|row| row.destination.copy_incomplete);
        let is_empty = losses.iter().all(|loss| loss.copied_end() == Some(0));
        let early = "was stopped before its first copy was complete";
        let lacks = format!("lacks {} of the source", plural(records, "record"));
        match (is_first_copy, records.minimum()) {
            (false, 0) if is_empty && records == Count::Unknown => Some(Line::Warning(format!(
                "topic {topic} is empty on the standby, and it is not known whether the \
                 source had records."
            ))),
            (false, 0) => None,
            (false, _) => Some(Line::Warning(format!("topic {topic} {lacks}."))),
            (true, 0) => Some(Line::Warning(format!("topic {topic} {early}."))),
            (true, _) => Some(Line::Warning(format!("topic {topic} {early}, and {lacks}."))),
        }
    });
    warnings.collect()
}

/// Everything else that the operator may have to act on.
pub fn warnings(report: &Report) -> Vec<Line> {
    // Forwarded writes make the source grow too. A dry run's check names the direct ones.
    let forwarding = report.description.rows.iter().filter(|row| row.forwarding.is_some());
    let forwarding = BTreeSet::from_iter(forwarding.map(|row| row.topic.clone()));
    let growing =
        Vec::from_iter(report.source.growing.difference(&forwarding).map(String::as_str));
    let mut lines = Vec::new();
    if !growing.is_empty() {
        lines.push(format!(
            "the source is still being written to: {}. Move its producers to the standby, \
             because nothing is copied after a failover.",
            some_of(&growing)
        ));
    }
    lines.extend(min_isr::problem(&report.source.status.partitions));
    lines.extend(expiry_warnings(report).chain(removal_warnings(&report.removals)));
    let unmirrored = report.unmirrored();
    if !unmirrored.is_empty() {
        let names = unmirrored.join(", ");
        lines.push(format!("topics at the source match, but are not mirrored: {names}"));
    }
    let only_at_source = Vec::from_iter(report.losses.iter().filter(|loss| loss.row.is_none()));
    if !only_at_source.is_empty() {
        let places = places_of_losses(&only_at_source);
        lines.push(format!("partitions exist only at the source: {places}"));
    }
    lines.extend(gaps::lines(&report.description.rows));
    let short = report.starting_later();
    if !short.is_empty() {
        lines.push(format!(
            "the source still has older records that were deleted on the standby or never copied, \
             and are not counted as lost: {}. The standby gets those records only if you delete \
             its topic and mirror it again.",
            places_of(&short)
        ));
    }
    let failed = report.description.rows.iter().filter(|row| row.is(MirroringState::Failed));
    lines.extend(problems::lines(&failed.cloned().collect::<Vec<_>>(), &BTreeMap::new()));
    lines.extend(problems::of_topics(&report.description.rows));
    // Without the source every step fails, and one line says enough.
    let is_alive = report.source.status.heard_ms >= 0;
    for sync in report.description.mirrors.values().flat_map(|status| &status.syncs) {
        let is = |step: SyncStep| step.name() == sync.name;
        let needs_source = is(SyncStep::Acls) || is(SyncStep::Quotas) || is(SyncStep::Settings);
        if let Some(error) = &sync.last_error
            && (is(SyncStep::Groups) || is_alive && needs_source)
        {
            let (step, cause) = (sync.name.clone(), error.clone().into());
            lines.push(Problem::SyncIncomplete { step, cause }.to_string());
        }
    }
    let lines = lines.into_iter().map(Line::Warning);
    lines.chain(problems::of_stopped(&report.description.rows)).collect()
}

/// A line for each producer with a torn transaction, and one if a count has failed.
fn removal_warnings(removals: &Removals) -> Vec<String> {
    let torn = removals.torn().map(|torn| {
        let producer = torn.producer_id;
        let is = if torn.is_certain { "is" } else { "may be" };
        format!(
            "a transaction of producer id {producer} {is} torn by the failover: committed in {}, \
             and aborted in {}. If the application repeats the transaction, the committed part is \
             stored twice; if not, the aborted part is missing.",
            some_phrases(&torn.committed_in),
            some_phrases(&torn.aborted_in)
        )
    });
    let error = removals.errors.first().map(|error| {
        format!(
            "aborted records, torn transactions and what retention deletes may be missing \
             from this summary: {error}"
        )
    });
    torn.chain(error).collect()
}

#[cfg(test)]
mod tests;
