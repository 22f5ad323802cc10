//! Holds back the offsets of groups until the records that were written before them are here
//! (`mirror.groups.sync.after.records`). `mirror::watermarks` has the rule.
//!
//! A round consists of the groups' offsets and of the source's high watermarks, which are read
//! right after them. It is released when the logs here have reached those watermarks. Every copy
//! of offsets reads a new round. One older round stays pending until it is released, because a
//! mirror that lags would never reach the newest watermarks.
//!
//! Offsets and watermarks are positions in the source's present history. A log here reaches its
//! watermark only once it is known to belong to that history, see `locate/histories.rs`.
//!
//! If no offset has changed since the last round was released, the records before them are here
//! already. That round is then repeated, without a query about the source's partitions.
//!
//! The topics in `mirror.offset.topics` store offsets as records. A round also reads their log
//! ends, and once it is released, these topics may be copied up to those ends.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use config::MirrorConfig;
use mirror::loss::TopicLoss;
use mirror::patterns::{PatternSet, TopicPatterns};
use mirror::problem::Problem;
use mirror::watermarks::{CopyProgress, PartitionName, Watermark, Watermarks};
use protocol::ids::{Offset, PartitionIndex, TimestampMs, TopicId, TopicIdPartition, TopicName};
use raft::{Listing, MetadataImage, TopicImage};
use tokio::time::{Instant, sleep};

use super::paused;
use super::round_state::{ComparedPauses, OffsetRound};
use crate::mirrors::context::MirrorContext;
use crate::mirrors::error::Error;
use crate::mirrors::locate::ends::query_ends;
use crate::mirrors::locate::epochs::{have_same_history, reaching_epochs};
use crate::mirrors::locate::histories::SourceHistories;
use crate::mirrors::locate::{self, Located};
use crate::mirrors::offsets::groups::{GroupOffsets, SourceGroups, SourceOffset};
use crate::mirrors::offsets::stored::{Committed, StoredOffsets};
use crate::mirrors::source::scan::{MetadataScan, TopicListing};
use crate::mirrors::source::{self, SOURCE_TIMEOUT};
use crate::mirrors::sync_status::OffsetSyncReason;

/// If an operator has requested a copy of offsets, it waits this long for its round's release.
const RELEASE_WAIT_MAX: Duration = Duration::from_secs(2);

/// The pause between two checks during that wait.
const CHECK_PAUSE: Duration = Duration::from_millis(50);

/// How long a round may be repeated. New watermarks show early what the next offsets would wait
/// for, so they are read as often as their number allows.
const REPEAT_PER_PARTITION: Duration = Duration::from_millis(50);
const REPEAT_MAX: Duration = Duration::from_secs(300);

/// The offsets that one copy of offsets may commit.
pub struct Release {
    /// The newest round whose records have all been copied.
    round: Option<OffsetRound>,
    /// Why the newest round is not released yet.
    pub holdup: Option<Problem>,
    /// When the pending round began, if there is one.
    pub pending_since: Option<TimestampMs>,
    /// The watermarks of the pending round below which a transaction is open.
    pub in_transaction: Watermarks,
    /// The paused partitions that the newest round has found intact at the source.
    pub intact_pauses: BTreeSet<TopicIdPartition>,
    /// The log start offset of each of the mirror's partitions on this cluster.
    pub log_starts: BTreeMap<TopicIdPartition, Offset>,
}

impl Release {
    /// The released offset of a group in a partition.
    pub fn offset(&self, group: &str, id: TopicIdPartition) -> Option<&SourceOffset> {
        self.round.as_ref()?.offsets.get(group)?.get(&id)
    }

    /// When the released offsets were read; `None` if some groups could not be read.
    pub fn offsets_read_at(&self) -> Option<TimestampMs> {
        self.round.as_ref().filter(|round| round.is_complete).map(|round| round.began_at)
    }
}

/// Decides which of the offsets that were just read a copy may commit. Returns `None` if the
/// mirror does not hold offsets back, or has none.
///
/// # Errors
/// The source does not list its topics, or cannot describe one that may hold output.
pub async fn release(
    context: &MirrorContext,
    image_before_read: &MetadataImage,
    config: &MirrorConfig,
    groups: &SourceGroups,
    began_at: TimestampMs,
    purpose: &OffsetSyncReason,
) -> Result<Option<Release>, Error> {
    if !config.offsets_wait_for_records || !has_offsets(context, config, groups)? {
        context.shared.syncs.rounds.forget();
        return Ok(None);
    }
    Box::pin(advance(context, image_before_read, config, groups, began_at, purpose))
        .await
        .map(Some)
}

/// Whether anything may have to wait. A mirror without groups and offset topics needs no queries,
/// and a paused topic is no problem for it.
fn has_offsets(
    context: &MirrorContext,
    config: &MirrorConfig,
    groups: &SourceGroups,
) -> Result<bool, Error> {
    if !groups.errors.is_empty() || groups.offsets.values().any(|offsets| !offsets.is_empty()) {
        return Ok(true);
    }

    let offset_topics = PatternSet::new(&config.offset_topics)?;
    let image = context.host.image();
    let mut running = image.mirror_topics(context.mirror()).filter(|topic| topic.is_running());
    Ok(running.any(|topic| offset_topics.matches(&topic.name)))
}

/// Limits the offsets that move a group forward to those of the released round. A group without
/// any offset gets the log start, since `auto.offset.reset=latest` would skip all records. Returns
/// the groups that have nothing better than that.
pub fn hold_back(
    due: &mut GroupOffsets,
    stored: &StoredOffsets,
    release: &Release,
) -> BTreeMap<TopicId, BTreeSet<String>> {
    let mut at_log_start: BTreeMap<TopicId, BTreeSet<String>> = BTreeMap::new();
    for (group, offsets) in due {
        offsets.retain(|id, found| {
            // A commit here during mirroring was never released, so it may be ahead of records.
            let fallback = stored.before_local_commit(group, *id);
            let at_destination = stored.offsets[group].get(id).copied();
            let at_destination = at_destination.filter(|_| fallback.is_none());
            if at_destination.is_some_and(|at_destination| found.offset < at_destination) {
                return true;
            }
            if let Some(released) = release.offset(group, *id) {
                found.clone_from(released);
                return at_destination <= Some(found.offset) && stored.needs(group, *id, found);
            }
            let start = release.log_starts.get(id).map_or(locate::START, |start| start.0);
            if at_destination.or(fallback).is_none_or(|offset| offset <= start)
                && start < found.offset
            {
                at_log_start.entry(id.topic_id).or_default().insert(group.clone());
            }
            found.offset = fallback.map_or(locate::START, |offset| offset.min(found.offset));
            found.metadata = String::new();
            at_destination.is_none()
        });
    }
    at_log_start
}

/// Groups that could not be read this time stay on the list, so that a disaster does not clear it.
pub fn note_groups_at_log_start(
    context: &MirrorContext,
    topics: &[&TopicImage],
    committed: &Committed,
    has_all_groups: bool,
) {
    for id in topics.iter().map(|topic| topic.id) {
        context.shared.syncs.edit_topic(id, |topic| {
            if has_all_groups && committed.errors.is_empty() {
                topic.groups_at_log_start.clear();
            }
            topic
                .groups_at_log_start
                .extend(committed.at_log_start.get(&id).into_iter().flatten().cloned());
        });
    }
}

/// Reads a new round for offsets that were just read, and releases what has been copied.
async fn advance(
    context: &MirrorContext,
    image_before_read: &MetadataImage,
    config: &MirrorConfig,
    groups: &SourceGroups,
    began_at: TimestampMs,
    purpose: &OffsetSyncReason,
) -> Result<Release, Error> {
    let pending = &context.shared.syncs.rounds.pending;
    if let Some(round) = pending.lock().as_mut() {
        round.lower_to(groups);
    }
    let last_released = &context.shared.syncs.rounds.released;
    let last =
        last_released.lock().take().filter(|_| matches!(purpose, OffsetSyncReason::Periodic));
    let newest =
        OffsetRound::read(context, image_before_read, config, groups, began_at, last).await?;
    let ComparedPauses { intact, complete } = newest.pauses.clone();
    let intact_ends = Box::pin(probe_new_leaders(context, &newest.histories)).await;
    let CopyStatus { copies, mut holdup } =
        await_copies(context, &newest.watermarks, Some(&newest.histories), &complete, purpose)
            .await;
    let image = context.host.image();
    let progress = |round: &OffsetRound, partition: &PartitionName| {
        copies.progress(&image, context.mirror(), Some(&round.histories), &complete, partition)
    };
    let holdup_of =
        |round: &OffsetRound| round.watermarks.holdup(|_| true, |name| progress(round, name));
    let mut in_transaction = Watermarks::default();
    let (round, pending_since) = {
        let mut pending = pending.lock();
        // The pending round is discarded if either cluster may have lost records since its read.
        pending.take_if(|round| !round.histories.update(&newest.histories, &intact_ends));
        pending.take_if(|round| !round.watermarks.update(&newest.watermarks));
        pending.take_if(|round| round.was_truncated(&image));
        let older = pending.take_if(|round| holdup_of(round).is_none());
        let is_released = holdup.is_none() && !newest.was_truncated(&image);
        let released = match purpose {
            // Other topics may still be behind, so their round stays pending.
            OffsetSyncReason::Drain { .. } => {
                is_released.then(|| newest.restricted(&image, purpose))
            }
            OffsetSyncReason::Periodic | OffsetSyncReason::Start if is_released => {
                *pending = None;
                *last_released.lock() = Some(newest.clone());
                Some(newest)
            }
            OffsetSyncReason::Periodic | OffsetSyncReason::Start => {
                // The oldest round shows best what is stuck.
                let oldest = &*pending.get_or_insert(newest);
                holdup = holdup_of(oldest).or(holdup);
                in_transaction = oldest.watermarks.in_transaction(|name| progress(oldest, name));
                None
            }
        };
        (released.or(older), pending.as_ref().map(|round| round.began_at))
    };
    Box::pin(date_pending_round(context)).await;
    if let Some(round) = round.as_ref().filter(|round| !round.offset_topic_ends.0.is_empty()) {
        locate::ends::raise_copy_limits(context, &round.offset_topic_ends).await;
        if holdup.is_none() && !matches!(purpose, OffsetSyncReason::Periodic) {
            let ends = &round.offset_topic_ends;
            holdup = await_copies(context, ends, None, &complete, purpose).await.holdup;
        }
    }
    Ok(Release {
        round,
        holdup,
        pending_since,
        in_transaction,
        intact_pauses: intact,
        log_starts: copies.log_starts(),
    })
}

/// The partitions whose new leaders still have the history of the pending round.
async fn probe_new_leaders(
    context: &MirrorContext,
    newest: &SourceHistories,
) -> BTreeSet<TopicIdPartition> {
    let pending = &context.shared.syncs.rounds.pending;
    let probes = pending.lock().as_ref().map(|round| round.histories.election_probes(newest));
    let answers = have_same_history(context, &probes.unwrap_or_default(), None).await;
    answers.into_iter().filter_map(|(id, is_same)| is_same.then_some(id)).collect()
}

/// Finds the epochs at the pending round's watermarks, so that it can outlast elections.
async fn date_pending_round(context: &MirrorContext) {
    let pending = &context.shared.syncs.rounds.pending;
    let taken = pending
        .lock()
        .as_mut()
        .map(|round| (round.began_at, round.histories.take_dating_probes()));
    let Some((began_at, probes)) = taken else { return };

    let epochs = reaching_epochs(context, &probes).await;
    if let Some(round) = pending.lock().as_mut().filter(|round| round.began_at == began_at) {
        round.histories.date(&epochs);
    }
}

/// How far the mirror's partitions have been copied.
struct CopyStatus {
    copies: Located,
    /// A partition that has not reached its watermark.
    holdup: Option<Problem>,
}

/// Queries how far the mirror's partitions are copied. If an operator has requested the copy of
/// offsets, waits up to [`RELEASE_WAIT_MAX`] for the partitions to reach their watermarks. No
/// `histories` are needed if nothing is committed as a result.
async fn await_copies(
    context: &MirrorContext,
    watermarks: &Watermarks,
    histories: Option<&SourceHistories>,
    complete_pauses: &BTreeSet<TopicIdPartition>,
    purpose: &OffsetSyncReason,
) -> CopyStatus {
    let deadline = Instant::now() + RELEASE_WAIT_MAX;
    loop {
        let copies = locate::ends::log_bounds(context).await;
        let image = context.host.image();
        let holdup = watermarks.holdup(
            |topic| purpose.covers(topic),
            |name| copies.progress(&image, context.mirror(), histories, complete_pauses, name),
        );
        let is_periodic = matches!(purpose, OffsetSyncReason::Periodic);
        if holdup.is_none() || is_periodic || Instant::now() >= deadline {
            return CopyStatus { copies, holdup };
        }
        sleep(CHECK_PAUSE).await;
    }
}

impl OffsetRound {
    /// Reads a round. The order matters: first the offsets of groups and the ends of the offset
    /// topics, then the list of the other topics' partitions, and last their high watermarks.
    async fn read(
        context: &MirrorContext,
        image_before_read: &MetadataImage,
        config: &MirrorConfig,
        groups: &SourceGroups,
        began_at: TimestampMs,
        last_released: Option<OffsetRound>,
    ) -> Result<OffsetRound, Error> {
        let image = context.host.image();
        let offset_topics = PatternSet::new(&config.offset_topics)?;
        let running =
            image.mirror_topics(context.mirror()).filter(|topic| is_awaited(&image, topic));
        // Topics in `mirror.offset.topics` hold offsets. Any other topic may hold output.
        let (with_offsets, with_output): (Vec<&TopicImage>, Vec<&TopicImage>) =
            running.map(AsRef::as_ref).partition(|topic| offset_topics.matches(&topic.name));
        let mut offset_topic_ends = Watermarks::default();
        if !with_offsets.is_empty() {
            let scan = scan(context, Some(topic_names(&with_offsets))).await?;
            offset_topic_ends = query_ends(context, &scan, &with_offsets).await;
        }
        let is_complete = groups.errors.is_empty();
        let pauses = paused::partitions(context.mirror(), &with_output);
        if let Some(last) = last_released
            && last.offsets == groups.offsets
            && last.offset_topic_ends == offset_topic_ends
            && last.pauses.complete == pauses
            && Instant::now() < last.repeatable_until
            && !last.was_truncated(&image)
        {
            let offsets = Arc::clone(&groups.offsets);
            return Ok(OffsetRound { began_at, offsets, is_complete, is_repeat: true, ..last });
        }

        let queried_at = Instant::now();
        let discovers_topics = !config.topics_include.is_empty();
        let scanned_topics = if discovers_topics { None } else { Some(topic_names(&with_output)) };
        let scan = scan(context, scanned_topics).await?;
        let patterns = TopicPatterns::new(&config.topics_include, &config.topics_exclude)?;
        let is_output = |topic: &str| patterns.matches(topic) && !offset_topics.matches(topic);
        scan.check_complete(|name| {
            is_output(name.as_str()) || with_output.iter().any(|topic| topic.name == *name)
        })?;
        let mut watermarks = query_ends(context, &scan, &with_output).await;
        let histories = SourceHistories::of(context, &scan, &watermarks);
        let absent = absent_partitions(&scan.listing(), &image, context.mirror(), is_output);
        watermarks.0.extend(absent.into_iter().map(|partition| (partition, Watermark::Unknown)));
        let pauses = Box::pin(paused::compare(context, &scan, pauses, &watermarks)).await;

        let partitions = with_offsets.iter().chain(&with_output).flat_map(|topic| {
            topic.partitions_by_id().map(|(id, partition)| {
                let partition = image_before_read.topics.partition(id).unwrap_or(partition);
                (id, partition.history.last_truncation())
            })
        });
        let count = u32::try_from(watermarks.0.len()).unwrap_or(u32::MAX);
        Ok(OffsetRound {
            began_at,
            offsets: Arc::clone(&groups.offsets),
            is_complete,
            offset_topic_ends,
            watermarks,
            histories,
            pauses,
            truncations: partitions.collect(),
            repeatable_until: Instant::now() + (REPEAT_PER_PARTITION * count).min(REPEAT_MAX),
            is_repeat: false,
            query_time: queried_at.elapsed(),
        })
    }

    /// Whether a partition was truncated, stopped or deleted here since the round began. A
    /// partition's history counts a stop or a swap as a truncation.
    fn was_truncated(&self, image: &MetadataImage) -> bool {
        self.truncations.iter().any(|(id, number)| {
            let partition = image.topics.partition(*id);
            partition.is_none_or(|partition| partition.history.last_truncation() != *number)
                || image.topics.by_id(id.topic_id).is_none_or(|topic| !topic.is_running())
        })
    }

    /// Leaves out the offsets in topics that a drain does not stop.
    fn restricted(mut self, image: &MetadataImage, purpose: &OffsetSyncReason) -> OffsetRound {
        for offsets in Arc::make_mut(&mut self.offsets).values_mut() {
            offsets.retain(|id, _| {
                image.topics.by_id(id.topic_id).is_some_and(|topic| purpose.covers(&topic.name))
            });
        }
        self.offset_topic_ends.0.retain(|(topic, _), _| purpose.covers(topic));
        self
    }
}

/// Whether the offsets of groups wait for a topic. Nobody writes to one that is gone or is being
/// created again by a restore, but a new topic of the same name may hold output.
fn is_awaited(image: &MetadataImage, topic: &TopicImage) -> bool {
    topic.is_running()
        && match image.mirrors.loss(topic.id) {
            Some(TopicLoss::Deleted) => false,
            Some(TopicLoss::Diverged) => true,
            Some(TopicLoss::Recreated | TopicLoss::Lost) | None => topic.policy.may_follow_source,
        }
}

async fn scan(
    context: &MirrorContext,
    topics: Option<Vec<TopicName>>,
) -> Result<MetadataScan, Error> {
    let scan = source::scan(&context.client, topics.as_deref(), SOURCE_TIMEOUT).await?;
    Ok(scan.with_local_ids(&context.host.image()))
}

/// The partitions of the source's topics that may hold output, but are not in the mirror yet. A
/// topic that has the same id here never joins by itself: the source mirrors it from this cluster,
/// or another mirror has copied it.
fn absent_partitions(
    listing: &TopicListing,
    image: &MetadataImage,
    mirror: &str,
    is_output: impl Fn(&str) -> bool,
) -> Vec<PartitionName> {
    let mirrored: BTreeSet<&TopicName> =
        image.protected_topics(mirror).map(|topic| &topic.name).collect();
    let absent = listing.topics.iter().filter(|(name, listed)| {
        !listed.internal
            && !mirrored.contains(name)
            && is_output(name)
            && image.topics.id_of(name) != Some(listed.topic_id)
            && image.mirrors.listing(mirror, name) != Some(Listing::Excluded)
    });
    let partitions = absent.flat_map(|(name, listed)| {
        (0..listed.partitions).map(|index| (name.clone(), PartitionIndex(index)))
    });
    partitions.collect()
}

impl Located {
    /// How far a partition of the source is copied. `self` must come from `log_bounds`.
    fn progress(
        &self,
        image: &MetadataImage,
        mirror: &str,
        histories: Option<&SourceHistories>,
        complete_pauses: &BTreeSet<TopicIdPartition>,
        (topic, partition): &PartitionName,
    ) -> CopyProgress {
        let Some(topic) = image.topics.by_name(topic) else { return CopyProgress::Absent };
        if topic.mirror.as_ref().is_none_or(|member| *member.mirror != *mirror) {
            return CopyProgress::NameTaken;
        }
        if !topic.partitions.contains_key(partition) {
            return CopyProgress::Absent;
        }
        let id = TopicIdPartition { topic_id: topic.id, partition: *partition };
        let is_unconfirmed = histories.is_some_and(|histories| self.is_unconfirmed(id, histories));
        match (self.copies.get(&id), self.offsets.get(&(id, locate::END))) {
            _ if is_unconfirmed => CopyProgress::Unconfirmed,
            (Some(copy), Some(end)) if copy.is_mirroring => CopyProgress::Mirroring {
                last_stable: copy.last_stable,
                high_watermark: Offset(end.offset),
            },
            (Some(_), _) => CopyProgress::Halted,
            (None, _) if topic.is_running() && complete_pauses.contains(&id) => {
                CopyProgress::Complete
            }
            (None, _) if !topic.is_active_in(mirror) => CopyProgress::Halted,
            (None, _) => CopyProgress::NoCopy,
        }
    }

    fn log_starts(&self) -> BTreeMap<TopicIdPartition, Offset> {
        let starts = self.offsets.iter().filter(|((_, offset), _)| *offset == locate::START);
        let starts = starts.map(|((id, _), start)| (*id, Offset(start.offset)));
        starts.chain(self.halted_starts.clone()).collect()
    }
}

fn topic_names(topics: &[&TopicImage]) -> Vec<TopicName> {
    topics.iter().map(|topic| topic.name.clone()).collect()
}
