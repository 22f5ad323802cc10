//! Runs the command of `--verify`.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use client::wait::Wait;
use wording::shell::shell_word;

use crate::history::event::Event;
use crate::process::ChildProcess;
use crate::stage::{Stage, TestSubject};

const INTERVAL: Duration = Duration::from_millis(300);

/// The exit codes with which a shell says that it cannot run a command.
const NOT_RUNNABLE: [i32; 2] = [126, 127];

/// Runs the command of `--verify` until it succeeds or the wait is over. Does nothing if an
/// earlier failure or lost input has already broken the invariant.
pub async fn run(stage: &Stage<'_>) -> Result<()> {
    let TestSubject { samples, ids, directory, .. } = stage.subject;
    let Some(command) = &stage.plan.verify else { return Ok(()) };
    if stage.history(|history| history.is_invariant_void) {
        return Ok(());
    }
    let values = stage.history(|history| {
        history
            .inputs
            .iter()
            .enumerate()
            .filter_map(|(number, input)| {
                if input.offset.is_none() && !history.is_begun(number) {
                    return None;
                }
                Some(samples[input.kind.sample()?].value(&ids.of(number)) + "\n")
            })
            .collect::<Vec<_>>()
    });
    let path = directory.join("input.txt");
    std::fs::write(&path, values.concat()).with_context(|| path.display().to_string())?;
    let command = command.replace("{records}", &values.len().to_string());
    let command = command.replace("{input}", &shell_word(&path.to_string_lossy()));
    let wait = Wait::new(stage.plan.wait, INTERVAL);
    loop {
        let finished = ChildProcess::run(&mut stage.shell(&command)).await.context("--verify")?;
        let status = finished.status;
        let lines = finished.last_lines();
        let has_run = status.code().is_some_and(|code| !NOT_RUNNABLE.contains(&code));
        ensure!(has_run, "--verify cannot be run ({status})\n{}", lines.join("\n"));
        if status.success() || !wait.pause().await {
            stage.record(Event::Verified { failure: (!status.success()).then_some(lines) });
            return Ok(());
        }
    }
}
