//! Lowers the offsets that groups committed above the ends of mirror partitions' logs, on all
//! coordinators. Owns the search for them and the retries; each decides which offsets change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coordinator::{GroupCommand, GroupResponse, LogCut};
use futures_util::future::join_all;
use protocol::error_code::ErrorCode;
use protocol::ids::{NodeId, PartitionIndex, TopicId, TopicIdPartition};
use protocol::messages::lower_offsets_request::Cut;
use protocol::messages::lower_offsets_response::CoordinatorResult;
use protocol::messages::{LowerOffsetsRequest, LowerOffsetsResponse};
use raft::MetadataImage;
use tokio::time::Instant;

use super::{ShardId, ShardKind, Shards, locate};
use crate::backoff::Backoff;
use crate::batcher::{Batch, Batcher};
use crate::error::Error;
use crate::host::Host;
use crate::leader_client;

/// Deadline for finding and calling all coordinators.
const DEADLINE: Duration = Duration::from_secs(10);

/// Deadline for one request, including the replication of the lowered offsets.
const CALL_DEADLINE: Duration = Duration::from_secs(5);

/// Lowers offsets for the partitions of a node. Cuts that come together share requests, because a
/// failover stops many partitions at once.
#[derive(Debug, Clone, Default)]
pub struct OffsetLowering {
    cuts: Batcher<(), LogCut, ()>,
}

impl OffsetLowering {
    /// Lowers the offsets above a cut on every coordinator, which may be on other nodes.
    ///
    /// # Errors
    /// One of them did not succeed in time.
    pub async fn lower(&self, host: &Arc<Host>, cut: LogCut) -> Result<(), Error> {
        let at = TopicIdPartition {
            topic_id: TopicId(cut.topic_id),
            partition: PartitionIndex(cut.partition),
        };
        let host = Arc::clone(host);
        let send = move |(), batch| lower_everywhere(Arc::clone(&host), batch);
        let lowered = self.cuts.submit((), at, cut, send).await;
        lowered.ok_or(Error::NoAnswer { what: "a group coordinator" })
    }
}

async fn lower_everywhere(host: Arc<Host>, batch: Batch<LogCut, ()>) {
    let mut backoff = Backoff::until(Instant::now() + DEADLINE);
    let count = locate::partition_count(&host.image(), ShardKind::Group).unwrap_or(0);
    let mut remaining: BTreeSet<i32> = (0..count).collect();
    loop {
        // Where nobody waits any more, clients may have committed newer offsets.
        let cuts = batch.items();
        if cuts.is_empty() {
            return;
        }
        let mut leaders: BTreeMap<NodeId, Vec<i32>> = BTreeMap::new();
        for partition in &remaining {
            if let Some(leader) = leader_of(&host.image(), *partition) {
                leaders.entry(leader).or_default().push(*partition);
            }
        }
        let calls = leaders.into_iter().map(|(leader, led)| call(&host, leader, led, &cuts));
        let answers = join_all(calls).await.into_iter().flatten();
        for result in answers.flat_map(|answer| answer.coordinators) {
            if result.error_code == 0 {
                remaining.remove(&result.partition);
            }
        }
        if remaining.is_empty() {
            return batch.reply_to_all(&());
        }
        if !backoff.wait().await {
            return tracing::debug!(?remaining, "offsets above a cut were not lowered");
        }
    }
}

fn leader_of(image: &MetadataImage, partition: i32) -> Option<NodeId> {
    locate::leader(image, ShardId { kind: ShardKind::Group, partition: PartitionIndex(partition) })
}

async fn call(
    host: &Host,
    leader: NodeId,
    coordinators: Vec<i32>,
    cuts: &[(TopicIdPartition, LogCut)],
) -> Option<LowerOffsetsResponse> {
    let cuts = cuts.iter().map(|(_, cut)| Cut {
        topic_name: cut.topic.clone(),
        topic_id: cut.topic_id,
        partition: cut.partition,
        offset: cut.offset,
        leader_epoch: cut.leader_epoch,
    });
    let request = LowerOffsetsRequest { cuts: cuts.collect(), coordinators: coordinators.clone() };
    let leads = |image: &MetadataImage| {
        coordinators.iter().any(|partition| leader_of(image, *partition) == Some(leader))
    };
    let answer = leader_client::call(host, leader, request.into(), CALL_DEADLINE, leads).await;
    answer.ok()?.try_into().ok()
}

/// Handles a LowerOffsets request with this node's coordinators.
pub async fn serve(shards: &Shards, request: LowerOffsetsRequest) -> LowerOffsetsResponse {
    let cuts = request.cuts.into_iter().map(|cut| LogCut {
        topic: cut.topic_name,
        topic_id: cut.topic_id,
        partition: cut.partition,
        offset: cut.offset,
        leader_epoch: cut.leader_epoch,
    });
    let cuts: Vec<LogCut> = cuts.collect();
    let results = request.coordinators.into_iter().map(|partition| {
        let cuts = cuts.clone();
        async move {
            let error_code = lower(shards, PartitionIndex(partition), cuts).await.code();
            CoordinatorResult { partition, error_code }
        }
    });
    LowerOffsetsResponse { error_code: 0, coordinators: join_all(results).await }
}

async fn lower(shards: &Shards, partition: PartitionIndex, cuts: Vec<LogCut>) -> ErrorCode {
    let shard = match locate::group_shard_of(shards, partition) {
        Ok(shard) => shard,
        Err(refusal) => return refusal.code(),
    };
    match shard.call(GroupCommand::LogsCut(cuts), CALL_DEADLINE).await {
        Ok(GroupResponse::LogsCut(code)) => code,
        Ok(_) => ErrorCode::UnknownServerError,
        Err(error) => error.code(),
    }
}
