//! Polls topics until they reach the target state of an operation. Giving up ends only the wait;
//! the operation itself continues.

use std::collections::BTreeSet;
use std::time::Duration;

use client::wait::Wait;
use client::{Error, Result};
use futures_util::future::BoxFuture;
use mirror::MirroringState;
use tokio::time::Instant;

use super::admin::MirrorAdmin;
use super::count::Count;
use super::description::Description;
use super::rows::PartitionRow;

/// Polling interval.
const PAUSE: Duration = Duration::from_millis(200);

/// How the caller follows a wait whose progress is a `P`, and when it gives up.
pub struct WaitOptions<P> {
    pub timeout: Duration,
    pub on_progress: Box<dyn FnMut(P) + Send>,
    /// Resolves to end the wait early. It is first polled when the wait begins.
    pub cancelled: BoxFuture<'static, ()>,
}

impl<P: 'static> WaitOptions<P> {
    /// Ignores the progress, and ends only by the timeout.
    pub fn silent(timeout: Duration) -> WaitOptions<P> {
        let cancelled = Box::pin(std::future::pending());
        WaitOptions { timeout, on_progress: Box::new(|_| {}), cancelled }
    }
}

/// The progress of the partitions.
#[derive(Default)]
pub struct WaitStatus {
    /// Partitions that have reached the target state.
    pub done: usize,
    pub total: usize,
    /// Whether there is nothing more to wait for.
    pub is_over: bool,
    /// The first partition that is not done and reports a reason.
    pub blocker: Option<PartitionRow>,
    /// How many records the partitions are behind; known only in a wait for them to catch up.
    pub lag: Count,
    /// Why the cluster did not respond to the latest poll.
    pub error: Option<Error>,
}

impl WaitStatus {
    /// The status of a wait that is over once all of `rows` are done.
    pub fn of(rows: &[PartitionRow], is_done: impl Fn(&PartitionRow) -> bool) -> WaitStatus {
        let done = rows.iter().filter(|row| is_done(row)).count();
        WaitStatus {
            done,
            total: rows.len(),
            is_over: done == rows.len(),
            blocker: rows.iter().find(|row| row.reason.is_some() && !is_done(row)).cloned(),
            ..WaitStatus::default()
        }
    }
}

/// Why a wait ended before the target state was reached.
#[derive(Debug)]
pub enum WaitError {
    Cancelled,
    /// With the number of partitions that were not done, if the cluster ever responded.
    TimedOut(Option<usize>),
    Refused(Error),
}

/// Polls the partitions of `topics` until the wait is over, and returns their description.
/// `partitions` is their number, or 0 if the caller does not know it.
pub(super) async fn follow(
    admin: &MirrorAdmin,
    mirror: &str,
    topics: &[&str],
    mut partitions: usize,
    options: WaitOptions<WaitStatus>,
    mut status: impl FnMut(&[PartitionRow]) -> WaitStatus,
) -> Result<Description, WaitError> {
    let WaitOptions { timeout, mut on_progress, cancelled } = options;
    let topics: BTreeSet<&str> = topics.iter().copied().collect();
    let mut pending = None;
    let poll = async {
        let wait = Wait::new(timeout, PAUSE);
        loop {
            let began = Instant::now();
            match admin.describe_after_stops(mirror, partitions).await {
                Ok(mut description) => {
                    description.rows.retain(|row| topics.contains(row.topic.as_str()));
                    partitions = description.rows.len();
                    let status = status(&description.rows);
                    let is_over = status.is_over;
                    pending = Some(status.total - status.done);
                    on_progress(status);
                    if is_over {
                        return Ok(description);
                    }
                    // The broker holds the next request too, until the stop is complete.
                    if began.elapsed() >= PAUSE
                        && description.rows.iter().any(|row| row.is(MirroringState::Stopping))
                    {
                        continue;
                    }
                }
                // The mirror was deleted meanwhile, or its permissions changed.
                Err(error) if error.refusal_code().is_some() => {
                    return Err(WaitError::Refused(error));
                }
                Err(error) => on_progress(WaitStatus {
                    total: 1,
                    error: Some(error),
                    ..WaitStatus::default()
                }),
            }
            if !wait.pause().await {
                return Err(WaitError::TimedOut(pending));
            }
        }
    };
    tokio::select! {
        biased;
        description = Box::pin(poll) => description,
        () = cancelled => Err(WaitError::Cancelled),
        // The timeout also ends a request that the broker is holding.
        () = tokio::time::sleep(timeout) => Err(WaitError::TimedOut(pending)),
    }
}
