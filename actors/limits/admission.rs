//! Budgets that admit work. ractor's mailboxes are unbounded, so nothing enters one without a
//! permit from here. Queues nothing itself.

use std::sync::Arc;

use bytes::Bytes;
use net::{Account, Budget, FairSemaphore, Grant, Owner};
use storage::OpenFiles;
use tokio::sync::Semaphore;

/// Maximum requests in progress per connection.
pub(crate) const CONNECTION_REQUESTS_MAX: usize = 16;

/// Maximum bytes of produced records that one account has between socket and log.
pub(crate) const NODE_APPEND_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Maximum bytes of requests in progress for one account, unless the settings set a limit.
pub(crate) const NODE_REQUEST_BYTES_MAX: usize = 256 * 1024 * 1024;

/// The same for requests from other brokers and the controller, which clients must not delay.
pub(crate) const BROKER_REQUEST_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Maximum bytes of records and other large responses that one account has yet to read.
pub(crate) const NODE_RESPONSE_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Maximum bytes that the responses of one mirror's source take while they arrive and are decoded.
const SOURCE_RESPONSE_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Maximum memory for the lists and names in one response of a source: enough for the metadata of
/// some 500,000 partitions.
pub(crate) const SOURCE_PARTS_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Maximum number of threads that work on large requests at a time; each account gets one.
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

/// What the smallest append costs: its messages take memory too.
const APPEND_BYTES_MIN: usize = 1024;

/// Held by an append from its admission to its response.
#[derive(Debug)]
pub struct AppendPermit {
    _grant: Option<Grant>,
}

impl AppendPermit {
    /// For the node's own small writes (coordinators, markers), which their actors limit
    /// themselves.
    pub fn internal() -> AppendPermit {
        AppendPermit { _grant: None }
    }

    /// Waits until the account has room for `bytes` more.
    pub(crate) async fn acquire(account: Account, bytes: usize) -> AppendPermit {
        let mut grant = account.grant();
        grant.grow(bytes.max(APPEND_BYTES_MIN)).await;
        AppendPermit { _grant: Some(grant) }
    }
}

/// Limits what a node's mirrors read from their sources, and their comparisons of logs.
#[derive(Debug)]
pub struct MirrorPermits {
    /// Counts the records that a truncation would remove.
    pub record_counts: LongWork,
    /// Compares forwarded batches with copies that the source has rewritten.
    pub comparisons: LongWork,
    /// Samples of source logs in memory.
    pub source_samples: Arc<SamplePermits>,
    /// The responses of sources.
    pub source_responses: Budget,
}

/// Limits the samples of source logs in memory.
#[derive(Debug)]
pub struct SamplePermits {
    /// For those of any size.
    pub fetches: Semaphore,
    /// For further ones of at most [`net::PEEK_BYTES`].
    pub peeks: Semaphore,
}

impl Default for MirrorPermits {
    fn default() -> MirrorPermits {
        MirrorPermits {
            record_counts: LongWork::new(RECORD_COUNTS_MAX),
            source_samples: Arc::new(SamplePermits {
                fetches: Semaphore::new(SOURCE_SAMPLES_MAX),
                peeks: Semaphore::new(net::IN_FLIGHT_MAX),
            }),
            comparisons: LongWork::default(),
            source_responses: Budget::new(SOURCE_RESPONSE_BYTES_MAX),
        }
    }
}

/// Runs work that would block an async thread for long, such as decompressing a large batch, on
/// blocking threads: only a few at a time, because each may hold a whole batch in memory.
#[derive(Debug)]
pub struct LongWork {
    semaphore: FairSemaphore,
}

impl Default for LongWork {
    fn default() -> LongWork {
        LongWork::new(LONG_WORK_MAX)
    }
}

impl LongWork {
    pub(crate) fn new(threads: usize) -> LongWork {
        LongWork { semaphore: FairSemaphore::new(threads) }
    }

    /// Waits for its turn and for the result; `None` if the work panicked or the node is stopping.
    pub async fn run<T: Send + 'static>(
        &self,
        owner: Owner,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let permit = self.semaphore.acquire(owner).await;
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
