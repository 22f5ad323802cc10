//! Estimates how long the remaining scenarios will take, and reports that while they run.
//!
//! Each scenario gets a guess from what the round without faults has measured. The guesses are
//! then scaled by how long the finished scenarios have really taken, with their restarts.

use std::cell::Cell;
use std::io::IsTerminal;
use std::time::{Duration, Instant};

use anyhow::Result;

use super::rounds;
use crate::history::History;
use crate::history::event::Event;
use crate::judge::outcome::ScenarioStatus;
use crate::scenarios::{Choice, ScenarioKind};
use crate::stage::Stage;

/// How long a log can go without a line. A shorter run gets no forecast.
const INTERVAL: Duration = Duration::from_secs(60);

/// What a scenario needs with an application that is infinitely fast.
const OVERHEAD: Duration = Duration::from_secs(2);

/// About so many records of each scenario are processed while the test waits.
const RECORDS_AWAITED: u32 = 50;

/// The guesses count like this much time that was guessed exactly, so that one odd scenario at
/// the start does not decide the forecast.
const WEIGHT_OF_GUESSES: Duration = Duration::from_secs(10);

/// The scenarios that last for `--outage`, once for each of their outages.
const OUTAGES: &[&str] = &[
    "dependency-down",
    "dependency-down",
    "dependency-hangs",
    "down-and-rebalance",
    "down-and-stop",
    "cluster-hangs",
    "outage",
];

pub struct Forecast<'a> {
    stage: &'a Stage<'a>,
    /// The guess for a scenario without a restart or an outage.
    round: Duration,
    /// The end of `--duration`.
    end: Instant,
    /// The scenarios that have not ended, without those of a random mix.
    left: Cell<&'a [Choice<'a>]>,
    /// When the running scenario began, and its guess.
    running: Cell<Option<(Instant, Duration)>>,
    speed: Cell<Speed>,
}

/// How long some scenarios were guessed to take, and how long they have taken.
#[derive(Debug, Clone, Copy, Default)]
struct Speed {
    guessed: Duration,
    taken: Duration,
}

impl Speed {
    fn with(self, guessed: Duration, taken: Duration) -> Speed {
        Speed { guessed: self.guessed + guessed, taken: self.taken + taken }
    }

    fn scale(self, guess: Duration) -> Duration {
        let taken = self.taken + WEIGHT_OF_GUESSES;
        guess.mul_f64(taken.div_duration_f64(self.guessed + WEIGHT_OF_GUESSES))
    }
}

impl<'a> Forecast<'a> {
    /// The current round must be the one without faults.
    pub fn new(stage: &'a Stage<'a>, choices: &'a [Choice<'a>], end: Instant) -> Forecast<'a> {
        let commit_delay = stage.history(History::commit_delay).unwrap_or_default();
        let work = stage.history(time_per_record) * RECORDS_AWAITED;
        Forecast {
            stage,
            round: OVERHEAD + work + commit_delay,
            end,
            left: Cell::new(choices),
            running: Cell::new(None),
            speed: Cell::default(),
        }
    }

    /// Runs the next planned scenario.
    pub async fn run_next(&self) -> Result<()> {
        let left = self.left.get();
        let Some((choice, later)) = left.split_first() else { return Ok(()) };
        self.run(*choice).await?;
        self.left.set(later);
        Ok(())
    }

    /// Runs a scenario, and learns from the time that it takes.
    pub async fn run(&self, choice: Choice<'_>) -> Result<()> {
        let failures = self.failures();
        let guess = self.guess(&choice);
        let time = self.time_left();
        let began = Instant::now();
        self.running.set(Some((began, guess)));
        Box::pin(rounds::run(self.stage, choice, time)).await?;
        self.running.set(None);
        // The long wait for the first failure is usually not repeated.
        let is_first_failure = failures == 0 && self.failures() > 0;
        if !is_first_failure {
            self.speed.set(self.speed.get().with(guess, began.elapsed()));
        }
        Ok(())
    }

    /// Records a forecast now, and then regularly, even in the middle of a long scenario.
    pub async fn report(&self) -> ! {
        if self.time_left() > INTERVAL {
            self.record();
        }
        loop {
            tokio::time::sleep(INTERVAL).await;
            // On a terminal, the spinner says the same.
            if !std::io::stderr().is_terminal() {
                self.record();
            }
        }
    }

    fn record(&self) {
        let scenarios = self.left.get().len();
        self.stage.record(Event::Forecast { scenarios, time: self.time_left() });
    }

    fn failures(&self) -> usize {
        self.stage.subject.recorder.judge().outcome().count(ScenarioStatus::Failed)
    }

    fn time_left(&self) -> Duration {
        let mut speed = self.speed.get();
        let mut guesses: Duration = self.left.get().iter().map(|next| self.guess(next)).sum();
        if let Some((began, guess)) = self.running.get() {
            let elapsed = began.elapsed();
            guesses = guesses.saturating_sub(elapsed.min(guess));
            // A failure takes a wait or two, but anything longer shows a slow run.
            if elapsed > guess + INTERVAL {
                speed = speed.with(guess, elapsed);
            }
        }
        speed.scale(guesses).max(self.end.saturating_duration_since(Instant::now()))
    }

    fn guess(&self, choice: &Choice<'_>) -> Duration {
        if choice.unmet_need(self.stage).is_some() {
            return Duration::ZERO;
        }
        let mut guess = self.round;
        if choice.row.kind != ScenarioKind::Transient {
            guess += self.stage.start_time.get();
        }
        for _ in OUTAGES.iter().filter(|name| **name == choice.row.name) {
            guess += self.stage.plan.outage;
        }
        guess
    }
}

/// How far apart the results of the current round have come, in the slowest sink.
fn time_per_record(history: &History) -> Duration {
    let intervals_ms = history.results.iter().filter_map(|results| {
        let found = results.by_record.range(history.round.first..);
        let times_ms: Vec<_> = found.map(|(_, found)| found.seen_ms).collect();
        let first_ms = times_ms.iter().copied().reduce(f64::min)?;
        let last_ms = times_ms.iter().copied().reduce(f64::max)?;
        Some((last_ms - first_ms) / times_ms.len() as f64)
    });
    Duration::try_from_secs_f64(intervals_ms.fold(0.0, f64::max) / 1000.0).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenarios;

    #[test]
    fn slow_scenarios_outweigh_the_guesses() {
        let seconds = Duration::from_secs;
        // Four of 24 scenarios have taken eight minutes, so the others need about forty.
        let speed = Speed::default().with(seconds(4 * 5), seconds(8 * 60));
        let minutes = speed.scale(seconds(20 * 5)).as_secs() / 60;
        assert!((25..=40).contains(&minutes), "{minutes}");
    }

    #[test]
    fn each_outage_is_a_scenario() {
        for name in OUTAGES {
            assert!(scenarios::ALL.iter().any(|row| row.name == *name), "{name}");
        }
    }
}
