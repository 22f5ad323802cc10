//! The sentences for the notes of an operation.

use std::collections::BTreeMap;

use client::mirrors::note::Note;
use client::mirrors::stop::INCLUDE;
use client::text::plural;
use mirror::patterns::is_everything;
use mirror::problem::quote;

use crate::line::Line;
use crate::text::{partition_list, some_of, some_phrases};
use crate::{bootstrap, drain, outcome, start};

/// Whether an operation was carried out or only previewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Real,
    Preview,
}

/// A line for each note.
pub fn lines(notes: &[Note], mode: Mode) -> Vec<String> {
    notes.iter().map(|note| line(note, mode).to_string()).collect()
}

pub(crate) fn line(note: &Note, mode: Mode) -> Line {
    let is_warning =
        matches!(note, Note::GroupsRewound(_) | Note::RewindsUnknown(_) | Note::RareWrites(_))
            || matches!(note, Note::Port(note) if bootstrap::is_warning(note));
    if is_warning { Line::Warning(text(note, mode)) } else { Line::Plain(text(note, mode)) }
}

fn text(note: &Note, mode: Mode) -> String {
    let are = if mode == Mode::Preview { "would be" } else { "are" };
    let sets = if mode == Mode::Preview { "would set" } else { "sets" };
    match note {
        Note::FromServer { topics, text } => {
            let noun = if topics.len() == 1 { "Topic" } else { "Topics" };
            format!("{noun} {}: {text}", some_of(topics))
        }
        Note::GroupsRewound(distances) => format!(
            "some groups have read further on this cluster than at the source. \
             Mirroring {sets} their offsets on this cluster back to the source's offsets. That \
             makes these groups read records again: {}.",
            rewound_groups(distances)
        ),
        Note::RewindsUnknown(errors) => {
            let errors = some_phrases(&Vec::from_iter(errors.iter().map(ToString::to_string)));
            format!(
                "some groups may read records again. If a group has read further on \
                 this cluster than at the source, mirroring {sets} the group's offsets back to \
                 the source's offsets. The check for such groups has failed: {errors}."
            )
        }
        Note::RecordsDiscarded(preview) => {
            format!("{} They {are} discarded.", start::in_the_way(preview).unwrap_or_default())
        }
        Note::ReadOnlyAgain(name) => format!(
            "Topic {name} is read-only again, because mirroring has restarted. Records that were \
             written to it on this cluster are discarded if the source lacks them. For their \
             number, see recordsTruncated in --describe --json."
        ),
        Note::DiscoveryDeferred => {
            "This cluster looks for topics that match your patterns at its next sync with the \
             source, so they may not be mirrored yet."
                .to_owned()
        }
        Note::RunningTopicsExcluded(topics) => format!(
            "These mirrored topics match --exclude: {}. They {are} no longer copied from the \
             source, and so become writable on this cluster. However, mirroring continues for \
             topics that you added by name rather than by a pattern.",
            topics.join(", ")
        ),
        Note::PatternsRemoved(removed) => {
            format!("These patterns {are} removed from {INCLUDE}: {}", removed.join(","))
        }
        Note::PatternsKept(kept) => {
            format!("These patterns go on discovering topics until stopped: {}", kept.join(","))
        }
        Note::PatternsUnknown { stopped } => note_without_list(stopped, are),
        Note::AlreadyStopped(topics) => {
            format!("These topics were stopped already: {}", some_of(topics))
        }
        Note::SourceAhead(topics) => outcome::source_ahead(topics),
        Note::DrainWaited(period) => {
            let period = drain::quiet_period(period);
            format!("To check that writes to the source had ended, the drain waited for {period}.")
        }
        Note::ForwardedWritesHeld => {
            "Writes from producers connected to this cluster were delayed while mirroring was \
             being stopped."
                .to_owned()
        }
        Note::RareWrites(partitions) => format!(
            "writes to {} are so rare that --drain may have missed a running producer. \
             Make sure that no producer still writes to the source.",
            partition_list(partitions)
        ),
        Note::Port(note) => bootstrap::text(note),
    }
}

fn rewound_groups(distances: &BTreeMap<String, i64>) -> String {
    let groups = distances.iter().map(|(group, distance)| {
        let group = if group.is_empty() {
            "groups that you may not describe".into()
        } else {
            quote(group)
        };
        format!("{group} (by {})", plural(distance, "offset"))
    });
    Vec::from_iter(groups).join(", ")
}

/// What is known without reading the mirror's patterns, for which the caller may lack the
/// permission.
fn note_without_list(stopped: &[String], are: &str) -> String {
    if stopped.iter().any(|pattern| is_everything(pattern)) {
        return format!(
            "All patterns {are} removed from {INCLUDE}. Without patterns, the mirror does not \
             pick up new topics from the source."
        );
    }
    if stopped.is_empty() {
        return format!("{INCLUDE} could not be read: patterns may go on discovering topics.");
    }
    format!(
        "The mirror's setting {INCLUDE} could not be read. If the setting lists these patterns, \
         they {are} removed from it: {}. New topics that match any other pattern in the setting \
         will still be mirrored.",
        stopped.join(",")
    )
}

#[cfg(test)]
mod tests {
    use client::mirrors::admin::TopicOutcome;
    use client::mirrors::start::notes;
    use protocol::ids::TopicPartition;

    use super::*;

    #[test]
    fn topics_with_the_same_note_share_a_line() {
        let outcome = |topic: &str, note: Option<&str>| TopicOutcome {
            topic: topic.to_owned(),
            code: 0,
            failure: None,
            note: note.map(str::to_owned),
            was_stopped: false,
        };
        let same = ["a", "b", "c", "d", "e", "f", "g"].map(|topic| outcome(topic, Some("x.")));
        assert_eq!(lines(&notes(&same), Mode::Real), ["Topics a, b, c, d, e and 2 more: x."]);
        let one = [outcome("a", Some("x.")), outcome("b", None)];
        assert_eq!(lines(&notes(&one), Mode::Real), ["Topic a: x."]);
    }

    #[test]
    fn line_break_in_a_group_is_escaped() {
        let note = Note::GroupsRewound([("a\nb".to_owned(), 1)].into());
        assert!(lines(&[note], Mode::Real)[0].contains(r"a\nb (by 1 offset)"));
    }

    #[test]
    fn rare_writes_name_their_partitions() {
        let note = Note::RareWrites(vec![TopicPartition::new("a", 0)]);
        assert!(text(&note, Mode::Real).contains("writes to a 0 are so rare"));
    }

    #[test]
    fn group_with_spaces_is_quoted() {
        let distances = BTreeMap::from([("a b".to_owned(), 1)]);
        assert_eq!(rewound_groups(&distances), r#""a\x20b" (by 1 offset)"#);
    }
}
