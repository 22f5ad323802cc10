//! `standby status`: the verdict, and a command for each problem.

use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::Duration;

use client::mirrors::check::{Cause, Finding, Readiness, Severity, Subject, Verdict};
use client::standby::settings::StoredSettings;
use client::text::plural;
use config::SecurityProtocol;
use wording::remedy;
use wording::timestamp::utc;

use super::connection::{self, Connection};
use super::dialog::{self, Dialog, Halt};
use super::paste::Paste;
use super::report;
use crate::interrupt::Interrupt;
use crate::progress::with_spinner;

/// How long Kafka gets for a new comparison. Without one, the last comparison counts.
pub(super) const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
const WATCH_PERIOD: Duration = Duration::from_secs(2);
/// The most warnings that are shown without `--all`.
const WARNINGS_MAX: usize = 4;

const HELP: &str = "\
Examples:
  heliograph standby status
  heliograph standby status --on standby.properties --watch

The verdict is READY, NOT READY, FAILED OVER or FAILING BACK. It never prevents
a failover. This command works while Kafka is down.

Exit codes:
  0  READY
  1  invalid usage, or the standby does not respond
  2  any other verdict";

/// Show whether you could fail over now, and how to fix each problem
#[derive(clap::Args)]
#[command(after_help = HELP)]
pub struct Arguments {
    /// Keep the status up to date until Ctrl-C
    #[arg(long)]
    watch: bool,
    /// Also show all warnings, and everything that could not be checked
    #[arg(long)]
    all: bool,
    /// Show the report of the failover
    #[arg(long, conflicts_with_all = ["watch", "all", "json"])]
    report: bool,
    /// Print the result as one line of JSON, and the text on standard error
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: connection::Options,
}

/// Runs the command.
pub fn run(arguments: &Arguments) -> ExitCode {
    let options = dialog::Options { json: arguments.json, ..dialog::Options::default() };
    Dialog::run(options, async |dialog| {
        let connection = arguments.connection.connect().await?;
        if arguments.report {
            let report = report::load(&connection).await?;
            dialog.say(report.as_deref().unwrap_or("The standby has not failed over."));
            return Ok(());
        }
        if arguments.watch {
            let interrupt = Interrupt::listen(|| {})?;
            tokio::select! {
                never = watch(dialog, &connection, arguments) => never,
                () = interrupt.received() => return Ok(()),
            }
        }
        let status = Status::check(&connection, CHECK_TIMEOUT).await?;
        status.show(dialog, arguments.all)?;
        if status.verdict() == Verdict::Ready { Ok(()) } else { Err(Halt::NotReady) }
    })
}

/// Leaves the comparisons to the brokers, so that watching puts no load on Kafka.
async fn watch(dialog: &Dialog, connection: &Connection, arguments: &Arguments) -> ! {
    let redraws = std::io::stdout().is_terminal() && !arguments.json;
    loop {
        let status = Status::check(connection, Duration::ZERO).await;
        if redraws {
            terminal::Term::stdout().clear_screen().ok();
        }
        dialog.say(&utc(crate::now().0));
        if let Err(error) = status.and_then(|status| status.show(dialog, arguments.all)) {
            let message = format!("The standby does not respond: {error:#}");
            dialog.say(&message);
            dialog.set("message", message);
        }
        dialog.flush_json();
        tokio::time::sleep(WATCH_PERIOD).await;
    }
}

/// The result of a check, ready to be shown.
pub(super) struct Status<'a> {
    readiness: Readiness,
    paste: Paste<'a>,
}

impl Status<'_> {
    pub async fn check(connection: &Connection, timeout: Duration) -> anyhow::Result<Status<'_>> {
        let Connection { admin, mirror, .. } = connection;
        let checking = async {
            tokio::join!(admin.check(mirror, timeout), StoredSettings::of(admin, mirror))
        };
        let (readiness, settings) = with_spinner("Checking", checking).await;
        let is_plain = settings.is_ok_and(|settings| {
            config::source_protocol(&settings.readable()) == SecurityProtocol::Plaintext
        });
        Ok(Status {
            readiness: readiness?,
            paste: Paste { connection, is_kafka_secured: !is_plain },
        })
    }

    pub fn verdict(&self) -> Verdict {
        self.readiness.verdict
    }

    /// The blockers. After a failover, it is no problem that nothing is copied.
    pub fn problems(&self) -> impl Iterator<Item = &Finding> {
        self.readiness.findings.iter().filter(|finding| {
            let is_expected = self.verdict().is_stopped() && finding.subject == Subject::Copy;
            finding.severity == Severity::Blocker && !is_expected
        })
    }

    /// Prints the whole status.
    pub fn show(&self, dialog: &Dialog, shows_all: bool) -> anyhow::Result<()> {
        dialog.set("verdict", self.verdict().name());
        dialog.set("check", serde_json::to_value(&self.readiness)?);
        dialog.say(&self.heading());
        dialog.say_all(wording::check::headline(&self.readiness.protection));
        if let Some(recovery_point) = wording::check::recovery_point(&self.readiness.protection) {
            dialog.say(&sentence(&recovery_point));
        }
        self.show_problems(dialog, self.problems());
        if !self.verdict().is_stopped() {
            dialog.say_all(self.remarks(shows_all));
        }
        dialog.say_all(self.next_step().map(|text| format!("\n{text}")));
        Ok(())
    }

    /// Prints numbered problems, each with its commands.
    pub fn show_problems<'f>(&self, dialog: &Dialog, problems: impl Iterator<Item = &'f Finding>) {
        for (problem, number) in problems.zip(1..) {
            dialog.say(&format!("\n{number}. {}", sentence(&problem.to_string())));
            dialog.say_all(self.commands(problem));
        }
    }

    fn commands(&self, finding: &Finding) -> Vec<String> {
        self.paste.lines(&remedy::commands(&self.paste.connection.mirror, finding))
    }

    fn heading(&self) -> String {
        let protection = &self.readiness.protection;
        let connection = self.paste.connection;
        let first = |servers: &str| servers.split(',').next().unwrap_or_default().to_owned();
        let lag = match protection.behind_ms.filter(|_| protection.is_copying()) {
            Some(_) if protection.lag == Some(0) => ", caught up".to_owned(),
            Some(behind_ms) => format!(", up to {} s behind", behind_ms / 1_000 + 1),
            None => String::new(),
        };
        format!(
            "{}   {} -> {}, {}{lag}",
            self.verdict(),
            first(connection.kafka_servers()),
            first(&connection.servers),
            plural(protection.topics, "topic")
        )
    }

    /// The warnings, and what could not be checked. They give way to the problems.
    fn remarks(&self, shows_all: bool) -> Vec<String> {
        let remarks =
            self.readiness.findings.iter().filter_map(|finding| match finding.severity {
                Severity::Unknown => Some(("Not checked", finding)),
                Severity::Warning => Some(("Warning", finding)),
                Severity::Blocker | Severity::Ok => None,
            });
        let remarks = Vec::from_iter(remarks);
        let shown = match self.verdict() {
            _ if shows_all => remarks.len(),
            Verdict::Ready => remarks.len().min(WARNINGS_MAX),
            Verdict::NotReady | Verdict::FailedOver | Verdict::FailingBack => 0,
        };
        let mut lines = Vec::from_iter((!remarks.is_empty()).then(String::new));
        for (label, finding) in &remarks[..shown] {
            lines.push(format!("{label}: {finding}"));
            lines.extend(self.commands(finding).into_iter().filter(|_| shows_all));
        }
        if shown < remarks.len() {
            let hidden = plural(remarks.len() - shown, "more warning");
            lines.push(format!(
                "To see {hidden}, run:\n{}",
                self.paste.connection.command("status --all")
            ));
        }
        lines
    }

    fn next_step(&self) -> Option<String> {
        let command = |arguments| self.paste.connection.command(arguments);
        let cause = self.readiness.protection.cause;
        match self.verdict() {
            Verdict::Ready => None,
            Verdict::NotReady => matches!(cause, Some(Cause::SourceDown | Cause::SourceSilent))
                .then(|| {
                    format!(
                        "If Kafka is lost, make the standby writable:\n{}",
                        command("failover")
                    )
                }),
            Verdict::FailedOver => {
                let warning = match cause == Some(Cause::SourceInUse) {
                    true => "Warning: applications have written to Kafka since then. Stop them.\n",
                    false => "",
                };
                Some(format!(
                    "{warning}To see what was lost, run:\n{}\nWhen Kafka works again, run:\n{}",
                    command("status --report"),
                    command("failback")
                ))
            }
            Verdict::FailingBack => Some(format!(
                "A failback has begun. If it is not running any more, continue it:\n{}",
                command("failback")
            )),
        }
    }
}

/// Turns a phrase into a sentence.
fn sentence(phrase: &str) -> String {
    let mut letters = phrase.trim_end_matches('.').chars();
    let first = letters.next().map(|letter| letter.to_ascii_uppercase());
    format!("{}.", String::from_iter(first.into_iter().chain(letters)))
}
