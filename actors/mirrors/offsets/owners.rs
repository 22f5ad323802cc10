//! Applies `mirror::offset_ownership` to a copy of offsets, and compares a group's offsets on the
//! two clusters before it moves.

use std::collections::{BTreeMap, BTreeSet};

use config::MirrorConfig;
use mirror::offset_ownership::is_clash;
use mirror::problem::{List, Problem};
use protocol::ids::{TopicId, TopicIdPartition};
use protocol::messages::move_mirror_groups_response::GroupComparison;
use raft::MetadataImage;

use super::groups::{self, GroupOffsets, ReadPurpose, SourceGroups, SourceOffset};
use super::rewinds::local_groups;
use super::stored::{GROUPS_PER_READ, GroupQuery, LocalReader, StoredOffsets};
use crate::mirrors::context::MirrorContext;
use crate::mirrors::error::{Error, join_errors};
use crate::mirrors::source::{CallError, SOURCE_TIMEOUT, check_cluster};

/// The groups that the source has offsets of, although they belong to this cluster.
#[derive(Clone, Debug, Default)]
pub(in crate::mirrors) struct OwnGroups {
    /// Those that have left the source.
    moved: BTreeSet<String>,
    /// Those whose name is in use on both clusters, with the topics that they read at the source.
    clashing: BTreeMap<String, BTreeSet<TopicId>>,
}

impl OwnGroups {
    /// What the mirror's description says about its groups. It shows a move at once.
    pub(in crate::mirrors) fn problems(
        &self,
        image: &MetadataImage,
        mirror: &str,
    ) -> Vec<Problem> {
        let mut moved: BTreeSet<String> = image.moved_groups(mirror).into_iter().collect();
        moved.extend(self.moved.iter().cloned());
        let moved = List::abbreviated(moved).non_empty();

        let is_copied = |id: TopicId| image.topics.by_id(id).is_some_and(|one| one.is_running());
        let clash = self.clash(image, mirror, is_copied);
        clash.into_iter().chain(moved.map(|groups| Problem::GroupsMoved { groups })).collect()
    }

    /// Names the groups that clash in some topics.
    pub(super) fn clash(
        &self,
        image: &MetadataImage,
        mirror: &str,
        is_selected: impl Fn(TopicId) -> bool,
    ) -> Option<Problem> {
        let clashing = self.clashing.iter().filter(|(group, topics)| {
            !image.group_move(mirror, group).is_to_destination
                && topics.iter().any(|id| is_selected(*id))
        });
        let groups = List::abbreviated(clashing.map(|(group, _)| group.clone())).non_empty()?;
        Some(Problem::GroupsClash { groups })
    }
}

/// Takes the groups that belong to this cluster out of the source's, and adds them to `own`.
pub(super) fn remove_own(
    context: &MirrorContext,
    groups: &mut GroupOffsets,
    stored: &StoredOffsets,
    shares: &BTreeSet<String>,
    own: &mut OwnGroups,
) {
    let image = context.host.image();
    let mirror = context.mirror();
    let mut changes = context.shared.syncs.offset_changes.lock();

    groups.retain(|group, offsets| {
        if !image.owns_group(mirror, group, stored.origins.of(group)) {
            return true;
        }

        let last_move = image.group_move(mirror, group);
        let mut clashing = BTreeSet::new();
        for (id, commit) in offsets.iter() {
            changes.forget_group(*id, group);
            let origin = stored.origins.get(group, *id);
            if is_clash(last_move, origin, commit.offset, shares.contains(group)) {
                clashing.insert(id.topic_id);
            }
        }

        // Beside a mirror that is not guarded, applications run on both clusters on purpose.
        if stored.is_guarded && !clashing.is_empty() {
            own.clashing.insert(group.clone(), clashing);
        } else if stored.is_guarded && !last_move.is_to_destination {
            own.moved.insert(group.clone());
        }
        false
    });
}

/// Returns the groups in `due` to the source for good. A claim from before the start that gets no
/// offset of the source yet is stored again as a copy, or it would count after this copy.
pub(super) fn end_suspended_claims(mirror: &str, stored: &StoredOffsets, due: &mut GroupOffsets) {
    if !stored.is_guarded {
        return;
    }

    for (group, due) in due {
        let last_move = stored.image.group_move(mirror, group);
        for (id, origin) in stored.origins.of(group) {
            let offset = stored.image.stored_offset(mirror, id, origin);
            if offset.is_some_and(|offset| offset.is_suspended_claim(last_move)) {
                let metadata = stored.metadata.get(group).and_then(|all| all.get(&id)).cloned();
                let kept =
                    SourceOffset::new(stored.offsets[group][&id], metadata.unwrap_or_default());
                due.entry(id).or_insert(kept);
            }
        }
    }
}

/// Compares groups in the topics that are still copied. Also returns the groups that the source
/// has not listed. Changes nothing.
pub(in crate::mirrors) async fn compare(
    context: &MirrorContext,
    names: &[String],
) -> Result<(Vec<GroupComparison>, Vec<String>), Error> {
    let image = context.host.image();
    let mirror = context.mirror();
    let topics = image.mirror_topics(mirror);
    let topics: BTreeMap<&str, TopicId> = topics
        .filter(|topic| topic.is_running() && !image.is_gone_at_source(topic.id))
        .map(|topic| (&*topic.name, topic.id))
        .collect();
    let source = Box::pin(read_source(context, &image, &topics, names)).await?;

    let listed = local_groups(context, &image).await?;
    let patterns = image.group_patterns(mirror);
    let mut errors = Vec::new();
    let reader = LocalReader::open(context, &mut errors).await;
    let mut comparisons = Vec::new();
    for names in names.chunks(GROUPS_PER_READ) {
        let here: Vec<_> = listed.iter().filter(|group| names.contains(&group.group_id)).collect();
        let queries: Vec<_> = here.iter().copied().map(GroupQuery::of).collect();
        let stored = reader.read(&queries, &mut errors).await;

        for group in names {
            let origins = stored.origins.of(group);
            let has_members = here.iter().any(|listed| {
                listed.group_id == *group && !["Empty", "Dead"].contains(&&*listed.group_state)
            });
            comparisons.push(GroupComparison {
                group_id: group.clone(),
                is_selected: patterns.as_ref().is_some_and(|patterns| patterns.matches(group)),
                has_members,
                is_swapped: origins
                    .iter()
                    .any(|(_, origin)| origin.is_swapped && origin.is_copy()),
                offsets_ahead: offsets_ahead(group, &stored, &source, &topics),
                commits_missing: commits_missing(group, &stored, &source),
                has_moved: image.owns_group(mirror, group, origins),
            });
        }
    }
    join_errors(errors)?;

    let unlisted = names.iter().filter(|name| !source.listed.contains(*name));
    Ok((comparisons, unlisted.cloned().collect()))
}

async fn read_source(
    context: &MirrorContext,
    image: &MetadataImage,
    topics: &BTreeMap<&str, TopicId>,
    names: &[String],
) -> Result<SourceGroups, Error> {
    let cluster = context.client.refresh(SOURCE_TIMEOUT).await.map_err(CallError::from)?;
    check_cluster(&context.host, context.mirror(), cluster.cluster_id.as_deref())?;

    let config = MirrorConfig {
        groups_include: names.iter().map(String::as_str).map(literal_pattern).collect(),
        groups_exclude: Vec::new(),
        ..image.mirror_config(context.mirror())?
    };
    let source = groups::read(context, image, &config, topics, ReadPurpose::Comparison).await?;
    join_errors(source.errors.clone())?;
    Ok(source)
}

/// The pattern that matches only this name.
fn literal_pattern(name: &str) -> String {
    let escape = |letter: char| {
        if letter.is_ascii_alphanumeric() || letter == '-' || letter == '_' {
            letter.to_string()
        } else {
            format!("\\x{{{:x}}}", u32::from(letter))
        }
    };
    name.chars().map(escape).collect()
}

/// By how many offsets a group's own commits here are beyond its position at the source.
fn offsets_ahead(
    group: &str,
    stored: &StoredOffsets,
    source: &SourceGroups,
    topics: &BTreeMap<&str, TopicId>,
) -> i64 {
    let copied: BTreeSet<&TopicId> = topics.values().collect();
    let mut ahead: i64 = 0;
    for (id, origin) in stored.origins.of(group) {
        let here = stored.offsets[group][&id];
        let at_source = source.offsets.get(group).and_then(|offsets| offsets.get(&id));
        let at_source = at_source.map_or(0, |commit| commit.offset);
        if copied.contains(&id.topic_id) && !origin.is_copy() && here != origin.copied_offset {
            ahead = ahead.saturating_add((here - at_source).max(0));
        }
    }
    ahead
}

/// How many of a group's commits at the source are not the ones here.
fn commits_missing(group: &str, stored: &StoredOffsets, source: &SourceGroups) -> i64 {
    let is_here = |id: TopicIdPartition, commit: &SourceOffset| {
        let here = stored.offsets.get(group).and_then(|offsets| offsets.get(&id));
        let may_be_higher = source.shares.contains(group)
            || stored.origins.get(group, id).is_some_and(|origin| origin.may_be_raised);
        stored.has(group, id, commit) || (may_be_higher && here > Some(&commit.offset))
    };
    let commits = source.offsets.get(group).into_iter().flatten();
    commits.map(|(id, commit)| i64::from(!is_here(*id, commit))).sum()
}

#[cfg(test)]
mod tests {
    use mirror::patterns::PatternSet;

    use super::*;

    #[test]
    fn literal_pattern_matches_only_its_name() {
        let patterns = PatternSet::new(&[literal_pattern("a.b-c, (ü)*")]).unwrap();
        assert!(patterns.matches("a.b-c, (ü)*"));
        assert!(!patterns.matches("axb-c, (ü)*"));
    }
}
