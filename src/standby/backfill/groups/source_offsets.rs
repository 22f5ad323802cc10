//! Compares the groups' offsets on both clusters. `known_offsets.rs` decides which of them count.

use std::collections::BTreeMap;
use std::time::Duration;

use client::admin::group::GroupListing;
use client::admin::group::commits::Commits;
use client::admin::group::origins::Origins;
use client::admin::offsets::{OffsetSpec, Offsets};
use client::topic::Isolation;
use protocol::error_code::ErrorCode;
use protocol::ids::TopicPartition;
use tokio::time::Instant;

use super::{Group, Obstacle};
use crate::backfill::Backfill;
use crate::backfill::checkpoint::known_offsets::Position;
use crate::backfill::concurrency::concurrently;
use crate::backfill::error::{Error, Result};
use crate::backfill::event::Stage;
use crate::backfill::options::Cluster;
use crate::backfill::report::{OffsetConflict, Warning};
use crate::backfill::topics::log_offsets::log_offsets;
use crate::backfill::topics::partition::Partition;

/// What a group's offsets here are compared with.
pub(super) struct Comparison {
    /// For each offset here, whether the mirror has copied it or a client has committed it.
    origins: Origins,
    pub at_source: Commits,
    /// For a share group, how far it has read at the source, according to its lag there.
    read_at_source: Offsets,
}

impl Comparison {
    /// Whether the source had the offset when it was stored here.
    pub fn is_copy(&self, id: &TopicPartition) -> bool {
        self.origins.get(id).is_some_and(|origin| origin.is_copy())
    }

    /// The position of a group that is at `destination` here. The source must have an offset too.
    pub fn position<'a>(
        &self,
        group: &'a str,
        is_share: bool,
        partition: &Partition,
        destination: i64,
    ) -> Position<'a> {
        let Partition { id, checkpoint, failover, .. } = partition;
        let at_source = self.at_source[id].offset;
        Position {
            group,
            is_share,
            destination,
            origin: self.origins.get(id).copied().unwrap_or_default(),
            at_source,
            read_at_source: at_source.max(*self.read_at_source.get(id).unwrap_or(&0)),
            copy_start: failover.log_start_offset.unwrap_or(-1),
            has_source_lost_records: partition.source_lost_mirrored_records(),
            first_stranded: checkpoint.first_stranded,
            forwarded_max: checkpoint.start,
        }
    }
}

impl Backfill<'_> {
    /// Marks the offsets to leave alone at the source. Also notes the groups that have new
    /// offsets on both clusters.
    pub(crate) async fn compare_offsets(&mut self, groups: &mut [Group]) -> Result<()> {
        Box::pin(self.warn_of_other_lost_offsets(groups)).await?;
        let groups = Vec::from_iter(groups.iter_mut().filter(|group| !group.is_local()));
        let reads = groups.iter().map(|group| self.read_comparison(group));
        let comparisons = Box::pin(concurrently(reads)).await?;
        self.note_offsets_before_first_backfill(&comparisons);
        let partitions = self.partitions.iter();
        let partitions: BTreeMap<_, _> =
            partitions.map(|partition| (&partition.id, partition)).collect();
        let preferred = self.options.preferred_offsets;
        let mut conflicts = Vec::new();
        for (group, comparison) in groups.into_iter().zip(&comparisons) {
            conflicts.extend(choose_offsets(group, comparison, &partitions, preferred));
            if group.obstacle == Some(Obstacle::StaysAtSource) {
                decide_whether_it_stays(group, comparison, &partitions);
            }
        }
        self.offset_conflicts = conflicts;
        Ok(())
    }

    /// Names the source's groups that are beyond the end of its log, and have no offset here that
    /// could replace theirs. That shows only before the first record is backfilled.
    async fn warn_of_other_lost_offsets(&mut self, ours: &[Group]) -> Result<()> {
        if self.partitions.iter().all(Partition::is_stored) {
            return Ok(());
        }
        let mut listings = self.source.groups().await.map_err(Error::at_source)?;
        listings.retain(GroupListing::has_offsets);
        let checks = listings.into_iter().map(async |GroupListing { id, group_type, .. }| {
            // This is only a warning, and the group may have nothing to do with these topics.
            let theirs = self.source_groups.get(&id, &group_type).committed(false).await;
            let Ok(theirs) = theirs else { return Ok(None) };
            let known = ours.iter().find(|group| group.id == id && !group.is_local());
            let skips = self.partitions.iter().any(|partition| {
                !partition.is_stored()
                    && known.is_none_or(|group| !group.commits.contains_key(&partition.id))
                    && theirs
                        .get(&partition.id)
                        .is_some_and(|it| it.offset > partition.checkpoint.origin)
            });
            Ok(skips.then_some(id))
        });
        let groups = Vec::from_iter(concurrently(checks).await?.into_iter().flatten());
        self.warnings.extend((!groups.is_empty()).then_some(Warning::GroupsBeyondEnd(groups)));
        Ok(())
    }

    /// Waits for the source's transactions that hold offsets of these groups. Moving a group waits
    /// for them too, but by then the applications are down.
    pub(crate) async fn wait_for_pending_offsets(
        &self,
        groups: &[Group],
        timeout: Duration,
    ) -> Result<()> {
        let _stage = self.events.begin(Stage::AwaitingOffsets);
        let began = Instant::now();
        let unstable = Some(ErrorCode::UnstableOffsetCommit);
        let moving = groups
            .iter()
            .filter(|group| matches!(group.obstacle, None | Some(Obstacle::MembersAtDestination)));
        let waits = moving.map(async |group| {
            loop {
                // Each call retries for a while by itself.
                match self.group_at_source(group).committed(true).await {
                    Err(error) if error.code() == unstable && began.elapsed() < timeout => {}
                    result => return result.map(drop).map_err(Error::MoveGroup),
                }
            }
        });
        concurrently(waits).await?;
        Ok(())
    }

    pub(super) async fn read_comparison(&self, group: &Group) -> Result<Comparison> {
        let origins = self.destination_groups.get(&group.id, &group.group_type).origins().await?;
        let at_source = self.offsets_at_source(group).await?;
        let mut read_at_source = Offsets::new();
        if group.is_share_group() && !at_source.is_empty() {
            let mut lags =
                self.group_at_source(group).share_lags().await.map_err(Error::at_source)?;
            lags.retain(|id, _| group.commits.contains_key(id));
            let ids = Vec::from_iter(lags.keys().cloned());
            let ends = log_offsets(&self.source, &ids, OffsetSpec::Latest(Isolation::Uncommitted));
            let ends = ends.await.map_err(Error::at_source)?;
            read_at_source.extend(lags.iter().map(|(id, lag)| (id.clone(), ends[id] - lag)));
        }
        Ok(Comparison { origins, at_source, read_at_source })
    }

    pub(super) async fn offsets_at_source(&self, group: &Group) -> Result<Commits> {
        match self.group_at_source(group).committed(false).await {
            // The plan reports this missing permission together with the others.
            Err(error) if is_denied(&error) => Ok(Commits::new()),
            result => result.map_err(Error::at_source),
        }
    }

    fn note_offsets_before_first_backfill(&mut self, comparisons: &[Comparison]) {
        for partition in self.partitions.iter_mut().filter(|partition| !partition.is_stored()) {
            let intact_end = if partition.source_lost_mirrored_records() {
                partition.checkpoint.start
            } else {
                partition.checkpoint.origin
            };
            for comparison in comparisons {
                if let Some(commit) = comparison.at_source.get(&partition.id) {
                    partition.checkpoint.known_offsets.note_first_seen(commit.offset, intact_end);
                }
            }
        }
    }

    /// Stores in the checkpoints that the source's offsets are about to be replaced.
    pub(crate) async fn save_intent_to_move(&mut self) -> Result<()> {
        for partition in &mut self.partitions {
            partition.checkpoint.known_offsets.begin_move();
        }
        self.store.save(&mut self.partitions).await
    }

    /// Stores what this run has committed at the source, so that the next run does not mistake it
    /// for the commits of clients.
    pub(crate) async fn save_moved_offsets(&mut self) -> Result<()> {
        for partition in &mut self.partitions {
            let moved = self.groups.iter().filter_map(|group| {
                Some((group.id.as_str(), group.moved.get(&partition.id)?.offset))
            });
            partition.checkpoint.known_offsets.end_move(moved);
        }
        self.store.save(&mut self.partitions).await
    }
}

fn is_denied(error: &client::Error) -> bool {
    error.code() == Some(ErrorCode::GroupAuthorizationFailed)
}

/// A group with members at the source must leave it after all, if its offsets there are wrong. A
/// restarted source lists even dead members for a while.
fn decide_whether_it_stays(
    group: &mut Group,
    comparison: &Comparison,
    partitions: &BTreeMap<&TopicPartition, &Partition>,
) {
    let has_lost_offset = group.commits.keys().any(|id| {
        let known = &partitions[id].checkpoint.known_offsets;
        // Once records are backfilled, a running group passes through the lost offsets.
        !partitions[id].is_stored()
            && comparison.at_source.get(id).is_some_and(|commit| known.is_lost(commit.offset))
    });
    // A missing offset may just have expired, in a topic that the group no longer reads.
    let has_fallen_back = group
        .forgotten
        .keys()
        .any(|id| comparison.at_source.contains_key(id) && !group.left_alone.contains(id));
    if has_lost_offset || has_fallen_back {
        group.obstacle = Some(Obstacle::MembersAtSource);
    } else {
        group.left_alone.clear();
        group.forgotten.clear();
    }
}

/// Marks the partitions in which the source's offset counts or is forgotten, and returns
/// the last conflict.
fn choose_offsets(
    group: &mut Group,
    comparison: &Comparison,
    partitions: &BTreeMap<&TopicPartition, &Partition>,
    preferred: Cluster,
) -> Option<OffsetConflict> {
    let mut conflict = None;
    for (id, ours) in &group.commits {
        let Partition { topic, checkpoint, .. } = partitions[id];
        if topic.is_lost && !checkpoint.known_offsets.has_moved_any() {
            // No offset at the source refers to these records yet.
            continue;
        }
        // Without an offset there is nothing to keep, and a consumer might skip to the log's end.
        let Some(theirs) = comparison.at_source.get(id) else {
            group.forgotten.extend(comparison.is_copy(id).then(|| (id.clone(), ours.offset)));
            continue;
        };
        let position =
            comparison.position(&group.id, group.is_share_group(), partitions[id], ours.offset);
        let known = &checkpoint.known_offsets;
        if known.choose(&position, Some(preferred)) == Some(Cluster::Source) {
            group.left_alone.insert(id.clone());
            group.stays_before_second_copies |= checkpoint
                .first_stranded
                .is_some_and(|first| first < theirs.offset && theirs.offset <= checkpoint.origin);
        }
        if let Some(copied) = known.forgotten(&position) {
            group.forgotten.insert(id.clone(), copied);
        } else if known.choose(&position, None).is_none() {
            conflict = Some(OffsetConflict {
                group: group.id.clone(),
                partition: id.clone(),
                destination: ours.offset,
                at_source: theirs.offset,
            });
        }
    }
    conflict
}
