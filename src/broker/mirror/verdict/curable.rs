//! Splits the faults of a copy by what cures them, so that no finding offers a command that would
//! not work for one of its topics.

use super::facts::PartitionFacts;
use crate::problem::Problem;
use crate::protection::UnprotectedCause;

/// The problem of a partition for which the usual remedy of its `cause` would fail.
pub(super) fn special_problem(
    cause: UnprotectedCause,
    partition: &PartitionFacts<'_>,
    is_topic_written: bool,
) -> Option<Problem> {
    if cause == UnprotectedCause::PartlyStopped && is_topic_written {
        // A start refuses to discard the new records.
        return Some(Problem::StoppedTopicsWritten);
    }
    if cause == UnprotectedCause::Paused && partition.is_excluded {
        // An excluded topic cannot be resumed.
        return Some(Problem::ExcludedTopicsPaused);
    }
    if cause != UnprotectedCause::Failed {
        return None;
    }
    if partition.progress.is_reading_denied {
        return Some(Problem::ReadingDenied);
    }
    let reason = Problem::decode(partition.row.reason.as_ref()?);
    if matches!(reason, Problem::NotAuthenticated { .. }) {
        // A fetcher can be refused long before the mirror's coordinator has to log in again.
        return Some(Problem::SourceUnusable { cause: reason.into() });
    }
    outlasts_retries(&reason).then(|| Problem::PartitionsBlocked { cause: reason.into() })
}

/// Whether applications have written to a stopped partition.
pub(super) fn is_written(partition: &PartitionFacts<'_>) -> bool {
    let end_at_stop = partition.row.failover.log_end_offset;
    end_at_stop >= 0 && partition.progress.destination_offset > Some(end_at_stop)
}

/// Whether the two logs or topics disagree in a way that needs the operator's decision.
fn outlasts_retries(reason: &Problem) -> bool {
    matches!(
        reason,
        Problem::TopicDeleted
            | Problem::TopicRecreated { .. }
            | Problem::ClusterChanged { .. }
            | Problem::OldFormat
            | Problem::CopyOutdated
            | Problem::Diverged { .. }
            | Problem::KeysLostAtSource { .. }
            | Problem::StartWouldRemoveRecords { .. }
            | Problem::MirrorLoop { .. }
            | Problem::NeverMirrored { .. }
            | Problem::EpochTooHigh { .. }
    )
}

/// Problems with the same key share a finding.
pub(super) fn key(problem: &Problem) -> String {
    let Problem::PartitionsBlocked { cause } = problem else { return problem.code().to_owned() };
    cause.code().to_owned()
}
