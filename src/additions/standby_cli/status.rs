//! `standby status`: the verdict, and a command for each problem.

use std::collections::BTreeSet;
use std::io::IsTerminal;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use client::text::plural;
use config::SecurityProtocol;
use mirror::problem::{Clusters, Item, Problem};
use mirror::standby::automatic_failover::AutomaticFailoverState;
use mirror::verdict::remedy::Remedy;
use operations::check::{Finding, Readiness, Severity, UnprotectedCause, Verdict};
use standby::settings::StoredSettings;
use standby::stuck_commits;
use standby::usage::{self, Usage};
use standby::wording::direct_clients::LEAVE_BEHIND;
use standby::wording::failback::UNUSED;
use standby::wording::remedy;
use tools::progress::with_spinner;
use wording::timestamp::utc;

use super::connection::{self, StandbyConnection};
use super::dialog::{self, Dialog, Halt};
use super::machine::Machine;
use super::paste::Paste;
use super::report;
use super::screen::{Screen, Versions};

/// How long Kafka gets for a new comparison.
pub(super) const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
const WATCH_PERIOD: Duration = Duration::from_secs(2);

const UNCHECKED_RESTORE: &str =
    "  The restore may be refused: the standby's transactions could not be checked.";

const HELP: &str = "\
Examples:
  heliograph standby status
  heliograph standby status --on admin.properties --watch

The status is READY, NOT READY, KAFKA UNAVAILABLE, KAFKA LOST DATA, FAILED OVER
or FAILING BACK. You can fail over even if it is NOT READY.

See `heliograph guide operate-a-standby`.

Exit codes:
  0  READY
  1  invalid usage, or the standby does not respond or refuses the request
  2  any other status";

/// Show whether you could fail over now, and how to fix each problem
#[derive(clap::Args)]
#[command(after_help = HELP)]
pub struct Arguments {
    /// Keep the status up to date until Ctrl-C
    #[arg(long)]
    watch: bool,
    /// Show all problems and warnings with their commands, even if they need more than one screen
    #[arg(long)]
    all: bool,
    /// Show the report of the failover
    #[arg(long, conflicts_with_all = ["watch", "all", "json"])]
    report: bool,
    /// How long Kafka gets for a new comparison, before the last one is shown [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    #[arg(conflicts_with_all = ["watch", "report"])]
    timeout: Option<Duration>,
    /// Print the result as one line of JSON, and the text on standard error
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: connection::StandbyOptions,
}

impl Arguments {
    fn length(&self) -> StatusLength {
        if self.all { StatusLength::Full } else { StatusLength::OneScreen }
    }
}

/// How much of the status is printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StatusLength {
    OneScreen,
    Full,
}

/// Runs the command.
pub async fn run(machine: Arc<dyn Machine>, arguments: &Arguments) -> ExitCode {
    let options =
        dialog::DialogOptions { json: arguments.json, ..dialog::DialogOptions::default() };
    Dialog::run(machine, options, async |dialog| {
        let connection = arguments.connection.connect(dialog.machine()).await?;
        if arguments.report {
            let report = report::load(&connection).await?;
            dialog.say(report.as_deref().unwrap_or("The standby has not failed over."));
            // Nobody has seen the problems before a failover that was automatic.
            if let Ok(status) = StandbyStatus::check(&connection, Duration::ZERO).await
                && status.is_automatic_failover(AutomaticFailoverState::FailedOver)
            {
                status.show_problems(dialog, status.problems());
            }
            return Ok(());
        }
        if arguments.watch {
            let interrupt = connection.machine.listen_for_interrupt()?;
            tokio::select! {
                never = watch(dialog, &connection, arguments) => never,
                () = interrupt.received() => return Ok(()),
            }
        }
        let status =
            StandbyStatus::check(&connection, arguments.timeout.unwrap_or(CHECK_TIMEOUT)).await?;
        status.show(dialog, arguments.length())?;
        if status.verdict() == Verdict::Ready { Ok(()) } else { Err(Halt::NotReady) }
    })
    .await
}

/// Leaves the comparisons to the brokers, so that watching puts no load on Kafka.
async fn watch(dialog: &Dialog, connection: &StandbyConnection, arguments: &Arguments) -> ! {
    let redraws = std::io::stdout().is_terminal() && !arguments.json;
    loop {
        let status = StandbyStatus::check(connection, Duration::ZERO).await;
        if redraws {
            terminal::Term::stdout().clear_screen().ok();
        }
        dialog.say(&utc(connection.machine.now().0));
        if let Err(error) = status.and_then(|status| status.show(dialog, arguments.length())) {
            let message = format!("{error:#}");
            dialog.say(&message);
            dialog.set("message", message);
        }
        dialog.flush_json();
        tokio::time::sleep(WATCH_PERIOD).await;
    }
}

/// The result of a check, ready to be shown.
pub(super) struct StandbyStatus<'a> {
    readiness: Readiness,
    paste: Paste<'a>,
    /// Whether the standby has been used since its failover; `None` if that is unknown.
    usage: Option<Usage>,
    /// The topics whose restore would be refused, because a forwarded commit cannot end; `None` if
    /// they are unknown.
    unrestorable: Option<BTreeSet<String>>,
}

impl StandbyStatus<'_> {
    pub async fn check(
        connection: &StandbyConnection,
        timeout: Duration,
    ) -> anyhow::Result<StandbyStatus<'_>> {
        let StandbyConnection { admin, mirror, .. } = connection;
        let checking = async {
            tokio::join!(
                Box::pin(admin.check_patiently(mirror, timeout)),
                StoredSettings::of(admin, mirror)
            )
        };
        let (readiness, settings) = with_spinner("Checking", checking).await;
        let is_plain = settings.is_ok_and(|settings| {
            config::source_protocol(&settings.readable()) == SecurityProtocol::Plaintext
        });
        let readiness = readiness
            .with_context(|| format!("Cannot check the standby at {}", connection.servers))?;
        // These only choose the advice, so the status does not fail without them.
        let mut usage = None;
        let mut unrestorable = None;
        if readiness.verdict == Verdict::FailedOver {
            usage = if_known(usage::find(admin, mirror)).await;
        }
        if readiness.findings.iter().any(is_loss) {
            unrestorable = if_known(stuck_commits::affected_topics(admin, mirror)).await;
        }
        let paste = Paste { connection, is_kafka_secured: !is_plain };
        Ok(StandbyStatus { readiness, paste, usage, unrestorable })
    }

    pub fn verdict(&self) -> Verdict {
        self.readiness.verdict
    }

    /// The blockers. After a failover, it is no problem that nothing is copied.
    pub fn problems(&self) -> impl Iterator<Item = &Finding> {
        self.readiness.blockers()
    }

    /// Prints the status.
    pub fn show(&self, dialog: &Dialog, length: StatusLength) -> anyhow::Result<()> {
        let shows_all = length == StatusLength::Full;
        dialog.set("verdict", self.verdict().name());
        dialog.set("check", serde_json::to_value(&self.readiness)?);
        let mut summary = vec![self.heading()];
        let Readiness { checked_ms, age_ms, protection, .. } = &self.readiness;
        let now_ms = checked_ms.zip(*age_ms).map(|(checked_ms, age_ms)| checked_ms + age_ms);
        let now_ms = now_ms.unwrap_or_else(|| self.paste.connection.machine.now().0);
        summary.extend(standby::wording::status::headline(protection, now_ms, Clusters::STANDBY));
        // As a warning, it could be left out for lack of space.
        if self.readiness.lacks_source_controllers() {
            summary.push("Kafka's controllers do not respond.".to_owned());
        }
        let recovery_point =
            wording::check::recovery_point(&self.readiness.protection, Clusters::STANDBY);
        summary.extend(recovery_point.as_deref().map(sentence));
        let automatic = &self.readiness.protection.automatic_failover;
        dialog.set("automaticFailover", serde_json::to_value(automatic)?);
        summary.extend(automatic.as_ref().map(standby::wording::automatic_failover::status));
        if self.is_automatic_failover(AutomaticFailoverState::Disarmed) {
            summary.push(format!("To arm it, run:\n{}", self.paste.connection.command("arm")));
        }
        if let Some(error) = self.readiness.source_error.as_ref().filter(|_| shows_all) {
            let error = error.text(Clusters::STANDBY);
            summary.push(format!("Kafka could not be checked now: {error}"));
            summary.extend(wording::check::age_line(&self.readiness, Clusters::STANDBY));
        }
        let next_step: Vec<_> =
            self.next_step().map(|text| format!("\n{text}")).into_iter().collect();
        let findings = if shows_all {
            let all = self.problems().chain(self.readiness.warnings()).zip(1..);
            all.map(|(finding, number)| self.entry(finding, number)).chain(self.notes()).collect()
        } else {
            self.findings_within(Screen::of_terminal().without(&summary).without(&next_step))
        };
        dialog.say_all([summary, findings, next_step].concat());
        Ok(())
    }

    /// The lasting differences from Kafka. Only `create` and `status --all` show them.
    pub fn notes(&self) -> impl Iterator<Item = String> {
        self.readiness.notes().map(|note| format!("\nNote: {}", note.text(Clusters::STANDBY)))
    }

    /// Prints numbered problems, each with its commands.
    pub fn show_problems<'f>(&self, dialog: &Dialog, problems: impl Iterator<Item = &'f Finding>) {
        dialog.say_all(problems.zip(1..).map(|(problem, number)| self.entry(problem, number)));
    }

    /// The problems or, if there are none, the warnings. Says how to see what is left out.
    /// Deleted topics are listed in both cases, or the operator would restore only some of them.
    fn findings_within(&self, screen: Screen) -> Vec<String> {
        let problems = self.problems().count();
        let (warnings, hidden): (Vec<_>, Vec<_>) = self
            .readiness
            .warnings()
            .partition(|warning| problems == 0 || warning.problem == Problem::TopicsDeleted);
        let listed = self.problems().chain(warnings);
        let entries: Vec<_> =
            listed.zip(1..).map(|(finding, number)| self.versions(finding, number)).collect();
        let hint = |what: &str| {
            format!("\nTo see {what}, run:\n{}", self.paste.connection.command("status --all"))
        };
        let mut complete: Vec<_> = entries.iter().map(|[.., complete]| complete.clone()).collect();
        if !hidden.is_empty() {
            complete.push(hint(&format!("{} too", plural(hidden.len(), "warning"))));
        }
        if screen.holds(&complete) {
            return complete;
        }
        let all = match problems {
            0 => plural(entries.len(), "warning"),
            _ => plural(problems, "problem"),
        };
        let footer = vec![hint(&format!("the {all} in full"))];
        [screen.without(&footer).abridge(&entries), footer].concat()
    }

    /// A finding with only its count, with one name as an example, and with all its names.
    fn versions(&self, finding: &Finding, number: usize) -> Versions {
        let briefest = match finding.count {
            0 => finding.problem.text(Clusters::STANDBY),
            count => format!("{} ({count} in all)", finding.problem.text(Clusters::STANDBY)),
        };
        let mut example = finding.clone();
        example.items.truncate(1);
        // Where space is short, a second choice is left to `--all`.
        if remedy::exclusion_instead(&self.paste.connection.mirror, finding).is_some() {
            example.remedy_argument = None;
        }
        // A warning may be intended, so only `--all` offers its commands. But the copy of a
        // deleted topic stays until the operator decides, and direct clients hold up a failover.
        let needs_action = finding.severity.prevents_ready()
            || remedy::drop_command(finding).is_some()
            || finding.is_about_direct_clients();
        let detailed = |finding: &Finding| {
            if needs_action {
                self.entry(finding, number)
            } else {
                labelled(finding.severity, number, &finding.text(Clusters::STANDBY))
            }
        };
        [labelled(finding.severity, number, &briefest), detailed(&example), detailed(finding)]
    }

    /// A finding with its commands.
    fn entry(&self, finding: &Finding, number: usize) -> String {
        let commands = remedy::commands(&self.paste.connection.mirror, finding);
        let mut lines = vec![labelled(finding.severity, number, &finding.text(Clusters::STANDBY))];
        if let Some(restore) = commands.first().filter(|_| is_loss(finding)) {
            if self.would_refuse_restore(finding) {
                lines.push("  A forwarded commit cannot end, so fail over and then back:".into());
                lines.extend(
                    ["failover", "failback"].map(|action| self.paste.connection.command(action)),
                );
            } else {
                lines.push("  To put the data back on Kafka, run:".to_owned());
                lines.push(self.paste.line(restore));
                if self.unrestorable.is_none() {
                    lines.push(UNCHECKED_RESTORE.to_owned());
                }
            }
            if let Some(drop) = remedy::drop_command(finding) {
                lines.push("  Or, if you do not need it, delete it from the standby:".to_owned());
                lines.push(self.paste.line(&drop));
            }
        } else {
            lines.extend(self.paste.lines(&commands));
        }
        let coverage = remedy::coverage(finding);
        if !commands.is_empty() && coverage < finding.count {
            let count = finding.count;
            lines.push(format!("  That fixes {coverage} of the {count} cases of this problem."));
            lines.push("  Afterwards, check the status again to see the others.".to_owned());
        }
        if let Some(other) = remedy::exclusion_instead(&self.paste.connection.mirror, finding) {
            lines.push("  To exclude them instead, run:".to_owned());
            lines.push(self.paste.line(&other));
        }
        lines.join("\n")
    }

    fn would_refuse_restore(&self, loss: &Finding) -> bool {
        let Some(unrestorable) = &self.unrestorable else { return false };
        let mut topics = loss.items.iter().filter_map(Item::name);
        let is_everything = loss.problem == Problem::SourceLostTopics;
        (is_everything && !unrestorable.is_empty())
            || topics.any(|topic| unrestorable.contains(topic))
    }

    fn next_step_after_failover(&self) -> String {
        let is_kafka_in_use =
            self.readiness.protection.cause == Some(UnprotectedCause::SourceInUse);
        let report = format!(
            "To see what was lost, run:\n{}",
            self.paste.connection.command("status --report")
        );
        let failback = self.paste.connection.command("failback");
        let only_follows = "Unless Kafka lacks records or offsets that the standby has, a \
            failback only follows Kafka again";
        let warning = if is_kafka_in_use { self.use_of_kafka() } else { String::new() };
        match self.usage {
            Some(Usage::Unused) if is_kafka_in_use => format!(
                "{UNUSED} Applications have written to Kafka. {only_follows}, and they can keep \
                 running there:\n{failback}"
            ),
            Some(Usage::Unused) => format!("{report}\n{UNUSED} {only_follows}:\n{failback}"),
            Some(Usage::CompletedCommits) => format!(
                "{warning}{report}\nThe failover has committed transactions that Kafka may have \
                 aborted, so the failback checks whether they were repeated there. To return to \
                 Kafka, stop any applications that use it, and run:\n{failback}"
            ),
            Some(Usage::Used) | None => {
                format!("{warning}{report}\nTo return to Kafka, run:\n{failback}")
            }
        }
    }

    /// The warning that Kafka has been written to since the failover.
    fn use_of_kafka(&self) -> String {
        let advice = match self.usage {
            Some(_) => "Stop them.",
            None => "Stop them, unless the plan of the failback says that they can keep running.",
        };
        let warning = format!("Warning: applications have written to Kafka since then. {advice}");
        let mut problems = self.readiness.findings.iter().map(|finding| &finding.problem);
        match problems.find(|problem| matches!(problem, Problem::SourceTopicsInUse { .. })) {
            Some(topics) => {
                format!("{warning} {} {LEAVE_BEHIND}\n", sentence(&topics.text(Clusters::STANDBY)))
            }
            None => format!("{warning}\n"),
        }
    }

    fn is_automatic_failover(&self, state: AutomaticFailoverState) -> bool {
        self.readiness
            .protection
            .automatic_failover
            .as_ref()
            .is_some_and(|failover| failover.state == state)
    }

    fn heading(&self) -> String {
        let protection = &self.readiness.protection;
        let connection = self.paste.connection;
        let has_lag = protection.is_copying() && self.verdict() != Verdict::KafkaLostData;
        let lag = match protection.behind_ms.filter(|_| has_lag) {
            Some(_) if protection.lag == Some(0) => ", caught up".to_owned(),
            Some(behind_ms) => format!(", up to {} s behind", behind_ms / 1_000 + 1),
            None => String::new(),
        };
        format!(
            "{}   {} -> {}, {}{lag}",
            self.verdict(),
            first_server(connection.kafka_servers()),
            first_server(&connection.servers),
            plural(protection.topics, "topic")
        )
    }

    fn next_step_in_outage(&self) -> String {
        let mut lines = vec![wording::check::prospect(&self.readiness, Clusters::STANDBY)];
        if let Some(Problem::PartitionsUnavailable { count, total, causes, .. }) =
            &self.readiness.protection.reason
        {
            if count < total {
                lines.push("It moves all topics, also those that still work on Kafka.".to_owned());
            }
            if causes.items.contains(&Problem::SourceUnverified) {
                let advice =
                    "If Kafka has a new certificate, correct its properties file, and run:";
                lines.splice(..0, [advice.to_owned(), self.paste.connection.command("create")]);
            }
        }
        lines.push("Unless you can repair Kafka soon, fail over to the standby:".to_owned());
        lines.push(self.paste.connection.command("failover"));
        lines.join("\n")
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "only one error has its own advice")]
    fn next_step_while_copying(&self) -> Option<String> {
        if self.readiness.lacks_source_controllers() {
            return Some(format!(
                "Restart Kafka's controllers. If you cannot, fail over to the standby:\n{}",
                self.paste.connection.command("failover")
            ));
        }
        let error = self.readiness.source_error.as_ref()?;
        let text = error.text(Clusters::STANDBY);
        Some(match error {
            // Connections that are open outlast a change of the password.
            Problem::NotAuthenticated { .. } => format!(
                "Copying will end when the standby has to log in again: {text}\nIf the login has \
                 changed, correct Kafka's properties file, and run:\n{}",
                self.paste.connection.command("create")
            ),
            // The brokers need a few seconds to decide that Kafka is down.
            _ => format!("The check of Kafka has just failed, so repeat it: {text}"),
        })
    }

    fn next_step(&self) -> Option<String> {
        let command = |arguments| self.paste.connection.command(arguments);
        let cause = self.readiness.protection.cause;
        let reason = &self.readiness.protection.reason;
        let is_down = self.is_automatic_failover(AutomaticFailoverState::Refused);
        match self.verdict() {
            Verdict::Ready => self.next_step_while_copying(),
            Verdict::KafkaUnavailable => Some(self.next_step_in_outage()),
            // The problem itself says which nodes to start.
            Verdict::NotReady if matches!(reason, Some(Problem::QuorumLost { .. })) => None,
            Verdict::NotReady if !is_down && cause == Some(UnprotectedCause::SourceSilent) => {
                Some(format!("Wait 20 seconds, and check again:\n{}", command("status")))
            }
            Verdict::NotReady
                if standby::wording::status::is_refused_by_kafka(&self.readiness) =>
            {
                Some(format!(
                    "If the login has changed, correct Kafka's properties file, and run:\n{}\n\
                     If Kafka is lost, make the standby writable:\n{}",
                    command("create"),
                    command("failover")
                ))
            }
            Verdict::NotReady if !is_down && self.readiness.is_failing_back() => {
                Some(self.next_step_during_failback())
            }
            Verdict::NotReady if !is_down && cause == Some(UnprotectedCause::PartlyStopped) => {
                Some(format!(
                    "To return the stopped topics to Kafka with their new records, run:\n{}",
                    command("failback")
                ))
            }
            Verdict::NotReady if !is_down && cause.is_none() => self.next_step_while_copying(),
            Verdict::NotReady => is_down.then(|| {
                format!("If Kafka is lost, make the standby writable:\n{}", command("failover"))
            }),
            Verdict::KafkaLostData => Some(format!(
                "To let your applications continue on the standby instead, run:\n{}",
                command("failover")
            )),
            Verdict::FailedOver => Some(self.next_step_after_failover()),
            Verdict::FailingBack => Some(self.next_step_during_failback()),
        }
    }

    fn next_step_during_failback(&self) -> String {
        let command = |arguments| self.paste.connection.command(arguments);
        format!(
            "A failback has begun. Do not start applications on Kafka until it tells you to. \
             If the failback is no longer running, continue it:\n{}\nIf Kafka has failed \
             again, go back to the standby:\n{}",
            command("failback"),
            command("failover")
        )
    }
}

fn is_loss(finding: &Finding) -> bool {
    finding.remedy == Some(Remedy::RestoreTopics)
}

/// The result of a query, unless it fails or takes long.
async fn if_known<T, E>(query: impl Future<Output = Result<T, E>>) -> Option<T> {
    let result = tokio::time::timeout(CHECK_TIMEOUT, Box::pin(query)).await;
    result.ok()?.ok()
}

/// Begins a paragraph about a finding. Only problems show their `number`.
fn labelled(severity: Severity, number: usize, phrase: &str) -> String {
    match severity {
        Severity::Blocker => format!("\n{number}. {}", sentence(phrase)),
        Severity::Unknown => format!("\n{number}. Not checked: {phrase}"),
        Severity::Warning | Severity::Ok => format!("\nWarning: {phrase}"),
    }
}

/// Turns a phrase into a sentence.
fn sentence(phrase: &str) -> String {
    let mut letters = phrase.trim_end_matches('.').chars();
    let first = letters.next().map(|letter| letter.to_ascii_uppercase());
    format!("{}.", first.into_iter().chain(letters).collect::<String>())
}

fn first_server(servers: &str) -> String {
    servers.split(',').next().unwrap_or_default().to_owned()
}
