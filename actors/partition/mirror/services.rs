//! The services that a mirror partition needs: the source (through its mirror), the coordinator
//! that stores its state, and the controller. It defines the calls only; each returns once, within
//! a timeout that the implementation sets.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use mirror::problem::Problem;
use mirror::truncation::CommonPrefix;
use mirror::{SourceError, SourceFacts, StoredState};
use protocol::batch::RecordBatch;
use protocol::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicIdPartition, TopicName};
use protocol::messages::record_mirror_events_request::PartitionEvent;
use protocol::messages::record_mirror_stops_request::StoppedPartition;
use raft::{MetadataImage, MirrorName, TopicImage};
use storage::ReadView;
use tokio::time::Instant;

use crate::error::Error;
use crate::runtime::retries::Retries;

/// The pauses before another log is asked again, and for how long it is.
const READ_RETRIES: Retries = Retries::doubling_ms(100, 2_000);
const READ_TIME_MAX: Duration = Duration::from_secs(15);

/// A mirrored partition, with what the source's APIs need to identify it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourcePartition {
    /// The topic's name, the same on both sides.
    pub topic: TopicName,
    /// The topic's id in this cluster.
    pub topic_id: TopicId,
    /// The topic's id in requests to the source. That differs if the source's topic was created by
    /// a failback or a restore, or had no id at first. The mirror corrects it when it scans the
    /// source's topics.
    pub source_id: TopicId,
    /// The partition's index.
    pub partition: PartitionIndex,
    /// The staging topic that receives the records instead. The source never sees this id.
    pub staging_id: Option<TopicId>,
}

impl SourcePartition {
    /// A partition that is copied into the topic of the same name.
    pub fn new(topic: TopicName, topic_id: TopicId, partition: PartitionIndex) -> SourcePartition {
        SourcePartition { topic, topic_id, source_id: topic_id, partition, staging_id: None }
    }

    /// The source partition that a partition of `topic` copies. A staging topic goes by its live
    /// topic's name and id.
    pub fn of(
        image: &MetadataImage,
        topic: &TopicImage,
        partition: PartitionIndex,
    ) -> SourcePartition {
        let live = image.logs().topic_of(topic);
        let own = SourcePartition::new(live.name.clone(), live.id, partition);
        match topic.policy.replaces {
            Some(replaced) => SourcePartition {
                source_id: replaced.source_id,
                staging_id: Some(topic.id),
                ..own
            },
            None => SourcePartition { source_id: image.mirrors.source_topic_id(topic.id), ..own },
        }
    }

    /// The partition here that receives its records.
    pub fn id(&self) -> TopicIdPartition {
        TopicIdPartition {
            topic_id: self.staging_id.unwrap_or(self.topic_id),
            partition: self.partition,
        }
    }
}

/// Why the state of a partition was not read or stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreError {
    /// Another leader has written a state, or this leader has written a later one.
    Fenced,
    /// No coordinator replied in time.
    Unavailable,
}

/// Reads another log of the same partition.
pub trait LogReader: Send {
    /// From the log's start to its high watermark. Fails if the leader has changed since the last
    /// call.
    fn offsets(&mut self) -> BoxFuture<'_, Result<Range<Offset>, Problem>>;

    /// The last stable offset, as a fetch at `offset` shows it.
    fn stable_end(&mut self, offset: Offset) -> BoxFuture<'_, Result<Offset, Problem>>;

    /// Some batches from `offset` on, and the high watermark of the same response. The last batch
    /// may be incomplete.
    fn read(&mut self, offset: Offset) -> BoxFuture<'_, Result<(Bytes, Offset), Problem>>;
}

/// Reads, and retries for a while, so that a broken connection does not end a long pass.
pub(crate) async fn read_patiently(
    other: &mut dyn LogReader,
    from: Offset,
) -> Result<(Bytes, Offset), Problem> {
    let mut retries = READ_RETRIES;
    let deadline = Instant::now() + READ_TIME_MAX;

    loop {
        let read = other.read(from).await;
        let has_batches = read.as_ref().is_ok_and(|(batches, _)| !batches.is_empty());
        if has_batches || !retries.wait_before(deadline).await {
            return read;
        }
    }
}

/// The services that partitions of mirror topics use.
pub trait MirrorServices: fmt::Debug + Send + Sync {
    /// The stored state of a partition; `None` if there is none.
    fn read_state(
        &self,
        mirror: &MirrorName,
        partition: TopicIdPartition,
    ) -> BoxFuture<'static, Result<Option<StoredState>, StoreError>>;

    /// Stores a state durably.
    fn write_state(
        &self,
        mirror: &MirrorName,
        partition: TopicIdPartition,
        state: StoredState,
    ) -> BoxFuture<'static, Result<(), StoreError>>;

    /// The source's leader epoch, its last mirror epoch for this cluster, and whether it mirrors
    /// the partition from here.
    fn source_facts(
        &self,
        mirror: &MirrorName,
        partition: SourcePartition,
    ) -> BoxFuture<'static, Result<SourceFacts, SourceError>>;

    /// Compares `log` with the source's, from `epoch` down. The epochs are those of
    /// [`mirror::MirrorEffect::CompareLogs`].
    fn compare_logs(
        &self,
        mirror: &MirrorName,
        partition: SourcePartition,
        epoch: LeaderEpoch,
        backfilled_epoch: LeaderEpoch,
        log: Arc<ReadView>,
    ) -> BoxFuture<'static, Result<CommonPrefix, SourceError>>;

    /// The source's batches at these offsets, as far as it has them, and the batch that follows
    /// each range.
    fn fetch_again(
        &self,
        mirror: &MirrorName,
        partition: SourcePartition,
        damaged: Vec<Range<Offset>>,
    ) -> BoxFuture<'static, Result<Vec<RecordBatch>, SourceError>>;

    /// A reader of the partition's log at the source; `None` while the mirror does not run here.
    fn source_reader(
        &self,
        mirror: &MirrorName,
        partition: SourcePartition,
    ) -> Option<Box<dyn LogReader>>;

    /// The topic's `delete.retention.ms` at the source, if the source reveals it.
    fn tombstone_retention_ms(
        &self,
        mirror: &MirrorName,
        topic: TopicName,
    ) -> BoxFuture<'static, Result<Option<i64>, Problem>>;

    /// Has the controller record that the log is about to be truncated or emptied.
    fn record_truncation(
        &self,
        id: TopicIdPartition,
        event: PartitionEvent,
    ) -> BoxFuture<'static, Result<(), Error>>;

    /// Whether the source responds at all.
    fn probe_source(&self, mirror: &MirrorName) -> BoxFuture<'static, Result<(), SourceError>>;

    /// Assigns the partition to the mirror's fetchers, as soon as the mirror runs.
    fn start_fetching(
        &self,
        mirror: &MirrorName,
        partition: SourcePartition,
        leader_epoch: LeaderEpoch,
    ) -> BoxFuture<'static, ()>;

    /// Stops the fetching. Returns when no append of a fetcher is in progress and none will
    /// follow.
    fn stop_fetching(
        &self,
        mirror: &MirrorName,
        partition: SourcePartition,
    ) -> BoxFuture<'static, Result<(), Error>>;

    /// Makes the controller raise the leader epoch above `min`. The new epoch arrives with the
    /// image.
    fn bump_leader_epoch(
        &self,
        partition: TopicIdPartition,
        min: LeaderEpoch,
    ) -> BoxFuture<'static, Result<(), Error>>;

    /// Makes the controller record the end of mirroring, and fills in where the source ended. The
    /// new state arrives with the image.
    fn record_stop(
        &self,
        mirror: &MirrorName,
        partition: TopicIdPartition,
        stopped: StoppedPartition,
    ) -> BoxFuture<'static, Result<(), Error>>;
}
