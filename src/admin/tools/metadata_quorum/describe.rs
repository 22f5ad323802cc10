//! Queries the state of the metadata quorum, and formats it as Kafka's tool does.

use anyhow::{Context, Result};
use client::admin::{Admin, quorum};
use config::HostPort;
use protocol::ids::DirectoryId;
use protocol::messages::describe_quorum_response::{Node, PartitionData, ReplicaState};
use wording::table::widths;
use wording::text::printable;

const HEADER: [&str; 7] = [
    "NodeId",
    "DirectoryId",
    "LogEndOffset",
    "Lag",
    "LastFetchTimestamp",
    "LastCaughtUpTimestamp",
    "Status",
];

/// The quorum as its leader describes it.
pub struct Quorum {
    cluster_id: String,
    log: PartitionData,
    leader: ReplicaState,
    nodes: Vec<Node>,
}

impl Quorum {
    /// Queries the quorum's state. If the quorum has no leader, waits for one.
    pub async fn read(admin: &Admin) -> Result<Quorum> {
        let (log, nodes) = quorum::describe(admin).await?;
        // A leader that is removing itself is an observer.
        let mut replicas = log.current_voters.iter().chain(&log.observers);
        let leader = replicas.find(|replica| replica.replica_id == log.leader_id).cloned();
        let leader = leader.context("The quorum's leader is changing: try again.")?;
        let cluster_id = admin.client().view().cluster_id.unwrap_or_default();
        Ok(Quorum { cluster_id, log, leader, nodes })
    }

    /// The output of `--status`.
    pub fn status(&self) -> String {
        let Quorum { log, leader, .. } = self;
        let slowest =
            log.current_voters.iter().min_by_key(|voter| voter.log_end_offset).unwrap_or(leader);
        let lag_ms = match (leader.last_caught_up_timestamp, slowest.last_caught_up_timestamp) {
            _ if slowest == leader => 0,
            // A negative timestamp means that the time is unknown.
            (..0, _) | (_, ..0) => -1,
            (leader_ms, slowest_ms) => leader_ms - slowest_ms,
        };
        let lines = [
            ("ClusterId:", self.cluster_id.clone()),
            ("LeaderId:", log.leader_id.to_string()),
            ("LeaderEpoch:", log.leader_epoch.to_string()),
            ("HighWatermark:", log.high_watermark.to_string()),
            ("MaxFollowerLag:", self.lag(slowest).to_string()),
            ("MaxFollowerLagTimeMs:", lag_ms.to_string()),
            ("CurrentVoters:", self.json(&log.current_voters)),
            ("CurrentObservers:", self.json(&log.observers)),
        ];
        lines.iter().map(|(name, value)| format!("{name:24}{}\n", printable(value))).collect()
    }

    /// The output of `--replication`.
    pub fn replication(&self, human_readable: bool) -> String {
        let now = crate::now().0;
        let time = |time: i64| match time {
            0.. if human_readable => format!("{} ms ago", now - time),
            _ => time.to_string(),
        };
        let row = |replica: &ReplicaState, status: &str| {
            [
                replica.replica_id.to_string(),
                DirectoryId(replica.replica_directory_id).to_string(),
                replica.log_end_offset.to_string(),
                self.lag(replica).to_string(),
                time(replica.last_fetch_timestamp),
                time(replica.last_caught_up_timestamp),
                status.to_owned(),
            ]
        };
        let mut rows = vec![HEADER.map(str::to_owned), row(&self.leader, "Leader")];
        for (replicas, status) in
            [(&self.log.current_voters, "Follower"), (&self.log.observers, "Observer")]
        {
            let non_leaders = replicas.iter().filter(|replica| **replica != self.leader);
            rows.extend(non_leaders.map(|replica| row(replica, status)));
        }
        let widths = widths(&rows);
        let mut text = String::new();
        for row in rows {
            text.extend(row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}\t")));
            text.push('\n');
        }
        text
    }

    fn lag(&self, replica: &ReplicaState) -> i64 {
        self.leader.log_end_offset.saturating_sub(replica.log_end_offset)
    }

    /// Formats replicas as JSON. This is done by hand, because scripts depend on Kafka's spacing.
    fn json(&self, replicas: &[ReplicaState]) -> String {
        let objects: Vec<_> = replicas.iter().map(|replica| self.json_object(replica)).collect();
        format!("[{}]", objects.join(", "))
    }

    fn json_object(&self, replica: &ReplicaState) -> String {
        let mut fields = format!("\"id\": {}", replica.replica_id);
        let directory = DirectoryId(replica.replica_directory_id);
        if !directory.is_zero() {
            fields += &format!(", \"directoryId\": \"{directory}\"");
        }
        let node = self.nodes.iter().filter(|node| node.node_id == replica.replica_id);
        let listeners = node.flat_map(|node| &node.listeners);
        let endpoints: Vec<_> = listeners
            .map(|listener| endpoint(&listener.name, &listener.host, listener.port))
            .collect();
        if !endpoints.is_empty() {
            fields += &format!(", \"endpoints\": {endpoints:?}");
        }
        format!("{{{fields}}}")
    }
}

/// Formats a listener as it is written in settings: `NAME://HOST:PORT`.
pub fn endpoint(name: &str, host: &str, port: u16) -> String {
    format!("{name}://{}", HostPort::new(host, port))
}
