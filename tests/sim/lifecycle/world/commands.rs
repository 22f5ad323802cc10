//! The operator's terminal: completes a step's command line, and runs it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use client::settings::ClientSettings;
use config::Properties;
use operations::admin::MirrorAdmin;
use standby_cli::machine::Machine;
use tokio::time::sleep;
use tools::mirrors::Transcript;

use super::venue::{ToolLink, Venue, login};
use crate::harness::mirroring::kafka_tools;
use crate::harness::mirroring::laptop::{Laptop, STANDBY};
use crate::harness::mirroring::tool::FAULTS_MAX;
use crate::harness::trace::Trace;
use crate::lifecycle::command_line::CommandLine;
use crate::lifecycle::names::{Cluster, Feature};
use crate::lifecycle::observation::{CommandResult, Outcome, RecordId};
use crate::lifecycle::steps::{HistoryStep, Setup};

/// The operator ends a command that takes longer.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(80);

pub struct Terminal {
    laptop: Arc<Laptop>,
    setup: Setup,
    files: u64,
}

/// A complete command line, and all that it needs to run.
pub struct Process {
    line: String,
    laptop: Arc<Laptop>,
    to_cluster: ToolLink,
    to_source: ToolLink,
    faults_per_link: u64,
    timeout: Duration,
}

impl Terminal {
    pub fn new(venues: &BTreeMap<Cluster, Venue>, setup: &Setup, trace: &Trace) -> Terminal {
        let to_kafka = venues[&Cluster::A].tool_link.clone();
        let to_standby = venues[&Cluster::B].tool_link.clone();
        let connect = move |servers: &str, _: &ClientSettings| {
            if servers == STANDBY { to_standby.client() } else { to_kafka.client() }
        };
        let clock = venues[&Cluster::B].clocks[0].clone();
        let laptop = Laptop::with_network(Box::new(connect), clock, trace);
        Terminal { laptop, setup: setup.clone(), files: 0 }
    }

    pub fn prepare(&mut self, venues: &BTreeMap<Cluster, Venue>, step: &HistoryStep) -> Process {
        let (cluster, command) = step.command().unwrap();
        let venue = &venues[&cluster];
        let source = &venues[&cluster.source()];
        let timeout = match step {
            HistoryStep::Interrupt(millis, ..) => Duration::from_millis(*millis),
            _ => COMMAND_TIMEOUT,
        };
        Process {
            line: self.complete(command, venue, source),
            laptop: Arc::clone(&self.laptop),
            to_cluster: venue.tool_link.clone(),
            to_source: source.tool_link.clone(),
            faults_per_link: if matches!(step, HistoryStep::Disturb(..)) {
                FAULTS_MAX / 2
            } else {
                0
            },
            timeout,
        }
    }

    pub fn exported(&self) -> BTreeSet<RecordId> {
        self.laptop.exported()
    }

    /// Replaces the placeholders, and adds the options that every command needs.
    fn complete(&mut self, command: &CommandLine, venue: &Venue, source: &Venue) -> String {
        let mut words = Vec::new();
        for word in command.words() {
            words.push(match word {
                "SOURCE" => self.write_properties("source", &source.addresses().join(",")),
                "FILE" => {
                    self.files += 1;
                    self.path(&format!("export-{}.jsonl", self.files))
                }
                "SOURCE_ID" => source.brokers()[0].host.image().cluster.id().unwrap().to_owned(),
                _ => word.to_owned(),
            });
        }

        if command.has("standby") {
            words.push(format!("--on {}", self.write_properties("standby", STANDBY)));
            if !["status", "export", "arm", "disarm"].contains(&command.action()) {
                words.push("--yes".to_owned());
            }
        } else {
            words.push(format!("--bootstrap-server {STANDBY}"));
            if command.has("kafka-mirrors") && !command.has("--list") {
                words.push(format!("--mirror {}", venue.cluster.mirror()));
            }
        }
        words.join(" ")
    }

    fn write_properties(&self, name: &str, servers: &str) -> String {
        let mut settings = Properties::new();
        if self.setup.has(Feature::Logins) {
            settings = login("admin");
            if name == "source" && !self.setup.has(Feature::NoWaiver) {
                settings.insert("mirror.check.exclude".to_owned(), "check:logins".to_owned());
            }
        }
        settings.insert("bootstrap.servers".to_owned(), servers.to_owned());
        let lines: Vec<_> = settings.iter().map(|(key, value)| format!("{key}={value}")).collect();
        let path = self.path(&format!("{name}.properties"));
        std::fs::write(&path, lines.join("\n")).unwrap();
        path
    }

    fn path(&self, name: &str) -> String {
        self.laptop.working_file(name).display().to_string()
    }
}

impl Process {
    pub async fn run(self) -> Outcome {
        let faults = [&self.to_cluster.faults, &self.to_source.faults];
        faults.iter().for_each(|faults| faults.allow(self.faults_per_link));
        let transcript = tokio::select! {
            biased;
            () = faults[0].killed() => None,
            () = faults[1].killed() => None,
            () = sleep(self.timeout) => None,
            transcript = Box::pin(self.execute()) => Some(transcript),
        };
        for faults in faults {
            faults.end().await;
        }

        let mut result = CommandResult { messages: self.laptop.take_text(), ..Default::default() };
        if let Some(Transcript { output, messages, exit_code, .. }) = transcript {
            result.exit_code = Some(exit_code);
            result.json = serde_json::from_str(&output).unwrap_or_default();
            result.messages += &messages;
        }
        self.laptop.note(&format!("{:?}", result.exit_code));
        Outcome::Ran(result)
    }

    async fn execute(&self) -> Transcript {
        if let Some(line) = self.line.strip_prefix("standby ") {
            let (exit_code, json) = Box::pin(self.laptop.execute(line)).await;
            return Transcript {
                output: json.to_string(),
                messages: String::new(),
                appendix: String::new(),
                exit_code,
            };
        }
        let admin = MirrorAdmin::new(self.to_cluster.client());
        let connect = |_: &ClientSettings, _: &str| self.to_source.client();
        let transcript = Box::pin(kafka_tools::execute(&admin, &connect, &self.line)).await;
        let Transcript { output, messages, appendix, .. } = &transcript;
        self.laptop.note(&format!("{output}{messages}{appendix}"));
        transcript
    }
}
