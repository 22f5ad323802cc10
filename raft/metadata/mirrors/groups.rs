//! Moves groups between a mirror's two clusters, and gives `mirror::offset_ownership` its facts.
//!
//! While a mirror forwards writes, both clusters share each group's offsets at the source, so no
//! group belongs to the destination, and claims do not count.

use std::collections::BTreeSet;

use mirror::offset_ownership::{GroupMove, OffsetPhase, StoredOffset, belongs_to_destination};
use protocol::ids::TopicIdPartition;
use protocol::messages::{MoveMirrorGroupsRequest, MoveMirrorGroupsResponse};
use protocol::offset_origin::OffsetOrigin;

use crate::metadata::decision::Decision;
use crate::metadata::error::Error;
use crate::metadata::image::{MetadataImage, Site};
use crate::metadata::mirror_name::MirrorName;
use crate::metadata::records::{MetadataRecord, MirrorGroupMove};

/// Each group has a record, which stays for as long as its mirror.
const GROUPS_PER_REQUEST_MAX: usize = 1_000;
const GROUP_ID_BYTES_MAX: usize = 1_024;

impl MetadataImage {
    /// Moves all of the request's groups, or none.
    ///
    /// # Errors
    /// No such mirror (137); the move cannot be recorded, or would have no effect (42).
    pub fn decide_move_mirror_groups(
        &self,
        request: &MoveMirrorGroupsRequest,
    ) -> Result<Decision<MoveMirrorGroupsResponse>, Error> {
        let mirror = self.check_group_move(request)?;
        let is_to_destination = !request.to_source;

        let groups: BTreeSet<&String> = request.group_ids.iter().collect();
        let mut records = Vec::new();
        for group in groups {
            let last = self.group_move(&mirror, group);
            // A move to the source is always recorded, because it ends claims that only the
            // group's coordinator knows of.
            if !(last.is_to_destination && is_to_destination) {
                records.push(MetadataRecord::MirrorGroupMove(MirrorGroupMove {
                    mirror: mirror.clone(),
                    group: group.clone(),
                    number: last.next(is_to_destination).number,
                    is_to_destination,
                }));
            }
        }
        Ok(Decision::new(records, MoveMirrorGroupsResponse::default()))
    }

    /// Checks a move of groups, and returns its mirror.
    ///
    /// # Errors
    /// As [`MetadataImage::decide_move_mirror_groups`].
    pub fn check_group_move(
        &self,
        request: &MoveMirrorGroupsRequest,
    ) -> Result<MirrorName, Error> {
        let mirror = self.enabled_mirror(&request.mirror_name)?;
        let groups = &request.group_ids;
        let patterns = self.group_patterns(&mirror);
        let left_out = groups
            .iter()
            .find(|group| !patterns.as_ref().is_some_and(|patterns| patterns.matches(group)));
        let is_invalid = |group: &String| !(1..=GROUP_ID_BYTES_MAX).contains(&group.len());

        let reason = if groups.len() > GROUPS_PER_REQUEST_MAX || groups.iter().any(is_invalid) {
            format!(
                "Name at most {GROUPS_PER_REQUEST_MAX} groups, with ids of 1 to \
                 {GROUP_ID_BYTES_MAX} bytes."
            )
        } else if !self.has_mirror_ownership_formats() {
            "Moving a group needs level 3 of heliograph.version. Upgrade that feature with \
             kafka-features, or add the group to the mirror's mirror.groups.exclude."
                .to_owned()
        } else if !request.to_source && self.forwards_groups(&mirror) {
            format!(
                "Mirror '{mirror}' forwards commits to its source, so its groups can run on \
                 either cluster without a move."
            )
        } else if let Some(group) = left_out.filter(|_| request.to_source) {
            format!(
                "Mirror '{mirror}' would not copy the offsets of group '{group}'. First change \
                 its mirror.groups.exclude or mirror.groups.include, which moves no group."
            )
        } else {
            return Ok(mirror);
        };
        Err(Error::InvalidRequest { reason })
    }

    /// The last command that has moved a group.
    pub fn group_move(&self, mirror: &str, group: &str) -> GroupMove {
        let last = self.mirrors.get(mirror).and_then(|image| image.group_moves.get(group));
        last.copied().unwrap_or_default()
    }

    /// The groups that commands have moved to the destination, sorted.
    pub fn moved_groups(&self, mirror: &str) -> Vec<String> {
        let image = self.mirrors.get(mirror);
        let moves = image.into_iter().flat_map(|image| image.group_moves.iter());
        moves.filter(|(_, last)| last.is_to_destination).map(|(group, _)| group.clone()).collect()
    }

    /// The number under which a mirror reads a group's offset in a partition.
    pub fn ownership_number(&self, group: &str, id: TopicIdPartition) -> i32 {
        let partition = self.topics.partition(id);
        let truncation = partition.map_or(0, |partition| partition.history.last_truncation());
        let member = self.topics.by_id(id.topic_id).and_then(|topic| topic.mirror.as_ref());
        let last_move = member.map(|member| self.group_move(&member.mirror, group));
        last_move.unwrap_or_default().ownership_number(truncation)
    }

    /// An offset with the state of its partition; `None` if that is not in the mirror.
    pub fn stored_offset(
        &self,
        mirror: &str,
        id: TopicIdPartition,
        origin: OffsetOrigin,
    ) -> Option<StoredOffset> {
        let topic = self.topics.by_id(id.topic_id)?;
        topic.mirror.as_ref().filter(|member| *member.mirror == *mirror)?;
        let partition = topic.partitions.get(&id.partition)?;

        let phase = if !topic.mirror_role(partition).is_read_only() {
            OffsetPhase::Stopped
        } else if partition.history.has_copied_offsets {
            OffsetPhase::Copied
        } else {
            OffsetPhase::Starting
        };
        Some(StoredOffset { origin, stopped_at: partition.history.stopped_at, phase })
    }

    /// Whether a group with these offsets belongs to the destination in all of a mirror's topics.
    pub fn owns_group(
        &self,
        mirror: &str,
        group: &str,
        origins: impl IntoIterator<Item = (TopicIdPartition, OffsetOrigin)>,
    ) -> bool {
        let local = origins.into_iter().filter(|(_, origin)| origin.has_local_progress);
        let stored: Vec<_> =
            local.filter_map(|(id, origin)| self.stored_offset(mirror, id, origin)).collect();
        belongs_to_destination(self.group_move(mirror, group), &stored)
            && !self.forwards_groups(mirror)
    }

    /// Checks that a mirror may begin to forward commits, which would undo its groups' moves.
    pub(crate) fn check_no_moved_groups(&self, mirror: &str) -> Result<(), Error> {
        let Some(group) = self.moved_groups(mirror).into_iter().next() else { return Ok(()) };
        let reason = format!(
            "Group '{group}' has moved to the destination of mirror '{mirror}', and forwarding \
             would give it the source's offsets. First return each such group with kafka-mirrors \
             --start --groups."
        );
        Err(Error::InvalidConfig { reason })
    }

    fn forwards_groups(&self, mirror: &str) -> bool {
        self.mirror_policy(mirror).writes == Site::Source
    }
}
