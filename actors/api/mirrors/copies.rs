//! Whether the log of a partition that this node leads is a copy of the source's.

use mirror::{MirroringState, StoredState};
use protocol::ids::TopicIdPartition;
use raft::MirrorDesired;

use super::describe::{holds_copy, leader_report, should_copy};
use crate::partition::mirror::MirrorReport;
use crate::partition::mirror::preview::Blockage;
use crate::request::broker::Broker;

/// Whether the log of a partition led here is known to have only the source's records. Before the
/// logs are compared, and after a failover, it may have records of its own.
pub async fn is_copy(broker: &Broker, id: TopicIdPartition) -> bool {
    report_of_copy(broker, id).await.is_some()
}

/// Why a partition led here cannot continue mirroring without discarding records, if so.
pub async fn blockage(broker: &Broker, id: TopicIdPartition) -> Option<Blockage> {
    let row = stored_state(broker, id).await?;
    if row.is_outdated() {
        return Some(Blockage::Outdated);
    }
    row.has_diverged.then_some(Blockage::Diverged)
}

/// The state of a partition led here, unless it is paused or stopped.
pub async fn stored_state(broker: &Broker, id: TopicIdPartition) -> Option<StoredState> {
    let report = leader_report(&broker.partitions.get(&id)?).await?;
    report.row.filter(|row| should_copy(row.state))
}

/// The report of a partition whose log is a copy. Returns `None` after a permanent failure,
/// because the source may then have a different log.
pub async fn report_if_following(broker: &Broker, id: TopicIdPartition) -> Option<MirrorReport> {
    report_of_copy(broker, id).await.filter(|report| {
        report.state != MirroringState::Failed
            || report.row.as_ref().is_some_and(|row| row.attempt >= 0)
    })
}

/// Like [`report_if_following`], but also for a copy that an operator has paused. A restore pauses
/// its topics too, because the source has lost what they have.
pub async fn report_if_following_or_paused(
    broker: &Broker,
    id: TopicIdPartition,
) -> Option<MirrorReport> {
    let is_paused = broker.host.image().topics.by_id(id.topic_id).is_some_and(|topic| {
        topic.mirror.as_ref().is_some_and(|member| member.desired == MirrorDesired::Paused)
            && topic.policy.may_follow_source
    });
    if !is_paused {
        return report_if_following(broker, id).await;
    }

    let report = leader_report(&broker.partitions.get(&id)?).await?;
    let has_diverged = report.row.as_ref().is_some_and(|row| row.has_diverged);
    (report.state == MirroringState::Paused && !has_diverged).then_some(report)
}

async fn report_of_copy(broker: &Broker, id: TopicIdPartition) -> Option<MirrorReport> {
    let report = leader_report(&broker.partitions.get(&id)?).await?;
    (should_copy(report.state) && holds_copy(&report)).then_some(report)
}
