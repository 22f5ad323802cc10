//! Copies a compacted log again, without ever being without it. That is needed if compaction has
//! removed older records in favour of some that a truncation discards, or that the source has
//! replaced. Until the end, the discarded records may be all that is left of their keys.
//!
//! 1. The leader writes a successor beside its log (`recopy/reading.rs`). Nothing else changes, so
//!    a stop, a crash or an election only throws the successor away.
//! 2. The controller records the truncation and raises the leader epoch (`truncate.rs`).
//! 3. The successor replaces the log. From step 2 until then, followers are not served.
//! 4. Each follower does the same with the leader's log (`replicas/recopy.rs`).

mod reading;

use std::sync::Arc;

use mirror::patterns::PatternSet;
use mirror::problem::Problem;
use mirror::{LogEvent, MirrorEvent, MirroringState, PartitionMirror, StoredState};
use protocol::ids::{LeaderEpoch, Offset, TimestampMs, TopicIdPartition};
use raft::{MetadataImage, TruncationCause};
use replica::{LeaderEvent, MirroringEvent};
use storage::{ReadView, WholeSuccessor};

use self::reading::SourceCopy;
use super::{MirrorInput, MirrorRunner};
use crate::partition::{PartitionMsg, send};
use crate::runtime::tasks::AbortOnDrop;

/// How far a leader has come. The state machine repeats its effect for each step.
#[derive(Debug)]
pub(super) enum Recopy {
    /// The log has refused a truncation that would have emptied it.
    Due,
    Reading {
        _task: AbortOnDrop,
    },
    /// The successor waits for the controller.
    Whole(WholeSuccessor),
    Replacing,
}

/// Whether the log may get a successor. A replacement is emptied instead, because the live topic
/// has all of it that matters.
pub(super) fn is_possible(runner: &MirrorRunner) -> bool {
    runner.source.staging_id.is_none()
}

/// Whether a truncation at `to` is known to need a successor. Without `to`, the log is outdated.
pub(super) fn is_needed(runner: &MirrorRunner, to: Option<Offset>) -> bool {
    let view = &runner.lease.view;
    let empties_log = to.is_none_or(|to| to >= view.log_start() && view.starts_over_at(to));
    runner.recopy.is_some() || (empties_log && is_possible(runner))
}

/// Takes the next step. Only the records below `to` stay, or all without it.
pub(super) fn advance(
    runner: &mut MirrorRunner,
    machine: &PartitionMirror,
    to: Option<Offset>,
) -> Option<MirroringEvent> {
    let log_end = runner.lease.view.log_end();
    let kept_end = to.unwrap_or(log_end);

    let next = match runner.recopy.take().unwrap_or(Recopy::Due) {
        Recopy::Due | Recopy::Reading { .. } | Recopy::Whole(_) if machine.is_stop_requested() => {
            runner.shared.holes.set_obstacle(None);
            let untouched =
                LogEvent::Truncated { log_end, records_truncated: 0, starts_over: false };
            return Some(MirroringEvent::Happened(untouched.into()));
        }
        Recopy::Due => begin_reading(runner, kept_end),
        Recopy::Whole(successor) => {
            if is_announced(runner, machine, to, &successor) {
                replace(runner, successor, kept_end);
                runner.recopy = Some(Recopy::Replacing);
                return Some(MirroringEvent::LogReplaced);
            }
            Recopy::Whole(successor)
        }
        waiting @ (Recopy::Reading { .. } | Recopy::Replacing) => waiting,
    };
    runner.recopy = Some(next);
    None
}

/// Takes the result of the reading, or with `None` the log's refusal to be truncated. Returns
/// whether the next step is due.
pub(super) fn on_progress(
    runner: &mut MirrorRunner,
    machine: &PartitionMirror,
    successor: Option<WholeSuccessor>,
) -> bool {
    let next = match (&runner.recopy, successor) {
        (None, None) if machine.truncation_epoch().is_some() => Recopy::Due,
        (Some(Recopy::Reading { .. }), Some(successor)) => Recopy::Whole(successor),
        (None | Some(_), None | Some(_)) => return false,
    };
    runner.recopy = Some(next);
    true
}

/// The row for a new leader. If a start has replaced its log, and was interrupted before the next
/// row, the log ends with the source's records. It must then be compared and stopped as a copy.
/// Another replica may still have the old log, so each leader looks at its own.
pub(super) fn with_replaced_log(
    image: &MetadataImage,
    id: TopicIdPartition,
    log: &ReadView,
    row: StoredState,
) -> StoredState {
    let is_preparing = row.state == MirroringState::Preparing
        || (row.previous == MirroringState::Preparing
            && matches!(row.state, MirroringState::Failed | MirroringState::Stopping));
    let since_stop = image
        .logs()
        .partition(id)
        .and_then(|partition| partition.history.truncations_since(TimestampMs::NONE).last());
    let is_replaced = since_stop.is_some_and(|truncation| {
        let discarded = truncation.first_discarded_epoch..=truncation.last_discarded_epoch;
        let epoch = log.last_epoch();
        log.log_end() > truncation.offset
            && epoch != LeaderEpoch::NONE
            && !discarded.contains(&epoch)
    });

    StoredState { has_diverged: row.has_diverged || (is_preparing && is_replaced), ..row }
}

fn begin_reading(runner: &mut MirrorRunner, kept_end: Offset) -> Recopy {
    tracing::warn!(
        topic = %runner.shared.topic, partition = %runner.shared.partition,
        mirror = %runner.mirror, %kept_end,
        "compaction has relied on records that the source lacks: copying the log again, beside \
         the old one"
    );
    // The log serves its readers until its successor is whole.
    runner.truncation = None;

    let image = runner.host.image();
    // The controller has validated the patterns.
    let offset_topics = PatternSet::new(&image.offset_topics(&runner.mirror)).unwrap_or_default();
    let copy = SourceCopy {
        host: Arc::clone(&runner.host),
        services: Arc::clone(&runner.services),
        holes: Arc::clone(&runner.shared.holes),
        config: runner.shared.log_config(&runner.host, &image),
        view: Arc::clone(&runner.lease.view),
        mirror: runner.mirror.clone(),
        source: runner.source.clone(),
        kept_end,
        holds_positions: offset_topics.matches(&runner.shared.topic),
    };

    let generation = runner.generation;
    let task = runner.tasks.spawn(async move {
        PartitionMsg::Mirror(match copy.run().await {
            Ok(successor) => MirrorInput::Recopy { generation, successor: Some(successor) },
            Err(reason) => {
                let event = MirroringEvent::Happened(MirrorEvent::StepFailed { reason });
                MirrorInput::Outcome { generation, event }
            }
        })
    });
    Recopy::Reading { _task: AbortOnDrop::new(task) }
}

/// Whether the controller has raised the epoch, and marked the followers. If not, requests it.
fn is_announced(
    runner: &mut MirrorRunner,
    machine: &PartitionMirror,
    to: Option<Offset>,
    successor: &WholeSuccessor,
) -> bool {
    if !runner.prepare_truncation(machine, to, successor.last_epoch()) {
        return false;
    }

    let me = runner.host.node_id();
    let image = runner.host.image();
    let are_marked = image.logs().partition(runner.shared.id()).is_some_and(|partition| {
        let mut followers = partition.replicas.iter().filter(|id| **id != me);
        followers.all(|id| partition.truncation_cause(*id) == Some(TruncationCause::Mirror))
    });
    if !are_marked {
        // A replica has been added, or the epoch has risen for another reason.
        runner.truncation = None;
        runner.prepare_truncation(machine, to, successor.last_epoch());
    }
    are_marked
}

fn replace(runner: &MirrorRunner, successor: WholeSuccessor, kept_end: Offset) {
    // A stop or a pause ends the pending truncation without waiting for the log.
    let blocks_readers = runner.shared.begin_truncation();
    let on_truncated = runner.truncation_reporter(kept_end);
    let partition = runner.partition.clone();
    let on_replaced = Box::new(move |result| {
        drop(blocks_readers);
        // Without followers, nothing else would commit the new records.
        send(&partition, PartitionMsg::Leader(LeaderEvent::LogEndMoved));
        on_truncated(result);
    });

    match runner.host.log_dir() {
        Ok(log_dir) => log_dir.replace(&runner.lease, successor, kept_end, on_replaced),
        Err(error) => runner.fail_step(Problem::other(error)),
    }
}
