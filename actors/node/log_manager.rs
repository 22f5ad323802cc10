//! Opens the node's log directory, which recovers the logs, and sends it periodic ticks. The logs
//! and their writer threads are in the `storage` crate; if one of those fails, the node stops.

use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use net::task;
use ractor::ActorRef;
use storage::disk::Disk;
use storage::log_dir::{OnFailed, StartSyncTimer};
use storage::{CleanupConfig, Driver, LogDir, LogDirOptions, OpenFiles};
use tokio::sync::Notify;

use crate::host::Host;
use crate::limits::sizes;
use crate::runtime::clock::millis;
use crate::runtime::crash_point::panic_point;
use crate::runtime::runtimes::run_blocking;
use crate::runtime::tasks::Tasks;
use crate::supervision::supervisor::ActorResult;
use crate::supervision::worker::{Worker, WorkerActor};

/// Longest interval between two ticks of the directory, which writes its checkpoints then.
const TICK_MAX: Duration = Duration::from_secs(5);
/// The shortest one, however often retention and compaction are to be checked.
const TICK_MIN: Duration = Duration::from_millis(10);

/// How often the free space of the disk is measured, apart from what appends cause.
const SPACE_INTERVAL: Duration = Duration::from_secs(1);

/// Messages to the owner.
#[derive(Debug)]
pub enum LogManagerMsg {
    /// Time for checkpoints.
    Tick,
    /// Time to measure the disk's free space.
    MeasureSpace,
}

/// The actor's start arguments.
#[derive(Clone)]
pub struct LogManagerArgs {
    pub host: Arc<Host>,
    /// The directory of the logs.
    pub path: PathBuf,
    /// The disk they are on.
    pub disk: Disk,
    /// How the writers run: on threads, or inline in a simulation.
    pub driver: Driver,
    /// How many writers share the logs.
    pub writers: usize,
    /// Ends the node when a writer fails.
    pub on_failed: OnFailed,
}

/// The actor; everything mutable is in [`LogManagerState`].
pub type LogManager = WorkerActor<LogManagerState>;

/// The state of one incarnation.
pub struct LogManagerState {
    host: Arc<Host>,
    log_dir: Arc<LogDir>,
}

impl Worker for LogManagerState {
    type Msg = LogManagerMsg;
    type Args = LogManagerArgs;

    async fn start(
        _: ActorRef<Self::Msg>,
        tasks: Tasks<Self::Msg>,
        args: Self::Args,
    ) -> ActorResult<Self> {
        let LogManagerArgs { host, path, disk, driver, writers, on_failed } = args;
        // A killed owner leaves the directory open, and its successor takes it over.
        let log_dir = match host.log_dir() {
            Ok(open) => open,
            Err(_not_open) => {
                let mut options = LogDirOptions {
                    driver,
                    writers,
                    config: host.settings().log_config(""),
                    on_failed: Some(Arc::clone(&on_failed)),
                    start_sync_timer: Some(sync_timer(
                        Arc::downgrade(&host),
                        Arc::clone(&on_failed),
                    )),
                    ..LogDirOptions::default()
                };
                let disk = disk.with_faults(host.peers.injected().disk(host.node_id()));
                match driver {
                    Driver::Inline => {
                        let queued = Arc::new(Notify::new());
                        let wake = Arc::clone(&queued);
                        options.on_queued = Some(Arc::new(move || wake.notify_one()));
                        let opened = Arc::new(LogDir::open(disk, &path, options)?);
                        drive_inline(&host, Arc::downgrade(&opened), queued, on_failed);
                        opened
                    }
                    Driver::Thread => {
                        options.open_files = OpenFiles::of_process();
                        let opening = run_blocking(move || LogDir::open(disk, &path, options));
                        Arc::new(opening.await??)
                    }
                }
            }
        };
        host.set_log_dir(Some(Arc::clone(&log_dir)));
        let cleaner = &host.config.cleaner;
        let tick = cleaner
            .backoff
            .min(cleaner.retention_check_interval)
            .min(cleaner.producer_check_interval);
        tasks.send_interval(tick.clamp(TICK_MIN, TICK_MAX), || LogManagerMsg::Tick);
        tasks.send_interval(SPACE_INTERVAL, || LogManagerMsg::MeasureSpace);
        Ok(LogManagerState { host, log_dir })
    }

    async fn handle(&mut self, message: Self::Msg) -> ActorResult {
        match message {
            LogManagerMsg::Tick => self.on_tick(),
            LogManagerMsg::MeasureSpace => self.log_dir.measure_space(),
        }
        Ok(())
    }
}

/// Runs inline writers in one task, which replaces their threads in a simulation.
fn drive_inline(host: &Host, log_dir: Weak<LogDir>, queued: Arc<Notify>, on_failed: OnFailed) {
    let stopped = host.stopped.clone();
    let writing = async move {
        loop {
            tokio::select! {
                biased;
                () = stopped.cancelled() => return,
                () = queued.notified() => {}
            }
            match log_dir.upgrade() {
                Some(log_dir) => log_dir.run_pending(),
                None => return,
            };
        }
    };
    task::spawn_watched(&host.runtimes.data, writing, move |why| on_failed(why));
}

/// Runs the timers of `flush.ms` as tasks, which outlive this actor as the directory does. Their
/// panic counts as a failure of the writer.
fn sync_timer(host: Weak<Host>, on_failed: OnFailed) -> StartSyncTimer {
    Arc::new(move |delay| {
        let Some(node) = host.upgrade() else { return };
        let host = Arc::clone(&node);
        let timer = async move {
            let expired = host.stopped.run_until_cancelled(tokio::time::sleep(delay)).await;
            if let (Some(()), Ok(log_dir)) = (expired, host.log_dir()) {
                log_dir.sync_due(delay);
            }
        };
        let on_failed = Arc::clone(&on_failed);
        task::spawn_watched(&node.runtimes.data, timer, move |why| on_failed(why));
    })
}

pub(crate) fn cleanup(host: &Host) -> CleanupConfig {
    let config = &host.config.cleaner;
    CleanupConfig {
        retention_check_ms: millis(config.retention_check_interval),
        producer_check_ms: millis(config.producer_check_interval),
        compacts: config.enable,
        compaction_check_ms: millis(config.backoff),
        threads: config.threads,
        key_bytes: host.memory.size(sizes::cleaner_key_bytes(&host.config)),
        key_load_factor: config.io_buffer_load_factor,
        io_buffer_bytes: host.memory.size(sizes::cleaner_io_bytes(&host.config)),
        bytes_per_second: config.io_max_bytes_per_second,
    }
}

impl LogManagerState {
    fn on_tick(&self) {
        let now = self.host.clock.wall_time();
        let node = self.host.node_id();
        self.log_dir.tick(
            now,
            cleanup(&self.host),
            Box::new(move |result| {
                // On a writer's thread.
                panic_point("log-writer", node);
                if let Err(error) = result {
                    tracing::warn!(%error, "the log directory's checkpoints were not written");
                }
            }),
        );
    }
}
