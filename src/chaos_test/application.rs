//! Runs the instances of the user's application, and restarts those that exit.

use std::fs::{File, OpenOptions};
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use embedded::cluster::Cluster;
use rustix::process::Signal;

use crate::history::{Change, InstanceEvent, now_ms, time_of_day};
use crate::process::{self, Process};

/// Between an instance's exit and its next start.
const RESTART_PAUSE: Duration = Duration::from_millis(300);

/// How much of an instance's output is searched for its last lines.
const TAIL_BYTES: u64 = 64 << 10;

/// Begins our own lines in an instance's output.
const MARK: &str = "--- heliograph:";

/// Stands for the URL of the schema registry in the user's commands.
pub const REGISTRY_PLACEHOLDER: &str = "{schema_registry}";

/// Where the user's commands find a cluster.
#[derive(Debug, Default)]
pub struct Addresses {
    bootstrap: String,
    schema_registry: Option<String>,
    ca_certificate: Option<String>,
}

impl Addresses {
    pub fn of(cluster: &Cluster) -> Addresses {
        let schema_registry = cluster.schema_registry().map(str::to_owned);
        let ca_certificate = cluster.ca_certificate().map(|path| path.display().to_string());
        Addresses { bootstrap: cluster.bootstrap().to_owned(), schema_registry, ca_certificate }
    }

    /// Replaces their placeholders.
    pub fn fill(&self, text: &str) -> String {
        let url = self.schema_registry.as_deref().unwrap_or_default();
        text.replace("{bootstrap}", &self.bootstrap).replace(REGISTRY_PLACEHOLDER, url)
    }

    /// Adds them to a command's environment.
    pub fn export(&self, command: &mut Command) {
        command.env("KAFKA_BOOTSTRAP_SERVERS", &self.bootstrap);
        command.envs(self.schema_registry.iter().map(|url| ("SCHEMA_REGISTRY_URL", url)));
        command.envs(self.ca_certificate.iter().map(|path| ("KAFKA_CA_CERTIFICATE", path)));
    }
}

/// The application. Dropping it kills all its processes.
#[derive(Debug)]
pub struct Application {
    command: Vec<String>,
    directory: PathBuf,
    /// The cluster's addresses for the next start.
    pub addresses: Addresses,
    instances: Vec<Instance>,
    /// What has happened to the instances, oldest first.
    pub events: Vec<InstanceEvent>,
}

#[derive(Debug)]
struct Instance {
    /// Counts from 1.
    number: usize,
    state: State,
}

#[derive(Debug)]
enum State {
    /// It starts at this time.
    Due(Instant),
    Running(Process),
    Frozen(Process),
    /// It has been asked to stop, and is not started again by itself.
    Stopping(Process),
    Down,
}

impl Application {
    /// The instances start at the first [`Application::start_due`]. Their output goes to files in
    /// `directory`.
    pub fn new(command: &[String], count: usize, directory: &Path) -> Result<Application> {
        let (addresses, instances, events) = Default::default();
        let (command, directory) = (command.to_vec(), directory.to_owned());
        let mut application = Application { command, directory, addresses, instances, events };
        for _ in 0..count {
            let path = application.add_instance();
            File::create(&path).with_context(|| format!("cannot write {}", path.display()))?;
        }
        Ok(application)
    }

    /// Adds an instance with the next number, and returns the file for its output.
    pub fn add_instance(&mut self) -> PathBuf {
        let number = self.instances.len() + 1;
        self.instances.push(Instance { number, state: State::Due(Instant::now()) });
        self.log(number)
    }

    /// Kills the newest instance for good.
    pub fn remove_instance(&mut self) {
        if let Some(instance) = self.instances.pop() {
            self.note(instance.number, Change::Killed);
        }
    }

    /// Starts the instances whose time has come.
    pub fn start_due(&mut self) -> Result<()> {
        for index in 0..self.instances.len() {
            let Instance { number, state } = &self.instances[index];
            if matches!(state, State::Due(time) if *time <= Instant::now()) {
                let number = *number;
                self.note(number, Change::Started);
                self.instances[index].state = State::Running(self.spawn(number)?);
            }
        }
        Ok(())
    }

    fn spawn(&self, number: usize) -> Result<Process> {
        let fill =
            |word: &String| self.addresses.fill(word).replace("{instance}", &number.to_string());
        let mut command = Command::new(fill(&self.command[0]));
        command.args(self.command[1..].iter().map(fill));
        self.addresses.export(&mut command);
        // Otherwise a killed Python program would leave no output.
        command.env("PYTHONUNBUFFERED", "1");
        let log = self.open_log(number)?;
        let spawned = Process::spawn(&mut command, log.try_clone()?, log);
        spawned.with_context(|| format!("cannot run '{}'", self.command[0]))
    }

    /// Notes the instances that have ended, and returns whether there were any.
    pub fn reap(&mut self) -> bool {
        let mut ended = Vec::new();
        for Instance { number, state } in &mut self.instances {
            let (change, next) = match state {
                State::Running(process) => {
                    let Some(status) = process.status() else { continue };
                    (
                        Change::Exited(status.to_string()),
                        State::Due(Instant::now() + RESTART_PAUSE),
                    )
                }
                State::Stopping(process) => {
                    if process.has_survivors() {
                        continue;
                    }
                    (Change::Stopped, State::Down)
                }
                State::Due(_) | State::Frozen(_) | State::Down => continue,
            };
            *state = next;
            ended.push((*number, change));
        }
        let has_ended = !ended.is_empty();
        ended.into_iter().for_each(|(number, change)| self.note(number, change));
        has_ended
    }

    /// How many instances run, and are not frozen.
    pub fn live(&self) -> usize {
        let is_live = |it: &&Instance| matches!(it.state, State::Running(_) | State::Stopping(_));
        self.instances.iter().filter(is_live).count()
    }

    /// Whether an instance is about to start.
    pub fn has_due(&self) -> bool {
        self.instances.iter().any(|instance| matches!(instance.state, State::Due(_)))
    }

    /// Kills all instances. They stay down until [`Application::resume`].
    pub fn kill(&mut self) {
        // Dropping a process waits for its end, during which the others would go on.
        for instance in &self.instances {
            if let State::Running(process) = &instance.state {
                process.signal(Signal::KILL);
            }
        }
        self.change(usize::MAX, |state| match state {
            State::Running(_) | State::Frozen(_) | State::Stopping(_) => {
                (State::Down, Some(Change::Killed))
            }
            State::Due(_) | State::Down => (State::Down, None),
        });
    }

    /// Sends SIGTERM to all instances. They stay down until [`Application::resume`].
    pub fn ask_to_stop(&mut self) {
        self.change(usize::MAX, |state| match state {
            State::Running(process) => {
                process.signal(Signal::TERM);
                (State::Stopping(process), Some(Change::AskedToStop))
            }
            State::Due(_) | State::Down => (State::Down, None),
            other @ (State::Frozen(_) | State::Stopping(_)) => (other, None),
        });
    }

    /// Suspends the first instance.
    pub fn freeze(&mut self) {
        self.change(1, |state| match state {
            State::Running(process) => {
                process.signal(Signal::STOP);
                (State::Frozen(process), Some(Change::Frozen))
            }
            other @ (State::Due(_) | State::Frozen(_) | State::Stopping(_) | State::Down) => {
                (other, None)
            }
        });
    }

    /// Wakes the frozen instances, and starts those that are down.
    pub fn resume(&mut self) {
        self.change(usize::MAX, |state| match state {
            State::Frozen(process) => {
                process.signal(Signal::CONT);
                (State::Running(process), Some(Change::Woken))
            }
            State::Down => (State::Due(Instant::now()), None),
            other @ (State::Due(_) | State::Running(_) | State::Stopping(_)) => (other, None),
        });
    }

    /// Changes the state of the first `count` instances.
    fn change(&mut self, count: usize, next: impl Fn(State) -> (State, Option<Change>)) {
        for index in 0..self.instances.len().min(count) {
            let (state, change) =
                next(std::mem::replace(&mut self.instances[index].state, State::Down));
            self.instances[index].state = state;
            change.into_iter().for_each(|change| self.note(index + 1, change));
        }
    }

    /// How often instances have exited by themselves since a time.
    pub fn exits_since(&self, time_ms: f64) -> usize {
        let recent = self.events_since(time_ms).iter();
        recent.filter(|event| matches!(event.change, Change::Exited(_))).count()
    }

    /// Whether any instance has ended since a time.
    pub fn has_ended_since(&self, time_ms: f64) -> bool {
        self.events_since(time_ms).iter().any(|event| event.change.is_end())
    }

    pub fn events_since(&self, time_ms: f64) -> &[InstanceEvent] {
        &self.events[self.events.partition_point(|event| event.time_ms < time_ms)..]
    }

    /// The last lines of the instance that has last exited since a time, or else those that the
    /// first instance has printed since its last start.
    pub fn last_lines(&self, since_ms: f64) -> Vec<String> {
        let mut events = self.events_since(since_ms).iter();
        let exit = events.rfind(|event| matches!(event.change, Change::Exited(_)));
        let read = || {
            let mut file = File::open(self.log(exit.map_or(1, |event| event.instance)))?;
            file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(TAIL_BYTES)))?;
            let mut bytes = Vec::new();
            file.read_to_end(&mut bytes).map(|_| bytes)
        };
        let text = String::from_utf8_lossy(&read().unwrap_or_default()).into_owned();
        let start = Change::Started.to_string();
        let mut lines = Vec::from_iter(text.lines());
        let started =
            lines.iter().rposition(|line| line.starts_with(MARK) && line.ends_with(&start));
        lines.drain(..started.filter(|_| exit.is_none()).unwrap_or(0));
        let own = lines.into_iter().filter(|line| !line.starts_with(MARK));
        process::last_lines(Vec::from_iter(own).join("\n").as_bytes())
    }

    /// Also writes the event to the instance's output, so that the reader finds the place.
    fn note(&mut self, instance: usize, change: Change) {
        let time_ms = now_ms();
        if let Ok(mut log) = self.open_log(instance) {
            writeln!(log, "{MARK} {} {change}", time_of_day(time_ms)).ok();
        }
        self.events.push(InstanceEvent { time_ms, instance, change });
    }

    fn log(&self, instance: usize) -> PathBuf {
        self.directory.join(format!("instance-{instance}.log"))
    }

    fn open_log(&self, instance: usize) -> std::io::Result<File> {
        OpenOptions::new().create(true).append(true).open(self.log(instance))
    }
}
