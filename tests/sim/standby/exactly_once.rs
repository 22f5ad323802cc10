//! Two instances of an application copy and count in transactions, through a forwarding standby. A
//! seed disturbs them, and then loses one cluster, or breaks the link, fails over and fails back.
//! Each input must have exactly one output, and nothing may be stuck.

mod application;
mod cases;
mod clusters;
mod failback;
mod history;
mod instance;
mod standby_loss;
mod story;
mod window;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use self::story::{Ending, Story, StoryEvent, StoryFault};
use self::window::Window;
use crate::harness::seeds::{check_seeds, seeds};
use crate::harness::trace::Trace;

/// This many seeds have even the rarest event several times.
const SEEDS_FOR_ALL_EVENTS: usize = 500;

fn run(seed: u64) -> (Trace, BTreeSet<StoryEvent>) {
    let ending = Ending::ALL[usize::try_from(seed % 3).unwrap()];
    clusters::run(seed, async |clusters| Story::run(clusters, ending).await)
}

/// Returns the number of seeds that had each event.
fn run_all(seeds: impl Iterator<Item = u64>) -> BTreeMap<StoryEvent, usize> {
    let counts = Mutex::new(BTreeMap::new());
    check_seeds(seeds, |seed| {
        for event in run(seed).1 {
            *counts.lock().unwrap().entry(event).or_default() += 1;
        }
    });
    counts.into_inner().unwrap()
}

#[test]
fn each_input_has_one_output_after_each_kind_of_disaster() {
    run_all(1..4);
}

/// The stop follows a commit by less than the source's clock is ahead.
#[test]
#[ignore = "slow: seconds of processor time"]
fn failback_is_exact_although_the_last_forwarded_commit_looks_late() {
    run(500_336);
}

#[test]
#[ignore = "long: 2,000 seeds take minutes"]
fn many_seeds_of_forwarded_transactions() {
    let counts = run_all(seeds(2_000));
    eprintln!("the number of seeds with each event: {counts:?}");
    let mut missing = vec![
        StoryEvent::TaskMoved,
        StoryEvent::ZombieRefused,
        StoryEvent::ProducerFenced,
        StoryEvent::EpochsExhausted,
        StoryEvent::LeaderMoved,
        StoryEvent::CoordinatorMoved,
        StoryEvent::TimeoutAtSource,
        StoryEvent::DisasterBetweenMarkers,
        StoryEvent::CommittedOnlyOnStandby,
        StoryEvent::RepeatedAtSource,
    ];
    missing.extend(StoryFault::ALL.map(StoryEvent::Fault));
    missing.extend(Ending::ALL.map(StoryEvent::Ending));
    missing.extend(Window::all().into_iter().map(StoryEvent::Window));
    missing.retain(|event| !counts.contains_key(event));
    if seeds(2_000).count() >= SEEDS_FOR_ALL_EVENTS {
        assert!(missing.is_empty(), "no seed had {missing:?}");
    }
}

#[test]
#[ignore = "long: it tests only the simulation itself"]
fn application_counts_exactly_on_one_cluster() {
    check_seeds(seeds(10), |seed| drop(clusters::run_without_mirror(seed, Story::run_directly)));
}

#[test]
#[ignore = "long: it tests only the simulation itself"]
fn same_seed_repeats_forwarded_transactions() {
    check_seeds(1..7, |seed| assert_eq!(run(seed).0.difference(&run(seed).0), None));
}
