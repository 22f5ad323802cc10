//! Runs `heliograph standby` as an operator would, and shows a command's output on request,
//! or if it fails.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Result, anyhow};
use standby::failback::phases::Phase;
use tokio::sync::mpsc;
use tools::layout::fit;
use tools::standby::failback::PhaseLine;
use tools::terminal_width;

use super::narrator::Narrator;

/// Time limit for one command. Some of them would otherwise wait forever.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The exit code of `status` for another verdict than READY. It does not end the demo, because
/// somebody else's Kafka may have users that the standby lacks.
const NOT_READY: i32 = 2;
/// Sets a command's output apart from the demo's own.
const MARGIN: &str = "│ ";

/// Runs commands as child processes.
pub struct Operator {
    /// The working and configuration directory, so that the user's own standbys are not touched.
    directory: PathBuf,
    narrator: Narrator,
}

impl Operator {
    pub fn new(directory: &Path, narrator: Narrator) -> Result<Operator> {
        // The commands would ignore a relative XDG_CONFIG_HOME.
        Ok(Operator { directory: std::path::absolute(directory)?, narrator })
    }

    /// Where the commands save their files.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Runs a subcommand of `standby`, and fails if that does.
    pub async fn run(&self, arguments: &[&str]) -> Result<()> {
        self.follow(arguments, |_| {}).await
    }

    /// Like [`Operator::run`], and calls `on_phase` for each line of `--json-phases`.
    pub async fn follow(&self, arguments: &[&str], on_phase: impl Fn(Phase)) -> Result<()> {
        let command = format!("heliograph standby {}", arguments.join(" "));
        let mut hidden = String::new();
        let mut show = |text: &str| match self.narrator.is_verbose {
            true => tools::say(text),
            false => hidden.push_str(text),
        };
        show(&format!("\n{}", fit(&format!("$ {command}"), terminal_width())));
        let on_line = |line: &str| match serde_json::from_str(line) {
            Ok(PhaseLine { phase }) => on_phase(phase),
            Err(_) => show(&with_margin(line)),
        };
        let running = tokio::time::timeout(TIMEOUT, self.execute(arguments, on_line));
        let label = format!("Running standby {}", arguments[0]);
        let outcome = match self.narrator.during(&label, running).await {
            Ok(Ok(status)) if matches!(status.code(), Some(0 | NOT_READY)) => Ok(()),
            Ok(Ok(status)) => Err(anyhow!("`{command}` failed ({status})")),
            Ok(Err(error)) => Err(error.context(format!("cannot run `{command}`"))),
            Err(_) => Err(anyhow!("`{command}` did not end within {TIMEOUT:?}")),
        };
        show("\n");
        outcome.inspect_err(|_| tools::say(&hidden))
    }

    async fn execute(
        &self,
        arguments: &[&str],
        mut on_line: impl FnMut(&str),
    ) -> Result<ExitStatus> {
        // One pipe for both streams keeps their lines in order.
        let (reader, writer) = std::io::pipe()?;
        let child = Command::new(std::env::current_exe()?)
            .arg("standby")
            .args(arguments)
            .current_dir(&self.directory)
            .env("XDG_CONFIG_HOME", &self.directory)
            .stdin(Stdio::null())
            .stdout(writer.try_clone()?)
            .stderr(writer)
            .spawn()?;
        let mut child = KillOnDrop(child);
        let (sender, mut lines) = mpsc::unbounded_channel();
        tokio::task::spawn_blocking(move || {
            BufReader::new(reader).lines().try_for_each(|line| sender.send(line))
        });
        while let Some(line) = lines.recv().await.transpose()? {
            on_line(&line);
        }
        // The child has closed its output by exiting, so this does not block for long.
        Ok(child.0.wait()?)
    }
}

fn with_margin(line: &str) -> String {
    let width = terminal_width().map(|width| width.saturating_sub(MARGIN.chars().count()));
    fit(&format!("{line}\n"), width).lines().map(|part| format!("{MARGIN}{part}\n")).collect()
}

/// Ends the command of an interrupted demo before its directory is removed.
struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}
