//! Lets concurrent callers share a request. One caller sends all queued items, and the callers
//! that arrive in the meantime share the next request.

use std::collections::VecDeque;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// A queue of items of type `I`, each of which gets a result of type `O`. Every caller adds one
/// item, so the number of callers bounds the queue.
pub struct Batcher<I, O> {
    items_max: usize,
    waiting: Mutex<VecDeque<(I, oneshot::Sender<Option<O>>)>>,
    /// Held by the caller that is sending a batch.
    sending: tokio::sync::Mutex<()>,
}

impl<I, O> Batcher<I, O> {
    /// Creates a batcher that puts at most `items_max` items into a request.
    pub fn new(items_max: usize) -> Batcher<I, O> {
        Batcher { items_max, waiting: Mutex::default(), sending: tokio::sync::Mutex::new(()) }
    }

    /// Sends `item` in a batch, and returns its result. `send` must return the results of a batch
    /// in the order of its items.
    ///
    /// Returns `None` if `send` had no result for the item, or if another caller sent the batch
    /// and then failed or was cancelled.
    pub async fn call<E, F>(&self, item: I, send: impl Fn(Vec<I>) -> F) -> Result<Option<O>, E>
    where
        F: Future<Output = Result<Vec<Option<O>>, E>>,
    {
        let (reply, mut result) = oneshot::channel();
        self.waiting.lock().push_back((item, reply));
        loop {
            let _sending = tokio::select! {
                biased;
                result = &mut result => return Ok(result.ok().flatten()),
                guard = self.sending.lock() => guard,
            };
            // Yield, so that callers that were woken at the same time can join this batch.
            tokio::task::yield_now().await;
            let (items, replies): (Vec<_>, Vec<_>) = {
                let mut waiting = self.waiting.lock();
                waiting.retain(|(_, reply)| !reply.is_closed());
                let count = waiting.len().min(self.items_max);
                waiting.drain(..count).unzip()
            };
            if !items.is_empty() {
                let outputs = send(items).await?;
                for (output, reply) in outputs.into_iter().zip(replies) {
                    drop(reply.send(output));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn callers_share_requests_and_a_failure_affects_only_its_batch() {
        let batcher = Batcher::new(2);
        let requests = Mutex::new(Vec::new());
        let send = |items: Vec<i32>| {
            requests.lock().push(items.clone());
            let outputs =
                items.iter().map(|item| if *item == 4 { Err(()) } else { Ok(Some(-item)) });
            std::future::ready(outputs.collect::<Result<Vec<_>, ()>>())
        };
        let results = join_all((1..=5).map(|item| batcher.call(item, &send))).await;
        assert_eq!(results, [Ok(Some(-1)), Ok(Some(-2)), Err(()), Ok(None), Ok(Some(-5))]);
        assert_eq!(*requests.lock(), [vec![1, 2], vec![3, 4], vec![5]]);
    }
}
