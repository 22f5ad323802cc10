//! Measures the stalls of this process.
//!
//! Each watched runtime checks in regularly, and says when it will do so again. Running time stops
//! at the earliest of those deadlines until that runtime is back. So it has stopped during a stall
//! already, and it does not matter which thread wakes first afterwards.
//!
//! All nodes of a process share the clock: in `dev`, a node's peer is a thread that starves too.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use config::Timing;
use parking_lot::Mutex;

/// How often the control runtime checks in: with Raft's heartbeats in `dev`, so that an idle
/// thread wakes no more often.
const CONTROL_PERIOD: Duration = Duration::from_millis(100);

/// How often the data runtime checks in.
const DATA_PERIOD: Duration = Duration::from_millis(400);

/// How late the control runtime may be in `dev`, where an election needs answers within 76 ms.
const DEV_CONTROL_TOLERANCE: Duration = Duration::from_millis(10);

/// How late the data runtime may be in `dev`, where sessions and the ISR have one second.
const DEV_DATA_TOLERANCE: Duration = Duration::from_millis(200);

/// A stall of this length is logged.
const LONG_STALL: Duration = Duration::from_secs(1);

/// For this long after a stall, runtimes check in more often. A stall is seen only from a missed
/// deadline on, and a starved process has many short ones.
const ALERT_TIME: Duration = Duration::from_secs(2);

/// How many times more often they check in then.
const ALERT_FACTOR: u32 = 20;

/// The clock stands for this long after the stall that starts an alert is found. Up to a whole
/// period of that stall has passed as running time, and a heartbeat may have been held up in it.
const REPAYMENT: Duration = CONTROL_PERIOD;

/// A runtime that stays away while another checks in this often is stuck, and not short of CPU.
/// The clock goes on without it, or no failure would be noticed any more.
const CHECK_INS_UNTIL_STUCK: u32 = 200;

/// Takes the place of the limit while that is lowered. No deadline is this early.
const LOWERING: u64 = 0;

static CLOCK: LazyLock<RunningClock> = LazyLock::new(RunningClock::new);

/// The present on both clocks.
#[derive(Debug, Clone, Copy)]
pub struct Reading {
    /// The real time, less all stalls so far. It never goes back.
    pub running: Instant,
    /// The machine's monotonic time.
    pub real: Instant,
}

/// Reads the clock of this process. It takes no lock, unless it coincides with a check-in.
pub fn read() -> Reading {
    CLOCK.read(Instant::now)
}

/// The detectors for the two runtimes of a node.
#[derive(Debug, Clone, Copy)]
pub struct StallDetectors {
    /// For the runtime of Raft and the controller.
    pub control: StallDetector,
    /// For the runtime that serves clients.
    pub data: StallDetector,
}

impl StallDetectors {
    /// For a node of a development cluster, whose timeouts are so short that a brief wait for a
    /// core matters. Stalls are usual on a machine that runs tests, so they cause no warning.
    pub fn dev() -> StallDetectors {
        StallDetectors {
            control: StallDetector::new(CONTROL_PERIOD, DEV_CONTROL_TOLERANCE, false),
            data: StallDetector::new(DATA_PERIOD, DEV_DATA_TOLERANCE, false),
        }
    }

    /// For a server. A stall of the process shows on the control runtime, before it can cause an
    /// election. Clients can keep the data runtime late all day, and that must not delay the
    /// detection of failures, so it may be late by a whole session.
    pub fn server(timing: &Timing) -> StallDetectors {
        StallDetectors {
            control: StallDetector::new(CONTROL_PERIOD, timing.raft_election_min / 4, true),
            data: StallDetector::new(DATA_PERIOD, timing.broker_session, true),
        }
    }
}

/// Watches one runtime for stalls.
#[derive(Debug, Clone, Copy)]
pub struct StallDetector {
    id: u64,
    period: Duration,
    tolerance: Duration,
    /// Whether a long stall is logged as a warning.
    warns: bool,
}

impl StallDetector {
    /// A detector that checks in once per `period`. Being late by `tolerance` is not a stall yet.
    fn new(period: Duration, tolerance: Duration, warns: bool) -> StallDetector {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        StallDetector { id: NEXT_ID.fetch_add(1, Ordering::Relaxed), period, tolerance, warns }
    }

    /// Watches the runtime that polls it, until it is dropped. `align` may shorten a period, so
    /// that it ends together with other timers.
    pub async fn run(self, align: fn(Duration) -> Duration) {
        let _watched = ExcuseOnDrop(self);
        loop {
            let pause = CLOCK.check_in(self, Instant::now, align);
            if let Some(stall) = CLOCK.take_long_stall(Instant::now) {
                self.log(stall);
            }

            tokio::time::sleep(pause).await;
        }
    }

    fn log(self, stall: Duration) {
        let message = format!(
            "the process stalled for {stall:.1?}, which does not count as its peers' silence; if \
             this recurs, check whether it is short of CPU or memory, or its machine is paused"
        );

        if self.warns {
            tracing::warn!("{message}");
        } else {
            tracing::info!("{message}");
        }
    }

    /// Stops waiting for the runtime until it checks in again, because it is held on purpose.
    pub fn excuse(self) {
        CLOCK.excuse(self, Instant::now);
    }
}

struct ExcuseOnDrop(StallDetector);

impl Drop for ExcuseOnDrop {
    fn drop(&mut self) {
        self.0.excuse();
    }
}

/// The clock. Its methods take the real time from a function, to read it at the right moment.
struct RunningClock {
    origin: Instant,
    /// The earliest deadline of a runtime, in nanoseconds of running time since `origin`.
    limit: AtomicU64,
    /// The nanoseconds of all stalls up to the last check-in.
    stalled: AtomicU64,
    /// Held while the two numbers change.
    watched: Mutex<Watched>,
}

#[derive(Default)]
struct Watched {
    runtimes: BTreeMap<u64, CheckIn>,
    /// `None` once a runtime has gone back to its full period.
    alert_until: Option<Instant>,
    /// The limit is not raised before this real time.
    repays_until: Option<Instant>,
    /// The nanoseconds of the stalls that [`RunningClock::take_long_stall`] has seen end.
    ended: u64,
}

impl Watched {
    fn earliest_deadline(&self) -> Option<Instant> {
        self.runtimes.values().map(|runtime| runtime.deadline).min()
    }
}

/// The last check-in of a runtime, in running time.
struct CheckIn {
    time: Instant,
    deadline: Instant,
    /// How many check-ins in a row have found the clock at `time` already.
    repeats: u32,
}

impl RunningClock {
    fn new() -> RunningClock {
        RunningClock {
            origin: Instant::now(),
            limit: AtomicU64::new(u64::MAX),
            stalled: AtomicU64::new(0),
            watched: Mutex::default(),
        }
    }

    fn read(&self, real_time: impl Fn() -> Instant) -> Reading {
        let limit = self.limit.load(Ordering::SeqCst);
        let now = self.read_up_to(limit, &real_time);
        if limit != LOWERING && limit == self.limit.load(Ordering::SeqCst) {
            return now;
        }

        // The reading may lie beyond a lower limit. The holder of the lock never gets here.
        let _watched = self.watched.lock();
        self.read_up_to(self.limit.load(Ordering::Acquire), real_time)
    }

    fn read_up_to(&self, limit: u64, real_time: impl Fn() -> Instant) -> Reading {
        // In this order, a later limit comes with the stall that preceded it, and no stall that
        // is subtracted lies after the real time.
        let stalled = self.stalled.load(Ordering::Acquire);
        let real = real_time();

        let running = nanos(real - self.origin).saturating_sub(stalled).min(limit);
        Reading { running: self.origin + Duration::from_nanos(running), real }
    }

    /// Records that a runtime runs, and returns the pause until its next check-in.
    fn check_in(
        &self,
        detector: StallDetector,
        real_time: impl Fn() -> Instant,
        align: fn(Duration) -> Duration,
    ) -> Duration {
        let mut watched = self.watched.lock();
        let now = self.add_stall(&mut watched, &real_time);

        watched.alert_until.take_if(|end| *end <= now.real);
        let is_alert = watched.alert_until.is_some();
        let pause = align(if is_alert { detector.period / ALERT_FACTOR } else { detector.period });

        let last = watched.runtimes.get(&detector.id).filter(|last| last.time == now.running);
        let repeats = last.map_or(0, |last| last.repeats + 1);
        let deadline = now.running + pause + detector.tolerance;
        watched.runtimes.insert(detector.id, CheckIn { time: now.running, deadline, repeats });

        if repeats >= CHECK_INS_UNTIL_STUCK {
            watched.runtimes.retain(|_, runtime| runtime.deadline > now.running);
        }
        self.publish_limit(&watched, real_time);
        pause
    }

    /// Returns the length of a long stall once, when all runtimes are back.
    fn take_long_stall(&self, real_time: impl Fn() -> Instant) -> Option<Duration> {
        let mut watched = self.watched.lock();
        let running = self.read(real_time).running;
        if watched.earliest_deadline().is_some_and(|deadline| deadline <= running) {
            return None;
        }

        let stalled = self.stalled.load(Ordering::Acquire);
        let stall = Duration::from_nanos(stalled.saturating_sub(watched.ended));
        watched.ended = stalled;
        (stall >= LONG_STALL).then_some(stall)
    }

    fn excuse(&self, detector: StallDetector, real_time: impl Fn() -> Instant) {
        let mut watched = self.watched.lock();
        self.add_stall(&mut watched, &real_time);

        watched.runtimes.remove(&detector.id);
        self.publish_limit(&watched, real_time);
    }

    /// Adds the time for which the clock has stood at its limit, before that limit moves on.
    fn add_stall(&self, watched: &mut Watched, real_time: impl Fn() -> Instant) -> Reading {
        let now = self.read(real_time);
        let stalled = nanos(now.real - now.running);

        if self.stalled.swap(stalled, Ordering::AcqRel) < stalled {
            // Only the first, or the clock of a starved process would never move.
            if watched.alert_until.is_none() {
                watched.repays_until = Some(now.real + REPAYMENT);
            }
            watched.alert_until = Some(now.real + ALERT_TIME);
        }
        now
    }

    fn publish_limit(&self, watched: &Watched, real_time: impl Fn() -> Instant) {
        let Some(deadline) = watched.earliest_deadline() else {
            return self.limit.store(u64::MAX, Ordering::Release);
        };
        let limit = nanos(deadline - self.origin);
        let previous = self.limit.load(Ordering::Acquire);

        if limit < previous {
            // A runtime with a shorter period has joined. Readers may have passed its deadline
            // already, and their clock must not go back, so they wait while the time is read.
            self.limit.store(LOWERING, Ordering::SeqCst);
            let reached = nanos(self.read_up_to(previous, real_time).running - self.origin);
            self.limit.store(limit.max(reached), Ordering::Release);
        } else if watched.repays_until.is_none_or(|end| end <= real_time()) {
            self.limit.store(limit, Ordering::Release);
        }
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests;
