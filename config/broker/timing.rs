//! Two sets of default intervals and timeouts: Kafka's, and one for clusters on one machine.

use std::time::Duration;

/// Raft's heartbeats are most of what an idle cluster costs, so they are at least this far apart
/// if the election timeout allows it.
const RAFT_HEARTBEAT_MIN: Duration = Duration::from_millis(100);

/// Which defaults apply to settings that are not given.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Profile {
    /// Kafka's own.
    #[default]
    Server,
    /// A development cluster on one machine: fast detection, no waiting for group members.
    Dev,
}

impl Profile {
    /// Settings whose default this profile changes.
    pub fn defaults(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Profile::Server => &[],
            Profile::Dev => &[
                ("chaos.enable", "true"),
                ("controller.quorum.election.timeout.ms", "150"),
                ("broker.heartbeat.interval.ms", "200"),
                ("broker.session.timeout.ms", "1000"),
                ("leader.imbalance.check.interval.seconds", "1"),
                ("unclean.leader.election.interval.ms", "1000"),
                ("replica.lag.time.max.ms", "1000"),
                ("replica.fetch.backoff.ms", "500"),
                ("replica.socket.timeout.ms", "5000"),
                // Chaos commands find the same actors on every machine.
                ("num.replica.fetchers", "1"),
                ("socket.connection.setup.timeout.ms", "3000"),
                ("group.initial.rebalance.delay.ms", "0"),
                ("group.consumer.assignment.interval.ms", "0"),
                // A member learns of a new assignment only through its next heartbeat.
                ("group.consumer.heartbeat.interval.ms", "500"),
                ("group.consumer.min.heartbeat.interval.ms", "100"),
                ("group.share.assignment.interval.ms", "0"),
                ("group.share.heartbeat.interval.ms", "500"),
                ("group.share.min.heartbeat.interval.ms", "100"),
                ("group.share.min.record.lock.duration.ms", "1000"),
                ("group.streams.assignment.interval.ms", "0"),
                ("group.streams.heartbeat.interval.ms", "500"),
                ("group.streams.initial.rebalance.delay.ms", "0"),
                ("group.streams.min.heartbeat.interval.ms", "100"),
                // The first transaction waits until all of them are created.
                ("transaction.state.log.num.partitions", "6"),
                ("share.coordinator.state.topic.num.partitions", "6"),
                // Test suites delete what they created, and expect the space back.
                ("log.segment.delete.delay.ms", "0"),
                // Every thread wakes regularly, even while its node is idle.
                ("num.io.threads", "1"),
            ],
        }
    }

    /// The default of a setting under this profile, if it differs from the table's.
    pub fn default_of(self, name: &str) -> Option<&'static str> {
        self.defaults().iter().find(|(key, _)| *key == name).map(|(_, value)| *value)
    }
}

/// Intervals and timeouts of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// Interval between the Raft leader's heartbeats.
    pub raft_heartbeat: Duration,
    /// Shortest silence after which a Raft follower starts an election.
    pub raft_election_min: Duration,
    /// Longest silence before a Raft follower starts an election.
    pub raft_election_max: Duration,
    /// Interval between a broker's heartbeats to the controller.
    pub broker_heartbeat: Duration,
    /// A broker that is silent for this long is fenced.
    pub broker_session: Duration,
    /// A follower that lags for this long leaves the ISR.
    pub replica_lag_time_max: Duration,
}

impl Timing {
    /// Kafka's defaults.
    pub fn server() -> Timing {
        Timing {
            broker_heartbeat: Duration::from_secs(2),
            broker_session: Duration::from_secs(9),
            replica_lag_time_max: Duration::from_secs(30),
            ..Timing::dev().with_election_timeout(Duration::from_secs(1))
        }
    }

    /// For development clusters and the demo.
    pub fn dev() -> Timing {
        Timing {
            raft_heartbeat: RAFT_HEARTBEAT_MIN,
            raft_election_min: Duration::from_millis(150),
            raft_election_max: Duration::from_millis(300),
            broker_heartbeat: Duration::from_millis(200),
            broker_session: Duration::from_secs(1),
            replica_lag_time_max: Duration::from_secs(1),
        }
    }

    /// Derives Raft's timing from `controller.quorum.election.timeout.ms`: an election starts
    /// after one to two times the timeout, and three heartbeats fit into it, or into twice a
    /// short timeout.
    pub fn with_election_timeout(self, timeout: Duration) -> Timing {
        Timing {
            raft_heartbeat: RAFT_HEARTBEAT_MIN.clamp(timeout / 3, timeout * 2 / 3),
            raft_election_min: timeout,
            raft_election_max: timeout * 2,
            ..self
        }
    }
}
