//! LocateOffsets (key 1006, version 0), which only brokers send: translates offsets of a mirror's
//! source to positions in the logs led here. It commits nothing, but may raise copy limits.

use std::sync::Arc;

use futures_util::future::join_all;
use mirror::MirroringState;
use mirror::problem::Problem;
use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicIdPartition};
use protocol::messages::locate_offsets_request::LocatePartition;
use protocol::messages::locate_offsets_response::{LocatedOffset, LocatedPartition, LocatedTopic};
use protocol::messages::{LocateOffsetsRequest, LocateOffsetsResponse};
use storage::{ReadView, ServingRole};

use super::copies;
use super::describe::leader_report;
use crate::request::broker::Broker;
use crate::runtime::clock::millis;

/// Handles a LocateOffsets request. Partitions that are not led here, or not known to be copies of
/// the source, have an error: there, the source's offsets mean nothing.
pub async fn locate_offsets(
    broker: &Broker,
    request: &LocateOffsetsRequest,
) -> LocateOffsetsResponse {
    let topics = request.topics.iter().map(async |topic| {
        let partitions = topic.partitions.iter().map(async |requested| {
            let partition = PartitionIndex(requested.partition);
            let id = TopicIdPartition { topic_id: TopicId(topic.topic_id), partition };
            match locate_in_partition(broker, id, requested).await {
                Some(located) => located,
                None => refusal(broker, id, requested).await,
            }
        });
        LocatedTopic { topic_id: topic.topic_id, partitions: join_all(partitions).await }
    });
    LocateOffsetsResponse { error_code: 0, topics: join_all(topics).await }
}

async fn refusal(
    broker: &Broker,
    id: TopicIdPartition,
    requested: &LocatePartition,
) -> LocatedPartition {
    let state = leader_state(broker, id).await;
    let view = leader_view(broker, id).filter(|_| {
        !matches!(state, None | Some(MirroringState::Stopping | MirroringState::Stopped))
    });
    // Such a log may stay as it is until it is stopped.
    let is_halted = matches!(state, Some(MirroringState::Failed | MirroringState::Paused));
    let halted = view.as_ref().filter(|_| is_halted);
    // Only the end means something here: the caller can compare it with the source.
    let with_end = view.as_ref().filter(|_| requested.offsets == [i64::MAX]);
    let diverged = copies::stored_state(broker, id).await.filter(|row| row.has_diverged);
    let reason = diverged.as_ref().and_then(|row| row.reason.as_ref());
    LocatedPartition {
        partition: id.partition.0,
        error_code: ErrorCode::NotLeaderOrFollower.code(),
        has_lost_records: reason.is_some_and(Problem::is_loss_of_records),
        may_have_lost_records: diverged.is_some_and(|row| row.attempt >= 0),
        log_start_offset: halted.map_or(-1, |view| view.log_start().0),
        offsets: with_end.map(|view| locate(view, i64::MAX)).into_iter().collect(),
        ..LocatedPartition::default()
    }
}

async fn leader_state(broker: &Broker, id: TopicIdPartition) -> Option<MirroringState> {
    let report = leader_report(&broker.partitions.get(&id)?).await?;
    Some(report.state)
}

fn leader_view(broker: &Broker, id: TopicIdPartition) -> Option<Arc<ReadView>> {
    let view = broker.partitions.get(&id)?.shared().view();
    view.filter(|view| view.serving().role == ServingRole::Leader)
}

async fn locate_in_partition(
    broker: &Broker,
    id: TopicIdPartition,
    requested: &LocatePartition,
) -> Option<LocatedPartition> {
    let report = copies::report_if_following_or_paused(broker, id).await?;
    let partition = broker.partitions.get(&id)?;
    let view = leader_view(broker, id)?;
    let is_mirroring = report.state == MirroringState::Mirroring;
    if is_mirroring {
        partition.shared().copy_limit.raise(Offset(requested.copy_limit));
    }
    let fetch = partition.shared().confirmation.get();
    Some(LocatedPartition {
        partition: requested.partition,
        error_code: 0,
        is_mirroring,
        last_stable_offset: report.last_stable_offset.0,
        offsets: requested.offsets.iter().map(|offset| locate(&view, *offset)).collect(),
        confirmation_age_ms: fetch.map_or(i64::MAX, |fetch| millis(fetch.sent_at.elapsed())),
        source_leader_id: fetch.map_or(-1, |fetch| fetch.broker),
        source_leader_epoch: fetch.map_or(-1, |fetch| fetch.source_epoch.0),
        ..LocatedPartition::default()
    })
}

/// Moves an offset into the committed part of the log. Its epoch is that of the record before it:
/// a consumer resets if the log does not have the committed epoch.
fn locate(view: &ReadView, offset: i64) -> LocatedOffset {
    let start = view.log_start();
    let end = view.high_watermark();
    let offset = Offset(offset).min(end).max(start);
    let before = Offset(offset.0 - 1).max(start);
    let epoch = if before < end { view.epoch_at(before) } else { None };
    LocatedOffset { offset: offset.0, leader_epoch: epoch.unwrap_or(LeaderEpoch::NONE).0 }
}
