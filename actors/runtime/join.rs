//! Waits for thousands of futures in one task, at a cost that is linear in their number.
//!
//! tokio lets a task complete 128 operations in one poll. After that, each of its futures that is
//! ready only asks to be polled again. `join_all` still polls every one of them, for each 128 that
//! complete, so its cost grows with the square of their number.

use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::task::coop::{consume_budget, unconstrained};

/// Up to this many futures, `join_all` is cheaper.
const FEW_MAX: usize = 100;

/// Like `join_all`, for one future for each partition. Each of them must do little between two
/// waits, because the task yields to others only after results.
pub async fn join_many<F: Future>(futures: Vec<F>) -> Vec<F::Output> {
    if futures.len() <= FEW_MAX {
        return join_all(futures).await;
    }
    let mut outputs: Vec<Option<F::Output>> = Vec::with_capacity(futures.len());
    let mut running = FuturesUnordered::new();
    for (index, future) in futures.into_iter().enumerate() {
        outputs.push(None);
        running.push(unconstrained(future).map(move |output| (index, output)));
    }
    while let Some((index, output)) = running.next().await {
        outputs[index] = Some(output);
        consume_budget().await;
    }
    outputs.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::poll_fn;

    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn futures_that_become_ready_together_are_polled_twice_and_keep_their_order() {
        const COUNT: usize = 5_000;
        let polls = &Cell::new(0_usize);
        let mut senders = Vec::new();
        let mut futures = Vec::new();
        for _ in 0..COUNT {
            let (sender, mut receiver) = oneshot::channel::<usize>();
            senders.push(sender);
            futures.push(poll_fn(move |context| {
                polls.set(polls.get() + 1);
                receiver.poll_unpin(context)
            }));
        }
        let mut joined = Box::pin(join_many(futures));
        assert!(joined.as_mut().now_or_never().is_none());
        for (index, sender) in senders.into_iter().enumerate().rev() {
            sender.send(index).unwrap();
        }
        let outputs: Vec<_> = joined.await.into_iter().map(Result::unwrap).collect();
        assert_eq!(outputs, (0..COUNT).collect::<Vec<_>>());
        assert_eq!(polls.get(), 2 * COUNT);
    }
}
