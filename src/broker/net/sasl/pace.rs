//! Spaces out the logins to a broker that may limit their rate. Such a broker refuses one login
//! too many with the same error as a wrong password.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

use crate::running_time::{Instant, sleep_until};

/// Amazon MSK's smallest brokers accept four logins in a second.
const INTERVAL: Duration = Duration::from_millis(300);

/// When each peer may get the next login. Until [`LoginPace::slow_down`], all may at once.
#[derive(Default)]
pub(super) struct LoginPace(Mutex<Option<BTreeMap<String, Instant>>>);

impl LoginPace {
    pub(super) fn slow_down(&self) {
        self.0.lock().get_or_insert_default();
    }

    pub(super) async fn wait_for_turn(&self, peer: &str) {
        if let Some(turn) = self.take_turn(peer) {
            sleep_until(turn).await;
        }
    }

    /// Returns `None` if the login need not wait.
    fn take_turn(&self, peer: &str) -> Option<Instant> {
        let now = Instant::now();
        let mut turns = self.0.lock();
        let turns = turns.as_mut()?;
        turns.retain(|_, next| *next > now);
        let turn = turns.get(peer).copied();
        turns.insert(peer.to_owned(), turn.unwrap_or(now) + INTERVAL);
        turn
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn logins_to_one_peer_are_spaced_out_once_it_has_slowed_down() {
        let pace = LoginPace::default();
        assert!(pace.take_turn("a").is_none() && pace.take_turn("a").is_none());

        pace.slow_down();
        let now = Instant::now();
        let turns = ["a", "a", "b", "a"].map(|peer| pace.take_turn(peer));
        assert!(turns == [None, Some(now + INTERVAL), None, Some(now + 2 * INTERVAL)]);

        sleep_until(now + 3 * INTERVAL).await;
        assert!(pace.take_turn("a").is_none());
    }
}
