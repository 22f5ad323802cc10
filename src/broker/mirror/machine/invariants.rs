//! The invariants of the mirror state machine, which debug builds check after every event. They
//! hold for any event and any stored row.

use super::{MirrorEffect, PartitionMirror, PreparingStep, WriteAccess};
use crate::states::MirroringState::{Mirroring, Preparing, Stopped, Stopping};

impl PartitionMirror {
    /// Asserts that this state may follow `before`, and may have these effects.
    pub(super) fn check_invariants(&self, before: &PartitionMirror, effects: &[MirrorEffect]) {
        if let Some(row) = self.row() {
            assert_eq!(row.state, self.state(), "a state is entered only once it is durable");
        }
        if self.write_access() == WriteAccess::Allowed {
            let is_recorded = self.lead().is_some_and(|lead| lead.record.stopped);
            assert!(is_recorded, "clients write only while the controller's log has the stop");
        }
        self.check_consent(before);
        for effect in effects {
            self.check_effect(effect);
        }
    }

    fn check_consent(&self, before: &PartitionMirror) {
        if let Self::Failed { context, .. } = self {
            assert!(!context.may_discard, "consent is never kept for a later loss");
        }
        if let Self::Preparing { context, step: PreparingStep::Truncating { .. } } = self
            && let Self::Preparing { step, .. } = before
            && let PreparingStep::QueryingSource { log } | PreparingStep::Comparing { log, .. } =
                step
        {
            assert!(
                log.is_empty() || !context.keeps_records(),
                "without consent, a truncation first counts the records that it would remove"
            );
        }
    }

    fn check_effect(&self, effect: &MirrorEffect) {
        let state = self.state();
        let own_epoch = self.lead().map(|lead| lead.leader_epoch);
        match effect {
            MirrorEffect::Announce { to, .. } => {
                assert_eq!(*to, state, "a state is announced only once it is durable");
            }
            MirrorEffect::QuerySource
            | MirrorEffect::CompareLogs { .. }
            | MirrorEffect::ProbeSource => {
                assert!(![Stopping, Stopped].contains(&state), "a stop never needs the source");
            }
            MirrorEffect::StartFetching { leader_epoch } => {
                assert_eq!(state, Mirroring, "records are copied only once MIRRORING is durable");
                assert!(!self.is_repairing(), "a log does not grow while it is being emptied");
                assert_eq!(Some(*leader_epoch), own_epoch, "a fetcher gets the current epoch");
            }
            MirrorEffect::Truncate { .. } => {
                assert_eq!(state, Preparing, "a log is truncated only once PREPARING is durable");
            }
            MirrorEffect::Reset { .. } | MirrorEffect::CopyAgain => {
                assert!(self.is_repairing(), "a log is emptied only while it cannot grow");
            }
            MirrorEffect::AppendAborts | MirrorEffect::AppendReset => {
                assert_eq!(state, Stopping, "a stop appends only once STOPPING is durable");
                assert!(
                    own_epoch > self.row().map(|row| row.last_mirror_epoch),
                    "a stop appends in an epoch above those of all mirrored records"
                );
            }
            MirrorEffect::RecordStop { .. } => {
                assert_eq!(state, Stopped, "the controller learns only of a durable stop");
            }
            MirrorEffect::StartLeaderEpoch => {
                let is_writable = self.write_access() == WriteAccess::Allowed;
                assert!(is_writable, "until a stop, only batches add epochs to the log");
            }
            MirrorEffect::ReadState
            | MirrorEffect::WriteState(_)
            | MirrorEffect::ReadLog
            | MirrorEffect::CountRemoval(_)
            | MirrorEffect::ReportGap { .. }
            | MirrorEffect::AwaitFollowers { .. }
            | MirrorEffect::BumpLeaderEpoch { .. }
            | MirrorEffect::StopFetching
            | MirrorEffect::AwaitHighWatermark
            | MirrorEffect::ShrinkIsr
            | MirrorEffect::FindReset { .. }
            | MirrorEffect::SetTimer { .. }
            | MirrorEffect::CancelTimer => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "a stop appends only once STOPPING is durable")]
    fn effect_without_its_durable_state_is_detected() {
        let state = PartitionMirror::Following;
        state.check_invariants(&state, &[MirrorEffect::AppendAborts]);
    }
}
