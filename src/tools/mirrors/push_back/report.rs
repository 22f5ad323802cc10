//! Words the result of a push-back or of its dry run, as text and as JSON.

use std::collections::BTreeMap;

use client::mirrors::problems::some_of;
use client::text::plural;
use protocol::ids::TopicPartition;
use serde_json::{Value, json};

use super::checkpoint::Shift;
use super::groups::Group;
use super::mapping::{self, MappedRange};
use super::partition::Partition;
use super::{PushBack, topics};
use crate::layout::{columns, fit};
use crate::mirrors::Printout;
use crate::terminal_width;

const HEADER: [&str; 6] = ["TOPIC", "RECORDS", "BYTES", "FILLERS", "ONLY-AT-SOURCE", "OFFSETS"];
const LEFT_ALONE: &str = "keep the source's offsets where they have not committed here, or as \
                          --prefer-offsets says";
const MAPPING_HEADER: [&str; 3] = ["PARTITION", "POSITION-HERE", "POSITION-AT-SOURCE"];
const MAPPING_ADVICE: &str = "Only the offsets of groups are translated for you. If an \
    application stores its own positions, as Spark and Flink do, change them as follows before it \
    reads from the source. Otherwise it may skip records. Lower positions stay as they are.";

impl PushBack<'_> {
    /// `failures` has the reasons why the run has ended early, or would be refused.
    pub(super) fn report(&self, mut failures: Vec<String>) -> Printout {
        let is_dry_run = self.options.is_dry_run;
        let is_read_only = self.partitions.iter().any(|it| it.phase.is_read_only());
        let is_complete = self.partitions.is_empty() || self.options.drain.is_some();
        let is_complete = is_complete && failures.is_empty();
        let redirect = if self.port_leads_here { " --redirect-clients" } else { "" };
        let next = is_complete.then(|| self.command(&format!("--start --wait{redirect}")));
        let mapping = if failures.is_empty() { self.mapping() } else { Vec::new() };
        let mut output = self.summary() + &mapping_text(&mapping);
        if let Some(command) = &next {
            let text = if self.port_leads_here {
                "Make this cluster the standby again, which also turns the bootstrap port.\n\
                 Then restart the applications:"
            } else {
                "Restart the applications on the source now: its leader epochs are lower.\n\
                 Then make this cluster the standby again:"
            };
            output += "\nThe push-back is complete, and the topics are read-only here.\n";
            output += &format!("{text}\n  {command}\n");
            if topics::of(&self.partitions).any(|it| it.is_compacted) {
                output += "If that refuses only because compacted logs must be copied again, add\n\
                           --discard-local-records.\n";
            }
        } else if is_read_only {
            let text = "The topics are read-only here, and the push-back is not complete. Repeat \
                        it with --drain, or make them writable again:";
            output += &format!("\n{}  {}\n", fit(text, terminal_width()), self.command("--stop"));
        } else if !is_dry_run && failures.is_empty() {
            output += "\nThe topics are still writable here. Before you move the applications,\n\
                       repeat this with --drain.\n";
        }
        if !is_dry_run && !failures.is_empty() {
            failures.push("It is safe to repeat the command: no record is pushed twice.".into());
        }
        let json = json!({
            "mirror": self.options.mirror,
            "dryRun": is_dry_run,
            "readOnly": is_read_only || is_complete,
            "partitions": Vec::from_iter(self.partitions.iter().map(partition_json)),
            "groups": Vec::from_iter(self.groups.iter().map(group_json)),
            "offsetMapping": Vec::from_iter(mapping.iter().map(mapping_json)),
            "recordsExported": self.exported,
            "nextCommand": next,
        });
        let notes = [self.record_notes(), self.topic_notes(), self.group_notes()].concat();
        let notes = [notes, self.notes.clone()].concat();
        Printout { output, notes, failures, json, ..Printout::default() }
    }

    /// Includes finished topics, so that the operator can get it again by repeating the command.
    fn mapping(&self) -> Vec<(&TopicPartition, MappedRange)> {
        let mut all = Vec::new();
        for Partition { id, checkpoint, .. } in self.finished.iter().chain(&self.partitions) {
            all.extend(mapping::ranges(checkpoint).into_iter().map(|range| (id, range)));
        }
        all
    }

    fn command(&self, action: &str) -> String {
        let (connection, mirror) = (&self.options.connection, &self.options.mirror);
        let topics = self.names.join(",");
        format!(
            "heliograph kafka-mirrors {connection} --mirror {mirror} --topics {topics} {action}"
        )
    }

    fn summary(&self) -> String {
        if self.partitions.is_empty() {
            return "An earlier run has pushed everything. Nothing was changed.\n".to_owned();
        }
        let rows = self.partitions.chunk_by(|a, b| a.id.topic == b.id.topic).map(|topic| {
            let totals = || topic.iter().map(|it| it.totals);
            let offsets = if topic.iter().any(|it| it.checkpoint.shift.is_some()) {
                "shifted"
            } else if topic.iter().all(|partition| partition.checkpoint.has_equal_offsets()) {
                "equal"
            } else {
                "ends differ"
            };
            [
                topic[0].id.topic.to_string(),
                totals().map(|it| it.records).sum::<usize>().to_string(),
                totals().map(|it| it.bytes).sum::<usize>().to_string(),
                totals().map(|it| it.fillers).sum::<i64>().to_string(),
                totals().map(|it| it.only_at_source).sum::<u64>().to_string(),
                offsets.to_owned(),
            ]
        });
        let mut text = columns(HEADER, &Vec::from_iter(rows), &[0], terminal_width());
        if let Some(file) = self.options.export.as_ref().filter(|_| self.exported > 0) {
            text += &format!("Saved {} to {}\n", plural(self.exported, "record"), file.display());
        }
        let records = self.partitions.iter().map(|it| it.totals.records).sum::<usize>();
        let records = plural(records, "record");
        let groups = |counts: fn(&&Group) -> bool| {
            plural(self.groups.iter().filter(counts).count(), "group")
        };
        text + &if self.options.is_dry_run {
            let groups =
                groups(|it| it.obstacle.is_none() && it.left_alone.len() < it.commits.len());
            format!("Would push {records} and move {groups}. Nothing was changed.\n")
        } else {
            format!("Pushed {records} and moved {}.\n", groups(|it| !it.moved.is_empty()))
        }
    }

    fn record_notes(&self) -> Vec<String> {
        let mut texts = Vec::new();
        for Partition { id, topic, checkpoint, totals, stop, .. } in &self.partitions {
            let shift = checkpoint.shift.map(Shift::reason).unwrap_or_default();
            let shift = format!(
                "offsets shift, because {shift}. Those of groups are translated, but not those \
                 that applications store elsewhere."
            );
            let cases = [
                (checkpoint.shift.is_some(), shift.as_str()),
                (
                    totals.only_at_source > 0,
                    "the records that only the source has stay there, but groups will not read \
                     them, unless they have yet to read earlier ones.",
                ),
                (
                    checkpoint.start < stop.1 && totals.records > 0,
                    "the source has lost records that were mirrored. They are pushed too.",
                ),
                (
                    totals.stranded > 0,
                    "the source has lost the end of a committed transaction. Its earlier records \
                     stay invisible there, so --export saves them too.",
                ),
                (
                    totals.only_at_source > 0 && topic.is_compacted,
                    "an application that restores its state from this compacted topic does read \
                     the source's own records, and keeps those whose key was not written again.",
                ),
                (totals.expired > 0, "some offsets were deleted here before they were pushed."),
            ];
            let cases = cases.into_iter().filter(|(holds, _)| *holds);
            texts.extend(cases.map(|(_, text)| (text.to_owned(), id.to_string())));
        }
        grouped(texts).map(|(text, names)| format!("{names}: {text}")).collect()
    }

    fn topic_notes(&self) -> Vec<String> {
        let texts = topics::of(&self.partitions).flat_map(|topic| {
            let (ours, theirs) = topic.partition_counts();
            let keys = topic.different_settings.join(", ");
            let differs = format!("the source has other values for {keys}, which apply there.");
            let cases = [
                (!keys.is_empty(), differs.as_str()),
                (
                    topic.has_append_time,
                    "records get new timestamps at the source (LogAppendTime).",
                ),
                (ours > theirs, "the partitions that were added here are added at the source."),
                (ours < theirs, "the source has more partitions, which are left as they are."),
            ];
            let name = topic.here.name();
            let cases = cases.into_iter().filter(|(holds, _)| *holds);
            Vec::from_iter(cases.map(|(_, text)| (text.to_owned(), name.to_owned())))
        });
        grouped(texts).map(|(text, names)| format!("{names}: {text}")).collect()
    }

    fn group_notes(&self) -> Vec<String> {
        let texts = self.groups.iter().flat_map(|group| {
            let reads_exported = group.placements.values().any(|at| at.reads_exported);
            let skips_exported = group.placements.values().any(|at| at.skips_exported);
            let cases = [
                (group.is_inexact, "may read records again, because some were removed here"),
                (reads_exported, "are behind, and so will also read exported records"),
                (skips_exported, "resume after the exported records, and will not read them"),
                (!group.left_alone.is_empty(), LEFT_ALONE),
            ];
            cases.into_iter().filter(|(holds, _)| *holds).map(|(_, text)| (text, group.id.clone()))
        });
        let moved = grouped(texts).map(|(text, names)| format!("These groups {text}: {names}."));
        let blocked = blocked_groups(&self.groups).map(|it| format!("Not moved are the {it}."));
        let rewound = self.groups.iter().filter(|it| !it.replaced.is_empty()).map(|group| {
            let offsets = group.replaced.iter().map(|(id, it)| format!("{id}: {}", it.offset));
            let (id, offsets) = (&group.id, Vec::from_iter(offsets).join(", "));
            format!("Group {id} was further at the source ({offsets}), and has been set back.")
        });
        let unavailable = self.groups.iter().filter_map(unavailable_note);
        let held_back = self.groups.iter().filter_map(held_back_note);
        moved.chain(unavailable).chain(held_back).chain(rewound).chain(blocked).collect()
    }
}

fn unavailable_note(group: &Group) -> Option<String> {
    let affected = group.placements.iter().filter(|(_, placement)| placement.unavailable > 0);
    let names = Vec::from_iter(affected.map(|(id, _)| id.to_string()));
    let count: i64 = group.placements.values().map(|placement| placement.unavailable).sum();
    (count > 0).then(|| {
        format!(
            "Warning: group {} cannot get up to {} that it has not read, because the source has \
             deleted them. It resumes at the source's oldest record in {}. If this cluster still \
             has them, read them here before you run --start.",
            group.id,
            plural(count, "record"),
            some_of(&Vec::from_iter(names.iter().map(String::as_str)))
        )
    })
}

fn held_back_note(group: &Group) -> Option<String> {
    let held_back = group.placements.iter().filter(|(_, at)| at.held_back_from.is_some());
    let offsets = Vec::from_iter(held_back.map(|(id, at)| format!("{id}: {}", at.offset)));
    (!offsets.is_empty()).then(|| {
        format!(
            "Warning: group {} is not moved forward ({}), because the source still has older \
             records that the group had not read there, and that this cluster lacked at the \
             stop. After those, it will read again what it has read here.",
            group.id,
            offsets.join(", ")
        )
    })
}

fn mapping_text(mapping: &[(&TopicPartition, MappedRange)]) -> String {
    if mapping.is_empty() {
        return String::new();
    }
    let span = |first: i64, last: i64| match first == last {
        true => first.to_string(),
        false => format!("{first} to {last}"),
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

fn mapping_json((id, range): &(&TopicPartition, MappedRange)) -> Value {
    json!({
        "topic": id.topic.as_str(),
        "partition": id.partition.0,
        "first": range.first,
        "last": range.last,
        "sourceFirst": range.source_first,
        "sourceLast": range.source_last,
    })
}

/// A phrase for each reason why groups cannot be moved.
pub fn blocked_groups(groups: &[Group]) -> impl Iterator<Item = String> {
    let blocked = groups.iter().filter_map(|it| Some((it.obstacle?, it.id.clone())));
    grouped(blocked).map(|(obstacle, names)| format!("groups {}: {names}", obstacle.text()))
}

/// Lists some of the names that have each key.
fn grouped<K: Ord>(
    names: impl IntoIterator<Item = (K, String)>,
) -> impl Iterator<Item = (K, String)> {
    let mut by_key: BTreeMap<K, Vec<String>> = BTreeMap::new();
    for (key, name) in names {
        by_key.entry(key).or_default().push(name);
    }
    let list = |names: Vec<String>| some_of(&Vec::from_iter(names.iter().map(String::as_str)));
    by_key.into_iter().map(move |(key, names)| (key, list(names)))
}

fn partition_json(Partition { id, checkpoint, totals, .. }: &Partition) -> Value {
    json!({
        "topic": id.topic.as_str(),
        "partition": id.partition.0,
        "records": totals.records,
        "bytes": totals.bytes,
        "fillers": totals.fillers,
        "recordsOnlyAtSource": totals.only_at_source,
        "offsetsEqual": checkpoint.has_equal_offsets(),
        "shiftReason": checkpoint.shift.map(Shift::reason),
        "endOffset": checkpoint.next,
        "sourceEndOffset": checkpoint.source_end,
    })
}

fn group_json(group: &Group) -> Value {
    let offsets = group.commits.iter().map(|(id, commit)| {
        let placement = group.placements.get(id);
        json!({
            "topic": id.topic.as_str(),
            "partition": id.partition.0,
            "offset": commit.offset,
            "sourceOffset": group.moved.get(id).map(|it| it.offset),
            "recordsUnavailable": placement.map(|placement| placement.unavailable),
            "heldBackFrom": group.moved.get(id).and(placement).and_then(|at| at.held_back_from),
        })
    });
    let offsets = Vec::from_iter(offsets);
    json!({"group": group.id, "moved": !group.moved.is_empty(), "offsets": offsets})
}
