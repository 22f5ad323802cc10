//! Finds the records that somebody has deleted on the standby since the failover, and that the
//! source still has. Those that retention has deleted do not count: the source's will follow.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::slice;

use client::admin::Admin;
use client::admin::configs::Setting;
use client::admin::group::commits::{Commits, Committer, GroupCommit};
use client::admin::offsets::{OffsetSpec, topic_names};
use client::topic::{Isolation, Topic};
use protocol::batch::BatchHeader;
use protocol::ids::TopicPartition;

use super::{LogDifference, has_common_history};
use crate::backfill::concurrency::concurrently;
use crate::backfill::context::BackfillContext;
use crate::backfill::error::{Error, Result};
use crate::backfill::groups::search::{GroupsAtSource, find_groups_at_source};
use crate::backfill::groups::translate::{ShiftedOffsets, translate};
use crate::backfill::offsets::{SourceOffset, StandbyOffset};
use crate::backfill::rereading::despite_deletions;
use crate::backfill::topics::partition::PartitionPair;

/// Kafka Streams deletes the records of these topics once it has processed them, on any cluster.
const REPARTITION_SUFFIX: &str = "-repartition";
/// The search usually ends in the first batch.
const FETCH_BYTES: i32 = 64 << 10;

type Settings = BTreeMap<String, Setting>;

/// The first records of one of the source's logs.
#[derive(Clone, Debug, PartialEq)]
pub struct DeletedRecords {
    pub partition: TopicPartition,
    /// The source's offset at which the standby's log now begins.
    pub end: SourceOffset,
    /// Whether the source may have records below `end` that the standby has never had.
    pub includes_uncopied: bool,
    /// Whether the source's `cleanup.policy` allows their deletion, and no group with members has
    /// yet to read them.
    pub is_deletable: bool,
    /// The source's groups with an offset below `end`.
    groups_behind: Vec<String>,
}

impl DeletedRecords {
    /// Raises the groups first, because a consumer resets an offset outside the log, by default to
    /// its end.
    pub(crate) async fn delete(&self, source: &Admin) -> client::Result<()> {
        let DeletedRecords { partition, end, groups_behind, .. } = self;
        let commit = GroupCommit { offset: end.get(), leader_epoch: -1 };
        let commits = Commits::from([(partition.clone(), commit)]);
        for id in groups_behind {
            let group = source.group(id);
            if group.committed().await?.get(partition).is_some_and(|old| old.offset < end.get()) {
                Box::pin(group.commit(&Committer::OUTSIDER, &commits)).await?;
            }
        }
        let topic = Box::pin(Topic::open(source.client(), &partition.topic)).await?;
        topic.delete_below(partition.partition.0, end.get()).await
    }

    /// A share group's start offset follows the log's start by itself.
    fn note_groups(&mut self, groups: &GroupsAtSource) {
        for (group, commits) in groups.found.iter().filter(|(group, _)| !group.is_share_group()) {
            if commits.get(&self.partition).is_some_and(|old| old.offset < self.end.get()) {
                self.groups_behind.push(group.id.clone());
                self.is_deletable &= !groups.with_members.contains(&group.id);
            }
        }
    }
}

pub(super) async fn find(
    context: &BackfillContext<'_>,
    partitions: &[PartitionPair],
) -> Result<Vec<LogDifference>> {
    let starts = context.standby_offsets(partitions, OffsetSpec::Earliest).await?;
    let shortened = partitions.iter().filter(|partition| {
        has_common_history(partition)
            && !partition.id.topic.ends_with(REPARTITION_SUFFIX)
            && starts[&partition.id] > partition.start_at_failover().unwrap_or_default()
    });
    let shortened: Vec<_> = shortened.collect();
    let names = topic_names(shortened.iter().map(|partition| &partition.id));
    let ours = context.standby.topic_settings(&names).await?;
    let theirs = context.source.topic_settings(&names).await.map_err(Error::SourceSettings)?;

    let searches = shortened.into_iter().map(async |partition| {
        let name = partition.topic.name();
        let Some((ours, theirs)) = ours.get(name).zip(theirs.get(name)) else { return Ok(None) };
        let start = starts[&partition.id];
        let search = async || compare(context, partition, start, ours).await;
        let found = despite_deletions(search).await;
        let found = found.map_err(|error| error.in_partition(&partition.id))?;
        let is_deletable = allows_deletion(theirs);
        Ok(found.map(|found| DeletedRecords { is_deletable, ..found }))
    });
    let mut found: Vec<_> = concurrently(searches).await?.into_iter().flatten().collect();

    if !found.is_empty() {
        let groups = Box::pin(find_groups_at_source(context, partitions)).await?;
        found.iter_mut().for_each(|records| records.note_groups(&groups));
    }
    Ok(found.into_iter().map(LogDifference::Records).collect())
}

/// The standby's log begins at `start`, and its topic has these `settings`.
async fn compare(
    context: &BackfillContext<'_>,
    partition: &PartitionPair,
    start: StandbyOffset,
    settings: &Settings,
) -> Result<Option<DeletedRecords>> {
    let checkpoint = &partition.checkpoint;
    let Some(retained) = Box::pin(first_retained(context, partition, settings)).await? else {
        return Ok(None);
    };
    let source_start = partition.source.start().await?;
    let copy_start = partition.start_at_failover().unwrap_or_default().same_at_source();
    let first = retained.max(source_start).max(copy_start);

    let common_end = start.min(checkpoint.start).same_at_source();
    let mut end = has_record(partition, first..common_end, |_| true).await?.then_some(common_end);
    if checkpoint.records > 0 && start > checkpoint.start {
        let offsets = BTreeSet::from([start]);
        let translated = Box::pin(translate(partition, offsets, ShiftedOffsets::LookUp)).await?;
        let copied = first.max(checkpoint.origin)..translated[&start].offset;
        if has_record(partition, copied.clone(), |batch| checkpoint.is_backfilled(batch)).await? {
            end = Some(copied.end);
        }
    }

    let Some(end) = end else { return Ok(None) };
    if Box::pin(is_at_size_limit(context, partition, settings)).await {
        return Ok(None);
    }
    Ok(Some(DeletedRecords {
        partition: partition.id.clone(),
        end,
        includes_uncopied: source_start < copy_start
            || (checkpoint.has_exported() && end > common_end),
        is_deletable: true,
        groups_behind: Vec::new(),
    }))
}

/// The source's first record that is too young for the standby's retention, if there is one.
async fn first_retained(
    context: &BackfillContext<'_>,
    partition: &PartitionPair,
    settings: &Settings,
) -> Result<Option<SourceOffset>> {
    let Some(retention_ms) = limit(settings, "retention.ms") else {
        return Ok(Some(SourceOffset::ZERO));
    };
    let oldest_ms = partition.topic.now_ms().saturating_sub(retention_ms).max(0);
    let ids = slice::from_ref(&partition.id);
    let found = context.source_offsets(ids, OffsetSpec::Timestamp(oldest_ms)).await?;
    Ok(Some(found[&partition.id]).filter(|offset| *offset >= SourceOffset::ZERO))
}

/// Retention by size never leaves a log below its limit. An unknown size explains nothing.
async fn is_at_size_limit(
    context: &BackfillContext<'_>,
    partition: &PartitionPair,
    settings: &Settings,
) -> bool {
    let Some(bytes_max) = limit(settings, "retention.bytes") else { return false };
    let Ok((leader, _)) = partition.topic.standby.leadership(partition.index()).await else {
        return false;
    };
    let sizes = context.standby.log_sizes(leader, Some(vec![&partition.id])).await;
    sizes.is_ok_and(|sizes| sizes.get(&partition.id).is_some_and(|bytes| *bytes >= bytes_max))
}

/// The value of one of retention's limits, if that applies to the topic.
fn limit(settings: &Settings, key: &str) -> Option<i64> {
    let value: i64 = settings.get(key)?.value.as_deref()?.parse().ok()?;
    (value >= 0 && allows_deletion(settings)).then_some(value)
}

fn allows_deletion(settings: &Settings) -> bool {
    let policy = settings.get("cleanup.policy").and_then(|setting| setting.value.as_deref());
    policy.is_some_and(|policy| policy.contains("delete"))
}

/// Whether the source has a record at these offsets, in a batch that is wanted.
async fn has_record(
    partition: &PartitionPair,
    offsets: Range<SourceOffset>,
    is_wanted: impl Fn(&BatchHeader) -> bool,
) -> Result<bool> {
    let reader = partition.source.reader(offsets.clone(), Isolation::Uncommitted);
    let mut reader = reader.with_fetch_bytes(FETCH_BYTES);
    while let Some(batch) = Box::pin(reader.next()).await? {
        if batch.header.is_control() || !is_wanted(&batch.header) {
            continue;
        }
        for record in batch.records()? {
            if offsets.contains(&SourceOffset::from(record?.offset)) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
