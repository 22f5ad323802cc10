//! Backfills new records until the clients here have left, and then makes the topics read-only. A
//! producer that was only idle gets an error, and so loses nothing unnoticed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mirror::backfill::BackfillPhase;
use protocol::ids::TopicPartition;
use tokio::time::Instant;

use super::activity::Activity;
use crate::mirrors::backfill::Backfill;
use crate::mirrors::backfill::error::{Error, Result};
use crate::mirrors::backfill::event::Event;
use crate::mirrors::backfill::groups::search::PendingOffsets;
use crate::mirrors::backfill::groups::{BlockedGroups, commits_to_move};
use crate::mirrors::backfill::options::Drain;

/// Limits of the pause between two rounds, each of which reads the offsets of all groups.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(1);

impl Backfill<'_> {
    /// Returns once the topics are read-only and the source has all their records.
    pub async fn drain(&mut self, drain: Drain) -> Result<()> {
        let Drain { quiet_period, timeout } = drain;
        let began = Instant::now();
        let mut last_write = began;
        let mut previous_commits = None;
        loop {
            tokio::time::sleep((quiet_period / 5).clamp(PAUSE_MIN, PAUSE_MAX)).await;
            let has_backfilled = self.backfill_all().await?;
            let mut groups = self.find_groups(PendingOffsets::Ignore).await?;
            groups.retain(|group| !group.is_left_out());
            let commits = commits_to_move(&groups);
            if has_backfilled || previous_commits.is_some_and(|previous| previous != commits) {
                last_write = Instant::now();
            }
            previous_commits = Some(commits);
            // This notices a takeover even while there is nothing to backfill.
            self.store.renew_lease(&mut self.partitions[0]).await?;

            let mut activities = Vec::new();
            if last_write.elapsed() < quiet_period {
                activities.push(Activity::RecentWrites { quiet_period });
            } else {
                activities.extend(self.unsettled_partitions().await?);
            }
            activities.extend(BlockedGroups::among(&groups).into_iter().map(Activity::Groups));

            if activities.is_empty() {
                if self.partitions.iter().all(|partition| partition.phase.is_read_only()) {
                    return Ok(());
                }
                // The next round backfills whatever is written until the leaders have applied
                // this.
                self.enter(BackfillPhase::ReadOnly).await?;
            } else if began.elapsed() > timeout {
                return Err(Error::DrainTimedOut(activities));
            } else {
                self.events.send(Event::DrainWaiting(&activities));
            }
        }
    }

    /// Marks the partitions as finished, unless a client was active while the groups were moved.
    pub(crate) async fn finish_drain(&mut self) -> Result<()> {
        if self.groups.iter().any(|group| group.obstacle.is_some() && !group.is_left_out()) {
            return Err(Error::ClientCameBack);
        }
        let groups_now = self.find_groups(PendingOffsets::Await).await?;
        if commits_to_move(&groups_now) != commits_to_move(&self.groups)
            || self.unsettled_partitions().await?.is_some()
        {
            return Err(Error::ClientCameBack);
        }
        self.enter(BackfillPhase::Finished).await
    }

    /// Finds the partitions whose leader has more than was backfilled, or is not in our phase yet.
    async fn unsettled_partitions(&self) -> Result<Option<Activity>> {
        let rows =
            self.destination.retry(|| self.admin.describe(Some(&self.options.mirror))).await?;
        let known: BTreeMap<_, _> =
            self.partitions.iter().map(|partition| (&partition.id, partition)).collect();
        let topics: BTreeSet<&str> = known.keys().map(|id| id.topic.as_str()).collect();
        let mut unsettled = Vec::new();
        for row in rows.iter().filter(|row| topics.contains(row.topic.as_str())) {
            let id = TopicPartition::new(&row.topic, row.partition);
            let Some(partition) = known.get(&id) else { return Err(Error::PartitionAdded(id)) };
            if row.destination.end_offset != Some(partition.checkpoint.next)
                || row.backfill != Some(partition.phase)
            {
                unsettled.push(id);
            }
        }
        Ok((!unsettled.is_empty()).then_some(Activity::UnsettledPartitions(unsettled)))
    }

    async fn enter(&mut self, phase: BackfillPhase) -> Result<()> {
        for partition in &mut self.partitions {
            partition.phase = phase;
        }
        self.store.save(&mut self.partitions).await
    }
}
