//! Decides when the offsets of groups may be copied under `mirror.groups.sync.after.records`.
//!
//! An application commits an offset after it has written the output for it. So that output lies
//! below the high watermarks that the source reports after the offsets were read. The offsets are
//! safe here once every copy is stable up to its watermark: a stop then aborts none of it.

use std::collections::BTreeMap;
use std::fmt;

use protocol::ids::{Offset, PartitionIndex, TopicName};

/// Begins the remark of a sync whose offsets are waiting.
pub const OFFSETS_WAIT: &str = "newer offsets of groups wait for";

/// A partition by name, because it may not exist here yet.
pub type PartitionName = (TopicName, PartitionIndex);

/// What the source says about the end of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Watermark {
    /// Its high watermark.
    At(Offset),
    /// It has the partition, but its end is not known yet. Any later end will do.
    Unknown,
    /// It does not list a topic that is mirrored here. The topic may be deleted, or hidden from
    /// the mirror's user, or unknown to a broker that has just started.
    Unlisted,
}

/// How far a partition has been copied, according to its leader here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyProgress {
    /// The mirror does not have the partition.
    Absent,
    /// A topic with its name exists here outside the mirror, which never takes that over.
    NameTaken,
    /// It has no leader, has not been compared with the source yet, or has failed for good.
    NoCopy,
    /// It is a copy, but not MIRRORING. Its last stable offset may be the work of a stop.
    Halted,
    Mirroring {
        last_stable: Offset,
        high_watermark: Offset,
    },
}

/// The partition that holds the offsets back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holdup {
    partition: PartitionName,
    reason: &'static str,
}

impl fmt::Display for Holdup {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Holdup { partition: (topic, index), reason } = self;
        write!(out, "{OFFSETS_WAIT} partition {topic}-{index}, {reason}")
    }
}

/// The source's ends of all partitions that may hold output.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Watermarks(pub BTreeMap<PartitionName, Watermark>);

impl Watermarks {
    /// The first partition of these topics whose copy has not reached its watermark.
    pub fn holdup(
        &self,
        has_topic: impl Fn(&TopicName) -> bool,
        progress: impl Fn(&PartitionName) -> CopyProgress,
    ) -> Option<Holdup> {
        self.0.iter().filter(|((topic, _), _)| has_topic(topic)).find_map(|(partition, mark)| {
            let reason = why_not_reached(*mark, progress(partition))?;
            Some(Holdup { partition: partition.clone(), reason })
        })
    }

    /// Fills in unknown ends from a later query. Returns false if these watermarks are void: a
    /// partition was stopped, excluded or deleted, or the source has lost records.
    #[must_use]
    pub fn update(&mut self, later: &Watermarks) -> bool {
        self.0.iter_mut().all(|(partition, mark)| match (*mark, later.0.get(partition)) {
            (Watermark::At(before), Some(Watermark::At(now))) => before <= *now,
            (Watermark::At(_), Some(Watermark::Unknown))
            | (Watermark::Unlisted, Some(Watermark::Unlisted)) => true,
            (Watermark::Unknown, Some(now @ (Watermark::At(_) | Watermark::Unknown))) => {
                *mark = *now;
                true
            }
            (Watermark::At(_) | Watermark::Unknown, Some(Watermark::Unlisted))
            | (Watermark::Unlisted, Some(Watermark::At(_) | Watermark::Unknown))
            | (_, None) => false,
        })
    }
}

fn why_not_reached(mark: Watermark, progress: CopyProgress) -> Option<&'static str> {
    match (mark, progress) {
        // The mirror has given up on a topic that was deleted at the source.
        (Watermark::Unlisted, CopyProgress::NoCopy) => None,
        (Watermark::Unlisted, _) => Some("which the source does not list"),
        (_, CopyProgress::Absent) => {
            Some("which is not mirrored yet; if it should not be, add it to mirror.topics.exclude")
        }
        (_, CopyProgress::NameTaken) => Some(
            "which is never mirrored, because a topic with its name exists here; start that \
             topic, or add it to mirror.topics.exclude",
        ),
        (_, CopyProgress::NoCopy | CopyProgress::Halted) => Some("which is not MIRRORING"),
        (Watermark::Unknown, _) => Some("whose end the source does not report"),
        (Watermark::At(end), CopyProgress::Mirroring { last_stable, high_watermark }) => {
            if last_stable >= end {
                None
            } else if high_watermark >= end {
                Some("which has an open transaction")
            } else {
                Some("whose copy has not caught up")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn watermarks(mark: Watermark) -> Watermarks {
        Watermarks([((TopicName::from("invoices"), PartitionIndex(2)), mark)].into())
    }

    fn mirroring(last_stable: i64, high_watermark: i64) -> CopyProgress {
        let (last_stable, high_watermark) = (Offset(last_stable), Offset(high_watermark));
        CopyProgress::Mirroring { last_stable, high_watermark }
    }

    const AT_NINE: Watermark = Watermark::At(Offset(9));

    #[test]
    fn only_a_mirroring_copy_that_is_stable_up_to_its_watermark_releases_the_offsets() {
        let holdup = |mark, progress| watermarks(mark).holdup(|_| true, |_| progress);
        assert_eq!(holdup(AT_NINE, mirroring(9, 12)), None);
        assert_eq!(holdup(Watermark::Unlisted, CopyProgress::NoCopy), None);
        for (mark, progress, expected) in [
            (AT_NINE, mirroring(8, 8), "invoices-2, whose copy has not caught up"),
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
    fn later_query_fills_in_unknown_ends_and_raises_no_known_one() {
        let later = watermarks(Watermark::At(Offset(20)));
        let (mut known, mut unknown) = (watermarks(AT_NINE), watermarks(Watermark::Unknown));
        assert!(known.update(&later) && unknown.update(&later));
        assert!(known.update(&watermarks(Watermark::Unknown)));
        assert_eq!((known, unknown), (watermarks(AT_NINE), later));
    }

    #[test]
    fn watermarks_are_void_once_a_partition_leaves_or_loses_records() {
        let (shorter, unlisted) = (Watermark::At(Offset(8)), Watermark::Unlisted);
        for later in [Watermarks::default(), watermarks(shorter), watermarks(unlisted)] {
            assert!(!watermarks(AT_NINE).update(&later), "{later:?}");
        }
    }
}
