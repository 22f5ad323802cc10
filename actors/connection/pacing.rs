//! Shares the time of the async threads among accounts. Whenever a client's connection has used a
//! time slice, it queues for the next one. Only a few connections leave the queue before the
//! runtime has polled its sockets and run the tasks that are ready. A flood of small requests
//! therefore delays other clients very little.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use net::{BudgetOwner, FairSemaphore};
use parking_lot::Mutex;
use tokio::task::yield_now;
use tokio::time::Instant;

const TIME_SLICE: Duration = Duration::from_millis(1);

/// Tracks the time slice of one connection.
#[derive(Debug, Default)]
pub(super) struct Pacing {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    owner: Option<BudgetOwner>,
    /// When the slice ends if the current poll lasts that long.
    ends_at: Option<Instant>,
}

impl Pacing {
    /// Sets the account under which the connection queues. A connection without an account yields
    /// after each time slice, but does not queue.
    pub(super) fn set_owner(&self, owner: Option<BudgetOwner>) {
        self.state.lock().owner = owner;
    }

    /// Runs the connection, and makes it queue at `turns` after each time slice that it has used.
    pub(super) async fn run<F: Future>(
        &self,
        turns: &FairSemaphore,
        mut connection: Pin<&mut F>,
    ) -> F::Output {
        loop {
            let mut time_left = TIME_SLICE;
            let slice = poll_fn(|context| {
                let ends_at = Instant::now() + time_left;
                self.state.lock().ends_at = Some(ends_at);
                let polled = connection.as_mut().poll(context).map(Some);
                time_left = ends_at.duration_since(Instant::now());
                if polled.is_pending() && time_left.is_zero() { Poll::Ready(None) } else { polled }
            });
            if let Some(output) = slice.await {
                return output;
            }
            let owner = self.state.lock().owner.clone();
            // The turn is held across the yield, which limits how many connections pass at once.
            let _turn = match owner {
                // Boxed, so that this future does not add to the memory of every idle connection.
                Some(owner) => Some(Box::pin(turns.acquire(owner)).await),
                None => None,
            };
            yield_now().await;
        }
    }

    /// Ends the poll if the slice is used up. Call it between two requests.
    pub(super) async fn yield_if_due(&self) {
        if self.state.lock().ends_at.is_some_and(|end| end <= Instant::now()) {
            yield_now().await;
        }
    }
}
