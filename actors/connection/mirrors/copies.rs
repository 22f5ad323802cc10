//! Whether the log of a partition that this node leads is a copy of the source's.

use mirror::MirroringState;
use protocol::ids::TopicIdPartition;

use super::describe::{ask, holds_copy, should_copy};
use crate::connection::broker::Broker;
use crate::partition::mirror::MirrorReport;

/// Whether the log of a partition led here is known to have only what the source has: until that
/// is compared, and after a failover, it may have records of its own.
pub async fn is_copy(broker: &Broker, at: TopicIdPartition) -> bool {
    report_of_copy(broker, at).await.is_some()
}

/// Whether a partition led here was mirroring, and has to discard records to go on.
pub async fn is_blocked_copy(broker: &Broker, at: TopicIdPartition) -> bool {
    let Some(partition) = broker.partitions.get(&at) else { return false };
    let row = ask(&partition).await.and_then(|report| report.row);
    row.is_some_and(|row| should_copy(row.state) && row.has_diverged)
}

/// Like [`is_copy`], but false after a permanent failure: the source's log may be another one.
pub async fn follows_source(broker: &Broker, at: TopicIdPartition) -> bool {
    report_of_copy(broker, at).await.is_some_and(|report| {
        report.state != MirroringState::Failed || report.row.is_some_and(|row| row.attempt >= 0)
    })
}

async fn report_of_copy(broker: &Broker, at: TopicIdPartition) -> Option<MirrorReport> {
    let report = ask(&broker.partitions.get(&at)?).await?;
    (should_copy(report.state) && holds_copy(&report)).then_some(report)
}
