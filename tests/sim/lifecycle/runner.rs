//! Runs a history: takes each step in the world, and shows its effects to the promises.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::calm;
use super::coverage::{Coverage, EffectListener};
use super::ledger::{Event, Ledger};
use super::names::Cluster;
use super::observation::{CommandResult, Observation, Outcome, Report};
use super::promises::{Promises, Rest, Violation};
use super::steps::{HistoryStep, Setup};
use super::world::World;
use crate::harness::mirroring::pair::trace_level;
use crate::harness::simulation::in_virtual_time_with;
use crate::harness::trace::Trace;

/// A check looks this often. It is longer than the interval of the syncs.
const CHECK_INTERVAL: Duration = Duration::from_millis(1_200);

/// How long a mirror may take to catch up with an idle source.
const REST_TIMEOUT: Duration = Duration::from_secs(20);

/// The same after a refused permission, which a mirror tries again once a minute.
const REST_TIMEOUT_AFTER_DENIAL: Duration = Duration::from_secs(70);

/// A command that meets another step may hang, so the operator ends it after this long.
const INTERLEAVED_MS: u64 = 20_000;

/// Chooses each step of a history, possibly by what the earlier ones have led to.
pub trait Script {
    /// The steps `seed` and `with`.
    fn prelude(&mut self) -> Vec<HistoryStep>;

    fn next_step(&mut self, view: &Observation) -> Option<HistoryStep>;
}

impl Script for std::slice::Iter<'_, HistoryStep> {
    fn prelude(&mut self) -> Vec<HistoryStep> {
        self.clone().filter(|step| step.is_prelude()).cloned().collect()
    }

    fn next_step(&mut self, _: &Observation) -> Option<HistoryStep> {
        self.find(|step| !step.is_prelude()).cloned()
    }
}

/// A history that has run.
#[derive(Default)]
pub struct History {
    pub steps: Vec<HistoryStep>,
    /// The first violation of each kind, with the number of steps that had begun.
    pub violations: Vec<(Violation, usize)>,
    pub coverage: Coverage,
}

impl History {
    pub fn find(&self, kind: &str) -> Option<&(Violation, usize)> {
        self.violations.iter().find(|(violation, _)| violation.kind == kind)
    }

    fn add(&mut self, violation: Violation) {
        if self.find(&violation.kind).is_none() {
            self.violations.push((violation, self.steps.len()));
        }
    }
}

/// Runs a script to its end, or until it has violated the promise `until`. A panic of the product
/// or of the world is a violation too.
pub fn run(mut script: impl Script, until: Option<&str>) -> History {
    let history = RefCell::new(History { steps: script.prelude(), ..History::default() });
    let setup = Setup::of(&history.borrow().steps);
    let effects = EffectListener::default();

    let story = async |trace: &Trace| {
        let mut runner = Box::pin(Runner::start(&setup, &history, trace)).await;
        let mut meanwhile = None;
        while until.is_none_or(|kind| history.borrow().find(kind).is_none())
            && let Some(step) = script.next_step(&runner.view)
        {
            history.borrow_mut().steps.push(step.clone());
            match (&step, meanwhile.take()) {
                (HistoryStep::Check, _) => drop(Box::pin(runner.check(false)).await),
                (HistoryStep::Calm, _) => Box::pin(calm::run(&mut runner)).await,
                (HistoryStep::Meanwhile(millis, other), _) => {
                    meanwhile = Some((Duration::from_millis(*millis), other.clone()));
                }
                (HistoryStep::Run(cluster, command), Some((delay, other)))
                    if setup.clusters().contains(cluster) =>
                {
                    let command =
                        HistoryStep::Interrupt(INTERLEAVED_MS, *cluster, command.clone());
                    Box::pin(runner.interleave(&command, delay, &other)).await;
                }
                _ => drop(Box::pin(runner.take(&step, false)).await),
            }
        }
        runner.world.end().await;
    };
    let simulate = || in_virtual_time_with(setup.seed, trace_level(), effects.layer(), story);
    let result = catch_unwind(AssertUnwindSafe(simulate));

    let mut history = history.into_inner();
    if let Err(panic) = result {
        let message = panic.downcast_ref::<String>().cloned().unwrap_or_default();
        history.add(Violation::new("panic", message));
    }
    history.coverage.add_effects(&effects);
    history
}

pub struct Runner<'a> {
    /// The observation after the last step.
    pub view: Observation,
    pub ledger: Ledger,
    world: World,
    promises: Promises,
    history: &'a RefCell<History>,
    trace: Trace,
}

impl<'a> Runner<'a> {
    async fn start(setup: &Setup, history: &'a RefCell<History>, trace: &Trace) -> Runner<'a> {
        let world = Box::pin(World::start(setup, trace)).await;
        let view = Box::pin(world.observe()).await;
        let ledger = Ledger::new(setup);
        Runner { view, ledger, world, promises: Promises::new(), history, trace: trace.clone() }
    }

    /// Takes a step other than `check` and `calm`.
    pub async fn take(&mut self, step: &HistoryStep, is_advised: bool) -> Outcome {
        let outcome = Box::pin(self.world.take(step)).await;
        self.judge(step, is_advised, &outcome).await;
        outcome
    }

    /// Takes another step while a command runs. The promises see the command twice: when it has
    /// begun, because that gives its consent, and when it has ended.
    async fn interleave(&mut self, command: &HistoryStep, delay: Duration, other: &HistoryStep) {
        self.trace.note(&format!("STEP {command}, and meanwhile"));
        self.judge(command, false, &Outcome::Ran(CommandResult::default())).await;
        let mut running = Box::pin(self.world.begin_command(command));
        if let Ok(outcome) = timeout(delay, &mut running).await {
            self.judge(command, false, &outcome).await;
            self.take(other, false).await;
            return;
        }
        let (outcome, _) = tokio::join!(biased; running, Box::pin(self.take(other, false)));
        self.judge(command, false, &outcome).await;
    }

    /// Waits until all promises that take time hold, and returns the verdicts.
    pub async fn check(&mut self, is_decided: bool) -> BTreeMap<Cluster, Report> {
        self.trace.note("STEP check");
        let began = Instant::now();
        let limit = if self.ledger.was_denied { REST_TIMEOUT_AFTER_DENIAL } else { REST_TIMEOUT };
        loop {
            sleep(CHECK_INTERVAL).await;
            let reports = Box::pin(self.world.reports()).await;
            self.judge(&HistoryStep::Check, false, &Outcome::Checked(reports.clone())).await;

            let rest = Rest { view: &self.view, reports: &reports, is_decided };
            let mut violations = self.promises.at_rest(&rest, &self.ledger);
            violations.retain(|violation| self.history.borrow().find(&violation.kind).is_none());
            let has_looked_twice = began.elapsed() >= 2 * CHECK_INTERVAL;
            if (violations.is_empty() && has_looked_twice) || began.elapsed() > limit {
                self.trace.note(&format!("{reports:?}"));
                self.record(violations);
                return reports;
            }
        }
    }

    async fn judge(&mut self, step: &HistoryStep, is_advised: bool, outcome: &Outcome) {
        let after = Box::pin(self.world.observe()).await;
        let event = Event { step, is_advised, outcome, before: &self.view, after: &after };
        self.ledger.update(&event);
        let violations = self.promises.after_step(&event, &self.ledger);
        self.history.borrow_mut().coverage.add_event(&event);
        self.view = after;
        self.record(violations);
    }

    fn record(&self, violations: Vec<Violation>) {
        for violation in violations {
            if self.history.borrow().find(&violation.kind).is_none() {
                self.trace.note(&format!("VIOLATION {violation:?}\n{}", self.view));
            }
            self.history.borrow_mut().add(violation);
        }
    }
}
