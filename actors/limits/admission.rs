//! Permits that admit work. ractor's mailboxes are unbounded, so nothing enters one without a
//! permit from here. Queues nothing itself.

use std::sync::Arc;

use bytes::Bytes;
use net::{Account, Budget, BudgetOwner, FairSemaphore, Grant};
use tokio::sync::Semaphore;

use super::memory::NodeMemory;
use super::sizes;
use crate::limits::in_flight::{AppendGuard, InFlight};

/// The minimum cost of an append, whose messages take memory too.
pub(crate) const APPEND_BYTES_MIN: usize = 1024;

/// How many comparisons of keys of each kind run at a time.
const KEY_COMPARISONS_MAX: usize = 2;

/// Held by an append from its admission to its response.
#[derive(Debug)]
pub struct AppendPermit {
    _grant: Option<Grant>,
    _in_flight: Option<AppendGuard>,
}

impl AppendPermit {
    /// For the node's own small writes (coordinators, markers), which their actors limit
    /// themselves.
    pub fn internal() -> AppendPermit {
        AppendPermit { _grant: None, _in_flight: None }
    }

    /// Like [`AppendPermit::internal`], for a write that counts as in flight until it has ended,
    /// even if its sender ends first.
    pub(crate) fn counted(in_flight: &InFlight) -> AppendPermit {
        AppendPermit { _grant: None, _in_flight: Some(in_flight.begin()) }
    }

    /// Waits until the account has room for `bytes` more.
    pub(crate) async fn acquire(account: Account, bytes: usize) -> AppendPermit {
        let mut grant = account.grant();
        grant.grow(bytes.max(APPEND_BYTES_MIN)).await;
        AppendPermit { _grant: Some(grant), _in_flight: None }
    }
}

/// Limits what a node's mirrors read from their sources, and their comparisons of logs.
#[derive(Debug)]
pub struct MirrorPermits {
    /// Counts the records that a truncation would remove.
    pub record_counts: LongWork,
    /// Samples of source logs in memory.
    pub source_samples: Arc<SamplePermits>,
    /// Leaders that compare their keys with a source's.
    pub source_key_comparisons: Semaphore,
    /// Followers that compare their keys with a leader's. A slow source must not hold them up.
    pub leader_key_comparisons: Semaphore,
    /// The responses of sources.
    pub source_responses: Budget,
    /// The offsets that the mirrors copy. They share one account, so they get no more together
    /// than one gets alone.
    pub copied_offsets: Account,
}

/// Limits the samples of source logs in memory.
#[derive(Debug)]
pub struct SamplePermits {
    /// For those of any size.
    pub fetches: Semaphore,
    /// For further ones of at most [`net::PEEK_BYTES`].
    pub peeks: Semaphore,
}

impl MirrorPermits {
    pub(crate) fn new(memory: NodeMemory) -> MirrorPermits {
        MirrorPermits {
            record_counts: LongWork::new(sizes::RECORD_COUNTS_MAX),
            source_samples: Arc::new(SamplePermits {
                fetches: Semaphore::new(memory.size(sizes::SOURCE_SAMPLES)),
                peeks: Semaphore::new(memory.size(sizes::SOURCE_PEEKS)),
            }),
            source_key_comparisons: Semaphore::new(KEY_COMPARISONS_MAX),
            leader_key_comparisons: Semaphore::new(KEY_COMPARISONS_MAX),
            source_responses: Budget::new(memory.size(sizes::SOURCE_RESPONSE_BYTES)),
            copied_offsets: Budget::new(sizes::copied_offsets_bytes(memory))
                .account(BudgetOwner::Process),
        }
    }
}

/// Runs work that would block an async thread for long, such as decompressing a large batch, on
/// blocking threads: only a few at a time, because each may hold a whole batch in memory.
#[derive(Debug)]
pub struct LongWork {
    semaphore: FairSemaphore,
}

impl LongWork {
    pub(crate) fn new(threads: usize) -> LongWork {
        LongWork { semaphore: FairSemaphore::new(threads) }
    }

    /// Whether work would begin without waiting for its turn.
    pub(crate) fn has_free_thread(&self) -> bool {
        self.semaphore.has_free_permit()
    }

    /// Waits for its turn and for the result; `None` if the node is stopping.
    pub async fn run<T: Send + 'static>(
        &self,
        owner: BudgetOwner,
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

/// Wraps `bytes` so that they hold `grant` until their last slice is dropped.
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
