//! Sends the coordinator commands of one request together.
//!
//! A large request is handled on another thread than the coordinators. If it waited for each
//! command in turn, every entry would cost two switches between threads.

use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use protocol::error_code::ErrorCode;

use crate::coordinators::locate;
use crate::coordinators::shard_machine::ShardMachine;
use crate::request::context::RequestContext;

/// The most calls of one request that are under way at a time. Each takes kilobytes.
const CALLS_MAX: usize = 1024;

/// The same for [`call_shards`]: as many as a node usually has coordinators of one kind.
const SHARD_CALLS_MAX: usize = 50;

/// Runs the calls concurrently, beginning them in order, and returns their results in that order.
pub(crate) fn call_all<'a, T: Send + 'a>(
    calls: impl Iterator<Item = impl Future<Output = T> + Send + 'a> + Send + 'a,
) -> BoxFuture<'a, Vec<T>> {
    call_at_most(CALLS_MAX, calls)
}

/// Like [`call_all`], for commands that may each keep a coordinator busy. Those of a slow account
/// run in turn, and would time out behind each other. So it sends them one at a time.
pub(crate) fn call_shards<'a, T: Send + 'a>(
    context: &RequestContext,
    calls: Vec<impl Future<Output = T> + Send + 'a>,
) -> BoxFuture<'a, Vec<T>> {
    let is_slow = context.broker.budgets.slow_accounts.contains(&context.session.owner());
    call_at_most(if is_slow { 1 } else { SHARD_CALLS_MAX }, calls.into_iter())
}

fn call_at_most<'a, T: Send + 'a>(
    at_once: usize,
    calls: impl Iterator<Item = impl Future<Output = T> + Send + 'a> + Send + 'a,
) -> BoxFuture<'a, Vec<T>> {
    stream::iter(calls).buffered(at_once).collect().boxed()
}

/// Sends a command to each of this node's coordinators of one kind, and returns their responses.
/// Leaves out those that have moved to another node meanwhile.
///
/// # Errors
/// The responses would be incomplete, for example because a coordinator is loading.
pub(crate) async fn call_every_shard<M: ShardMachine>(
    context: &RequestContext,
    command: impl Fn() -> M::Command + Sync,
    timeout: Duration,
) -> Result<Vec<M::Response>, ErrorCode> {
    let shards =
        locate::all_shards::<M>(&context.broker.shards).map_err(|refusal| refusal.code())?;
    let calls = shards.iter().map(|shard| shard.call_for(context.sender(), command(), timeout));

    let results = call_shards(context, calls.collect()).await.into_iter();
    results
        .map(|result| result.map_err(|error| error.code()))
        .filter(|result| !matches!(result, Err(ErrorCode::NotCoordinator)))
        .collect()
}
