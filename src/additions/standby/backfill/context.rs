//! The context of every step of a backfill: its options, and the clients of both clusters.

use std::cell::RefCell;
use std::collections::BTreeMap;

use client::admin::configs::{MIRROR, SettingsResource};
use client::admin::group::GroupClient;
use client::admin::group::commits::{CommitMetadata, Commits, Committer};
use client::admin::group::standby::GroupHandles;
use client::admin::offsets::OffsetSpec;
use client::admin::{Admin, RETRY_PAUSE, TIMEOUT};
use client::topic::Isolation;
use client::wait::Wait;
use operations::admin::MirrorAdmin;
use protocol::error_code::ErrorCode;
use protocol::ids::{TimestampMs, TopicPartition};

use super::checkpoint::store::CheckpointStore;
use super::error::{Error, Result};
use super::event::Events;
use super::groups::BackfillGroup;
use super::offsets::{LogOffset, SourceOffsets, StandbyOffsets};
use super::options::BackfillOptions;
use super::report::Warnings;
use super::topics::ids;
use super::topics::partition::PartitionPair;
use crate::codes::{FailbackFailure, FailbackNote};

/// The part of a backfill that stays the same from its first step to its last.
pub struct BackfillContext<'a> {
    pub options: BackfillOptions,
    pub events: Events<'a>,
    pub admin: &'a MirrorAdmin,
    pub store: CheckpointStore<'a>,
    pub standby: Admin,
    pub source: Admin,
    pub standby_groups: GroupHandles,
    pub source_groups: GroupHandles,
    pub opened_at: TimestampMs,
    pub forwards_transactions: bool,
    /// The warnings that the steps have collected for the report.
    pub warnings: RefCell<Warnings>,
}

impl BackfillContext<'_> {
    /// Adds a warning to the report, unless a repeated step has added it before.
    pub fn warn(&self, note: FailbackNote) {
        let notes = &mut self.warnings.borrow_mut().notes;
        if !notes.contains(&note) {
            notes.push(note);
        }
    }

    pub async fn mirror_settings(&self, keys: &[&str]) -> Result<BTreeMap<String, String>> {
        let mirror = SettingsResource { kind: MIRROR, name: self.options.mirror.clone() };
        Ok(self.standby.settings(&mirror, keys).await?)
    }

    /// Where the standby's logs start or end.
    pub async fn standby_offsets(
        &self,
        partitions: &[PartitionPair],
        spec: OffsetSpec,
    ) -> Result<StandbyOffsets> {
        log_offsets(&self.standby, &ids(partitions), spec).await
    }

    /// Where the source's logs start or end.
    pub async fn source_offsets(
        &self,
        ids: &[TopicPartition],
        spec: OffsetSpec,
    ) -> Result<SourceOffsets> {
        log_offsets(&self.source, ids, spec).await.map_err(Error::at_source)
    }

    /// Where the source's logs start.
    pub async fn source_starts(&self, ids: &[TopicPartition]) -> Result<SourceOffsets> {
        self.source_offsets(ids, OffsetSpec::Earliest).await
    }

    /// Where the source's logs end, including their open transactions.
    pub async fn source_ends(&self, ids: &[TopicPartition]) -> Result<SourceOffsets> {
        self.source_offsets(ids, OffsetSpec::Latest(Isolation::Uncommitted)).await
    }

    pub fn group_at_source(&self, group: &BackfillGroup) -> GroupClient {
        self.source_groups.get(&group.id, &group.group_type)
    }

    /// Sets a group's offsets at the source.
    pub async fn commit_at_source(
        &self,
        group: &BackfillGroup,
        commits: &Commits,
        metadata: &CommitMetadata,
    ) -> client::Result<()> {
        let at_source = self.group_at_source(group);
        if group.reads_other_topics_at_source {
            return Box::pin(at_source.commit_beside_members(commits, metadata)).await;
        }
        Box::pin(at_source.commit_with_metadata(&Committer::OUTSIDER, commits, metadata)).await
    }

    /// The offsets that a group has committed at the source.
    pub async fn commits_at_source(&self, group: &BackfillGroup) -> Result<Commits> {
        match self.group_at_source(group).committed().await {
            // The plan reports this missing permission together with the others.
            Err(error) if error.code() == Some(ErrorCode::GroupAuthorizationFailed) => {
                Ok(Commits::new())
            }
            result => result.map_err(Error::at_source),
        }
    }
}

/// Returns an offset for every one of the partitions, once they all have leaders.
async fn log_offsets<const ON_STANDBY: bool>(
    admin: &Admin,
    ids: &[TopicPartition],
    spec: OffsetSpec,
) -> Result<BTreeMap<TopicPartition, LogOffset<ON_STANDBY>>> {
    let mut wait = Wait::new(TIMEOUT, RETRY_PAUSE);
    loop {
        let found = Box::pin(admin.offsets(ids, spec)).await?;
        let Some(missing) = ids.iter().find(|id| !found.contains_key(id)) else {
            return Ok(found
                .into_iter()
                .map(|(id, offset)| (id, LogOffset::new(offset)))
                .collect());
        };
        wait.note_left(ids.len().saturating_sub(found.len()));
        if !wait.pause().await {
            let topic = missing.topic.to_string();
            let partition = missing.partition.0;
            return Err(FailbackFailure::NoLeader { topic, partition }.into());
        }
    }
}
