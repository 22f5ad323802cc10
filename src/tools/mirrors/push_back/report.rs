//! Puts the result of a push-back or of its dry run into words, and says what to do next.

use client::mirrors::push_back::{Ending, Group, MappedRange, PartitionReport, Report};
use client::text::plural;
use protocol::ids::TopicPartition;
use serde_json::json;

use super::command::Command;
use super::json::{group_json, mapping_json, partition_json};
use super::notes;
use super::reasons::{error_text, refusal_text};
use crate::layout::{columns, fit};
use crate::mirrors::export::saved_line;
use crate::mirrors::printout::Printout;
use crate::terminal_width;

const HEADER: [&str; 6] = ["TOPIC", "RECORDS", "BYTES", "FILLERS", "ONLY-AT-SOURCE", "OFFSETS"];
const MAPPING_HEADER: [&str; 3] = ["PARTITION", "POSITION-HERE", "POSITION-AT-SOURCE"];
const MAPPING_ADVICE: &str = "This command converts consumer groups' offsets to the matching \
    offsets at the source. It does not convert offsets that are stored elsewhere. If an \
    application stores its own offsets (positions), as Spark and Flink do, change them as the \
    table shows before the application reads from the source. Otherwise the application may skip \
    records. If an offset is lower than the first one listed for its partition, leave it \
    unchanged.";

pub(super) fn printout(report: &Report, command: &Command) -> Printout {
    let failures = failures(&report.ending, command);
    let is_complete = matches!(report.ending, Ending::Complete);
    let is_read_only = report.partitions.iter().any(|partition| partition.phase.is_read_only());
    let mapping = if failures.is_empty() { mapping(report) } else { Vec::new() };
    let mut output = summary(report, command) + &mapping_text(&mapping);
    if is_complete {
        output += &advice_when_complete(report, command);
    } else if is_read_only {
        let text = "The topics are read-only on the standby, and the push-back is not complete. \
                    Repeat it with --drain, or make them writable again:";
        let stop = command_line(report, command, "--stop");
        output += &format!("\n{}  {stop}\n", fit(text, terminal_width()));
    } else if !command.is_dry_run && failures.is_empty() {
        output += "\nThe topics are still writable on the standby. Before you move the \
                   applications,\nrepeat this command with --drain.\n";
    }
    let json = json!({
        "mirror": command.options.mirror,
        "dryRun": command.is_dry_run,
        "readOnly": is_read_only || is_complete,
        "partitions": Vec::from_iter(report.partitions.iter().map(partition_json)),
        "groups": Vec::from_iter(report.groups.iter().map(group_json)),
        "offsetMapping": Vec::from_iter(mapping.iter().map(|(id, range)| mapping_json(id, range))),
        "recordsExported": report.records_exported,
        "nextCommand": is_complete.then(|| start_command(report, command)),
    });
    Printout { output, notes: notes::all(report), failures, json, ..Printout::default() }
}

fn failures(ending: &Ending, command: &Command) -> Vec<String> {
    let mut lines = match ending {
        Ending::Complete | Ending::Undrained => return Vec::new(),
        Ending::Refused(refusals) => {
            Vec::from_iter(refusals.iter().map(|refusal| refusal_text(refusal, command)))
        }
        Ending::Failed(error) => {
            vec![format!("The push-back failed: {}", error_text(error, command))]
        }
    };
    if !command.is_dry_run {
        lines.push("It is safe to repeat the command: no record is copied twice.".to_owned());
    }
    lines
}

fn summary(report: &Report, command: &Command) -> String {
    if report.partitions.is_empty() {
        return "An earlier run has pushed everything. Nothing was changed.\n".to_owned();
    }
    let topics = report.partitions.chunk_by(|previous, next| previous.id.topic == next.id.topic);
    let rows = topics.map(topic_row);
    let mut text = columns(HEADER, &Vec::from_iter(rows), &[0], terminal_width());
    if let Some(path) = &command.export
        && report.records_exported > 0
    {
        text += &saved_line(report.records_exported, path);
    }
    let records: usize = report.partitions.iter().map(|partition| partition.totals.records).sum();
    let records = plural(records, "record");
    let groups = report.groups.iter();
    if command.is_dry_run {
        let groups = plural(groups.filter(|group| would_move(group)).count(), "group");
        text += &format!("Would push {records} and move {groups}. Nothing was changed.\n");
    } else {
        let groups = plural(groups.filter(|group| !group.moved.is_empty()).count(), "group");
        text += &format!("Pushed {records} and moved {groups}.\n");
    }
    text
}

fn would_move(group: &Group) -> bool {
    group.obstacle.is_none() && group.left_alone.len() < group.commits.len()
}

fn topic_row(partitions: &[PartitionReport]) -> [String; 6] {
    let totals = || partitions.iter().map(|partition| partition.totals);
    let offsets = if partitions.iter().any(|partition| partition.shift.is_some()) {
        "shifted"
    } else if partitions.iter().all(|partition| partition.has_equal_offsets) {
        "equal"
    } else {
        "ends differ"
    };
    [
        partitions[0].id.topic.to_string(),
        totals().map(|totals| totals.records).sum::<usize>().to_string(),
        totals().map(|totals| totals.bytes).sum::<usize>().to_string(),
        totals().map(|totals| totals.fillers).sum::<i64>().to_string(),
        totals().map(|totals| totals.only_at_source).sum::<u64>().to_string(),
        offsets.to_owned(),
    ]
}

/// Lists the offset mapping of every partition. Finished topics are included, so that repeating
/// the command shows their mapping again.
pub(crate) fn mapping(report: &Report) -> Vec<(&TopicPartition, MappedRange)> {
    let mut ranges = Vec::new();
    for partition in report.finished.iter().chain(&report.partitions) {
        ranges.extend(partition.mapping.iter().map(|range| (&partition.id, *range)));
    }
    ranges
}

pub(crate) fn mapping_text(mapping: &[(&TopicPartition, MappedRange)]) -> String {
    if mapping.is_empty() {
        return String::new();
    }
    let span = |first: i64, last: i64| {
        if first == last { first.to_string() } else { format!("{first} to {last}") }
    };
    let rows = mapping.iter().map(|(id, range)| {
        [
            id.to_string(),
            span(range.first, range.last),
            span(range.source_first, range.source_last),
        ]
    });
    let table = columns(MAPPING_HEADER, &Vec::from_iter(rows), &[0], terminal_width());
    format!("\n{}{table}", fit(MAPPING_ADVICE, terminal_width()))
}

fn advice_when_complete(report: &Report, command: &Command) -> String {
    let steps = if report.port_leads_here {
        "Make this cluster the standby again, so that the bootstrap port leads to the\nsource. \
         Then restart the applications:"
    } else {
        "Restart the applications on the source now. They cannot move without a restart.\nThen \
         make this cluster the standby again:"
    };
    let mut text =
        "\nThe push-back is complete, and the topics are read-only on the standby.\n".to_owned();
    text += &format!("{steps}\n  {}\n", start_command(report, command));
    if report.partitions.iter().any(|partition| partition.is_compacted) {
        text += "If that command refuses only because compacted logs must be copied again, \
                 add\n--discard-local-records.\n";
    }
    text
}

/// The command that makes this cluster the standby again.
fn start_command(report: &Report, command: &Command) -> String {
    let redirect = if report.port_leads_here { " --redirect-clients" } else { "" };
    command_line(report, command, &format!("--start --wait{redirect}"))
}

/// A command that applies `action` to the topics of the push-back.
fn command_line(report: &Report, command: &Command, action: &str) -> String {
    let connection = &command.connection;
    let mirror = &command.options.mirror;
    let topics = report.topic_names.join(",");
    format!("heliograph kafka-mirrors {connection} --mirror {mirror} --topics {topics} {action}")
}
