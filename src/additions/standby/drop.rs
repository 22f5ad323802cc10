//! Gives up what the source has lost: whole copies of topics that are gone there, and the records
//! that are missing from the logs of others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::Result;
use client::wait::Wait;
use mirror::loss::TopicLoss;
use mirror::patterns::PatternSet;
use mirror::problem::Problem;
use operations::admin::MirrorAdmin;
use operations::count::Count;
use operations::outcome::{RecordedChange, TopicsOutcome};
use operations::request::{LocalRecordsPolicy, TopicRequest, TopicSelector};
use operations::rows::PartitionRow;
use operations::selection::unmatched;
use operations::start::lost_keys;

use crate::requests::binding;

/// How long the source gets for a check, which brings the recorded losses up to date.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// How long truncated topics may take to be mirrored again.
const RESUME_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_PAUSE: Duration = Duration::from_millis(500);

/// What dropping some topics would do.
#[derive(Debug, Default)]
pub struct DropPlan {
    /// The copies to delete, with the number of offsets in each.
    pub copies: BTreeMap<String, Count>,
    /// The topics to truncate, with the number of records that only the standby has.
    pub tails: BTreeMap<String, Count>,
    /// The topics in `tails` that keep keys which the source has lost, and what else they need.
    pub lost_keys: BTreeMap<String, Problem>,
    /// The topics in `tails` whose restore has begun.
    pub frozen: BTreeSet<String>,
    /// The names and patterns that select no topic of which the source has lost anything.
    pub unmatched: Vec<String>,
    /// The selected topics that have failed over. They may have new records.
    pub writable: Vec<String>,
    /// Whether the sync resumes afterwards, and so copies the source's ACLs and settings.
    pub resumes_sync: bool,
    /// Whether the source has a new topic with the name of one of the copies.
    pub has_recreated_topics: bool,
}

impl DropPlan {
    /// Checks the source, and selects among the topics of which it has lost something.
    pub async fn read(
        admin: &MirrorAdmin,
        mirror: &str,
        topics: &TopicSelector,
    ) -> Result<DropPlan> {
        admin.check(mirror, CHECK_TIMEOUT).await?;
        let mut rows = admin.describe(Some(mirror)).await?;
        rows.retain(|row| row.loss.is_some());
        let mut plan = DropPlan { unmatched: unmatched(topics, &rows)?, ..DropPlan::default() };
        let patterns = PatternSet::new(&topics.patterns)?;
        let (selected, others): (Vec<_>, Vec<_>) = rows
            .into_iter()
            .partition(|row| topics.literals.contains(&row.topic) || patterns.matches(&row.topic));
        let is_disaster = |row: &PartitionRow| row.loss.is_some_and(TopicLoss::is_disaster);
        plan.resumes_sync = selected.iter().any(is_disaster) && !others.iter().any(is_disaster);
        for topic in selected.chunk_by(|a, b| a.topic == b.topic) {
            plan.add(topic);
        }
        Ok(plan)
    }

    fn add(&mut self, partitions: &[PartitionRow]) {
        let topic = partitions[0].topic.clone();
        self.has_recreated_topics |= partitions[0].loss == Some(TopicLoss::Recreated);
        if partitions.iter().any(PartitionRow::is_frozen) {
            self.frozen.insert(topic.clone());
        }
        if partitions.iter().any(PartitionRow::has_left_source) {
            self.writable.push(topic);
        } else if partitions[0].loss.is_some_and(TopicLoss::is_gone) {
            self.copies.insert(topic, partitions.iter().map(offset_count).sum());
        } else {
            if let Some(loss) = lost_keys(partitions, &topic) {
                self.lost_keys.insert(topic.clone(), loss.clone());
            }
            self.tails.insert(topic, partitions.iter().map(lost_records).sum());
        }
    }

    /// Whether the same selection still leads to this plan. While the operator decides, a topic
    /// may fail over and get new records, or be restored.
    pub async fn is_current(
        &self,
        admin: &MirrorAdmin,
        mirror: &str,
        topics: &TopicSelector,
    ) -> Result<bool> {
        let now = DropPlan::read(admin, mirror, topics).await?;
        Ok(now.copies.keys().eq(self.copies.keys())
            && now.tails.keys().eq(self.tails.keys())
            && now.frozen == self.frozen)
    }

    /// Deletes the copies, and lets the other topics discard what the source lacks.
    pub async fn apply(&self, admin: &MirrorAdmin, mirror: &str) -> Result<TopicsOutcome> {
        if !self.frozen.is_empty() {
            binding::unfreeze(admin, mirror, &self.frozen.iter().cloned().collect::<Vec<_>>())
                .await?;
        }
        if !self.copies.is_empty() {
            let names: Vec<_> = self.copies.keys().cloned().collect();
            // A forwarding standby refuses a name that the source has given to a new topic.
            let ids: Vec<_> =
                admin.admin.topics(&names).await?.iter().map(|topic| topic.id).collect();
            admin.admin.delete_topics_by_id(&ids).await?.into_iter().collect::<Result<()>>()?;
        }
        if self.tails.is_empty() {
            return Ok(TopicsOutcome::default());
        }
        let topics = TopicSelector::names(self.tails.keys().cloned().collect());
        let request = TopicRequest::new(mirror, &topics);
        Ok(TopicsOutcome::of(
            RecordedChange::Started,
            &admin.start(&request, LocalRecordsPolicy::Discard).await?,
        ))
    }

    /// Waits until the truncated topics are mirrored again. Returns false if that takes too long.
    pub async fn wait(&self, admin: &MirrorAdmin, mirror: &str) -> Result<bool> {
        let wait = Wait::new(RESUME_TIMEOUT, POLL_PAUSE);
        loop {
            admin.check(mirror, CHECK_TIMEOUT).await?;
            let rows = admin.describe(Some(mirror)).await?;
            if !rows.iter().any(|row| row.loss.is_some() && self.tails.contains_key(&row.topic)) {
                return Ok(true);
            }
            if !wait.pause().await || wait.is_over() {
                return Ok(false);
            }
        }
    }
}

fn offset_count(row: &PartitionRow) -> Count {
    let bounds = row.destination.start_offset.zip(row.destination.end_offset);
    bounds.map_or(Count::Unknown, |(start, end)| Count::Exact(end - start))
}

fn lost_records(row: &PartitionRow) -> Count {
    match row.reason {
        Some(Problem::Diverged { records, minimum: false, .. }) => Count::Exact(records),
        Some(Problem::Diverged { records, minimum: true, .. }) => Count::AtLeast(records),
        _ if row.is(mirror::MirroringState::Mirroring) => Count::Exact(0),
        _ => Count::Unknown,
    }
}
