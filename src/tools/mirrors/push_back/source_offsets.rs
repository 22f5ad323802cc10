//! Compares the groups' offsets on both clusters. `known_offsets.rs` decides which of them count.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use client::admin::group::Group as GroupClient;
use client::admin::group::commits::Commits;
use client::mirrors::problems::some_of;
use protocol::error_code::ErrorCode;

use super::groups::Group;
use super::known_offsets::{Cluster, Position};
use super::{PushBack, concurrently};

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
            partition.checkpoint.known_offsets.begin_move();
        }
        self.store.save(&mut self.partitions).await
    }

    /// Stores what this run has committed at the source, so that the next one does not take it for
    /// the commits of clients.
    pub(super) async fn save_moved_offsets(&mut self) -> Result<()> {
        for partition in &mut self.partitions {
            let moved = self.groups.iter().filter_map(|group| {
                Some((group.id.as_str(), group.moved.get(&partition.id)?.offset))
            });
            partition.checkpoint.known_offsets.end_move(moved);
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
