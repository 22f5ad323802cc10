//! The threads on which one port serves connections until they have authenticated. Anyone can make
//! a node sign a handshake or check a token, so that must not happen on the threads of Raft, of
//! established connections, or of another port's logins.
//!
//! Addresses take turns, so a flood from one address does not hold up logins from other addresses.

use std::cell::Cell;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use net::BoxFuture;
use net::task;
use parking_lot::Mutex;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Notify, Semaphore};
use tokio::task::yield_now;
use tokio_util::task::AbortOnDropHandle;

/// A port gets a thread for every two cores, up to this many.
const THREADS_MAX: usize = 4;

/// Addresses are hashed to this many queues.
const QUEUES: usize = 1 << u8::BITS;

tokio::task_local! {
    /// The kind of the connection's peer. It is `None` until [`leave`] sets it.
    static PEER_KIND: Cell<Option<PeerKind>>;
}

/// The login threads of one port. They are started for its first connection.
#[derive(Debug, Default)]
pub(crate) struct LoginThreads {
    pool: Mutex<Option<ThreadPool>>,
    hasher: RandomState,
}

#[derive(Debug)]
struct ThreadPool {
    runtime: Runtime,
    /// The queues in which addresses take turns. Each has as many permits as there are threads.
    queues: Vec<Arc<Semaphore>>,
}

/// The other end of a connection, as its login shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PeerKind {
    /// Another node of the cluster.
    Node,
    Client,
}

/// A connection that has left the login threads.
pub(crate) struct LoggedIn<F> {
    pub(crate) peer_kind: PeerKind,
    /// The future that serves the rest of the connection.
    pub(crate) rest: F,
}

impl LoginThreads {
    /// Runs a connection until it calls [`leave`]. Returns `None` if it closes before that.
    /// Dropping this future drops the connection.
    pub(crate) async fn run(
        self: Arc<Self>,
        address: IpAddr,
        connection: BoxFuture<'static, ()>,
    ) -> Option<LoggedIn<impl Future<Output = ()> + Send + 'static>> {
        let task = {
            let mut pool = self.pool.lock();
            if pool.is_none() {
                *pool = start()
                    .inspect_err(|error| tracing::warn!(%error, "cannot start a login"))
                    .ok();
            }
            let ThreadPool { runtime, queues } = pool.as_ref()?;
            // The lowest byte of the hash selects the queue.
            let [index, ..] = self.hasher.hash_one(address).to_le_bytes();
            let polled = poll_in_turns(Arc::clone(&queues[usize::from(index)]), connection);
            AbortOnDropHandle::new(task::spawn_on(
                runtime.handle(),
                PEER_KIND.scope(Cell::new(None), polled),
            ))
        };
        let LoggedIn { peer_kind, rest } = task.await.ok()??;
        let rest = async move {
            rest.await;
            // Keep the runtime alive until now: it drives timers created before the login.
            drop(self);
        };
        Some(LoggedIn { peer_kind, rest })
    }
}

impl Drop for LoginThreads {
    fn drop(&mut self) {
        if let Some(pool) = self.pool.get_mut().take() {
            pool.runtime.shutdown_background();
        }
    }
}

/// Moves the calling connection off the login threads, if it is on them.
pub(crate) async fn leave(peer_kind: PeerKind) {
    if PEER_KIND.try_with(|cell| cell.set(Some(peer_kind))).is_ok() {
        yield_now().await;
    }
}

fn start() -> io::Result<ThreadPool> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let threads = (cores / 2).clamp(1, THREADS_MAX);
    let runtime = Builder::new_multi_thread()
        .worker_threads(threads)
        .max_blocking_threads(THREADS_MAX)
        .thread_name("login")
        .enable_all()
        .build()?;
    let queues = (0..QUEUES).map(|_| Arc::new(Semaphore::new(threads))).collect();
    Ok(ThreadPool { runtime, queues })
}

/// Polls a connection until it calls [`leave`] or closes. The connection holds a permit only while
/// it is being polled, so an idle connection does not delay others.
async fn poll_in_turns(
    queue: Arc<Semaphore>,
    mut connection: BoxFuture<'static, ()>,
) -> Option<LoggedIn<BoxFuture<'static, ()>>> {
    let signal = Arc::new(WakeSignal { woken: Notify::new() });
    let waker = Waker::from(Arc::clone(&signal));
    loop {
        let permit = queue.acquire().await;
        // Lets the other connections of this address line up behind the permit.
        yield_now().await;
        let polled = connection.as_mut().poll(&mut Context::from_waker(&waker));
        drop(permit);
        match (polled, PEER_KIND.with(Cell::get)) {
            (Poll::Ready(()), _) => return None,
            (Poll::Pending, Some(peer_kind)) => {
                return Some(LoggedIn { peer_kind, rest: connection });
            }
            (Poll::Pending, None) => signal.woken.notified().await,
        }
    }
}

/// A waker that notifies [`poll_in_turns`], which then queues for a permit again.
struct WakeSignal {
    woken: Notify,
}

impl Wake for WakeSignal {
    fn wake(self: Arc<Self>) {
        self.woken.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn connection_runs_on_login_threads_only_until_it_leaves() {
        let is_on_login_thread = || std::thread::current().name() == Some("login");
        let connection = Box::pin(async move {
            yield_now().await;
            assert!(is_on_login_thread());
            let timer = tokio::time::sleep(std::time::Duration::from_millis(20));
            leave(PeerKind::Client).await;
            assert!(!is_on_login_thread());
            timer.await;
        });
        let threads = Arc::<LoginThreads>::default();
        let logged_in = threads.run([10, 0, 0, 1].into(), connection).await.unwrap();
        logged_in.rest.await;
    }
}
