//! Applies `mirror::offset_ownership` to a copy of offsets, and compares a group's offsets on the
//! two clusters before it moves.

use std::collections::{BTreeMap, BTreeSet};

use config::MirrorConfig;
use mirror::offset_ownership::left_behind::LeftOffset;
use mirror::offset_ownership::{OffsetPhase, began_on_destination, is_clash};
use protocol::ids::{Offset, TopicId, TopicIdPartition};
use protocol::messages::move_mirror_groups_response::{CommitBeyondEnd, GroupComparison};
use protocol::offset_origin::OffsetOrigin;
use raft::acl::{Acl, ResourceType};
use raft::{MetadataImage, Site};

use super::groups::{self, GroupOffsets, ReadPurpose, SourceGroups, SourceOffset};
use super::left_behind::{self, LeftOffsets};
use super::metadata::source_ends;
use super::moved_shares::MovedShares;
use super::rewinds::local_groups;
use super::stored::{Committed, GROUPS_PER_READ, GroupQuery, LocalReader, StoredOffsets};
use crate::mirrors::context::MirrorContext;
use crate::mirrors::error::{Error, join_errors};
use crate::mirrors::source::{CallError, SOURCE_TIMEOUT, check_cluster};

/// Takes out of the source's groups what belongs to this cluster, and notes it in `committed`.
pub(super) async fn remove_own(
    context: &MirrorContext,
    image_before_read: &MetadataImage,
    groups: &mut GroupOffsets,
    stored: &StoredOffsets,
    shares: &BTreeSet<String>,
    committed: &mut Committed,
) {
    let moved_shares = Box::pin(MovedShares::read(context, groups, shares, committed)).await;
    let image = context.host.image();
    let mirror = context.mirror();
    let own = &mut committed.own_groups;
    let mut moved = Vec::new();

    groups.retain(|group, offsets| {
        if !image.owns_group(mirror, group, stored.origins.of(group)) {
            return true;
        }
        for id in offsets.keys() {
            context.shared.syncs.offset_changes.lock().forget_group(*id, group);
        }
        let last_move = image.group_move(mirror, group);
        // Beside a mirror that is not guarded, applications run on both clusters on purpose.
        if !stored.is_guarded || last_move != image_before_read.group_move(mirror, group) {
            return false;
        }

        let is_share = shares.contains(group);
        let mut clashing = BTreeSet::new();
        if !last_move.is_to_destination {
            let differing = offsets.iter().filter(|(id, commit)| {
                is_clash(stored.origins.get(group, **id), commit.offset, is_share)
            });
            clashing.extend(differing.map(|(id, _)| id.topic_id));
        } else if stored.offsets.contains_key(group) && !has_begun_here(group, stored) {
            let found = found_offsets(image_before_read, mirror, group, offsets, stored);
            let changed = found.iter().filter(|(id, later)| {
                let first = left_behind::stored(&image, mirror, group, **id);
                first.is_some_and(|first| first.has_changed(**later))
                    && (!is_share
                        || moved_shares.has_run(&image, mirror, group, **id, later.offset))
            });
            clashing.extend(changed.map(|(id, _)| id.topic_id));
            offsets.retain(|id, _| found.get(id).is_some_and(|left| left.is_gap));
            let move_number = last_move.number;
            moved.push(LeftOffsets { group: group.clone(), move_number, offsets: found });
            if clashing.is_empty() {
                return !offsets.is_empty();
            }
        }

        if !clashing.is_empty() {
            own.clashing.insert(group.clone(), (last_move.number, clashing));
        } else if !last_move.is_to_destination {
            own.moved.insert(group.clone());
        }
        false
    });

    // A gap is filled in steps, so it must be recorded before the first.
    Box::pin(left_behind::record_offsets(&context.host, mirror, &moved)).await;
    let image = context.host.image();
    for LeftOffsets { group, .. } in &moved {
        let Some(gaps) = groups.get_mut(group) else { continue };
        gaps.retain(|id, _| {
            let left = left_behind::stored(&image, mirror, group, *id);
            if left.is_none() {
                committed.incomplete.insert(*id);
            }
            left.is_some_and(|left| left.is_gap)
        });
    }
}

/// A moved group's offsets at the source now, and which of them it is still to get.
fn found_offsets(
    image_before_read: &MetadataImage,
    mirror: &str,
    group: &str,
    offsets: &BTreeMap<TopicIdPartition, SourceOffset>,
    stored: &StoredOffsets,
) -> BTreeMap<TopicIdPartition, LeftOffset> {
    // A group that has had offsets here, and has none now, was deleted or has expired.
    let is_gone = stored.offsets.get(group).is_none_or(BTreeMap::is_empty)
        && stored
            .image
            .left_behind(mirror, group)
            .is_some_and(|left| left.offsets.values().any(|known| !known.is_gap));
    let found = offsets.iter().map(|(id, commit)| {
        let origin = stored.origins.get(group, *id);
        let known = left_behind::stored(&stored.image, mirror, group, *id);
        let is_gap = !is_gone
            && known.map_or(origin.is_none(), |known| known.is_gap)
            && origin.is_none_or(OffsetOrigin::is_copy)
            && !stored.has(group, *id, commit);
        let ownership_number = image_before_read.ownership_number(group, *id);
        (*id, LeftOffset { offset: commit.offset, ownership_number, is_gap })
    });
    found.collect()
}

fn has_begun_here(group: &str, stored: &StoredOffsets) -> bool {
    let origins = stored.origins.of(group).into_iter().map(|(_, origin)| origin);
    began_on_destination(&origins.collect::<Vec<_>>())
}

/// The groups that some ACLs apply to, and that have moved by committing here: with a claim, or in
/// a stopped topic. A selected group that never had a copied offset may be a mere trial.
pub(in crate::mirrors) async fn moved_by_commit(
    context: &MirrorContext,
    acls: &[Acl],
) -> Result<Vec<String>, Error> {
    let image = context.host.image();
    let mirror = context.mirror();
    if image.mirror_policy(mirror).writes == Site::Source
        || acls.iter().all(|acl| acl.resource_type != ResourceType::Group)
    {
        return Ok(Vec::new());
    }

    let listed = local_groups(context, &image).await?;
    let names: BTreeSet<&str> = listed.iter().map(|group| group.group_id.as_str()).collect();
    let reached: BTreeSet<&str> =
        acls.iter().flat_map(|acl| acl.reach(ResourceType::Group, &names)).collect();
    let mut queries: Vec<_> = listed.iter().map(GroupQuery::of).collect();
    queries.retain(|query| reached.contains(query.name));
    if queries.is_empty() {
        return Ok(Vec::new());
    }

    let patterns = image.group_patterns(mirror);
    let mut errors = Vec::new();
    let reader = LocalReader::open(context, &mut errors).await;
    let mut moved = Vec::new();
    for queries in queries.chunks(GROUPS_PER_READ) {
        let stored = reader.read(queries, &mut errors).await;
        for group in queries.iter().map(|query| query.name) {
            let origins = stored.origins.of(group);
            let reads_stopped_topic = origins.iter().any(|(id, origin)| {
                let offset = stored.image.stored_offset(mirror, *id, *origin);
                !origin.is_copy() && offset.is_some_and(|one| one.phase == OffsetPhase::Stopped)
            });
            let is_selected = patterns.as_ref().is_some_and(|patterns| patterns.matches(group));
            let may_be_trial = is_selected && has_begun_here(group, &stored);
            if !may_be_trial
                && (reads_stopped_topic || stored.image.owns_group(mirror, group, origins))
            {
                moved.push(group.to_owned());
            }
        }
    }
    join_errors(errors)?;
    Ok(moved)
}

/// Returns the groups in `due` to the source for good. A claim from before the start that gets no
/// offset of the source yet is stored again as a copy, or it would count after this copy.
pub(super) fn end_suspended_claims(mirror: &str, stored: &StoredOffsets, due: &mut GroupOffsets) {
    for (group, due) in due {
        let last_move = stored.image.group_move(mirror, group);
        if !stored.is_guarded || last_move.is_to_destination {
            continue;
        }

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

/// Compares groups in the topics that are still copied. Also returns those that are share groups
/// at the source. Changes nothing.
pub(in crate::mirrors) async fn compare(
    context: &MirrorContext,
    names: &[String],
) -> Result<(Vec<GroupComparison>, BTreeSet<String>), Error> {
    let image = context.host.image();
    let mirror = context.mirror();
    let topics = running_topics(&image, mirror);
    let source = Box::pin(read_source(context, &image, &topics, names)).await?;

    let ids = source.offsets.values().flat_map(BTreeMap::keys).copied().collect();
    let ends = Box::pin(source_ends(context, &ids)).await.unwrap_or_default();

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
            let missing = missing_commits(group, &stored, &source);
            comparisons.push(GroupComparison {
                group_id: group.clone(),
                is_selected: patterns.as_ref().is_some_and(|patterns| patterns.matches(group)),
                has_members,
                is_swapped: origins
                    .iter()
                    .any(|(_, origin)| origin.is_swapped && origin.is_copy()),
                offsets_ahead: offsets_ahead(group, &stored, &source, &topics),
                offsets_behind_namesake: offsets_behind_namesake(group, &stored, &source),
                commits_missing: i64::try_from(missing.len()).unwrap_or(i64::MAX),
                beyond_end: beyond_end(group, &missing, &stored, &ends),
                reads_other_topics: false,
                has_moved: image.owns_group(mirror, group, origins),
            });
        }
    }
    join_errors(errors)?;

    Ok((comparisons, source.shares))
}

/// The topics in which the source still has offsets that count, by name.
pub(in crate::mirrors) fn running_topics<'a>(
    image: &'a MetadataImage,
    mirror: &'a str,
) -> BTreeMap<&'a str, TopicId> {
    image
        .mirror_topics(mirror)
        .filter(|topic| topic.is_running() && !image.is_gone_at_source(topic.id))
        .map(|topic| (&*topic.name, topic.id))
        .collect()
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

/// How many offsets a group that has begun here would skip at the positions of the source's group.
fn offsets_behind_namesake(group: &str, stored: &StoredOffsets, source: &SourceGroups) -> i64 {
    if !has_begun_here(group, stored) {
        return 0;
    }

    let mut behind: i64 = 0;
    for (id, commit) in source.offsets.get(group).into_iter().flatten() {
        let here = stored.offsets[group].get(id).copied().unwrap_or(0);
        behind = behind.saturating_add((commit.offset - here).max(0));
    }
    behind
}

/// A group's offsets at the source, where its commits are not the ones here.
fn missing_commits(
    group: &str,
    stored: &StoredOffsets,
    source: &SourceGroups,
) -> Vec<(TopicIdPartition, i64)> {
    let is_here = |id: TopicIdPartition, commit: &SourceOffset| {
        let here = stored.offsets.get(group).and_then(|offsets| offsets.get(&id));
        let may_be_higher = source.shares.contains(group)
            || stored.origins.get(group, id).is_some_and(|origin| origin.may_be_raised);
        stored.has(group, id, commit) || (may_be_higher && here > Some(&commit.offset))
    };
    let commits = source.offsets.get(group).into_iter().flatten();
    let missing = commits.filter(|(id, commit)| !is_here(**id, commit));
    missing.map(|(id, commit)| (*id, commit.offset)).collect()
}

/// The `missing` commits that cannot be copied as they are, because no log has their offsets.
fn beyond_end(
    group: &str,
    missing: &[(TopicIdPartition, i64)],
    stored: &StoredOffsets,
    source_ends: &BTreeMap<TopicIdPartition, Offset>,
) -> Vec<CommitBeyondEnd> {
    let beyond = missing.iter().filter_map(|(id, offset)| {
        let end = source_ends.get(id).filter(|end| (0..*offset).contains(&end.0))?;
        let here = stored.offsets.get(group).and_then(|offsets| offsets.get(id));
        Some(CommitBeyondEnd {
            topic_id: id.topic_id.0,
            partition: id.partition.0,
            source_end: end.0,
            offset: here.copied().unwrap_or(-1),
        })
    });
    beyond.collect()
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
