//! A handle to a store, which runs on its own thread behind a queue, or inline where everything
//! must be deterministic. It orders writes, batches flushes and determines when the directory may
//! be reopened.
//!
//! Writes run in the order they were submitted. Queued writes share one flush, and one update of
//! the recorded progress. After any failure nothing more is written: every later call returns
//! [`Error::Closed`], and the store has to be opened again. sled's own errors last that long too.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::thread;

use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use super::super::error::panic_message;
use super::super::options::{StoreLocation, Threading};
use super::super::progress::{ProgressFile, ProgressPath, StoreProgress};
use super::sled::{Durability, SledStore};
use super::{Error, MetadataStore, StoreWrite};

/// Maximum number of writes that share one flush.
const GROUP_MAX: usize = 256;

/// Called when a write is durable, or has failed.
pub(crate) type Done = Box<dyn FnOnce(Result<(), Error>) + Send>;

type Task = Box<dyn FnOnce(&mut dyn MetadataStore, &StoreFailure) + Send>;

enum Command {
    /// Write, flush, record the progress, then call `done`.
    Write { writes: Vec<StoreWrite>, progress: Option<StoreProgress>, done: Done },
    /// Anything else.
    Run(Task),
}

/// A cheap handle; the store closes when the last one is dropped, and at once on [`Abort`].
#[derive(Clone)]
pub(crate) struct StoreHandle {
    access: Arc<Access>,
    abort: Abort,
}

enum Access {
    Thread(mpsc::Sender<Command>),
    InPlace(Mutex<InPlace>),
}

/// An open store.
pub(crate) struct OpenStore {
    pub(crate) handle: StoreHandle,
    /// Reports when it is closed.
    pub(crate) guard: StoreGuard,
    /// Closes the store as a crash would.
    pub(crate) abort: Abort,
    /// Its first failure, once there is one.
    pub(crate) failure: watch::Receiver<Option<Error>>,
    /// The progress recorded before it was opened.
    pub(crate) last_progress: StoreProgress,
}

/// A store together with its recorded progress.
struct TrackedStore {
    store: Box<dyn MetadataStore>,
    progress: Option<ProgressFile>,
    /// To be recorded after the next flush.
    pending_progress: Option<StoreProgress>,
}

impl TrackedStore {
    fn new(
        store: Box<dyn MetadataStore>,
        progress: Option<&ProgressPath>,
    ) -> Result<TrackedStore, Error> {
        let progress = progress.map(ProgressFile::open).transpose()?;
        Ok(TrackedStore { store, progress, pending_progress: None })
    }

    fn last_progress(&self) -> StoreProgress {
        self.progress.as_ref().map(ProgressFile::latest).unwrap_or_default()
    }

    fn write(
        &mut self,
        writes: Vec<StoreWrite>,
        progress: Option<StoreProgress>,
    ) -> Result<(), Error> {
        if let (Some(file), Some(progress)) = (&mut self.progress, progress) {
            // Only a truncation lowers it: entries about to be removed must not stay on record.
            file.lower(progress.last)?;
            self.pending_progress = Some(progress);
        }
        self.store.write(writes)
    }

    fn flush(&mut self) -> Result<(), Error> {
        self.store.flush()?;
        match (&mut self.progress, self.pending_progress.take()) {
            (Some(file), Some(progress)) => file.write(progress),
            (None | Some(_), None | Some(_)) => Ok(()),
        }
    }
}

struct InPlace {
    // Fields drop in this order: the guard reports only after the store is closed.
    store: TrackedStore,
    failure: StoreFailure,
    _closed: CloseSignal,
}

/// The first failure; nothing is written after it.
#[derive(Default)]
pub(crate) struct StoreFailure(watch::Sender<Option<Error>>);

impl StoreFailure {
    fn check(&self) -> Result<(), Error> {
        match &*self.0.borrow() {
            Some(error) => Err(Error::Closed { reason: error.to_string() }),
            None => Ok(()),
        }
    }

    fn remember_error<T>(&self, result: Result<T, Error>) -> Result<T, Error> {
        result.inspect_err(|error| self.remember(error))
    }

    fn remember(&self, error: &Error) {
        if self.0.borrow().is_none() {
            self.0.send_replace(Some(error.clone()));
        }
    }
}

/// Makes a store drop its queue and close, as a crash would.
#[derive(Clone, Debug, Default)]
pub(crate) struct Abort(Arc<AtomicBool>);

impl Abort {
    /// From now on nothing is executed.
    pub(crate) fn set(&self) {
        self.0.store(true, Ordering::SeqCst);
    }

    fn check(&self) -> Result<(), Error> {
        if self.0.load(Ordering::SeqCst) {
            Err(Error::Closed { reason: String::from("the node crashed") })
        } else {
            Ok(())
        }
    }
}

/// Reports when a store is closed, so that its directory may be opened again.
#[derive(Clone, Debug)]
pub struct StoreGuard {
    closed: watch::Receiver<bool>,
}

impl StoreGuard {
    /// Returns when the store is closed: its thread has ended and its lock is released. Works on
    /// any runtime, even after the one that consensus ran on was shut down.
    pub async fn closed(mut self) {
        // An error means that the sender was dropped, which happens only after closing.
        let _ = self.closed.wait_for(|closed| *closed).await;
    }

    /// Whether the store is closed.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        *self.closed.borrow() || self.closed.has_changed().is_err()
    }
}

struct CloseSignal(watch::Sender<bool>);

impl Drop for CloseSignal {
    fn drop(&mut self) {
        self.0.send_replace(true);
    }
}

impl StoreHandle {
    /// Opens the store, on its own thread if it is on disk. `progress` is the file to record its
    /// progress in.
    pub(crate) async fn open(
        store: &StoreLocation,
        progress: Option<&ProgressPath>,
    ) -> Result<OpenStore, Error> {
        let abort = Abort::default();
        let (closed, receiver) = watch::channel(false);
        let closed = CloseSignal(closed);
        let failure = StoreFailure::default();
        let first_failure = failure.0.subscribe();

        let (access, last_progress) = match store {
            StoreLocation::Memory(memory) => {
                let store = TrackedStore::new(Box::new(memory.open()?), progress)?;
                let last_progress = store.last_progress();
                let in_place = InPlace { store, failure, _closed: closed };
                (Access::InPlace(Mutex::new(in_place)), last_progress)
            }
            StoreLocation::Sled { dir, sync } => {
                let (commands, queue) = mpsc::channel();
                let (opened, is_open) = oneshot::channel();
                let dir = dir.clone();
                let durability =
                    if *sync { Durability::PowerFailure } else { Durability::ProcessCrash };
                let thread_abort = abort.clone();
                let progress = progress.cloned();
                let spawned =
                    thread::Builder::new().name(String::from("raft-store")).spawn(move || {
                        let store = SledStore::open(&dir, durability).and_then(|store| {
                            TrackedStore::new(Box::new(store), progress.as_ref())
                        });
                        match store {
                            Ok(store) => {
                                let _ = opened.send(Ok(store.last_progress()));
                                serve_until_closed(store, &queue, &thread_abort, &failure);
                                SledStore::wait_until_unlocked(&dir);
                                drop(closed);
                            }
                            Err(error) => {
                                drop(closed);
                                let _ = opened.send(Err(error));
                            }
                        }
                    });
                spawned.map_err(|error| thread_lost(&error.to_string()))?;
                let last_progress =
                    is_open.await.map_err(|_| thread_lost("it ended while opening"))??;
                (Access::Thread(commands), last_progress)
            }
        };

        let handle = StoreHandle { access: Arc::new(access), abort: abort.clone() };
        let guard = StoreGuard { closed: receiver };
        Ok(OpenStore { handle, guard, abort, failure: first_failure, last_progress })
    }

    /// Submits writes and calls `done` when they are durable. Does not wait for a store with its
    /// own thread. `progress` is how far the store has progressed with these writes.
    pub(crate) fn write(
        &self,
        writes: Vec<StoreWrite>,
        progress: Option<StoreProgress>,
        done: Done,
    ) {
        match &*self.access {
            Access::Thread(commands) => {
                if let Err(mpsc::SendError(command)) =
                    commands.send(Command::Write { writes, progress, done })
                {
                    refuse(command, &thread_lost("it has ended"));
                }
            }
            Access::InPlace(in_place) => {
                let mut in_place = in_place.lock();
                let InPlace { store, failure, .. } = &mut *in_place;
                let result = self.abort.check().and_then(|()| {
                    failure.check()?;
                    failure
                        .remember_error(store.write(writes, progress).and_then(|()| store.flush()))
                });
                drop(in_place);
                done(result);
            }
        }
    }

    /// Submits writes and returns when they are durable.
    pub(crate) async fn write_durably(
        &self,
        writes: Vec<StoreWrite>,
        progress: Option<StoreProgress>,
    ) -> Result<(), Error> {
        let (sender, receiver) = oneshot::channel();
        self.write(writes, progress, Box::new(|result| drop(sender.send(result))));
        receiver.await.unwrap_or_else(|_| Err(thread_lost("it has ended")))
    }

    /// Submits writes that become durable some time later. [`OpenStore::failure`] has their error.
    pub(crate) fn write_lazily(&self, writes: Vec<StoreWrite>) {
        self.run(Box::new(|store, failure| {
            if failure.check().is_ok() {
                let _ = failure.remember_error(store.write(writes));
            }
        }));
    }

    /// Runs `act` on the store, after everything submitted before, and returns its result. For
    /// reads, and for changes that must happen together.
    pub(crate) async fn call<T: Send + 'static>(
        &self,
        act: impl FnOnce(&mut dyn MetadataStore) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let (sender, receiver) = oneshot::channel();
        self.run(Box::new(move |store, failure| {
            let result = failure.check().and_then(|()| failure.remember_error(act(store)));
            let _ = sender.send(result);
        }));
        receiver.await.unwrap_or_else(|_| Err(thread_lost("it has ended")))
    }

    /// Where slow work runs: on the caller's thread if the store's own calls do.
    pub(crate) fn threading(&self) -> Threading {
        if matches!(&*self.access, Access::InPlace(_)) {
            Threading::InPlace
        } else {
            Threading::BlockingPool
        }
    }

    fn run(&self, task: Task) {
        match &*self.access {
            // If the thread has ended, the task's sender is dropped, which its caller notices.
            Access::Thread(commands) => drop(commands.send(Command::Run(task))),
            Access::InPlace(in_place) => {
                if self.abort.check().is_ok() {
                    let mut in_place = in_place.lock();
                    let InPlace { store, failure, .. } = &mut *in_place;
                    task(store.store.as_mut(), failure);
                }
            }
        }
    }
}

fn thread_lost(reason: &str) -> Error {
    Error::Closed { reason: format!("the store's thread: {reason}") }
}

fn refuse(command: Command, error: &Error) {
    match command {
        Command::Write { writes: _, progress: _, done } => done(Err(error.clone())),
        Command::Run(_) => {}
    }
}

/// The store's thread. Its panic is a failure of the store: the writes in flight never complete.
fn serve_until_closed(
    store: TrackedStore,
    queue: &mpsc::Receiver<Command>,
    abort: &Abort,
    failure: &StoreFailure,
) {
    if let Err(panic) = catch_unwind(AssertUnwindSafe(|| serve(store, queue, abort, failure))) {
        failure.remember(&thread_lost(panic_message(panic.as_ref())));
    }
}

/// Runs what is queued, flushes once, then completes all writes.
fn serve(
    mut store: TrackedStore,
    queue: &mpsc::Receiver<Command>,
    abort: &Abort,
    failure: &StoreFailure,
) {
    while let Ok(first) = queue.recv() {
        let mut unflushed: Vec<Done> = Vec::new();
        let mut next = Some(first);
        while let Some(command) = next.take() {
            if let Err(error) = abort.check() {
                refuse(command, &error);
                for done in unflushed.drain(..) {
                    done(Err(error.clone()));
                }
                return;
            }
            match command {
                Command::Write { writes, progress, done } => {
                    let written = failure
                        .check()
                        .and_then(|()| failure.remember_error(store.write(writes, progress)));
                    match written {
                        Ok(()) => unflushed.push(done),
                        Err(error) => done(Err(error)),
                    }
                }
                Command::Run(task) => task(store.store.as_mut(), failure),
            }
            if unflushed.len() < GROUP_MAX {
                next = queue.try_recv().ok();
            }
        }
        if !unflushed.is_empty() {
            let flushed = failure.check().and_then(|()| failure.remember_error(store.flush()));
            for done in unflushed.drain(..) {
                done(flushed.clone());
            }
        }
    }
}
