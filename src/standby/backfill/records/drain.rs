//! Backfills new records until the standby's clients have left, and then makes the topics
//! read-only. A producer that was only idle gets an error for its next write, so no record is lost
//! unnoticed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mirror::backfill::BackfillPhase;
use protocol::ids::TopicPartition;
use tokio::time::Instant;

use super::activity::Activity;
use crate::backfill::Backfill;
use crate::backfill::error::{Error, Result};
use crate::backfill::event::Event;
use crate::backfill::groups::search::PendingOffsets;
use crate::backfill::groups::{BlockedGroups, commits_to_move};
use crate::backfill::options::Drain;

/// The pause between two rounds, with and without new records. Each reads all groups' offsets.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_millis(500);

impl Backfill<'_> {
    /// Returns once the topics are read-only and the source has all their records.
    pub async fn drain(&mut self, drain: Drain) -> Result<()> {
        let Drain { quiet_period, timeout } = drain;
        let began = Instant::now();
        let mut last_write = began;
        let mut previous_commits = None;
        let mut pause = Duration::ZERO;
        loop {
            tokio::time::sleep(pause).await;
            // A round reads offsets and ends first, so the time that it copies counts as quiet.
            let round_began = Instant::now();
            let mut groups = self.find_groups(PendingOffsets::Ignore).await?;
            let commits = commits_to_move(&groups);
            let observed_at = Instant::now();
            let has_backfilled = self.backfill_all().await?;
            if has_backfilled || previous_commits.is_some_and(|previous| previous != commits) {
                last_write = observed_at;
            }
            previous_commits = Some(commits);
            // The groups are looked up while the quiet period passes.
            if !has_backfilled {
                Box::pin(self.locate(&groups)).await?;
            }
            groups.retain(|group| !group.is_left_out());
            // This notices a takeover even while there is nothing to backfill.
            self.store.renew_write_lease(&mut self.partitions[0]).await?;

            let mut activities = Vec::new();
            pause = PAUSE_MAX;
            if observed_at - last_write < quiet_period {
                // No round may still be running when the quiet period ends.
                let left = quiet_period.saturating_sub(last_write.elapsed());
                if has_backfilled {
                    pause = PAUSE_MIN;
                } else if left < PAUSE_MAX + round_began.elapsed() {
                    pause = left;
                }
                activities.push(Activity::RecentWrites { quiet_period });
            } else {
                activities.extend(self.unsettled_partitions().await?);
            }
            activities.extend(BlockedGroups::among(&groups).into_iter().map(Activity::Groups));

            if activities.is_empty() {
                if self.partitions.iter().all(|partition| partition.phase.is_read_only()) {
                    return Ok(());
                }
                self.make_read_only().await?;
                tokio::time::sleep(PAUSE_MIN).await;
                if self.unsettled_partitions().await?.is_none() {
                    return Ok(());
                }
                // The next round backfills what was written until the leaders applied that phase.
                pause = Duration::ZERO;
            } else if began.elapsed() > timeout {
                return Err(Error::DrainTimedOut(activities));
            } else {
                self.events.send(Event::DrainWaiting(&activities));
            }
        }
    }

    /// Fails if a client was active while the groups were moved. The swap checks the groups'
    /// offsets itself, once they are sealed.
    pub(crate) async fn check_still_drained(&self) -> Result<()> {
        let has_members = self.groups.iter().any(|it| it.obstacle.is_some() && !it.is_left_out());
        if has_members || self.unsettled_partitions().await?.is_some() {
            return Err(Error::ClientCameBack);
        }
        Ok(())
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
            if row.destination.end_offset != Some(partition.checkpoint.next.get())
                || row.backfill != Some(partition.phase)
            {
                unsettled.push(id);
            }
        }
        Ok((!unsettled.is_empty()).then_some(Activity::UnsettledPartitions(unsettled)))
    }

    async fn make_read_only(&mut self) -> Result<()> {
        for partition in &mut self.partitions {
            partition.phase = BackfillPhase::ReadOnly;
        }
        self.store.save(&mut self.partitions).await
    }
}
