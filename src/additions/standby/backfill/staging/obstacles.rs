//! Explains why staging logs that have been copied cannot be swapped in.

use mirror::standby::staging::SwapObstacle;
use protocol::ids::TopicPartition;
use tokio::time::Instant;

use crate::backfill::comparison::transactions::TRANSACTION_TIMEOUT_MAX;
use crate::backfill::offsets::SourceOffsets;
use crate::codes::FailbackFailure;
use crate::requests::staging::StagedLogs;

/// An open transaction that keeps a complete staging log from being stable, and the time when it
/// was first seen. It is not an error until it has lasted longer than the source allows, whether
/// or not the log grows.
#[derive(Default)]
pub(super) struct BlockingTransaction(Option<(TopicPartition, i64, Instant)>);

impl BlockingTransaction {
    /// Its partition and its first offset, as of the last check.
    pub(super) fn get(&self) -> Option<(&TopicPartition, i64)> {
        self.0.as_ref().map(|(id, offset, _)| (id, *offset))
    }

    pub(super) fn check(
        &mut self,
        logs: &StagedLogs,
        ends: &SourceOffsets,
        now: Instant,
    ) -> Result<(), FailbackFailure> {
        let blocked = logs.iter().find(|(id, log)| {
            ends.get(*id)
                .is_some_and(|end| log.stable_end < end.get() && end.get() <= log.high_watermark)
        });
        let known = self.0.take();
        let Some((id, log)) = blocked else { return Ok(()) };
        let known = known.filter(|(other, offset, _)| other == id && *offset == log.stable_end);
        let since = known.map_or(now, |(.., since)| since);
        if now - since >= TRANSACTION_TIMEOUT_MAX {
            let partition = id.clone();
            let offset = log.stable_end;
            return Err(FailbackFailure::StagingTransactionOpen { partition, offset });
        }
        self.0 = Some((id.clone(), log.stable_end, since));
        Ok(())
    }
}

/// The failure of a run whose last attempt to swap has met these obstacles.
pub fn swap_failure(obstacles: &[(TopicPartition, SwapObstacle)]) -> FailbackFailure {
    let Some((_, first)) = obstacles.first() else { return FailbackFailure::SwapFailed };
    let same = obstacles.iter().filter(|(_, obstacle)| obstacle == first);
    let partitions = same.map(|(id, _)| id.clone()).collect();
    match first {
        SwapObstacle::NoLeader | SwapObstacle::Unsettled | SwapObstacle::Behind => {
            FailbackFailure::StagingNotReady { partitions }
        }
        SwapObstacle::TooFewReplicas => FailbackFailure::TooFewStagingReplicas { partitions },
        SwapObstacle::OtherRecords | SwapObstacle::StartsTooLate => {
            FailbackFailure::StagingDiffers { partitions }
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::messages::describe_staged_topics_response::DescribedLog;

    use super::*;
    use crate::backfill::offsets::source;

    #[test]
    fn transaction_that_stays_open_ends_the_wait_although_the_log_grows() {
        let id = TopicPartition::new("t", 0);
        let began = Instant::now();
        let mut blocking = BlockingTransaction::default();
        let mut check = |stable_end, high_watermark, minutes: u64| {
            let log = DescribedLog { stable_end, high_watermark, ..Default::default() };
            let logs = [(id.clone(), log)].into();
            let ends = [(id.clone(), source(20))].into();
            blocking.check(&logs, &ends, began + std::time::Duration::from_secs(minutes * 60))
        };
        assert!(check(5, 19, 0).is_ok() && check(5, 20, 20).is_ok() && check(6, 30, 40).is_ok());
        assert!(check(6, 30, 55).is_ok(), "Kafka allows transactions of 15 minutes");
        assert!(matches!(
            check(6, 40, 56),
            Err(FailbackFailure::StagingTransactionOpen { offset: 6, .. })
        ));
    }
}
