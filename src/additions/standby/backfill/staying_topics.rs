//! Finds the topics that a backfill would leave behind. An application's position says that its
//! output has been written, so the position must not reach the source without that output.

use std::collections::{BTreeMap, BTreeSet};

use client::admin::Admin;
use client::admin::offsets::{OffsetSpec, topic_names};
use client::admin::topics::TopicDescription;
use client::topic::Isolation;
use mirror::MirroringState;
use operations::rows::PartitionRow;
use protocol::ids::{TopicId, TopicPartition};

use crate::backfill::Blocker;
use crate::backfill::context::BackfillContext;
use crate::backfill::error::{Error, Result};
use crate::backfill::offsets::{StandbyOffset, StandbyOffsets};
use crate::backfill::topics::partition::PartitionPair;
use crate::codes::FailbackNote;

/// The topics of the standby that a backfill does not copy.
pub struct StayingTopics {
    /// The stopped partitions of the mirror that are not selected, each with the end of its log
    /// at the failover.
    unselected: StandbyOffsets,
    /// For each topic of the standby, whether it is in any mirror.
    is_mirrored: BTreeMap<TopicId, bool>,
}

impl StayingTopics {
    /// `all` has the partitions of the mirror, of which the backfill copies those `selected`.
    pub fn new(all: &[PartitionRow], selected: &[PartitionRow]) -> StayingTopics {
        let selected: BTreeSet<_> = selected.iter().map(|row| &row.topic).collect();
        let others = all
            .iter()
            .filter(|row| row.is(MirroringState::Stopped) && !selected.contains(&row.topic));
        let unselected = others.map(|row| {
            let end = row.stop.failover.log_end_offset.unwrap_or(0);
            (TopicPartition::new(&row.topic, row.partition), StandbyOffset::new(end))
        });
        StayingTopics { unselected: unselected.collect(), is_mirrored: BTreeMap::new() }
    }

    /// Warns of the topics that are in no mirror, whether they have changed or not.
    pub async fn warn(&mut self, context: &BackfillContext<'_>) -> Result<()> {
        let topics = self.unmirrored_topics(context).await?;
        if !topics.is_empty() && !context.options.are_frozen {
            let names = topics.into_iter().map(|topic| topic.name).collect();
            context.warn(FailbackNote::UnmirroredTopicsStay { topics: names });
        }
        Ok(())
    }

    /// Fails if a changed topic would stay behind without the operator's consent.
    pub async fn check(
        &mut self,
        context: &BackfillContext<'_>,
        partitions: &[PartitionPair],
    ) -> Result<()> {
        match self.blocker(context, partitions).await? {
            Some(blocker) => Err(Error::Refused(vec![blocker])),
            None => Ok(()),
        }
    }

    /// Finds changed topics that would stay behind without the operator's consent.
    pub async fn blocker(
        &mut self,
        context: &BackfillContext<'_>,
        partitions: &[PartitionPair],
    ) -> Result<Option<Blocker>> {
        if context.options.are_frozen {
            // In a restore no application moves, so none leaves its output behind.
            return Ok(None);
        }
        let mut unmirrored = self.unmirrored_topics(context).await?;
        unmirrored.retain(|topic| !context.options.left_behind.contains(&topic.name));
        let changed = changed_since_stop(context, partitions, &unmirrored).await?;
        if !changed.is_empty() {
            return Ok(Some(Blocker::UnmirroredTopicsChanged { topics: changed }));
        }
        let written = Box::pin(self.written_unselected_topics(context)).await?;
        Ok((!written.is_empty()).then_some(Blocker::UnselectedTopicsChanged { topics: written }))
    }

    /// The mirror's topics that are neither selected nor left behind on purpose, and that were
    /// written since the stop, or may have been.
    async fn written_unselected_topics(
        &self,
        context: &BackfillContext<'_>,
    ) -> Result<Vec<String>> {
        let mut ids: Vec<_> = self.unselected.keys().cloned().collect();
        ids.retain(|id| !context.options.left_behind.iter().any(|name| name == id.topic.as_str()));
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let ends =
            context.standby.offsets(&ids, OffsetSpec::Latest(Isolation::Uncommitted)).await?;
        ids.retain(|id| {
            ends.get(id).is_none_or(|end| StandbyOffset::new(*end) > self.unselected[id])
        });
        Ok(topic_names(&ids))
    }

    async fn unmirrored_topics(
        &mut self,
        context: &BackfillContext<'_>,
    ) -> Result<Vec<TopicDescription>> {
        let mut topics = context.standby.all_topics().await?;
        topics.retain(|topic| !topic.is_internal);
        // The result is cached: a drain needs it in every round, and the response can be large.
        if topics.iter().any(|topic| !self.is_mirrored.contains_key(&topic.id)) {
            let rows = context.standby.retry(|| context.admin.describe(None)).await?;
            let mirrored: BTreeSet<_> = rows.iter().map(|row| &row.topic).collect();
            let found = topics.iter().map(|topic| (topic.id, mirrored.contains(&topic.name)));
            self.is_mirrored = found.collect();
        }
        topics.retain(|topic| !self.is_mirrored[&topic.id]);
        Ok(topics)
    }
}

/// The partitions of `topics` that were written or created since the earliest of the `stop_times`,
/// or may have been. Times are in ms since 1970.
pub async fn changed_since(
    standby: &Admin,
    topics: &[TopicDescription],
    stop_times: impl Iterator<Item = i64>,
) -> client::Result<Vec<TopicPartition>> {
    let mut ids: Vec<_> = topics.iter().flat_map(TopicDescription::topic_partitions).collect();
    if ids.is_empty() {
        return Ok(ids);
    }
    let stop_ms = stop_times.min().unwrap_or(0);
    let last_writes = standby.offsets(&ids, OffsetSpec::LastWrite).await?;
    ids.retain(|id| last_writes.get(id).is_none_or(|&time| time < 0 || time >= stop_ms));
    Ok(ids)
}

/// The topics that were written or created since the stop, or may have been. An empty one
/// counts only if the source has a topic of its name, whose records would take its place.
async fn changed_since_stop(
    context: &BackfillContext<'_>,
    partitions: &[PartitionPair],
    topics: &[TopicDescription],
) -> Result<Vec<String>> {
    let stop_times = partitions.iter().filter_map(|partition| partition.failover.time_ms);
    let mut ids = Box::pin(changed_since(&context.standby, topics, stop_times)).await?;
    if ids.is_empty() {
        return Ok(Vec::new());
    }
    let starts = Box::pin(context.standby.offsets(&ids, OffsetSpec::Earliest)).await?;
    let latest = OffsetSpec::Latest(Isolation::Uncommitted);
    let ends = Box::pin(context.standby.offsets(&ids, latest)).await?;
    let is_empty = |id: &TopicPartition| ends.contains_key(id) && starts.get(id) == ends.get(id);
    let mut at_source = BTreeSet::new();
    if ids.iter().any(is_empty) {
        let theirs = context.source.all_topics().await.map_err(Error::at_source)?;
        at_source.extend(theirs.into_iter().map(|topic| topic.name));
    }
    ids.retain(|id| !is_empty(id) || at_source.contains(id.topic.as_str()));
    Ok(topic_names(&ids))
}
