//! Starts and signals an instance of the application, as a process or as a container, and tells it
//! where the cluster and its dependencies are.

use std::fs::File;
use std::process::{Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use embedded::cluster::Cluster;
use rustix::process::Signal;

use crate::dependencies::Dependency;
use crate::plan::TestPlan;
use crate::process::ChildProcess;

/// Stands for the URL of the schema registry in the user's commands.
pub const REGISTRY_PLACEHOLDER: &str = "{schema_registry}";

/// How long Docker may refuse to signal a container, which it does while that starts or ends.
const SIGNAL_TIMEOUT: Duration = Duration::from_secs(20);
const SIGNAL_PAUSE: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub struct Launcher {
    plan: TestPlan,
    /// The Compose project that has the application's containers.
    project: Option<String>,
    /// The cluster's addresses for the next start.
    pub addresses: Addresses,
}

/// An instance that has been started. Dropping it kills it.
#[derive(Debug)]
pub struct RunningInstance {
    /// For a container, the command that follows its output until it ends.
    process: ChildProcess,
    container: Option<String>,
}

impl Launcher {
    pub fn new(plan: &TestPlan, project: Option<String>) -> Launcher {
        Launcher { plan: plan.clone(), project, addresses: Addresses::default() }
    }

    pub fn start(&self, instance: usize, log: File) -> Result<RunningInstance> {
        let container =
            self.project.as_ref().map(|project| container(project, &self.plan, instance));
        let words = match &container {
            Some(name) => ["docker", "start", "--attach", name].map(str::to_owned).into(),
            None => self
                .plan
                .command
                .iter()
                .map(|word| self.addresses.fill_for(word, instance))
                .collect::<Vec<_>>(),
        };
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).envs(
            self.addresses.environment(&self.plan, instance).filter(|_| container.is_none()),
        );
        let spawned = ChildProcess::spawn(&mut command, log.try_clone()?, log);
        let process = spawned.with_context(|| format!("cannot run '{}'", words[0]))?;
        Ok(RunningInstance { process, container })
    }
}

/// The name of an instance's container.
fn container(project: &str, plan: &TestPlan, instance: usize) -> String {
    match plan.service_of(instance) {
        Some((service, 1)) => format!("{project}-{service}"),
        Some((service, replica)) => format!("{project}-{service}-{replica}"),
        None => project.to_owned(),
    }
}

impl RunningInstance {
    /// How it has ended, if it has.
    pub fn status(&mut self) -> Option<ExitStatus> {
        self.process.status()
    }

    pub fn has_survivors(&mut self) -> bool {
        self.process.has_survivors()
    }

    pub fn kill(&mut self) -> Result<()> {
        self.send(Signal::KILL, &["kill"])
    }

    pub fn freeze(&mut self) -> Result<()> {
        self.send(Signal::STOP, &["pause"])
    }

    pub fn wake(&mut self) -> Result<()> {
        self.send(Signal::CONT, &["unpause"])
    }

    /// Sends SIGTERM, or the signal that a container has chosen for its stop.
    pub fn ask_to_stop(&mut self) -> Result<()> {
        let format = r#"{{or .Config.StopSignal "SIGTERM"}}"#;
        let chosen = self
            .container
            .as_ref()
            .map(|name| docker(&["inspect", "--format", format], name))
            .transpose()?
            .unwrap_or_default();
        self.send(Signal::TERM, &["kill", "--signal", chosen.trim()])
    }

    /// A process gets the signal, and a container Docker's command. An instance that has ended
    /// needs neither.
    fn send(&mut self, signal: Signal, command: &[&str]) -> Result<()> {
        let Some(name) = &self.container else {
            self.process.signal(signal);
            return Ok(());
        };
        let deadline = Instant::now() + SIGNAL_TIMEOUT;
        while self.process.status().is_none() {
            match docker(command, name) {
                Err(_) if Instant::now() < deadline => std::thread::sleep(SIGNAL_PAUSE),
                outcome => return outcome.map(drop),
            }
        }
        Ok(())
    }
}

impl Drop for RunningInstance {
    fn drop(&mut self) {
        // After a failure, the container ends when its project is removed.
        if self.container.is_some() {
            self.kill().ok();
        }
    }
}

/// Applies one of Docker's commands to a container, and returns its output.
fn docker(command: &[&str], container: &str) -> Result<String> {
    let output = Command::new("docker").args(command).arg(container).stdin(Stdio::null()).output();
    let output = output.context("cannot run Docker")?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`docker {}` failed: {}", command[0], errors.trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Where the user's commands find a cluster and the dependencies.
#[derive(Debug, Default)]
pub struct Addresses {
    pub bootstrap: String,
    pub schema_registry: Option<String>,
    pub ca_certificate: Option<String>,
    /// The name and the address of each dependency.
    pub dependencies: Vec<(String, String)>,
}

impl Addresses {
    /// `address` says where a dependency is found.
    pub fn of(
        cluster: &Cluster,
        dependencies: &[Dependency],
        address: fn(&Dependency) -> Option<String>,
    ) -> Addresses {
        Addresses {
            bootstrap: cluster.bootstrap().to_owned(),
            schema_registry: cluster.schema_registry().map(str::to_owned),
            ca_certificate: cluster.ca_certificate().map(|path| path.display().to_string()),
            dependencies: dependencies
                .iter()
                .filter_map(|dependency| {
                    Some((dependency.planned.name.clone(), address(dependency)?))
                })
                .collect(),
        }
    }

    /// Replaces their placeholders.
    pub fn fill(&self, text: &str) -> String {
        let url = self.schema_registry.as_deref().unwrap_or_default();
        let text = text.replace("{bootstrap}", &self.bootstrap).replace(REGISTRY_PLACEHOLDER, url);
        self.dependencies.iter().fold(text, fill_dependency)
    }

    fn fill_for(&self, text: &str, instance: usize) -> String {
        self.fill(text).replace("{instance}", &instance.to_string())
    }

    /// The environment variables that have them.
    pub fn variables(&self) -> impl Iterator<Item = (String, String)> {
        let variables = [
            ("KAFKA_BOOTSTRAP_SERVERS", Some(&self.bootstrap)),
            ("SCHEMA_REGISTRY_URL", self.schema_registry.as_ref()),
            ("KAFKA_CA_CERTIFICATE", self.ca_certificate.as_ref()),
        ];
        variables.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?.clone())))
    }

    /// All environment variables of an instance of the application.
    pub fn environment(
        &self,
        plan: &TestPlan,
        instance: usize,
    ) -> impl Iterator<Item = (String, String)> {
        // Otherwise a killed Python program would leave no output.
        let unbuffered = ("PYTHONUNBUFFERED".to_owned(), "1".to_owned());
        let given = plan
            .environment
            .iter()
            .map(move |(name, value)| (name.clone(), self.fill_for(value, instance)));
        self.variables().chain([unbuffered]).chain(given)
    }
}

/// Replaces the placeholders for one dependency's address, host and port.
fn fill_dependency(text: String, (name, address): &(String, String)) -> String {
    let (host, port) = address.rsplit_once(':').unwrap_or_default();
    let text = text.replace(&format!("{{{name}.host}}"), host);
    text.replace(&format!("{{{name}.port}}"), port).replace(&format!("{{{name}}}"), address)
}
