//! Reads and writes the committed offsets of a group.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::error_code::ErrorCode;
use protocol::ids::{TopicId, TopicPartition};
use protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use protocol::messages::offset_fetch_response::OffsetFetchResponsePartitions;
use protocol::messages::{OffsetCommitRequest, OffsetFetchRequest};

use super::GroupClient;
use crate::admin::offsets::{by_topic, topic_names};
use crate::{Result, only};

const METADATA_TOO_LARGE: &str =
    "The metadata of a commit is larger than the brokers' offset.metadata.max.bytes.";

/// A committed offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupCommit {
    /// The next offset to read.
    pub offset: i64,
    /// The leader epoch of the last record read; -1 if it is unknown.
    pub leader_epoch: i32,
}

/// Commits by partition.
pub type Commits = BTreeMap<TopicPartition, GroupCommit>;

/// The text that consumers store with their commits, by partition. `protocol::commit_metadata`
/// says when it may be stored with another offset.
pub type CommitMetadata = BTreeMap<TopicPartition, String>;

/// How a read of committed offsets treats the offsets of open transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PendingCommits {
    /// Returns the offsets that were committed before.
    Ignore,
    /// Waits until the transactions have ended: Kafka's `require_stable`.
    Await,
}

/// The identity under which offsets are committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committer {
    pub member_id: String,
    /// The generation of a classic group, or the member epoch.
    pub generation: i32,
}

impl Committer {
    /// Not a member: may commit only while the group is empty.
    pub const OUTSIDER: Committer = Committer { member_id: String::new(), generation: -1 };
}

impl GroupClient {
    /// All committed offsets. Those of open transactions are not awaited.
    pub async fn committed(&self) -> Result<Commits> {
        Ok(self.committed_with_metadata(PendingCommits::Ignore, |_| true).await?.0)
    }

    /// All committed offsets, once no open transaction has one of them.
    pub async fn committed_stable(&self) -> Result<Commits> {
        Ok(self.committed_with_metadata(PendingCommits::Await, |_| true).await?.0)
    }

    /// Like [`GroupClient::committed`], in only some partitions. It waits for no other partition.
    pub async fn committed_with_metadata(
        &self,
        pending: PendingCommits,
        is_wanted: impl Fn(&TopicPartition) -> bool,
    ) -> Result<(Commits, CommitMetadata)> {
        self.admin.retry(|| self.committed_once(pending, &is_wanted)).await
    }

    /// The partitions in which an open transaction has an offset of this group.
    pub async fn pending_partitions(&self) -> Result<Vec<TopicPartition>> {
        if self.is_share {
            return Ok(Vec::new());
        }
        let mut fetched = self.admin.retry(|| self.fetch_offsets(PendingCommits::Await)).await?;
        fetched
            .retain(|_, partition| partition.error_code == ErrorCode::UnstableOffsetCommit.code());
        Ok(fetched.into_keys().collect())
    }

    /// Commits offsets, and retries while the coordinator moves.
    pub async fn commit(&self, committer: &Committer, commits: &Commits) -> Result<()> {
        self.commit_with_metadata(committer, commits, &CommitMetadata::new()).await
    }

    /// Like [`GroupClient::commit`].
    pub async fn commit_with_metadata(
        &self,
        committer: &Committer,
        commits: &Commits,
        metadata: &CommitMetadata,
    ) -> Result<()> {
        if commits.is_empty() {
            return Ok(());
        }
        self.admin.retry(|| self.commit_once(committer, commits, metadata)).await
    }

    async fn committed_once(
        &self,
        pending: PendingCommits,
        is_wanted: &impl Fn(&TopicPartition) -> bool,
    ) -> Result<(Commits, CommitMetadata)> {
        let mut commits = Commits::new();
        let mut metadata = CommitMetadata::new();
        if self.is_share {
            commits.extend(
                self.start_offsets().await?.into_iter().filter(|start| is_wanted(&start.0)),
            );
            return Ok((commits, metadata));
        }
        for (id, partition) in self.fetch_offsets(pending).await? {
            if !is_wanted(&id) {
                continue;
            }
            self.check(partition.error_code, None)?;
            let offset = partition.committed_offset;
            if offset >= 0 {
                metadata.extend(partition.metadata.map(|text| (id.clone(), text)));
                let leader_epoch = partition.committed_leader_epoch;
                commits.insert(id, GroupCommit { offset, leader_epoch });
            }
        }
        Ok((commits, metadata))
    }

    /// The response for each partition whose topic still exists, with its own error code.
    async fn fetch_offsets(
        &self,
        pending: PendingCommits,
    ) -> Result<BTreeMap<TopicPartition, OffsetFetchResponsePartitions>> {
        let request = |version| self.fetch_request(pending, version);
        let response = self.call_versioned(Duration::ZERO, request).await?;
        self.check(response.error_code, None)?;
        let group = if response.groups.is_empty() {
            response.into_single_group(&self.id)
        } else {
            only(&self.id, response.groups)?
        };
        self.check(group.error_code, None)?;
        // From version 10 on, topics have ids instead of names.
        let unnamed = group.topics.iter().filter(|topic| topic.name.is_empty());
        let ids: Vec<TopicId> = unnamed.map(|topic| TopicId(topic.topic_id)).collect();
        let names = self.topic_names(&ids).await?;
        let mut fetched = BTreeMap::new();
        for topic in group.topics {
            let name = names.get(&TopicId(topic.topic_id)).unwrap_or(&topic.name);
            if !name.is_empty() {
                for partition in topic.partitions {
                    fetched
                        .insert(TopicPartition::new(name, partition.partition_index), partition);
                }
            }
        }
        Ok(fetched)
    }

    fn fetch_request(&self, pending: PendingCommits, version: i16) -> OffsetFetchRequest {
        let mut request = if version < OffsetFetchRequest::MANY_GROUPS_VERSION {
            OffsetFetchRequest::for_single_group(OffsetFetchRequestGroup::all_offsets(&self.id))
        } else {
            OffsetFetchRequest::for_groups(&[&self.id])
        };
        request.require_stable =
            pending == PendingCommits::Await && version >= OffsetFetchRequest::STABLE_VERSION;
        request
    }

    /// Leaves out the offsets of topics that have been deleted.
    async fn commit_once(
        &self,
        committer: &Committer,
        commits: &Commits,
        metadata: &CommitMetadata,
    ) -> Result<()> {
        if self.is_share {
            return self.set_start_offsets(commits).await;
        }
        let existing = self.admin.topics_once(&topic_names(commits.keys())).await?;
        let partitions = commits.iter().map(|(partition, commit)| {
            let committed = OffsetCommitRequestPartition {
                partition_index: partition.partition.0,
                committed_offset: commit.offset,
                committed_leader_epoch: commit.leader_epoch,
                committed_metadata: Some(metadata.get(partition).cloned().unwrap_or_default()),
                is_raised: false,
                metadata_end: -1,
                local_version: 0,
                truncation: -1,
            };
            (partition, committed)
        });
        let topics = by_topic(partitions).filter_map(|(name, partitions)| {
            let topic_id = existing.iter().find(|topic| topic.name == name)?.id.0;
            Some(OffsetCommitRequestTopic { name, topic_id, partitions })
        });
        let request = OffsetCommitRequest {
            group_id: self.id.clone(),
            generation_id_or_member_epoch: committer.generation,
            member_id: committer.member_id.clone(),
            topics: topics.collect(),
            ..OffsetCommitRequest::default()
        };
        let response = self.call(request).await?;
        for result in response.topics.iter().flat_map(|topic| &topic.partitions) {
            let is_too_large = result.error_code == ErrorCode::OffsetMetadataTooLarge.code();
            self.check(result.error_code, is_too_large.then_some(METADATA_TOO_LARGE))?;
        }
        Ok(())
    }
}
