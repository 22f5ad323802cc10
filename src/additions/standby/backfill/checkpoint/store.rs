//! Keeps the checkpoints in the standby's metadata log, where a run on any machine finds them.

use std::collections::BTreeMap;
use std::time::Duration;

use client::topic::Isolation;
use client::wait::Wait;
use mirror::standby::backfill::BackfillPhase;
use net::Batcher;
use operations::admin::MirrorAdmin;
use protocol::ids::TopicPartition;
use protocol::messages::update_backfill_request::BackfillUpdate;
use protocol::messages::update_backfill_response::StoredBackfill;
use tokio::time::Instant;

use super::Checkpoint;
use crate::backfill::concurrency::{CONCURRENCY, concurrently};
use crate::backfill::error::{Error, Result};
use crate::backfill::options::BackfillOptions;
use crate::backfill::topics::partition::PartitionPair;
use crate::codes::FailbackFailure;
use crate::requests::checkpoints::{self, PARTITIONS_MAX};
use crate::requests::staging::is_fenced;

/// The write lease: a run may write to a partition of the source only for this long after it has
/// stored the checkpoint. The lease keeps a fenced run's fillers from shifting the offsets,
/// because a marker cannot be fenced without writing another one. Duplicate records are prevented
/// by their sequences instead.
const WRITE_LEASE: Duration = Duration::from_secs(1);
/// How long a run waits after it has taken over. This must be longer than the write lease.
const TAKEOVER_PAUSE: Duration = Duration::from_secs(2);
/// Added to the pause for each partition whose request may still be queued at the source.
const TAKEOVER_PAUSE_EACH: Duration = Duration::from_millis(5);
/// After the pause, the source's ends must not move for this long.
const STILL_PERIOD: Duration = Duration::from_secs(1);
/// Time limit for that wait. Another writer keeps the ends moving, and a comparison finds it.
const STILL_TIMEOUT: Duration = Duration::from_secs(30);
/// An attempt to take over fails if a run that is still alive stores its next checkpoint first.
const TAKEOVER_ATTEMPTS: usize = 100;

type Update = (TopicPartition, BackfillUpdate);

/// The checkpoints of one mirror.
pub struct CheckpointStore<'a> {
    admin: &'a MirrorAdmin,
    mirror: String,
    /// Whether this is a restore. The controller refuses a restore's updates after a failover.
    are_frozen: bool,
    saves: Batcher<Update, StoredBackfill>,
}

impl<'a> CheckpointStore<'a> {
    pub fn new(admin: &'a MirrorAdmin, options: &BackfillOptions) -> CheckpointStore<'a> {
        let mirror = options.mirror.clone();
        let are_frozen = options.are_frozen;
        CheckpointStore { admin, mirror, are_frozen, saves: Batcher::new(PARTITIONS_MAX) }
    }

    /// Reads what earlier runs have stored.
    pub async fn load(&self, partitions: &mut [PartitionPair]) -> Result<()> {
        // An update with version 0 is never stored, so it only reads.
        let reads: Vec<_> = partitions
            .iter()
            .map(|partition| (partition.id.clone(), BackfillUpdate::default()))
            .collect();
        let stored = checkpoints::update_backfill(self.admin, &self.mirror, &reads).await?;
        for partition in partitions {
            adopt(stored.get(&partition.id), partition)?;
        }
        Ok(())
    }

    /// Fences earlier runs, and gives their last requests time to arrive.
    pub async fn take_over(&self, partitions: &mut [PartitionPair], run_id: i64) -> Result<()> {
        for _ in 0..TAKEOVER_ATTEMPTS {
            let mut of_other_runs: Vec<_> = partitions
                .iter_mut()
                .filter(|partition| partition.is_stored && partition.checkpoint.run != run_id)
                .collect();
            if of_other_runs.is_empty() {
                return Box::pin(wait_for_last_writes(partitions)).await;
            }
            let mut updates = Vec::new();
            for partition in &mut of_other_runs {
                partition.checkpoint.run = run_id;
                updates.push(next_update(partition));
            }
            let stored = self.update(&updates).await?;
            for partition in of_other_runs {
                adopt(stored.get(&partition.id), partition)?;
            }
        }
        Err(FailbackFailure::TakeoverFailed.into())
    }

    /// Stores the checkpoints and phases. Fails if this run has been fenced.
    pub async fn save(&self, partitions: &mut [PartitionPair]) -> Result<()> {
        let updates: Vec<_> = partitions.iter().map(next_update).collect();
        let stored = self.update(&updates).await?;
        for (partition, (id, sent)) in partitions.iter_mut().zip(&updates) {
            confirm(sent, stored.get(id).ok_or(Error::Fenced)?, partition)?;
        }
        Ok(())
    }

    /// Like [`CheckpointStore::save`]. Concurrent calls share a request, and so a write to the
    /// metadata log.
    pub async fn save_one(&self, partition: &mut PartitionPair) -> Result<()> {
        let (id, sent) = next_update(partition);
        let send = |updates| self.send_batch(updates);
        match Box::pin(self.saves.call((id, sent.clone()), send)).await? {
            Some(stored) => confirm(&sent, &stored, partition),
            // The caller that sent the shared request may have failed, or been cancelled.
            None => Box::pin(self.save(std::slice::from_mut(partition))).await,
        }
    }

    /// Stores the checkpoint again if the partition's write lease has expired.
    pub async fn renew_write_lease(&self, partition: &mut PartitionPair) -> Result<()> {
        if partition.saved_at.elapsed() < WRITE_LEASE {
            return Ok(());
        }
        self.save_one(partition).await
    }

    async fn update(
        &self,
        updates: &[Update],
    ) -> Result<BTreeMap<TopicPartition, StoredBackfill>> {
        let mut updates = updates.to_vec();
        for (_, update) in &mut updates {
            update.is_restore = self.are_frozen;
        }
        match Box::pin(checkpoints::update_backfill(self.admin, &self.mirror, &updates)).await {
            Err(error) if is_fenced(&error) => Err(Error::Fenced),
            stored => Ok(stored?),
        }
    }

    async fn send_batch(&self, updates: Vec<Update>) -> Result<Vec<Option<StoredBackfill>>> {
        let mut stored = self.update(&updates).await?;
        Ok(updates.iter().map(|(id, _)| stored.remove(id)).collect())
    }
}

/// Waits until the source's logs stop growing where an earlier run was writing. Partitions share
/// connections, so a filler of that run may be queued behind many batches.
async fn wait_for_last_writes(partitions: &[PartitionPair]) -> Result<()> {
    let writing = partitions.iter().filter(|partition| partition.checkpoint.may_be_writing());
    let writing: Vec<_> = writing.filter(|partition| partition.existed_at_source()).collect();
    if writing.is_empty() {
        return Ok(());
    }
    let requests = u32::try_from(writing.len().min(CONCURRENCY))?;
    tokio::time::sleep(TAKEOVER_PAUSE + TAKEOVER_PAUSE_EACH * requests).await;
    let poll = || {
        concurrently(writing.iter().map(async |partition| {
            partition.source.end(Isolation::Uncommitted).await.map_err(Error::at_source)
        }))
    };
    let mut previous = Vec::new();
    let are_still = |ends: &Vec<_>| *ends == std::mem::replace(&mut previous, ends.clone());
    Wait::new(STILL_TIMEOUT, STILL_PERIOD).try_until(poll, are_still).await.map(drop)
}

/// The update that stores the partition's checkpoint and phase under the next version.
fn next_update(partition: &PartitionPair) -> Update {
    let checkpoint = &partition.checkpoint;
    let update = BackfillUpdate {
        partition_index: partition.index(),
        version: partition.version.saturating_add(1),
        phase: partition.phase.code(),
        start_offset: checkpoint.start.get(),
        end_offset: checkpoint.verified.map_or(checkpoint.start, |verified| verified.end).get(),
        leader_epoch: checkpoint.read.map_or(-1, |read| read.leader_epoch),
        source_end_offset: checkpoint.verified.map_or(0, |verified| verified.source_end.get()),
        source_epoch: checkpoint.verified.map_or(-1, |verified| verified.source_epoch),
        checkpoint: serde_json::to_string(checkpoint).expect("numbers always serialize"),
        ..BackfillUpdate::default()
    };
    (partition.id.clone(), update)
}

/// Checks that the controller has stored what was sent, and begins a new write lease.
fn confirm(
    sent: &BackfillUpdate,
    stored: &StoredBackfill,
    partition: &mut PartitionPair,
) -> Result<()> {
    if stored.version != sent.version
        || stored.phase != sent.phase
        || stored.checkpoint != sent.checkpoint
    {
        return Err(Error::Fenced);
    }
    partition.version = sent.version;
    partition.is_stored = true;
    partition.saved_at = Instant::now();
    partition.saved_announced.clone_from(&partition.checkpoint.announced);
    Ok(())
}

/// Replaces the partition's checkpoint and phase with the stored ones, if there are any.
fn adopt(stored: Option<&StoredBackfill>, partition: &mut PartitionPair) -> Result<()> {
    let Some(stored) = stored else { return Ok(()) };
    partition.version = stored.version;
    // The failback of an unused standby stores only a phase.
    partition.is_stored = !stored.checkpoint.is_empty();
    if !partition.is_stored {
        return Ok(());
    }
    let topic = partition.topic.name();
    let index = partition.index();
    partition.checkpoint = serde_json::from_str(&stored.checkpoint).map_err(|cause| {
        let message = cause.to_string();
        FailbackFailure::MalformedCheckpoint { topic: topic.to_owned(), partition: index, message }
    })?;
    let phase = BackfillPhase::from_code(stored.phase).ok_or_else(|| {
        FailbackFailure::UnknownPhase { topic: topic.to_owned(), partition: index }
    })?;
    let is_void = partition.checkpoint.source.as_ref().is_some_and(|stored| {
        partition.topic.is_missing() || !stored.may_be(&partition.topic.source_identity)
    });
    if is_void {
        // The source has lost the topic again, with all that earlier runs had written to it.
        partition.checkpoint =
            Checkpoint { run: partition.checkpoint.run, ..Checkpoint::default() };
    }
    partition.phase = match phase {
        _ if partition.is_frozen => BackfillPhase::ReadOnly,
        // This run resumes a backfill that was abandoned.
        BackfillPhase::Abandoned => BackfillPhase::Writable,
        BackfillPhase::Writable | BackfillPhase::ReadOnly => phase,
    };
    Ok(())
}
