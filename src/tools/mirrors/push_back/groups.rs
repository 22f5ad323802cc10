//! Finds the groups that read the pushed topics, and commits their offsets at the source.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use client::admin::group::GroupListing;
use client::admin::group::commits::{Commit, CommitMetadata, Commits, Committer};
use client::admin::group::description::is_absent;
use client::admin::offsets::OffsetSpec;
use config::schema::split_list;
use mirror::patterns::TopicPatterns;
use protocol::error_code::ErrorCode;
use protocol::ids::TopicPartition;
use protocol::messages::{HeartbeatRequest, HeartbeatResponse};

use super::partition::Partition;
use super::placement::{LogStarts, Placement, place};
use super::source_offsets::has_only_copies;
use super::translate::{Translation, translate};
use super::{PushBack, concurrently, offsets};

const PATTERN_KEYS: [&str; 2] = ["mirror.groups.include", "mirror.groups.exclude"];

/// Why a group's offsets cannot be moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    Excluded,
    Unsupported,
    MembersHere,
    StaysAtSource,
    MembersAtSource,
}

impl Obstacle {
    pub fn text(self) -> &'static str {
        match self {
            Obstacle::Excluded => "left out by the mirror's group patterns",
            Obstacle::Unsupported => "left out because the source serves no share groups",
            Obstacle::MembersHere => "with members here",
            Obstacle::StaysAtSource => "that run at the source, and have not committed here",
            Obstacle::MembersAtSource => "with members at the source",
        }
    }
}

/// A group that reads pushed partitions here.
#[derive(Default)]
pub struct Group {
    pub id: String,
    pub group_type: String,
    pub commits: Commits,
    metadata: CommitMetadata,
    pub obstacle: Option<Obstacle>,
    /// The partitions in which it keeps the offset that it has at the source.
    pub left_alone: BTreeSet<TopicPartition>,
    /// Its offsets at the source, once it is moved.
    pub moved: Commits,
    /// Whether it may read records again.
    pub is_inexact: bool,
    /// The later offsets that it had at the source.
    pub replaced: Commits,
    /// Where it resumes at the source. A dry run does not know the offsets of shifted records.
    pub placements: BTreeMap<TopicPartition, Placement>,
}

impl Group {
    /// Whether it will never be moved, so that a drain does not wait for it.
    pub fn is_left_out(&self) -> bool {
        matches!(
            self.obstacle,
            Some(Obstacle::Excluded | Obstacle::Unsupported | Obstacle::StaysAtSource)
        )
    }
}

/// A partition, and the translations of the offsets that groups have committed in it.
struct TranslatedPartition<'a> {
    partition: &'a Partition,
    starts: LogStarts,
    offsets: BTreeMap<i64, Translation>,
}

type Translations<'a> = BTreeMap<&'a TopicPartition, TranslatedPartition<'a>>;

impl PushBack<'_> {
    /// The groups as they are now. With `stable`, waits for offsets in open transactions.
    pub(super) async fn find_groups(&self, stable: bool) -> Result<Vec<Group>> {
        let settings = self.mirror_settings(&PATTERN_KEYS).await?;
        let [include, exclude] = PATTERN_KEYS.map(|key| settings.get(key).map_or("", |it| it));
        let patterns = TopicPatterns::new(&split_list(include), &split_list(exclude))?;
        let theirs = self.source.groups().await.context("at the source")?;
        let busy: BTreeSet<_> = theirs.iter().filter(|it| is_busy(it)).map(|it| &it.id).collect();
        let ids: BTreeSet<_> = self.partitions.iter().map(|it| &it.id).collect();
        let listed = self.here.groups().await?;
        let groups = concurrently(listed.iter().map(async |listing| {
            let (id, group_type) = (listing.id.clone(), listing.group_type.clone());
            let group = self.here.group(&id).of_type(&group_type);
            let described = if is_busy(listing) { group.describe().await? } else { None };
            let (mut commits, metadata) =
                group.committed_with_metadata(stable && described.is_none()).await?;
            commits.retain(|id, _| ids.contains(id));
            let is_reading = described.is_some_and(|it| {
                let mut assigned = it.members.iter().flat_map(|member| &member.assignment);
                assigned.any(|id| ids.contains(id))
                    || (it.state != "Stable" && !commits.is_empty())
            });
            let there = self.source.group(&id).of_type(&group_type);
            let is_unsupported = group_type == "share"
                && there.committed(false).await.is_err_and(|error| is_absent(&error));
            let stays = busy.contains(&id) && has_only_copies(&group, &commits).await?;
            let obstacles = [
                (Obstacle::Excluded, !patterns.matches(&id)),
                (Obstacle::Unsupported, is_unsupported),
                (Obstacle::MembersHere, is_reading),
                (Obstacle::StaysAtSource, stays),
                (Obstacle::MembersAtSource, busy.contains(&id)),
            ];
            let obstacle = obstacles.into_iter().find_map(|(it, holds)| holds.then_some(it));
            let group = Group { id, group_type, commits, metadata, obstacle, ..Group::default() };
            Ok((is_reading || !group.commits.is_empty()).then_some(group))
        }));
        Ok(groups.await?.into_iter().flatten().collect())
    }

    /// The groups whose commits the source would refuse. The heartbeat of an unknown member needs
    /// the same right, and changes nothing.
    pub(super) async fn denied_groups(&self) -> Result<Vec<String>> {
        let mut groups = self.find_groups(false).await?;
        groups.retain(|it| !it.is_left_out());
        let denied = concurrently(groups.into_iter().map(async |Group { id, .. }| {
            let request = HeartbeatRequest { group_id: id.clone(), ..Default::default() };
            let response: HeartbeatResponse = self.source.send(request).await?;
            Ok((response.error_code == ErrorCode::GroupAuthorizationFailed.code()).then_some(id))
        }));
        Ok(denied.await?.into_iter().flatten().collect())
    }

    /// Commits the offsets of the groups without an obstacle. A dry run only places the groups.
    pub(super) async fn move_groups(&self, groups: &mut [Group]) -> Result<()> {
        let movable = Vec::from_iter(groups.iter_mut().filter(|it| it.obstacle.is_none()));
        if movable.is_empty() {
            return Ok(());
        }
        let translated = concurrently(self.partitions.iter().map(async |partition| {
            let commits = movable.iter().filter_map(|group| group.commits.get(&partition.id));
            let committed = commits.map(|commit| commit.offset).collect();
            let translated = translate(partition, committed, self.options.is_dry_run).await;
            translated.with_context(|| partition.id.to_string())
        }));
        let translated = translated.await?;
        // As late as possible, because the source's retention goes on.
        let existing = self.ids_at_source();
        let source_starts = offsets(&self.source, &existing, OffsetSpec::Earliest).await;
        let source_starts = source_starts.context("at the source")?;
        let mut translations = Translations::new();
        for (partition, offsets) in self.partitions.iter().zip(translated) {
            let source = source_starts.get(&partition.id).copied().unwrap_or(0);
            let starts = LogStarts { source, copy: partition.failover.log_start_offset };
            translations.insert(&partition.id, TranslatedPartition { partition, starts, offsets });
        }
        let moves = movable.into_iter().map(|group| self.move_group(group, &translations));
        concurrently(moves).await.map(|_| ()).context("cannot move a group to the source")
    }

    async fn move_group(&self, group: &mut Group, translations: &Translations<'_>) -> Result<()> {
        let there = self.source.group(&group.id).of_type(&group.group_type);
        let theirs = there.committed(!self.options.is_dry_run).await?;
        for (id, ours) in &group.commits {
            let TranslatedPartition { partition, starts, offsets } = &translations[id];
            let their_offset = theirs.get(id).map(|commit| commit.offset);
            let translation = match (group.left_alone.contains(id), their_offset) {
                (false, _) => offsets[&ours.offset],
                // The source's own offset must be inside its log too, or consumers reset it.
                (true, Some(offset)) if offset < starts.source => Translation::exact(offset),
                (true, _) => continue,
            };
            group.left_alone.remove(id);
            let placement = place(&partition.checkpoint, *starts, translation, their_offset);
            group.is_inexact |= !translation.is_exact;
            group.placements.insert(id.clone(), placement);
        }
        if self.options.is_dry_run {
            return Ok(());
        }
        let mut commits = Commits::new();
        for (id, &Placement { offset, .. }) in &group.placements {
            let later = theirs.get(id).filter(|it| it.offset > offset);
            group.replaced.extend(later.map(|it| (id.clone(), *it)));
            // Our leader epochs are higher than any that the source knows.
            commits.insert(id.clone(), Commit { offset, leader_epoch: -1 });
        }
        there.commit_with_metadata(&Committer::OUTSIDER, &commits, &group.metadata).await?;
        group.moved = commits;
        Ok(())
    }
}

/// The offsets to move. Consumers without membership, such as Flink's, show only in these.
pub fn commits(groups: &[Group]) -> Vec<Commits> {
    let included = groups.iter().filter(|it| !it.is_left_out());
    included.map(|it| it.commits.clone()).collect()
}

fn is_busy(group: &GroupListing) -> bool {
    !matches!(group.state.as_str(), "" | "Empty" | "Dead")
}
