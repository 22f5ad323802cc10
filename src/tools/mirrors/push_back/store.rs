//! Keeps the checkpoints in this cluster's metadata log, where a run on any machine finds them.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use client::mirrors::admin::MirrorAdmin;
use client::topic::Isolation;
use mirror::push_back::PushPhase;
use net::Batcher;
use protocol::ids::TopicPartition;
use protocol::messages::stop_mirror_topics_request::PushBackUpdate;
use protocol::messages::stop_mirror_topics_response::StoredPushBack;

use super::partition::Partition;
use super::{CONCURRENCY, concurrently};

/// A run writes to the source only this long after it has stored a checkpoint, and one that takes
/// over waits longer than that. Timing protects only the equal offsets, because a marker cannot be
/// fenced without writing another; it is the sequences that prevent duplicates.
pub const LEASE: Duration = Duration::from_secs(1);
const TAKEOVER_PAUSE: Duration = Duration::from_secs(2);
/// Added for each partition whose request may still be queued at the source.
const TAKEOVER_PAUSE_EACH: Duration = Duration::from_millis(5);
/// After the pause, the source's ends must not move for this long.
const STILL_PERIOD: Duration = Duration::from_secs(1);
/// They never stop if there is another writer, which the survey then reports.
const STILL_PATIENCE: Duration = Duration::from_secs(30);
/// A run that is still alive may store its next checkpoint first.
const TAKEOVER_ATTEMPTS: usize = 100;

type Update = (TopicPartition, PushBackUpdate);

/// The checkpoints of one mirror.
#[derive(Clone, Copy)]
pub struct Store<'a> {
    pub admin: &'a MirrorAdmin,
    pub mirror: &'a str,
    pub saves: &'a Batcher<Update, StoredPushBack>,
}

impl Store<'_> {
    /// Reads what earlier runs have stored.
    pub async fn load(self, partitions: &mut [Partition]) -> Result<()> {
        let reads = partitions.iter().map(|it| (it.id.clone(), PushBackUpdate::default()));
        let stored = self.admin.update_push_back(self.mirror, &Vec::from_iter(reads)).await?;
        partitions.iter_mut().try_for_each(|it| adopt(stored.get(&it.id), it))
    }

    /// Fences earlier runs, and gives their last requests time to arrive.
    pub async fn take_over(self, partitions: &mut [Partition], run: i64) -> Result<()> {
        for _ in 0..TAKEOVER_ATTEMPTS {
            let is_foreign = |it: &&mut Partition| it.version > 0 && it.checkpoint.run != run;
            let mut foreign = Vec::from_iter(partitions.iter_mut().filter(is_foreign));
            if foreign.is_empty() {
                let writing = partitions.iter().filter(|it| it.checkpoint.may_be_writing());
                return Box::pin(wait_for_last_writes(&Vec::from_iter(writing))).await;
            }
            foreign.iter_mut().for_each(|it| it.checkpoint.run = run);
            let updates = Vec::from_iter(foreign.iter().map(|it| (it.id.clone(), update(it))));
            let stored = self.admin.update_push_back(self.mirror, &updates).await?;
            foreign.into_iter().try_for_each(|it| adopt(stored.get(&it.id), it))?;
        }
        bail!("another run keeps pushing these topics back: end it first")
    }

    /// Stores the checkpoints and phases, unless this run has been fenced.
    pub async fn save(self, partitions: &mut [Partition]) -> Result<()> {
        let updates = Vec::from_iter(partitions.iter().map(|it| (it.id.clone(), update(it))));
        let stored = self.admin.update_push_back(self.mirror, &updates).await?;
        let mut all = partitions.iter_mut().zip(&updates);
        all.try_for_each(|(partition, (id, sent))| confirm(sent, stored.get(id), partition))
    }

    /// Like [`Store::save`]. Concurrent calls share a request, and so a write to the metadata log.
    pub async fn save_one(self, partition: &mut Partition) -> Result<()> {
        let send = |updates: Vec<Update>| async move {
            let mut stored = self.admin.update_push_back(self.mirror, &updates).await?;
            anyhow::Ok(Vec::from_iter(updates.iter().map(|(id, _)| stored.remove(id))))
        };
        let sent = update(partition);
        match self.saves.call((partition.id.clone(), sent.clone()), send).await? {
            Some(stored) => confirm(&sent, Some(&stored), partition),
            None => self.save(std::slice::from_mut(partition)).await,
        }
    }
}

/// Partitions share connections, so an earlier run's filler may be queued behind many batches.
async fn wait_for_last_writes(writing: &[&Partition]) -> Result<()> {
    if writing.is_empty() {
        return Ok(());
    }
    let count = u32::try_from(writing.len().min(CONCURRENCY))?;
    tokio::time::sleep(TAKEOVER_PAUSE + TAKEOVER_PAUSE_EACH * count).await;
    let (began, mut before) = (Instant::now(), Vec::new());
    loop {
        let ends = writing.iter().map(async |it| {
            it.topic.source.end(it.index(), Isolation::Uncommitted).await.context("at the source")
        });
        let ends = concurrently(ends).await?;
        if ends == before || began.elapsed() > STILL_PATIENCE {
            return Ok(());
        }
        before = ends;
        tokio::time::sleep(STILL_PERIOD).await;
    }
}

fn confirm(
    sent: &PushBackUpdate,
    stored: Option<&StoredPushBack>,
    partition: &mut Partition,
) -> Result<()> {
    let found = stored.map(|it| (it.version, it.phase, &it.checkpoint));
    if found != Some((sent.version, sent.phase, &sent.checkpoint)) {
        bail!("another run, or a --stop, has taken over");
    }
    (partition.version, partition.saved_at) = (sent.version, Instant::now());
    Ok(())
}

fn update(partition: &Partition) -> PushBackUpdate {
    let checkpoint = &partition.checkpoint;
    PushBackUpdate {
        partition_index: partition.index(),
        version: partition.version.saturating_add(1),
        phase: partition.phase.code(),
        start_offset: checkpoint.start,
        end_offset: checkpoint.verified.map_or(checkpoint.start, |it| it.end),
        source_end_offset: checkpoint.verified.map_or(0, |it| it.source_end),
        source_epoch: checkpoint.verified.map_or(-1, |it| it.source_epoch),
        checkpoint: serde_json::to_string(checkpoint).expect("numbers always serialize"),
    }
}

fn adopt(stored: Option<&StoredPushBack>, partition: &mut Partition) -> Result<()> {
    let Some(stored) = stored else { return Ok(()) };
    let unreadable = || format!("the stored checkpoint of {} cannot be read", partition.id);
    partition.checkpoint = serde_json::from_str(&stored.checkpoint).with_context(unreadable)?;
    partition.phase = PushPhase::from_code(stored.phase).with_context(unreadable)?;
    partition.version = stored.version;
    Ok(())
}
