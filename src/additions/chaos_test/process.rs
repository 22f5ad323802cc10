//! A child process with all its own children, which never outlive this process.

use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Read, Seek, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use client::wait::Wait;
use rustix::process::{
    Pid, Signal, getpgid, kill_process, kill_process_group, test_kill_process_group,
};
use sysinfo::{ProcessRefreshKind, RefreshKind, System, UpdateKind};
use tempfile::tempfile;

use crate::secrets::without_passwords;

/// Kills the process group `$0` when its input ends, which also happens after `kill -9` of ours.
const GUARD: &str = r#"read -r _; kill -s KILL -- "-$0""#;

const MARK: &str = "HELIOGRAPH_PROCESS";

const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How many lines of a process's output a message shows, and how long each can be.
const LAST_LINES: usize = 6;
const LINE_CHARS_MAX: usize = 200;

/// Runs its arguments when its input ends.
const CLEANUP: &str = r#"read -r _; exec "$@""#;

/// A process in a process group of its own. Dropping it kills the whole group.
#[derive(Debug)]
pub struct ChildProcess {
    child: Child,
    /// Without it, the children are left running.
    guard: Option<Child>,
    /// An entry of its environment, by which children are found that have left its group.
    mark: String,
}

/// A command that runs at the latest when it is dropped or this process ends, even by `kill -9`.
#[derive(Debug)]
pub struct Cleanup {
    child: Child,
    output: File,
}

/// What a command that has ended has printed.
#[derive(Debug)]
pub struct Finished {
    pub status: ExitStatus,
    pub output: Vec<u8>,
    errors: Vec<u8>,
}

impl ChildProcess {
    pub fn spawn(
        command: &mut Command,
        output: impl Into<Stdio>,
        errors: impl Into<Stdio>,
    ) -> io::Result<ChildProcess> {
        ChildProcess::spawn_with_input(command.stdin(Stdio::null()), output.into(), errors.into())
    }

    fn spawn_with_input(
        command: &mut Command,
        output: Stdio,
        errors: Stdio,
    ) -> io::Result<ChildProcess> {
        command.process_group(0).stdout(output).stderr(errors);
        let id = format!("{:016x}", RandomState::new().hash_one(0));
        let mut child = command.env(MARK, &id).spawn()?;
        let mark = format!("{MARK}={id}");
        let mut guard = Command::new("/bin/sh");
        guard.args(["-c", GUARD, &child.id().to_string()]).process_group(0);
        guard.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let guard = Some(guard.spawn().inspect_err(|_| drop(child.kill()))?);
        Ok(ChildProcess { child, guard, mark })
    }

    /// Runs a command to its end.
    pub async fn run(command: &mut Command) -> Result<Finished> {
        ChildProcess::run_with_input(command, b"").await
    }

    pub async fn run_with_input(command: &mut Command, input: &[u8]) -> Result<Finished> {
        Ok(ChildProcess::run_to_end(command, input, COMMAND_TIMEOUT).await?.0)
    }

    pub async fn run_within(command: &mut Command, timeout: Duration) -> Result<Finished> {
        Ok(ChildProcess::run_to_end(command, b"", timeout).await?.0)
    }

    /// What this command starts, such as a database, keeps running.
    pub async fn run_and_leave(command: &mut Command) -> Result<Finished> {
        let (finished, mut process) =
            ChildProcess::run_to_end(command, b"", COMMAND_TIMEOUT).await?;
        if let Some(mut guard) = process.guard.take() {
            end(&mut guard);
        }
        Ok(finished)
    }

    async fn run_to_end(
        command: &mut Command,
        input: &[u8],
        timeout: Duration,
    ) -> Result<(Finished, ChildProcess)> {
        let [mut given, output, errors] = [tempfile()?, tempfile()?, tempfile()?];
        given.write_all(input).and_then(|()| given.rewind())?;
        let command = command.stdin(given);
        let copies = (output.try_clone()?, errors.try_clone()?);
        let mut process =
            ChildProcess::spawn_with_input(command, copies.0.into(), copies.1.into())?;
        let status = await_end(&mut process.child, timeout).await?;
        Ok((Finished { status, output: read(&output)?, errors: read(&errors)? }, process))
    }

    /// Sends a signal to the whole group, because a script would not pass it on.
    pub fn signal(&self, signal: Signal) {
        // It fails only if the group has already ended.
        kill_process_group(Pid::from_child(&self.child), signal).ok();
        for stray in self.strays() {
            _ = kill_process(stray, signal);
        }
    }

    /// Its children in other groups, as `timeout` starts them.
    fn strays(&self) -> Vec<Pid> {
        let environments =
            ProcessRefreshKind::nothing().without_tasks().with_environ(UpdateKind::Always);
        let system =
            System::new_with_specifics(RefreshKind::nothing().with_processes(environments));
        let stray = |process: &sysinfo::Process| {
            let pid = Pid::from_raw(process.pid().as_u32().try_into().ok()?)?;
            let is_ours = process.environ().iter().any(|entry| *entry == *self.mark);
            let is_stray = is_ours && getpgid(Some(pid)).ok()? != Pid::from_child(&self.child);
            is_stray.then_some(pid)
        };
        system.iter().flat_map(|system| system.processes().values()).filter_map(stray).collect()
    }

    /// How it has ended, if it has.
    pub fn status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Whether any of its processes is left. A script can end before its children.
    pub fn has_survivors(&mut self) -> bool {
        let group = Pid::from_child(&self.child);
        self.status().is_none()
            || test_kill_process_group(group).is_ok()
            || !self.strays().is_empty()
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        if self.guard.is_some() {
            self.signal(Signal::KILL);
        }
        if let Some(guard) = &mut self.guard {
            end(guard);
        }
        end(&mut self.child);
    }
}

impl Cleanup {
    pub fn prepare(command: &Command) -> io::Result<Cleanup> {
        let mut waiting = Command::new("/bin/sh");
        let output = tempfile()?;
        waiting.args(["-c", CLEANUP, "sh"]).arg(command.get_program()).args(command.get_args());
        waiting.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
        waiting.stdin(Stdio::piped()).stdout(output.try_clone()?).stderr(output.try_clone()?);
        Ok(Cleanup { child: waiting.process_group(0).spawn()?, output })
    }

    /// Runs the cleanup now, and returns its failure.
    pub async fn run(mut self) -> Result<()> {
        drop(self.child.stdin.take());
        let status = await_end(&mut self.child, COMMAND_TIMEOUT)
            .await
            .inspect_err(|_| end(&mut self.child))?;
        Finished { status, output: read(&self.output)?, errors: Vec::new() }.check().map(drop)
    }
}

impl Drop for Cleanup {
    fn drop(&mut self) {
        let is_due = self.child.stdin.take().is_some();
        if self.child.wait().is_ok_and(|status| is_due && !status.success()) {
            let lines = last_lines(&read(&self.output).unwrap_or_default());
            eprintln!("heliograph chaos: the cleanup has failed\n{}", lines.join("\n"));
        }
    }
}

fn end(child: &mut Child) {
    child.kill().and_then(|()| child.wait()).ok();
}

async fn await_end(child: &mut Child, timeout: Duration) -> Result<ExitStatus> {
    let wait = Wait::new(timeout, POLL_INTERVAL);
    while child.try_wait()?.is_none() && wait.pause().await {}
    child.try_wait()?.with_context(|| format!("it has not ended within {} s", timeout.as_secs()))
}

fn read(mut file: &File) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.rewind().and_then(|()| file.read_to_end(&mut bytes)).map(|_| bytes)
}

impl Finished {
    /// Returns its output, or its status and its last lines as an error.
    pub fn check(self) -> Result<Vec<u8>> {
        let lines = [vec![self.status.to_string()], self.last_lines()].concat();
        ensure!(self.status.success(), lines.join("\n"));
        Ok(self.output)
    }

    /// The end of its standard error, or else of its output.
    pub fn last_lines(&self) -> Vec<String> {
        last_lines(if self.errors.trim_ascii().is_empty() { &self.output } else { &self.errors })
    }
}

/// The last lines of a process's output, marked as a quotation.
pub fn last_lines(output: &[u8]) -> Vec<String> {
    let text = String::from_utf8_lossy(output);
    let lines = text.lines().rev().filter(|line| is_worth_showing(line)).take(LAST_LINES);
    let mut lines: Vec<_> = lines.map(quoted).collect();
    lines.reverse();
    lines
}

pub fn quoted(line: &str) -> String {
    // A password that was cut short would no longer be recognised.
    let line = without_passwords(&terminal::strip_ansi_codes(line));
    format!("| {}", line.chars().take(LINE_CHARS_MAX).collect::<String>())
}

/// The frames of a Java or JavaScript stack trace would hide its message.
fn is_worth_showing(line: &str) -> bool {
    !line.trim().is_empty() && !line.trim_start().starts_with("at ")
}
