//! Empties topics between two tests whose application keeps running.
//!
//! A running consumer keeps its position, which a reset would make point at another record. So
//! topics keep their ids and offsets, and only their log start is raised. Nothing is deleted
//! before the running groups have processed it.

use std::collections::BTreeSet;
use std::time::Duration;

use chaos_api::{Error, ErrorKind, Report};
use client::admin::fetch::Isolation;
use client::admin::group::GroupListing;
use client::admin::group::commits::{Commits, Committer, GroupCommit};
use client::admin::offsets::{OffsetMap, OffsetSpec};
use futures_util::future::{BoxFuture, try_join_all};
use protocol::batch::RecordBatch;
use protocol::ids::{Offset, TopicIdPartition, TopicPartition};
use raft::MetadataImage;

use super::expiry::paths;
use super::{Controls, idle, retry};
use crate::process::chaos::Chaos;
use crate::process::chaos::test_client::{Deadline, TestClient, not_yet};

/// How long a leader waits for its followers to delete the records too, before the next attempt.
const FOLLOWERS_TIMEOUT: Duration = Duration::from_secs(5);

impl Chaos {
    /// Empties a topic for the console. Unlike `clear`, it does not wait for running groups, which
    /// may be stuck on the very records that the user wants to delete.
    ///
    /// # Errors
    /// This is a server, or the topic is unknown, internal, read-only or offline.
    pub fn empty_topic(&self, topic: String) -> BoxFuture<'_, Result<Report, Error>> {
        Box::pin(async move {
            let controls = self.controls()?;
            let client = &TestClient::new(&self.cluster);
            let _lock = controls.command_lock.lock().await;
            select(&*controls.image()?, std::slice::from_ref(&topic))?;
            let partitions = client.partitions_of(&topic)?;
            let latest = |isolation| client.offsets(&partitions, OffsetSpec::Latest(isolation));
            let ends = latest(Isolation::Uncommitted).await?;
            let starts = latest(Isolation::Committed).await?;
            if let Some(partition) =
                partitions.iter().find(|partition| starts[*partition] < ends[*partition])
            {
                let why =
                    format!("nothing was deleted, because {partition} has an open transaction");
                return Err(ErrorKind::Failed.because(format!("{why}: stop its producer first")));
            }
            let mut stopped = Box::pin(client.admin.groups()).await.map_err(not_yet)?;
            stopped.retain(|group| group.has_offsets() && !group.has_members());
            Box::pin(controls.raise_starts(client, &starts, &stopped)).await
        })
    }
}

impl Controls {
    /// Empties the `named` topics, or without any the ordinary ones, and returns them.
    pub async fn clear(&self, named: &[String], deadline: Deadline) -> Result<Report, Error> {
        let _lock = self.command_lock.lock().await;
        let client = &TestClient::new(&self.cluster);
        select(&*self.image()?, named)?;
        let (starts, stopped, warnings) = deadline.wait(|| new_starts(client, named)).await?;
        Ok(Report { warnings, ..Box::pin(self.raise_starts(client, &starts, &stopped)).await? })
    }

    /// Deletes the records below `starts`, and moves the `stopped` groups past them.
    async fn raise_starts(
        &self,
        client: &TestClient,
        starts: &OffsetMap,
        stopped: &[GroupListing],
    ) -> Result<Report, Error> {
        // Before the deletion, so that no group ever has an offset that is out of range.
        for group in stopped.iter().filter(|group| !group.is_share_group()) {
            retry(|| move_group(client, &group.id, starts)).await?;
        }
        let deletions = starts
            .iter()
            .map(|(partition, &start)| retry(move || self.delete_below(partition, start)));
        try_join_all(deletions).await?;
        let topics: BTreeSet<_> = starts.keys().map(|partition| &partition.topic).collect();
        Ok(paths("topic", topics.into_iter()).into())
    }

    async fn delete_below(&self, partition: &TopicPartition, start: i64) -> Result<(), Error> {
        let Some(topic_id) = self.image()?.topics.id_of(&partition.topic) else { return Ok(()) };
        let id = TopicIdPartition { topic_id, partition: partition.partition };
        let offline = || not_yet(format!("{partition} has no leader"));
        let leader = self.node(self.partition(id)?.leader.ok_or_else(offline)?)?;
        let replica = leader.partitions.get(&id).ok_or_else(offline)?;
        let deleted = replica.clear_records(Offset(start), FOLLOWERS_TIMEOUT).await;
        deleted.map(drop).map_err(|error| not_yet(format!("{partition}: {error}")))
    }
}

/// The names of the topics to empty.
fn select(image: &MetadataImage, named: &[String]) -> Result<BTreeSet<String>, Error> {
    for name in named {
        let topic = image
            .topics
            .by_name(name)
            .ok_or_else(|| ErrorKind::NoMatch.because(format!("there is no topic '{name}'")))?;
        let why = match (raft::is_internal(name), topic.is_read_only()) {
            (true, _) => "holds the state of groups, transactions or mirrors: use reset",
            (_, true) => "is a read-only copy: empty it at its source, or stop its mirror",
            (false, false) => continue,
        };
        return Err(ErrorKind::Invalid.because(format!("'{name}' {why}")));
    }
    // Frameworks keep their state in the topics that are spared, and would not notice its loss.
    let ordinary =
        image.topics.iter().filter(|topic| is_ordinary(topic)).map(|topic| topic.name.to_string());
    Ok(if named.is_empty() { ordinary.collect() } else { named.iter().cloned().collect() })
}

/// Whether a topic is emptied when the command names none.
fn is_ordinary(topic: &raft::TopicImage) -> bool {
    !topic.name.starts_with('_') && !topic.name.ends_with("-changelog") && topic.mirror.is_none()
}

/// If the running groups are idle, returns the new log starts, the groups without members, and
/// warnings.
async fn new_starts(
    client: &TestClient,
    named: &[String],
) -> Result<(OffsetMap, Vec<GroupListing>, Vec<String>), Error> {
    let mut groups = Box::pin(client.admin.groups()).await.map_err(not_yet)?;
    groups.retain(GroupListing::has_offsets);
    let (running, stopped): (Vec<_>, _) = groups.into_iter().partition(GroupListing::has_members);
    let running: Vec<_> = running.into_iter().map(|group| group.id).collect();
    let (progress, processed) = idle::check(client, &running).await?;
    let topics = select(&*client.image()?, named)?;
    let partitions = topics.iter().map(|topic| client.partitions_of(topic));
    let partitions = partitions.collect::<Result<Vec<_>, _>>()?.concat();
    let mut starts = client.offsets(&partitions, OffsetSpec::Latest(Isolation::Committed)).await?;
    let old_starts = client.offsets(&partitions, OffsetSpec::Earliest).await?;
    for (partition, start) in &mut starts {
        let Some(&end) = processed.get(partition) else { continue };
        let commits = progress.iter().filter_map(|group| group.commits.get(partition).copied());
        let lowest = commits.min().unwrap_or(end).max(old_starts[partition]).min(end);
        // A commit that only markers follow stays in range, or a rebalance would reset its group.
        *start = lowest;
        let mut skip = |batch: &RecordBatch| {
            *start = batch.header.next_offset().0.min(end);
            Ok(true)
        };
        client.visit_batches(partition, (lowest..end, Isolation::Uncommitted), &mut skip).await?;
    }
    Ok((starts, stopped, progress.into_iter().flat_map(|group| group.doubts).collect()))
}

/// Moves a group without members to the new starts of the topics that it has read.
async fn move_group(client: &TestClient, id: &str, starts: &OffsetMap) -> Result<(), Error> {
    let group = client.admin.group(id);
    let known = Box::pin(group.committed()).await.map_err(not_yet)?;
    let topics: BTreeSet<_> = known.keys().map(|partition| &partition.topic).collect();
    let moved = starts.iter().filter(|(partition, start)| {
        topics.contains(&partition.topic)
            && known.get(partition).is_none_or(|old| old.offset < **start)
    });
    let commits: Commits = moved
        .map(|(partition, start)| {
            (partition.clone(), GroupCommit { offset: *start, leader_epoch: -1 })
        })
        .collect();
    if commits.is_empty() {
        return Ok(());
    }
    Box::pin(group.commit(&Committer::OUTSIDER, &commits)).await.map_err(|error| {
        if error.is_retriable() {
            return not_yet(error);
        }
        let why = format!("nothing was deleted, because group '{id}' cannot be moved: {error}");
        ErrorKind::Failed.because(why)
    })
}
