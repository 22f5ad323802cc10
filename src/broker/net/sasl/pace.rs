//! Spaces out the logins to a broker that may limit their rate. Such a broker refuses one login
//! too many with the same error code as a wrong password, and only its message differs.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

use crate::running_time::{Instant, sleep_until};

/// Amazon MSK's smallest brokers accept four logins in a second.
const INTERVAL: Duration = Duration::from_millis(300);

/// After this long, a burst of connections is no longer held up.
const SLOW_FOR: Duration = Duration::from_secs(60);

/// Whether the `reason` for a refused login is Amazon MSK's for exceeding its rate.
pub(crate) fn is_over_rate(reason: &str) -> bool {
    reason.contains("Too many connects")
}

#[derive(Default)]
pub(super) struct LoginPace(Mutex<State>);

#[derive(Default)]
struct State {
    slow_until: Option<Instant>,
    /// When each peer may get the next login.
    turns: BTreeMap<String, Instant>,
}

impl LoginPace {
    pub(super) fn slow_down(&self) {
        self.0.lock().slow_until = Some(Instant::now() + SLOW_FOR);
    }

    pub(super) async fn wait_for_turn(&self, peer: &str) {
        if let Some(turn) = self.take_turn(peer) {
            sleep_until(turn).await;
        }
    }

    /// Returns `None` if the login need not wait.
    fn take_turn(&self, peer: &str) -> Option<Instant> {
        let now = Instant::now();
        let mut state = self.0.lock();
        state.slow_until.filter(|until| now < *until)?;

        let turns = &mut state.turns;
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
    async fn logins_to_one_peer_are_spaced_out_for_a_minute() {
        let pace = LoginPace::default();
        assert!(pace.take_turn("a").is_none() && pace.take_turn("a").is_none());

        pace.slow_down();
        let now = Instant::now();
        let turns = ["a", "a", "b", "a"].map(|peer| pace.take_turn(peer));
        assert_eq!(turns, [None, Some(now + INTERVAL), None, Some(now + 2 * INTERVAL)]);

        sleep_until(now + SLOW_FOR).await;
        assert!(pace.take_turn("a").is_none() && pace.take_turn("a").is_none());
    }
}
