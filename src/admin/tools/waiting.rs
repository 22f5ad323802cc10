//! Shows the progress of a wait for a mirror, and lets Ctrl-C end the wait.

use std::time::Duration;

use anyhow::Result;
use operations::wait::{WaitOptions, WaitStatus};
use wording::importance::Verbosity;

use crate::cluster::warn;
use crate::interrupt::Interrupt;
use crate::progress::StepProgress;

/// Interval between lines of progress.
const LINE_PERIOD: Duration = Duration::from_secs(5);

/// A wait that shows how many partitions are done, after `label`.
pub fn with_progress(label: &'static str, timeout: Duration) -> WaitOptions<WaitStatus> {
    with_verbosity(label, timeout, Verbosity::Verbose)
}

/// Like [`with_progress`]. Unless it is verbose, it shows only a bar on a terminal, and erases
/// that at the end.
pub fn with_verbosity(
    label: &'static str,
    timeout: Duration,
    verbosity: Verbosity,
) -> WaitOptions<WaitStatus> {
    let mut progress = None;
    interruptible(timeout, move |status: WaitStatus| {
        let [done, total] =
            [status.done, status.total].map(|count| count.try_into().unwrap_or(i64::MAX));
        progress
            .get_or_insert_with(|| StepProgress::on_stderr(label, LINE_PERIOD, verbosity))
            .show(done, total, &wording::wait::progress(&status));
        if let Some(progress) = progress.take_if(|_| status.is_over)
            && verbosity == Verbosity::Verbose
        {
            progress.finish();
        }
    })
}

/// A wait that Ctrl-C ends.
pub fn interruptible<P>(
    timeout: Duration,
    on_progress: impl FnMut(P) + Send + 'static,
) -> WaitOptions<P> {
    WaitOptions { timeout, on_progress: Box::new(on_progress), cancelled: Box::pin(interrupted()) }
}

/// Resolves at Ctrl-C. Until it is first polled, the signal still ends the process.
pub(crate) async fn interrupted() {
    until_received(Interrupt::listen(|| {})).await;
}

/// Resolves at the first signal. If signals cannot be handled, it warns and never resolves.
pub async fn until_received(interrupt: Result<Interrupt>) {
    match interrupt {
        Ok(interrupt) => interrupt.received().await,
        Err(error) => {
            warn(&format!("Warning: {error:#}"));
            std::future::pending().await
        }
    }
}
