//! The phases of a failback. Each is a type whose `run` returns the next phase with its input, so
//! the compiler checks their order.
//!
//! | Phase        | Next phase                                                              |
//! |--------------|-------------------------------------------------------------------------|
//! | Planning     | Binding; Following if nobody has used the standby; Resuming if an       |
//! |              | earlier run has swapped the logs; CatchingUp if there is nothing to do  |
//! | Following    | Resuming; a new run if somebody has used the standby after all          |
//! | Binding      | Exporting                                                               |
//! | Exporting    | Staging; Copying if the goal is only to copy                            |
//! | Staging      | Copying                                                                 |
//! | Copying      | Draining; MovingGroups if the goal is only to copy                      |
//! | Draining     | MovingGroups                                                            |
//! | MovingGroups | Swapping; Done if the goal is only to copy                              |
//! | Swapping     | Resuming; Draining again if a log or a group's offset has changed       |
//! | Resuming     | CatchingUp                                                              |
//! | CatchingUp   | Done                                                                    |
//!
//! An error ends the run in any phase. The next run begins with Planning again, so that it repeats
//! every check, and each phase skips the work that the clusters show to be done.

pub(super) mod binding;
pub(super) mod catching_up;
pub(super) mod copying;
pub(super) mod draining;
pub(super) mod exporting;
pub(super) mod following;
pub(super) mod moving_groups;
pub(super) mod planning;
pub(super) mod resuming;
pub(super) mod staging;
pub(super) mod swapping;

use serde::{Deserialize, Serialize};

/// What a run is doing. Phases are ordered as a run first enters them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    /// Compares the clusters, makes the safety checks, and asks the operator. It changes no data.
    /// Unless it is a dry run, it lifts any seal. If the run will swap, it also renews the staging
    /// lease of an earlier run.
    Planning,
    /// Starts mirroring again, if nobody has used the standby and the source has lost nothing.
    Following,
    /// Waits for consumers to leave the source, and gives it the ACLs and topics that it lacks.
    /// Binds the mirror to a rebuilt source, and freezes the copies that a restore puts back.
    Binding,
    /// Fences earlier runs, and saves the records that only the source has. Pads lost topics.
    Exporting,
    /// Creates the hidden staging topics, into which the standby copies the source.
    Staging,
    /// Copies records to the source and back, while the applications keep writing to the standby.
    Copying,
    /// The applications must stop. Copies their last records, and makes the topics read-only.
    Draining,
    /// Commits the groups' translated offsets at the source.
    MovingGroups,
    /// Replaces the topics' logs with the staging logs, and so makes them mirror again.
    Swapping,
    /// Restores the mirror's patterns, and turns the bootstrap port to the source.
    Resuming,
    /// Waits until the standby has the source's records and offsets.
    CatchingUp,
    /// The run has ended without an error.
    Done,
}

impl Phase {
    /// Whether a run that ends in this phase may leave the source with a part of the records or
    /// offsets, so that no application may use the source.
    pub fn is_backfilling(self) -> bool {
        (Phase::Exporting..=Phase::Swapping).contains(&self)
    }
}
