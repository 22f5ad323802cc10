//! Applies a leader's response to this node's followers: appends its records, or truncates a log
//! that diverges.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};
use imbl::OrdMap;
use mirror::epochs::EpochEnd;
use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId, TopicIdPartition};
use protocol::messages::FetchResponse;
use protocol::messages::fetch_response::{self, PartitionData};
use raft::MetadataImage;
use storage::CompactionReach;
use storage::epochs::EpochStart;

use super::{APPEND_TIMEOUT, Applied, Follower, RoundOutcome};
use crate::error::Error;
use crate::host::Host;
use crate::partition::{
    Divergence, FollowerPosition, PartitionHandle, ReplicaAppend, RunningPartitions, same_epochs,
};
use crate::replicas::leader_log::{self, check_transfer};

/// Hands every partition its part of the response and waits until all have stored it.
pub(super) async fn apply(
    host: &Arc<Host>,
    leader: NodeId,
    partitions: &RunningPartitions,
    followers: &OrdMap<TopicIdPartition, Follower>,
    response: FetchResponse,
) -> RoundOutcome {
    let code = ErrorCode::from_code(response.error_code);
    if code != ErrorCode::None {
        return RoundOutcome::Refused(code);
    }
    let mut applied = Vec::new();
    let mut appends = Vec::new();
    let comparisons = FuturesUnordered::new();
    for topic in response.responses {
        let topic_id = TopicId(topic.topic_id);
        for data in topic.partitions {
            let id =
                TopicIdPartition { topic_id, partition: PartitionIndex(data.partition_index) };
            let Some(follower) = followers.get(&id) else { continue };
            // After a swap, the partition that runs has another log than the one fetched for.
            let is_same_log = |handle: &PartitionHandle| {
                handle.shared().incarnation == follower.shared.incarnation
            };
            let Some(partition) = partitions.get(&id).filter(is_same_log) else {
                applied.push((id, Err(Error::NoReply { what: "the follower" })));
                continue;
            };
            let records = data.records.as_slice();
            let checksum = data.prefix_checksum;
            if let Err(error) = check_transfer(host, leader, records, checksum) {
                applied.push((id, Err(error)));
                continue;
            }
            let fetched = Fetched::new(data, follower);
            if fetched.only_continues_log() {
                // This is one message, which is sent now. It needs no task of its own.
                appends.push((id, append(&partition, fetched)));
            } else {
                comparisons
                    .push(async move { (id, compare(host, leader, &partition, fetched).await) });
            }
        }
    }
    for (id, append) in appends {
        applied.push((id, append.await));
    }
    applied.extend(comparisons.collect::<Vec<_>>().await);
    RoundOutcome::Responded { session_id: response.session_id, applied }
}

/// One partition's part of a response.
struct Fetched {
    /// The leader epoch and the offset of the request.
    leader_epoch: LeaderEpoch,
    from: Offset,
    /// The batches that begin below the end of this log.
    known: Bytes,
    /// The batches to append: all but those that the leader has sent for a comparison.
    new: Bytes,
    /// Everything but the batches.
    data: PartitionData,
}

impl Fetched {
    fn new(mut data: PartitionData, follower: &Follower) -> Fetched {
        let records = data.records.take().unwrap_or_default();
        let (known, new) = same_epochs::split_at(&records, follower.log_end);
        let new = if data.is_comparison { new } else { records };
        Fetched { leader_epoch: follower.leader_epoch, from: follower.log_end, known, new, data }
    }

    /// Where the leader says that the logs diverge.
    fn divergence(&self) -> Option<EpochEnd> {
        let diverging = &self.data.diverging_epoch;
        (diverging.epoch >= 0 || diverging.end_offset >= 0).then_some(EpochEnd {
            epoch: LeaderEpoch(diverging.epoch),
            end_offset: Offset(diverging.end_offset),
        })
    }

    /// Whether there is no error, and nothing to compare.
    fn only_continues_log(&self) -> bool {
        self.data.error_code == ErrorCode::None.code()
            && self.divergence().is_none()
            && self.known.is_empty()
    }
}

/// Sends the new batches and the leader's offsets to the partition, and returns the result later.
fn append(
    partition: &PartitionHandle,
    Fetched { leader_epoch, from, new, data, .. }: Fetched,
) -> impl Future<Output = Result<Applied, Error>> + use<> {
    let applied = if new.is_empty() { Applied::Nothing } else { Applied::Continued };
    let append = ReplicaAppend {
        fetched_from: from,
        leader_epoch,
        batches: new,
        high_watermark: Offset(data.high_watermark),
        log_start: Offset(data.log_start_offset),
        newer_epochs: data.newer_epochs.iter().map(epoch_start).collect(),
        compacted: data.compaction_reaches.iter().map(compaction_reach).collect(),
    };
    partition.replica_append(append, APPEND_TIMEOUT).map(move |position| position.map(|_| applied))
}

/// Finds out whether this log continues in the leader's. If so, appends to it, and otherwise
/// truncates it.
async fn compare(
    host: &Host,
    leader: NodeId,
    partition: &PartitionHandle,
    fetched: Fetched,
) -> Result<Applied, Error> {
    let leader_epoch = fetched.leader_epoch;
    let start = same_epochs::log_start(&fetched.data);
    match ErrorCode::from_code(fetched.data.error_code) {
        ErrorCode::None => {}
        ErrorCode::OffsetOutOfRange => {
            let reset = partition.out_of_range(leader_epoch, start, APPEND_TIMEOUT).await;
            return reset.map(|_| Applied::Truncated);
        }
        code => return Err(Error::from_code(code)),
    }
    let diverging = match fetched.divergence() {
        Some(common) => Some(common),
        None if fetched.data.is_comparison => {
            divergence_in(partition, fetched.known.clone()).await?
        }
        // The batch that overlaps this log may only have a damaged offset, so it decides nothing.
        None => {
            let earlier = read_earlier_batches(host, leader, partition, &fetched).await?;
            divergence_in(partition, earlier).await?
        }
    };
    if let Some(common) = diverging {
        let committed = Offset(fetched.data.high_watermark);
        let divergence = Divergence { leader_epoch, common, committed };
        let before = partition.shared().view().map(|view| FollowerPosition::of(&view));
        let after = partition.diverged(divergence, APPEND_TIMEOUT).await?;
        if before == Some(after) {
            // The logs diverge below this one's start, so a retry would get the same response.
            partition.out_of_range(leader_epoch, start, APPEND_TIMEOUT).await?;
        }
        return Ok(Applied::Truncated);
    }
    if fetched.new.is_empty() {
        return Ok(Applied::Continued);
    }
    append(partition, fetched).await
}

/// Reads batches of the leader that show whether two leaders have used this log's newest epoch, as
/// they may after the controllers were restored.
///
/// That is the batch in the place of this log's last record, if the leader has committed it.
/// Otherwise they are the epoch's first ones, and also if compaction may have removed that record,
/// because the read could then return the suspect batch again.
async fn read_earlier_batches(
    host: &Host,
    leader: NodeId,
    partition: &PartitionHandle,
    fetched: &Fetched,
) -> Result<Bytes, Error> {
    let replica = partition.shared();
    let epoch = fetched.leader_epoch;
    let Some(offsets) = replica.view().and_then(|view| same_epochs::newest_epoch(&view)) else {
        return Ok(Bytes::new());
    };

    let leads = |image: &MetadataImage| {
        image.logs().partition(replica.id()).is_some_and(|known| known.leader_epoch == epoch)
    };
    let read = |from| async move {
        let data =
            Box::pin(leader_log::fetch(host, replica, (leader, epoch), from, leads)).await?;
        match ErrorCode::from_code(data.error_code) {
            ErrorCode::None => Ok(data),
            code => Err(Error::from_code(code)),
        }
    };

    let first = offsets.start.max(Offset(fetched.data.log_start_offset));
    if first >= offsets.end {
        return Ok(Bytes::new());
    }

    if Offset(fetched.data.high_watermark) > offsets.end {
        let last = read(Offset(offsets.end.0 - 1)).await?;
        if last.compaction_reaches.is_empty() {
            return Ok(last.records.unwrap_or_default());
        }
    }
    Ok(read(first).await?.records.unwrap_or_default())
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

pub(super) fn epoch_start(epoch: &fetch_response::EpochStart) -> EpochStart {
    EpochStart { epoch: LeaderEpoch(epoch.leader_epoch), start: Offset(epoch.start_offset) }
}

pub(in crate::replicas) fn compaction_reach(
    reach: &fetch_response::CompactionReach,
) -> CompactionReach {
    let epoch = LeaderEpoch(reach.leader_epoch);
    CompactionReach::new(Offset(reach.end_offset), epoch, reach.at_source)
}
