//! The brokers' sessions with this controller: soft state, never in the log. Pure: time is an
//! argument.
//!
//! A broker that has not called this node in its recent terms as controller gets only the rest of
//! a session. Otherwise a dead broker would lead for as long as no term outlasts a session.

use std::collections::BTreeMap;
use std::time::Duration;

use net::running_time::Instant;
use protocol::ids::{BrokerEpoch, NodeId};

/// After this many sessions, the silence of an earlier term says nothing about a broker.
const SILENCES_KEPT_FOR: u32 = 3;

/// For how long brokers could have called this node as controller, and did not.
#[derive(Debug)]
pub struct Silences {
    noted_at: Instant,
    brokers: BTreeMap<(NodeId, BrokerEpoch), Duration>,
}

/// A registered broker's session.
#[derive(Debug, Clone, Copy)]
struct Session {
    epoch: BrokerEpoch,
    last_heartbeat: Instant,
    /// Its silence in this node's earlier terms.
    earlier_silence: Duration,
    /// Shortened by that silence, until the broker calls.
    length: Duration,
    /// Whether the broker has sent this controller a heartbeat, and so may lead partitions.
    has_sent_heartbeat: bool,
    /// Whether a new process of the broker tries to register, so that the earlier one is gone.
    returning: bool,
    /// Whether its expiry has been reported.
    expired: bool,
}

impl Session {
    fn new(epoch: BrokerEpoch, length: Duration, now: Instant) -> Session {
        Session {
            epoch,
            last_heartbeat: now,
            earlier_silence: Duration::ZERO,
            length,
            has_sent_heartbeat: false,
            returning: false,
            expired: false,
        }
    }
}

/// All sessions of one controller.
#[derive(Debug)]
pub struct Sessions {
    length: Duration,
    brokers: BTreeMap<NodeId, Session>,
    checked_at: Instant,
    /// When brokers were last known to be able to call this controller.
    reachable_at: Instant,
}

impl Sessions {
    /// Gives every broker a full session.
    pub fn new(
        length: Duration,
        brokers: impl IntoIterator<Item = (NodeId, BrokerEpoch)>,
        now: Instant,
    ) -> Sessions {
        let sessions =
            brokers.into_iter().map(|(id, epoch)| (id, Session::new(epoch, length, now)));
        Sessions { length, brokers: sessions.collect(), checked_at: now, reachable_at: now }
    }

    /// Shortens the sessions of the brokers that were silent in this node's earlier terms. Each
    /// keeps at least `grace`, because it may have called other controllers meanwhile.
    pub fn inherit(&mut self, silences: &Silences, grace: Duration, now: Instant) {
        if now - silences.noted_at > self.length * SILENCES_KEPT_FOR {
            return;
        }
        for (id, session) in &mut self.brokers {
            if let Some(&silence) = silences.brokers.get(&(*id, session.epoch)) {
                session.earlier_silence = silence;
                session.length = self.length.saturating_sub(silence).max(grace).min(self.length);
            }
        }
    }

    /// What this node's next term inherits. A broker that has expired is fenced, so if it leads
    /// again by then, it has returned.
    pub fn silences(&self, now: Instant) -> Silences {
        let silent =
            self.brokers.iter().filter(|(id, session)| self.is_silent(**id) && !session.expired);
        let brokers = silent.map(|(id, session)| {
            let in_this_term =
                self.reachable_at.max(session.last_heartbeat) - session.last_heartbeat;
            ((*id, session.epoch), session.earlier_silence + in_this_term)
        });
        Silences { noted_at: now, brokers: brokers.collect() }
    }

    /// Starts a session.
    pub fn register(&mut self, broker: NodeId, epoch: BrokerEpoch, now: Instant) {
        self.brokers.insert(broker, Session::new(epoch, self.length, now));
    }

    /// Renews the session of a broker, if the heartbeat has its registered epoch.
    pub fn on_heartbeat(&mut self, broker: NodeId, epoch: BrokerEpoch, now: Instant) {
        let session = self.brokers.get_mut(&broker).filter(|session| session.epoch == epoch);
        if let Some(session) = session {
            session.last_heartbeat = now;
            session.length = self.length;
            session.has_sent_heartbeat = true;
            session.expired = false;
        }
    }

    /// Keeps the session of a broker that waits to register again: it must not be fenced before
    /// the brokers that have not restarted.
    pub fn on_return(&mut self, broker: NodeId, now: Instant) {
        if let Some(session) =
            self.brokers.get_mut(&broker).filter(|session| !session.has_sent_heartbeat)
        {
            session.last_heartbeat = now;
            session.length = self.length;
            session.returning = true;
        }
    }

    /// Records that brokers could call this controller at `reachable_at`.
    pub fn on_reachable(&mut self, reachable_at: Instant) {
        self.reachable_at = reachable_at;
    }

    /// Whether a broker has neither sent this controller a heartbeat nor tried to register again.
    pub fn is_silent(&self, broker: NodeId) -> bool {
        self.brokers
            .get(&broker)
            .is_some_and(|session| !session.has_sent_heartbeat && !session.returning)
    }

    /// Whether a broker has sent this controller a heartbeat since it registered.
    pub fn has_sent_heartbeat(&self, broker: NodeId) -> bool {
        self.brokers.get(&broker).is_some_and(|session| session.has_sent_heartbeat)
    }

    /// Whether a broker's session has not expired.
    pub fn is_alive(&self, broker: NodeId, now: Instant) -> bool {
        self.brokers
            .get(&broker)
            .is_some_and(|session| now - session.last_heartbeat < session.length)
    }

    /// The time until the next session expires, unless a heartbeat renews it.
    pub fn until_next_expiry(&self, now: Instant) -> Option<Duration> {
        let ends = self.brokers.values().map(|session| session.last_heartbeat + session.length);
        ends.filter(|end| *end > now).min().map(|end| end - now)
    }

    /// The brokers whose sessions have expired since the last call; to be called several times per
    /// session. After a longer gap between calls no session expires, because heartbeats may still
    /// be queued. A session also expires only if this controller was reachable well after the
    /// broker's last heartbeat.
    pub fn take_expired(&mut self, now: Instant) -> Vec<(NodeId, BrokerEpoch)> {
        let paused = now - self.checked_at > self.length / 2;
        self.checked_at = now;
        if paused {
            for session in self.brokers.values_mut() {
                session.last_heartbeat = now;
            }
        }
        let mut expired = Vec::new();
        for (id, session) in &mut self.brokers {
            if !session.expired
                && now - session.last_heartbeat >= session.length
                && self.reachable_at >= session.last_heartbeat + session.length / 2
            {
                session.expired = true;
                expired.push((*id, session.epoch));
            }
        }
        expired
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: (NodeId, BrokerEpoch) = (NodeId(1), BrokerEpoch(5));
    const B: (NodeId, BrokerEpoch) = (NodeId(2), BrokerEpoch(6));

    #[test]
    fn a_session_lasts_from_the_last_heartbeat_of_its_epoch() {
        let start = Instant::now();
        let ms = Duration::from_millis;
        let mut sessions = Sessions::new(ms(1_000), [A, B], start);
        for elapsed in (100..1_000).step_by(100) {
            sessions.on_heartbeat(A.0, A.1, start + ms(elapsed));
            sessions.on_heartbeat(B.0, BrokerEpoch(5), start + ms(elapsed));
            assert_eq!(sessions.take_expired(start + ms(elapsed)), []);
        }
        sessions.on_reachable(start + ms(750));
        assert_eq!(sessions.take_expired(start + ms(1_000)), [B]);
        assert_eq!(sessions.take_expired(start + ms(1_000)), [], "it is reported once");
        assert!(sessions.is_alive(A.0, start + ms(1_000)));
        assert!(!sessions.is_alive(B.0, start + ms(1_000)));
    }

    #[test]
    fn next_expiry_is_that_of_the_oldest_session_that_still_lasts() {
        let start = Instant::now();
        let ms = Duration::from_millis;
        let mut sessions = Sessions::new(ms(1_000), [A, B], start);
        sessions.on_heartbeat(A.0, A.1, start + ms(30));
        let left =
            [990, 1_000, 1_030].map(|elapsed| sessions.until_next_expiry(start + ms(elapsed)));
        assert_eq!(left, [Some(ms(10)), Some(ms(30)), None]);
    }

    #[test]
    fn a_pause_of_the_controller_ends_no_session() {
        let start = Instant::now();
        let ms = Duration::from_millis;
        let mut sessions = Sessions::new(ms(1_000), [A], start);
        assert_eq!(sessions.take_expired(start + ms(3_000)), []);
        assert_eq!(sessions.take_expired(start + ms(3_001)), []);
        for elapsed in (3_100..4_000).step_by(100) {
            assert_eq!(sessions.take_expired(start + ms(elapsed)), []);
        }
        sessions.on_reachable(start + ms(3_750));
        assert_eq!(sessions.take_expired(start + ms(4_000)), [A]);
    }

    #[test]
    fn no_session_ends_until_the_controller_is_known_to_be_reachable() {
        let start = Instant::now();
        let ms = Duration::from_millis;
        let mut sessions = Sessions::new(ms(1_000), [A], start);
        sessions.on_reachable(start + ms(100));
        for elapsed in (100..3_000).step_by(100) {
            assert_eq!(sessions.take_expired(start + ms(elapsed)), []);
        }
        sessions.on_reachable(start + ms(2_900));
        assert_eq!(sessions.take_expired(start + ms(3_000)), [A]);
    }

    /// Runs a term in which only the `callers` send a heartbeat, after 200 ms.
    fn run_term(
        earlier: Option<Silences>,
        start: Instant,
        callers: &[(NodeId, BrokerEpoch)],
    ) -> (Silences, Vec<(NodeId, BrokerEpoch)>) {
        let ms = Duration::from_millis;
        let mut sessions = Sessions::new(ms(1_000), [A, B], start);
        if let Some(earlier) = earlier {
            sessions.inherit(&earlier, ms(250), start);
        }

        assert_eq!(sessions.take_expired(start + ms(200)), []);
        for (id, epoch) in callers {
            sessions.on_heartbeat(*id, *epoch, start + ms(200));
        }
        let end = start + ms(450);
        sessions.on_reachable(end);
        (sessions.silences(end), sessions.take_expired(end))
    }

    #[test]
    fn silence_adds_up_over_short_terms_until_the_broker_calls_or_it_is_old() {
        let start = Instant::now();
        let cases =
            [(2_000, vec![A], vec![B]), (2_000, vec![A, B], vec![]), (5_000, vec![A], vec![])];
        for (third_term_ms, callers, expected) in cases {
            let (first, _) = run_term(None, start, &[A]);
            let (second, expired) = run_term(Some(first), start + Duration::from_secs(1), &[A]);
            assert_eq!(expired, []);

            let third = start + Duration::from_millis(third_term_ms);
            assert_eq!(run_term(Some(second), third, &callers).1, expected);
        }
    }
}
