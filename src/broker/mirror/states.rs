//! The states of a mirror partition, their names and wire values, and the legal transitions.
//! `machine` decides which transition to take.

use std::fmt;

/// The state of a mirror partition, as stored in `__mirror_state` and shown by describe.
///
/// The bytes are those of KIP-1279; the names are upper case with underscores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MirroringState {
    /// The log is truncated to the last point it shares with the source.
    ///
    /// Writes: none. Fetches: none; followers apply the truncation. Next: EPOCH_FENCING or
    /// MIRRORING once no follower holds more than the leader, STOPPING on a stop, FAILED.
    Preparing = 0,
    /// Our leader epoch is too close to the source's; a bump is requested from the controller.
    ///
    /// Writes: none. Fetches: none. Next: MIRRORING once our leader epoch is high enough, STOPPING
    /// on a stop, FAILED.
    EpochFencing = 1,
    /// The leader copies the source's batches byte for byte.
    ///
    /// Writes: the mirror fetcher. Fetches: the leader from the source, followers from the leader.
    /// Next: EPOCH_FENCING when a batch's epoch is above the leader's, PREPARING when the source's
    /// log has diverged, PAUSING, STOPPING, FAILED.
    Mirroring = 2,
    /// The fetcher is being removed for a pause.
    ///
    /// Writes: no new ones. Fetches: ending. Next: PAUSED once the fetcher is gone, STOPPING.
    Pausing = 3,
    /// Nothing is fetched; the topic stays read-only.
    ///
    /// Writes: none. Fetches: none. Next: MIRRORING on resume, STOPPING on a stop.
    Paused = 4,
    /// The failover's steps are running; they never need the source.
    ///
    /// Writes: only ABORT markers and the producer-id reset. Fetches: none. Next: only STOPPED.
    Stopping = 5,
    /// An ordinary writable partition that once was a mirror.
    ///
    /// Writes: clients, once the controller's log has the stop too. Next: PREPARING on a start.
    Stopped = 6,
    /// An error interrupted the work; its reason, the attempt and the state to return to are
    /// stored.
    ///
    /// Writes: none. Fetches: none. Next: the previous state by itself, STOPPING on a stop.
    Failed = 7,
    /// No state is recorded.
    ///
    /// Writes: none. Fetches: none. Next: PREPARING on a start, STOPPING on a stop.
    Unknown = 16,
}

/// The state that the operator has requested for a mirror topic, as recorded in the controller's
/// log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DesiredState {
    /// Copy from the source.
    Active,
    /// Stay as it is, read-only.
    Paused,
    /// Become an ordinary writable topic.
    Stopped,
}

impl MirroringState {
    /// Every state, in the order of the bytes.
    pub const ALL: [MirroringState; 9] = [
        MirroringState::Preparing,
        MirroringState::EpochFencing,
        MirroringState::Mirroring,
        MirroringState::Pausing,
        MirroringState::Paused,
        MirroringState::Stopping,
        MirroringState::Stopped,
        MirroringState::Failed,
        MirroringState::Unknown,
    ];

    /// The byte on the wire and in `__mirror_state`.
    #[must_use]
    pub const fn as_i8(self) -> i8 {
        self as i8
    }

    /// The state of a byte; −1 means UNKNOWN too. `None` for an undefined byte.
    #[must_use]
    pub fn from_i8(byte: i8) -> Option<MirroringState> {
        if byte == -1 {
            return Some(MirroringState::Unknown);
        }
        MirroringState::ALL.into_iter().find(|state| state.as_i8() == byte)
    }

    /// The upper-case name that DescribeMirrors and the command line show.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            MirroringState::Preparing => "PREPARING",
            MirroringState::EpochFencing => "EPOCH_FENCING",
            MirroringState::Mirroring => "MIRRORING",
            MirroringState::Pausing => "PAUSING",
            MirroringState::Paused => "PAUSED",
            MirroringState::Stopping => "STOPPING",
            MirroringState::Stopped => "STOPPED",
            MirroringState::Failed => "FAILED",
            MirroringState::Unknown => "UNKNOWN",
        }
    }

    /// The state with this upper-case name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<MirroringState> {
        MirroringState::ALL.into_iter().find(|state| state.name() == name)
    }

    /// Whether a row in state `self` may be followed by one in state `next`.
    ///
    /// The same state is always allowed: a new leader claims the partition with such a row, and
    /// STOPPING records its progress.
    #[must_use]
    pub const fn may_become(self, next: MirroringState) -> bool {
        use MirroringState::{
            EpochFencing, Failed, Mirroring, Paused, Pausing, Preparing, Stopped, Stopping,
            Unknown,
        };
        match self {
            Unknown => matches!(next, Unknown | Preparing | Mirroring | Stopping),
            Preparing => {
                matches!(next, Preparing | EpochFencing | Mirroring | Stopping | Failed)
            }
            EpochFencing => matches!(next, EpochFencing | Mirroring | Stopping | Failed),
            Mirroring => {
                matches!(next, Mirroring | Preparing | EpochFencing | Pausing | Stopping | Failed)
            }
            Pausing => matches!(next, Pausing | Paused | Stopping),
            Paused => matches!(next, Paused | Mirroring | Stopping),
            Stopping => matches!(next, Stopping | Stopped),
            Stopped => matches!(next, Stopped | Preparing),
            Failed => {
                matches!(next, Failed | Preparing | EpochFencing | Mirroring | Stopping)
            }
        }
    }

    /// Whether Start accepts a partition in this state.
    #[must_use]
    pub const fn accepts_start(self) -> bool {
        matches!(self, MirroringState::Unknown | MirroringState::Stopped | MirroringState::Failed)
    }
}

impl fmt::Display for MirroringState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_state_round_trips_through_its_byte_and_name() {
        for state in MirroringState::ALL {
            assert_eq!(MirroringState::from_i8(state.as_i8()), Some(state));
            assert_eq!(MirroringState::from_name(state.name()), Some(state));
            assert!(state.may_become(state), "{state} may be written again");
        }
        assert_eq!(MirroringState::from_i8(-1), Some(MirroringState::Unknown));
        assert_eq!(MirroringState::from_i8(8), None);
    }

    #[test]
    fn stop_is_allowed_from_every_state_except_stopped() {
        for state in MirroringState::ALL {
            let expected = state != MirroringState::Stopped;
            assert_eq!(state.may_become(MirroringState::Stopping), expected, "{state}");
        }
    }

    #[test]
    fn stopping_never_fails() {
        assert!(!MirroringState::Stopping.may_become(MirroringState::Failed));
    }
}
