//! Fetches for topics that have another id at the source: staging topics, and restored ones. The
//! mirror never assigns a live topic and its staging topic at the same time.

use std::collections::BTreeMap;

use net::Connection;
use protocol::ids::{LeaderEpoch, PartitionIndex, TopicId, TopicIdPartition};
use protocol::messages::FetchRequest;
use raft::MetadataImage;

use crate::mirrors::mirror_fetcher::history_check::HistoryCheck;
use crate::mirrors::mirror_fetcher::{AssignedPartition, MirrorFetcherState};
use crate::partition::mirror::services::SourcePartition;
use crate::replicas::fetch_session::FetchLimits;

/// What a fetcher remembers about staging topics.
#[derive(Debug, Default)]
pub(in crate::mirrors::mirror_fetcher) struct StagingTopics {
    /// The ids of the topics that receive records, by the source's ids, where the two differ.
    ids: BTreeMap<TopicId, TopicId>,
    /// The staging logs that were following the source when they were released, by live partition.
    checked: BTreeMap<(TopicId, PartitionIndex), CheckedLog>,
}

/// A history check that still holds after a swap. Repeating it would read a batch of every
/// partition, and forwarded writes would have to wait for that.
#[derive(Debug)]
struct CheckedLog {
    staging_id: TopicId,
    source_epoch: LeaderEpoch,
    /// Once this has closed, the source may have been restored from a backup.
    connection: Connection,
}

impl StagingTopics {
    /// The topic that receives the records which the source sends for `topic_id`.
    pub(in crate::mirrors::mirror_fetcher) fn receiver_of(&self, topic_id: TopicId) -> TopicId {
        self.ids.get(&topic_id).copied().unwrap_or(topic_id)
    }

    /// Notes which topic receives a partition's records, and returns whether its log has to be
    /// compared with the source's.
    pub(in crate::mirrors::mirror_fetcher) fn on_assign(
        &mut self,
        partition: &SourcePartition,
        source_epoch: LeaderEpoch,
        image: &MetadataImage,
    ) -> HistoryCheck {
        let live_id = partition.topic_id;
        let checked = self.checked.remove(&(live_id, partition.partition));
        let receiver = partition.id().topic_id;
        if receiver == partition.source_id {
            self.ids.remove(&partition.source_id);
        } else {
            self.ids.insert(partition.source_id, receiver);
        }
        if partition.staging_id.is_some() {
            return HistoryCheck::Due;
        }
        let swap = image.topics.by_id(live_id).and_then(|topic| topic.swap.as_ref());
        let is_checked = checked.zip(swap).is_some_and(|(checked, swap)| {
            checked.staging_id == swap.staging_id
                && checked.source_epoch == source_epoch
                && !checked.connection.is_closed()
        });
        if is_checked { HistoryCheck::Done } else { HistoryCheck::Due }
    }
}

impl MirrorFetcherState {
    pub(in crate::mirrors::mirror_fetcher) fn is_staging(&self, id: TopicIdPartition) -> bool {
        self.partitions.get(&id).is_some_and(|assigned| assigned.partition.staging_id.is_some())
    }

    /// Prepares for the successor of a partition that has just been released.
    pub(in crate::mirrors::mirror_fetcher) fn prepare_for_successor(
        &mut self,
        assigned: &AssignedPartition,
    ) {
        let AssignedPartition { partition, source_epoch, history, parked, .. } = assigned;
        // The session would ask the source to forget an id that it does not know, or one that the
        // successor uses too.
        self.renew |= partition.id().topic_id != partition.source_id;
        let Some(staging_id) = partition.staging_id else { return };
        let link = self.client.reconnecting(self.id.broker, self.lane(self.second_lane));
        if *history == HistoryCheck::Done
            && !parked
            && !self.was_interrupted
            && let Some(connection) = link.open_connection()
        {
            let checked = CheckedLog { staging_id, source_epoch: *source_epoch, connection };
            self.staging.checked.insert((partition.topic_id, partition.partition), checked);
        }
    }

    /// The session's next request, with the topic ids that the source knows.
    pub(in crate::mirrors::mirror_fetcher) fn next_request(
        &mut self,
        limits: FetchLimits,
    ) -> FetchRequest {
        let mut request = self.session.next_request(limits);
        let fetched = request.topics.iter_mut().map(|topic| &mut topic.topic_id);
        let forgotten = request.forgotten_topics_data.iter_mut().map(|topic| &mut topic.topic_id);
        for id in fetched.chain(forgotten) {
            let topic_id = TopicId(*id);
            let at = |index| TopicIdPartition { topic_id, partition: PartitionIndex(index) };
            if let Some((_, assigned)) = self.partitions.range(at(0)..=at(i32::MAX)).next() {
                *id = assigned.partition.source_id.0;
            }
        }
        request
    }
}
