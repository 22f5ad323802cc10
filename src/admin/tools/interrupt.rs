//! Handles Ctrl-C, SIGTERM and a closed terminal for commands that run until stopped. The first
//! signal requests a clean shutdown; the second exits immediately.

use std::process::Command;

use anyhow::{Context, Result};
use futures_util::future::select_all;
use net::task;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

/// The exit code that shells expect after Ctrl-C.
const EXIT_AT_ONCE: i32 = 130;

tokio::task_local! {
    static WITHOUT_SIGNALS: ();
}

/// Runs a tool on a runtime that cannot handle signals, such as the simulation's.
pub(crate) async fn without_signals<T>(tool: impl Future<Output = T>) -> T {
    WITHOUT_SIGNALS.scope((), tool).await
}

/// Shows whether the process should stop. Clones share the state.
#[derive(Clone, Debug)]
pub struct Interrupt {
    received: watch::Receiver<bool>,
}

impl Interrupt {
    /// Installs the signal handlers on the current runtime. `before_exit` runs before an immediate
    /// exit.
    pub fn listen(before_exit: impl FnOnce() + Send + 'static) -> Result<Interrupt> {
        if WITHOUT_SIGNALS.try_with(|()| ()).is_ok() {
            return Ok(Interrupt::never());
        }
        let signal = |kind| signal(kind).context("cannot install the signal handlers");
        let mut signals = vec![signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?];
        // Under nohup, the process outlives its terminal.
        if !hangups_are_ignored() {
            signals.push(signal(SignalKind::hangup())?);
        }
        let (sender, received) = watch::channel(false);
        task::spawn(async move {
            next_of(&mut signals).await;
            sender.send_replace(true);
            next_of(&mut signals).await;
            before_exit();
            std::process::exit(EXIT_AT_ONCE);
        });
        Ok(Interrupt { received })
    }

    /// For a command that no signal can reach, as in the simulation.
    pub fn never() -> Interrupt {
        let (_, received) = watch::channel(false);
        Interrupt { received }
    }

    /// Resolves once the first signal has arrived.
    pub async fn received(&self) {
        let mut received = self.received.clone();
        if received.wait_for(|received| *received).await.is_err() {
            // The listening task ends only with its runtime.
            std::future::pending::<()>().await;
        }
    }
}

async fn next_of(signals: &mut [Signal]) {
    select_all(signals.iter_mut().map(|signal| Box::pin(signal.recv()))).await;
}

/// Whether SIGHUP was ignored at startup, as under nohup. True if that cannot be determined.
fn hangups_are_ignored() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    // SIGHUP is signal 1, the lowest bit.
    mask.map_or_else(|| survives_hangup(&mut Command::new("/bin/sh")), |mask| mask & 1 == 1)
}

/// For systems without `/proc`, such as macOS: a child inherits which signals are ignored.
fn survives_hangup(shell: &mut Command) -> bool {
    let ended = shell.args(["-c", "kill -HUP $$"]).output();
    ended.ok().is_none_or(|ended| ended.status.code().is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn child_survives_a_hangup_only_under_nohup() {
        // Children of a process with a handler get the default, however the tests were started.
        let _handler = signal(SignalKind::hangup()).unwrap();
        assert!(!survives_hangup(&mut Command::new("/bin/sh")));
        assert!(survives_hangup(Command::new("nohup").arg("/bin/sh")));
    }
}
