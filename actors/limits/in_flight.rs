//! Counts a shard's appends in progress, so that its successor can wait for them.

use std::sync::Arc;

use tokio::sync::watch;

/// Counts the appends to a shard's partition that are in progress. It outlives the shard's actor:
/// a successor must not read the log before they have ended.
#[derive(Debug, Clone, Default)]
pub struct InFlight {
    count: Arc<watch::Sender<usize>>,
}

/// Counts one append until it is dropped.
#[derive(Debug)]
pub struct AppendGuard {
    count: Arc<watch::Sender<usize>>,
}

impl InFlight {
    /// Counts one more append, until the guard is dropped.
    pub fn begin(&self) -> AppendGuard {
        self.count.send_modify(|count| *count += 1);
        AppendGuard { count: Arc::clone(&self.count) }
    }

    /// Waits until no append is in progress.
    pub async fn drained(&self) {
        let mut count = self.count.subscribe();
        // `self` keeps the channel open, so this ends only when the count is 0.
        if count.wait_for(|count| *count == 0).await.is_err() {
            tracing::trace!("the append counter is gone");
        }
    }
}

impl Drop for AppendGuard {
    fn drop(&mut self) {
        self.count.send_modify(|count| *count -= 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn drained_waits_for_appends_in_flight() {
        let in_flight = InFlight::default();
        in_flight.drained().await;
        let guard = in_flight.begin();
        let waiting = in_flight.clone();
        let waiter = tokio::spawn(async move { waiting.drained().await });
        tokio::task::yield_now().await;
        assert!(!waiter.is_finished());
        drop(guard);
        waiter.await.unwrap();
    }
}
