//! Two clusters that mirror one topic in turns. A seed picks a sequence of writes, reads,
//! deletions, faults, failovers and failbacks, and `model` checks the logs after each step.
//!
//! Only warnings are traced unless `HELIOGRAPH_SIM_TRACES` is set, which keeps a seed cheap. For
//! thousands of seeds, build with `--release`.

mod broken_parts;
mod cleanup_policy;
mod delayed_deletion;
mod distance;
pub mod drain;
mod false_losses;
mod gaps;
mod group_offsets;
mod hidden_log_end;
mod idle_load;
mod late_offsets;
mod late_start;
mod live_source;
mod lost_tail;
mod model;
mod moving_clients;
mod offset_expiry;
mod own_groups;
mod processing;
mod slow_link;
mod story;
mod survivors;
mod temporary_errors;
mod tombstones;
mod transactions;

use tracing::Level;

use crate::harness::check;
use crate::harness::seeds::{check_seeds, seeds};
use crate::harness::simulation;
use crate::harness::trace::Trace;
use story::{REASSIGNING_SEEDS, Story};

fn run(seed: u64, level: Level) -> Trace {
    let story = async |trace: &Trace| {
        let mut story = Box::pin(Story::begin(seed, trace)).await;
        Box::pin(story.run()).await;
        trace.end();
        check::no_leader_was_reported(trace);
        story.end().await;
    };
    simulation::in_virtual_time(seed, level, story).0
}

fn run_all(seeds: impl IntoIterator<Item = u64>) {
    let is_traced = std::env::var_os("HELIOGRAPH_SIM_TRACES").is_some();
    let level = if is_traced { Level::DEBUG } else { Level::WARN };
    check_seeds(seeds, |seed| drop(run(seed, level)));
}

#[test]
fn failovers_and_failbacks_match_the_model() {
    run_all(seeds(6));
}

/// These found a hole after a failback (36, 37), a dry run that hid local records (101), and
/// outdated ends of the source (716, 1837). In 1935, a compacted log is copied again. In 158, the
/// source's log was empty at its stop, and the dry run missed what it had deleted. In 216, the
/// leader changes during a dry run. In 500664, a follower's log ends inside its leader's first
/// batch.
#[test]
#[ignore = "slow: seconds of processor time"]
fn seeds_that_found_faults_match_the_model() {
    run_all([36, 37, 101, 158, 216, 716, 1837, 1935, 500_664]);
}

#[test]
#[ignore = "long: 2,000 seeds take minutes"]
fn many_seeds_of_mirroring_match_the_model() {
    run_all(seeds(2_000));
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn mirrors_with_reassignments_match_the_model() {
    run_all(seeds(1).map(|seed| REASSIGNING_SEEDS + seed));
}

/// The source's replicas are copied anew after compaction has emptied three of its epochs.
#[test]
#[ignore = "slow: seconds of processor time"]
fn start_counts_records_of_epochs_that_the_source_has_forgotten() {
    run_all([REASSIGNING_SEEDS + 500_360]);
}

#[test]
#[ignore = "long: many seeds"]
fn many_seeds_of_mirrors_with_reassignments_match_the_model() {
    run_all(seeds(100).map(|seed| REASSIGNING_SEEDS + seed));
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn same_seed_repeats_the_run() {
    for seed in seeds(1) {
        if let Some(difference) = run(seed, Level::DEBUG).difference(&run(seed, Level::DEBUG)) {
            panic!("two runs of seed {seed} diverge at {difference}");
        }
    }
}
