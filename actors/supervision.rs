//! Supervision. This file is the policy: what happens when a child ends, and how often it is
//! restarted. It keeps no timer and starts nothing. `children` carries it out for each
//! `supervisor`, `tree` lists a node's actors for chaos commands, and `registry` for callers.
//!
//! Each supervisor chooses its children's `RestartPolicy`.
//!
//! An offline partition is restarted every 30 s: the disk may have space again. The log writer is
//! a thread, not a child; when it fails, its node ends at once.
//!
//! Clusters and nodes are not restarted: the process ends with a cluster, and a node stays stopped
//! until it is started explicitly.
//!
//! A child that was stopped on request (without a reason) is never restarted. One that was killed
//! is restarted at once, however often: a kill says nothing about its health.

pub(crate) mod children;
pub mod part;
pub(crate) mod registry;
pub(crate) mod supervisor;
pub(crate) mod tree;
pub(crate) mod worker;

use std::collections::VecDeque;
use std::time::Duration;

/// What happens to a child that keeps failing. Under every policy, it is restarted first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RestartPolicy {
    /// The child is restarted for ever.
    Always,
    /// The child goes offline after 10 restarts in 60 s.
    ThenOffline,
    /// The child's supervisor fails too, after 5 restarts in 30 s.
    ThenEscalate,
}

/// How a child ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Ending {
    /// A panic or an error of its own.
    Failed(String),
    /// Terminated with a reason: a kill or a cancelled task.
    Killed(String),
    /// Stopped on request.
    Stopped,
    /// The start failed.
    StartFailed(String),
}

impl Ending {
    /// The reason, in words.
    pub fn why(&self) -> &str {
        match self {
            Ending::Failed(why) | Ending::Killed(why) | Ending::StartFailed(why) => why,
            Ending::Stopped => "it was stopped",
        }
    }
}

/// The action that the supervisor has to take.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SupervisorAction {
    /// Start it again after this long.
    Restart(Duration),
    /// Leave it stopped.
    Stop,
    /// The child ended too often: leave it stopped and report it offline.
    GiveUp,
    /// The child ended too often: the supervisor fails too.
    Escalate,
}

/// The recent restarts of one child, for its backoff and its restart limit.
#[derive(Debug, Clone, Default)]
pub(crate) struct RestartHistory {
    restarts: VecDeque<Duration>,
}

/// How long a partition that ended too often stays offline before it is started again.
pub(crate) const OFFLINE_PAUSE: Duration = Duration::from_secs(30);

/// Longest window of any limit; restarts older than this are forgotten, and so is the backoff.
const WINDOW_MAX: Duration = Duration::from_secs(60);

/// Delays before the first, second, … restart within the window; the last one repeats.
const BACKOFF_MS: [u64; 5] = [0, 10, 50, 250, 1_000];

/// Decides what to do about a child that ended at `now` (a monotonic time).
pub(crate) fn on_child_ended(
    policy: RestartPolicy,
    ending: &Ending,
    history: &mut RestartHistory,
    now: Duration,
) -> SupervisorAction {
    match ending {
        Ending::Stopped => return SupervisorAction::Stop,
        Ending::Killed(_) => return SupervisorAction::Restart(Duration::ZERO),
        Ending::Failed(_) | Ending::StartFailed(_) => {}
    }
    let (restarts_max, window, action_at_limit) = match policy {
        RestartPolicy::Always => (usize::MAX, WINDOW_MAX, SupervisorAction::GiveUp),
        RestartPolicy::ThenOffline => (10, Duration::from_secs(60), SupervisorAction::GiveUp),
        RestartPolicy::ThenEscalate => (5, Duration::from_secs(30), SupervisorAction::Escalate),
    };
    history.forget_before(now.saturating_sub(WINDOW_MAX));
    if history.count_within(now, window) >= restarts_max {
        return action_at_limit;
    }
    SupervisorAction::Restart(history.record(now))
}

impl RestartHistory {
    fn forget_before(&mut self, oldest: Duration) {
        while self.restarts.front().is_some_and(|time| *time < oldest) {
            self.restarts.pop_front();
        }
    }

    fn count_within(&self, now: Duration, window: Duration) -> usize {
        let oldest = now.saturating_sub(window);
        self.restarts.iter().filter(|time| **time >= oldest).count()
    }

    fn record(&mut self, now: Duration) -> Duration {
        let step = self.restarts.len().min(BACKOFF_MS.len() - 1);
        self.restarts.push_back(now);
        // A child without a limit may restart for ever; only the backoff needs its history.
        while self.restarts.len() > 16 {
            self.restarts.pop_front();
        }
        Duration::from_millis(BACKOFF_MS[step])
    }
}

#[cfg(test)]
mod tests;
