//! An operator's command, and what the manual says that its words mean.

use std::convert::Infallible;
use std::fmt;
use std::str::FromStr;

use regex::Regex;
use standby::backfill::BackfillCluster;
use standby::backfill::differences::ChangeSubject;
use standby::failback::choices::Choices;

use super::names::{Group, Topic};
use crate::harness::mirroring::kafka_tools::unwrapped;

/// The words after `heliograph`, without the options that name the mirror and connect to its
/// cluster. `SOURCE` stands for the properties file of the mirror's source, `FILE` for a new file,
/// and `SOURCE_ID` for the source's cluster id. `standby` commands are confirmed with `--yes`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandLine(String);

impl CommandLine {
    pub fn new(line: &str) -> CommandLine {
        CommandLine(unwrapped(line))
    }

    pub fn words(&self) -> impl Iterator<Item = &str> {
        self.0.split(' ')
    }

    pub fn has(&self, option: &str) -> bool {
        self.words().any(|word| word == option)
    }

    fn value(&self, option: &str) -> Option<&str> {
        self.words().skip_while(|word| *word != option).nth(1)
    }

    /// The second word, such as `--stop` or `failback`.
    pub fn action(&self) -> &str {
        self.words().nth(1).unwrap_or_default()
    }

    /// Whether it is one of these actions, and not a dry run.
    pub fn does(&self, actions: &[&str]) -> bool {
        actions.contains(&self.action()) && !self.has("--dry-run")
    }

    /// Whether the manual says that it changes nothing.
    pub fn only_reads(&self) -> bool {
        self.has("--dry-run")
            || self.does(&["--describe", "--list", "--verify", "status", "export"])
    }

    /// Whether it is a drain or a switchover.
    pub fn drains(&self) -> bool {
        let stops_topics = self.does(&["--stop"]) && !self.has("--groups");
        self.does(&["switchover"]) || (stops_topics && self.has("--drain"))
    }

    /// Whether it lets a drain pass the differences that no drain can end.
    pub fn accepts_differences(&self) -> bool {
        matches!(self.value("--deletions"), Some("keep" | "apply,keep"))
    }

    /// Whether it gives up records that only its cluster has.
    pub fn discards(&self) -> bool {
        self.does(&["drop"]) || (self.does(&["--start"]) && self.has("--discard-local-records"))
    }

    /// Whether a group that has worked on both clusters is to keep its offsets on Kafka.
    pub fn prefers_kafkas_offsets(&self) -> bool {
        self.value("--offsets") == Some("kafka")
    }

    /// Whose state a failback is told to keep, if the clusters differ in this subject.
    pub fn choice(&self, subject: ChangeSubject) -> Option<BackfillCluster> {
        let choices: Choices = self.value("--differences")?.parse().ok()?;
        choices.get(subject).filter(|_| self.does(&["failback", "restore"]))
    }

    pub fn selects(&self, topic: Topic) -> bool {
        let lists = |option| self.value(option).map(|patterns| matches(patterns, topic.name()));
        let is_left_out = [lists("--exclude"), lists("--leave-behind")].contains(&Some(true));
        lists("--topics").unwrap_or(!self.has("--groups")) && !is_left_out
    }

    /// Whether it moves the group, with `--stop` to its own cluster or with `--start` back.
    pub fn moves(&self, action: &str, group: Group) -> bool {
        self.does(&[action])
            && self.value("--groups").is_some_and(|ids| matches(ids, group.name()))
    }
}

/// Whether one of these comma-separated patterns matches the whole name.
pub fn matches(patterns: &str, name: &str) -> bool {
    config::schema::split_list(patterns).iter().any(|pattern| match pattern.as_str() {
        // Compiling patterns would take much of a run.
        ".*" => true,
        "__.*" => name.starts_with("__"),
        _ if pattern.chars().all(char::is_alphanumeric) => pattern == name,
        _ => Regex::new(&format!("^(?:{pattern})$")).unwrap().is_match(name),
    })
}

impl fmt::Display for CommandLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for CommandLine {
    type Err = Infallible;

    fn from_str(line: &str) -> Result<CommandLine, Infallible> {
        Ok(CommandLine::new(line))
    }
}
