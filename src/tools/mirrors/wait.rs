//! `--wait`: shows the progress of an operation. Ctrl-C ends only the wait; the operation itself
//! continues.

use std::time::Duration;

use anyhow::Result;
use client::mirrors::admin::MirrorAdmin;
use client::mirrors::request::TopicRequest;
use client::mirrors::wait::{WaitOptions, WaitStatus};
use client::mirrors::{catch_up, unmatched};

use super::printout::Printout;
use crate::cluster::warn;
use crate::interrupt::Interrupt;
use crate::layout::table;
use crate::progress::Progress;
use crate::terminal_width;

/// Interval between lines of progress.
const LINE_PERIOD: Duration = Duration::from_secs(5);

/// Adds the patterns that have started no topic. They are failures if the operator `waits`,
/// because success would then mean that their topics are copied.
pub(super) async fn report_unmatched(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    waits: bool,
    outcome: &mut Printout,
) -> Result<()> {
    let started = Vec::from_iter(outcome.started.iter().map(String::as_str));
    for found in unmatched::find(admin, request, &started).await? {
        let explanation = wording::unmatched::explanation(&found);
        if !waits {
            outcome.notes.push(explanation);
            continue;
        }
        outcome.failures.push(format!(
            "{} Nothing was copied for this pattern. It is saved for future topics; to remove \
             it, run --stop --topics '{}'.",
            explanation, found.pattern
        ));
    }
    Ok(())
}

/// Waits for the topics that `outcome` says were started, and adds the result to it.
pub(super) async fn until_caught_up(
    admin: &MirrorAdmin,
    mirror: &str,
    mut outcome: Printout,
) -> Result<Printout> {
    let topics = &outcome.started;
    let options = with_progress("caught up", Duration::MAX);
    let Some(caught_up) = catch_up::wait(admin, mirror, topics, options).await? else {
        let failure =
            "Interrupted. Mirroring continues by itself; run --describe to see its progress.";
        outcome.failures.push(failure.to_owned());
        return Ok(outcome);
    };
    tokio::select! {
        // Best effort: the topics have already caught up.
        errors = catch_up::copy_group_offsets(admin, mirror, topics) => {
            outcome.notes.extend(wording::wait::offset_warnings(&errors));
        }
        () = interrupted() => {}
    }
    outcome.output.push_str(&table(
        wording::wait::summary(&caught_up.topics),
        &[0],
        terminal_width(),
    ));
    outcome.failures.extend(wording::wait::failures(&caught_up));
    Ok(outcome)
}

/// A wait that shows how many partitions are done, after `label`.
pub fn with_progress(label: &'static str, timeout: Duration) -> WaitOptions<WaitStatus> {
    let mut progress = None;
    interruptible(timeout, move |status: WaitStatus| {
        let begin = || Progress::new(label, LINE_PERIOD, |line| eprint!("{line}"));
        let [done, total] =
            [status.done, status.total].map(|count| count.try_into().unwrap_or(i64::MAX));
        progress.get_or_insert_with(begin).show(done, total, &wording::wait::progress(&status));
        if let Some(progress) = progress.take_if(|_| status.is_over) {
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
async fn interrupted() {
    until_received(Interrupt::listen(|| {})).await;
}

/// Resolves at the first signal. If signals cannot be handled, it warns and never resolves.
pub(crate) async fn until_received(interrupt: Result<Interrupt>) {
    match interrupt {
        Ok(interrupt) => interrupt.received().await,
        Err(error) => {
            warn(&format!("Warning: {error:#}"));
            std::future::pending().await
        }
    }
}
