//! Counts the requests of a connection that a chaos rule may hold, or that wait behind one.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Shared by the requests of a connection.
#[derive(Debug, Clone, Default)]
pub(crate) struct HeldRequests(Option<Arc<AtomicUsize>>);

/// Counts one request until it is dropped.
#[derive(Debug)]
pub(crate) struct HeldPlace(HeldRequests);

impl HeldRequests {
    /// For a client's connection. The default is for a link between nodes, and counts nothing.
    pub fn of_connection() -> HeldRequests {
        HeldRequests(Some(Arc::default()))
    }

    /// Whether a new request has to wait for its turn, so that it overtakes none.
    pub fn any(&self) -> bool {
        self.0.as_ref().is_some_and(|count| count.load(Ordering::Acquire) > 0)
    }

    pub fn add(&self) -> HeldPlace {
        self.0.iter().for_each(|count| _ = count.fetch_add(1, Ordering::AcqRel));
        HeldPlace(self.clone())
    }
}

impl Drop for HeldPlace {
    fn drop(&mut self) {
        self.0.0.iter().for_each(|count| _ = count.fetch_sub(1, Ordering::AcqRel));
    }
}
