//! A plain and a transactional group run through a forwarding standby. A seed cuts the standby's
//! power, resets and rebalances the groups, and finally loses one of the clusters. No group may
//! skip a record, and no transactional group may repeat one.

mod cases;
mod changelogs;
mod consumer;
mod group;
mod power_cuts;
mod story;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use self::story::{LossEvent, Story};
use super::{SEEDS_FOR_ALL_EVENTS, clusters};
use crate::harness::seeds::{check_seeds, seeds};
use crate::harness::trace::Trace;

fn run(seed: u64) -> (Trace, BTreeSet<LossEvent>) {
    clusters::run(seed, Story::run)
}

#[test]
fn groups_continue_where_they_were_after_the_standby_fails() {
    // In the last seed, the link breaks just after a reset at the source.
    check_seeds([1, 2, 3, 10_873], |seed| drop(run(seed)));
}

#[test]
#[ignore = "long: 2,000 seeds take minutes"]
fn many_seeds_of_standby_losses() {
    let counts = Mutex::new(BTreeMap::<LossEvent, usize>::new());
    check_seeds(seeds(2_000), |seed| {
        for event in run(seed).1 {
            *counts.lock().unwrap().entry(event).or_default() += 1;
        }
    });
    let counts = counts.into_inner().unwrap();
    eprintln!("the number of seeds with each event: {counts:?}");
    if seeds(2_000).count() >= SEEDS_FOR_ALL_EVENTS {
        let missing: Vec<_> =
            LossEvent::all().filter(|event| !counts.contains_key(event)).collect();
        assert!(missing.is_empty(), "no seed had {missing:?}");
    }
}

#[test]
#[ignore = "long: it tests only the simulation itself"]
fn same_seed_repeats_a_standby_loss() {
    check_seeds(1..7, |seed| assert_eq!(run(seed).0.difference(&run(seed).0), None));
}
