//! Decides when the offsets of groups may be copied under `mirror.groups.sync.after.records`.
//!
//! An application commits an offset after it has written the output for it. So that output lies
//! below the high watermarks that the source reports after the offsets were read. The offsets may
//! be copied once the last stable offset of every mirror log has reached its watermark. From then
//! on, stopping the mirror cannot abort any of that output.

pub mod transaction_wait;

use std::collections::BTreeMap;

use protocol::ids::{Offset, PartitionIndex, TopicName};

use crate::problem::{List, Problem};

/// Identifies a partition by its topic's name, because the topic may not exist locally yet.
pub type PartitionName = (TopicName, PartitionIndex);

/// The source's report on the end of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Watermark {
    /// Its high watermark.
    At(Offset),
    /// The source has the partition, but has not reported its end. The result of a later query
    /// can safely be used instead.
    Unknown,
    /// The source does not list a topic that is mirrored here. The topic may be deleted, hidden
    /// from the mirror's user, or unknown to a broker that has just started.
    Unlisted,
}

/// How far a partition has been copied, according to its leader on this cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyProgress {
    /// The mirror does not have the partition.
    Absent,
    /// A local topic outside the mirror has the same name, and the mirror never takes it over.
    NameTaken,
    /// The partition has no leader, has not been compared with the source yet, or has failed
    /// permanently.
    NoCopy,
    /// The log is a copy, but is not MIRRORING. Its last stable offset proves nothing, because a
    /// stop raises that offset by aborting open transactions.
    Halted,
    /// The partition is paused, but has all that the source has, and no open transaction.
    Complete,
    /// No fetch has shown yet that the log belongs to the same history as the watermark. The
    /// source may have lost records, and given their offsets to others.
    Unconfirmed,
    Mirroring {
        last_stable: Offset,
        high_watermark: Offset,
    },
}

/// The source's watermarks for all partitions that may hold an application's output.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Watermarks(pub BTreeMap<PartitionName, Watermark>);

impl Watermarks {
    /// Names a partition of the selected topics that has not reached its watermark. Under load,
    /// some partition is always a little behind. So if there are partitions that need an operator,
    /// those are named instead, one for each topic. An open transaction is named only if nothing
    /// else is missing.
    pub fn holdup(
        &self,
        is_selected: impl Fn(&TopicName) -> bool,
        progress: impl Fn(&PartitionName) -> CopyProgress,
    ) -> Option<Problem> {
        let selected = self.0.iter().filter(|((topic, _), _)| is_selected(topic));
        let mut awaited: Vec<(&PartitionName, Problem)> = selected
            .filter_map(|(name, mark)| Some((name, why_not_reached(*mark, progress(name))?)))
            .collect();

        if awaited.iter().any(|(_, cause)| needs_operator(cause)) {
            awaited.retain(|(_, cause)| needs_operator(cause));
            awaited.dedup_by_key(|(name, _)| name.0.clone());
        } else {
            awaited.sort_by_key(|(_, cause)| *cause == Problem::AwaitedInTransaction);
            awaited.truncate(1);
        }

        let mut problems =
            awaited.into_iter().map(|((topic, index), cause)| Problem::OffsetsWait {
                topic: topic.to_string(),
                partition: index.0,
                cause: cause.into(),
            });
        if problems.len() > 1 {
            return Some(Problem::Remarks { problems: List::abbreviated(problems) });
        }
        problems.next()
    }

    /// The partitions that have all records below their watermarks, but not all of their markers.
    pub fn in_transaction(&self, progress: impl Fn(&PartitionName) -> CopyProgress) -> Watermarks {
        let open = self.0.iter().filter(|(name, mark)| {
            why_not_reached(**mark, progress(name)) == Some(Problem::AwaitedInTransaction)
        });
        Watermarks(open.map(|(name, mark)| (name.clone(), *mark)).collect())
    }

    /// Fills in unknown ends from a later query. Returns false if these watermarks are no longer
    /// valid: a partition was stopped, excluded or deleted, or the source has lost records.
    #[must_use]
    pub fn update(&mut self, later: &Watermarks) -> bool {
        self.0.iter_mut().all(|(partition, mark)| match (*mark, later.0.get(partition)) {
            (Watermark::At(before), Some(Watermark::At(latest))) => before <= *latest,
            (Watermark::At(_), Some(Watermark::Unknown))
            | (Watermark::Unlisted, Some(Watermark::Unlisted)) => true,
            (Watermark::Unknown, Some(latest @ (Watermark::At(_) | Watermark::Unknown))) => {
                *mark = *latest;
                true
            }
            (Watermark::At(_) | Watermark::Unknown, Some(Watermark::Unlisted))
            | (Watermark::Unlisted, Some(Watermark::At(_) | Watermark::Unknown))
            | (_, None) => false,
        })
    }
}

/// Whether a holdup, or a result of a sync, names a partition that is awaited for this cause.
#[must_use]
pub fn has_cause(holdup: &Problem, awaited: &Problem) -> bool {
    if let Problem::Remarks { problems } = holdup {
        return problems.items.iter().any(|problem| has_cause(problem, awaited));
    }
    matches!(holdup, Problem::OffsetsWait { cause, .. } if **cause == *awaited)
}

/// Whether the result of a sync says that offsets wait only for running transactions.
/// A sync that has failed reports its last wait too, but that is then not the only reason.
#[must_use]
pub fn awaits_only_transactions(result: &Problem) -> bool {
    let is_wait = |problem: &Problem| has_cause(problem, &Problem::AwaitedInRunningTransaction);
    let Problem::Remarks { problems } = result else { return is_wait(result) };

    let is_no_failure = |problem: &Problem| {
        awaits_only_transactions(problem)
            || matches!(
                problem,
                Problem::SourceCoordinatorsHidden
                    | Problem::GroupsSkipped { .. }
                    | Problem::PartitionsSkipped { .. }
            )
    };
    is_wait(result) && problems.items.iter().all(is_no_failure)
}

/// Why a partition has to be waited for, if it has to.
fn why_not_reached(mark: Watermark, progress: CopyProgress) -> Option<Problem> {
    match (mark, progress) {
        // The mirror has given up on a topic that was deleted at the source.
        (Watermark::Unlisted, CopyProgress::NoCopy) => None,
        (Watermark::Unlisted, _) => Some(Problem::AwaitedUnlisted),
        (_, CopyProgress::Absent) => Some(Problem::AwaitedNotMirrored),
        (_, CopyProgress::NameTaken) => Some(Problem::AwaitedNameTaken),
        (_, CopyProgress::NoCopy | CopyProgress::Halted) => Some(Problem::AwaitedNotMirroring),
        (Watermark::Unknown, _) => Some(Problem::AwaitedEndUnknown),
        (Watermark::At(_), CopyProgress::Complete) => None,
        (Watermark::At(_), CopyProgress::Unconfirmed) => Some(Problem::AwaitedBehind),
        (Watermark::At(end), CopyProgress::Mirroring { last_stable, high_watermark }) => {
            if last_stable >= end {
                None
            } else if high_watermark >= end {
                Some(Problem::AwaitedInTransaction)
            } else {
                Some(Problem::AwaitedBehind)
            }
        }
    }
}

/// Whether a wait for this reason may never end by itself.
fn needs_operator(cause: &Problem) -> bool {
    matches!(
        cause,
        Problem::AwaitedNotMirroring | Problem::AwaitedNameTaken | Problem::AwaitedUnlisted
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn watermarks(mark: Watermark) -> Watermarks {
        Watermarks([((TopicName::from("invoices"), PartitionIndex(2)), mark)].into())
    }

    fn mirroring(last_stable: i64, high_watermark: i64) -> CopyProgress {
        let last_stable = Offset(last_stable);
        let high_watermark = Offset(high_watermark);
        CopyProgress::Mirroring { last_stable, high_watermark }
    }

    const AT_NINE: Watermark = Watermark::At(Offset(9));

    #[test]
    fn offsets_wait_until_last_stable_offset_reaches_the_watermark() {
        let holdup = |mark, progress| watermarks(mark).holdup(|_| true, |_| progress);
        assert_eq!(holdup(AT_NINE, mirroring(9, 12)), None);
        assert_eq!(holdup(Watermark::Unlisted, CopyProgress::NoCopy), None);
        assert_eq!(holdup(AT_NINE, CopyProgress::Complete), None);
        for (mark, progress, expected) in [
            (AT_NINE, mirroring(8, 8), "invoices-2, whose copy has not caught up"),
            (AT_NINE, CopyProgress::Unconfirmed, "whose copy has not caught up"),
            (AT_NINE, mirroring(8, 9), "open transaction"),
            (AT_NINE, CopyProgress::Halted, "not MIRRORING"),
            (AT_NINE, CopyProgress::NoCopy, "not MIRRORING"),
            (Watermark::Unknown, CopyProgress::Absent, "not mirrored yet"),
            (Watermark::Unknown, CopyProgress::NameTaken, "never mirrored"),
            (Watermark::Unknown, mirroring(9, 9), "does not report"),
            (Watermark::Unlisted, mirroring(9, 9), "does not list"),
        ] {
            let text = holdup(mark, progress).unwrap().to_string();
            assert!(text.contains(expected), "{text}");
        }
    }

    #[test]
    fn each_halted_topic_is_named_instead_of_a_partition_that_is_only_behind() {
        let names = [("busy", 0), ("failed", 3), ("paused", 0), ("paused", 1)];
        let marks = names.map(|(topic, index)| ((topic.into(), PartitionIndex(index)), AT_NINE));
        let progress = |(topic, _): &PartitionName| match topic.as_str() {
            "busy" => mirroring(8, 8),
            "failed" => CopyProgress::NoCopy,
            _ => CopyProgress::Halted,
        };

        let holdup = Watermarks(marks.into()).holdup(|_| true, progress).unwrap();

        let text = holdup.to_string();
        let named = names.map(|(topic, index)| text.contains(&format!("{topic}-{index}")));
        assert_eq!(named, [false, true, true, false], "{text}");
        assert!(holdup.is_waiting_for_records());
    }

    #[test]
    fn open_transaction_is_named_only_if_no_record_is_missing() {
        let marks = ["job", "orders"].map(|topic| ((topic.into(), PartitionIndex(0)), AT_NINE));
        let marks = Watermarks(marks.into());
        for (orders_end, is_only_transaction) in [(8, false), (9, true)] {
            let progress = |(topic, _): &PartitionName| match topic.as_str() {
                "job" => mirroring(2, 9),
                _ => mirroring(orders_end, orders_end),
            };

            let holdup = marks.holdup(|_| true, progress).unwrap();

            assert_eq!(has_cause(&holdup, &Problem::AwaitedInTransaction), is_only_transaction);
            assert!(!awaits_only_transactions(&holdup), "the source has yet to confirm it");
            assert_eq!(marks.in_transaction(progress).0.len(), 1);
        }
    }

    #[test]
    fn transaction_does_not_excuse_a_sync_that_has_failed() {
        let cause = Problem::AwaitedInRunningTransaction.into();
        let wait = Problem::OffsetsWait { topic: "job".to_owned(), partition: 0, cause };
        let with = |other| Problem::Remarks { problems: List::complete([wait.clone(), other]) };
        assert!(awaits_only_transactions(&with(Problem::SourceCoordinatorsHidden)));
        assert!(!awaits_only_transactions(&with(Problem::SourceUnreachable)));
    }

    #[test]
    fn update_fills_in_unknown_watermarks_and_keeps_known_ones() {
        let later = watermarks(Watermark::At(Offset(20)));
        let mut known = watermarks(AT_NINE);
        let mut unknown = watermarks(Watermark::Unknown);
        assert!(known.update(&later) && unknown.update(&later));
        assert!(known.update(&watermarks(Watermark::Unknown)));
        assert_eq!((known, unknown), (watermarks(AT_NINE), later));
    }

    #[test]
    fn update_fails_if_a_partition_is_removed_or_loses_records() {
        let shorter = Watermark::At(Offset(8));
        let unlisted = Watermark::Unlisted;
        for later in [Watermarks::default(), watermarks(shorter), watermarks(unlisted)] {
            assert!(!watermarks(AT_NINE).update(&later), "{later:?}");
        }
    }
}
