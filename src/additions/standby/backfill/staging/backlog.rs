//! Decides whether a wait for the staging logs is over, or has stalled. No I/O.

use std::time::Duration;

use protocol::ids::TopicPartition;
use protocol::messages::describe_staged_topics_response::DescribedLog;
use tokio::time::Instant;

use crate::backfill::offsets::{SourceOffset, SourceOffsets};
use crate::requests::staging::StagedLogs;

/// A wait fails if none of the logs that it needs changes for this long.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(90);
/// The stall limit for replicas beyond the topic's minimum. The run then goes on without them.
pub const REPLICA_TIMEOUT: Duration = Duration::from_secs(30);
/// A replica reports no size until it has taken its first records from the live log. That counts
/// as progress for this long, because the replica may also be stuck.
const SEED_TIMEOUT: Duration = Duration::from_secs(600);

/// The backlog of the staging logs when they were last described.
#[derive(Default)]
pub struct CopyBacklog {
    /// The logs that cannot be swapped yet. If there are none, the logs with lagging replicas.
    pub awaited: StagedLogs,
    /// Whether all logs are complete on their topics' minimum of replicas.
    pub allows_swap: bool,
    pub offsets_left: i64,
    /// The size of the replicas that are awaited. It also grows within a long transaction.
    bytes: i64,
    seeding_replicas: i32,
    progressed_at: Option<Instant>,
}

impl CopyBacklog {
    /// Takes a new description of logs that must reach `ends`. Returns the time without progress.
    pub fn update(
        &mut self,
        mut logs: StagedLogs,
        ends: &SourceOffsets,
        now: Instant,
    ) -> Duration {
        let lag = |id: &TopicPartition, log: &DescribedLog| {
            ends.get(id).map_or(0, |end| (*end - SourceOffset::new(log.stable_end)).max(0))
        };
        let is_needed =
            |id: &TopicPartition, log: &DescribedLog| lag(id, log) > 0 || !log.has_enough_replicas;
        let allows_swap = !logs.iter().any(|(id, log)| is_needed(id, log));
        logs.retain(|id, log| is_needed(id, log) || (allows_swap && log.lagging_replicas > 0));
        let offsets_left: i64 = logs.iter().map(|(id, log)| lag(id, log)).sum();
        // A complete leader grows with the source's traffic, which must not hide a stuck follower.
        let leaders =
            logs.iter().filter(|(id, log)| lag(id, log) > 0).map(|(_, log)| log.size_bytes);
        let bytes: i64 = logs.values().map(|log| log.replica_bytes).chain(leaders).sum();
        let seeding_replicas: i32 = logs.values().map(|log| log.seeding_replicas).sum();
        let is_unchanged = (offsets_left, bytes) == (self.offsets_left, self.bytes)
            && seeding_replicas == self.seeding_replicas;
        let since = self.progressed_at.filter(|_| is_unchanged).unwrap_or(now);
        *self = CopyBacklog {
            awaited: logs,
            allows_swap,
            offsets_left,
            bytes,
            seeding_replicas,
            progressed_at: Some(since),
        };
        let allowance = if seeding_replicas > 0 { SEED_TIMEOUT } else { Duration::ZERO };
        (now - since).saturating_sub(allowance)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backfill::offsets::source;

    #[test]
    fn seed_that_never_opens_counts_as_a_stall() {
        let id = TopicPartition::new("orders", 0);
        let began = Instant::now();
        let mut backlog = CopyBacklog::default();
        let idle_times =
            [Duration::ZERO, SEED_TIMEOUT, SEED_TIMEOUT + STALL_TIMEOUT].map(|time| {
                let log = DescribedLog { seeding_replicas: 1, ..DescribedLog::default() };
                backlog.update(
                    [(id.clone(), log)].into(),
                    &[(id.clone(), source(10))].into(),
                    began + time,
                )
            });
        assert_eq!(idle_times, [Duration::ZERO, Duration::ZERO, STALL_TIMEOUT]);
    }

    #[test]
    fn follower_that_seeds_or_copies_counts_as_progress_after_its_leader_is_complete() {
        let id = TopicPartition::new("orders", 0);
        let ends = SourceOffsets::from([(id.clone(), source(10))]);
        for has_enough_replicas in [false, true] {
            let mut backlog = CopyBacklog::default();
            let mut now = Instant::now();
            let steps = [(1, 100), (1, 100), (0, 150), (0, 180), (0, 180), (0, 180)];
            let mut leader_bytes = 200;
            let idle_seconds = steps.map(|(seeding_replicas, replica_bytes)| {
                leader_bytes += 10;
                let log = DescribedLog {
                    size_bytes: leader_bytes,
                    stable_end: 10,
                    lagging_replicas: 1,
                    has_enough_replicas,
                    seeding_replicas,
                    replica_bytes,
                    ..DescribedLog::default()
                };
                now += Duration::from_secs(60);
                backlog.update(StagedLogs::from([(id.clone(), log)]), &ends, now).as_secs()
            });
            assert_eq!(idle_seconds, [0, 0, 0, 0, 60, 120]);
            assert_eq!((backlog.allows_swap, backlog.awaited.len()), (has_enough_replicas, 1));
        }
    }
}
