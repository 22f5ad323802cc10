//! Talks to the operator: prints text that fits the terminal, asks before a change, and ends with
//! an exit code, or with one line of JSON for a script.

use std::cell::RefCell;
use std::io::IsTerminal;
use std::process::ExitCode;
use std::sync::Arc;

use mirror::problem::{Clusters, Problem};
use operations::notice::Notice;
use operations::wait::WaitOptions;
use serde_json::{Map, Value, json};
use standby::codes::StandbyNotice;
use tools::layout::fit;
use tools::terminal_width;
use tools::waiting::until_received;
use wording::line::{lay_out, texts};

use super::machine::Machine;

const NOT_READY: u8 = 2;
const REFUSED: u8 = 3;

/// The options of a command that changes something.
#[derive(clap::Args, Clone, Copy, Debug, Default)]
#[command(next_display_order = 200)]
#[group(id = "dialog")]
pub struct DialogOptions {
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub yes: bool,
    /// Show what would be done, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Print the result as one line of JSON, and the text on standard error
    #[arg(long)]
    pub json: bool,
}

/// Why a command ends early.
#[derive(Debug)]
pub enum Halt {
    /// A dry run has reached the question.
    DryRun,
    /// `status` has found another verdict than READY.
    NotReady,
    /// An unattended command leaves everything as it is, for this reason. That is no failure.
    Skipped(Box<StandbyNotice>),
    /// The command is unsafe or was not confirmed. The text says what to do instead.
    Refused(String),
    Failed(anyhow::Error),
}

impl<E: Into<anyhow::Error>> From<E> for Halt {
    fn from(error: E) -> Halt {
        Halt::Failed(error.into())
    }
}

impl Halt {
    /// A failure with one message on each line.
    pub fn failed(lines: &[String]) -> Halt {
        Halt::Failed(anyhow::Error::msg(lines.join("\n")))
    }
}

/// One of the `errors` that `--json` prints.
pub enum CodedError {
    /// An operation on the mirror has failed.
    Mirror(Notice),
    Standby(StandbyNotice),
}

impl From<Notice> for CodedError {
    fn from(notice: Notice) -> CodedError {
        CodedError::Mirror(notice)
    }
}

impl From<StandbyNotice> for CodedError {
    fn from(notice: StandbyNotice) -> CodedError {
        CodedError::Standby(notice)
    }
}

/// The result of a step of a command.
pub type DialogResult<T = ()> = Result<T, Halt>;

/// The conversation of one command.
pub struct Dialog {
    machine: Arc<dyn Machine>,
    options: DialogOptions,
    json: RefCell<Map<String, Value>>,
}

impl Dialog {
    /// Runs a command, reports how it has ended, and returns its exit code.
    pub async fn run(
        machine: Arc<dyn Machine>,
        options: DialogOptions,
        command: impl AsyncFnOnce(&Dialog) -> DialogResult,
    ) -> ExitCode {
        let dialog = Dialog { machine, options, json: RefCell::default() };
        let (result, code, message) = match Box::pin(command(&dialog)).await {
            Ok(()) => ("done", ExitCode::SUCCESS, None),
            Err(Halt::DryRun) => {
                dialog.say("This was a dry run. Nothing was changed.");
                ("dry-run", ExitCode::SUCCESS, None)
            }
            Err(Halt::NotReady) => ("done", ExitCode::from(NOT_READY), None),
            Err(Halt::Skipped(reason)) => {
                dialog.set("notes", json!([reason]));
                let reason = reason.text(Clusters::STANDBY);
                ("skipped", ExitCode::SUCCESS, Some(format!("Nothing was changed. {reason}")))
            }
            Err(Halt::Refused(text)) => ("refused", ExitCode::from(REFUSED), Some(text)),
            Err(Halt::Failed(error)) => {
                let message = format!("{error:#}");
                let uncoded = json!([Problem::other(&message)]);
                dialog.json.borrow_mut().entry("errors").or_insert(uncoded);
                ("failed", ExitCode::FAILURE, Some(message))
            }
        };
        if let Some(message) = &message {
            dialog.machine.eprint(&fit_text(message));
        }
        dialog.set("result", result);
        dialog.set("message", message);
        dialog.flush_json();
        code
    }

    /// The machine that the command runs on.
    pub fn machine(&self) -> Arc<dyn Machine> {
        Arc::clone(&self.machine)
    }

    /// Lets Ctrl-C on the command's machine end a wait.
    pub fn cancellable<P>(&self, wait: WaitOptions<P>) -> WaitOptions<P> {
        let machine = self.machine();
        let cancelled = async move { until_received(machine.listen_for_interrupt()).await };
        WaitOptions { cancelled: Box::pin(cancelled), ..wait }
    }

    /// Prints lines of text. An indented line is a command to paste, and is not wrapped.
    pub fn say(&self, text: &str) {
        let text = fit_text(text);
        if self.options.json { self.machine.eprint(&text) } else { self.machine.print(&text) }
    }

    /// Prints each of the lines.
    pub fn say_all(&self, lines: impl IntoIterator<Item = impl ToString>) {
        for line in lines {
            self.say(&line.to_string());
        }
    }

    /// Adds a field to the result that `--json` prints.
    pub fn set(&self, key: &str, value: impl Into<Value>) {
        self.json.borrow_mut().insert(key.to_owned(), value.into());
    }

    /// Makes these the `errors` that `--json` prints, and returns their text for a [`Halt`].
    pub fn record_errors(
        &self,
        errors: impl IntoIterator<Item = impl Into<CodedError>>,
    ) -> String {
        let mut objects = Vec::new();
        let mut lines = Vec::new();
        for error in errors {
            match error.into() {
                CodedError::Mirror(notice) => {
                    objects.push(json!(notice));
                    lines.extend(lay_out(&[notice], Clusters::STANDBY));
                }
                CodedError::Standby(notice) => {
                    objects.push(json!(notice));
                    lines.push(notice.line());
                }
            }
        }
        self.set("errors", objects);
        texts(&lines).join("\n")
    }

    /// With `--json`, prints the fields that were set so far, and forgets them.
    pub fn flush_json(&self) {
        if self.options.json {
            self.machine.print(&format!("{}\n", Value::Object(self.json.take())));
        }
    }

    /// Whether the operator can answer questions, and wants to be asked.
    pub fn is_interactive(&self) -> bool {
        !self.options.yes && std::io::stdin().is_terminal()
    }

    /// Returns once the operator has agreed, either now or with `--yes`.
    pub async fn confirm(&self, question: &str) -> DialogResult {
        if self.options.dry_run {
            return Err(Halt::DryRun);
        }
        if self.options.yes {
            return Ok(());
        }
        if !self.is_interactive() {
            let refusal = self.record_errors([StandbyNotice::ConfirmationNeeded]);
            return Err(Halt::Refused(format!("{question}\n{refusal}")));
        }
        eprint!("{} ", fit_text(&format!("{question} [y/N]")).trim_end());
        let answer = net::task::spawn_blocking(|| std::io::stdin().lines().next()).await?;
        let answer = answer.transpose()?.unwrap_or_default();
        if ["y", "yes"].contains(&answer.trim().to_lowercase().as_str()) {
            return Ok(());
        }
        Err(Halt::Refused(self.record_errors([StandbyNotice::NotConfirmed])))
    }
}

fn fit_text(text: &str) -> String {
    text.trim_end_matches('\n').split('\n').map(fit_line).collect()
}

/// Wraps a line to the width of the terminal, unless it is indented.
fn fit_line(line: &str) -> String {
    if line.starts_with("  ") {
        fit(line, None)
    } else if line.is_empty() {
        "\n".to_owned()
    } else {
        fit(line, terminal_width())
    }
}
