//! Reads logs from async code, choosing the thread that each read runs on, and charges the
//! reads of consumers to their accounts.

use std::sync::Arc;
use std::time::Duration;

use net::Account;
use protocol::ids::Offset;
use storage::{Error, ReadBatches, ReadMode, ReadUpTo, ReadView};

use crate::limits::admission::with_grant;
use crate::runtime::runtimes::run_blocking;

/// A read that has waited for memory gets this much, so that it does not return one tiny batch.
const AWAITED_BYTES_MIN: usize = 64 * 1024;

/// Reads from the page cache, or on a blocking thread if the data is not cached.
///
/// # Errors
/// Any error of `read`.
pub async fn read_cached_first<T: Send + 'static>(
    view: &Arc<ReadView>,
    read: impl Fn(&ReadView, ReadMode) -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    match read(view, ReadMode::CachedOnly) {
        Err(Error::WouldBlock) => {}
        found => return found,
    }
    let view = Arc::clone(view);
    let read = run_blocking(move || read(&view, ReadMode::MayBlock));
    read.await.unwrap_or(Err(Error::WouldBlock))
}

/// A read for the response to a fetch.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FetchRead {
    pub from: Offset,
    pub up_to: ReadUpTo,
    pub bytes_max: usize,
    /// Whether the response is still empty. Its first batch may then exceed `bytes_max`.
    pub is_first: bool,
}

impl FetchRead {
    /// Reads without charging an account.
    pub(crate) async fn run(self, view: &Arc<ReadView>) -> Result<ReadBatches, Error> {
        let FetchRead { from, up_to, bytes_max, is_first } = self;
        read_cached_first(view, move |view, mode| {
            if is_first {
                view.read(from, bytes_max, up_to, mode)
            } else {
                view.read_within_limit(from, bytes_max, up_to, mode)
            }
        })
        .await
    }

    /// Reads as much as `account` has room for, which is charged until the bytes are dropped.
    ///
    /// The first batch of a response waits for its memory, and may overdraw the budget, so a batch
    /// of any size gets through. Returns `None` if its turn does not come within `wait_max`.
    pub(crate) async fn run_charged(
        self,
        view: &Arc<ReadView>,
        account: Account,
        wait_max: Duration,
    ) -> Result<Option<ReadBatches>, Error> {
        let mut grant = account.take_some(self.bytes_max);
        let within_grant = FetchRead { bytes_max: grant.amount(), is_first: false, ..self };
        let mut batches = within_grant.run(view).await?;
        if let Some(batch_bytes) = batches.oversized_bytes.filter(|_| self.is_first) {
            let bytes_max = batch_bytes.max(self.bytes_max.min(AWAITED_BYTES_MIN));
            // Reads that wait must hold nothing, or they would wait for each other.
            grant.set(0);
            if tokio::time::timeout(wait_max, grant.grow(bytes_max)).await.is_err() {
                return Ok(None);
            }
            batches = FetchRead { bytes_max, ..self }.run(view).await?;
        }
        if !batches.bytes.is_empty() {
            grant.set(batches.buffer_bytes);
            batches.bytes = with_grant(batches.bytes, grant);
        }
        Ok(Some(batches))
    }
}
