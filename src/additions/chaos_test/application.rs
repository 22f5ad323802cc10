//! Runs the instances of the user's application, and restarts those that exit.

use std::collections::BTreeSet;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use crate::history::event::{Event, InstanceChange};
use crate::history::{now_ms, time_of_day};
use crate::launcher::{Launcher, RunningInstance};
use crate::logs::Logs;
use crate::plan::TestPlan;
use crate::recorder::Recorder;

/// Between an instance's exit and its next start.
const RESTART_PAUSE: Duration = Duration::from_millis(300);

/// The application. Dropping it kills all its processes.
pub struct Application {
    pub launcher: Launcher,
    pub logs: Logs,
    /// The index of the only service that is killed, stopped or frozen. Without it, all are.
    pub target: Option<usize>,
    /// At least 1.
    services: usize,
    /// How many instances all services have together, unless a scenario changes that.
    planned: usize,
    /// In the order of their numbers.
    instances: Vec<Instance>,
    recorder: Rc<Recorder>,
}

#[derive(Debug)]
struct Instance {
    /// Counts from 1, and takes the services in turn.
    number: usize,
    state: State,
}

#[derive(Debug)]
enum State {
    /// It starts at this time.
    Due(Instant),
    Running(RunningInstance),
    Frozen(RunningInstance),
    /// It has been asked to stop, and is not started again by itself.
    Stopping(RunningInstance),
    Down,
}

impl State {
    fn process(&mut self) -> Option<&mut RunningInstance> {
        match self {
            State::Running(process) | State::Frozen(process) | State::Stopping(process) => {
                Some(process)
            }
            State::Due(_) | State::Down => None,
        }
    }
}

impl Instance {
    fn due(number: usize) -> Instance {
        Instance { number, state: State::Due(Instant::now()) }
    }
}

impl Application {
    /// The instances start at the first [`Application::start_due`]. Their output goes to files in
    /// `directory`.
    pub fn new(
        plan: &TestPlan,
        launcher: Launcher,
        directory: &Path,
        recorder: Rc<Recorder>,
    ) -> Application {
        let logs = Logs::new(plan, directory);
        let services = plan.services.len().max(1);
        let planned = services * usize::from(plan.instances);
        let instances = (1..=planned).map(Instance::due).collect();
        Application { launcher, logs, target: None, services, planned, instances, recorder }
    }

    /// The number of the target's first instance.
    pub fn first_instance(&self) -> usize {
        1 + self.target.unwrap_or(0)
    }

    /// The number for an instance of the target beyond the planned ones.
    pub fn spare_instance(&self) -> usize {
        self.planned + self.first_instance()
    }

    pub fn add_instance(&mut self, number: usize) {
        self.instances.push(Instance::due(number));
        self.instances.sort_by_key(|instance| instance.number);
    }

    fn index_of(&self, number: usize) -> Option<usize> {
        self.instances.iter().position(|instance| instance.number == number)
    }

    /// The indexes of the target's instances.
    fn targeted(&self) -> Vec<usize> {
        let service = |index: usize| (self.instances[index].number - 1) % self.services;
        let indexes = 0..self.instances.len();
        indexes
            .filter(|index| self.target.is_none_or(|target| service(*index) == target))
            .collect()
    }

    /// Kills an instance for good.
    pub fn remove_instance(&mut self, number: usize) -> Result<()> {
        let Some(index) = self.index_of(number) else { return Ok(()) };
        let mut instance = self.instances.remove(index);
        if let Some(process) = instance.state.process() {
            process.kill()?;
            self.record_change(number, InstanceChange::Killed);
        }
        Ok(())
    }

    /// Returns to the planned instances, and returns whether that has changed anything.
    pub fn restore_instances(&mut self) -> Result<bool> {
        let present: BTreeSet<_> = self.instances.iter().map(|instance| instance.number).collect();
        let planned: BTreeSet<_> = (1..=self.planned).collect();
        for number in present.difference(&planned) {
            self.remove_instance(*number)?;
        }
        for number in planned.difference(&present) {
            self.add_instance(*number);
        }
        Ok(present != planned)
    }

    /// Starts the instances whose time has come.
    pub fn start_due(&mut self) -> Result<()> {
        for index in 0..self.instances.len() {
            let Instance { number, state } = &self.instances[index];
            if matches!(state, State::Due(time) if *time <= Instant::now()) {
                let number = *number;
                self.record_change(number, InstanceChange::Started);
                let log = self
                    .logs
                    .begin_process(number)
                    .context("cannot save the application's output")?;
                self.instances[index].state = State::Running(self.launcher.start(number, log)?);
            }
        }
        Ok(())
    }

    /// Notes the instances that have ended, and returns whether there were any.
    pub fn reap(&mut self) -> bool {
        let mut ended = Vec::new();
        for Instance { number, state } in &mut self.instances {
            let (change, next) = match state {
                State::Running(process) => {
                    let Some(status) = process.status() else { continue };
                    (
                        InstanceChange::Exited(status.to_string()),
                        State::Due(Instant::now() + RESTART_PAUSE),
                    )
                }
                State::Stopping(process) => {
                    if process.has_survivors() {
                        continue;
                    }
                    (InstanceChange::Stopped, State::Down)
                }
                State::Due(_) | State::Frozen(_) | State::Down => continue,
            };
            *state = next;
            ended.push((*number, change));
        }
        let has_ended = !ended.is_empty();
        for (number, change) in ended {
            self.record_change(number, change);
        }
        has_ended
    }

    /// How many instances run, and are not frozen. With several services, the fewest of any.
    pub fn live(&self) -> usize {
        let mut counts = vec![0; self.services];
        for Instance { number, state } in &self.instances {
            counts[(number - 1) % self.services] +=
                usize::from(matches!(state, State::Running(_) | State::Stopping(_)));
        }
        counts.into_iter().min().unwrap_or_default()
    }

    /// Whether the instances have been asked to stop, and have not been resumed.
    pub fn is_stopping(&self) -> bool {
        let mut states = self.instances.iter().map(|instance| &instance.state);
        states.any(|state| matches!(state, State::Stopping(_) | State::Down))
    }

    /// Whether an instance is about to start.
    pub fn has_due(&self) -> bool {
        self.instances.iter().any(|instance| matches!(instance.state, State::Due(_)))
    }

    /// Kills all instances. They stay down until [`Application::resume`].
    pub fn kill(&mut self) -> Result<()> {
        // Dropping a process waits for its end, during which the others would go on.
        for index in self.targeted() {
            if let Some(process) = self.instances[index].state.process() {
                process.kill()?;
            }
        }
        self.change(self.targeted(), |mut state| {
            (State::Down, Ok(state.process().map(|_| InstanceChange::Killed)))
        })
    }

    /// Sends SIGTERM to all instances. They stay down until [`Application::resume`].
    pub fn ask_to_stop(&mut self) -> Result<()> {
        self.signal_stop(self.targeted())
    }

    /// Like [`Application::ask_to_stop`], for one instance.
    pub fn ask_instance_to_stop(&mut self, number: usize) -> Result<()> {
        self.signal_stop(self.index_of(number))
    }

    /// Whether an instance has ended after a kill or a stop.
    pub fn is_down(&self, number: usize) -> bool {
        self.index_of(number)
            .is_none_or(|index| matches!(self.instances[index].state, State::Down))
    }

    fn signal_stop(&mut self, indexes: impl IntoIterator<Item = usize>) -> Result<()> {
        self.change(indexes, |state| match state {
            State::Running(mut process) => {
                let change = process.ask_to_stop().map(|()| Some(InstanceChange::AskedToStop));
                (State::Stopping(process), change)
            }
            State::Due(_) | State::Down => (State::Down, Ok(None)),
            other @ (State::Frozen(_) | State::Stopping(_)) => (other, Ok(None)),
        })
    }

    /// Suspends the first instance. After an error, that keeps running.
    pub fn freeze(&mut self) -> Result<()> {
        self.change(self.index_of(self.first_instance()), |state| match state {
            State::Running(mut process) => match process.freeze() {
                Ok(()) => (State::Frozen(process), Ok(Some(InstanceChange::Frozen))),
                Err(error) => (State::Running(process), Err(error)),
            },
            other @ (State::Due(_) | State::Frozen(_) | State::Stopping(_) | State::Down) => {
                (other, Ok(None))
            }
        })
    }

    /// Wakes the frozen instances, and starts those that are down.
    pub fn resume(&mut self) -> Result<()> {
        // This is recorded first, because an instance can commit before its signal has returned.
        for index in self.targeted() {
            if let Instance { number, state: State::Frozen(_) } = self.instances[index] {
                self.record_change(number, InstanceChange::Woken);
            }
        }
        self.change(self.targeted(), |state| match state {
            State::Frozen(mut process) => {
                let change = process.wake().map(|()| None);
                (State::Running(process), change)
            }
            State::Down => (State::Due(Instant::now()), Ok(None)),
            other @ (State::Due(_) | State::Running(_) | State::Stopping(_)) => (other, Ok(None)),
        })
    }

    /// Changes the states of some instances, until one of them fails.
    fn change(
        &mut self,
        indexes: impl IntoIterator<Item = usize>,
        next: impl Fn(State) -> (State, Result<Option<InstanceChange>>),
    ) -> Result<()> {
        for index in indexes {
            let Instance { number, ref mut state } = self.instances[index];
            let (next_state, change) = next(std::mem::replace(state, State::Down));
            *state = next_state;
            if let Some(change) = change? {
                self.record_change(number, change);
            }
        }
        Ok(())
    }

    /// Whether no instance has a process, not even a frozen one.
    pub fn has_ended(&self) -> bool {
        self.instances.iter().all(|instance| matches!(instance.state, State::Due(_) | State::Down))
    }

    fn record_change(&mut self, instance: usize, change: InstanceChange) {
        let last_lines = change.is_exit().then(|| self.logs.last_lines_of_process(instance));
        self.logs.append_note(instance, &format!("{} {change}", time_of_day(now_ms())));
        self.recorder.record(Event::Instance { instance, change });
        if let Some(lines) = last_lines {
            self.recorder.record(Event::LastLines(lines));
        }
    }
}
