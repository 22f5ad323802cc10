//! A member of a consumer group that reads one topic, and commits after every poll.

use std::time::Duration;

use client::Result;
use client::admin::Admin;
use client::admin::fetch::{FetchOptions, Isolation, ReadPosition};
use client::admin::group::GroupClient;
use client::admin::group::commits::{Committer, GroupCommit};
use client::admin::offsets::OffsetSpec;
use client::member::{ConsumerClient, GroupSettings, Protocol, Subscription};
use protocol::batch::RecordBatch;
use protocol::ids::TopicPartition;
use tokio_util::sync::CancellationToken;

const REBALANCE_TIMEOUT: Duration = Duration::from_secs(60);
const FETCH: FetchOptions = FetchOptions {
    isolation: Isolation::Uncommitted,
    wait: Duration::ZERO,
    bytes_max: 1 << 20,
    partition_bytes_max: 1 << 20,
};

/// A member of a group that polls one topic periodically.
pub struct Consumer<'a> {
    pub admin: Admin,
    pub group: &'a str,
    pub topic: &'a str,
    /// The pause between polls.
    pub period: Duration,
    /// Makes the consumer finish its poll, and leave the group.
    pub stop: CancellationToken,
}

/// What one poll has read.
pub struct PollResult {
    /// Each with the offset from which it was fetched, because a batch may begin before that.
    pub batches: Vec<(i64, RecordBatch)>,
}

impl Consumer<'_> {
    /// Joins the group, and polls until it is stopped or an error ends the membership.
    pub async fn run(&self, protocol: Protocol, on_poll: impl Fn(PollResult)) -> Result<()> {
        let subscription = Subscription::Topic { name: self.topic.to_owned(), auto_create: false };
        let id = self.group.to_owned();
        let settings = GroupSettings { id, rebalance_timeout: REBALANCE_TIMEOUT, protocol };
        let (member, mut assignments) =
            ConsumerClient::new(self.admin.clone(), subscription, Some(settings));
        let group = self.admin.group(self.group);
        let mut assigned = Vec::new();
        let read = async {
            while !self.stop.is_cancelled() {
                match tokio::time::timeout(self.period, assignments.recv()).await {
                    Ok(Some(Ok(assignment))) => {
                        assigned = assignment.partitions;
                        assignment.reply.send(()).ok();
                    }
                    Ok(Some(Err(error))) => return Err(error),
                    Ok(None) | Err(_) => {}
                }
                let committer = member.committer.borrow().clone();
                match Box::pin(self.poll(&group, &committer, &assigned)).await {
                    Ok(polled) => on_poll(polled),
                    Err(error) => tracing::debug!(%error, "a poll failed"),
                }
            }
            Ok(())
        };
        let outcome = tokio::select! {
            never = Box::pin(member.run()) => match never {},
            outcome = Box::pin(read) => outcome,
        };
        Box::pin(member.leave()).await;
        outcome
    }

    /// Fetches each partition once from its committed offset, and commits the new positions.
    async fn poll(
        &self,
        group: &GroupClient,
        committer: &Committer,
        assigned: &[TopicPartition],
    ) -> Result<PollResult> {
        let admin = &self.admin;
        let mut batches = Vec::new();
        let starts = admin.offsets(assigned, OffsetSpec::Earliest).await?;
        let topic = client::only(self.topic, admin.topics(&[self.topic.to_owned()]).await?)?;
        let mut commits = group.committed().await?;
        commits.retain(|partition, _| starts.contains_key(partition));
        for (partition, start) in starts {
            let Some(leader) = topic.leader(partition.partition.0) else { continue };
            let offset = commits.get(&partition).map_or(start, |commit| commit.offset.max(start));
            let position = [ReadPosition { partition, topic_id: topic.id, offset }];
            for (position, fetched) in admin.fetch(leader, &position, FETCH).await? {
                let fetched = fetched?;
                batches.extend(fetched.batches.into_iter().map(|batch| (offset, batch)));
                let commit = GroupCommit { offset: fetched.next_offset, leader_epoch: -1 };
                commits.insert(position.partition, commit);
            }
        }
        if let Err(error) = group.commit(committer, &commits).await {
            tracing::debug!(%error, "a commit failed, so the next poll reads its records again");
        }
        Ok(PollResult { batches })
    }
}
