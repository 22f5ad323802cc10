//! Runs the writers of a directory, each on its own thread or all on the caller's, and ends them
//! together. A close, a crash or a panic ends every writer. The last one to end stops the logs of
//! all, and releases the directory.

use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{JoinHandle, ThreadId};

use parking_lot::Mutex;

use super::{Driver, LogDirOptions, OnFailed};
use crate::command::{CommandGroup, CommandQueue};
use crate::disk::Disk;
use crate::error::{Error, FileOperation};
use crate::writer::lifecycle::stop_cleanly;
use crate::writer::{CloseRequest, LogWriter};

/// The running writers of a directory.
pub(super) struct Writers {
    runner: Arc<Runner>,
    /// With [`Driver::Inline`]: each writer, until it ends.
    pub(super) inline: Mutex<Vec<Option<LogWriter>>>,
    /// With [`Driver::Thread`]: each writer's thread, until it is joined.
    threads: Vec<(ThreadId, Mutex<Option<JoinHandle<()>>>)>,
}

/// The state that the threads share.
struct Runner {
    path: PathBuf,
    /// By writer.
    queues: Vec<Arc<CommandQueue>>,
    /// The writers that wait for the others to end, each with the close that has ended it.
    ended: Mutex<Vec<(LogWriter, Option<CloseRequest>)>>,
    on_failed: Option<OnFailed>,
}

impl Writers {
    /// Starts the writers, each with the queue at its position.
    pub(super) fn start(
        writers: Vec<LogWriter>,
        queues: Vec<Arc<CommandQueue>>,
        disk: &Disk,
        path: &Path,
        options: &LogDirOptions,
    ) -> Result<Writers, Error> {
        let ended = Mutex::default();
        let on_failed = options.on_failed.clone();
        let runner = Arc::new(Runner { path: path.to_owned(), queues, ended, on_failed });
        let mut started = Writers { runner, inline: Mutex::default(), threads: Vec::new() };
        if options.driver == Driver::Inline {
            started.inline = Mutex::new(writers.into_iter().map(Some).collect());
            return Ok(started);
        }
        let name = path.file_name().map_or("logs".into(), |name| name.to_string_lossy());
        for (index, writer) in writers.into_iter().enumerate() {
            let runner = Arc::clone(&started.runner);
            let builder = std::thread::Builder::new().name(format!("log-{name}-{index}"));
            match builder.spawn(move || runner.run_thread(index, writer)) {
                Ok(thread) => {
                    started.threads.push((thread.thread().id(), Mutex::new(Some(thread))));
                }
                Err(error) => {
                    started.crash(disk);
                    return Err(Error::io(FileOperation::StartWriter, path, &error));
                }
            }
        }
        Ok(started)
    }

    /// The queue of each writer.
    pub(super) fn queues(&self) -> &[Arc<CommandQueue>] {
        &self.runner.queues
    }

    /// Lets the inline writers take turns until all queues are empty. Returns whether there was
    /// any command.
    pub(super) fn run_pending(&self) -> bool {
        let Some(mut writers) = self.inline.try_lock() else { return false };
        let mut any = false;
        while self.runner.run_round(&mut writers) {
            any = true;
        }
        any
    }

    /// Ends the writers after the commands that they are running.
    pub(super) fn crash(&self, disk: &Disk) {
        self.runner.drop_commands();
        disk.skip_delays();
        // Inline writers see their closed queues now, or when the reply that called this returns.
        self.run_pending();
        // The same holds for threads, which must not wait for each other.
        if self.threads.iter().any(|(id, _)| *id == std::thread::current().id()) {
            return;
        }
        for (_, thread) in &self.threads {
            let mut thread = thread.lock();
            if thread.take().is_some_and(|thread| thread.join().is_err()) {
                tracing::error!(path = %self.runner.path.display(), "a log writer had panicked");
            }
        }
    }
}

impl Runner {
    fn run_thread(&self, index: usize, mut writer: LogWriter) {
        let close = loop {
            let Some(group) = self.queues[index].take_next() else { break None };
            if let ControlFlow::Break(close) = self.run_group(&mut writer, group) {
                break close;
            }
        };
        self.end(writer, close);
    }

    /// Runs one group of each inline writer. Returns whether there was any.
    fn run_round(&self, writers: &mut [Option<LogWriter>]) -> bool {
        let mut any = false;
        for (slot, queue) in writers.iter_mut().zip(&self.queues) {
            let Some(writer) = slot.as_mut() else { continue };
            let group = queue.take_ready();
            let flow = if queue.is_closed() {
                ControlFlow::Break(None)
            } else if group.commands.is_empty() {
                ControlFlow::Continue(())
            } else {
                any = true;
                self.run_group(writer, group)
            };
            if let ControlFlow::Break(close) = flow
                && let Some(writer) = slot.take()
            {
                self.end(writer, close);
            }
        }
        any
    }

    /// Breaks if the writer must end: with its close, or without one after a panic.
    fn run_group(
        &self,
        writer: &mut LogWriter,
        group: CommandGroup,
    ) -> ControlFlow<Option<CloseRequest>> {
        match self.catch_panic(|| writer.run(group)) {
            Some(None) => ControlFlow::Continue(()),
            Some(Some(close)) => ControlFlow::Break(Some(close)),
            None => ControlFlow::Break(None),
        }
    }

    /// Takes a writer that has run its last command. The call for the last writer drops them all.
    fn end(&self, writer: LogWriter, close: Option<CloseRequest>) {
        let mut ended = self.ended.lock();
        ended.push((writer, close));
        if ended.len() < self.queues.len() {
            return;
        }
        let (mut writers, closes): (Vec<_>, Vec<_>) = ended.drain(..).unzip();
        drop(ended);
        // If any writer has crashed or panicked, the directory ends like a killed process.
        let Some(closes) = closes.into_iter().collect::<Option<Vec<_>>>() else { return };
        let is_clean = closes.iter().all(|close| close.clean);
        let outcome =
            self.catch_panic(|| if is_clean { stop_cleanly(&mut writers) } else { Ok(()) });
        let Some(outcome) = outcome else { return };
        // Before the replies, so that the caller can reopen the directory immediately.
        drop(writers);
        for command in self.queues.iter().flat_map(|queue| queue.close()) {
            command.refuse(Error::DirectoryClosed { path: self.path.clone() });
        }
        for close in closes {
            (close.reply)(outcome.clone());
        }
    }

    /// Closes the queues. Their commands get no reply: callers see their reply port close.
    fn drop_commands(&self) {
        for queue in &self.queues {
            drop(queue.close());
        }
    }

    /// Returns `None` after a panic, which is a bug. What the logs have in memory is then unknown,
    /// so all writers end. The failure is reported first, because dropping a writer may take long:
    /// it waits for a recovery.
    fn catch_panic<T>(&self, run: impl FnOnce() -> T) -> Option<T> {
        let panic = match catch_unwind(AssertUnwindSafe(run)) {
            Ok(result) => return Some(result),
            Err(panic) => panic,
        };
        let text = panic.downcast_ref::<&str>().copied();
        let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
        let why = text.unwrap_or("it panicked without a message");
        self.drop_commands();
        tracing::error!(why, "the log writer has failed");
        if let Some(on_failed) = &self.on_failed {
            on_failed(why);
        }
        None
    }
}
