//! Which records a replica refuses because of full disks. The rules for the whole partition are in
//! `raft/metadata/image/full_disks.rs`, and the log directory guards its reserve by itself.

use std::collections::BTreeSet;

use protocol::batch::{self, BatchHeader};
use protocol::ids::{NodeId, TopicIdPartition};
use raft::MetadataImage;

use super::{PartitionState, ReplicaAppend};
use crate::error::{ActorRefusal, Error};

/// How much of a full disk's reserve a follower may use to get back into the ISR.
const BACKLOG_BYTES_MAX: i64 = 8 << 20;

/// The error for new records, if the image shows that the partition lacks space.
pub(crate) fn refusal(image: &MetadataImage, id: TopicIdPartition) -> Option<ActorRefusal> {
    if !image.lacks_space(id) {
        return None;
    }
    let brokers = image.full_replicas(image.topics.partition(id)?).collect();
    Some(ActorRefusal::DiskFull { brokers })
}

/// Whether a follower copies nothing, because its disk is full and enough others have space.
pub(super) fn has_stopped_copying(
    image: &MetadataImage,
    id: TopicIdPartition,
    follower: NodeId,
) -> bool {
    image.topics.partition(id).is_some_and(|partition| partition.has_full_disk(follower))
        && !image.lacks_space(id)
}

/// Estimates the size of the committed records that a follower lacks, from those it has fetched.
fn backlog_bytes(append: &ReplicaAppend) -> i64 {
    let last = batch::split(append.batches.clone()).map_while(Result::ok).last();
    let fetched = last.map_or(1, |batch| batch.header.next_offset().since(append.fetched_from));
    let missing = append.high_watermark.since(append.fetched_from);
    let bytes = i64::try_from(append.batches.len()).unwrap_or(i64::MAX);
    bytes.saturating_mul(missing) / fetched.max(1)
}

impl PartitionState {
    /// Whether this node's disk has no space for new records of this topic.
    pub(super) fn has_full_disk(&self) -> bool {
        self.host.log_dir().is_ok_and(|logs| logs.space().refuses(self.log_config.priority))
    }

    /// Checks that this leader and enough of its followers have space for new records.
    pub(super) fn check_space(&self) -> Result<(), Error> {
        match refusal(&self.host.image(), self.shared.id()) {
            Some(refusal) => Err(refusal.into()),
            None => self.check_own_space(),
        }
    }

    /// Checks that this follower may append. On a full disk it uses the reserve only if the
    /// partition depends on it, and if it can catch up that way.
    pub(super) fn check_space_to_follow(&self, append: &ReplicaAppend) -> Result<(), Error> {
        let Err(error) = self.check_own_space() else { return Ok(()) };
        let image = self.host.image();
        let id = self.shared.id();
        let me = self.host.node_id();
        let uses_reserve =
            if image.topics.partition(id).is_some_and(|partition| partition.is_in_sync(me)) {
                !has_stopped_copying(&image, id, me)
            } else {
                image.lacks_space(id) && backlog_bytes(append) <= BACKLOG_BYTES_MAX
            };
        if uses_reserve || append.batches.is_empty() { Ok(()) } else { Err(error) }
    }

    /// Keeps a producer's later batches from overtaking this one once there is space again.
    pub(super) fn on_refused_for_space(&mut self, batch: &BatchHeader) {
        if self.leading_epoch().is_some() {
            self.producer_order.on_refused(batch, self.host.clock.now());
            self.note_refusal();
        }
    }

    fn check_own_space(&self) -> Result<(), Error> {
        if self.has_full_disk() {
            let brokers = BTreeSet::from([self.host.node_id()]);
            return Err(ActorRefusal::DiskFull { brokers }.into());
        }
        Ok(())
    }
}
