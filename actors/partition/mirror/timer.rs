//! The one timer of a partition's state machine. Nearly all its timeouts are cancelled, many
//! within the same message. So the task starts only after the last effect, and ends with a
//! cancellation.

use std::time::Duration;

use protocol::ids::TimestampMs;
use tokio::task::JoinHandle;

use crate::runtime::tasks::AbortOnDrop;

/// A timer that can be replaced and cancelled.
#[derive(Debug, Default)]
pub(super) struct Timer {
    /// Identifies the current timeout: the message of an earlier one may be in the mailbox.
    number: u64,
    /// When the timeout is due, until its task is started.
    unstarted: Option<TimestampMs>,
    task: Option<AbortOnDrop>,
}

impl Timer {
    /// Replaces the timeout. It needs [`Timer::start`] to run.
    pub fn set(&mut self, deadline: TimestampMs) {
        self.cancel();
        self.unstarted = Some(deadline);
    }

    pub fn cancel(&mut self) {
        self.number += 1;
        self.unstarted = None;
        drop(self.task.take());
    }

    /// Whether a timeout is set, and has no task yet.
    pub fn needs_start(&self) -> bool {
        self.unstarted.is_some()
    }

    /// Starts the task of such a timeout, by calling `spawn` with its delay and its number.
    pub fn start(
        &mut self,
        now: TimestampMs,
        spawn: impl FnOnce(Duration, u64) -> JoinHandle<()>,
    ) {
        let Some(deadline) = self.unstarted.take() else { return };
        let wait =
            Duration::from_millis(u64::try_from(deadline.0.saturating_sub(now.0)).unwrap_or(0));
        self.task = Some(AbortOnDrop::new(spawn(wait, self.number)));
    }

    /// Whether the timeout with this number has been neither replaced nor cancelled.
    pub fn is_current(&self, number: u64) -> bool {
        number == self.number
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    fn started(timer: &mut Timer) -> oneshot::Receiver<u64> {
        let (sender, fired) = oneshot::channel();
        timer.set(TimestampMs(500));
        timer.start(TimestampMs(0), |wait, number| {
            tokio::spawn(async move {
                tokio::time::sleep(wait).await;
                sender.send(number).unwrap();
            })
        });
        fired
    }

    #[tokio::test(start_paused = true)]
    async fn replaced_or_cancelled_timeout_never_fires() {
        let mut timer = Timer::default();
        let replaced = started(&mut timer);
        let number = started(&mut timer).await.unwrap();
        assert!(timer.is_current(number));
        assert!(replaced.await.is_err());

        let cancelled = started(&mut timer);
        timer.cancel();
        assert!(cancelled.await.is_err());
        assert!(!timer.is_current(number));

        timer.set(TimestampMs(500));
        timer.cancel();
        assert!(!timer.needs_start());
    }
}
