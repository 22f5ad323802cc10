//! An operator who reads what the commands print, and pastes the commands that they advise.

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use client::settings::ClientSettings;
use mirror::MirroringState;
use mirror::problem::{Clusters, Problem};
use mirror::verdict::finding::Finding;
use mirror::verdict::{Readiness, Severity};
use operations::admin::MirrorAdmin;
use operations::rows::PartitionRow;
use protocol::batch::BatchBuilder;
use protocol::ids::TopicPartition;
use serde_json::Value;
use standby_cli::machine::Machine;

use crate::harness::faults::proxy::Proxy;
use crate::harness::mirroring::kafka_tools::{commands_in, execute, unwrapped};
use crate::harness::mirroring::laptop::{Laptop, STANDBY};
use crate::harness::mirroring::pair::{self, Pair, trace_level};
use crate::harness::mirroring::site::{Site, TOPIC, retry};
use crate::harness::mirroring::tool::{LOGIN_LISTENER, Tool};
use crate::harness::simulation::{self, Simulation};
use crate::harness::trace::Trace;

/// The name that `standby create` gives its mirror.
pub const MIRROR: &str = "main";

/// Kafka's second topic.
pub const OTHER_TOPIC: &str = "u";

const KAFKA: &str = "simulated-1:1";

/// The tests' own clients do not log in, and so are administrators.
const SECURITY: [(&str, &str); 7] = [
    ("listeners", LISTENERS),
    ("advertised.listeners", LISTENERS),
    ("listener.security.protocol.map", "LOGIN:SASL_PLAINTEXT"),
    ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256"),
    (
        "listener.name.login.plain.sasl.jaas.config",
        "org.apache.kafka.common.security.plain.PlainLoginModule required user_mirror=secret;",
    ),
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:ANONYMOUS"),
];

const LISTENERS: &str =
    "PLAINTEXT://127.0.0.1:0,LOGIN://127.0.0.1:0,INTERNAL://127.0.0.1:0,CONTROLLER://127.0.0.1:0";

const LOGIN: &str = "\
security.protocol=SASL_PLAINTEXT
sasl.mechanism=PLAIN
sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
username=mirror password=secret;";

/// The two clusters. Each has one node, unless the variant says otherwise.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Setup {
    Plain,
    /// Both check ACLs. The user `mirror` has no permissions yet.
    Secured,
    /// The standby gives a partition up at its first error.
    FewRetries,
    /// The standby has three nodes.
    ThreeNodes,
}

pub struct Desk {
    pub pair: Pair,
    pub tool: Arc<Tool>,
    pub laptop: Arc<Laptop>,
    /// The options of `create` that name both clusters.
    pub clusters: String,
    /// The codes of the problems that were seen, and went after their advice was followed.
    pub cured: Vec<String>,
}

/// What a `standby` command has printed.
#[derive(Debug)]
pub struct Output {
    pub json: Value,
    pub text: String,
}

/// Runs a story. Kafka has two topics with a record each, and a group. There is no mirror yet.
pub fn run(setup: Setup, story: impl AsyncFnOnce(&mut Desk)) {
    simulation::in_virtual_time(0, trace_level(), async |trace: &Trace| {
        let mut desk = Box::pin(Desk::start(setup, trace)).await;
        Box::pin(story(&mut desk)).await;
        desk.pair.end(trace).await;
    });
}

/// Runs a row of the table of cases. If a finding offers a choice, each command gets its own run.
pub fn run_case(name: &str, setup: Setup, cause: impl AsyncFn(&mut Desk)) {
    let code = name.replace('_', "-");
    let mut choice = 0;
    let mut choices = 1;
    while choice < choices {
        run(setup, async |desk| {
            Box::pin(cause(desk)).await;
            if desk.cured.is_empty() {
                choices = Box::pin(desk.cure_finding(&code, choice)).await;
            }
            assert!(desk.cured.contains(&code), "the case has cured only {:?}", desk.cured);
        });
        choice += 1;
    }
}

/// Writes one record.
pub async fn write(site: &Site, topic: &str, value: u64) {
    site.write(&TopicPartition::new(topic, 0), BatchBuilder::new(), &[value]).await.unwrap();
}

/// The values of a topic's records.
pub fn values(site: &Site, topic: &str) -> Vec<u64> {
    site.visible_records(&TopicPartition::new(topic, 0)).into_values().collect()
}

impl Output {
    /// Whether the text has this phrase, wherever the lines were broken.
    pub fn says(&self, phrase: &str) -> bool {
        unwrapped(&self.text).contains(phrase)
    }

    /// The code of the first reason why the command has changed nothing.
    pub fn reason(&self) -> &str {
        let key = if self.json["result"] == "skipped" { "notes" } else { "errors" };
        self.json[key][0]["code"].as_str().unwrap_or_else(|| panic!("no error: {}", self.text))
    }

    /// The findings of a status.
    pub fn findings(&self) -> Vec<Finding> {
        let readiness = serde_json::from_value::<Readiness>(self.json["check"].clone());
        readiness.unwrap_or_else(|_| panic!("no status: {}", self.text)).findings
    }

    /// The finding of a status that has this code, or is caused by it.
    pub fn finding(&self, code: &str) -> Option<Finding> {
        self.findings().into_iter().find(|finding| match &finding.problem {
            Problem::NotCompared { cause, .. } => cause.code() == code,
            problem => problem.code() == code,
        })
    }

    /// The paragraph of a status that is about a finding.
    pub fn paragraph(&self, finding: &Finding) -> &str {
        let sentence = finding.problem.text(Clusters::STANDBY);
        // A problem begins with a capital letter. The first paragraph is the summary.
        let mut paragraphs = self.text.split("\n\n").skip(1);
        let found = paragraphs.find(|text| unwrapped(text).contains(&sentence[1..]));
        found.unwrap_or_else(|| panic!("'{sentence}' is not in: {}", self.text))
    }
}

impl Desk {
    async fn start(setup: Setup, trace: &Trace) -> Desk {
        let extra: &[_] = match setup {
            Setup::Plain | Setup::ThreeNodes => &[],
            Setup::Secured => &SECURITY,
            Setup::FewRetries => &[("mirror.failed.retry.max.attempts", "0")],
        };
        let shares = [("share.coordinator.state.topic.num.partitions", "1")];
        let settings = [&pair::SETTINGS[..], &shares, extra].concat();
        let nodes = if setup == Setup::ThreeNodes { 3 } else { 1 };
        let kafka = Site::new(Box::pin(Simulation::start(0, 1, &settings, trace)).await);
        let standby = Site::new(Box::pin(Simulation::start(1, nodes, &settings, trace)).await);
        for topic in [TOPIC, OTHER_TOPIC] {
            kafka.create_topic(topic, 1).await;
            write(&kafka, topic, 100).await;
        }
        kafka.commit(0, 0).await;
        let route = Arc::clone(&standby.cluster.to_source);
        route.lead_to(&kafka.cluster.running, Duration::from_millis(1));
        let pair = Pair::new(0, kafka, standby, 1);
        let tool = Arc::new(Tool::new(&pair));
        route.pass_through(Proxy { poses_as_kafka: true, faults: Some(Arc::clone(&tool.faults)) });
        let laptop = Laptop::new(&pair, &tool);
        let mut clusters = format!("--from {KAFKA} --on {STANDBY}");
        if setup == Setup::Secured {
            route.use_listener(LOGIN_LISTENER);
            let file = laptop.working_file("kafka.properties");
            std::fs::write(&file, format!("bootstrap.servers={KAFKA}\n{LOGIN}")).unwrap();
            // The operator does not log in to the standby, which `create` takes for a risk.
            clusters = format!("--from {} --on {STANDBY} --force", file.display());
        }
        Desk { pair, tool, laptop, clusters, cured: Vec::new() }
    }

    /// Runs a command of `heliograph standby`.
    pub async fn standby(&self, line: &str) -> Output {
        let json = Box::pin(self.laptop.run(line)).await;
        Output { json, text: self.laptop.take_text() }
    }

    /// Runs such a command, confirms it, and expects it to succeed.
    pub async fn confirm(&self, line: &str) -> Output {
        let output = self.standby(&format!("{line} --yes")).await;
        assert_eq!(output.json["result"], "done", "{line}: {}", output.text);
        output
    }

    /// Creates the standby, and waits for the first copy.
    pub async fn create(&self, options: &str) -> Output {
        self.confirm(&format!("create {} {options}", self.clusters)).await
    }

    /// Runs a complete command as an administrator, and expects it to succeed.
    pub async fn paste(&self, command: &str) {
        // No word of these tests has a space or a quote in it.
        let command = command.replace('\'', "").replace("THEIR-PASSWORD", "secret");
        if let Some(line) = command.strip_prefix("standby ") {
            self.confirm(line).await;
            return;
        }
        self.tool.note(&format!("$ heliograph {command}"));
        let names = |servers| command.contains(&format!("--bootstrap-server {servers}"));
        assert!(names(STANDBY) || names(KAFKA), "{command}");
        let cluster = if names(STANDBY) {
            self.tool.standby()
        } else {
            MirrorAdmin { admin: self.tool.source() }
        };
        let transcript = Box::pin(execute(&cluster, &ClientSettings::client, &command)).await;
        assert_eq!(transcript.exit_code, ExitCode::SUCCESS, "{command}: {}", transcript.messages);
    }

    pub async fn on_kafka(&self, command: &str) {
        self.paste(&format!("{command} --bootstrap-server {KAFKA}")).await;
    }

    pub async fn on_standby(&self, command: &str) {
        self.paste(&format!("{command} --bootstrap-server {STANDBY}")).await;
    }

    /// Runs an action of `kafka-mirrors` on some topics.
    pub async fn mirrors(&self, action: &str, topics: &str) {
        self.on_standby(&format!("kafka-mirrors {action} --mirror {MIRROR} --topics {topics}"))
            .await;
    }

    /// Describes a topic's only partition until `holds` is true.
    pub async fn row(&self, topic: &str, holds: impl Fn(&PartitionRow) -> bool) -> PartitionRow {
        retry(topic, async || {
            let rows = self.tool.standby().describe(Some(MIRROR)).await.unwrap();
            let row = rows.into_iter().find(|row| row.topic == topic).ok_or("no such topic")?;
            if holds(&row) { Ok(row) } else { Err(format!("{} {:?}", row.state, row.reason)) }
        })
        .await
    }

    pub async fn wait_for_state(&self, topic: &str, state: MirroringState) {
        self.row(topic, |row| row.is(state)).await;
    }

    /// Repeats `status --all` until `holds` is true.
    pub async fn status(&self, what: &str, holds: impl Fn(&Output) -> bool) -> Output {
        retry(what, async || {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let status = self.standby("status --all").await;
            if holds(&status) { Ok(status) } else { Err(status.text) }
        })
        .await
    }

    pub async fn wait_until_ready(&self) -> Output {
        self.status("READY", |status| status.json["verdict"] == "ready").await
    }

    /// Pastes the commands of a finding, or one of them if they are alternatives. Returns the
    /// number of alternatives.
    async fn cure_finding(&mut self, code: &str, choice: usize) -> usize {
        let before = self.status(code, |status| status.finding(code).is_some()).await;
        let commands = commands_in(before.paragraph(&before.finding(code).unwrap()));
        assert!(!commands.is_empty(), "no command: {}", before.text);
        // Each command of `standby` is a whole cure, and so is an exclusion. Others are steps.
        let is_cure = |command: &str| {
            command.starts_with("standby ") || command.contains("mirror.topics.exclude")
        };
        let choices: Vec<_> = commands.chunk_by(|_, next| !is_cure(next)).collect();
        for command in choices[choice] {
            self.paste(command).await;
        }
        let is_harmless = |finding: &Finding| {
            let other = finding.problem.code();
            let is_old = before.finding(other).is_some() && finding.remedy.is_some();
            finding.severity != Severity::Blocker || is_old || other == "no-topics"
        };
        let is_cured = |output: &Output| {
            output.finding(code).is_none() && output.findings().iter().all(is_harmless)
        };
        self.status("the cure", is_cured).await;
        // A retry hides a problem for a moment, even if it fails again.
        let later = self.status("a later status", |_| true).await;
        assert!(is_cured(&later), "the cure has not lasted: {}", later.text);
        self.cured.push(code.to_owned());
        choices.len()
    }
}
