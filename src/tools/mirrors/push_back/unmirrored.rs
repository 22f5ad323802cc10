//! Finds the topics that a push-back would leave behind. An application's position says that its
//! output has been written, so the position must not reach the source without that output.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail};
use client::admin::offsets::{OffsetSpec, topic_names};
use client::admin::topics::TopicDescription;
use client::mirrors::problems::some_of;
use client::mirrors::rows::PartitionRow;
use client::topic::Isolation;
use mirror::MirroringState;
use mirror::push_back::PushPhase;
use protocol::ids::TopicPartition;

use super::PushBack;

/// The stopped partitions among `all` that are not `selected` and have not been pushed back, each
/// with the end of its log at the failover.
pub fn unselected(
    all: &[PartitionRow],
    selected: &[PartitionRow],
) -> BTreeMap<TopicPartition, i64> {
    let selected = BTreeSet::from_iter(selected.iter().map(|row| &row.topic));
    let others = all.iter().filter(|row| {
        row.is(MirroringState::Stopped)
            && row.push_back != Some(PushPhase::Finished)
            && !selected.contains(&row.topic)
    });
    let end = |row: &PartitionRow| row.failover.log_end_offset.max(0);
    others.map(|row| (TopicPartition::new(row.topic.as_str(), row.partition), end(row))).collect()
}

impl PushBack<'_> {
    /// Names the topics that are in no mirror, whether they have changed or not.
    pub(super) async fn note_unmirrored_topics(&mut self) -> Result<()> {
        if let Some(name) = self.options.left_behind.iter().find(|name| self.names.contains(name))
        {
            bail!(
                "--leave-behind is for topics that are not pushed back. To leave out {name}, also \
                 select the other topics with --topics."
            );
        }
        let topics = self.unmirrored_topics().await?;
        if !topics.is_empty() {
            let names = some_of(&Vec::from_iter(topics.iter().map(|topic| topic.name.as_str())));
            self.notes.push(format!("These topics are in no mirror, and stay here: {names}."));
        }
        Ok(())
    }

    /// Fails if a topic would stay behind without the operator's consent.
    pub(super) async fn check_nothing_stays_behind(&mut self) -> Result<()> {
        match self.why_topics_stay_behind().await? {
            Some(reason) => bail!(reason),
            None => Ok(()),
        }
    }

    /// Names such topics, and says what to do.
    pub(super) async fn why_topics_stay_behind(&mut self) -> Result<Option<String>> {
        let mut topics = self.unmirrored_topics().await?;
        topics.retain(|topic| !self.options.left_behind.contains(&topic.name));
        let changed = self.changed_since_stop(&topics).await?;
        if changed.is_empty() {
            return Box::pin(self.why_unselected_topics_stay_behind()).await;
        }
        let names = some_of(&Vec::from_iter(changed.iter().map(String::as_str)));
        let option = [self.options.left_behind.clone(), changed].concat().join(",");
        Ok(Some(format!(
            "these topics have changed here since the stop, but cannot be pushed back because \
             they are in no mirror: {names}. A topic also leaves its mirror if it is deleted and \
             created again. Applications would resume at the source without what they wrote to \
             these topics, so no group is moved. Keep the applications here, or copy the topics \
             to the source yourself and add them to the mirror's mirror.topics.exclude. To go on \
             without them, add --leave-behind {option}"
        )))
    }

    /// The same for the topics of the mirror that `--topics` leaves out.
    async fn why_unselected_topics_stay_behind(&self) -> Result<Option<String>> {
        let consented = &self.options.left_behind;
        let mut ids = Vec::from_iter(self.unselected.keys().cloned());
        ids.retain(|id| !consented.iter().any(|name| name == id.topic.as_str()));
        if ids.is_empty() {
            return Ok(None);
        }
        let ends = self.here.offsets(&ids, OffsetSpec::Latest(Isolation::Uncommitted)).await?;
        ids.retain(|id| ends.get(id).is_none_or(|end| *end > self.unselected[id]));
        let written = topic_names(&ids);
        let names = some_of(&Vec::from_iter(written.iter().map(String::as_str)));
        let option = [consented.clone(), written].concat().join(",");
        Ok((!ids.is_empty()).then(|| {
            format!(
                "these topics of the mirror have been written here since the stop, but --topics \
                 leaves them out: {names}. Applications would resume at the source without what \
                 they wrote to these topics, so no group is moved. Add them to --topics. To go \
                 on without them, add --leave-behind {option}"
            )
        }))
    }

    async fn unmirrored_topics(&mut self) -> Result<Vec<TopicDescription>> {
        let mut topics = self.here.all_topics().await?;
        topics.retain(|topic| !topic.is_internal);
        // A drain calls this in every round, and a description of all mirrors can be large.
        if topics.iter().any(|topic| !self.is_mirrored.contains_key(&topic.id)) {
            let rows = self.here.retry(|| self.store.admin.describe(None)).await?;
            let mirrored = BTreeSet::from_iter(rows.iter().map(|row| &row.topic));
            let found = topics.iter().map(|topic| (topic.id, mirrored.contains(&topic.name)));
            self.is_mirrored = found.collect();
        }
        topics.retain(|topic| !self.is_mirrored[&topic.id]);
        Ok(topics)
    }

    /// The topics that were written or created since the stop, or may have been. An empty one
    /// counts only if the source has a topic of its name, whose records would take its place.
    async fn changed_since_stop(&self, topics: &[TopicDescription]) -> Result<Vec<String>> {
        let mut ids = Vec::new();
        for TopicDescription { name, partitions, .. } in topics {
            let indexes = partitions.iter().map(|partition| partition.index);
            ids.extend(indexes.map(|index| TopicPartition::new(name.as_str(), index)));
        }
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let stops = self.partitions.iter().map(|partition| partition.failover.time_ms);
        let stop_ms = stops.filter(|time| *time >= 0).min().unwrap_or(0);
        let last_writes = Box::pin(self.here.offsets(&ids, OffsetSpec::LastWrite)).await?;
        ids.retain(|id| !last_writes.get(id).is_some_and(|time| (0..stop_ms).contains(time)));
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let starts = Box::pin(self.here.offsets(&ids, OffsetSpec::Earliest)).await?;
        let latest = OffsetSpec::Latest(Isolation::Uncommitted);
        let ends = Box::pin(self.here.offsets(&ids, latest)).await?;
        let is_empty =
            |id: &TopicPartition| ends.contains_key(id) && starts.get(id) == ends.get(id);
        let mut at_source = BTreeSet::new();
        if ids.iter().any(is_empty) {
            let theirs = self.source.all_topics().await.context("at the source")?;
            at_source.extend(theirs.into_iter().map(|topic| topic.name));
        }
        ids.retain(|id| !is_empty(id) || at_source.contains(id.topic.as_str()));
        Ok(topic_names(&ids))
    }
}
