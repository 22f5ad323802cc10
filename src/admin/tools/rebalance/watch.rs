//! Waits for reassignments to end, and shows how far they have come.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use client::admin::offsets::topic_names;
use client::admin::replicas::{PartitionSizes, Reassignment};
use client::admin::{Admin, RETRY_PAUSE, topics};
use client::notice::RetryNotice;
use client::wait::Wait;
use protocol::ids::TopicPartition;

use super::report::{bytes, bytes_to_copy, list};
use crate::cluster::warn;
use crate::progress::StepProgress;
use crate::say;

/// The longest pause between two polls.
const POLL_PAUSE_MAX: Duration = Duration::from_secs(1);
/// The pause between two lines of progress, if the output is not a terminal.
const LINE_PERIOD: Duration = Duration::from_secs(5);
/// How long nothing may be copied before the user gets a hint.
const STALL_MAX: Duration = Duration::from_secs(30);
/// How long a broker's metadata may lag behind the controller's.
const METADATA_LAG_MAX: Duration = Duration::from_secs(30);

/// The progress of all moves of a plan.
pub struct Watch<'a> {
    admin: &'a Admin,
    sizes: &'a PartitionSizes,
    progress: StepProgress,
    total: Amount,
    /// The size of the batches that have not been waited for yet.
    queued: Amount,
}

#[derive(Clone, Copy, Default, PartialEq)]
struct Amount {
    partitions: i64,
    bytes: i64,
}

impl Amount {
    fn of<'a>(
        moves: impl IntoIterator<Item = &'a Reassignment>,
        sizes: &PartitionSizes,
    ) -> Amount {
        moves.into_iter().fold(Amount::default(), |sum, reassignment| Amount {
            partitions: sum.partitions + 1,
            bytes: sum.bytes + bytes_to_copy(reassignment, sizes),
        })
    }

    fn minus(self, other: Amount) -> Amount {
        Amount { partitions: self.partitions - other.partitions, bytes: self.bytes - other.bytes }
    }
}

impl<'a> Watch<'a> {
    /// `sizes` are those at the start; what is written later is not counted.
    pub fn new<'b>(
        admin: &'a Admin,
        sizes: &'a PartitionSizes,
        moves: impl IntoIterator<Item = &'b Reassignment>,
    ) -> Watch<'a> {
        let total = Amount::of(moves, sizes);
        let progress = StepProgress::new("moving", LINE_PERIOD, say);
        Watch { admin, sizes, progress, total, queued: total }
    }

    /// Returns once these partitions have their new replicas, or are deleted.
    ///
    /// # Errors
    /// The cluster does not respond, or someone else has cancelled or changed a move.
    pub async fn wait(&mut self, batch: &[Reassignment]) -> Result<()> {
        self.queued = self.queued.minus(Amount::of(batch, self.sizes));
        let mut pause = RETRY_PAUSE;
        let mut notice = self.admin.retry_notice();
        let mut last_change = Some(Instant::now());
        let mut last_done = Amount::default();
        loop {
            let running: BTreeSet<TopicPartition> = self
                .admin
                .reassignments()
                .await?
                .into_iter()
                .map(|reassignment| reassignment.partition)
                .collect();
            let moving: Vec<&Reassignment> = batch
                .iter()
                .filter(|reassignment| running.contains(&reassignment.partition))
                .collect();
            if moving.is_empty() {
                self.confirm(batch).await?;
                self.show(self.total.minus(self.queued));
                return Ok(());
            }
            let mut done = self.total.minus(self.queued);
            done = done.minus(Amount::of(moving.iter().copied(), self.sizes));
            done.bytes += self.copied(&moving, &mut notice).await;
            self.show(done);
            if std::mem::replace(&mut last_done, done) != done {
                last_change = Some(Instant::now());
            } else if last_change.take_if(|changed_at| changed_at.elapsed() > STALL_MAX).is_some()
            {
                warn(
                    "No progress for 30 s. If copying is throttled, run again with a higher \
                     --throttle rate.",
                );
            }
            tokio::time::sleep(pause).await;
            pause = POLL_PAUSE_MAX.min(pause * 2);
        }
    }

    /// Ends the bar.
    pub fn finish(self) {
        self.progress.finish();
    }

    fn show(&mut self, done: Amount) {
        let total = self.total;
        let text = format!(
            "{} of {} partitions, {} of {}",
            done.partitions,
            total.partitions,
            bytes(done.bytes),
            bytes(total.bytes)
        );
        // Partitions count too, because they may all be empty.
        self.progress.show(done.bytes + done.partitions, total.bytes + total.partitions, &text);
    }

    /// The bytes that the new replicas hold so far. Reports what keeps them from copying.
    async fn copied(&self, moving: &[&Reassignment], notice: &mut RetryNotice) -> i64 {
        let mut receivers: BTreeMap<i32, Vec<&TopicPartition>> = BTreeMap::new();
        for reassignment in moving {
            for broker in reassignment.adding() {
                receivers.entry(broker).or_default().push(&reassignment.partition);
            }
        }
        let mut obstacle = self.leaderless(moving).await;
        let mut copied = 0;
        for (broker, partitions) in receivers {
            match self.admin.log_sizes(broker, Some(partitions)).await {
                Ok(logs) => {
                    for (partition, size) in &logs {
                        copied += self.sizes.get(partition).map_or(0, |total| *total.min(size));
                    }
                }
                Err(error) => {
                    obstacle =
                        Some(format!("broker {broker} (start it, or use --cancel): {error}"));
                }
            }
        }
        match obstacle {
            Some(obstacle) => notice.failed(&obstacle),
            None => notice.succeeded(),
        }
        copied
    }

    async fn leaderless(&self, moving: &[&Reassignment]) -> Option<String> {
        let names = topic_names(moving.iter().map(|reassignment| &reassignment.partition));
        let topics = self.admin.topics_once(&names).await.ok()?;
        let found = moving.iter().map(|reassignment| &reassignment.partition).find(|partition| {
            let topic = topics::find(&topics, partition.topic.as_str());
            topic.is_some_and(|topic| topic.leader(partition.partition.0).is_none())
        });
        found.map(|partition| format!("{partition} has no leader"))
    }

    /// A cancelled reassignment also leaves the list, so checks where the replicas are.
    async fn confirm(&self, batch: &[Reassignment]) -> Result<()> {
        let names = topic_names(batch.iter().map(|reassignment| &reassignment.partition));
        let wait = Wait::new(METADATA_LAG_MAX, RETRY_PAUSE);
        loop {
            let topics = self.admin.topics(&names).await?;
            let elsewhere = batch.iter().find_map(|reassignment| {
                let topic = topics::find(&topics, reassignment.partition.topic.as_str())?;
                let index = usize::try_from(reassignment.partition.partition.0).ok()?;
                let replicas = &topic.partitions.get(index)?.replicas;
                (replicas.iter().collect::<BTreeSet<_>>()
                    != reassignment.to.iter().collect::<BTreeSet<_>>())
                .then_some((reassignment, replicas))
            });
            let Some((planned, replicas)) = elsewhere else { return Ok(()) };
            if !wait.pause().await {
                bail!(
                    "{} is on the brokers {}, not on {}: its move was cancelled or replaced.",
                    planned.partition,
                    list(replicas),
                    list(&planned.to)
                );
            }
        }
    }
}
