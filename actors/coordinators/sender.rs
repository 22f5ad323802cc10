//! Charges the time that a coordinator spends on a command to the client that sent it.
//!
//! Most commands are quick, and run on the async threads. A command may be slow because it is
//! large, which is known in advance, or because its group is large, which is known only after it
//! has run. So an account that has sent a slow command is marked as slow for a while.
//!
//! Large commands and the commands of slow accounts wait outside the shard for their account's
//! turn, and then run off the async threads. One account thus keeps only one shard busy at a time,
//! and the commands of other accounts overtake its backlog.

use std::sync::Arc;
use std::time::Duration;

use net::{BudgetOwner, OnlyPermit};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::limits::slow_accounts::{SLOW, SlowAccounts};
use crate::runtime::runtimes::run_slow;

/// A command with at least this many list entries is expected to be slow.
const LARGE_ENTRIES: usize = 10_000;

/// The estimated work for a command, before it runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effort {
    /// The command never waits for a turn, because waiting would cost more than running it.
    Small,
    /// The work depends on the coordinator's state. The command waits if its account is slow.
    Unknown,
    /// The command always waits for a turn.
    Large,
}

impl Effort {
    /// Returns `Large` for a command with at least [`LARGE_ENTRIES`] list entries, else `self`.
    pub(super) fn unless_large(self, entries: usize) -> Effort {
        if entries >= LARGE_ENTRIES { Effort::Large } else { self }
    }
}

/// A callback that charges the duration of a command to the client's quota.
pub(crate) type TimeMeter = Box<dyn FnOnce(Duration) + Send>;

/// The client that pays for one command.
pub struct CommandSender {
    accounts: Arc<SlowAccounts>,
    owner: BudgetOwner,
    meter: Option<TimeMeter>,
    effort: Effort,
    turn: Option<OnlyPermit>,
    delivered: Option<CancellationToken>,
}

impl CommandSender {
    pub(crate) fn new(
        accounts: Arc<SlowAccounts>,
        owner: BudgetOwner,
        meter: Option<TimeMeter>,
    ) -> Self {
        CommandSender {
            accounts,
            owner,
            meter,
            effort: Effort::Unknown,
            turn: None,
            delivered: None,
        }
    }

    /// Sets a token that is cancelled once no later command can overtake this one.
    pub(crate) fn with_delivered(self, delivered: Option<CancellationToken>) -> CommandSender {
        CommandSender { delivered, ..self }
    }

    pub(super) fn with_effort(self, effort: Effort) -> CommandSender {
        CommandSender { effort, ..self }
    }

    pub(super) fn owner(&self) -> &BudgetOwner {
        &self.owner
    }

    /// Whether the command needs [`CommandSender::wait_for_turn`] first.
    pub(super) fn must_wait(&self) -> bool {
        match self.effort {
            Effort::Small => false,
            Effort::Unknown => self.turn.is_none() && self.accounts.contains(&self.owner),
            Effort::Large => self.turn.is_none(),
        }
    }

    pub(super) async fn wait_for_turn(&mut self) {
        self.turn = Some(self.accounts.wait_for_turn(self.owner.clone()).await);
    }

    /// Does the work for the command, and charges its time.
    pub(super) fn run(self, work: impl FnOnce()) {
        let timed = || {
            let started = Instant::now();
            work();
            started.elapsed()
        };
        let elapsed = if self.turn.is_some() { run_slow(timed) } else { timed() };
        if elapsed >= SLOW {
            self.accounts.add(self.owner, elapsed);
        }
        if let Some(meter) = self.meter {
            meter(elapsed);
        }
        if let Some(delivered) = self.delivered {
            delivered.cancel();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::limits::slow_accounts::SLOW_PERIOD_FACTOR;

    fn sender(accounts: &Arc<SlowAccounts>, name: &str) -> CommandSender {
        CommandSender::new(Arc::clone(accounts), BudgetOwner::Principal(name.into()), None)
    }

    #[tokio::test(start_paused = true)]
    async fn slow_command_makes_only_its_account_wait_and_only_for_a_while() {
        let accounts = Arc::<SlowAccounts>::default();
        let must_wait = || ["a", "b"].map(|name| sender(&accounts, name).must_wait());
        accounts.add(BudgetOwner::Principal("a".into()), SLOW);
        assert_eq!(must_wait(), [true, false]);
        assert!(!sender(&accounts, "a").with_effort(Effort::Small).must_wait());
        tokio::time::advance(SLOW * SLOW_PERIOD_FACTOR).await;
        assert_eq!(must_wait(), [false, false]);
    }

    #[tokio::test]
    async fn large_commands_of_one_account_run_one_at_a_time() {
        let accounts = Arc::<SlowAccounts>::default();
        let gets_turn = |name| sender(&accounts, name).wait_for_turn().now_or_never().is_some();
        let mut first = sender(&accounts, "a").with_effort(Effort::Large);
        assert!(first.must_wait());
        first.wait_for_turn().await;
        assert!(!first.must_wait());
        first.run(|| assert_eq!(["a", "b"].map(gets_turn), [false, true]));
        assert!(gets_turn("a"));
    }
}
