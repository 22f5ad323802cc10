//! Decides which of the groups' offsets at the source a push-back may replace.
//!
//! An offset that no client has committed here is only the mirror's copy, so the source's own is
//! at least as recent. If both clusters have new offsets, only the operator can choose. Kafka does
//! not report when an offset was committed, so "new" means that it differs from the last copy.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use client::admin::group::Group as GroupClient;
use client::admin::group::commits::Commits;
use client::mirrors::problems::some_of;
use protocol::error_code::ErrorCode;
use protocol::offset_origin::OffsetOrigin;
use serde::{Deserialize, Serialize};

use super::groups::Group;
use super::{PushBack, concurrently};

/// Keeps a checkpoint small. A later run asks about the groups that did not fit.
const MOVED_MAX: usize = 500;

/// A value of `--prefer-offsets`.
#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cluster {
    Standby,
    Source,
}

/// What earlier runs have found out about the groups' offsets in one partition of the source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownOffsets {
    /// Offsets above the first number, up to the second, follow records that the source had lost
    /// before anything was pushed. Other records take their place.
    lost: Option<(i64, i64)>,
    /// Hashes of the groups and offsets that runs have committed there.
    moved: BTreeSet<i32>,
    /// Whether a run may have committed offsets that `moved` lacks.
    is_moving: bool,
}

/// A group's offsets in one partition.
struct Position<'a> {
    group: &'a str,
    is_share: bool,
    here: i64,
    origin: OffsetOrigin,
    at_source: i64,
}

fn hash(group: &str, offset: i64) -> i32 {
    coordinator::partition_for(&format!("{group}:{offset}"), i32::MAX).0
}

impl KnownOffsets {
    /// Notes an offset that the source had before the first push, when its log was intact only
    /// up to `intact_end`.
    fn note_first_seen(&mut self, offset: i64, intact_end: i64) {
        if offset > self.lost.map_or(intact_end, |(_, highest)| highest) {
            self.lost = Some((intact_end, offset));
        }
    }

    /// The cluster whose offset counts; `None` if the operator has to choose.
    fn choose(&self, position: &Position<'_>, preferred: Option<Cluster>) -> Option<Cluster> {
        let &Position { group, is_share, here, origin, at_source } = position;
        let is_lost = self.lost.is_some_and(|(end, last)| end < at_source && at_source <= last);
        if is_lost || self.moved.contains(&hash(group, at_source)) {
            return Some(Cluster::Standby);
        }
        if origin.is_copy() {
            return Some(Cluster::Source);
        }
        // Kafka reports a start offset that lacks the last acknowledgement, which the copy has.
        let is_unchanged =
            at_source == origin.copied_offset || (is_share && at_source < origin.copied_offset);
        if is_unchanged || at_source == here {
            return Some(Cluster::Standby);
        }
        preferred.or(self.is_moving.then_some(Cluster::Standby))
    }
}

/// Whether no client has committed any of these offsets of a group here.
pub async fn has_only_copies(group: &GroupClient, commits: &Commits) -> Result<bool> {
    let origins = group.origins().await?;
    Ok(commits.keys().all(|id| origins.get(id).is_some_and(|origin| origin.is_copy())))
}

impl PushBack<'_> {
    /// Marks the offsets to leave alone at the source. Returns a question for the operator if
    /// groups have new offsets on both clusters.
    pub(super) async fn compare_offsets(
        &mut self,
        groups: &mut [Group],
    ) -> Result<Option<String>> {
        let groups = Vec::from_iter(groups.iter_mut().filter(|group| !group.is_left_out()));
        let reads = groups.iter().map(async |group| {
            let origins = self.here.group(&group.id).of_type(&group.group_type).origins().await?;
            let there = self.source.group(&group.id).of_type(&group.group_type);
            // A missing right is reported together with the others.
            match there.committed(false).await {
                Err(error) if error.code() == Some(ErrorCode::GroupAuthorizationFailed) => {
                    Ok((origins, Commits::new()))
                }
                theirs => Ok((origins, theirs.context("at the source")?)),
            }
        });
        let found = Box::pin(concurrently(reads)).await?;
        let mut partitions = BTreeMap::new();
        for partition in &mut self.partitions {
            let checkpoint = &mut partition.checkpoint;
            if partition.version == 0 {
                let has_lost_copied = checkpoint.start < partition.stop.1;
                let intact_end =
                    if has_lost_copied { checkpoint.start } else { checkpoint.origin };
                for theirs in found.iter().filter_map(|(_, theirs)| theirs.get(&partition.id)) {
                    checkpoint.known_offsets.note_first_seen(theirs.offset, intact_end);
                }
            }
            partitions.insert(&partition.id, &checkpoint.known_offsets);
        }
        let mut conflicts = Vec::new();
        for (group, (origins, theirs)) in groups.into_iter().zip(found) {
            let mut conflict = None;
            for (id, ours) in &group.commits {
                let Some(theirs) = theirs.get(id) else { continue };
                let position = Position {
                    group: &group.id,
                    is_share: group.group_type == "share",
                    here: ours.offset,
                    origin: origins.get(id).copied().unwrap_or_default(),
                    at_source: theirs.offset,
                };
                match partitions[id].choose(&position, self.options.preferred_offsets) {
                    Some(Cluster::Standby) => {}
                    Some(Cluster::Source) => group.left_alone.extend([id.clone()]),
                    None => {
                        let (name, here, there) = (&group.id, ours.offset, theirs.offset);
                        conflict =
                            Some(format!("{name} ({id}: {here} here, {there} at the source)"));
                    }
                }
            }
            conflicts.extend(conflict);
        }
        Ok((!conflicts.is_empty()).then(|| question(&conflicts)))
    }

    /// Stores the checkpoints, and that the source's offsets are about to be replaced.
    pub(super) async fn save_intent_to_move(&mut self) -> Result<()> {
        for partition in &mut self.partitions {
            partition.checkpoint.known_offsets.is_moving = true;
        }
        self.store.save(&mut self.partitions).await
    }

    /// Stores what this run has committed at the source, so that the next one does not take it for
    /// the commits of clients.
    pub(super) async fn save_moved_offsets(&mut self) -> Result<()> {
        for partition in &mut self.partitions {
            let moved = self
                .groups
                .iter()
                .filter_map(|group| Some(hash(&group.id, group.moved.get(&partition.id)?.offset)));
            let known = &mut partition.checkpoint.known_offsets;
            // A group that could not be moved this time still has the offset of an earlier run.
            known.moved = moved.chain(known.moved.iter().copied()).take(MOVED_MAX).collect();
            known.is_moving = false;
        }
        self.store.save(&mut self.partitions).await
    }
}

fn question(conflicts: &[String]) -> String {
    format!(
        "These groups have committed here, and also have offsets at the source that the mirror \
         has not copied: {}. Add --prefer-offsets standby to resume them where they are here, or \
         --prefer-offsets source to leave those offsets at the source as they are. If the groups \
         ran at the source only until the failover, choose standby.",
        some_of(&Vec::from_iter(conflicts.iter().map(String::as_str)))
    )
}

#[cfg(test)]
mod tests {
    use protocol::ids::TimestampMs;

    use super::*;

    /// A group at 50 here, whose last copied offset is 10.
    fn choice(known: &KnownOffsets, has_committed: bool, at_source: i64) -> Option<Cluster> {
        let copy = OffsetOrigin::of_copy(10, TimestampMs::NONE);
        let origin = if has_committed { copy.after_commit_while_writable() } else { copy };
        known.choose(&Position { group: "g", is_share: false, here: 50, origin, at_source }, None)
    }

    #[test]
    fn copied_offset_replaces_only_one_whose_records_the_source_has_lost() {
        let mut known = KnownOffsets::default();
        [15, 30, 25].into_iter().for_each(|offset| known.note_first_seen(offset, 20));
        let is_replaced = |offset| choice(&known, false, offset) == Some(Cluster::Standby);
        assert_eq!([5, 20, 21, 30, 31].map(is_replaced), [false, false, true, true, false]);
    }

    #[test]
    fn new_offsets_on_both_clusters_need_a_choice_unless_a_run_has_committed_them() {
        let mut known = KnownOffsets::default();
        assert_eq!(choice(&known, true, 10), Some(Cluster::Standby));
        assert_eq!([choice(&known, true, 5), choice(&known, true, 20)], [None, None]);
        known.moved.insert(hash("g", 20));
        assert_eq!(choice(&known, true, 20), Some(Cluster::Standby));
        assert_eq!(choice(&known, true, 21), None);
        known.is_moving = true;
        assert_eq!(choice(&known, true, 21), Some(Cluster::Standby));
    }
}
