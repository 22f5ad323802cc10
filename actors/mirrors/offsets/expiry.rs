//! Tracks how long each copied offset has been missing at the source. The time is
//! stored with the offset, so that it survives restarts, and the group's coordinator expires the
//! offset when it reaches `offsets.retention.minutes`. A drain asks about such offsets, and can
//! remove them at once. That includes the start offsets of share groups, and offsets from before
//! the mirror's start. Neither of those expires.
//!
//! Kafka's lists silently leave out forbidden groups and topics, and the groups of a broker that
//! is down. So an offset counts as missing only if its topic is visible, and its group's
//! coordinator responds without an error and without the offset.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config::MirrorConfig;
use mirror::likeness::{self, Direction, Entry, OffsetName, Origin};
use mirror::patterns::TopicPatterns;
use mirror::problem::Problem;
use net::Client;
use protocol::api::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::ids::{PartitionIndex, TopicId, TopicIdPartition};
use protocol::messages::OffsetCommitRequest;
use protocol::messages::list_groups_response::ListedGroup;
use protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use protocol::offset_origin::{MISSING_FOR_GOOD, OffsetOrigin};
use raft::MetadataImage;
use tokio::time::Instant;

use super::expiry_state::{Expiry, MissingOffsets};
use super::groups::{GroupOffsets, ReadPurpose};
use super::origins::Origins;
use super::stored::{self, Committed, GROUPS_PER_READ, GroupQuery, LocalReader};
use super::{groups, rewinds, share_groups};
use crate::mirrors::context::MirrorContext;
use crate::mirrors::error::{Error, join_errors};
use crate::mirrors::guard::{self, ChangePermit};
use crate::mirrors::source::SOURCE_TIMEOUT;
use crate::mirrors::source::allowance::Allowance;
use crate::mirrors::source::scan::MetadataScan;
use crate::mirrors::sync_status::OffsetSyncReason;

/// Each check writes the missing offsets again, so there are at most this many per retention time.
const CHECKS_PER_RETENTION: u32 = 100;

/// The origins of copied offsets, by group.
pub(in crate::mirrors) type Copies = BTreeMap<String, BTreeMap<TopicIdPartition, OffsetOrigin>>;

/// The groups that a comparison covers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Committing,
    Share,
}

impl Kind {
    /// What an offset is compared by. A share group's can only be deleted for a whole topic.
    fn place(self, id: TopicIdPartition) -> (TopicId, Option<PartitionIndex>) {
        (id.topic_id, (self == Kind::Committing).then_some(id.partition))
    }
}

/// The offsets that a comparison covers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extent {
    Copies,
    /// Also those from before the mirror's start, unless their group has members here.
    CopiesAndLeftovers,
}

/// Records that the source is reachable, and checks the copied offsets if that is due.
pub(in crate::mirrors) async fn sync(
    context: &MirrorContext,
    config: &MirrorConfig,
    scan: &MetadataScan,
) {
    let settings = &context.host.config;
    let previous = {
        let mut expiry = context.shared.syncs.expiry.lock();
        expiry.record_reachable(Instant::now(), settings.mirror.metadata_refresh_interval);
        // Counting begins with the first check, so that one comes early.
        let mut check_interval = settings.groups.offsets_retention_check_interval;
        if expiry.has_checked {
            check_interval =
                check_interval.max(settings.groups.offsets_retention / CHECKS_PER_RETENTION);
        }
        if expiry.reachable_for < check_interval {
            return;
        }
        let next =
            Expiry { reached_at: expiry.reached_at, has_checked: true, ..Expiry::default() };
        std::mem::replace(&mut *expiry, next)
    };
    if let Err(error) = check(context, config, scan, &previous).await {
        let mirror = context.mirror();
        tracing::info!(mirror, %error, "could not check all copied offsets for expiry");
    }
}

/// Resets the count of the offsets that the source has again, so that none of them expires before
/// the next check. If that fails, the next copy of offsets repeats it.
pub(super) async fn reset_returned(
    context: &MirrorContext,
    at_source: &GroupOffsets,
    origins: &Origins,
) {
    let mut commits = Vec::new();
    for (group, offsets) in at_source {
        let returned = offsets.keys().filter_map(|id| {
            let origin = origins.get(group, *id)?;
            (origin.missing_ms > 0).then(|| commit_entry(*id, &origin))
        });
        let topics: Vec<_> = returned.collect();
        if !topics.is_empty() {
            commits.push((group, reset_request(group, topics)));
        }
    }

    stored::send_all(context, commits, &BTreeSet::new(), &mut Committed::default()).await;
}

/// Adds the time since the `previous` check to the offsets that were missing then and still are.
/// The count of an offset that has come back starts again at zero.
async fn check(
    context: &MirrorContext,
    config: &MirrorConfig,
    scan: &MetadataScan,
    previous: &Expiry,
) -> Result<(), Error> {
    let mut findings = Findings::default();
    let visit =
        |copies: Copies, at_source: &GroupOffsets| findings.add(&copies, at_source, previous);
    let kind = Kind::Committing;
    let errors = compare(context, config, scan, kind, Extent::Copies, &|_| true, visit).await?;
    let mut results = Committed { errors, ..Committed::default() };

    // If nothing is missing, every new count is zero, and that needs no permit.
    let Findings { missing, counts } = findings;
    let permit =
        if missing.is_empty() { None } else { Some(guard::permit_change(context).await?) };
    context.shared.syncs.expiry.lock().missing = missing;

    let mut commits = Vec::new();
    for NewCount { group, missing_ms, topics } in &counts {
        let request = match &permit {
            Some(permit) => expiry_request(permit, group, topics.clone(), *missing_ms),
            None => reset_request(group, topics.clone()),
        };
        commits.push((group, request));
    }
    stored::send_all(context, commits, &BTreeSet::new(), &mut results).await;
    join_errors(results.errors)
}

/// The offsets in the selected topics that the source lacks, and that clients would find after a
/// drain. `scan` has the topics' local ids.
///
/// # Errors
/// It is not certain for each of those groups.
pub(in crate::mirrors) async fn deleted(
    context: &MirrorContext,
    config: &MirrorConfig,
    scan: &MetadataScan,
    is_selected: &(dyn Fn(&str) -> bool + Sync),
) -> Result<Copies, Error> {
    let mut all = Copies::new();
    for kind in [Kind::Committing, Kind::Share] {
        all.extend(Box::pin(deleted_of(context, config, scan, kind, is_selected)).await?);
    }
    Ok(all)
}

async fn deleted_of(
    context: &MirrorContext,
    config: &MirrorConfig,
    scan: &MetadataScan,
    kind: Kind,
    is_selected: &(dyn Fn(&str) -> bool + Sync),
) -> Result<Copies, Error> {
    let included = TopicPatterns::new(&config.groups_include, &config.groups_exclude)?;
    let mut deleted = Copies::new();
    let mut unknown: Vec<Error> = Vec::new();
    let visit = |copies: Copies, at_source: &GroupOffsets| {
        for (group, mut origins) in copies.into_iter().filter(|(name, _)| included.matches(name)) {
            let Some(source_offsets) = at_source.get(&group) else {
                // A group that the source has always hidden was never to be copied.
                if !origins.values().any(|origin| origin.is_copy()) {
                    continue;
                }
                let message = "the source does not return this group's offsets; if that lasts, \
                               give the mirror's user DESCRIBE on the group, or add it to \
                               mirror.groups.exclude"
                    .to_owned();
                unknown.push(Problem::ItemRefused { item: group, message }.into());
                continue;
            };
            let name =
                |id: &TopicIdPartition| OffsetName { group: &group, place: kind.place(*id) };
            let theirs: BTreeMap<_, _> = source_offsets
                .iter()
                .map(|(id, found)| (name(id), Entry::new(found.offset)))
                .collect();
            let ours = origins.iter().map(|(id, origin)| {
                (name(id), Entry { value: origin.copied_offset, origin: Origin::from(*origin) })
            });
            let ours: BTreeMap<_, _> = ours.collect();
            let found = likeness::compare(Direction::ToDestination, &included, &theirs, &ours);
            let counted = found.into_iter().filter(likeness::Difference::counts);
            let places: BTreeSet<_> = counted.map(|found| found.name.place).collect();
            origins.retain(|id, _| places.contains(&kind.place(*id)));
            if !origins.is_empty() {
                deleted.insert(group, origins);
            }
        }
    };
    let extent = Extent::CopiesAndLeftovers;
    let errors = compare(context, config, scan, kind, extent, is_selected, visit).await?;
    join_errors([errors, unknown].concat())?;
    Ok(deleted)
}

/// Removes those offsets, of the groups for which the operator of a drain has chosen that.
pub(in crate::mirrors) async fn remove_deleted(
    context: &MirrorContext,
    config: &MirrorConfig,
    scan: MetadataScan,
    purpose: &OffsetSyncReason,
) -> Result<(), Error> {
    let OffsetSyncReason::Drain { applied, .. } = purpose else { return Ok(()) };
    if applied.groups.is_empty() {
        return Ok(());
    }
    let scan = scan.with_local_ids(&context.host.image());
    let is_drained = |topic: &str| purpose.covers(topic);
    let mut deleted =
        Box::pin(deleted_of(context, config, &scan, Kind::Committing, &is_drained)).await?;
    let mut shares =
        Box::pin(deleted_of(context, config, &scan, Kind::Share, &is_drained)).await?;
    deleted.retain(|group, _| applied.groups.contains(group));
    shares.retain(|group, _| applied.groups.contains(group));
    let groups = deleted.len() + shares.len();
    if groups == 0 {
        return Ok(());
    }

    let permit = guard::permit_change(context).await?;
    tracing::info!(mirror = context.mirror(), groups, "removing deleted offsets");
    let mut commits = Vec::new();
    for (group, origins) in &deleted {
        let topics = origins.iter().map(|(id, origin)| commit_entry(*id, origin)).collect();
        commits.push((group, expiry_request(&permit, group, topics, MISSING_FOR_GOOD)));
    }
    let mut results = Committed::default();
    stored::send_all(context, commits, &BTreeSet::new(), &mut results).await;
    for (group, origins) in &shares {
        let topics: BTreeSet<_> = origins.keys().map(|id| id.topic_id).collect();
        let deletion = stored::delete_start_offsets(context, &permit, group, &topics);
        results.errors.extend(deletion.await.err());
    }
    join_errors(results.errors)
}

/// Passes `visit` the offsets in the selected topics, for some groups at a time, and the
/// source's offsets of those groups as far as they are certain. Returns why groups were left out.
async fn compare(
    context: &MirrorContext,
    config: &MirrorConfig,
    scan: &MetadataScan,
    kind: Kind,
    extent: Extent,
    is_selected: &(dyn Fn(&str) -> bool + Sync),
    mut visit: impl FnMut(Copies, &GroupOffsets) + Send,
) -> Result<Vec<Error>, Error> {
    let image = context.host.image();
    let visible_topics: BTreeMap<&str, TopicId> = image
        .active_topics(context.mirror())
        .filter(|topic| is_selected(&topic.name))
        .filter(|topic| scan.partition_count(&topic.name, topic.id).is_some())
        .map(|topic| (&*topic.name, topic.id))
        .collect();
    let mut errors = Vec::new();
    if visible_topics.is_empty() {
        return Ok(errors);
    }
    let listed = rewinds::local_groups(context, &image).await?;
    let is_share = kind == Kind::Share;
    let queries: Vec<_> =
        listed.iter().map(GroupQuery::of).filter(|query| query.is_share == is_share).collect();
    if queries.is_empty() || (is_share && !reports_start_offsets(&context.client).await?) {
        return Ok(errors);
    }

    let included = TopicPatterns::new(&config.groups_include, &config.groups_exclude)?;
    let with_leftovers = groups_with_leftovers(&listed, extent);
    let reader = LocalReader::open(context, &mut errors).await;
    let mut listed_offsets = None;
    for queries in queries.chunks(GROUPS_PER_READ) {
        let mut origins = reader.read(queries, &mut errors).await.origins;
        origins.0.retain(|group, origins| {
            let origins = origins.iter().map(|(id, origin)| (*id, *origin));
            !image.owns_group(context.mirror(), group, origins)
        });
        let mut copies = select(origins, &visible_topics, &included, &with_leftovers);
        if copies.is_empty() {
            continue;
        }

        if listed_offsets.is_none() {
            let purpose = ReadPurpose::Comparison;
            let read = groups::read(context, &image, config, &visible_topics, purpose).await;
            // Without the lists, each group is queried by its name.
            listed_offsets = Some(Arc::unwrap_or_clone(read.unwrap_or_default().offsets));
        }
        let listed =
            copies.keys().filter_map(|group| listed_offsets.as_mut()?.remove_entry(group));
        let listed = listed.collect();
        let confirming =
            confirm(&context.client, &image, &visible_topics, kind, &mut copies, listed);
        let at_source = confirming.await?;
        visit(copies, &at_source);
    }
    Ok(errors)
}

async fn reports_start_offsets(client: &Client) -> Result<bool, Error> {
    let versions = client.versions(SOURCE_TIMEOUT).await?;
    Ok(versions.pick(ApiKey::DescribeShareGroupOffsets).is_some())
}

/// What a check has found so far.
#[derive(Default)]
struct Findings {
    missing: MissingOffsets,
    counts: Vec<NewCount>,
}

/// A new missing time for some offsets of a group.
struct NewCount {
    group: String,
    missing_ms: i64,
    topics: Vec<OffsetCommitRequestTopic>,
}

impl Findings {
    fn add(&mut self, copies: &Copies, at_source: &GroupOffsets, previous: &Expiry) {
        let elapsed_ms = i64::try_from(previous.reachable_for.as_millis()).unwrap_or(0);
        for (group, origins) in copies {
            let Some(source_offsets) = at_source.get(group) else { continue };
            let mut changed: BTreeMap<i64, Vec<OffsetCommitRequestTopic>> = BTreeMap::new();
            for (id, origin) in origins {
                let missing_ms = if source_offsets.contains_key(id) {
                    0
                } else {
                    self.missing.entry(group.clone()).or_default().insert(*id);
                    let was_missing =
                        previous.missing.get(group).is_some_and(|ids| ids.contains(id));
                    origin.missing_ms.saturating_add(if was_missing { elapsed_ms } else { 0 })
                };
                if missing_ms != origin.missing_ms {
                    changed.entry(missing_ms).or_default().push(commit_entry(*id, origin));
                }
            }

            for (missing_ms, topics) in changed {
                self.counts.push(NewCount { group: group.clone(), missing_ms, topics });
            }
        }
    }
}

/// The groups whose offsets from before the mirror's start are compared too.
fn groups_with_leftovers(listed: &[ListedGroup], extent: Extent) -> BTreeSet<&str> {
    let idle = listed.iter().filter(|group| {
        extent == Extent::CopiesAndLeftovers && group.group_state.eq_ignore_ascii_case("Empty")
    });
    idle.map(|group| group.group_id.as_str()).collect()
}

/// The offsets in these topics that no client has committed here during mirroring.
fn select(
    origins: Origins,
    topics: &BTreeMap<&str, TopicId>,
    included: &TopicPatterns,
    with_leftovers: &BTreeSet<&str>,
) -> Copies {
    let topic_ids: BTreeSet<_> = topics.values().collect();
    let mut copies = origins.0;
    copies.retain(|group, origins| {
        let has_leftovers = with_leftovers.contains(group.as_str()) && included.matches(group);
        origins.retain(|id, origin| {
            (origin.is_copy() || (has_leftovers && !origin.has_run_here()))
                && topic_ids.contains(&id.topic_id)
        });
        // A swap also translates the offsets of excluded groups, which the source has never had.
        !origins.is_empty()
            && (included.matches(group) || !origins.values().any(|origin| origin.is_swapped))
    });
    copies
}

/// The source's offsets of the groups in `copies`. A group for which `found` lacks an offset is
/// queried again, and is left out if its offsets are not certain. A source that has disabled share
/// groups has deleted none, so they are removed from `copies`.
async fn confirm(
    client: &Client,
    image: &MetadataImage,
    topics: &BTreeMap<&str, TopicId>,
    kind: Kind,
    copies: &mut Copies,
    mut found: GroupOffsets,
) -> Result<GroupOffsets, Error> {
    let mut to_query = Vec::new();
    for (group, origins) in &*copies {
        let offsets = found.get(group);
        if !offsets.is_some_and(|offsets| origins.keys().all(|id| offsets.contains_key(id))) {
            found.remove(group);
            to_query.push(group.clone());
        }
    }
    // No broker lists a group that is gone, so each is tried until one is the group's coordinator.
    let allowance = Allowance::of(client);
    let ids = image.by_source_id(topics.values().copied());
    for broker in client.view().brokers.into_keys() {
        let fetched = match kind {
            Kind::Committing => {
                groups::fetch(client, broker, &to_query, &|_| true, &allowance).await?
            }
            Kind::Share => {
                let is_wanted = |topic: &str| topics.contains_key(topic);
                Box::pin(share_groups::fetch(
                    client, broker, &to_query, &is_wanted, None, &allowance,
                ))
                .await?
            }
        };
        to_query.clear();
        for group in fetched {
            let mut partitions = group.topics.iter().flat_map(|topic| &topic.partitions);
            let is_whole = partitions.all(|offset| offset.error_code == 0);
            match (ErrorCode::from_code(group.error_code), kind) {
                (ErrorCode::NotCoordinator, _) => to_query.push(group.group_id),
                (ErrorCode::UnsupportedVersion, Kind::Share) => {
                    copies.remove(&group.group_id);
                }
                (ErrorCode::None, _) | (ErrorCode::GroupIdNotFound, Kind::Share) if is_whole => {
                    found.insert(group.group_id, groups::mirrored(group.topics, topics, &ids));
                }
                _ => {}
            }
        }
    }
    Ok(found)
}

/// The commit that starts the count of these offsets again.
fn reset_request(group: &str, topics: Vec<OffsetCommitRequestTopic>) -> OffsetCommitRequest {
    OffsetCommitRequest { group_id: group.to_owned(), topics, missing_ms: 0, ..Default::default() }
}

/// The commit that stores how long these offsets have been missing, which may expire them.
fn expiry_request(
    _permit: &ChangePermit,
    group: &str,
    topics: Vec<OffsetCommitRequestTopic>,
    missing_ms: i64,
) -> OffsetCommitRequest {
    OffsetCommitRequest { missing_ms, ..reset_request(group, topics) }
}

/// Names the copied offset too, so that the coordinator can tell if it has been replaced since.
fn commit_entry(id: TopicIdPartition, origin: &OffsetOrigin) -> OffsetCommitRequestTopic {
    let partition = OffsetCommitRequestPartition {
        partition_index: id.partition.0,
        committed_offset: origin.copied_offset,
        ..OffsetCommitRequestPartition::default()
    };
    OffsetCommitRequestTopic {
        topic_id: id.topic_id.0,
        partitions: vec![partition],
        ..OffsetCommitRequestTopic::default()
    }
}
