//! Lets partitions share requests: in a failover, thousands send the same kind at once.
//!
//! An item is sent at once if nothing is in flight. Items that arrive meanwhile form the next
//! batch, so batches grow with the load. Every queued item has a caller that waits for it, which
//! bounds the queues.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use net::task;
use parking_lot::Mutex;
use protocol::ids::TopicIdPartition;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// Maximum items in one batch.
const ITEMS_MAX: usize = 1_000;

/// How long a batch waits for the previous one, which may be stuck on a silent node.
const LINGER_MAX: Duration = Duration::from_millis(20);

/// Collects items `T` that have the same destination `K`; each gets a result `R`. Within a batch,
/// an `I` identifies an item: its partition, unless one request can name a partition twice.
#[derive(Debug)]
pub struct Batcher<K, T, R, I = TopicIdPartition> {
    /// A destination has a queue for as long as a task drains it.
    queues: Arc<Mutex<Queues<K, T, R, I>>>,
}

type Queues<K, T, R, I> = BTreeMap<K, VecDeque<(I, T, oneshot::Sender<R>)>>;

/// The items for one request, each under an id of its own.
#[derive(Debug)]
pub struct RequestBatch<T, R, I = TopicIdPartition> {
    items: BTreeMap<I, (T, oneshot::Sender<R>)>,
}

impl<K, T, R, I> Default for Batcher<K, T, R, I> {
    fn default() -> Self {
        Batcher { queues: Arc::default() }
    }
}

impl<K, T, R, I> Clone for Batcher<K, T, R, I> {
    fn clone(&self) -> Self {
        Batcher { queues: Arc::clone(&self.queues) }
    }
}

impl<K, T, R, I> Batcher<K, T, R, I>
where
    K: Ord + Clone + Send + 'static,
    T: Send + 'static,
    R: Send + 'static,
    I: Ord + Clone + Send + 'static,
{
    /// Adds an item to a batch and waits for its result; `None` if the batch ended without one.
    /// The `send` of any caller with this destination may be used, so all callers must pass an
    /// equivalent one.
    pub async fn submit<F: Future<Output = ()> + Send + 'static>(
        &self,
        destination: K,
        id: I,
        item: T,
        send: impl Fn(K, RequestBatch<T, R, I>) -> F + Send + 'static,
    ) -> Option<R> {
        let (reply, result) = oneshot::channel();
        let is_first = {
            let mut queues = self.queues.lock();
            let is_first = !queues.contains_key(&destination);
            queues.entry(destination.clone()).or_default().push_back((id, item, reply));
            is_first
        };
        if is_first {
            // Dropping the queue fails its callers, and lets the next one start a new task.
            let queues = Arc::clone(&self.queues);
            let key = destination.clone();
            let on_panic = move |_: &str| drop(queues.lock().remove(&key));
            task::spawn_watched(
                &Handle::current(),
                self.clone().drain(destination, send),
                on_panic,
            );
        }
        result.await.ok()
    }

    /// Sends batches until the queue of `destination` is empty.
    async fn drain<F: Future<Output = ()> + Send + 'static>(
        self,
        destination: K,
        send: impl Fn(K, RequestBatch<T, R, I>) -> F,
    ) {
        // Partitions that the same event has woken join the first batch.
        tokio::task::yield_now().await;
        while let Some(batch) = self.next_batch(&destination) {
            let sending = task::spawn(send(destination.clone(), batch));
            drop(tokio::time::timeout(LINGER_MAX, sending).await);
        }
    }

    /// Takes the next batch, or removes the queue if it is empty.
    fn next_batch(&self, destination: &K) -> Option<RequestBatch<T, R, I>> {
        let mut queues = self.queues.lock();
        let queue = queues.get_mut(destination)?;
        let mut items = BTreeMap::new();
        let mut repeated = Vec::new();
        while items.len() < ITEMS_MAX
            && let Some((id, item, reply)) = queue.pop_front()
        {
            match items.entry(id.clone()) {
                _ if reply.is_closed() => {}
                Entry::Occupied(_) => repeated.push((id, item, reply)),
                Entry::Vacant(place) => {
                    place.insert((item, reply));
                }
            }
        }
        for entry in repeated.into_iter().rev() {
            queue.push_front(entry);
        }
        if items.is_empty() {
            queues.remove(destination);
            return None;
        }
        Some(RequestBatch { items })
    }
}

impl<T: Clone, R, I: Ord + Clone> RequestBatch<T, R, I> {
    /// The items whose callers still wait, sorted by id.
    pub fn items(&self) -> Vec<(I, T)> {
        let awaited = self.items.iter().filter(|(_, (_, reply))| !reply.is_closed());
        awaited.map(|(id, (item, _))| (id.clone(), item.clone())).collect()
    }

    /// Passes an item's result to its caller.
    pub fn reply(&mut self, id: I, result: R) {
        if let Some((_, reply)) = self.items.remove(&id) {
            drop(reply.send(result));
        }
    }

    /// Passes the same result to all remaining callers.
    pub fn reply_to_all(self, result: &R)
    where
        R: Clone,
    {
        for (_, reply) in self.items.into_values() {
            drop(reply.send(result.clone()));
        }
    }

    /// Returns once no caller waits any more.
    pub async fn abandoned(&mut self) {
        for (_, reply) in self.items.values_mut() {
            reply.closed().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use futures_util::future::join_all;
    use protocol::ids::TopicId;
    use tokio::time::timeout;

    use super::*;
    use crate::test_nodes::{WAIT_TIMEOUT, at};

    const STUCK: &str = "stuck";

    /// Returns the size of the batch that the partition was sent in.
    async fn submit(
        batcher: &Batcher<i32, &'static str, usize>,
        node: i32,
        partition: i32,
        item: &'static str,
    ) -> usize {
        let send = |_, batch: RequestBatch<&'static str, usize>| async move {
            let items = batch.items();
            if items.iter().any(|(_, item)| *item == STUCK) {
                std::future::pending::<()>().await;
            }
            batch.reply_to_all(&items.len());
        };
        batcher.submit(node, at(TopicId::ZERO, partition), item, send).await.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_has_one_destination_and_each_partition_once() {
        let batcher = Batcher::default();
        let calls = [(1, 0), (1, 0), (2, 1), (1, 2), (1, 3)];
        let calls = calls.map(|(node, partition)| submit(&batcher, node, partition, ""));
        assert_eq!(join_all(calls).await, [3, 1, 1, 3, 3]);
    }

    #[tokio::test(start_paused = true)]
    #[cfg(debug_assertions)]
    async fn panic_of_the_sending_task_fails_its_callers_but_not_later_ones() {
        let batcher = Batcher::default();
        task::inject_panics(Some(Box::new(|_| true)));
        let lost = batcher.submit(1, at(TopicId::ZERO, 0), "", |_, _| async {}).await;
        task::inject_panics(None);

        assert_eq!(lost, None);
        assert_eq!(submit(&batcher, 1, 0, "").await, 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stuck_batch_does_not_block_the_next() {
        let batcher = Batcher::default();
        assert!(timeout(LINGER_MAX / 2, submit(&batcher, 1, 0, STUCK)).await.is_err());
        assert_eq!(timeout(WAIT_TIMEOUT, submit(&batcher, 1, 1, "")).await, Ok(1));
    }

    #[tokio::test(start_paused = true)]
    async fn an_item_whose_caller_gave_up_is_not_sent() {
        let batcher = Batcher::default();
        assert_eq!(submit(&batcher, 1, 0, "").now_or_never(), None);
        assert_eq!(submit(&batcher, 1, 1, "").await, 1);
    }
}
