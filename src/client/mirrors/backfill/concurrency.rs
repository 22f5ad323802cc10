//! Works on many partitions or groups at once, within the caller's task.

use futures_util::{StreamExt, TryFutureExt, TryStreamExt, stream};

use super::error::Result;

/// Partitions or groups that are worked on at once. Only the few partitions with a read slot hold
/// much memory, up to 20 MB each.
pub const CONCURRENCY: usize = net::IN_FLIGHT_MAX;

/// Runs a bounded number of tasks at a time, until one fails. The results keep the tasks' order.
pub async fn concurrently<T>(
    tasks: impl Iterator<Item = impl Future<Output = Result<T>>>,
) -> Result<Vec<T>> {
    let tasks = tasks.enumerate().map(|(index, task)| task.map_ok(move |result| (index, result)));
    let mut done: Vec<_> = stream::iter(tasks).buffer_unordered(CONCURRENCY).try_collect().await?;
    done.sort_unstable_by_key(|(index, _)| *index);
    Ok(done.into_iter().map(|(_, result)| result).collect())
}
