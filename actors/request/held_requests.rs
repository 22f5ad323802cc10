//! Keeps the order of a connection's requests that a chaos rule may hold, or that wait behind one.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::host::faults::rules::ActiveRule;

/// Shared by the requests of a connection.
#[derive(Debug, Clone, Default)]
pub(crate) struct HeldRequests(Option<Arc<Queue>>);

#[derive(Debug, Default)]
struct Queue {
    length: AtomicUsize,
    /// Gets a message once the newest request has been executed.
    last: Mutex<Option<oneshot::Receiver<()>>>,
    /// The last hold that has matched a request.
    hold: Mutex<Option<Arc<ActiveRule>>>,
}

/// The place of one request in the queue.
#[derive(Debug)]
pub(crate) struct HeldPlace {
    predecessor: Option<oneshot::Receiver<()>>,
    successor: oneshot::Sender<()>,
    _counted: Counted,
}

#[derive(Debug)]
struct Counted(HeldRequests);

impl HeldRequests {
    /// For a client's connection. The default is for a link between nodes, and counts nothing.
    pub fn of_connection() -> HeldRequests {
        HeldRequests(Some(Arc::default()))
    }

    /// Whether a new request has to wait for its turn, so that it overtakes none.
    pub fn any(&self) -> bool {
        self.0.as_ref().is_some_and(|queue| queue.length.load(Ordering::Acquire) > 0)
    }

    /// The hold that has matched one of the requests, unless it has ended.
    pub fn hold(&self) -> Option<Arc<ActiveRule>> {
        self.0.as_ref()?.hold.lock().clone().filter(|rule| !rule.is_expired())
    }

    pub fn set_hold(&self, rule: Arc<ActiveRule>) {
        if let Some(queue) = &self.0 {
            *queue.hold.lock() = Some(rule);
        }
    }

    pub fn add(&self) -> HeldPlace {
        let (successor, executed) = oneshot::channel();
        let predecessor = self.0.as_ref().and_then(|queue| {
            let is_first = queue.length.fetch_add(1, Ordering::AcqRel) == 0;
            queue.last.lock().replace(executed).filter(|_| !is_first)
        });
        HeldPlace { predecessor, successor, _counted: Counted(self.clone()) }
    }
}

impl HeldPlace {
    /// Waits for the request before it. False if there is none, or if it has closed the
    /// connection.
    pub async fn follows_executed_request(&mut self) -> bool {
        let Some(predecessor) = self.predecessor.take() else { return false };
        predecessor.await.is_ok()
    }

    /// Leaves the queue. The result tells the next request when this one has been executed.
    pub fn leave(self) -> oneshot::Sender<()> {
        self.successor
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        if let Some(queue) = &self.0.0 {
            queue.length.fetch_sub(1, Ordering::AcqRel);
        }
    }
}
