//! Turns the error of a failback into a message with commands to paste, and into JSON.

use std::path::PathBuf;

use client::mirrors::admin::TopicOutcome;
use client::standby::failback::blocker::Blocker;
use client::standby::failback::error::{Error, Failure};
use client::standby::failback::options::Options;
use client::standby::failback::phase::Phase;
use serde_json::json;
use wording::failback::errors::{blocker_text, failure_text, grant};
use wording::remedy::{Command, Side};

use crate::standby::connection::{Connection, Kafka};
use crate::standby::dialog::{Dialog, Halt};
use crate::standby::paste::Paste;

/// A run that has ended early.
pub struct EndedRun<'a> {
    pub dialog: &'a Dialog,
    pub connection: &'a Connection,
    pub kafka: Option<&'a Kafka>,
    pub options: &'a Options,
    pub phase: Phase,
    /// Whether an earlier run has let the applications start on Kafka.
    pub has_handed_back: bool,
    /// The arguments that repeat the run.
    pub repetition: String,
    /// The topics to stop if the failback is cancelled; `None` for all.
    pub stage: Option<&'a Vec<String>>,
    /// The file to suggest for the records that only the standby has.
    pub discard_path: PathBuf,
}

impl EndedRun<'_> {
    /// Explains the error, and the state in which it has left the clusters.
    pub fn halt(&self, error: Error<Halt>) -> Halt {
        let is_refusal = matches!(error, Error::Blocked(_));
        self.dialog.set("blocked", is_refusal);
        let mut lines = match error {
            Error::Operator(Halt::Refused(_))
                if self.phase.is_backfilling() && !self.has_handed_back =>
            {
                let text = "The failback is cancelled, and the standby accepts writes. Run your \
                    applications there, and not on Kafka.";
                return Halt::Refused(text.to_owned());
            }
            Error::Operator(halt) => return halt,
            Error::Blocked(blockers) => self.refusal_lines(&blockers),
            Error::Failed(failure) => {
                let problem = failure.problem(self.connection.kafka_servers());
                let (code, fields) = (problem.root_cause().code(), problem.root_fields());
                let text = self.failure_text(*failure);
                self.dialog.set("errors", json!([{"code": code, "fields": fields, "text": text}]));
                vec![text]
            }
        };
        if self.phase.is_backfilling() && self.has_handed_back {
            lines.push(format!(
                "The standby does not protect Kafka yet. To continue, run this again:\n{}\nTo \
                 cancel the failback, although the standby lacks the newer writes to \
                 Kafka, run:\n{}",
                self.connection.command(&self.repetition),
                self.stop_command(self.stage.map(Vec::as_slice))
            ));
        } else if self.phase.is_backfilling() {
            lines.push(format!(
                "The failback is not complete, so do not start applications on Kafka. To continue \
                 it, run this again, with the same options:\n{}\nThe standby has kept its \
                 records. To cancel the failback, and stay on the standby, run:\n{}",
                self.connection.command(&self.repetition),
                self.stop_command(self.stage.map(Vec::as_slice))
            ));
        } else if self.phase > Phase::Swapping && !is_refusal {
            lines.push(format!(
                "The records were copied to Kafka, and the standby has them too. To complete the \
                 failback, run this again:\n{}\nIf Kafka has failed again, run:\n{}",
                self.connection.command(&self.repetition),
                self.connection.command("failover")
            ));
        } else if is_refusal {
            lines.extend((self.phase == Phase::Planning).then(|| "Nothing was changed.".into()));
            return Halt::Refused(lines.join("\n"));
        }
        Halt::failed(&lines)
    }

    /// The command that makes these topics writable on the standby, or all topics.
    pub fn stop_command(&self, topics: Option<&[String]>) -> String {
        let Some(topics) = topics else { return self.connection.command("failover --force") };
        let stop = Command::new(Side::Standby, "kafka-mirrors --stop")
            .with("--mirror", &self.connection.mirror)
            .with("--topics", &topics.join(","));
        self.paste(&[stop]).join("\n")
    }

    fn refusal_lines(&self, blockers: &[Blocker]) -> Vec<String> {
        let principal = self.kafka.and_then(Kafka::principal);
        let (mut lines, mut grants, mut errors) = (Vec::new(), Vec::new(), Vec::new());
        for blocker in blockers {
            let text = blocker_text(blocker, self.options);
            let typed = json!(blocker);
            let fields = typed["fields"].as_object().cloned().unwrap_or_default();
            errors.push(json!({"code": typed["code"], "fields": fields, "text": text}));
            lines.push(text);
            if let Blocker::UncopiedRecords { topics } = blocker {
                lines.push(self.choices_for_uncopied_records(topics));
            }
            grants.extend(grant(blocker, principal.as_deref()));
        }
        self.dialog.set("errors", errors);
        if !grants.is_empty() {
            lines.push("The login on Kafka needs more permissions for a failback.".to_owned());
            lines.extend(self.paste(&grants));
        }
        lines
    }

    fn choices_for_uncopied_records(&self, topics: &[String]) -> String {
        let discard = Command::new(Side::Standby, "kafka-mirrors --start --discard-local-records")
            .with("--export", &self.discard_path.display().to_string())
            .with("--mirror", &self.connection.mirror)
            .with("--topics", &topics.join(","));
        format!(
            "To take those records to Kafka, stop mirroring these topics, and then repeat the \
             failback.\n{}\n\
             Or save the records to a file, and discard them.\n{}",
            self.stop_command(Some(topics)),
            self.paste(&[discard]).join("\n")
        )
    }

    fn paste(&self, commands: &[Command]) -> Vec<String> {
        let security = self.kafka.map(|kafka| &kafka.security);
        let is_kafka_secured =
            security.is_some_and(|security| security.has_login() || security.tls.is_some());
        Paste { connection: self.connection, is_kafka_secured }.lines(commands)
    }

    /// Explains a failure.
    pub fn failure_text(&self, failure: Failure) -> String {
        let problem = failure.problem(self.connection.kafka_servers());
        // These details are the errors of a start, as `kafka-mirrors` prints them.
        let details = match failure {
            Failure::CannotMirror(topics) | Failure::NotResumed(topics) => {
                topics.iter().filter_map(TopicOutcome::failure_line).collect()
            }
            Failure::Request(_)
            | Failure::SourceUnreachable
            | Failure::Preview(_)
            | Failure::TopicCreation(_)
            | Failure::Backfill(_)
            | Failure::PortNotTurned => Vec::new(),
        };
        failure_text(&problem, details)
    }
}
