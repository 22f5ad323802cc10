//! The calls on a topic that only the standby's failback makes.

mod markers;
mod pipeline;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use net::Client;
use protocol::batch::{BatchHeader, RecordBatch};
use protocol::ids::{LeaderEpoch, TopicId};
use protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use protocol::queries::EpochQuery;

pub use self::pipeline::Pipeline;
use super::{Isolation, LogMark, PartitionReader, Topic};
use crate::Result;
use crate::admin::topics::TopicDescription;
use crate::admin::{Admin, TIMEOUT};

/// The end of a log that no longer grows, from its first open transaction on. The broker serves
/// none of it as committed, so readers have to know the transactions' outcomes themselves.
#[derive(Debug, Default)]
pub struct UnstableTail {
    /// The last stable offset.
    pub start: i64,
    /// The base offsets of the batches whose transaction was aborted.
    pub aborted: BTreeSet<i64>,
    /// The base offsets of the batches whose transaction has not ended.
    pub open: BTreeSet<i64>,
}

impl UnstableTail {
    pub(super) fn is_committed(&self, batch: &BatchHeader) -> bool {
        let base = batch.base_offset.0;
        !batch.is_control() && !self.aborted.contains(&base) && !self.open.contains(&base)
    }
}

impl Topic {
    /// Stands in for a topic that the cluster does not have. It has no partitions.
    pub fn absent(client: &Client, name: &str) -> Topic {
        let name = name.to_owned();
        let id = TopicId::ZERO;
        let topic = TopicDescription { name, id, is_internal: false, partitions: Vec::new() };
        Topic::new(Admin::new(client.clone(), TIMEOUT), &topic)
    }

    /// Lets readers of committed records go on behind transactions that will never end.
    pub fn set_unstable_tails(&mut self, tails: BTreeMap<i32, UnstableTail>) {
        self.unstable_tails = Arc::new(tails);
    }

    /// The tail that [`Topic::set_unstable_tails`] has set for a partition.
    pub fn unstable_tail(&self, partition: i32) -> Option<&UnstableTail> {
        self.unstable_tails.get(&partition)
    }

    /// Whether a leader of the partition is known, or has been.
    pub fn has_leader(&self, partition: i32) -> bool {
        self.leaders.borrow().contains_key(&partition)
    }

    /// The high watermark, queried on the connection that carries the partition's writes. The
    /// leader has then dealt with those writes, even if they have timed out here.
    pub async fn end_after_writes(&self, partition: i32) -> Result<i64> {
        let in_order = Topic { merges_queries: false, ..self.clone() };
        in_order.end(partition, Isolation::Uncommitted).await
    }

    /// The newest leader epoch of a partition that is not above `leader_epoch`, and the offset
    /// where it ends. `None` if the leader does not know.
    pub async fn epoch_end(
        &self,
        partition: i32,
        leader_epoch: i32,
    ) -> Result<Option<(i32, i64)>> {
        let request = OffsetForLeaderEpochRequest::for_partitions([EpochQuery {
            topic: &self.name,
            partition,
            epoch: LeaderEpoch(leader_epoch),
            current_epoch: LeaderEpoch::NONE,
        }]);
        self.query_leader(partition, request, epoch_end_result).await
    }

    /// Whether the partition's log still continues from `mark`. After a power cut or an unclean
    /// election it may end earlier, or have other records at the same offsets.
    pub async fn has_kept(&self, partition: i32, mark: LogMark) -> Result<bool> {
        let found = self.epoch_end(partition, mark.leader_epoch).await?;
        Ok(match found {
            Some((epoch, end)) if epoch == mark.leader_epoch => end >= mark.end,
            // Retention deletes the epochs together with their records.
            Some(_) | None => self.start(partition).await? >= mark.end,
        })
    }

    /// The first batch that has one of these offsets, even if it is aborted or a marker.
    pub async fn first_batch(
        &self,
        partition: i32,
        offsets: Range<i64>,
    ) -> Result<Option<RecordBatch>> {
        let reader = PartitionReader::new(self, partition, offsets, Isolation::Uncommitted);
        Box::pin(reader.with_fetch_bytes(1).next()).await
    }
}

/// The error code of the only partition, and its epoch and end offset if the leader knows them.
fn epoch_end_result(response: OffsetForLeaderEpochResponse) -> Option<(i16, Option<(i32, i64)>)> {
    let found = response.topics.into_iter().next()?.partitions.into_iter().next()?;
    Some((
        found.error_code,
        (found.end_offset >= 0).then_some((found.leader_epoch, found.end_offset)),
    ))
}
