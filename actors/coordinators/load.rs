//! Loads a shard: reads its partition's log from start to end and rebuilds the state machine. It
//! runs beside the actor and serves no request.
//!
//! A new leader's log may end with records that its predecessor never acknowledged, so the load
//! first waits until the high watermark has passed them. The log cannot grow meanwhile, because
//! only the shard writes to it.
//!
//! Below `min.insync.replicas` the high watermark stands still, perhaps below acknowledged
//! records. The whole log is then loaded without waiting, so that offsets can still be fetched.
//! Not so for transactions: markers must never follow from an outcome that may yet be lost.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use protocol::batch::{BatchHeader, RecordBatch};
use protocol::control::ControlRecord;
use protocol::ids::{Offset, TopicIdPartition};
use storage::{ReadUpTo, ReadView, Serving, ServingRole};
use tokio::time::Instant;

use super::load_source::LoadSource;
use super::shard_machine::ShardMachine;
use crate::host::Host;
use crate::partition::PartitionShared;
use crate::partition::min_isr::is_under_min_isr;
use crate::partition::reads::read_cached_first;
use crate::runtime::retries::Retries;
use crate::runtime::runtimes::run_blocking;

/// Bytes of the log to read and replay at a time.
const CHUNK_BYTES: usize = 1024 * 1024;

/// Pauses before the partition is checked again. Changes of the partition wake the load earlier;
/// the pauses are for what sends no notification, such as its actor's first start.
const RETRIES: Retries = Retries::doubling_ms(5, 200);

/// How long to wait for a notification before the high watermark is checked anyway.
const RECHECK_EVERY: Duration = Duration::from_millis(200);

/// How long to retry before the first warning, and between later ones.
const WARN_EVERY: Duration = Duration::from_secs(10);

/// How long another replica may take to be in sync and lead a log with a damaged batch. Then the
/// batch is skipped: without its coordinator, a mirror cannot even be stopped.
const DAMAGE_TIMEOUT: Duration = Duration::from_secs(60);

/// Rebuilds the state machine from the log. Retries forever: the owner aborts it when the
/// leadership ends.
pub async fn load<M: ShardMachine>(source: &LoadSource) -> Box<M> {
    let mut retries = RETRIES;
    let began = Instant::now();
    let mut quiet_since = began;
    let mut skips_damage = false;
    loop {
        let error = match try_load(source, skips_damage).await {
            Ok(machine) => return machine,
            Err(error) => error,
        };
        if let LoadError::Log(storage::Error::CorruptBatch { .. }) = &error {
            skips_damage = !may_be_taken_over(source) || began.elapsed() > DAMAGE_TIMEOUT;
        }
        if quiet_since.elapsed() < WARN_EVERY {
            tracing::debug!(
                kind = ?M::KIND, partition = %source.partition, %error,
                "the coordinator could not be loaded yet: retrying"
            );
        } else {
            quiet_since = Instant::now();
            tracing::warn!(
                kind = ?M::KIND, partition = %source.partition, %error,
                "the coordinator still cannot be loaded: retrying"
            );
        }
        retries.wait().await;
    }
}

/// Whether another replica is worth waiting for. It takes over once it is in sync, since the
/// failed read has made the partition report the damage.
fn may_be_taken_over(source: &LoadSource) -> bool {
    source.host.image().topics.partition(source.partition).is_some_and(|partition| {
        let mut others =
            partition.replicas.iter().filter(|replica| **replica != source.host.node_id());
        others.any(|other| partition.can_take_over_later(*other))
    })
}

/// Why a load has to start over.
#[derive(Debug, thiserror::Error)]
enum LoadError {
    #[error(transparent)]
    Log(#[from] storage::Error),
    /// The partition's role, epoch or incarnation changed while its log was read.
    #[error("the partition changed while it was read")]
    Changed,
    /// There is no readable batch at an offset below the log end.
    #[error(
        "offset {offset} cannot be read: the high watermark is {high_watermark}, the log ends at \
         {end}"
    )]
    NotReadable { offset: Offset, high_watermark: Offset, end: Offset },
}

async fn try_load<M: ShardMachine>(
    source: &LoadSource,
    skips_damage: bool,
) -> Result<Box<M>, LoadError> {
    // Batch by batch, so that only damaged ones are skipped.
    let bytes = if skips_damage { 1 } else { CHUNK_BYTES };
    source.in_flight.drained().await;
    let (shared, view) = wait_until_leader(source).await;
    let incarnation = view.incarnation();
    let serving = view.serving();
    let end = view.log_end();
    wait_until_committed::<M>(&source.host, &shared, &view, end, serving).await;
    let started = Instant::now();
    let mut machine = Box::new(M::start(&source.host));
    let mut offset = view.log_start();
    let mut records = 0;
    while offset < end {
        let read = move |view: &ReadView, mode| view.read_chunk(offset, bytes, mode);
        let read = match read_cached_first(&view, read).await {
            Err(error @ storage::Error::CorruptBatch { .. }) if skips_damage => {
                offset = after_damaged(&view, offset, error).await?;
                continue;
            }
            read => read?,
        };
        records += replay(machine.as_mut(), read.bytes, source.partition);
        if read.next_offset <= offset {
            if view.incarnation() != incarnation || view.serving() != serving {
                return Err(LoadError::Changed);
            }
            let high_watermark = view.high_watermark();
            let end = view.log_end();
            return Err(LoadError::NotReadable { offset, high_watermark, end });
        }
        offset = read.next_offset;
        tokio::task::yield_now().await;
    }
    if view.incarnation() != incarnation || view.serving() != serving {
        return Err(LoadError::Changed);
    }
    tracing::debug!(
        kind = ?M::KIND, partition = %source.partition, epoch = %source.leader_epoch, records,
        took = ?started.elapsed(), "the coordinator is loaded"
    );
    Ok(machine)
}

/// Waits until the partition's actor leads in the source's epoch.
async fn wait_until_leader(source: &LoadSource) -> (Arc<PartitionShared>, Arc<ReadView>) {
    let wanted = Serving { role: ServingRole::Leader, leader_epoch: source.leader_epoch };
    let mut retries = RETRIES;
    loop {
        if let Some(handle) = source.partitions.get(&source.partition)
            && let Some(view) = handle.shared().view()
            && view.serving() == wanted
        {
            return (Arc::clone(handle.shared()), view);
        }
        retries.wait().await;
    }
}

/// Waits until the high watermark has reached `end`, or the partition's role or epoch changes.
/// Some machines load as soon as it cannot advance.
async fn wait_until_committed<M: ShardMachine>(
    host: &Host,
    shared: &Arc<PartitionShared>,
    view: &ReadView,
    end: Offset,
    serving: Serving,
) {
    let moves = Arc::default();
    let last = Offset(end.0 - 1);
    let subscription = shared.waiters.subscribe(ReadUpTo::HighWatermark, &moves, 0);
    loop {
        subscription.wait_from(last);
        if view.high_watermark() >= end
            || view.serving() != serving
            || (M::LOADS_UNDER_MIN_ISR && is_under_min_isr(host, &host.image(), shared.id()))
        {
            return;
        }
        // Woken or not, the conditions above decide.
        drop(tokio::time::timeout(RECHECK_EVERY, moves.readable()).await);
    }
}

/// The offset after a damaged batch, whose header is still good.
async fn after_damaged(
    view: &Arc<ReadView>,
    offset: Offset,
    damage: storage::Error,
) -> Result<Offset, storage::Error> {
    let read = {
        let view = Arc::clone(view);
        move || view.headers(offset)
    };
    let headers = run_blocking(read).await.unwrap_or(Err(storage::Error::WouldBlock))?;
    let next = headers.first().map(BatchHeader::next_offset).filter(|next| *next > offset);
    let Some(next) = next else { return Err(damage) };
    tracing::error!(
        log = %view.id(), %offset, %next, error = %damage,
        "a damaged batch of an internal topic is skipped, and what it stored is lost: no other \
         replica could lead"
    );
    Ok(next)
}

/// Replays the records of whole batches and returns how many the state machine took. Unreadable
/// records are skipped.
fn replay<M: ShardMachine>(machine: &mut M, bytes: Bytes, partition: TopicIdPartition) -> u64 {
    let mut taken = 0;
    for batch in protocol::batch::split(bytes) {
        let batch = match batch {
            Ok(batch) if batch.header.is_control() => {
                replay_control(machine, &batch, partition);
                continue;
            }
            Ok(batch) => batch,
            Err(error) => {
                tracing::error!(%partition, %error, "a batch of an internal topic is unreadable");
                break;
            }
        };
        let base_offset = batch.header.base_offset;
        let producer = batch.header.is_transactional().then_some(batch.header.producer_id);
        let records = match batch.records() {
            Ok(records) => records,
            Err(error) => {
                tracing::error!(%partition, %base_offset, %error, "a batch is unreadable");
                continue;
            }
        };
        for record in records {
            let replayed = match record {
                Ok(record) => match &record.key {
                    Some(key) => match producer {
                        None => machine.replay(key, record.value.as_ref()),
                        Some(id) => machine.replay_in_transaction(id, key, record.value.as_ref()),
                    }
                    .map_err(|error| error.to_string()),
                    None => Err("a record without a key".to_owned()),
                },
                Err(error) => Err(error.to_string()),
            };
            match replayed {
                Ok(()) => taken += 1,
                Err(error) => {
                    tracing::warn!(%partition, %base_offset, error, "a record was skipped");
                }
            }
        }
    }
    taken
}

fn replay_control<M: ShardMachine>(
    machine: &mut M,
    batch: &RecordBatch,
    partition: TopicIdPartition,
) {
    match ControlRecord::of_batch(batch) {
        Ok(Some(ControlRecord::EndTransaction { end, .. })) => {
            machine.replay_marker(batch.header.producer_id, end);
        }
        Ok(
            Some(
                ControlRecord::MirrorPidReset { .. }
                | ControlRecord::MirrorGap { .. }
                | ControlRecord::Other { .. },
            )
            | None,
        ) => {}
        Err(error) => tracing::error!(%partition, %error, "a marker is unreadable"),
    }
}
