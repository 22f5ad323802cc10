//! Runs many seeds, and reports each kind of violation once, with a short history.

use std::collections::{BTreeMap, BTreeSet};

use super::coverage::Coverage;
use super::generator::Generator;
use super::promises::Violation;
use super::shrink::shrink;
use super::steps::HistoryStep;
use super::{cases, runner};

/// Names kinds of violation that count as new although they are known, by a part of their name. A
/// known kind can hide another fault, which only its shrunk history shows.
const REPORTED_VARIABLE: &str = "HELIOGRAPH_SIM_REPORT";

#[derive(Default)]
pub struct Search {
    seed_count: usize,
    found: BTreeMap<String, Finding>,
    coverage: Coverage,
}

/// One kind of violation.
#[derive(Default)]
struct Finding {
    seeds: Vec<u64>,
    /// The shortest history, up to the violation, and its seed.
    steps: Vec<HistoryStep>,
    shortest: u64,
}

impl Search {
    pub fn run(seeds: impl IntoIterator<Item = u64>) -> Search {
        let mut search = Search::default();
        for seed in seeds {
            let history = runner::run(Generator::new(seed), None);
            for (violation, length) in history.violations {
                let steps = history.steps[..length].to_vec();
                let finding = search.found.entry(violation.kind).or_default();
                if finding.seeds.is_empty() || steps.len() < finding.steps.len() {
                    finding.steps = steps;
                    finding.shortest = seed;
                }
                finding.seeds.push(seed);
            }
            search.coverage.merge(history.coverage);
            search.seed_count += 1;
        }
        search
    }

    /// How often each kind has occurred, and what no seed has reached.
    pub fn summary(&self) -> String {
        let mut text = format!("{} seeds have run.\n", self.seed_count);
        for (kind, Finding { seeds, .. }) in &self.found {
            let first = &seeds[..seeds.len().min(8)];
            text += &format!("{:>5} {kind}, first in {first:?}\n", seeds.len());
        }
        text + &self.coverage.gaps()
    }

    /// Fails with a shrunk history for each kind that `known_violations.txt` lacks.
    pub fn assert_nothing_new(self) {
        let known: BTreeSet<_> =
            cases::read("known_violations.txt").into_iter().map(|case| case.title).collect();
        let reported = std::env::var(REPORTED_VARIABLE).ok();
        let is_new = |kind: &String| match &reported {
            Some(part) => kind.contains(part),
            None => !known.contains(kind),
        };

        let mut new = Vec::new();
        for (kind, finding) in self.found.into_iter().filter(|(kind, _)| is_new(kind)) {
            println!("Seed {} violates {}", finding.shortest, shorten(&kind, finding.steps));
            new.push(kind);
        }
        assert!(new.is_empty(), "promises are violated: {new:?}");
    }
}

fn shorten(kind: &str, steps: Vec<HistoryStep>) -> String {
    let mut last = None;
    let mut attempt = |steps: &[HistoryStep]| {
        let history = runner::run(steps.iter(), Some(kind));
        let (violation, length) = history.find(kind)?;
        last = Some(violation.clone());
        Some(history.steps[..*length].to_vec())
    };
    let steps = attempt(&steps).expect("the steps of a seed repeat its run");
    let steps = shrink(steps, attempt);
    describe(&last.unwrap(), &steps)
}

/// The violation, its steps, and the command that repeats them.
pub fn describe(violation: &Violation, steps: &[HistoryStep]) -> String {
    let lines: Vec<_> = steps.iter().map(ToString::to_string).collect();
    let Violation { kind, details } = violation;
    let variable = format!("HELIOGRAPH_SIM_STEPS='{}'", lines.join("; "));
    let command = format!("{variable} cargo test --test sim given_steps");
    format!("{kind}: {details}\n\n  {}\n\nTo repeat: {command}\n", lines.join("\n  "))
}
