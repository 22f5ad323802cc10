//! The results of the scenarios, and the verdict that follows from them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::text::plural;
use serde::Serialize;

use super::baseline::{Baseline, shared_line};
use super::causes::KnownCause;
use super::exits::{self, OwnExit};
use super::findings::TestFinding;
use super::story::InputStory;
use super::{first_round, order};
use crate::history::History;
use crate::history::event::{FaultKind, SparingReason};
use crate::plan::{BREAK_DEPENDENCY, FindingKind, PlannedScenario, Sink, TestPlan};

const UNDECLARED: &str = "any database or other service that the application calls";

/// The only scenario that shows what `acks=0` or `acks=1` costs.
const LEADER_CRASH: &str = "leader-crash";

#[derive(Debug, Default)]
pub struct ScenarioOutcome {
    pub baseline: Baseline,
    pub scenarios: Vec<ScenarioResult>,
    /// Oldest first.
    pub exits: Vec<OwnExit>,
    /// Those outside any round.
    pub warnings: Vec<String>,
    /// Why the run has ended early, or else why it must not pass although it has no failures.
    pub gap: Option<String>,
    /// What no scenario has touched.
    pub never_broken: Option<String>,
    /// The dependencies whose calls have never kept failing while they accepted connections.
    pub spared_calls: BTreeMap<String, SparingReason>,
    /// The sentences that say where a loss may have gone unnoticed.
    pub blind_spots: BTreeSet<String>,
    /// Whether `--break` has disturbed the work. Nothing shows what it has broken.
    pub has_break_hit: bool,
    /// How many scenarios could not run, because a restart has not got the application going.
    pub blocked_scenarios: usize,
    /// How long the cluster or a dependency was away, if any was.
    pub outage: Option<Duration>,
    /// The length of the longest outage, if retries have prolonged any.
    pub longest_outage: Option<Duration>,
    pub checks_only_setup: bool,
    /// The guarantee has allowed some.
    pub has_duplicates: bool,
}

#[derive(Debug, Default)]
pub struct ScenarioResult {
    pub scenario: PlannedScenario,
    pub began_ms: f64,
    pub ended_ms: f64,
    /// How many valid records were written.
    pub records: usize,
    /// How often an instance has exited by itself.
    pub exits: usize,
    /// Why the scenario was not exercised.
    pub miss: Option<String>,
    /// Why it could not be judged.
    pub unchecked: Option<String>,
    pub failures: Vec<Violation>,
    /// Findings that the guarantee allows, such as duplicates, or that need no fault.
    pub tolerated: Vec<String>,
    pub warnings: Vec<String>,
    /// The application refuses to skip deleted records.
    pub has_stopped_at_gap: bool,
    /// Its bug needs no fault, and would show in every scenario.
    pub ends_run: bool,
    /// For a failover, what is not the application's fault.
    pub lag_cost: Option<String>,
}

/// A finding that breaks the guarantee.
#[derive(Debug)]
pub struct Violation {
    pub finding: TestFinding,
    pub is_accepted: bool,
    /// False if the test has not waited for late results, because the cause was already known.
    pub is_awaited: bool,
    /// The application has been restarted since, so no late result withdraws it.
    pub is_final: bool,
    pub story: InputStory,
    pub cause: Option<KnownCause>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ScenarioStatus {
    Passed,
    Failed,
    Accepted,
    NotExercised,
    NotChecked,
}

impl ScenarioStatus {
    pub fn label(self) -> &'static str {
        match self {
            ScenarioStatus::Passed => "ok",
            ScenarioStatus::Failed => "FAILED",
            ScenarioStatus::Accepted => "accepted",
            ScenarioStatus::NotExercised => "not exercised",
            ScenarioStatus::NotChecked => "not checked",
        }
    }
}

impl ScenarioResult {
    pub(super) fn new(scenario: &PlannedScenario, began_ms: f64) -> ScenarioResult {
        ScenarioResult { scenario: scenario.clone(), began_ms, ..ScenarioResult::default() }
    }

    pub fn is_first_round(&self) -> bool {
        self.scenario.name == first_round::NAME
    }

    pub(super) fn has_found(&self, kind: FindingKind) -> bool {
        self.failures.iter().any(|failure| failure.finding.kind.is_covered_by(kind))
    }

    /// Its status, and the words that follow that.
    pub fn summary(&self) -> (ScenarioStatus, String) {
        let worst = self.failures.iter().min_by_key(|failure| failure.is_accepted);
        match (worst, &self.unchecked, &self.miss) {
            (Some(bug), ..) if !bug.is_accepted => (ScenarioStatus::Failed, bug.finding.summary()),
            (_, Some(reason), _) => (ScenarioStatus::NotChecked, reason.clone()),
            (Some(accepted), ..) => (ScenarioStatus::Accepted, accepted.finding.summary()),
            (.., Some(reason)) => (ScenarioStatus::NotExercised, reason.clone()),
            _ => (ScenarioStatus::Passed, self.passing_summary()),
        }
    }

    fn passing_summary(&self) -> String {
        let mut parts = self.tolerated.clone();
        if parts.is_empty() {
            parts.push(plural(self.records, "record"));
        }
        if self.exits > 0 {
            parts.push(format!("but it exited {}", plural(self.exits, "time")));
        }
        parts.join(", ")
    }

    pub fn seconds(&self) -> f64 {
        (self.ended_ms - self.began_ms).round() / 1000.0
    }
}

impl ScenarioOutcome {
    pub fn count(&self, status: ScenarioStatus) -> usize {
        self.scenarios.iter().filter(|result| result.summary().0 == status).count()
    }

    pub fn has_hit(&self, name: &str) -> bool {
        let mut results = self.scenarios.iter().filter(|result| result.scenario.name == name);
        results.any(|result| result.summary().0 != ScenarioStatus::NotExercised)
    }

    /// The round without faults, if it has a finding.
    pub fn first_round(&self) -> Option<&ScenarioResult> {
        self.scenarios.first().filter(|result| result.is_first_round())
    }

    pub(super) fn has_found(&self, kind: FindingKind) -> bool {
        self.scenarios.iter().any(|result| result.has_found(kind))
    }

    /// All but the round without faults.
    fn with_faults(&self) -> impl Iterator<Item = &ScenarioResult> {
        self.scenarios.iter().filter(|result| !result.is_first_round())
    }

    /// Each warning once.
    pub fn all_warnings(&self) -> Vec<&String> {
        let later = self.scenarios.iter().flat_map(|result| &result.warnings);
        let mut all = Vec::new();
        for warning in self.warnings.iter().chain(&self.baseline.warnings).chain(later) {
            if !all.contains(&warning) {
                all.push(warning);
            }
        }
        all
    }

    pub(super) fn conclude(&mut self, history: &History, error: Option<String>) {
        self.checks_only_setup = history.plan.checks_only_setup;
        let can_pass = self.count(ScenarioStatus::Failed) == 0 && !self.checks_only_setup;
        self.gap = error.or_else(|| self.find_gap(history).filter(|_| can_pass));
        self.warnings.extend(self.unneeded_acceptances(&history.plan));
        self.warnings.extend(order::unique_keys_warning(history));
        self.blind_spots.extend(self.baseline.blind_spots.iter().cloned());
        self.blind_spots.extend(history.outlasted.iter().map(|(name, time)| retries(name, *time)));
        self.blind_spots.extend(history.set_aside.iter().map(|name| unseen_retries(name)));
        if self.first_round().is_some_and(|result| result.ends_run) {
            // What it has taught includes the bug, and the verdict says why the run has ended.
            self.baseline.learned.clear();
            self.gap = None;
        } else if self.with_faults().next().is_some() {
            self.never_broken = Some(self.never_broken(history));
        }
        if !history.was_ready && self.with_faults().next().is_none() {
            // The reason for such an early end already quotes the application.
            self.exits.clear();
        }
        self.outage = history.has_had_outage.then_some(history.plan.outage);
        self.longest_outage = history.longest_outage.filter(|time| *time > history.plan.outage);
        let mut dependencies = history.plan.dependencies.iter();
        if let Some(index) = dependencies.position(|dependency| !dependency.kind.sees_calls()) {
            self.has_break_hit =
                scenarios_of(&history.plan, index).any(|scenario| self.has_hit(&scenario.name));
        }
    }

    /// A warning for each finding that is accepted, but that its scenario has not found.
    fn unneeded_acceptances(&self, plan: &TestPlan) -> BTreeSet<String> {
        let mut unneeded = Vec::new();
        let judged = self
            .with_faults()
            .filter(|result| result.miss.is_none() && result.unchecked.is_none());
        for result in judged {
            let name = result.scenario.row_name();
            let alike = || self.scenarios.iter().filter(|other| other.scenario.row_name() == name);
            let accepted = result.scenario.accepted.iter();
            let gone = accepted.filter(|kind| !alike().any(|other| other.has_found(**kind)));
            unneeded.extend(gone.map(|kind| (name, kind)));

            let gone = plan.first_round.accepted.iter().filter(|kind| !self.has_found(**kind));
            unneeded.extend(gone.map(|kind| (first_round::NAME, kind)));
        }

        let advice = "but has not occurred. If it is fixed, stop accepting it.";
        unneeded
            .iter()
            .map(|(name, kind)| format!("{name}:{kind} is accepted, {advice}"))
            .collect()
    }

    /// The dependencies that no scenario has hit, by index and name.
    fn spared<'a>(&self, plan: &'a TestPlan) -> Vec<(usize, &'a str)> {
        let names = plan.dependencies.iter().map(|dependency| dependency.name.as_str());
        names
            .enumerate()
            .filter(|(index, _)| {
                !scenarios_of(plan, *index).any(|scenario| self.has_hit(&scenario.name))
            })
            .collect()
    }

    fn never_broken(&self, history: &History) -> String {
        let History { plan, faults, .. } = history;
        let parts = [
            (FaultKind::Process, "the application's process"),
            (FaultKind::Broker, "the brokers"),
        ];
        let parts = parts.into_iter().filter(|(kind, _)| !faults.contains(kind));
        let has_store = plan.sinks.iter().any(|sink| matches!(sink, Sink::Command(_)));
        let others: &[&str] = match (plan.dependencies.is_empty(), has_store) {
            (true, true) => &["the store of the results", UNDECLARED],
            (true, false) => &[UNDECLARED],
            (false, _) => &["any other service that the application calls"],
        };
        let spared = self.spared(plan).into_iter().map(|(_, name)| name);
        let names = parts.map(|(_, name)| name).chain(spared);
        names.chain(others.iter().copied()).collect::<Vec<_>>().join("; ")
    }

    fn find_gap(&self, history: &History) -> Option<String> {
        let planned = || history.plan.scenarios.iter();
        let missed =
            planned().find(|scenario| scenario.is_demanded && !self.has_hit(&scenario.name));
        let mut kills = planned().filter(|scenario| scenario.is_kill).peekable();
        let unchecked = self.scenarios.iter().find_map(|result| {
            Some(format!("in {}, {}", result.scenario.name, result.unchecked.as_ref()?))
        });
        let spared_despite_plan = self
            .spared(&history.plan)
            .into_iter()
            .find(|(index, _)| scenarios_of(&history.plan, *index).next().is_some());
        if let Some(reason) = self.baseline.obstacle.clone().or(unchecked) {
            Some(reason)
        } else if let Some((_, name)) = spared_despite_plan {
            Some(match name {
                BREAK_DEPENDENCY => "--break has not disturbed the application's work".to_owned(),
                _ => format!(
                    "no fault of {name} has hit the application's work: does it call the \
                     address in {{{name}}}?"
                ),
            })
        } else if let Some(scenario) = missed {
            Some(format!("the scenario {} was not exercised", scenario.name))
        } else if kills.peek().is_some() && !kills.any(|kill| self.has_hit(&kill.name)) {
            Some("no kill has hit the application at its moment".to_owned())
        } else if self.count(ScenarioStatus::NotExercised) == self.with_faults().count() {
            Some("no scenario was exercised".to_owned())
        } else if history.is_blocked && !self.scenarios.iter().any(|ran| ran.has_stopped_at_gap) {
            let reason = "the application has not recovered from a scenario, even after a \
                          restart, so the later ones could not run: leave it out with --skip";
            Some(reason.to_owned())
        } else {
            let gap = shared_line(history).or_else(|| order::gap(history));
            gap.or_else(|| self.untried_acks(history))
        }
    }

    /// Says so if a leader's crash can lose the application's results, but has missed them. One
    /// that never commits its input can write them again.
    fn untried_acks(&self, history: &History) -> Option<String> {
        let acks = history.habits.weak_acks?;
        let is_planned = history.plan.scenarios.iter().any(|own| own.name == LEADER_CRASH);
        let is_final = history.commits_offsets() || history.plan.requests.is_some();
        (is_planned && is_final && !self.has_hit(LEADER_CRASH)).then(|| {
            format!(
                "with acks={acks}, a broker's crash can lose results, and {LEADER_CRASH} was not \
                 exercised: write with acks=all, or take that risk with --skip {LEADER_CRASH}"
            )
        })
    }

    /// The verdict, and its line. A bug that was found stands, even if the run ended early.
    pub fn verdict(&self) -> (ScenarioStatus, String) {
        if let Some(result) = self.first_round().filter(|result| result.ends_run) {
            let (status, summary) = result.summary();
            return (status, format!("FAILED: even without faults, {summary}. No scenario ran."));
        }
        let failed = self.count(ScenarioStatus::Failed);
        let all = plural(self.scenarios.len(), "scenario");
        let others =
            [ScenarioStatus::Accepted, ScenarioStatus::NotExercised, ScenarioStatus::NotChecked];
        let others = others.map(|status| match self.count(status) {
            0 => String::new(),
            count => format!(", {count} {}", status.label()),
        });
        let passed = self.count(ScenarioStatus::Passed);
        let others = others.concat();
        match &self.gap {
            _ if failed > 0 => {
                (ScenarioStatus::Failed, format!("FAILED: {failed} of {all} found a bug{others}."))
            }
            Some(gap) => (ScenarioStatus::NotChecked, format!("NOT CHECKED: {gap}")),
            None if self.checks_only_setup => (
                ScenarioStatus::Passed,
                "SET-UP WORKS, but no fault was caused. Now run it without --check-setup."
                    .to_owned(),
            ),
            None => (
                ScenarioStatus::Passed,
                format!("PASSED: {passed} of {all}{others}.{}", self.caveat()),
            ),
        }
    }

    /// What follows a passing verdict on its line, if anything.
    fn caveat(&self) -> String {
        let mut sentences = Vec::new();
        if self.blocked_scenarios > 0 {
            sentences.push(format!(
                " {} could not run, because the application did not work again: add --skip \
                 retention.",
                plural(self.blocked_scenarios, "later scenario")
            ));
        }
        for (name, reason) in &self.spared_calls {
            let why = match reason {
                SparingReason::IdsUnseen => "it saw no ids in them, as happens over TLS",
                SparingReason::SlowRecovery => {
                    "the application had not recovered from the outage in time"
                }
                SparingReason::NoCall => "none came in time after the outage",
            };
            sentences.push(format!(" The test could not aim at the calls to {name}: {why}."));
        }
        if !self.spared_calls.is_empty() {
            let ending = if self.has_break_hit {
                ", unless your --break makes those calls fail."
            } else {
                ". Make those calls fail with --break."
            };
            sentences.push(format!(" A pool of connections may have hidden the outage{ending}"));
        }
        sentences.extend(self.blind_spots.iter().map(|sentence| format!(" {sentence}")));
        if !self.exits.is_empty() {
            sentences.push(format!(" The application {}.", exits::clause(self.exits.iter())));
        }
        sentences.concat()
    }
}

/// Says for how long the application's retries were tried.
fn retries(dependency: &str, time: Duration) -> String {
    let name = label(dependency);
    format!(
        "The application was still retrying after an outage of {} ({name}). To see whether it \
         gives up later, set --outage above that.",
        humantime::format_duration(time)
    )
}

/// Says that the test could not follow the application's retries to their end.
fn unseen_retries(dependency: &str) -> String {
    format!(
        "An outage ({}) ended while the application had set records aside. To see whether it \
         gives up on them later, raise --outage.",
        label(dependency)
    )
}

fn label(dependency: &str) -> &str {
    if dependency == BREAK_DEPENDENCY { "--break" } else { dependency }
}

/// The scenarios that the plan has for one of its dependencies.
fn scenarios_of(plan: &TestPlan, dependency: usize) -> impl Iterator<Item = &PlannedScenario> {
    plan.scenarios.iter().filter(move |scenario| scenario.dependency == Some(dependency))
}
