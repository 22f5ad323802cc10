//! PREPARING: finds the last point shared with the source, truncates the log to it and waits for
//! the followers. `truncation` chooses the point.

use protocol::ids::{LeaderEpoch, Offset, TimestampMs};

use super::leading::{stop, write};
use super::{
    Context, LogEvent, MirrorEffect, Outcome, PartitionMirror, SourceEvent, SourceFacts, Then,
    diverged, failed, keep,
};
use crate::epochs;
use crate::states::{DesiredState, MirroringState};
use crate::stored::StoredState;
use crate::truncation::{self, CommonPrefix, LogFacts, STARTS_OVER};

/// What PREPARING waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PreparingStep {
    /// The log's bounds and newest epoch.
    ReadingLog,
    /// The source's epochs and last mirror epoch.
    AskingSource {
        /// Our log.
        log: LogFacts,
    },
    /// The comparison of our log with the source's.
    Comparing {
        /// Our log.
        log: LogFacts,
        /// The source's leader epoch.
        source_epoch: LeaderEpoch,
        /// What the most recent stop says.
        limit: CommonPrefix,
        /// The newest epoch to compare.
        epoch: LeaderEpoch,
    },
    /// Whether a truncation would remove records that were written here.
    CountingLocalRecords {
        /// The new log end.
        to: Offset,
        /// The source's leader epoch.
        source_epoch: LeaderEpoch,
        /// Whether a transaction that may have begun here is open.
        has_open_transaction: bool,
    },
    /// The truncation of the log.
    Truncating {
        /// The new log end.
        to: Offset,
        /// The source's leader epoch.
        source_epoch: LeaderEpoch,
    },
    /// Followers that still hold more than the leader.
    AwaitingFollowers {
        /// Our log end.
        end: Offset,
        /// The number of offsets truncated.
        records: i64,
        /// Whether the truncation has emptied the log.
        starts_over: bool,
        /// The source's leader epoch.
        source_epoch: LeaderEpoch,
    },
}

impl PreparingStep {
    /// The effects that request the step's result; they may be repeated.
    pub(super) fn effects(&self) -> Vec<MirrorEffect> {
        match self {
            PreparingStep::ReadingLog => vec![MirrorEffect::ReadLog],
            PreparingStep::AskingSource { .. } => vec![MirrorEffect::AskSource],
            PreparingStep::Comparing { epoch, .. } => {
                vec![MirrorEffect::CompareLogs { epoch: *epoch }]
            }
            PreparingStep::CountingLocalRecords { to, .. } => {
                vec![MirrorEffect::CountLocalRecords { from: *to }]
            }
            PreparingStep::Truncating { to, .. } => vec![MirrorEffect::Truncate { to: *to }],
            PreparingStep::AwaitingFollowers { end, .. } => {
                vec![MirrorEffect::AwaitFollowers { end: *end }]
            }
        }
    }
}

pub(super) fn enter(context: Box<Context>) -> Outcome {
    go(context, PreparingStep::ReadingLog)
}

fn go(context: Box<Context>, step: PreparingStep) -> Outcome {
    let effects = step.effects();
    (PartitionMirror::Preparing { context, step }, effects)
}

fn stay(context: Box<Context>, step: PreparingStep) -> Outcome {
    keep(PartitionMirror::Preparing { context, step })
}

/// Handles a stop. A running truncation finishes first, so that its records are counted.
pub(super) fn on_stop_requested(context: Box<Context>, step: PreparingStep) -> Outcome {
    match step {
        PreparingStep::Truncating { .. } => stay(context, step),
        PreparingStep::AwaitingFollowers { end, records, .. } => {
            stop_after_truncation(context, end, records)
        }
        PreparingStep::ReadingLog
        | PreparingStep::AskingSource { .. }
        | PreparingStep::Comparing { .. }
        | PreparingStep::CountingLocalRecords { .. } => stop(context),
    }
}

fn stop_after_truncation(mut context: Box<Context>, end: Offset, records: i64) -> Outcome {
    context.row.note_truncation(end, records);
    stop(context)
}

pub(super) fn on_log(context: Box<Context>, step: PreparingStep, event: LogEvent) -> Outcome {
    match (step, event) {
        (PreparingStep::ReadingLog, LogEvent::Facts(log)) => {
            go(context, PreparingStep::AskingSource { log })
        }
        (
            PreparingStep::CountingLocalRecords { to, source_epoch, has_open_transaction },
            LogEvent::LocalRecords { records, is_minimum },
        ) => {
            // The operator may have accepted the loss meanwhile.
            if records == 0 || !context.keeps_records() {
                return go(context, PreparingStep::Truncating { to, source_epoch });
            }
            if context.row.has_diverged {
                return failed::for_good(context, diverged::refusal(to, records, is_minimum));
            }
            failed::for_good(context, refusal(records, is_minimum, has_open_transaction))
        }
        (
            PreparingStep::Truncating { source_epoch, .. },
            LogEvent::Truncated { log_end, records_truncated, starts_over },
        ) => {
            if context.lead.desired == DesiredState::Stopped {
                return stop_after_truncation(context, log_end, records_truncated);
            }
            let (end, records) = (log_end, records_truncated);
            go(
                context,
                PreparingStep::AwaitingFollowers { end, records, starts_over, source_epoch },
            )
        }
        (
            PreparingStep::AwaitingFollowers { end, records, starts_over, source_epoch },
            LogEvent::FollowersAligned,
        ) => finish(context, end, (records, starts_over), source_epoch),
        (
            step,
            LogEvent::Facts(_)
            | LogEvent::LocalRecords { .. }
            | LogEvent::Truncated { .. }
            | LogEvent::ResetDelayed { .. }
            | LogEvent::FollowersAligned,
        ) => stay(context, step),
    }
}

/// Why local records keep the partition from starting, and the remedies.
fn refusal(records: i64, is_minimum: bool, has_open_transaction: bool) -> String {
    let at_least = if is_minimum { "at least " } else { "" };
    let warning = match has_open_transaction {
        true => "; both abort an open transaction whose commit may have been acknowledged",
        false => "",
    };
    format!(
        "{at_least}{records} record(s) that the source does not have would be truncated: --stop \
         makes the topic writable again, --start with --discard-local-records truncates \
         them{warning}"
    )
}

pub(super) fn on_source(
    context: Box<Context>,
    step: PreparingStep,
    event: SourceEvent,
    now: TimestampMs,
) -> Outcome {
    match (step, event) {
        (PreparingStep::AskingSource { log }, SourceEvent::Facts(facts)) => {
            on_facts(context, log, facts)
        }
        (
            PreparingStep::Comparing { log, source_epoch, limit, .. },
            SourceEvent::Compared(found),
        ) => truncate_to(context, &log, source_epoch, truncation::point(limit, found)),
        (
            step @ (PreparingStep::AskingSource { .. } | PreparingStep::Comparing { .. }),
            SourceEvent::Failed(error),
        ) => {
            let attempt = context.row.attempt;
            match failed::judge(&context, attempt, &error, now) {
                failed::Judgement::Wait { at } => (
                    PartitionMirror::Preparing { context, step },
                    vec![MirrorEffect::SetTimer { at }],
                ),
                failed::Judgement::Fail { failure, row } => failed::begin(context, row, failure),
            }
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

fn on_facts(context: Box<Context>, log: LogFacts, facts: SourceFacts) -> Outcome {
    if let Some(mirror) = facts.mirroring_from_us {
        let attempt = context.row.attempt;
        let reason = format!(
            "mirror loop: the source's mirror \"{mirror}\" is copying this topic from here; \
             stop it there first"
        );
        return failed::on_error(context, attempt, &reason);
    }
    let source_epoch = facts.leader_epoch;
    let limit = match context.row.has_diverged {
        true => Some(truncation::limit_of_copy(&log, &facts)),
        false => truncation::limit(&log, &context.lead.record, &facts),
    };
    match limit {
        Some((limit, LeaderEpoch::NONE)) => {
            truncate_to(context, &log, source_epoch, truncation::point(limit, limit))
        }
        Some((limit, epoch)) => {
            go(context, PreparingStep::Comparing { log, source_epoch, limit, epoch })
        }
        None => {
            let reason = format!(
                "the topic here holds {} records that never came from a mirror; save those you \
                 need, delete the topic and start it again, or mirror another one",
                log.span()
            );
            failed::for_good(context, reason)
        }
    }
}

fn truncate_to(
    context: Box<Context>,
    log: &LogFacts,
    source_epoch: LeaderEpoch,
    to: Offset,
) -> Outcome {
    let was_writable = context.lead.record.was_writable() && !context.row.has_diverged;
    // Its commit may be acknowledged, and no marker gets here any more. The source has aborted it.
    let has_open_transaction = was_writable && !log.open_transactions.is_empty();
    let may_lose_records = has_open_transaction || (to < log.end && !log.is_empty());
    let step = if context.keeps_records() && may_lose_records {
        PreparingStep::CountingLocalRecords { to, source_epoch, has_open_transaction }
    } else if to >= log.end {
        PreparingStep::AwaitingFollowers {
            end: log.end,
            records: 0,
            starts_over: false,
            source_epoch,
        }
    } else {
        PreparingStep::Truncating { to, source_epoch }
    };
    go(context, step)
}

fn finish(
    context: Box<Context>,
    end: Offset,
    (records, starts_over): (i64, bool),
    source_epoch: LeaderEpoch,
) -> Outcome {
    let fence = epochs::needs_bump(context.lead.leader_epoch, source_epoch);
    let (state, then) = if fence {
        (MirroringState::EpochFencing, Then::Fence { source_epoch })
    } else {
        (MirroringState::Mirroring, Then::Mirror)
    };
    let counted =
        (records > 0).then(|| format!("{records} records truncated to agree with the source"));
    let reasons = counted.into_iter().chain(starts_over.then(|| STARTS_OVER.to_owned()));
    let reason = Some(reasons.collect::<Vec<_>>().join("; ")).filter(|text| !text.is_empty());
    let mut row = StoredState { reason, has_diverged: false, ..context.row.moved_to(state) };
    row.note_truncation(end, records);
    write(context, row, then)
}
