//! Reads from the descriptions of a mirror's partitions whether direct writers would be noticed,
//! and whether the source blocks so many writes that this triggers a failover.

use std::collections::BTreeSet;

use protocol::error_code::ErrorCode;
use protocol::messages::describe_mirror_details_response::{
    DescribedMirrorPartition, ForwardingStatus,
};

use super::Trigger;
use super::tolerance::Tolerances;
use crate::loss::TopicLoss;
use crate::problem::{List, Problem};
use crate::standby::recovery_point::{BEHIND_MAX_MS, has_direct_writers, observed_ms};
use crate::states::MirroringState;

/// How long all leaders must have watched before direct writers count as absent.
pub(super) const WRITERS_WATCHED_MIN_MS: i64 = 5_000;

/// The partitions of all topics that are neither paused nor stopped.
#[derive(Debug)]
pub struct SourceObservation<'a> {
    partitions: Vec<Partition<'a>>,
}

#[derive(Debug)]
struct Partition<'a> {
    topic: &'a str,
    row: &'a DescribedMirrorPartition,
    fault: Option<ObservedFault>,
}

/// A fault of a partition at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ObservedFault {
    Unavailable,
    /// Its log lacks records that were copied.
    Diverged,
    /// It is gone with the whole cluster.
    Lost,
    /// Somebody has deleted its topic.
    Deleted,
}

impl<'a> SourceObservation<'a> {
    /// Each row comes with its topic's name. `is_source_replaced` says that the source is another
    /// cluster than before, or has lost even its internal topics.
    pub fn new(
        rows: impl IntoIterator<Item = (&'a str, &'a DescribedMirrorPartition)>,
        is_source_replaced: bool,
    ) -> SourceObservation<'a> {
        let partitions = rows.into_iter().map(|(topic, row)| Partition {
            topic,
            row,
            fault: fault_of(row, is_source_replaced),
        });
        SourceObservation { partitions: partitions.collect() }
    }

    /// Whether a fault of the source blocks forwarded writes to any partition.
    #[must_use]
    pub fn has_blocked_writes(&self) -> bool {
        self.partitions.iter().any(|partition| partition.blocking_fault().is_some())
    }

    /// The topics that have a fault. A fragile one must go on counting as fragile, even if its
    /// owner now changes the settings that have caused the fault.
    pub fn faulty_topics(&self) -> impl Iterator<Item = &'a str> {
        self.partitions
            .iter()
            .filter(|partition| partition.fault.is_some())
            .map(|partition| partition.topic)
    }

    /// The trigger that holds now, apart from silence. A topic whose tolerance is unknown counts
    /// as healthy.
    #[must_use]
    pub fn trigger(&self, tolerances: &Tolerances) -> Option<Trigger> {
        if self.existing().any(|partition| partition.is_blocked_by_loss(tolerances)) {
            return Some(Trigger::LostRecords);
        }
        self.is_mostly_unavailable(tolerances).then_some(Trigger::Unavailable)
    }

    /// It takes two majorities. One leaves out what a topic's owner can make unavailable: fragile
    /// topics, and partitions that may never have worked. The other includes those, so that a few
    /// remaining partitions cannot outvote many that work.
    fn is_mostly_unavailable(&self, tolerances: &Tolerances) -> bool {
        let is_down = |partition: &Partition<'_>| {
            partition.fault == Some(ObservedFault::Unavailable)
                && tolerances.contains_key(partition.topic)
        };
        let is_majority_down = |partitions: &[&Partition<'_>]| {
            2 * partitions.iter().filter(|partition| is_down(partition)).count() > partitions.len()
        };
        let all: Vec<_> = self.existing().collect();
        let mut counted = all.clone();
        counted.retain(|partition| {
            tolerances.get(partition.topic).is_none_or(|topic| topic.stays_writable)
        });
        let blocks_writes = counted
            .iter()
            .any(|partition| is_down(partition) && partition.blocking_fault().is_some());
        counted.retain(|partition| partition.row.destination_offset != 0);
        blocks_writes && is_majority_down(&all) && is_majority_down(&counted)
    }

    /// Names the topics that a trigger leaves out, so that operators do not rely on it in vain.
    #[must_use]
    pub fn limitation(&self, tolerances: &Tolerances) -> Option<Problem> {
        let mut fragile: BTreeSet<_> = self.existing().map(|partition| partition.topic).collect();
        fragile.retain(|topic| {
            tolerances
                .get(*topic)
                .is_some_and(|tolerance| !tolerance.stays_writable || !tolerance.keeps_records)
        });
        let topics = List::abbreviated(fragile.into_iter().map(str::to_owned)).non_empty()?;
        Some(Problem::FragileTopicsIgnored { topics })
    }

    pub(super) fn has_direct_writers(&self) -> bool {
        self.partitions.iter().any(|partition| has_direct_writers(partition.row))
    }

    /// For how long all leaders have been watching for direct writers.
    pub(super) fn observed_ms(&self) -> i64 {
        self.existing().map(|partition| observed_ms(partition.row)).min().unwrap_or(0)
    }

    /// Whether a fault of the source keeps some partition from being copied.
    pub(super) fn is_source_failing(&self) -> bool {
        self.existing().any(|partition| partition.fault.is_some() && !partition.is_current())
    }

    /// Why direct writers could have gone unnoticed. Once a mirror `is_armed`, it waits neither
    /// for new topics nor for new leaders, because a busy cluster always has some.
    pub(super) fn doubt(&self, is_armed: bool) -> Option<Problem> {
        let watched: Vec<_> = self
            .existing()
            .filter(|partition| {
                !(partition.has_never_begun() || (is_armed && partition.is_in_first_copy()))
            })
            .collect();
        if watched.is_empty() || watched.iter().any(|partition| partition.is_in_first_copy()) {
            return Some(Problem::FirstCopyIncomplete);
        }
        let behind = watched
            .iter()
            .filter(|partition| !partition.is_current() && !partition.lacks_source_leader());
        let behind: BTreeSet<_> = behind.map(|partition| partition.topic.to_owned()).collect();
        if let Some(topics) = List::abbreviated(behind).non_empty() {
            return Some(Problem::WritersHiddenByLag { topics });
        }
        let is_early = !is_armed && self.observed_ms() < WRITERS_WATCHED_MIN_MS;
        is_early.then_some(Problem::WritersNotWatchedYet)
    }

    fn existing(&self) -> impl Iterator<Item = &Partition<'a>> {
        self.partitions.iter().filter(|partition| partition.fault != Some(ObservedFault::Deleted))
    }
}

impl Partition<'_> {
    /// Whether writes are blocked because the source has lost records.
    fn is_blocked_by_loss(&self, tolerances: &Tolerances) -> bool {
        match self.blocking_fault() {
            Some(ObservedFault::Lost) => true,
            Some(ObservedFault::Diverged) => {
                tolerances.get(self.topic).is_some_and(|tolerance| tolerance.keeps_records)
            }
            Some(ObservedFault::Unavailable | ObservedFault::Deleted) | None => false,
        }
    }

    /// A transaction's marker is a write too, and its producer sends no other while it waits.
    fn blocking_fault(&self) -> Option<ObservedFault> {
        let ForwardingStatus { has_failed_write, awaits_marker, .. } = self.row.forwarding;
        self.fault.filter(|fault| {
            has_failed_write || (awaits_marker && *fault == ObservedFault::Unavailable)
        })
    }

    /// Nobody can write to such a partition, so it hides no direct writer.
    fn lacks_source_leader(&self) -> bool {
        let cause = self.row.outage.cause.as_ref().map(Problem::decode);
        matches!(cause, Some(Problem::SourceLeadersMissing { .. }))
    }

    /// Whether a direct write would be copied, and so noticed, within seconds.
    fn is_current(&self) -> bool {
        self.row.state == MirroringState::Mirroring.name()
            && self.row.forwarding.is_enabled
            && (0..BEHIND_MAX_MS).contains(&self.row.lag_ms)
    }

    fn is_in_first_copy(&self) -> bool {
        self.row.copy_incomplete || (self.row.destination_offset == 0 && !self.is_current())
    }

    /// Whether it has failed before its first record, like a new topic that may not be read.
    fn has_never_begun(&self) -> bool {
        self.row.state == MirroringState::Failed.name() && self.row.destination_offset == 0
    }
}

fn fault_of(row: &DescribedMirrorPartition, is_source_replaced: bool) -> Option<ObservedFault> {
    let loss = TopicLoss::decode(row.source_loss);
    let has_failed = row.state == MirroringState::Failed.name();
    let reason = row.reason.as_ref().filter(|_| has_failed).map(Problem::decode);
    let has_diverged = reason.as_ref().is_some_and(Problem::is_loss_of_records);
    // Without topic ids, a topic that was deleted and created again looks like a lost tail.
    let lacks_id = row.has_own_topic_id && row.source_topic_id.is_nil();
    let is_gone = loss.is_some_and(TopicLoss::is_gone)
        || (has_diverged && lacks_id)
        || matches!(
            reason,
            Some(
                Problem::TopicDeleted
                    | Problem::TopicRecreated { .. }
                    | Problem::ClusterChanged { .. }
            )
        );
    if is_gone {
        // That all topics are gone proves nothing, because they may belong to one user.
        let is_lost = is_source_replaced && !loss.is_some_and(TopicLoss::is_deletion);
        Some(if is_lost { ObservedFault::Lost } else { ObservedFault::Deleted })
    } else if has_diverged {
        Some(ObservedFault::Diverged)
    } else {
        let cause = Problem::decode(row.outage.cause.as_ref()?);
        (!may_be_provoked(&cause)).then_some(ObservedFault::Unavailable)
    }
}

/// A topic's owner can raise `min.insync.replicas` just for the moment of each write. A lasting
/// lack of replicas shows in the source's metadata, and is then reported as another cause.
fn may_be_provoked(cause: &Problem) -> bool {
    use ErrorCode::{NotEnoughReplicas, NotEnoughReplicasAfterAppend};
    matches!(
        cause,
        Problem::SourceFailsWrites { code: NotEnoughReplicas | NotEnoughReplicasAfterAppend }
    )
}
