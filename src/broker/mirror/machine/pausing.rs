//! PAUSING: removes the fetcher. PAUSED has no steps of its own.

use protocol::ids::TimestampMs;

use super::leading::write;
use super::{
    Context, MirrorEffect, NextStep, PartitionMirror, StopEvent, TransitionOutcome, keep,
};
use crate::states::MirroringState;

pub(super) fn enter(context: Box<Context>) -> TransitionOutcome {
    (PartitionMirror::Pausing { context }, vec![MirrorEffect::StopFetching])
}

pub(super) fn on_stop(context: Box<Context>, event: &StopEvent) -> TransitionOutcome {
    match event {
        StopEvent::FetchingStopped => {
            let row = context.row.moved_to(MirroringState::Paused);
            write(context, row, NextStep::StayPaused)
        }
        StopEvent::HighWatermarkReached(_)
        | StopEvent::AbortsAppended
        | StopEvent::ResetSearched { .. }
        | StopEvent::ResetAppended => keep(PartitionMirror::Pausing { context }),
    }
}

pub(super) fn on_step_failed(context: Box<Context>, now: TimestampMs) -> TransitionOutcome {
    let retry_at = context.lead.local_retry_time(1, now);
    (PartitionMirror::Pausing { context }, vec![MirrorEffect::SetTimer { at: retry_at }])
}
