//! Budgets that admit work. ractor's mailboxes are unbounded, so nothing enters one without a
//! permit from here. Queues nothing itself.

use std::sync::Arc;

use bytes::Bytes;
use storage::OpenFiles;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum requests in progress per connection.
pub(crate) const CONNECTION_REQUESTS_MAX: usize = 16;

/// Maximum bytes of produced records that a node holds between socket and log.
pub(crate) const NODE_APPEND_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Maximum bytes of requests in progress for one account, unless the settings set a limit.
pub(crate) const NODE_REQUEST_BYTES_MAX: usize = 256 * 1024 * 1024;

/// The same for requests from other brokers and the controller, which clients must not delay.
pub(crate) const BROKER_REQUEST_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Maximum bytes of records and other large responses that one account has yet to read.
pub(crate) const NODE_RESPONSE_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Maximum number of threads that work on large requests at a time.
pub(crate) const LARGE_REQUEST_THREADS_MAX: usize = 2;

/// Maximum bytes of settings in one response; a client that needs more describes fewer resources
/// at a time.
pub(crate) const DESCRIBED_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Maximum number of long-running jobs that a node runs at a time.
const LONG_WORK_MAX: usize = 4;

/// Logs whose records a node counts at a time; more would take the threads that serve fetches.
const RECORD_COUNTS_MAX: usize = 2;

/// Samples of source logs that a node holds at a time. Each has at least one batch.
const SOURCE_SAMPLES_MAX: usize = 128;

/// Permits count kibibytes: a semaphore holds at most 2^61, one acquisition at most 2^32.
const UNIT: usize = 1024;

/// Limits the bytes in the mailboxes of a node's partitions.
#[derive(Debug, Clone)]
pub struct AppendBudget {
    semaphore: Arc<Semaphore>,
    capacity: usize,
}

/// Held by an append from its admission to its response.
#[derive(Debug)]
pub struct AppendPermit {
    _permit: Option<OwnedSemaphorePermit>,
}

impl AppendPermit {
    /// For the node's own small writes (coordinators, markers), which their actors limit
    /// themselves.
    pub fn internal() -> AppendPermit {
        AppendPermit { _permit: None }
    }
}

impl AppendBudget {
    /// A budget of `bytes_max` bytes.
    pub(crate) fn new(bytes_max: usize) -> AppendBudget {
        let capacity = (bytes_max / UNIT).max(1);
        AppendBudget { semaphore: Arc::new(Semaphore::new(capacity)), capacity }
    }

    /// Waits until `bytes` more bytes fit. An append above the whole budget takes all of it.
    pub async fn acquire(&self, bytes: usize) -> AppendPermit {
        let units = bytes.div_ceil(UNIT).clamp(1, self.capacity);
        let units = u32::try_from(units).unwrap_or(u32::MAX);
        // The semaphore is never closed; if it were, admitting without a permit would do less
        // harm.
        let permit = Arc::clone(&self.semaphore).acquire_many_owned(units).await.ok();
        AppendPermit { _permit: permit }
    }
}

/// Limits the work of a node's mirror partitions while they compare their logs with the source's.
#[derive(Debug)]
pub struct MirrorPermits {
    /// Counts the records that a truncation would remove.
    pub record_counts: LongWork,
    /// Samples of source logs in memory.
    pub source_samples: Arc<Semaphore>,
}

impl Default for MirrorPermits {
    fn default() -> MirrorPermits {
        MirrorPermits {
            record_counts: LongWork { semaphore: Arc::new(Semaphore::new(RECORD_COUNTS_MAX)) },
            source_samples: Arc::new(Semaphore::new(SOURCE_SAMPLES_MAX)),
        }
    }
}

/// Runs work that would block an async thread for long, such as decompressing a large batch, on
/// blocking threads: only a few at a time, because each may hold a whole batch in memory.
#[derive(Debug)]
pub struct LongWork {
    semaphore: Arc<Semaphore>,
}

impl Default for LongWork {
    fn default() -> LongWork {
        LongWork { semaphore: Arc::new(Semaphore::new(LONG_WORK_MAX)) }
    }
}

impl LongWork {
    /// Waits for its turn and for the result; `None` if the work panicked or the node is stopping.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let permit = Arc::clone(&self.semaphore).acquire_owned().await.ok()?;
        let running = crate::runtime::runtimes::run_blocking(move || {
            let done = work();
            // Dropped here, so that the permit is held even if the request was cancelled.
            drop(permit);
            done
        });
        running.await.ok()
    }
}

/// Maximum connections of one account: 55 % of the files that the process may open. All accounts
/// together then leave a sixth to the logs and to other nodes.
pub(crate) fn connections_max() -> usize {
    let half = OpenFiles::of_process().limit();
    half + half / 10
}

/// The same bytes, which keep `grant` until their last slice is dropped.
pub(crate) fn with_grant(bytes: Bytes, grant: impl Send + 'static) -> Bytes {
    Bytes::from_owner(Granted { bytes, _grant: grant })
}

struct Granted<T> {
    bytes: Bytes,
    _grant: T,
}

impl<T> AsRef<[u8]> for Granted<T> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
