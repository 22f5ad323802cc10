//! Works on many partitions or groups at once, within the caller's task.

use futures_util::{StreamExt, TryFutureExt, TryStreamExt, stream};

use super::error::Result;

/// Partitions or groups that are worked on at once. Only the few partitions with a read slot hold
/// much memory, up to 20 MB each.
pub const CONCURRENCY: usize = net::IN_FLIGHT_MAX;

/// The limit on concurrent log comparisons. Without a read slot, each holds at most a peek of both
/// logs, which it does not keep unpacked.
pub const COMPARISONS_MAX: usize = 8 * CONCURRENCY;

/// Runs a bounded number of tasks at a time, until one fails. The results keep the tasks' order.
pub async fn concurrently<T>(
    tasks: impl Iterator<Item = impl Future<Output = Result<T>>>,
) -> Result<Vec<T>> {
    concurrently_up_to(CONCURRENCY, tasks).await
}

/// Like [`concurrently`], with another limit.
pub async fn concurrently_up_to<T>(
    limit: usize,
    tasks: impl Iterator<Item = impl Future<Output = Result<T>>>,
) -> Result<Vec<T>> {
    let tasks = tasks.enumerate().map(|(index, task)| task.map_ok(move |result| (index, result)));
    let running = stream::iter(tasks).buffer_unordered(limit).try_collect();
    // With Tokio's budget, only the first few tasks that a response wakes would get into the next
    // shared request, and the others would lose a round trip.
    let mut done: Vec<_> = tokio::task::unconstrained(running).await?;
    done.sort_unstable_by_key(|(index, _)| *index);
    Ok(done.into_iter().map(|(_, result)| result).collect())
}
