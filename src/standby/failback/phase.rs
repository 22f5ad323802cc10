//! The phases of a failback, and the transitions between them. No I/O.
//!
//! | From         | Outcome           | Goal      | To           |
//! |--------------|-------------------|-----------|--------------|
//! | Planning     | Completed         | any       | Binding      |
//! | Planning     | StandbyUnused     | any       | Following    |
//! | Planning     | NothingToCopy     | any       | Resuming     |
//! | Planning     | NothingFailedOver | any       | CatchingUp   |
//! | Following    | Completed         | any       | Resuming     |
//! | Following    | StandbyInUse      | any       | Done         |
//! | Binding      | Completed         | any       | Exporting    |
//! | Exporting    | Completed         | Copied    | Copying      |
//! | Exporting    | Completed         | Mirroring | Staging      |
//! | Staging      | Completed         | any       | Copying      |
//! | Copying      | Completed         | Copied    | MovingGroups |
//! | Copying      | Completed         | Mirroring | Draining     |
//! | Draining     | Completed         | any       | MovingGroups |
//! | MovingGroups | Completed         | Copied    | Done         |
//! | MovingGroups | Completed         | Mirroring | Swapping     |
//! | Swapping     | Completed         | any       | Resuming     |
//! | Swapping     | SwapPostponed     | any       | Draining     |
//! | Resuming     | Completed         | any       | CatchingUp   |
//! | CatchingUp   | Completed         | any       | Done         |
//! | CatchingUp   | NotAwaited        | any       | Done         |
//!
//! An error ends the run in any phase. The next run begins with Planning again, so that it repeats
//! every check, and each phase skips the work that the clusters show to be done. After
//! StandbyInUse, the command begins that next run itself.

use serde::{Deserialize, Serialize};

use super::Ending;

/// What a run is doing. Phases are ordered as a run first enters them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    /// Compares the clusters, makes the safety checks, and asks the operator. It changes
    /// nothing, except that it lifts a seal which a killed run has left on the standby.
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
    /// The run has nothing more to do.
    Done,
}

/// How the work of a phase has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PhaseOutcome {
    Completed,
    /// The source lacks nothing that the standby has.
    StandbyUnused,
    /// That has changed since the plan was made.
    StandbyInUse,
    /// An earlier run has swapped the logs, so only the mirror's settings are left to change.
    NothingToCopy,
    /// A log or a group's offset has changed since the drain.
    SwapPostponed,
    /// The selected topics are mirrored already.
    NothingFailedOver,
    /// The operator has not waited for the standby to catch up.
    NotAwaited,
}

impl PhaseOutcome {
    /// How a run ends after this outcome, if it was `expected` to end so before.
    pub(super) fn ending(self, expected: Ending) -> Ending {
        match self {
            PhaseOutcome::Completed
            | PhaseOutcome::StandbyUnused
            | PhaseOutcome::StandbyInUse
            | PhaseOutcome::SwapPostponed => expected,
            PhaseOutcome::NothingToCopy | PhaseOutcome::NothingFailedOver => {
                Ending::Reached(Goal::Mirroring)
            }
            PhaseOutcome::NotAwaited => Ending::StillCatchingUp,
        }
    }
}

/// How far a run goes. A later run can continue from there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// The source has the records so far, and the offsets of groups without members. The
    /// applications keep running on the standby.
    Copied,
    /// The standby mirrors the source again.
    Mirroring,
}

/// How applications reach the source after the failback.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Route {
    /// They connect to the source.
    #[default]
    Direct,
    /// The standby's bootstrap port sends them to the source.
    BootstrapPort,
    /// They stay on the standby, which forwards their writes.
    Forwarded { with_transactions: bool },
}

impl Phase {
    /// The phase that follows, or `None` if this phase cannot have the outcome.
    pub(super) fn next(self, outcome: PhaseOutcome, goal: Goal) -> Option<Phase> {
        let swaps = goal == Goal::Mirroring;
        match outcome {
            PhaseOutcome::Completed => match self {
                Phase::Planning => Some(Phase::Binding),
                Phase::Binding => Some(Phase::Exporting),
                Phase::Exporting if swaps => Some(Phase::Staging),
                Phase::Exporting | Phase::Staging => Some(Phase::Copying),
                Phase::Copying if goal == Goal::Copied => Some(Phase::MovingGroups),
                Phase::Copying => Some(Phase::Draining),
                Phase::Draining => Some(Phase::MovingGroups),
                Phase::MovingGroups if swaps => Some(Phase::Swapping),
                Phase::Following | Phase::Swapping => Some(Phase::Resuming),
                Phase::Resuming => Some(Phase::CatchingUp),
                Phase::MovingGroups | Phase::CatchingUp => Some(Phase::Done),
                Phase::Done => None,
            },
            PhaseOutcome::StandbyUnused => (self == Phase::Planning).then_some(Phase::Following),
            PhaseOutcome::StandbyInUse => (self == Phase::Following).then_some(Phase::Done),
            PhaseOutcome::NothingToCopy => (self == Phase::Planning).then_some(Phase::Resuming),
            PhaseOutcome::SwapPostponed => (self == Phase::Swapping).then_some(Phase::Draining),
            PhaseOutcome::NotAwaited => (self == Phase::CatchingUp).then_some(Phase::Done),
            PhaseOutcome::NothingFailedOver => {
                (self == Phase::Planning).then_some(Phase::CatchingUp)
            }
        }
    }

    /// Whether the applications may run again once this phase has ended.
    pub(super) fn releases_applications(self, route: Route) -> bool {
        let earliest = match route {
            Route::Direct => Phase::Swapping,
            Route::BootstrapPort | Route::Forwarded { .. } => Phase::Resuming,
        };
        self >= earliest
    }

    /// Whether a run that ends in this phase may leave the source with a part of the records or
    /// offsets, so that no application may use the source.
    pub fn is_backfilling(self) -> bool {
        (Phase::Exporting..=Phase::Swapping).contains(&self)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const GOALS: [Goal; 2] = [Goal::Copied, Goal::Mirroring];
    const OUTCOMES: [PhaseOutcome; 7] = [
        PhaseOutcome::SwapPostponed,
        PhaseOutcome::StandbyUnused,
        PhaseOutcome::StandbyInUse,
        PhaseOutcome::Completed,
        PhaseOutcome::NothingToCopy,
        PhaseOutcome::NothingFailedOver,
        PhaseOutcome::NotAwaited,
    ];

    fn longest_run(goal: Goal) -> impl Iterator<Item = Phase> {
        let next = move |phase: &Phase| phase.next(PhaseOutcome::Completed, goal);
        std::iter::successors(Some(Phase::Planning), next)
    }

    #[test]
    fn transitions_are_those_of_the_documented_table_and_only_a_postponed_swap_leads_back() {
        let mut documented = BTreeSet::new();
        let rows = include_str!("phase.rs").lines().filter_map(|line| line.strip_prefix("//! |"));
        for row in rows.skip(2) {
            let cells = Vec::from_iter(row.split('|').map(str::trim));
            let [from, outcome, goals, to, ""] = cells[..] else { panic!("{row}") };
            for goal in goals.replace("any", "Copied, Mirroring").split(", ") {
                documented.insert(format!("{from} {outcome} {goal} {to}"));
            }
        }
        let mut actual = BTreeSet::new();
        for from in longest_run(Goal::Mirroring).chain([Phase::Following]) {
            for outcome in OUTCOMES {
                for goal in GOALS {
                    let Some(to) = from.next(outcome, goal) else { continue };
                    assert_eq!(to <= from, outcome == PhaseOutcome::SwapPostponed, "{from:?}");
                    actual.insert(format!("{from:?} {outcome:?} {goal:?} {to:?}"));
                }
            }
        }
        assert_eq!(actual, documented);
    }

    #[test]
    fn applications_start_only_when_their_route_leads_to_all_records() {
        let forwarded = Route::Forwarded { with_transactions: true };
        for (route, expected) in [
            (Route::Direct, [None, Some(Phase::Swapping)]),
            (Route::BootstrapPort, [None, Some(Phase::Resuming)]),
            (forwarded, [None, Some(Phase::Resuming)]),
        ] {
            let first_release = |goal| {
                let mut working = longest_run(goal).filter(|phase| *phase != Phase::Done);
                working.find(|phase| phase.releases_applications(route))
            };
            assert_eq!(GOALS.map(first_release), expected, "{route:?}");
        }
    }
}
