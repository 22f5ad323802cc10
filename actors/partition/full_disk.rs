//! Which records a replica refuses because of full disks. The rules for the whole partition are in
//! `raft/metadata/image/full_disks.rs`, and the log directory guards its reserve by itself.

use std::collections::BTreeSet;

use protocol::ids::TopicIdPartition;
use raft::MetadataImage;

use super::PartitionState;
use crate::error::{Error, Refusal};

/// The refusal that a partition's new records get, if the image shows that it lacks space.
pub(crate) fn refusal(image: &MetadataImage, id: TopicIdPartition) -> Option<Refusal> {
    if !image.lacks_space(id) {
        return None;
    }
    let brokers = image.full_replicas(image.topics.partition(id)?).collect();
    Some(Refusal::DiskFull { brokers })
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
    /// partition depends on it.
    pub(super) fn check_space_to_follow(&self) -> Result<(), Error> {
        let Err(error) = self.check_own_space() else { return Ok(()) };
        let (image, id) = (self.host.image(), self.shared.id());
        let partition = image.topics.partition(id);
        let is_in_sync = partition.is_some_and(|it| it.is_in_sync(self.host.node_id()));
        if is_in_sync || image.lacks_space(id) { Ok(()) } else { Err(error) }
    }

    fn check_own_space(&self) -> Result<(), Error> {
        if self.has_full_disk() {
            let brokers = BTreeSet::from([self.host.node_id()]);
            return Err(Refusal::DiskFull { brokers }.into());
        }
        Ok(())
    }
}
