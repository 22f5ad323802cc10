//! Keeps a commit from the source if the log here has records that the source lacks. The source
//! gives their offsets to other records, which the group would skip.

use std::collections::BTreeSet;
use std::time::Duration;

use coordinator::standby::offset_call::{OffsetFailure, Positions};
use protocol::ids::{TopicId, TopicIdPartition};
use raft::MetadataImage;

use super::{COMPARISON_WAIT, SourceGroup, TIMEOUT};
use crate::mirrors::context::MirrorContext;
use crate::mirrors::locate::{self, END, Located, halted};
use crate::mirrors::source;

/// How long a commit waits for each leader of logs that were always copies. It must not fail only
/// because one of them is down.
const LEADER_WAIT: Duration = Duration::from_millis(250);

const RETRY: OffsetFailure = OffsetFailure::Refused(OffsetFailure::RETRY);

impl SourceGroup<'_> {
    /// The positions that mean the same at the source.
    ///
    /// # Errors
    /// There are none, or a log is still being compared.
    pub(super) async fn forwardable(
        &self,
        positions: &Positions,
    ) -> Result<Positions, OffsetFailure> {
        let mut forwardable = positions.clone();
        forwardable.retain(|id, _| self.topics.contains(&id.topic_id));
        let ids: BTreeSet<_> = forwardable.keys().copied().collect();
        let withheld = withheld_topics(&self.context, self.image, &ids).await?;
        forwardable.retain(|id, _| !withheld.contains(&id.topic_id));
        if forwardable.is_empty() && !withheld.is_empty() { Err(RETRY) } else { Ok(forwardable) }
    }
}

/// The topics whose offsets may mean other records at the source. A log that was writable
/// keeps its own records after a start, until it has been compared with the source's. A topic
/// in which the source has lost records waits until that loss is recorded or resolved.
///
/// # Errors
/// A log is still being compared.
pub(super) async fn withheld_topics(
    context: &MirrorContext,
    image: &MetadataImage,
    ids: &BTreeSet<TopicIdPartition>,
) -> Result<BTreeSet<TopicId>, OffsetFailure> {
    let in_doubt: Vec<_> =
        ids.iter().copied().filter(|id| may_have_own_records(context, image, *id)).collect();
    let wait = if in_doubt.is_empty() { LEADER_WAIT } else { TIMEOUT };
    let wanted = ids.iter().map(|id| (*id, vec![END])).collect();
    let logs = Box::pin(locate::locate_offsets_within(context, wanted, Some(wait))).await;
    if logs.may_have_lost_records || in_doubt.iter().any(|id| !logs.copies.contains_key(id)) {
        return Err(RETRY);
    }

    let mut withheld = Box::pin(unconfirmed_topics(context, image, &logs)).await?;
    let unreported = ids.iter().filter(|id| is_unreported_pause(context, image, &logs, **id));
    withheld.extend(unreported.map(|id| id.topic_id));
    withheld.extend(logs.with_lost_records);
    Ok(withheld)
}

/// Whether a partition is paused, and its leader here has not said where its log ends.
pub(super) fn is_unreported_pause(
    context: &MirrorContext,
    image: &MetadataImage,
    logs: &Located,
    id: TopicIdPartition,
) -> bool {
    let Some(topic) = image.topics.by_id(id.topic_id) else { return false };
    topic.is_running()
        && !topic.is_active_in(context.mirror())
        && !logs.copies.contains_key(&id)
        && !logs.halted_ends.contains_key(&id)
}

/// The topics with a log that does not fetch, and that the source is not known to continue.
/// That includes those whose names belong to new topics there: older versions of OffsetCommit
/// have no topic ids, so the source would not refuse them.
async fn unconfirmed_topics(
    context: &MirrorContext,
    image: &MetadataImage,
    logs: &Located,
) -> Result<BTreeSet<TopicId>, OffsetFailure> {
    // A copy that has only just been started has nothing to compare.
    let is_needed = |id: &&TopicIdPartition| {
        logs.halted_ends[*id].offset > 0
            || logs.copies.get(*id).is_some_and(|copy| !copy.is_mirroring)
    };
    let ids = logs.halted_starts.keys().chain(logs.halted_ends.keys().filter(is_needed));
    let ids: BTreeSet<_> = ids.map(|id| id.topic_id).collect();
    let topics = ids.into_iter().filter_map(|id| image.topics.by_id(id));
    let names: Vec<_> = topics.map(|topic| topic.name.clone()).collect();
    if names.is_empty() {
        return Ok(BTreeSet::new());
    }

    let scan = source::scan(&context.client, Some(&names), TIMEOUT).await;
    let scan = scan.map_err(|_| OffsetFailure::Unreachable)?;
    let listing = scan.listing();
    let recreated = listing.topics.iter().filter_map(|(name, listed)| {
        let id = image.topics.id_of(name)?;
        (!image.may_be_same_topic(id, listed.topic_id)).then_some(id)
    });
    let mut unconfirmed: BTreeSet<_> = recreated.collect();

    let scan = scan.with_local_ids(image);
    let continued =
        halted::are_continued(context, &scan, &logs.halted_ends, COMPARISON_WAIT).await;
    let others = logs.halted_ends.keys().filter(|id| continued.get(*id) != Some(&true));
    unconfirmed.extend(others.map(|id| id.topic_id));
    Ok(unconfirmed)
}

/// Whether the image leaves open that a partition's log still has records that were written
/// here.
fn may_have_own_records(
    context: &MirrorContext,
    image: &MetadataImage,
    id: TopicIdPartition,
) -> bool {
    let Some(topic) = image.topics.by_id(id.topic_id) else { return false };
    let Some(partition) = image.topics.partition(id) else { return false };
    let was_writable = topic.adopted_after_start() || partition.stop.last().is_some();
    // The leader of a paused partition does not report whether it has a copy. Its log is
    // compared with the source's instead.
    let is_paused_copy =
        !topic.is_active_in(context.mirror()) && partition.history.has_copied_offsets;
    was_writable && !partition.history.is_swapped && !is_paused_copy
}
