//! Polls a future only when its own waker has fired.
//!
//! A task polls every branch of a `select!`, whichever one has woken it. The task of a connection
//! is woken several times for each request, and most of its branches are timers and tokens that
//! almost never fire. `FuturesUnordered` would also skip those, but it wakes its task once more.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::task::AtomicWaker;

/// Remembers whether one branch of a task has been woken since its last poll.
#[derive(Debug)]
pub(crate) struct WakeGate {
    signal: Arc<Signal>,
    /// Wakes `signal`.
    waker: Waker,
}

#[derive(Debug)]
struct Signal {
    is_woken: AtomicBool,
    task: AtomicWaker,
}

impl WakeGate {
    /// A gate that lets the first poll through.
    pub(crate) fn new() -> WakeGate {
        let is_woken = AtomicBool::new(true);
        let signal = Arc::new(Signal { is_woken, task: AtomicWaker::new() });
        WakeGate { waker: Waker::from(Arc::clone(&signal)), signal }
    }

    /// Calls `poll`, unless its last call was pending and has not been woken since.
    pub(crate) fn poll<T>(
        &self,
        context: &Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        // In this order, a wake from another thread either is seen here or wakes the task.
        self.signal.task.register(context.waker());
        if !self.signal.is_woken.swap(false, Ordering::AcqRel) {
            return Poll::Pending;
        }
        let polled = poll(&mut Context::from_waker(&self.waker));
        if polled.is_ready() {
            self.signal.is_woken.store(true, Ordering::Release);
        }
        polled
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.task.wake();
    }
}

/// Runs `future`, but polls it only after it has been woken itself. It must therefore register a
/// waker for everything that it waits for.
pub fn when_woken<F: Future>(mut future: Pin<&mut F>) -> impl Future<Output = F::Output> + Unpin {
    let gate = WakeGate::new();
    poll_fn(move |context| gate.poll(context, |own| future.as_mut().poll(own)))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::pin::pin;

    use futures_util::FutureExt;
    use tokio::sync::oneshot;
    use tokio::task::yield_now;

    use super::*;

    #[tokio::test]
    async fn future_is_not_polled_when_another_branch_wakes_the_task() {
        let (sender, mut receiver) = oneshot::channel();
        let polls = Cell::new(0);
        let quiet = pin!(poll_fn(|context| {
            polls.set(polls.get() + 1);
            receiver.poll_unpin(context)
        }));
        let busy = async {
            for _ in 0..100 {
                yield_now().await;
            }
            std::thread::spawn(move || sender.send(7));
        };
        let (received, ()) = tokio::join!(when_woken(quiet), busy);
        assert_eq!((received, polls.get()), (Ok(7), 2));
    }

    #[tokio::test]
    async fn future_that_uses_up_the_budget_of_its_task_continues() {
        let greedy = pin!(async {
            for _ in 0..1_000 {
                tokio::task::coop::consume_budget().await;
            }
            "done"
        });
        assert_eq!(when_woken(greedy).await, "done");
    }
}
