//! Applies a leader's response to this node's followers: appends its records, or truncates a log
//! that diverges.

use std::panic::AssertUnwindSafe;

use bytes::Bytes;
use futures_util::FutureExt;
use imbl::OrdMap;
use mirror::epochs::EpochEnd;
use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicIdPartition};
use protocol::messages::FetchResponse;
use protocol::messages::fetch_response::{self, PartitionData};
use storage::CompactionReach;
use storage::epochs::EpochStart;
use tokio::task::JoinSet;

use super::{APPEND_TIMEOUT, Applied, Follower, RoundOutcome};
use crate::error::Error;
use crate::partition::{
    Divergence, FollowerPosition, PartitionHandle, Partitions, ReplicaAppend, same_epochs,
};

/// Hands every partition its part of the response and waits until all have stored it.
pub(super) async fn apply(
    partitions: &Partitions,
    followers: &OrdMap<TopicIdPartition, Follower>,
    response: FetchResponse,
) -> RoundOutcome {
    let code = ErrorCode::from_code(response.error_code);
    if code != ErrorCode::None {
        return RoundOutcome::Refused(code);
    }
    // One append runs here. It is often the only one, and its task would wake another thread.
    let (mut first, mut appends) = (None, JoinSet::new());
    for topic in response.responses {
        let topic_id = TopicId(topic.topic_id);
        for data in topic.partitions {
            let id =
                TopicIdPartition { topic_id, partition: PartitionIndex(data.partition_index) };
            if let Some(follower) = followers.get(&id) {
                let (follower, running) = (follower.clone(), partitions.get(&id));
                let append = async move { (id, apply_partition(running, &follower, data).await) };
                if first.is_none() {
                    first = Some(Box::pin(append));
                } else {
                    appends.spawn(append);
                }
            }
        }
    }
    let mut applied = Vec::new();
    if let Some(first) = first {
        match AssertUnwindSafe(first).catch_unwind().await {
            Ok(result) => applied.push(result),
            Err(_panic) => tracing::error!("an append panicked"),
        }
    }
    while let Some(joined) = appends.join_next().await {
        match joined {
            Ok(result) => applied.push(result),
            Err(error) => tracing::error!(%error, "an append task failed"),
        }
    }
    RoundOutcome::Responded { session_id: response.session_id, applied }
}

async fn apply_partition(
    running: Option<PartitionHandle>,
    follower: &Follower,
    data: PartitionData,
) -> Result<Applied, Error> {
    let leader_epoch = follower.leader_epoch;
    let gone = Error::NoReply { what: "the follower" };
    // After a swap, the partition that runs has another log than the one that was fetched for.
    let running = running.filter(|it| it.shared().incarnation == follower.shared.incarnation);
    let partition = running.ok_or(gone)?;
    let start = same_epochs::log_start(&data);
    match ErrorCode::from_code(data.error_code) {
        ErrorCode::None => {}
        ErrorCode::OffsetOutOfRange => {
            let reset = partition.out_of_range(leader_epoch, start, APPEND_TIMEOUT).await;
            return reset.map(|_| Applied::Truncated);
        }
        code => return Err(Error::from_code(code)),
    }
    let (known, batches) =
        same_epochs::split_at(&data.records.unwrap_or_default(), follower.log_end);
    let diverging = match data.diverging_epoch {
        diverging if diverging.epoch >= 0 || diverging.end_offset >= 0 => Some(EpochEnd {
            epoch: LeaderEpoch(diverging.epoch),
            end_offset: Offset(diverging.end_offset),
        }),
        _ => divergence_in(&partition, known.clone()).await?,
    };
    if let Some(common) = diverging {
        let divergence =
            Divergence { leader_epoch, common, committed: Offset(data.high_watermark) };
        let before = partition.shared().view().map(|view| FollowerPosition::of(&view));
        let after = partition.diverged(divergence, APPEND_TIMEOUT).await?;
        if before == Some(after) {
            // The logs diverge below this one's start, so a retry would get the same response.
            partition.out_of_range(leader_epoch, start, APPEND_TIMEOUT).await?;
        }
        return Ok(Applied::Truncated);
    }
    if batches.is_empty() && !known.is_empty() {
        return Ok(Applied::Continued);
    }
    let applied = if batches.is_empty() { Applied::Nothing } else { Applied::Continued };
    let append = ReplicaAppend {
        fetched_from: follower.log_end,
        leader_epoch,
        batches,
        high_watermark: Offset(data.high_watermark),
        log_start: Offset(data.log_start_offset),
        newer_epochs: data.newer_epochs.iter().map(epoch_start).collect(),
        compacted: data.compaction_reaches.iter().map(compaction_reach).collect(),
    };
    partition.replica_append(append, APPEND_TIMEOUT).await.map(|_| applied)
}

/// Where this log diverges from the leader's, according to records that both should have.
async fn divergence_in(
    partition: &PartitionHandle,
    known: Bytes,
) -> Result<Option<EpochEnd>, Error> {
    match partition.shared().view() {
        Some(view) => Ok(same_epochs::divergence(&view, known).await?),
        None => Ok(None),
    }
}

fn epoch_start(epoch: &fetch_response::EpochStart) -> EpochStart {
    EpochStart { epoch: LeaderEpoch(epoch.leader_epoch), start: Offset(epoch.start_offset) }
}

fn compaction_reach(reach: &fetch_response::CompactionReach) -> CompactionReach {
    let epoch = LeaderEpoch(reach.leader_epoch);
    CompactionReach::new(Offset(reach.end_offset), epoch, reach.at_source)
}
