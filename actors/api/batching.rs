//! Sends the coordinator commands of one request together.
//!
//! A large request is handled on another thread than the coordinators. If it waited for each
//! command in turn, every entry would cost two switches between threads.

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};

/// The most calls of one request that are under way at a time. Each takes kilobytes.
const CALLS_MAX: usize = 1024;

/// Runs the calls concurrently, beginning them in order, and returns their results in that order.
pub(crate) fn call_all<'a, T: Send + 'a>(
    calls: impl Iterator<Item = impl Future<Output = T> + Send + 'a> + Send + 'a,
) -> BoxFuture<'a, Vec<T>> {
    stream::iter(calls).buffered(CALLS_MAX).collect().boxed()
}
