//! Backfills while the clients still work, and decides when they are asked to leave.

use std::time::Duration;

use client::admin::RETRY_PAUSE;
use protocol::ids::TopicPartition;
use tokio::time::Instant;

use super::activity::Activity;
use crate::backfill::Backfill;
use crate::backfill::checkpoint::Shift;
use crate::backfill::error::{Error, Result};
use crate::backfill::topics::partition::Partition;

/// Clients are asked to leave once a pass over the partitions takes less time than this.
const SHORT_PASS: Duration = Duration::from_secs(3);
/// The same limit for passes that no longer get shorter, but hardly get longer either. With many
/// partitions and a slow link, even a small backlog takes a while.
const STEADY_PASS: Duration = Duration::from_secs(30);
/// Fewer fillers than this in a pass cost only a few round trips.
const FILLERS_MIN: i64 = 10;

/// Clients write at least as fast as their records are backfilled.
#[derive(Clone, Debug)]
pub struct GrowingBacklog {
    /// If the clients left now, the rest would take at least this long.
    pub last_pass: Duration,
    /// The partitions that would be backfilled faster if their offsets could shift.
    pub slowed_by_fillers: Vec<TopicPartition>,
}

/// What the operator wants to do about a [`GrowingBacklog`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BacklogChoice {
    /// Write no more fillers in the partitions that they slow down.
    ShiftOffsets,
    /// Go on as before. The run catches up once the clients write less, or are stopped.
    KeepOffsets,
}

impl Backfill<'_> {
    /// Backfills what is committed now. Before a drain, it repeats that until little is left, and
    /// calls `ask` whenever the backlog grows. Nothing is backfilled until the answer is there.
    /// The drain's timeout also limits how long the backlog may grow after the first answer.
    pub async fn copy(
        &mut self,
        ask: impl AsyncFn(GrowingBacklog) -> BacklogChoice,
    ) -> Result<()> {
        let mut previous_pass = Duration::MAX;
        let mut first_answer: Option<Instant> = None;
        let mut is_idle = false;
        loop {
            let fillers_before =
                Vec::from_iter(self.partitions.iter().map(|partition| partition.totals.fillers));
            let began = Instant::now();
            let has_backfilled = self.backfill_all().await?;
            if self.options.drain.is_none() {
                return Ok(());
            }
            // A pass also does the work that would otherwise have to be done while the
            // applications are stopped.
            if !Box::pin(self.prepare_swap()).await? {
                tokio::time::sleep(RETRY_PAUSE).await;
                continue;
            }
            Box::pin(self.locate_groups()).await?;
            let last_pass = began.elapsed();
            // Two passes without new records show that more of them would not help.
            let was_idle = std::mem::replace(&mut is_idle, !has_backfilled);
            if last_pass < SHORT_PASS || (was_idle && is_idle) {
                return Ok(());
            }
            if let (Some(since), Some(drain)) = (first_answer, self.options.drain)
                && has_backfilled
                && last_pass >= previous_pass
                && since.elapsed() > drain.timeout
            {
                return Err(Error::DrainTimedOut(vec![Activity::UnsettledPartitions(self.ids())]));
            }
            let Some(growth) = last_pass.checked_sub(previous_pass) else {
                previous_pass = last_pass;
                continue;
            };
            if last_pass < STEADY_PASS && growth < last_pass / 10 {
                return Ok(());
            }
            let slowed = slowed_by_fillers(&mut self.partitions, &fillers_before);
            let slowed_by_fillers = slowed.iter().map(|partition| partition.id.clone()).collect();
            let choice = ask(GrowingBacklog { last_pass, slowed_by_fillers }).await;
            first_answer.get_or_insert_with(Instant::now);
            if choice == BacklogChoice::ShiftOffsets {
                for partition in slowed {
                    partition.checkpoint.shift.get_or_insert(Shift::Requested);
                }
            }
            // The next pass includes what was written while the operator decided.
            previous_pass = Duration::MAX;
        }
    }
}

/// The partitions that have got many fillers in the last pass. Those with less than a tenth of the
/// busiest one's do not hold up a pass, so they can keep their offsets.
fn slowed_by_fillers<'p>(
    partitions: &'p mut [Partition],
    fillers_before: &[i64],
) -> Vec<&'p mut Partition> {
    let pairs = partitions.iter().zip(fillers_before);
    let counts =
        Vec::from_iter(pairs.map(|(partition, before)| partition.totals.fillers - before));
    let threshold = counts.iter().map(|count| count / 10).fold(FILLERS_MIN, i64::max);
    let slowed = partitions.iter_mut().zip(counts).filter(|(_, count)| *count >= threshold);
    slowed.map(|(partition, _)| partition).collect()
}
