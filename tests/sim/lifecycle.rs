//! Searches for histories that violate the promises of a mirror. A history is a list of [`steps`]
//! by applications, operators, sources and faults. The [`generator`] makes one from a seed, the
//! [`world`] runs it on real clusters, the [`promises`] judge what clients and commands have seen,
//! and [`shrink`] drops the steps that a violation does not need.
//!
//! `known_violations.txt` has the violations that are not fixed yet, and `regressions.txt` the
//! histories that must keep every promise. `tests/README.md` has the commands.

mod calm;
mod cases;
mod command_line;
mod coverage;
mod drains;
mod elections;
mod failbacks;
mod generator;
mod ledger;
mod names;
mod observation;
mod promises;
mod quirks;
mod runner;
mod search;
mod shrink;
mod steps;
mod world;

use self::search::Search;
use crate::harness::seeds::seeds;

#[test]
fn first_seeds_violate_no_promise_in_a_new_way() {
    Search::run(seeds(2)).assert_nothing_new();
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn fixed_seeds_violate_no_promise_in_a_new_way() {
    Search::run(2..8).assert_nothing_new();
}

#[test]
#[ignore = "long: 1,000 seeds take minutes"]
fn many_seeds_violate_no_promise_in_a_new_way() {
    let search = Search::run(seeds(1_000));
    println!("{}", search.summary());
    search.assert_nothing_new();
}

#[test]
#[ignore = "slow: a history for each violation"]
fn known_violations_still_occur() {
    let mut fixed = Vec::new();
    for case in cases::read("known_violations.txt") {
        if runner::run(case.steps.iter(), Some(&case.title)).find(&case.title).is_none() {
            fixed.push(case.title);
        }
    }
    assert!(fixed.is_empty(), "if these are fixed, move them to regressions.txt: {fixed:#?}");
}

/// How many histories at the end of `regressions.txt` the gate runs.
const NEWEST_REGRESSIONS: usize = 30;

#[test]
#[ignore = "slow: a history for each recently fixed fault"]
fn newest_regressions_keep_every_promise() {
    let cases = cases::read("regressions.txt");
    assert_promises_kept(cases.iter().rev().take(NEWEST_REGRESSIONS));
}

#[test]
#[ignore = "long: a history for each fixed fault"]
fn older_regressions_keep_every_promise() {
    let cases = cases::read("regressions.txt");
    assert_promises_kept(cases.iter().rev().skip(NEWEST_REGRESSIONS));
}

fn assert_promises_kept<'a>(regressions: impl Iterator<Item = &'a cases::Case>) {
    let mut failures = Vec::new();
    for case in regressions {
        for (violation, _) in runner::run(case.steps.iter(), None).violations {
            failures.push(format!(
                "[{}] {}",
                case.title,
                search::describe(&violation, &case.steps)
            ));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Runs `HELIOGRAPH_SIM_STEPS`, or else an ordinary round trip.
#[test]
fn given_steps_keep_every_promise() {
    let round_trip = "write A orders-0 3; consume A billing orders-0 2
        run B kafka-mirrors --create --mirror-config SOURCE
        run B kafka-mirrors --start --topics .* --wait; check
        run B kafka-mirrors --stop --topics orders; write B orders-0 2; calm";
    let text = std::env::var("HELIOGRAPH_SIM_STEPS").unwrap_or_else(|_| round_trip.to_owned());
    let steps = steps::parse(&text);
    let violations = runner::run(steps.iter(), None).violations;
    let lines: Vec<_> =
        violations.iter().map(|(found, _)| format!("{}: {}", found.kind, found.details)).collect();
    assert!(lines.is_empty(), "{}", lines.join("\n"));
}
