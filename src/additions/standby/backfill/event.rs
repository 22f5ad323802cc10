//! The progress that a backfill reports while it runs.

use std::time::Duration;

use mirror::problem::Problem;
use protocol::ids::TopicPartition;

use super::error::Error;
use crate::codes::FailbackDetail;

/// Something that the caller may want to show.
#[derive(Debug)]
pub enum BackfillEvent<'a> {
    /// A step has begun. Steps never overlap.
    Began(ProgressStep),
    /// The step has succeeded, failed or been cancelled.
    Ended,
    /// More records have been backfilled or counted.
    Progress(PassProgress),
    /// Backfilling a partition has failed, and is tried again.
    Retrying { progress: PassProgress, partition: &'a TopicPartition, cause: &'a Error },
    /// The run waits for the end of a transaction in this partition of the source. The event is
    /// repeated while the wait lasts.
    WaitingForTransaction { partition: &'a TopicPartition, waited: Duration },
    /// The staging logs have yet to copy this much from the source.
    StagingBacklog {
        offsets_left: i64,
        offsets_total: i64,
        problem: Option<&'a Problem>,
        /// Where a transaction begins that has to end first.
        transaction: Option<(&'a TopicPartition, i64)>,
    },
    /// The run goes on although some replicas of these partitions lack the staging log.
    ReplicasLeftOut(&'a [TopicPartition]),
    /// A round of the drain has found these signs that clients are still at work.
    DrainWaiting(&'a [FailbackDetail]),
}

/// A part of a run that may take long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProgressStep {
    ReadingSource,
    Exporting,
    /// Transactions at the source may still hold offsets of the groups.
    AwaitingOffsets,
    /// Empty partitions of the source are brought to the offsets at which the standby's logs
    /// begin.
    Padding,
    /// A dry run's pass over the partitions.
    Counting,
    /// A pass over the partitions. A drain makes one in every round.
    Backfilling,
    /// The staging logs catch up with what was backfilled.
    Staging,
    MovingGroups,
}

/// How far one pass over the partitions has come.
#[derive(Clone, Copy, Debug)]
pub struct PassProgress {
    pub offsets_done: i64,
    pub offsets_total: i64,
    /// The size of the keys, values and headers so far.
    pub bytes: usize,
}

/// Sends events to the caller.
#[derive(Clone, Copy)]
pub struct Events<'a>(pub &'a dyn Fn(BackfillEvent<'_>));

impl<'a> Events<'a> {
    pub fn send(self, event: BackfillEvent<'_>) {
        self.0(event);
    }

    /// Reports the start of a step. The step ends when the guard is dropped.
    pub fn begin(self, step: ProgressStep) -> StepGuard<'a> {
        self.send(BackfillEvent::Began(step));
        StepGuard(self)
    }
}

/// Reports the end of a step when it is dropped.
#[must_use]
pub struct StepGuard<'a>(Events<'a>);

impl Drop for StepGuard<'_> {
    fn drop(&mut self) {
        self.0.send(BackfillEvent::Ended);
    }
}
