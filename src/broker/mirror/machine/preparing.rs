//! PREPARING: finds the last point shared with the source, truncates the log to it and waits for
//! the followers. `truncation` chooses the point.

use protocol::ids::{LeaderEpoch, Offset, TimestampMs};

use super::leading::{stop, write};
use super::{
    Context, LogEvent, MirrorEffect, NextStep, PartitionMirror, SourceEvent, SourceFacts,
    TransitionOutcome, failed, keep,
};
use crate::epochs;
use crate::problem::Problem;
use crate::removal::StartPlan;
use crate::standby::failback;
use crate::states::{DesiredState, MirroringState};
use crate::stored::StoredState;
use crate::truncation::{self, CommonPrefix, LogFacts};

/// The step that a partition in PREPARING is waiting for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PreparingStep {
    /// The log's bounds and newest epoch.
    ReadingLog,
    /// The source's epochs and last mirror epoch.
    QueryingSource {
        /// Our log.
        log: LogFacts,
    },
    /// The comparison of our log with the source's.
    Comparing {
        /// Our log.
        log: LogFacts,
        /// The source's leader epoch.
        source_epoch: LeaderEpoch,
        /// The limit that the most recent stop puts on the common prefix.
        limit: CommonPrefix,
        /// The newest epoch to compare.
        epoch: LeaderEpoch,
        /// The source's epoch of the last backfilled record; `NONE` without one.
        backfilled_epoch: LeaderEpoch,
    },
    /// Whether the start would remove records that need the operator's consent.
    CountingRemoval {
        /// The changes that the start would make to the log.
        plan: StartPlan,
        /// The log end before it.
        log_end: Offset,
        /// The source's leader epoch.
        source_epoch: LeaderEpoch,
        /// Whether a transaction that may have begun here is open.
        has_open_transaction: bool,
    },
    /// The truncation of the log.
    Truncating {
        /// The new log end.
        to: Offset,
        /// At most this many records count as truncated. Those that were backfilled do not,
        /// because they are copied again from the source.
        records_max: i64,
        /// The source's leader epoch.
        source_epoch: LeaderEpoch,
    },
    /// Followers that still hold more than the leader.
    AwaitingFollowers {
        /// Our log end.
        end: Offset,
        /// Where the log was truncated. A log that was copied again ends above that.
        to: Offset,
        /// The number of offsets truncated.
        records: i64,
        /// Whether the whole log had to be copied again.
        starts_over: bool,
        /// The source's leader epoch.
        source_epoch: LeaderEpoch,
    },
}

impl PreparingStep {
    /// The effects that request the step's result; they may be repeated.
    fn effects(&self) -> Vec<MirrorEffect> {
        match self {
            PreparingStep::ReadingLog => vec![MirrorEffect::ReadLog],
            PreparingStep::QueryingSource { .. } => vec![MirrorEffect::QuerySource],
            PreparingStep::Comparing { epoch, backfilled_epoch, .. } => {
                vec![MirrorEffect::CompareLogs {
                    epoch: *epoch,
                    backfilled_epoch: *backfilled_epoch,
                }]
            }
            PreparingStep::CountingRemoval { plan, .. } => vec![MirrorEffect::CountRemoval(*plan)],
            PreparingStep::Truncating { to, .. } => vec![MirrorEffect::Truncate { to: *to }],
            PreparingStep::AwaitingFollowers { end, .. } => {
                vec![MirrorEffect::AwaitFollowers { end: *end }]
            }
        }
    }
}

pub(super) fn enter(context: Box<Context>) -> TransitionOutcome {
    start_step(context, PreparingStep::ReadingLog)
}

pub(super) fn start_step(context: Box<Context>, step: PreparingStep) -> TransitionOutcome {
    let effects = step.effects();
    (PartitionMirror::Preparing { context, step }, effects)
}

fn stay(context: Box<Context>, step: PreparingStep) -> TransitionOutcome {
    keep(PartitionMirror::Preparing { context, step })
}

/// Handles a stop. A running truncation finishes first, so that its records are counted.
pub(super) fn on_stop_requested(context: Box<Context>, step: PreparingStep) -> TransitionOutcome {
    match step {
        PreparingStep::Truncating { .. } => stay(context, step),
        PreparingStep::AwaitingFollowers { end, to, records, .. } => {
            stop_after_truncation(context, to, end, records)
        }
        PreparingStep::ReadingLog
        | PreparingStep::QueryingSource { .. }
        | PreparingStep::Comparing { .. }
        | PreparingStep::CountingRemoval { .. } => stop(context),
    }
}

fn stop_after_truncation(
    mut context: Box<Context>,
    to: Offset,
    end: Offset,
    records: i64,
) -> TransitionOutcome {
    context.row.note_truncation(to, records);
    // A log that was replaced ends with the source's records, and is stopped like any copy.
    context.row.has_diverged |= to < end;
    stop(context)
}

pub(super) fn on_log(
    context: Box<Context>,
    step: PreparingStep,
    event: LogEvent,
) -> TransitionOutcome {
    match (step, event) {
        (PreparingStep::ReadingLog, LogEvent::Facts(log)) => {
            start_step(context, PreparingStep::QueryingSource { log })
        }
        (
            PreparingStep::CountingRemoval { plan, log_end, source_epoch, has_open_transaction },
            LogEvent::Removal(removal),
        ) => {
            let removals = removal.items();
            // The operator may have accepted the loss meanwhile.
            if removals.count == 0 || !context.keeps_records() {
                return start_step(context, truncation_step(plan, log_end, source_epoch));
            }
            let reason = if context.row.has_diverged && removal.local.count > 0 {
                Problem::Diverged {
                    offset: plan.to.0,
                    records: removal.local.count,
                    minimum: removal.local.is_minimum,
                }
            } else {
                Problem::StartWouldRemoveRecords { removals, aborts: has_open_transaction }
            };
            failed::permanently(context, reason)
        }
        (
            PreparingStep::Truncating { to, records_max, source_epoch },
            LogEvent::Truncated { log_end, records_truncated, starts_over },
        ) => {
            let end = log_end;
            let to = if starts_over { to.min(end) } else { end };
            let records = records_truncated.min(records_max);
            if context.lead.desired == DesiredState::Stopped {
                return stop_after_truncation(context, to, end, records);
            }
            start_step(
                context,
                PreparingStep::AwaitingFollowers { end, to, records, starts_over, source_epoch },
            )
        }
        (
            PreparingStep::AwaitingFollowers { to, records, starts_over, source_epoch, .. },
            LogEvent::FollowersAligned,
        ) => finish(context, to, records, starts_over, source_epoch),
        (
            step,
            LogEvent::Facts(_)
            | LogEvent::Removal(_)
            | LogEvent::Truncated { .. }
            | LogEvent::FollowersAligned,
        ) => stay(context, step),
    }
}

pub(super) fn on_source(
    context: Box<Context>,
    step: PreparingStep,
    event: SourceEvent,
    now: TimestampMs,
) -> TransitionOutcome {
    match (step, event) {
        (PreparingStep::QueryingSource { log }, SourceEvent::Facts(facts)) => {
            on_facts(context, log, facts)
        }
        // A backfill counts only once the source is known to be the same cluster. A comparison
        // that began before that has not looked for its records.
        (PreparingStep::Comparing { log, backfilled_epoch, .. }, SourceEvent::Compared(_))
            if backfilled_epoch != backfilled_epoch_of(&context) =>
        {
            start_step(context, PreparingStep::QueryingSource { log })
        }
        (
            PreparingStep::Comparing { log, source_epoch, limit, .. },
            SourceEvent::Compared(found),
        ) => truncate_to(context, &log, source_epoch, limit, found),
        (
            step @ (PreparingStep::QueryingSource { .. } | PreparingStep::Comparing { .. }),
            SourceEvent::Failed(error),
        ) => {
            let attempt = context.row.attempt;
            failed::on_source_error(context, attempt, &error, now, |context, retry_at| {
                (
                    PartitionMirror::Preparing { context, step },
                    vec![MirrorEffect::SetTimer { at: retry_at }],
                )
            })
        }
        (
            step,
            SourceEvent::Facts(_)
            | SourceEvent::Compared(_)
            | SourceEvent::Failed(_)
            | SourceEvent::Reached,
        ) => stay(context, step),
    }
}

fn on_facts(context: Box<Context>, log: LogFacts, facts: SourceFacts) -> TransitionOutcome {
    if let Some(mirror) = facts.mirroring_from_us {
        let attempt = context.row.attempt;
        return failed::on_error(context, attempt, Problem::MirrorLoop { mirror });
    }

    let source_epoch = facts.leader_epoch;
    let limit = if context.row.has_diverged {
        Some(truncation::limit_of_copy(&log, &facts))
    } else {
        let record = failback::with_implied_stop(context.lead.record);
        let has_stored_stop = context.row.last_mirror_epoch != LeaderEpoch::NONE;
        truncation::limit(&log, &record, has_stored_stop, &facts)
    };

    match limit {
        // Without an epoch to compare, the comparison is skipped only if no record stays and none
        // was backfilled. Otherwise it is still needed, to learn the source's log start and end.
        Some((limit, LeaderEpoch::NONE))
            if context.lead.record.backfilled.is_none()
                && truncation::point(limit, limit) <= log.start =>
        {
            truncate_to(context, &log, source_epoch, limit, limit)
        }
        Some((limit, epoch)) => {
            let backfilled_epoch = backfilled_epoch_of(&context);
            let step =
                PreparingStep::Comparing { log, source_epoch, limit, epoch, backfilled_epoch };
            start_step(context, step)
        }
        None => failed::permanently(context, Problem::NeverMirrored { records: log.span() }),
    }
}

fn backfilled_epoch_of(context: &Context) -> LeaderEpoch {
    context.lead.record.backfilled.map_or(LeaderEpoch::NONE, |range| range.source_epoch)
}

fn truncate_to(
    context: Box<Context>,
    log: &LogFacts,
    source_epoch: LeaderEpoch,
    limit: CommonPrefix,
    compared: CommonPrefix,
) -> TransitionOutcome {
    if let Some(offset) = compared.lost_key.filter(|_| context.keeps_records()) {
        return failed::permanently(context, Problem::KeysLostAtSource { offset: offset.0 });
    }

    let to = truncation::point(limit, compared);
    let source_start = compared.source_start;
    let was_writable = context.lead.record.was_writable() && !context.row.has_diverged;

    // An open transaction counts as a loss: its commit may have been acknowledged, but no marker
    // will arrive here any more, and the source has aborted it.
    let has_open_transaction = was_writable && !log.open_transactions.is_empty();
    let discards = has_open_transaction || (to < log.end && !log.is_empty());
    let may_lose_records = discards || (source_start > log.start && !log.is_empty());

    let follows_deletions = !was_writable;
    let mut plan = StartPlan { to, local_from: to, source_start, discards, follows_deletions };
    if was_writable {
        failback::correct_plan(&context.lead.record, &mut plan, compared.source_end);
    }

    let log_end = log.end;
    let step = if context.keeps_records() && may_lose_records {
        PreparingStep::CountingRemoval { plan, log_end, source_epoch, has_open_transaction }
    } else {
        truncation_step(plan, log_end, source_epoch)
    };
    start_step(context, step)
}

fn truncation_step(plan: StartPlan, end: Offset, source_epoch: LeaderEpoch) -> PreparingStep {
    let StartPlan { to, local_from, .. } = plan;
    if to < end {
        let records_max = if local_from > to { end.since(local_from).max(0) } else { i64::MAX };
        return PreparingStep::Truncating { to, records_max, source_epoch };
    }
    PreparingStep::AwaitingFollowers { end, to: end, records: 0, starts_over: false, source_epoch }
}

fn finish(
    mut context: Box<Context>,
    end: Offset,
    records: i64,
    starts_over: bool,
    source_epoch: LeaderEpoch,
) -> TransitionOutcome {
    // Only the first fetch shows whether the copy is outdated. The start's consent covers that.
    context.may_discard |= !context.row.has_diverged && !context.keeps_records();

    let needs_bump = epochs::needs_bump(context.lead.leader_epoch, source_epoch);
    let (state, then) = if needs_bump {
        (MirroringState::EpochFencing, NextStep::Fence { source_epoch })
    } else {
        (MirroringState::Mirroring, NextStep::Mirror)
    };
    let truncated = (records > 0).then_some(Problem::Truncated { records });
    let emptied = starts_over.then_some(Problem::TruncatedBelowCompaction);
    let reason = Problem::several(truncated.into_iter().chain(emptied));
    let mut row = StoredState { reason, has_diverged: false, ..context.row.moved_to(state) };
    row.note_truncation(end, records);
    write(context, row, then)
}
