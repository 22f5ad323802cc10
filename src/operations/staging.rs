//! The requests with which a failback has the source copied into hidden staging topics, and then
//! gives their logs to the live topics. Each of them is safe to repeat.

use std::collections::BTreeMap;
use std::time::Duration;

use client::admin::offsets::by_topic;
use client::{Error, Result};
use mirror::MirroringState;
use mirror::positions::Translation;
use mirror::problem::Problem;
use mirror::staging::{RecordDigest, StagingAction, SwapObstacle};
use protocol::error_code::ErrorCode;
use protocol::ids::{NodeId, TopicId, TopicPartition};
use protocol::messages::describe_staged_topics_request::QueriedTopic;
use protocol::messages::describe_staged_topics_response::DescribedLog;
use protocol::messages::stage_mirror_topics_request::{PartitionToStage, TopicToStage};
use protocol::messages::swap_mirror_topics_request::{PartitionToSwap, TopicToSwap};
use protocol::messages::{
    DescribeStagedTopicsRequest, DescribeStagedTopicsResponse, StageMirrorTopicsRequest,
    StageMirrorTopicsResponse, SwapMirrorTopicsRequest, SwapMirrorTopicsResponse,
};

use super::admin::MirrorAdmin;

/// How often a run calls [`Staging::renew`].
pub const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);

/// Enough for the election of a new leader.
const SYNC_RETRIES: usize = 40;
const SYNC_RETRY_PAUSE: Duration = Duration::from_millis(250);

/// The staging topics of one run of a failback.
#[derive(Clone, Copy)]
pub struct Staging<'a> {
    admin: &'a MirrorAdmin,
    mirror: &'a str,
    run_id: i64,
}

/// A stopped topic that is to get a staging topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StagingTopic {
    pub name: String,
    /// Zero if the source has no ids.
    pub source_id: TopicId,
    /// All of them, by index.
    pub partitions: Vec<StagingPartition>,
    /// Whether an existing staging topic may have records that must not be swapped in.
    pub must_recreate: bool,
}

/// How a staging log begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StagingPartition {
    /// The version of the stored checkpoint, which fences older runs.
    pub checkpoint_version: i32,
    /// Below this offset, the live log has the same records as the source.
    pub divergence: i64,
    /// The source's offset from which an empty staging log copies.
    pub first_offset: i64,
    /// Whether the source has nothing old above the divergence, so that no tombstone has expired.
    pub is_caught_up: bool,
}

/// One period in which the live topics are sealed. A swap succeeds only within it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seal(i64);

/// The disk space of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokerSpace {
    pub broker: NodeId,
    /// An estimate of what its staging logs have yet to take.
    pub needed_bytes: u64,
    /// What staging logs may still take.
    pub free_bytes: u64,
}

/// How far a staging partition has come.
#[derive(Clone, Debug)]
pub struct StagedLog {
    /// UNKNOWN as long as no leader responds.
    pub state: MirroringState,
    pub problem: Option<Problem>,
    /// Below this offset it lacks records that the live log has; 0 if it lacks none.
    pub start: i64,
    /// The last stable offset; -1 without a leader.
    pub stable_end: i64,
    /// The end of the committed records, including those of open transactions.
    pub high_watermark: i64,
    /// The total size of the replicas outside the ISR; 0 with a sync, which does not query them.
    pub replica_bytes: u64,
    /// The replicas that are still taking their first records from the live log.
    pub seeding_replicas: usize,
    /// The brokers that have no more space for it.
    pub full_brokers: Vec<NodeId>,
    /// The size of the leader's log.
    pub bytes: u64,
    /// What the live topic's minimum of replicas has on disk; -1 unless a sync was requested.
    pub synced_end: i64,
    /// The first offset of the live log that its retention has to keep; 0 without a sync.
    pub retained_from: i64,
    /// The replicas that are in sync for the live partition, but not for this one.
    pub lagging_replicas: usize,
    /// Whether the live topic's minimum of replicas is in sync.
    pub has_enough_replicas: bool,
}

/// What a staging log must have to replace the live one, and where groups resume in it.
#[derive(Clone, Debug)]
pub struct SwapPartition {
    pub checkpoint_version: i32,
    /// The highest [`StagedLog::start`] that the operator accepts.
    pub highest_start: i64,
    /// The log must be stable up to this offset.
    pub end: i64,
    /// The source's last record below `end`, unless it has none.
    pub last_record: Option<RecordDigest>,
    pub translation: Translation,
}

/// Whether a run has lost its staging topics or its seal: to a failover, to another run, or
/// because it has not renewed them.
pub fn is_fenced(error: &Error) -> bool {
    error.code() == Some(ErrorCode::InvalidUpdateVersion)
}

impl<'a> Staging<'a> {
    pub fn new(admin: &'a MirrorAdmin, mirror: &'a str, run_id: i64) -> Staging<'a> {
        Staging { admin, mirror, run_id }
    }

    /// Gives each topic an unsealed staging topic, and drops the mirror's others. One that exists
    /// is kept unless it has to begin earlier now.
    pub async fn stage(&self, topics: &[StagingTopic]) -> Result<()> {
        let topics = topics.iter().map(StagingTopic::to_wire).collect();
        self.act(StagingAction::Stage, topics).await.map(drop)
    }

    /// Keeps the controller from dropping the staging topics, and from lifting the seal.
    pub async fn renew(&self) -> Result<()> {
        self.act(StagingAction::Renew, Vec::new()).await.map(drop)
    }

    /// Seals the live topics, which must be read-only, and waits until all brokers know of that.
    pub async fn seal(&self) -> Result<Seal> {
        self.act(StagingAction::Seal, Vec::new()).await
    }

    /// Lifts the seal, even that of another run. No swap that was requested earlier happens later.
    pub async fn unseal(&self) -> Result<()> {
        self.act(StagingAction::Unseal, Vec::new()).await.map(drop)
    }

    /// Drops the run's staging topics, and abandons their backfills unless those are finished.
    pub async fn release(&self) -> Result<()> {
        self.act(StagingAction::Release, Vec::new()).await.map(drop)
    }

    /// The space for the topics' staging logs on each broker that responds. It changes nothing.
    pub async fn space(&self, topics: &[StagingTopic]) -> Result<Vec<BrokerSpace>> {
        let topics = Vec::from_iter(topics.iter().map(|topic| QueriedTopic {
            topic_name: topic.name.clone(),
            divergences: topic.partitions.iter().map(|partition| partition.divergence).collect(),
        }));
        let mirror_name = self.mirror.to_owned();
        let request =
            DescribeStagedTopicsRequest { mirror_name, sync: false, only_space: true, topics };
        let response: DescribeStagedTopicsResponse =
            self.admin.send_patiently(request.into()).await?;
        let brokers = response.brokers.iter().map(|space| BrokerSpace {
            broker: NodeId(space.broker_id),
            needed_bytes: u64::try_from(space.needed_bytes).unwrap_or(0),
            free_bytes: u64::try_from(space.free_bytes).unwrap_or(0),
        });
        Ok(brokers.collect())
    }

    /// The staging log of each partition of the topics. With `sync`, they are written to disk,
    /// and a leader that does not respond is queried a few more times.
    pub async fn describe(
        &self,
        topics: &[String],
        sync: bool,
    ) -> Result<BTreeMap<TopicPartition, StagedLog>> {
        let mut retries = 0..if sync { SYNC_RETRIES } else { 0 };
        loop {
            let logs = self.describe_once(topics, sync).await?;
            if logs.values().all(|log| log.stable_end >= 0) || retries.next().is_none() {
                return Ok(logs);
            }
            tokio::time::sleep(SYNC_RETRY_PAUSE).await;
        }
    }

    async fn describe_once(
        &self,
        topics: &[String],
        sync: bool,
    ) -> Result<BTreeMap<TopicPartition, StagedLog>> {
        let query =
            |name: &String| QueriedTopic { topic_name: name.clone(), ..Default::default() };
        let request = DescribeStagedTopicsRequest {
            mirror_name: self.mirror.to_owned(),
            sync,
            only_space: false,
            topics: topics.iter().map(query).collect(),
        };
        let response: DescribeStagedTopicsResponse =
            self.admin.send_patiently(request.into()).await?;
        if response.logs.iter().any(|log| log.stable_end < 0) {
            // Only the controller knows whether a staging topic is gone or merely new.
            let named =
                |name: &String| TopicToStage { topic_name: name.clone(), ..Default::default() };
            let named = Vec::from_iter(topics.iter().map(named));
            self.act(StagingAction::Renew, named).await?;
        }
        let logs = response.logs.into_iter();
        Ok(logs
            .map(|log| (TopicPartition::new(&log.topic_name, log.partition_index), log.into()))
            .collect())
    }

    /// Swaps all of the run's topics, or else returns what keeps partitions from being swapped.
    pub async fn swap(
        &self,
        seal: Seal,
        partitions: &BTreeMap<TopicPartition, SwapPartition>,
    ) -> Result<Vec<(TopicPartition, SwapObstacle)>> {
        let request = SwapMirrorTopicsRequest {
            mirror_name: self.mirror.to_owned(),
            run_id: self.run_id,
            seal_number: seal.0,
            topics: by_topic(partitions.iter().map(|(id, partition)| (id, partition.to_wire())))
                .map(|(topic_name, partitions)| TopicToSwap { topic_name, partitions })
                .collect(),
        };
        let response: SwapMirrorTopicsResponse = self.admin.send_patiently(request.into()).await?;
        let obstacles = response.obstacles.iter().map(|found| {
            let obstacle =
                SwapObstacle::from_code(found.obstacle).unwrap_or(SwapObstacle::Unsettled);
            (TopicPartition::new(&found.topic_name, found.partition_index), obstacle)
        });
        Ok(obstacles.collect())
    }

    async fn act(&self, action: StagingAction, topics: Vec<TopicToStage>) -> Result<Seal> {
        let request = StageMirrorTopicsRequest {
            mirror_name: self.mirror.to_owned(),
            run_id: self.run_id,
            action: action as i8,
            topics,
        };
        let response: StageMirrorTopicsResponse =
            self.admin.send_patiently(request.into()).await?;
        Ok(Seal(response.seal_number))
    }
}

impl StagingTopic {
    fn to_wire(&self) -> TopicToStage {
        let partitions = self.partitions.iter().map(|partition| PartitionToStage {
            checkpoint_version: partition.checkpoint_version,
            divergence: partition.divergence,
            first_offset: partition.first_offset,
            is_caught_up: partition.is_caught_up,
        });
        TopicToStage {
            topic_name: self.name.clone(),
            source_topic_id: self.source_id.0,
            must_recreate: self.must_recreate,
            partitions: partitions.collect(),
        }
    }
}

impl SwapPartition {
    fn to_wire(&self) -> PartitionToSwap {
        PartitionToSwap {
            checkpoint_version: self.checkpoint_version,
            highest_start: self.highest_start,
            end_offset: self.end,
            last_offset: self.last_record.map_or(-1, |record| record.offset.0),
            last_digest: self.last_record.map_or(0, |record| record.hash),
            translation: self.translation.encode(),
            ..PartitionToSwap::default()
        }
    }
}

impl From<DescribedLog> for StagedLog {
    fn from(log: DescribedLog) -> StagedLog {
        StagedLog {
            state: MirroringState::from_i8(log.state).unwrap_or(MirroringState::Unknown),
            problem: log.problem.map(Problem::decode),
            start: log.start_offset,
            stable_end: log.stable_end,
            bytes: u64::try_from(log.size_bytes).unwrap_or(0),
            high_watermark: log.high_watermark,
            replica_bytes: u64::try_from(log.replica_bytes).unwrap_or(0),
            seeding_replicas: usize::try_from(log.seeding_replicas).unwrap_or(0),
            full_brokers: log.full_brokers.into_iter().map(NodeId).collect(),
            synced_end: log.synced_end,
            retained_from: log.retained_from,
            lagging_replicas: usize::try_from(log.lagging_replicas).unwrap_or(0),
            has_enough_replicas: log.has_enough_replicas,
        }
    }
}
