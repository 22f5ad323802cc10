//! The guard around the periodic sync, which says what a sync may touch. The steps only find
//! differences and apply them. In the order of a sync:
//!
//! 1. [`may_sync`]: nothing, while the mirror is held.
//! 2. [`list_source`]: only what the expected cluster shows, and the mirror may see.
//! 3. [`permit_change`]: no setting, ACL or quota, and no expiry of an offset, if the source may
//!    have lost data. It can be emptied between any two requests, so a step asks after it has read
//!    the source, and needs the [`ChangePermit`] to change anything here.
//! 4. [`OffsetGuard`]: no offset that has changed here since the source was read, and no rewind
//!    without a reason.
//!
//! A check of the mirror, and a copy of offsets outside a sync, pass through the same guard.

mod standby;

use std::collections::BTreeSet;
use std::sync::Arc;

use config::MirrorConfig;
use mirror::problem::Problem;
use protocol::ids::{TimestampMs, TopicIdPartition};
use raft::MetadataImage;

use self::standby::rewinds::RewindRules;
use self::standby::versions::LocalVersions;
use super::context::MirrorContext;
use super::error::Error;
use super::loss::{self, TopicScan};
use super::offsets::groups::{GroupOffsets, SourceOffset};
use super::offsets::stored::{LocalOffsets, StoredOffsets};
use super::source::scan::{MetadataScan, metadata_request};
use super::source::{self, SOURCE_TIMEOUT, check_cluster};

/// Whether a sync may run at all. A held mirror waits for an operator, because its metadata was
/// rebuilt from a backup.
pub(super) fn may_sync(context: &MirrorContext) -> bool {
    !context.host.image().is_mirror_held(context.mirror())
}

/// Lists the topics of the source that the mirror may see. Records what the source has lost, and
/// where it denies writes.
///
/// # Errors
/// The source does not respond or is another cluster, or a loss could not be recorded.
pub(super) async fn list_source(
    context: &MirrorContext,
) -> Result<(MirrorConfig, MetadataScan), Error> {
    let image = context.host.image();
    let config = image.mirror_config(context.mirror())?;
    let mut scan = match standby::permissions::scan(context, &image).await? {
        Some(scan) => scan,
        None => {
            source::read_metadata(&context.client, metadata_request(None), SOURCE_TIMEOUT).await?
        }
    };

    loss::update(context, Some(TopicScan { image_before: &image, scan: &scan })).await?;
    check_cluster(&context.host, context.mirror(), scan.cluster_id.as_deref())?;

    if let Some(confinement) = context.host.peers.neighbours().confinement_of(context.mirror()) {
        let image = context.host.image();
        let covered = scan.topic_names().filter(|name| confinement.covers(&image, name));
        let covered: Vec<_> = covered.cloned().collect();
        scan.restrict_to(&covered);
    }

    standby::permissions::record_denied(context, &scan);
    Ok((config, scan))
}

/// Shows that [`permit_change`] has passed. The functions that change settings, ACLs or quotas, or
/// bring an offset nearer to its expiry, take one, and only this file can make one.
pub(super) struct ChangePermit(());

/// Checks that what was just read from the source may be applied here.
///
/// # Errors
/// The source has lost data, or may have.
pub(super) async fn permit_change(context: &MirrorContext) -> Result<ChangePermit, Error> {
    let has_lost_data = || context.host.image().has_lost_data(context.mirror());
    // If a restore ended during the check, what was read before it would be outdated.
    if has_lost_data() {
        return Err(Problem::SyncSuspended.into());
    }

    let check = Box::pin(loss::check_and_record(context, None)).await?;
    if has_lost_data() {
        return Err(Problem::SyncSuspended.into());
    }
    if check.leaves_doubt(context).await {
        return Err(Problem::LossNotRuledOut.into());
    }

    Ok(ChangePermit(()))
}

/// Says which offsets one copy may replace. Its methods are called in this order.
pub(super) struct OffsetGuard<'a> {
    context: &'a MirrorContext,
    image_before_read: &'a MetadataImage,
    time_before_read: TimestampMs,
    /// `None` unless clients can change the source's offsets through this cluster.
    versions: Option<LocalVersions>,
    /// The paused partitions whose logs the source has confirmed since the read.
    intact_pauses: BTreeSet<TopicIdPartition>,
}

impl<'a> OffsetGuard<'a> {
    /// Notes the state of this cluster, so that whatever changes during the read is recognised.
    pub(super) async fn before_read(
        context: &'a MirrorContext,
        image: &'a MetadataImage,
    ) -> OffsetGuard<'a> {
        let versions = LocalVersions::query(context, image).await;
        OffsetGuard {
            context,
            image_before_read: image,
            time_before_read: context.host.clock.now(),
            versions,
            intact_pauses: BTreeSet::new(),
        }
    }

    /// Marks the source's offsets with that state, which their coordinators here check too.
    pub(super) fn after_read(&self, offsets: &mut Arc<GroupOffsets>) {
        if let Some(versions) = &self.versions {
            versions.attach(self.image_before_read, Arc::make_mut(offsets));
        }
    }

    /// Notes the paused partitions that a round has found intact, if there was a round.
    pub(super) fn after_round(&mut self, intact_pauses: Option<BTreeSet<TopicIdPartition>>) {
        self.intact_pauses = intact_pauses.unwrap_or_default();
    }

    /// Leaves out the offsets that were committed through this cluster after they were read.
    pub(super) fn without_overtaken(
        &self,
        mut groups: GroupOffsets,
        stored: &StoredOffsets,
    ) -> GroupOffsets {
        standby::versions::remove_overtaken(self.context, &mut groups, stored);
        groups
    }

    /// The source's commits that replace those here, for each group whose offsets here are known.
    /// If the source owns the offsets, they replace whatever clients have committed here.
    /// Otherwise an offset is rewound only when `offsets/changes.rs` allows that.
    pub(super) fn due_offsets(
        &self,
        groups: &GroupOffsets,
        shares: &BTreeSet<String>,
        stored: &StoredOffsets,
    ) -> GroupOffsets {
        let StoredOffsets { offsets: known, origins, .. } = stored;
        let image = self.context.host.image();
        let rules = RewindRules::new(self.context, &image, origins, shares);
        let changes = self.context.shared.syncs.offset_changes.lock();

        let due = groups.iter().filter_map(|(group, offsets)| {
            let known = known.get(group)?;
            let mut offsets = offsets.clone();
            offsets.retain(|id, commit| match known.get(id) {
                Some(at_destination) if commit.offset < *at_destination => {
                    let decided = rules.may_rewind(&changes, group, *id, commit, *at_destination);
                    decided.unwrap_or_else(|| {
                        // A raised copy and a share group's floor are above the source's offset.
                        let is_exact = !shares.contains(group)
                            && origins.get(group, *id).is_some_and(|origin| !origin.may_be_raised);
                        (stored.is_guarded && is_exact)
                            || stored.must_be_replaced(group, *id)
                            || changes.may_rewind(*id, group, commit)
                            || changes.is_deferred(*id, group, *at_destination)
                    })
                }
                Some(at_destination) if commit.offset == *at_destination => {
                    let confirms =
                        !shares.contains(group) && stored.awaits_confirmation(group, *id, commit);
                    // A group that has moved here may have finished more than at the source.
                    (confirms || !stored.has(group, *id, commit))
                        && (stored.is_guarded
                            || !origins.has_local_progress(group, *id)
                            || changes.may_rewind(*id, group, commit))
                }
                Some(_) | None => true,
            });
            Some((group.clone(), offsets))
        });
        due.collect()
    }

    /// Removes the offsets that have become unsafe since the read. `known` are those here.
    pub(super) async fn before_write(&self, ready: &mut GroupOffsets, known: &LocalOffsets) {
        // A source that has lost data may have lost its latest commits too.
        let image = self.context.host.image();
        let has_rewinds = ready.iter().any(|(group, offsets)| {
            offsets.iter().any(|(id, commit)| {
                is_rewind(known, group, id, commit) && self.is_compared(&image, id)
            })
        });
        let is_permitted = has_rewinds && permit_change(self.context).await.is_ok();

        // A topic may have been paused meanwhile.
        let image = self.context.host.image();
        let may_rewind = |id: &TopicIdPartition| is_permitted && self.is_compared(&image, id);
        for (group, offsets) in ready.iter_mut() {
            offsets.retain(|id, commit| may_rewind(id) || !is_rewind(known, group, id, commit));
        }

        // An offset that was read before a stop or a swap would undo what has happened since. A
        // stop can also overtake the request, so the coordinators repeat this check.
        for offsets in ready.values_mut() {
            offsets.retain(|id, _| {
                !image.is_gone_at_source(id.topic_id)
                    && last_truncation(&image, *id) == last_truncation(self.image_before_read, *id)
            });
        }
    }

    /// Whether a loss in a partition would have been noticed. A permit covers only active topics.
    fn is_compared(&self, image: &MetadataImage, id: &TopicIdPartition) -> bool {
        image.topics.by_id(id.topic_id).is_some_and(|topic| {
            topic.is_active_in(self.context.mirror())
                || (topic.policy.may_follow_source && self.intact_pauses.contains(id))
        })
    }

    /// The metadata from before the read, which the coordinators compare with their own.
    pub(super) fn image_before_read(&self) -> &MetadataImage {
        self.image_before_read
    }

    /// The source had the offsets at this time or later. It may have restarted since the read.
    pub(super) fn time_before_read(&self) -> TimestampMs {
        self.time_before_read
    }
}

/// Whether the first copy of offsets after a start leaves a group where it is, if it has got
/// further here than at the source.
pub(super) fn keeps_progress(
    image: &MetadataImage,
    mirror: &str,
    stored: &StoredOffsets,
    group: &str,
    id: TopicIdPartition,
) -> bool {
    image.topics.by_id(id.topic_id).is_some_and(|topic| topic.is_active_in(mirror))
        || standby::rewinds::keeps_progress(image, mirror, &stored.origins, group, id)
}

/// Whether the source's commit is below the group's offset here.
fn is_rewind(
    known: &LocalOffsets,
    group: &str,
    id: &TopicIdPartition,
    commit: &SourceOffset,
) -> bool {
    known[group].get(id).is_some_and(|at_destination| commit.offset < *at_destination)
}

/// The number of a partition's last truncation, stop or swap.
pub(super) fn last_truncation(image: &MetadataImage, id: TopicIdPartition) -> Option<i32> {
    image.topics.partition(id).map(|partition| partition.history.last_truncation())
}
