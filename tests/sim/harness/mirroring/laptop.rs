//! A machine that runs the commands of `heliograph standby`, from their arguments to their output.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::{Arc, Mutex};

use actors::runtime::clock::Clock;
use base64::prelude::{BASE64_STANDARD, Engine};
use clap::Parser;
use client::settings::ClientSettings;
use net::Client;
use protocol::ids::TimestampMs;
use serde_json::Value;
use standby_cli::machine::Machine;
use standby_cli::{
    arming, create, drop, export, failback, failover, remove, restore, status, switchover,
};
use tempfile::TempDir;
use tools::interrupt::Interrupt;

use super::kafka_tools::unwrapped;
use super::pair::Pair;
use super::tool::Tool;
use crate::harness::trace::Trace;

/// The value of `--on`. The nodes of both clusters advertise the same addresses, so the standby
/// needs another name, and all other addresses lead to Kafka.
pub const STANDBY: &str = "standby:1";

#[derive(Parser)]
#[command(no_binary_name = true)]
enum Command {
    Create(create::Arguments),
    Status(status::Arguments),
    Failover(failover::Arguments),
    Switchover(switchover::Arguments),
    Drop(drop::Arguments),
    Failback(failback::Arguments),
    Remove(remove::Arguments),
    Restore(restore::Arguments),
    Export(export::Arguments),
    Disarm(arming::Arguments),
    Arm(arming::Arguments),
}

/// Makes a client with these settings for the brokers at these addresses.
pub type Connect = Box<dyn Fn(&str, &ClientSettings) -> Client + Send + Sync>;

/// It begins without files, and so knows nothing of earlier runs.
pub struct Laptop {
    connect: Connect,
    trace: Trace,
    clock: Clock,
    home: TempDir,
    standard_output: Mutex<String>,
    standard_error: Mutex<String>,
}

impl Laptop {
    pub fn new(pair: &Pair, tool: &Arc<Tool>) -> Arc<Laptop> {
        let tool = Arc::clone(tool);
        let connect = move |servers: &str, settings: &ClientSettings| match servers {
            STANDBY => tool.standby().client().clone(),
            _ if settings.security.has_login() => {
                tool.source_with_login(servers, &settings.security)
            }
            _ => tool.source().client().clone(),
        };
        let clock = pair.standby.brokers()[0].host.clock.clone();
        Laptop::with_network(Box::new(connect), clock, &pair.standby.cluster.trace)
    }

    pub fn with_network(connect: Connect, clock: Clock, trace: &Trace) -> Arc<Laptop> {
        Arc::new(Laptop {
            connect,
            trace: trace.clone(),
            clock,
            home: TempDir::new().unwrap(),
            standard_output: Mutex::default(),
            standard_error: Mutex::default(),
        })
    }

    /// Runs a command with `--json`, and returns its result.
    pub async fn run(self: &Arc<Self>, line: &str) -> Value {
        self.note(&format!("$ heliograph standby {line}"));
        Box::pin(self.execute(line)).await.1
    }

    /// Like [`Laptop::run`], with the exit code.
    pub async fn execute(self: &Arc<Self>, line: &str) -> (ExitCode, Value) {
        let machine = Arc::clone(self);
        let exit_code =
            match Command::try_parse_from(line.split_whitespace().chain(["--json"])).unwrap() {
                Command::Create(arguments) => create::run(machine, &arguments).await,
                Command::Status(arguments) => status::run(machine, &arguments).await,
                Command::Failover(arguments) => failover::run(machine, &arguments).await,
                Command::Switchover(arguments) => switchover::run(machine, &arguments).await,
                Command::Restore(arguments) => restore::run(machine, &arguments).await,
                Command::Drop(arguments) => drop::run(machine, &arguments).await,
                Command::Failback(arguments) => failback::run(machine, &arguments).await,
                Command::Remove(arguments) => remove::run(machine, &arguments).await,
                Command::Export(arguments) => export::run(machine, &arguments).await,
                Command::Disarm(arguments) => arming::disarm(machine, &arguments).await,
                Command::Arm(arguments) => arming::arm(machine, &arguments).await,
            };
        let output = std::mem::take(&mut *self.standard_output.lock().unwrap());
        (exit_code, serde_json::from_str(&output).unwrap())
    }

    /// Adds a line to the trace.
    pub fn note(&self, text: &str) {
        // The directory has a random name, which would make two runs of a seed differ.
        let text = text.trim().replace(self.home.path().to_str().unwrap(), "~");
        self.trace.note(&format!("tool: {text}"));
    }

    /// Whether a command has printed this phrase, wherever the lines were broken.
    pub fn has_shown(&self, phrase: &str) -> bool {
        unwrapped(&self.standard_error.lock().unwrap()).contains(phrase)
    }

    /// Returns the text that the commands have printed, and forgets it.
    pub fn take_text(&self) -> String {
        std::mem::take(&mut *self.standard_error.lock().unwrap())
    }

    /// The file in which `create` remembers the two clusters.
    pub fn connection_file(&self) -> PathBuf {
        self.configuration_directory().unwrap().join("heliograph/standbys/main/connection.json")
    }

    /// Makes every attempt to write a file fail.
    pub fn lose_directory(&self) {
        std::fs::remove_dir_all(self.home.path()).unwrap();
    }

    /// The values in all complete export files.
    pub fn exported(&self) -> BTreeSet<u64> {
        let paths = self.home.path().read_dir().unwrap().map(|entry| entry.unwrap().path());
        let mut values = BTreeSet::new();
        for path in paths.filter(|path| path.extension() == Some("jsonl".as_ref())) {
            for line in std::fs::read_to_string(path).unwrap().lines() {
                let record: Value = serde_json::from_str(line).unwrap();
                let Some(value) = record["value"].as_str() else { continue };
                let value = BASE64_STANDARD.decode(value).unwrap();
                values.insert(u64::from_be_bytes(value.try_into().unwrap()));
            }
        }
        values
    }
}

impl Machine for Laptop {
    fn client(&self, servers: &str, settings: &ClientSettings) -> Client {
        (self.connect)(servers, settings)
    }

    fn now(&self) -> TimestampMs {
        self.clock.wall_time()
    }

    fn listen_for_interrupt(&self) -> anyhow::Result<Interrupt> {
        Ok(Interrupt::never())
    }

    fn print(&self, text: &str) {
        self.standard_output.lock().unwrap().push_str(text);
    }

    fn eprint(&self, text: &str) {
        self.note(text);
        self.standard_error.lock().unwrap().push_str(text);
    }

    fn variable(&self, _name: &str) -> Option<String> {
        None
    }

    fn configuration_directory(&self) -> Option<PathBuf> {
        Some(self.home.path().join(".config"))
    }

    fn working_file(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }
}
