//! Decides whether a node serves clients from the moment at which its Raft member stops until the
//! next member has caught up.
//!
//! While the quorum has a leader, the node's partitions move away without its knowledge, so it
//! refuses clients. Without a leader nothing moves and no other broker can take over, so it serves
//! them, unless it has missed a change of leaders. The other voters' images show that. If a voter
//! does not report its image, the node assumes such a change once there has been a leader for long
//! enough to fence it.

use std::time::Duration;

use config::BrokerConfig;
use parking_lot::Mutex;
use protocol::batch::crc32c;
use tokio::time::Instant;

use super::Host;

/// Who leads the partitions, according to one node's image.
#[derive(Debug, Clone, Copy)]
pub(super) struct LeadersSummary {
    pub(super) image_version: i64,
    /// Nodes of different builds compare it, so its input must not change.
    pub(super) checksum: i32,
}

/// What the other voters' images say about the leaders in this node's image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Leaders {
    /// No voter knows of a later change.
    Current,
    /// A voter knows of a later change.
    Outdated,
    /// A voter that may know of one has not said so.
    Unknown,
}

impl LeadersSummary {
    pub(super) fn of(host: &Host) -> LeadersSummary {
        let (image, version) = host.versioned_image();
        let image_version = version.cast_signed();

        let mut bytes: Vec<u8> = Vec::new();
        for broker in image.cluster.unfenced() {
            bytes.extend(broker.id.0.to_be_bytes());
        }
        for (id, partition) in image.topics.partitions() {
            bytes.extend(id.topic_id.0.as_bytes());
            bytes.extend(id.partition.0.to_be_bytes());
            bytes.extend(partition.leader.map_or(-1, |leader| leader.0).to_be_bytes());
            bytes.extend(partition.leader_epoch.0.to_be_bytes());
        }
        LeadersSummary { image_version, checksum: crc32c(&bytes).cast_signed() }
    }

    /// An older image that differs says nothing against this one.
    pub(super) fn compare(self, others: &[Option<LeadersSummary>]) -> Leaders {
        let supersedes = |other: &LeadersSummary| {
            other.image_version >= self.image_version && other.checksum != self.checksum
        };
        if others.iter().flatten().any(supersedes) {
            Leaders::Outdated
        } else if others.iter().all(Option::is_some) {
            Leaders::Current
        } else {
            Leaders::Unknown
        }
    }
}

/// What a node knows of the changes that it misses.
#[derive(Debug)]
pub(crate) struct MetadataLag {
    /// The least time that a leader needs to fence a broker whose heartbeats have ended.
    grace: Duration,
    /// `None` while the node follows the metadata.
    state: Mutex<Option<Lagging>>,
}

#[derive(Debug)]
struct Lagging {
    /// Until then, no leader can have fenced this node.
    unfenced_until: Instant,
    /// Whether the last probes ruled out a leader.
    is_leaderless: bool,
}

impl MetadataLag {
    pub(super) fn new(config: &BrokerConfig) -> MetadataLag {
        let session = config.timing.broker_session;
        let grace = session.saturating_sub(config.timing.broker_heartbeat).max(session / 2);
        MetadataLag { grace, state: Mutex::default() }
    }

    /// Records that the member has stopped. A lag that has not ended yet continues.
    pub(crate) fn begin(&self) {
        let unfenced_until = Instant::now() + self.grace;
        self.state.lock().get_or_insert(Lagging { unfenced_until, is_leaderless: false });
    }

    /// Records that the node has caught up.
    pub(crate) fn end(&self) {
        *self.state.lock() = None;
    }

    /// Whether a member has stopped, and no later one has caught up.
    pub(crate) fn is_lagging(&self) -> bool {
        self.state.lock().is_some()
    }

    /// Whether it is known that the node has not been fenced, and that the metadata stands still.
    pub(super) fn is_harmless(&self) -> bool {
        let state = self.state.lock();
        state.as_ref().is_some_and(|lag| lag.is_leaderless && Instant::now() < lag.unfenced_until)
    }

    /// Records the result of one round of probes; `None` if it did not rule out a leader.
    pub(crate) fn on_probes(&self, leaders: Option<Leaders>) {
        let mut state = self.state.lock();
        let Some(lag) = state.as_mut() else { return };
        lag.is_leaderless = leaders.is_some();

        // A later leader renews the sessions, but the loss of one undoes no fencing.
        let now = Instant::now();
        match leaders {
            Some(Leaders::Outdated) => lag.unfenced_until = now,
            Some(leaders) if leaders == Leaders::Current || now < lag.unfenced_until => {
                lag.unfenced_until = now + self.grace;
            }
            Some(_) | None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_image_with_other_leaders_outdates_a_node() {
        let summary = |image_version, checksum| LeadersSummary { image_version, checksum };
        let own = summary(5, 1);

        assert_eq!(own.compare(&[Some(summary(6, 1)), Some(summary(4, 2))]), Leaders::Current);
        assert_eq!(own.compare(&[Some(summary(6, 1)), None]), Leaders::Unknown);
        assert_eq!(own.compare(&[Some(summary(6, 2)), None]), Leaders::Outdated);
    }

    #[test]
    fn outdated_node_refuses_clients_until_all_voters_confirm_its_leaders() {
        let lag = MetadataLag { grace: Duration::from_secs(3_600), state: Mutex::default() };
        lag.begin();
        let is_harmless_after = |leaders| {
            lag.on_probes(leaders);
            lag.is_harmless()
        };

        assert!(is_harmless_after(Some(Leaders::Unknown)));
        assert!(!is_harmless_after(Some(Leaders::Outdated)));
        assert!(!is_harmless_after(Some(Leaders::Unknown)));
        assert!(is_harmless_after(Some(Leaders::Current)));
        assert!(!is_harmless_after(None));
    }
}
