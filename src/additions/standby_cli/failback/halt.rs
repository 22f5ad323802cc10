//! Turns the error of a failback into a message with commands to paste, and into JSON.

use std::path::PathBuf;

use operations::admin::TopicOutcome;
use serde_json::json;
use standby::failback::blocker::Blocker;
use standby::failback::error::{Error, RunFailure};
use standby::failback::options::FailbackOptions;
use standby::failback::phases::Phase;
use standby::settings::exact_pattern;
use standby::wording::failback::errors::{blocker_text, failure_text, grant, leave_behind};
use standby::wording::remedy::{MirrorSide, RemedyCommand};
use wording::shell::shell_word;

use crate::connection::{Kafka, StandbyConnection};
use crate::dialog::{Dialog, Halt};
use crate::paste::Paste;

/// A run that has ended early.
pub struct EndedRun<'a> {
    pub dialog: &'a Dialog,
    pub connection: &'a StandbyConnection,
    pub kafka: Option<&'a Kafka>,
    pub options: &'a FailbackOptions,
    pub phase: Phase,
    /// The arguments that repeat the run.
    pub repetition: String,
    /// The topics to stop if the failback is cancelled; `None` for all.
    pub own_topics: Option<&'a Vec<String>>,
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
                if self.phase.is_backfilling() && self.options.is_restore =>
            {
                return Halt::Refused(self.unfinished_restore());
            }
            Error::Operator(Halt::Refused(_)) if self.phase.is_backfilling() => {
                let text = "The failback is cancelled, and the standby accepts writes. Run your \
                    applications there, and not on Kafka.";
                return Halt::Refused(text.to_owned());
            }
            Error::Operator(halt) => return halt,
            Error::Blocked(blockers) => self.refusal_lines(&blockers),
            Error::Failed(failure) => {
                let problem = failure.problem(self.connection.kafka_servers());
                let code = problem.root_cause().code();
                let fields = problem.root_fields();
                let text = self.failure_text(*failure);
                self.dialog.set("errors", json!([{"code": code, "fields": fields, "text": text}]));
                vec![text]
            }
        };
        if self.options.is_restore && self.phase > Phase::Planning {
            lines.push(self.unfinished_restore());
        } else if self.phase.is_backfilling() {
            lines.push(format!(
                "The failback is not complete, so do not start applications on Kafka. To continue \
                 it, run this again, with the same options:\n{}\nThe standby has kept its \
                 records. To cancel the failback, and stay on the standby, run:\n{}",
                self.connection.command(&self.repetition),
                self.stop_command(self.own_topics.map(Vec::as_slice))
            ));
        } else if self.phase == Phase::Following {
            lines.push(format!(
                "The standby has kept its records, but may be read-only. To continue, run this \
                 again:\n{}\nTo make the standby writable, run:\n{}",
                self.connection.command(&self.repetition),
                self.stop_command(self.own_topics.map(Vec::as_slice))
            ));
        } else if self.phase > Phase::Swapping && !is_refusal {
            lines.push(format!(
                "Kafka has all records, and the standby has them too. To complete the \
                 failback, run this again:\n{}\nIf Kafka has failed again, run:\n{}",
                self.connection.command(&self.repetition),
                self.connection.command("failover")
            ));
        } else if is_refusal {
            if self.phase == Phase::Planning {
                lines.push("Nothing was changed.".into());
            }
            return Halt::Refused(lines.join("\n"));
        }
        Halt::failed(&lines)
    }

    fn unfinished_restore(&self) -> String {
        format!(
            "The restore is not complete, so keep the applications of its topics stopped. The \
             standby has kept its records. To continue, run this again:\n{}",
            self.connection.command(&self.repetition)
        )
    }

    /// The command that makes these topics writable on the standby, or all topics.
    fn stop_command(&self, topics: Option<&[String]>) -> String {
        let Some(topics) = topics else { return self.connection.command("failover --force") };
        let stop = RemedyCommand::new(MirrorSide::Standby, "kafka-mirrors --stop")
            .with("--mirror", &self.connection.mirror)
            .with("--topics", &topics.join(","));
        self.paste(&[stop]).join("\n")
    }

    fn refusal_lines(&self, blockers: &[Blocker]) -> Vec<String> {
        let principal = self.kafka.and_then(Kafka::principal);
        let mut lines = Vec::new();
        let mut grants = Vec::new();
        let mut errors = Vec::new();
        // Nobody is told to change a cluster that may be the wrong one.
        let is_accepted =
            !blockers.iter().any(|blocker| matches!(blocker, Blocker::NewCluster { .. }));
        for blocker in blockers {
            let text = blocker_text(blocker, self.options);
            let typed = json!(blocker);
            let fields = typed["fields"].as_object().cloned().unwrap_or_default();
            errors.push(json!({"code": typed["code"], "fields": fields, "text": text}));
            lines.push(text);
            if is_accepted {
                lines.extend(self.steps(blocker));
                grants.extend(grant(blocker, principal.as_deref()));
            }
        }
        self.dialog.set("errors", errors);
        if !grants.is_empty() {
            lines.push(
                "The login on Kafka needs more permissions. Pass the properties file of Kafka's \
                 administrator to --from, or grant the permissions:"
                    .to_owned(),
            );
            lines.extend(self.paste(&grants));
        }
        lines
    }

    /// The commands that lead past a blocker.
    #[expect(clippy::wildcard_enum_match_arm, reason = "most blockers need only their sentences")]
    fn steps(&self, blocker: &Blocker) -> Option<String> {
        Some(match blocker {
            Blocker::UncopiedRecords { topics } => self.choices_for_uncopied_records(topics),
            Blocker::TopicNamesTaken { topics } => self.steps_for_taken_names(topics),
            Blocker::LostValuesOvertaken { topics } => format!(
                "1. Save the lost records to a file:\n{}\n2. Send those that you still need to \
                 Kafka.\n3. Let the standby give them up, and follow Kafka again:\n{}",
                self.save_command(),
                self.drop_command(topics)
            ),
            Blocker::TopicKeepsLess { topic, key, expected, .. } => {
                let value =
                    if expected.contains(',') { &format!("[{expected}]") } else { expected };
                let alter = RemedyCommand::new(MirrorSide::Source, "kafka-configs --alter")
                    .with("--entity-type", "topics")
                    .with("--entity-name", topic)
                    .with("--add-config", &format!("{key}={value}"));
                self.paste(&[alter]).join("\n")
            }
            Blocker::MirrorCannotConnect { .. } => {
                let alter = RemedyCommand::new(MirrorSide::Standby, "kafka-configs --alter")
                    .with("--entity-type", "mirrors")
                    .with("--entity-name", &self.connection.mirror)
                    .with("--add-config-file", "CHANGED.properties");
                format!(
                    "Check that the brokers can reach that address. If Kafka was rebuilt, create \
                     the mirror's user there with its old password. If the password or the CA \
                     certificate has changed, write only the changed client settings to a file, \
                     and store them in the mirror.\n{}",
                    self.paste(&[alter]).join("\n")
                )
            }
            _ => return None,
        })
    }

    fn steps_for_taken_names(&self, topics: &[String]) -> String {
        let pattern =
            topics.iter().map(|topic| exact_pattern(topic)).collect::<Vec<_>>().join("|");
        let delete = RemedyCommand::new(MirrorSide::Source, "kafka-topics --delete")
            .with("--topic", &pattern);
        let alternative = if self.options.is_restore {
            format!("and delete the standby's copies, run:\n{}", self.drop_command(topics))
        } else {
            format!(
                "which the standby will then not protect, add {}",
                leave_behind(self.options, topics)
            )
        };
        format!(
            "1. Stop the producers and consumers of these topics on Kafka, or they may create the \
             topics again.\n2. Save Kafka's records to a file:\n{}\n\
             3. Delete Kafka's topics.\n{}\n\
             4. Put the standby's topics back:\n{}\n\
             5. Resend the saved records that you need: see `heliograph guide restore`.\n\
             To keep Kafka's topics instead, {alternative}",
            self.save_command(),
            self.paste(&[delete]).join("\n"),
            self.connection.command(&self.repetition)
        )
    }

    fn save_command(&self) -> String {
        self.connection.command(&format!("{} --save-conflicts", self.repetition))
    }

    fn drop_command(&self, topics: &[String]) -> String {
        self.connection.command(&format!("drop --topics {}", shell_word(&topics.join(","))))
    }

    fn choices_for_uncopied_records(&self, topics: &[String]) -> String {
        let discard = RemedyCommand::new(
            MirrorSide::Standby,
            "kafka-mirrors --start --discard-local-records",
        )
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

    fn paste(&self, commands: &[RemedyCommand]) -> Vec<String> {
        let security = self.kafka.map(|kafka| &kafka.security);
        let is_kafka_secured =
            security.is_some_and(|security| security.has_login() || security.tls.is_some());
        let servers = self.kafka.map_or(self.connection.kafka_servers(), |kafka| &kafka.servers);
        Paste { connection: self.connection, is_kafka_secured }.lines_at(servers, commands)
    }

    /// Explains a failure.
    pub fn failure_text(&self, failure: RunFailure) -> String {
        let problem = failure.problem(self.connection.kafka_servers());
        let (RunFailure::CannotMirror(topics) | RunFailure::NotResumed(topics)) = failure else {
            return failure_text(&problem, Vec::new());
        };
        // These details are the errors of a start, as `kafka-mirrors` prints them.
        failure_text(&problem, topics.iter().filter_map(TopicOutcome::failure_line).collect())
    }
}
