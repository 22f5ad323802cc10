//! The command line of `heliograph chaos test`.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::ValueEnum;
use humantime::parse_duration;
use wording::remedy::shell_word;

use crate::scenario::Scenario;

const PARTITIONS_MIN: u8 = 3;

const HELP: &str = "\
Examples:
  heliograph chaos test --input orders --output invoices -- ./bill {bootstrap}
  heliograph chaos test --input orders=samples.txt --results ./rows.sh -- ./bill
  heliograph chaos test --input orders --verify ./total.sh -- ./bill
  heliograph chaos test --file kafka.yaml --input a=a.txt --output b -- ./bill

It starts a cluster of its own, runs your application, and writes its input.
Each input record carries an id, which your application must copy to its result.
The cluster's address replaces {bootstrap}, and is in KAFKA_BOOTSTRAP_SERVERS.
A registry's URL replaces {schema_registry}, and is in SCHEMA_REGISTRY_URL.
`heliograph guide chaos-test` explains the scenarios and the findings.

Exit codes:
  0    the application has passed
  1    it could not be checked, or invalid usage
  2    a bug was found
  130  stopped immediately by a second Ctrl-C";

/// What to run, how to judge it, and which faults to cause.
#[derive(clap::Args, Debug)]
#[command(after_help = HELP)]
#[group(id = "test")]
pub struct Options {
    /// A topic that the application reads. Its records are {"id":"..."}, or the lines of FILE,
    /// with {id} where the id belongs. A line can begin with a key and a tab
    #[arg(long, value_name = "TOPIC[=FILE]", required = true)]
    pub(crate) input: Vec<String>,
    /// A kafka.yaml with topics, schemas and settings. Input records are written as JSON, and
    /// encoded with their topic's schema
    #[arg(long, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// A topic that the application writes its results to
    #[arg(long, value_name = "TOPIC", value_delimiter = ',', help_heading = "Results")]
    pub(crate) output: Vec<String>,
    /// A shell command that prints what the application has stored, one result on each line
    #[arg(long, value_name = "COMMAND", help_heading = "Results")]
    pub(crate) results: Option<String>,
    /// A topic for the records that the application gives up on. They count as handled
    #[arg(long, value_name = "TOPIC", value_delimiter = ',', help_heading = "Results")]
    pub(crate) dead_letters: Vec<String>,
    /// A shell command that fails if your own invariant is broken. {records} becomes the number of
    /// valid input records so far, and {input} a file with their values
    #[arg(long, value_name = "COMMAND", help_heading = "Results")]
    pub(crate) verify: Option<String>,
    /// With exactly-once, duplicates and results of aborted input are bugs too
    #[arg(long, default_value = "at-least-once", help_heading = "Results")]
    pub(crate) guarantee: Guarantee,
    /// The results for one key must appear in the order of its input
    #[arg(long, help_heading = "Results")]
    pub(crate) ordered: bool,
    /// How long a result may follow the commit of its input before it counts as lost
    #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "10s")]
    #[arg(help_heading = "Results")]
    pub(crate) wait: Duration,
    /// How long the application may take to start, or make no progress, before it counts as stuck
    #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "60s")]
    #[arg(help_heading = "Results")]
    pub(crate) stuck_after: Duration,
    /// Run only these scenarios
    #[arg(long, value_name = "SCENARIO", value_delimiter = ',', help_heading = "Faults")]
    only: Vec<Scenario>,
    /// Leave out these scenarios
    #[arg(long, value_name = "SCENARIO", value_delimiter = ',', help_heading = "Faults")]
    #[arg(hide_possible_values = true)]
    skip: Vec<Scenario>,
    /// Go on with a random mix of the scenarios until this much time has passed
    #[arg(long, value_name = "TIME", value_parser = parse_duration, help_heading = "Faults")]
    pub(crate) duration: Option<Duration>,
    /// The seed of that mix [default: random, and printed]
    #[arg(long, value_name = "N", requires = "duration", help_heading = "Faults")]
    pub(crate) seed: Option<u64>,
    /// Rehearse a disaster instead: fail over to a standby that lags, and then fail back
    #[arg(long, conflicts_with_all = ["port", "duration"], help_heading = "Faults")]
    failover: bool,
    /// Run this many instances of the application. Their numbers replace {instance}
    #[arg(long, value_name = "N", default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=20))]
    pub(crate) instances: u8,
    /// The first of the cluster's three ports, for an application with a fixed address
    #[arg(long, value_name = "PORT")]
    pub(crate) port: Option<u16>,
    /// Write report.html, junit.xml and the application's output to this directory
    #[arg(long, value_name = "DIR")]
    pub(crate) report: Option<PathBuf>,
    /// The application
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub(crate) command: Vec<String>,
}

/// How often each record's result must appear.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Guarantee {
    AtLeastOnce,
    ExactlyOnce,
}

impl Options {
    /// Refuses options with which nothing could be checked.
    pub(crate) fn validate(&self) -> Result<()> {
        let has_results = !self.output.is_empty() || self.results.is_some();
        ensure!(
            has_results || self.verify.is_some(),
            "there is nothing to judge the application by: add --output TOPIC if it writes to \
             Kafka, --results COMMAND if it writes elsewhere, or --verify COMMAND"
        );
        ensure!(has_results || !self.ordered, "--ordered needs --output or --results");
        let mut names = BTreeSet::new();
        for topic in self.topics() {
            ensure!(names.insert(topic), "the topic '{topic}' is named twice");
        }
        ensure!(!self.scenarios().is_empty(), "--skip leaves no scenario to run");
        ensure!(!self.stuck_after.is_zero(), "--stuck-after must be longer than zero");
        Ok(())
    }

    pub(crate) fn input_topics(&self) -> impl Iterator<Item = &str> {
        self.input.iter().map(|input| input.split_once('=').map_or(&**input, |(topic, _)| topic))
    }

    /// The topics for the input, the output and the dead letters.
    pub(crate) fn topics(&self) -> impl Iterator<Item = &str> {
        let written = self.output.iter().chain(&self.dead_letters).map(String::as_str);
        self.input_topics().chain(written)
    }

    /// How many partitions a topic has at first, unless the file says otherwise.
    pub(crate) fn partitions(&self) -> u8 {
        self.instances.max(PARTITIONS_MIN)
    }

    /// The chosen scenarios, in the order in which they run.
    pub(crate) fn scenarios(&self) -> Vec<Scenario> {
        let is_default = self.only.is_empty() && !self.failover;
        let mut chosen = Scenario::value_variants().to_vec();
        chosen.retain(|it| (is_default || self.only.contains(it)) && !self.skip.contains(it));
        chosen.extend(self.failover.then_some(Scenario::Failover));
        chosen
    }

    /// Whether the user has asked for a scenario by name, so that a miss is an error.
    pub(crate) fn demands(&self, scenario: Scenario) -> bool {
        self.only.contains(&scenario) || scenario == Scenario::Failover
    }

    /// The command that repeats one scenario, given this process's `arguments`.
    pub(crate) fn repeat(arguments: &[String], scenario: Scenario) -> String {
        const REPLACED: [&str; 5] = ["--only", "--skip", "--duration", "--seed", "--report"];
        let end = arguments.iter().position(|word| word == "--").unwrap_or(arguments.len());
        let (mut options, mut words) = (arguments[..end].iter(), vec!["heliograph".to_owned()]);
        while let Some(word) = options.next() {
            match word.split_once('=').map_or(&**word, |(name, _)| name) {
                name if REPLACED.contains(&name) && name == word => drop(options.next()),
                name if REPLACED.contains(&name) || name == "--failover" => {}
                _ => words.push(shell_word(word)),
            }
        }
        words.push(match scenario == Scenario::Failover {
            true => "--failover".to_owned(),
            false => format!("--only {scenario}"),
        });
        words.extend(arguments[end..].iter().map(|word| shell_word(word)));
        words.join(" ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_command_has_one_scenario_and_quotes_its_words() {
        let given = "chaos|test|--skip=stop|--results|cat 'a b'|--duration|5m|--|app|--only|x";
        let given = Vec::from_iter(given.split('|').map(str::to_owned));
        assert_eq!(
            Options::repeat(&given, Scenario::Freeze),
            r"heliograph chaos test --results 'cat '\''a b'\''' --only freeze -- app --only x"
        );
    }
}
