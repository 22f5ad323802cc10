//! Gives the notes of an operation their codes.

use mirror::patterns::is_everything;
use mirror::problem::{Clusters, List};
use operations::note::{Mode, Note};
use operations::notice::Notice;

use crate::line::printed;
use crate::{drain, start};

/// A line for each note.
pub fn lines(notes: &[Note], mode: Mode, clusters: Clusters) -> Vec<String> {
    printed(&notices(notes, mode), clusters)
}

/// A notice for each note.
pub fn notices(notes: &[Note], mode: Mode) -> Vec<Notice> {
    notes.iter().filter_map(|note| notice(note, mode)).collect()
}

fn notice(note: &Note, mode: Mode) -> Option<Notice> {
    let preview = mode == Mode::Preview;
    let all = |names: &[String]| List::complete(names.to_vec());
    Some(match note {
        Note::FromServer { topics, remarks } => Notice::TopicRemarks {
            topics: topics.clone(),
            remarks: List::complete(remarks.clone()),
        },
        Note::GroupsRewound { distances, hidden } => {
            let hidden = hidden.map(|offsets| Notice::HiddenGroupsRewind { offsets });
            let named = distances.clone().into_iter();
            let named = named.map(|(group, offsets)| Notice::GroupRewind { group, offsets });
            Notice::GroupsRewound {
                groups: List::complete(hidden.into_iter().chain(named)),
                preview,
            }
        }
        Note::RewindsUnknown(errors) => {
            Notice::RewindsUnknown { causes: List::abbreviated(errors.clone()), preview }
        }
        Note::RecordsDiscarded(topic) => {
            Notice::RecordsDiscarded { cause: start::losses(topic)?.into() }
        }
        Note::ReadOnlyAgain(topic) => Notice::ReadOnlyAgain { topic: topic.clone() },
        Note::DiscoveryDeferred => Notice::DiscoveryDeferred,
        Note::RunningTopicsExcluded(topics) => {
            Notice::RunningTopicsExcluded { topics: all(topics), preview }
        }
        Note::PatternsRemoved(removed) => {
            Notice::PatternsRemoved { patterns: all(removed), preview }
        }
        Note::PatternsKept(kept) => Notice::PatternsKept { patterns: all(kept) },
        Note::PatternsUnknown { stopped } if stopped.is_empty() => Notice::PatternsUnknown,
        Note::PatternsUnknown { stopped }
            if stopped.iter().any(|pattern| is_everything(pattern)) =>
        {
            Notice::AllPatternsRemoved { preview }
        }
        Note::PatternsUnknown { stopped } => {
            Notice::PatternsMaybeRemoved { patterns: all(stopped), preview }
        }
        Note::AlreadyStopped(topics) => Notice::AlreadyStopped { topics: topics.clone() },
        Note::SourceAhead(topics) => Notice::SourceAhead { topics: topics.clone() },
        Note::DrainWaited(period) => {
            Notice::DrainWaited { period: drain::quiet_period(period).into() }
        }
        Note::ForwardedWritesHeld => Notice::ForwardedWritesHeld,
        Note::DrainWouldAsk(found) => Notice::DrainWouldAsk { deletions: drain::deletions(found) },
        Note::DeletionsApplied(found) => {
            Notice::DeletionsApplied { deletions: drain::deletions(found) }
        }
        Note::DeletedTopicsLeftOut(topics) => {
            Notice::DeletedTopicsLeftOut { topics: topics.clone() }
        }
        Note::DelayedRecordsDeleted { partitions, records } => {
            Notice::DelayedRecordsDeleted { partitions: partitions.clone(), records: *records }
        }
        Note::RareWrites(names) => Notice::RareWrites { partitions: names.iter().collect() },
        Note::Port(notice) => notice.clone(),
    })
}

#[cfg(test)]
mod tests {
    use mirror::problem::Problem;
    use operations::admin::TopicOutcome;
    use operations::start::notes;
    use protocol::ids::TopicPartition;

    use super::*;

    fn shown(notes: &[Note]) -> Vec<String> {
        lines(notes, Mode::Real, Clusters::MIRROR)
    }

    fn rewound(group: &str, hidden: Option<i64>) -> String {
        let distances = [(group.to_owned(), 1)].into();
        shown(&[Note::GroupsRewound { distances, hidden }]).concat()
    }

    #[test]
    fn group_with_an_empty_id_is_not_taken_for_the_hidden_groups() {
        assert!(!rewound("", None).contains("may not describe"));
        assert!(rewound("a", Some(2)).contains("may not describe (by 2 offsets), a (by 1"));
    }

    #[test]
    fn topics_with_the_same_note_share_a_line() {
        let outcome = |topic: &str, note: Option<&str>| TopicOutcome {
            topic: topic.to_owned(),
            code: 0,
            failure: None,
            notes: note.map(Problem::other).into_iter().collect(),
            was_stopped: false,
        };
        let same = ["a", "b", "c", "d", "e", "f", "g"].map(|topic| outcome(topic, Some("x.")));
        assert_eq!(shown(&notes(&same)), ["Topics a, b, c, d, e and 2 more: x."]);
        let one = [outcome("a", Some("x.")), outcome("b", None)];
        assert_eq!(shown(&notes(&one)), ["Topic a: x."]);
    }

    #[test]
    fn line_break_in_a_group_is_escaped() {
        assert!(rewound("a\nb", None).contains(r"a\nb (by 1 offset)"));
    }

    #[test]
    fn rare_writes_name_their_partitions() {
        let note = Note::RareWrites(vec![TopicPartition::new("a", 0)]);
        assert!(shown(&[note])[0].contains("writes to a 0 are so rare"));
    }

    #[test]
    fn group_with_spaces_is_quoted() {
        assert!(rewound("a b", None).ends_with(r#": "a\x20b" (by 1 offset)."#));
    }
}
