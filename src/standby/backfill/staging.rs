//! Makes the standby copy the source into hidden staging topics while the backfill runs, so that
//! it gives up its own logs only for complete replacements. `discards` deals with the records that
//! the staging logs would lack, and `swap` puts those logs in place.

mod backlog;
pub(super) mod discards;
mod obstacles;
mod swap;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use client::admin::offsets::OffsetSpec;
use client::topic::Isolation;
use mirror::staging::SwapObstacle;
use mirror::truncation::{self, CommonPrefix};
use operations::staging::{StagedLog, Staging, StagingPartition, StagingTopic, is_fenced};
use protocol::ids::{Offset, TopicPartition};
use tokio::time::Instant;

use self::backlog::{Backlog, REPLICA_TIMEOUT, STALL_TIMEOUT};
use self::discards::Consent;
use super::concurrency::concurrently;
use super::error::{Error, Result};
use super::event::{Event, ProgressStep};
use super::topics::partition::Partition;
use super::{Backfill, Blocker};
use crate::backfill::offsets::{SourceOffset, SourceOffsets, StandbyOffset};

/// Limits of the pause between two descriptions of the staging logs.
const POLL_PAUSE_MIN: Duration = Duration::from_millis(50);
const POLL_PAUSE_MAX: Duration = Duration::from_secs(1);
/// The pause between two checks that the source still has what the staging logs are waiting for.
const SOURCE_CHECK_PAUSE: Duration = Duration::from_secs(5);
/// The margin on the space for staging logs, because records keep arriving, and are stored twice.
const SPACE_MARGIN_PERCENT: u64 = 25;
const MEGABYTE: u64 = 1_000_000;

/// What a run knows about its staging topics.
#[derive(Default)]
pub(super) struct Staged {
    /// The offsets at which the logs diverged when the staging topics were created; empty if the
    /// run has no staging topics.
    divergences: Vec<StandbyOffset>,
    consents: BTreeMap<TopicPartition, Consent>,
    /// What has kept the last attempt from swapping.
    obstacles: Vec<(TopicPartition, SwapObstacle)>,
    /// Whether waits end as soon as the topics' minimum of replicas is in sync.
    ignores_lagging_replicas: bool,
}

/// Returns a blocker for each broker that has no room for the topics' staging logs.
pub async fn missing_space(
    staging: Staging<'_>,
    topics: &[StagingTopic],
) -> client::Result<Vec<Blocker>> {
    let mut brokers = staging.space(topics).await?;
    for space in &mut brokers {
        space.needed_bytes = with_margin(space.needed_bytes);
    }
    brokers.retain(|space| space.needed_bytes > space.free_bytes);
    let blockers = brokers.iter().map(|space| Blocker::StagingLacksSpace {
        broker: space.broker.0,
        needed: space.needed_bytes.div_ceil(MEGABYTE),
        missing: (space.needed_bytes - space.free_bytes).div_ceil(MEGABYTE),
    });
    Ok(blockers.collect())
}

/// The most bytes that the topics' staging logs need on any broker.
pub async fn needed_space(staging: Staging<'_>, topics: &[StagingTopic]) -> client::Result<u64> {
    let brokers = staging.space(topics).await?;
    Ok(brokers.iter().map(|space| with_margin(space.needed_bytes)).max().unwrap_or(0))
}

fn with_margin(bytes: u64) -> u64 {
    bytes + bytes / 100 * SPACE_MARGIN_PERCENT
}

impl<'a> Backfill<'a> {
    /// The id under which the caller must renew the staging lease.
    pub fn run_id(&self) -> i64 {
        self.run_id
    }

    /// Gives every selected topic a staging topic. Those of an earlier run are kept if they fit.
    pub async fn stage(&mut self) -> Result<()> {
        let starts = self.standby_log_offsets(OffsetSpec::Earliest).await?;
        let (source_starts, source_ends) = tokio::try_join!(
            Box::pin(self.log_offsets_at_source(OffsetSpec::Earliest)),
            Box::pin(self.log_offsets_at_source(OffsetSpec::Latest(Isolation::Uncommitted)))
        )?;
        let seed_ends = self.partitions.iter().map(async |partition| {
            let id = &partition.id;
            Ok((id.clone(), seed_end(partition, source_starts[id]..source_ends[id]).await?))
        });
        let seed_ends = SourceOffsets::from_iter(Box::pin(concurrently(seed_ends)).await?);
        let start = |partition: &Partition| {
            let divergence = seed_ends[&partition.id];
            // Backfilled records have old timestamps, but the source got them only recently.
            let (origin, began_ms) = (partition.checkpoint.origin, partition.checkpoint.began_ms);
            let is_restored = partition.checkpoint.restored_from.is_some();
            let first_new = if is_restored { origin } else { divergence };
            let first_seeded = starts[&partition.id].same_at_source().min(divergence);
            StagingPartition {
                checkpoint_version: partition.version,
                divergence: divergence.get(),
                first_offset: if is_restored { origin } else { first_seeded }.get(),
                is_caught_up: source_ends[&partition.id] == first_new
                    || (origin == first_new && partition.topic.has_tombstones_since(began_ms)),
            }
        };
        let topics = self.partitions.chunk_by(|a, b| a.id.topic == b.id.topic);
        let topics = topics.map(|all| StagingTopic {
            name: all[0].topic.name().to_owned(),
            source_id: all[0].topic.source.id(),
            must_recreate: all.iter().any(|partition| partition.checkpoint.is_staging_stale),
            partitions: all.iter().map(start).collect(),
        });
        let topics = Vec::from_iter(topics);
        self.staging().stage(&topics).await.map_err(staging_error)?;
        self.staged.divergences = self.divergences();
        for partition in &mut self.partitions {
            partition.checkpoint.is_staging_stale = false;
        }
        Ok(())
    }

    /// The error of a run that gives up swapping.
    pub fn swap_error(&self) -> Error {
        obstacles::swap_error(&self.staged.obstacles)
    }

    pub(super) fn is_staged(&self) -> bool {
        !self.staged.divergences.is_empty()
    }

    /// Prepares the swap for the records so far, so that little is left to do while the
    /// applications are stopped. Returns false if the source has lost records, which need another
    /// pass.
    pub(super) async fn prepare_swap(&mut self) -> Result<bool> {
        match Box::pin(self.delete_returned_padding(Partition::follows_loss)).await {
            Err(error) if error.is_loss_at_source() => return Ok(false),
            result => result?,
        }
        let ends =
            self.partitions.iter().map(|it| (it.id.clone(), it.checkpoint.source_end)).collect();
        if !Box::pin(self.wait_for_staging(&ends)).await? {
            return Ok(false);
        }
        self.staging().describe(&self.topic_names, true).await.map_err(staging_error)?;
        Ok(true)
    }

    /// Waits until enough replicas of the staging logs have reached `ends`. Returns false if the
    /// source no longer reaches them itself.
    async fn wait_for_staging(&mut self, ends: &SourceOffsets) -> Result<bool> {
        // The source may have lost records that the staging logs took from the live ones.
        if self.divergences() != self.staged.divergences
            || self.partitions.iter().any(|partition| partition.checkpoint.is_staging_stale)
        {
            Box::pin(self.stage()).await?;
        }
        let _step = self.events.begin(ProgressStep::Staging);
        let began = Instant::now();
        let mut source_check_at = began;
        let mut backlog = Backlog::default();
        let mut offsets_total = 0;
        let mut blocking = obstacles::BlockingTransaction::default();
        loop {
            if source_check_at <= Instant::now() {
                let latest = OffsetSpec::Latest(Isolation::Uncommitted);
                let source_ends = self.log_offsets_at_source(latest).await?;
                if ends.iter().any(|(id, end)| source_ends[id] < *end) {
                    Box::pin(self.recheck_source()).await?;
                    return Ok(false);
                }
                source_check_at = Instant::now() + SOURCE_CHECK_PAUSE;
            }
            let logs = self.staging().describe(&self.topic_names, false).await;
            let logs = logs.map_err(staging_error)?;
            blocking.check(&logs, ends, Instant::now())?;
            let idle_time = backlog.update(logs, ends, Instant::now());
            let (logs, offsets_left) = (&backlog.awaited, backlog.offsets_left);
            if logs.is_empty() {
                return Ok(true);
            }
            if let Some(broker) = logs.values().find_map(|log| log.full_brokers.first()) {
                // Delete the staging topics to free the space for the applications, and for a
                // later run with fewer topics.
                self.staging().release().await?;
                return Err(Error::Refused(vec![Blocker::StagingDiskFull { broker: broker.0 }]));
            }
            if backlog.allows_swap
                && (self.staged.ignores_lagging_replicas || idle_time > REPLICA_TIMEOUT)
            {
                self.staged.ignores_lagging_replicas = true;
                self.events.send(Event::ReplicasLeftOut(&Vec::from_iter(logs.keys().cloned())));
                return Ok(true);
            }
            let problem = logs.values().find_map(|log| log.problem.as_ref());
            if idle_time > STALL_TIMEOUT && (blocking.get().is_none() || problem.is_some()) {
                return Err(stall_error(logs));
            }
            offsets_total = offsets_left.max(offsets_total);
            let transaction = blocking.get();
            self.events.send(Event::StagingBacklog {
                offsets_left,
                offsets_total,
                problem,
                transaction,
            });
            tokio::time::sleep((began.elapsed() / 8).clamp(POLL_PAUSE_MIN, POLL_PAUSE_MAX)).await;
        }
    }

    fn divergences(&self) -> Vec<StandbyOffset> {
        self.partitions.iter().map(|partition| partition.checkpoint.start).collect()
    }

    fn staging(&self) -> Staging<'a> {
        Staging::new(self.admin, &self.options.mirror, self.run_id)
    }

    async fn log_offsets_at_source(&self, spec: OffsetSpec) -> Result<SourceOffsets> {
        self.source_log_offsets(&self.ids(), spec).await.map_err(Error::at_source)
    }
}

/// The offset up to which a staging log is seeded with the records of the live log. That is the
/// part of the live log that a start of mirroring would keep.
async fn seed_end(partition: &Partition, at_source: Range<SourceOffset>) -> Result<SourceOffset> {
    let divergence = partition.checkpoint.start;
    let limit = CommonPrefix::up_to(partition.mirrored_end.max(divergence).into(), true);
    let (mut source_start, mut end) = (Offset::from(at_source.start), Offset::from(divergence));
    // The source's first batch may begin below its log start, where no records could be compared.
    // The staging log has to append that batch whole.
    if (SourceOffset::new(1)..=at_source.start).contains(&divergence.same_at_source())
        && !at_source.is_empty()
        && let Some(first) =
            partition.topic.source.first_batch(partition.index(), at_source).await?
        && first.header.base_offset < end
    {
        (source_start, end) = (first.header.base_offset, first.header.base_offset);
    }
    Ok(truncation::point(limit, CommonPrefix { source_start, end, ..limit }).into())
}

fn stall_error(logs: &BTreeMap<TopicPartition, StagedLog>) -> Error {
    let partitions = Vec::from_iter(logs.keys().cloned());
    let reason = logs.values().find_map(|log| log.problem.clone()).map(Box::new);
    if reason.is_none() && logs.values().all(|log| !log.has_enough_replicas) {
        return Error::TooFewStagingReplicas(partitions);
    }
    Error::StagingStalled { partitions, reason }
}

fn staging_error(error: client::Error) -> Error {
    if is_fenced(&error) { Error::Fenced } else { Error::Client(error) }
}
