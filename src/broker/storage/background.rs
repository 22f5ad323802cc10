//! Slow work of a writer, done on other threads so that appends do not wait: syncing sealed
//! segments, recovering logs that closed themselves, compaction, writing checkpoints, removing
//! files, the large writes of mirrors, seeds. The writer receives each outcome as a command.

use std::any::Any;
use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak, mpsc};
use std::thread::JoinHandle;

use parking_lot::Mutex;

use crate::checkpoints::SharedCheckpoints;
use crate::command::{CommandQueue, WriterCommand};
use crate::compaction::{CompactionJob, CompactionOutcome};
use crate::error::Error;
use crate::hard_links;
use crate::open_files::Files;
use crate::partition_log::repair::job::{RepairJob, RepairStep};
use crate::partition_log::standby::seed::{SeedJob, SeedOutcome};
use crate::partition_log::{Recovery, RecoveryOutcome};
use crate::pending_write::PendingWrite;
use crate::sealed_segments::{SyncJob, SyncOutcome};
use crate::segment::Segment;
use crate::set_aside::review::Review;
use crate::strays;

/// Work that would take the writer too long.
pub(crate) enum Job {
    /// Write a mirror's batches to the log of this slot.
    Copy(usize, Arc<PendingWrite>),
    /// Make sealed segments durable.
    Sync(SyncJob),
    /// Recover a log that closed itself.
    Recover(Box<Recovery>),
    /// Compact a log.
    Compact(Box<CompactionJob>),
    /// Wait until a compaction has put a segment in the place of others, in the log of this slot.
    AwaitSwap(usize, Arc<Mutex<()>>),
    /// Build the seed of a staging log.
    Seed(Box<SeedJob>),
    /// Replace a shared file with a copy, in the log of this slot.
    Unshare(usize, Arc<Segment>, Arc<Mutex<()>>),
    /// Prepare the next step of a repair.
    Repair(Box<RepairJob>),
    /// Remove the files that a log has set aside and no longer needs.
    ReviewSetAside(Review),
    /// Write the checkpoint files.
    Checkpoint(Arc<SharedCheckpoints>),
    /// Remove a file that no log uses.
    RemoveFile(PathBuf),
    /// Remove a directory that no log uses.
    RemoveDirectory(PathBuf),
    /// Remove a stray log, except for the files that may be the last copy of their records.
    RemoveStray(PathBuf),
}

/// The outcome of a job, for the writer.
pub(crate) enum JobOutcome {
    /// The write to the log of this slot has ended.
    Copied(usize, Arc<PendingWrite>),
    Synced(SyncOutcome),
    Recovered(Box<RecoveryOutcome>),
    Compacted(Box<CompactionOutcome>),
    Seeded(Box<SeedOutcome>),
    RepairPrepared(Box<RepairJob>, Result<RepairStep, Error>),
    /// The successor in this directory was given up.
    Abandoned(PathBuf),
    /// The swap in the log of this slot has ended.
    Swapped(usize),
    /// Another writer's compaction has ended, and this writer is next.
    CleanerFree,
    /// The job panicked. The writer resumes the panic, as if it had run the job itself.
    Panicked(Box<dyn Any + Send>),
}

impl Job {
    /// Runs the job. Returns an outcome if the writer needs one.
    pub(crate) fn run(self, files: &Files) -> Option<JobOutcome> {
        match self {
            Job::Copy(slot, write) => {
                write.run();
                return Some(JobOutcome::Copied(slot, write));
            }
            Job::Sync(job) => return Some(JobOutcome::Synced(job.run(files))),
            Job::Recover(recovery) => {
                return Some(JobOutcome::Recovered(Box::new(recovery.run())));
            }
            Job::Compact(job) => return Some(JobOutcome::Compacted(Box::new(job.run(files)))),
            Job::AwaitSwap(slot, sealed) => {
                drop(sealed.lock());
                return Some(JobOutcome::Swapped(slot));
            }
            Job::Seed(job) => return Some(JobOutcome::Seeded(Box::new(job.run(files)))),
            Job::Unshare(slot, segment, sealed) => {
                let bytes = segment.bytes();
                let copied = hard_links::replace_with_copy(files, &segment, bytes, Some(&sealed));
                if let Err(error) = copied {
                    tracing::debug!(%error, "the writer has to copy a shared segment itself");
                }
                return Some(JobOutcome::Swapped(slot));
            }
            Job::Repair(mut job) => {
                let step = job.prepare_step(files);
                return Some(JobOutcome::RepairPrepared(job, step));
            }
            Job::ReviewSetAside(review) => review.run(files),
            Job::Checkpoint(checkpoints) => {
                // Writers that publish during the first write start no job of their own.
                let written =
                    checkpoints.write(&files.disk).and_then(|()| checkpoints.write(&files.disk));
                if let Err(error) = written {
                    tracing::warn!(%error, "checkpoints not written");
                }
            }
            Job::RemoveFile(path) => warn_if_left(&path, files.disk.remove(&path)),
            Job::RemoveDirectory(path) => warn_if_left(&path, files.disk.remove_dir(&path)),
            Job::RemoveStray(path) => {
                warn_if_left(&path, strays::remove(&files.disk, &path).map(drop));
            }
        }
        None
    }

    fn thread(&self) -> ThreadKind {
        match self {
            Job::Copy(..) => ThreadKind::Copy,
            Job::Sync(_) => ThreadKind::Sync,
            Job::Recover(_) | Job::Unshare(..) | Job::Repair(_) => ThreadKind::Recover,
            Job::Seed(_) => ThreadKind::Seed,
            Job::Compact(job) => ThreadKind::Compact(job.thread),
            Job::AwaitSwap(..) => ThreadKind::AwaitSwap,
            Job::Checkpoint(..) => ThreadKind::Checkpoint,
            Job::RemoveFile(_)
            | Job::RemoveDirectory(_)
            | Job::RemoveStray(_)
            | Job::ReviewSetAside(_) => ThreadKind::Remove,
        }
    }
}

/// Warns if a removal failed; the next start retries it.
fn warn_if_left(path: &std::path::Path, removed: io::Result<()>) {
    match removed {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::warn!(path = %path.display(), %error, "cannot remove a deleted file yet");
        }
        Ok(()) | Err(_) => {}
    }
}

/// Each kind has its own thread: its jobs run in order and never wait for another kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ThreadKind {
    Copy,
    Sync,
    Recover,
    Seed,
    /// By number: several logs may be compacted at a time.
    Compact(usize),
    AwaitSwap,
    Checkpoint,
    Remove,
}

impl ThreadKind {
    /// Prefix of the thread's name.
    fn name(self) -> &'static str {
        match self {
            ThreadKind::Copy => "copy",
            ThreadKind::Sync => "sync",
            ThreadKind::Recover => "recover",
            ThreadKind::Seed => "seed",
            ThreadKind::Compact(_) => "compact",
            ThreadKind::AwaitSwap => "swap",
            ThreadKind::Checkpoint => "checkpoint",
            ThreadKind::Remove => "remove",
        }
    }
}

/// Where jobs run.
pub(crate) enum Background {
    /// On the writer's thread, immediately: for simulations.
    Inline,
    /// On background threads, each started with its first job: most directories never need any.
    Threads(Threads),
}

pub(crate) struct Threads {
    directory: String,
    /// Receives the outcomes.
    queue: Weak<CommandQueue>,
    workers: BTreeMap<ThreadKind, Worker>,
    /// Whether to drop jobs that have not started, and to end long ones.
    is_stopping: Arc<AtomicBool>,
}

struct Worker {
    /// The thread ends when this is dropped.
    jobs: mpsc::Sender<Job>,
    thread: Option<JoinHandle<()>>,
}

/// Threads that sync logs at a clean stop. Each waits for the disk, which handles several syncs
/// together.
const STOPPING_THREADS: usize = 16;

impl Background {
    /// Background threads for each writer of the named directory. Outcomes go to its queue.
    pub(crate) fn threads(directory: &str, queues: &[Arc<CommandQueue>]) -> Vec<Self> {
        let is_stopping = Arc::new(AtomicBool::new(false));
        let threads = queues.iter().map(|queue| Threads {
            directory: directory.to_owned(),
            queue: Arc::downgrade(queue),
            workers: BTreeMap::new(),
            is_stopping: Arc::clone(&is_stopping),
        });
        threads.map(Background::Threads).collect()
    }

    /// Set when the directory closes: long jobs then end early.
    pub(crate) fn is_stopping(&self) -> Arc<AtomicBool> {
        match self {
            Background::Inline => Arc::default(),
            Background::Threads(threads) => Arc::clone(&threads.is_stopping),
        }
    }

    /// Runs the job, or hands it to a thread. Returns the outcome if it ran immediately.
    pub(crate) fn run(&mut self, job: Job, files: &Files) -> Option<JobOutcome> {
        match self {
            Background::Inline => job.run(files),
            Background::Threads(threads) => match threads.send(job, files) {
                Ok(()) => None,
                Err(job) => job.run(files),
            },
        }
    }

    /// The queue that gets the outcomes; none if jobs run in place.
    pub(crate) fn queue(&self) -> Weak<CommandQueue> {
        match self {
            Background::Inline => Weak::new(),
            Background::Threads(threads) => Weak::clone(&threads.queue),
        }
    }

    /// How many threads a clean stop may use.
    pub(crate) fn stopping_threads(&self) -> usize {
        match self {
            Background::Inline => 1,
            Background::Threads(_) => STOPPING_THREADS,
        }
    }
}

/// Runs `work` for every item, on up to `threads` threads including this one. Returns one of the
/// errors.
pub(crate) fn for_each_on_threads<T: Send>(
    items: Vec<T>,
    threads: usize,
    work: impl Fn(T) -> Result<(), Error> + Sync,
) -> Result<(), Error> {
    let helpers = threads.min(items.len()).saturating_sub(1);
    let items = Mutex::new(items.into_iter());
    let run = || {
        let mut outcome = Ok(());
        loop {
            let next = items.lock().next();
            let Some(item) = next else { return outcome };
            outcome = outcome.and(work(item));
        }
    };
    std::thread::scope(|scope| {
        // Where the system refuses more threads, this one does the work alone.
        let started: Vec<_> = (0..helpers)
            .map_while(|_| std::thread::Builder::new().spawn_scoped(scope, run).ok())
            .collect();
        let own = run();
        let others = started
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic)));
        others.fold(own, Result::and)
    })
}

impl Threads {
    /// Hands a job to its thread; returns it if the thread cannot be started.
    fn send(&mut self, job: Job, files: &Files) -> Result<(), Job> {
        let kind = job.thread();
        if !self.workers.contains_key(&kind) {
            match self.start(kind, files) {
                Ok(thread) => drop(self.workers.insert(kind, thread)),
                Err(error) => tracing::warn!(%error, "no background thread: the writer waits"),
            }
        }
        let Some(thread) = self.workers.get(&kind) else { return Err(job) };
        thread.jobs.send(job).map_err(|mpsc::SendError(job)| job)
    }

    fn start(&self, kind: ThreadKind, files: &Files) -> io::Result<Worker> {
        let (sender, jobs) = mpsc::channel::<Job>();
        let queue = Weak::clone(&self.queue);
        let files = files.clone();
        let is_stopping = Arc::clone(&self.is_stopping);
        let run = move || {
            for job in jobs {
                if is_stopping.load(Ordering::Acquire) {
                    return;
                }
                let outcome = catch_unwind(AssertUnwindSafe(|| job.run(&files)))
                    .unwrap_or_else(|panic| Some(JobOutcome::Panicked(panic)));
                if let (Some(outcome), Some(queue)) = (outcome, queue.upgrade()) {
                    // A closed queue no longer needs outcomes.
                    let _ = queue.push(WriterCommand::Done(outcome));
                }
            }
        };
        let name = format!("{}-{}", kind.name(), self.directory);
        let thread = std::thread::Builder::new().name(name).spawn(run)?;
        Ok(Worker { jobs: sender, thread: Some(thread) })
    }
}

/// Waits for threads that change files, so that the directory can be reopened safely. Syncs change
/// nothing and may take long, so it does not wait for them.
impl Drop for Threads {
    fn drop(&mut self) {
        self.is_stopping.store(true, Ordering::Release);
        for (kind, Worker { jobs, thread }) in std::mem::take(&mut self.workers) {
            drop(jobs);
            if kind != ThreadKind::Sync
                && let Some(thread) = thread
            {
                // The writer has already reported any panic.
                let _ = thread.join();
            }
        }
    }
}

#[cfg(test)]
impl Background {
    /// Hands every job to the test instead of running it.
    pub(crate) fn held_back() -> (Self, mpsc::Receiver<Job>) {
        let (sender, jobs) = mpsc::channel();
        use ThreadKind::{AwaitSwap, Checkpoint, Compact, Copy, Recover, Remove, Seed, Sync};
        let kinds = [Copy, Sync, Recover, Seed, Compact(0), AwaitSwap, Checkpoint, Remove];
        let threads = Threads {
            directory: String::new(),
            queue: Weak::new(),
            workers: kinds
                .map(|kind| (kind, Worker { jobs: sender.clone(), thread: None }))
                .into(),
            is_stopping: Arc::default(),
        };
        (Background::Threads(threads), jobs)
    }
}
