//! Checks that the source's log still continues ours whenever fetching resumes: after a pause, a
//! restart, a lost connection or a new leader. The partition's state machine decides what follows.
//! `lost_request.rs` explains when a lost connection needs no check.
//!
//! A leader replaces no records within its epoch, and each fetch names that epoch. So one check
//! is enough, and nothing depends on the last fetched epoch, which a source may ignore. The source
//! may also have replaced records that compaction had read.
//!
//! Compaction removes the older record of a key because of a newer one. A copy that has not yet
//! reached the newer record has neither. If a new leader of the source then truncates the newer
//! record, the copy needs the older one. Fetched batches do not reveal such a truncation, because
//! the new leader's first batches may be compacted away, or it may have written none. But the
//! leader knows where the earlier epoch ended, so each new leader is queried once, before anything
//! is fetched from it.
//!
//! A leader whose epoch is below that of our last batch looks like a restored one. But it may only
//! have been deposed without knowing it, so other brokers are queried for the current leader
//! before the logs are compared.

use std::sync::Arc;
use std::time::Duration;

use client::divergence::{self, TwoLogs};
use mirror::fetching::{Continuation, SourceLeader};
use mirror::{FetchEvent, SourceError};
use net::Dialect;
use protocol::ids::{LeaderEpoch, Offset, TopicIdPartition};
use storage::{CompactionReach, ReadView};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::MirrorFetcherState;
use super::effects::Answer;
use crate::host::Host;
use crate::mirrors::source::comparison::Comparison;
use crate::mirrors::source::partition_log::{SourcePartitionLog, has_large_batch};
use crate::mirrors::source::{CallError, find_newer_leader};
use crate::partition::mirror::holes::{Holes, source_may_compact};

/// Timeout for each query.
const TIMEOUT: Duration = Duration::from_secs(10);

/// How many large batches of idle partitions a fetcher reads at a time. That keeps the connections
/// busy, but leaves only a short queue in front of a partition with new records.
const IDLE_COMPARISONS_MAX: usize = 16;

/// A fetcher's permits for comparisons of large batches that no new records wait for.
#[derive(Debug)]
pub(super) struct IdleComparisons(Arc<Semaphore>);

impl IdleComparisons {
    pub(super) fn new() -> IdleComparisons {
        IdleComparisons(Arc::new(Semaphore::new(IDLE_COMPARISONS_MAX)))
    }
}

/// How far beyond the end of a log the source's compaction has read, in each epoch.
pub(super) fn reaches(view: &ReadView) -> Vec<CompactionReach> {
    let mut reaches = view.compaction_above(view.log_end());
    reaches.retain(CompactionReach::is_comparable);
    reaches
}

/// The comparison of a partition's log, unless that is closed.
pub(super) fn query(
    fetcher: &MirrorFetcherState,
    id: TopicIdPartition,
) -> Option<impl Future<Output = Answer> + Send + use<>> {
    let view = fetcher.view(id)?;
    let reaches = reaches(&view);
    let source_epoch = fetcher.engine.partition(id)?.source_epoch();
    let permits = Arc::clone(&fetcher.idle_comparisons.0);
    let host = Arc::clone(&fetcher.host);
    let holes = Arc::clone(&fetcher.running.get(&id)?.shared().holes);
    let source = SourcePartitionLog {
        client: fetcher.client.clone(),
        partition: fetcher.partitions.get(&id)?.partition.clone(),
        leader: fetcher.id.broker,
        timeout: TIMEOUT,
        samples: Arc::clone(&fetcher.host.mirror_permits.source_samples),
    };

    Some(async move {
        if let Some(leader) = successor(&source, source_epoch, &view).await {
            return Answer::LeaderReplaced(leader);
        }
        let _permit = wait_for_turn(&source, &view, &permits).await;
        let result = Box::pin(compare(&source, source_epoch, &view, &reaches)).await;
        if let Ok(Continuation::Possible { forgotten_epoch }) = result
            && forgotten_epoch != LeaderEpoch::NONE
            && let Err(error) = Box::pin(suspect_keys(&host, &holes, &source, &view)).await
        {
            return Answer::QueryFailed(error);
        }
        result.map_or_else(Answer::QueryFailed, Answer::Compared)
    })
}

/// Has the keys compared after the source has forgotten an epoch. It may have lost that epoch's
/// records, and compacted away those that replaced them. No hole of the copy would show that.
async fn suspect_keys(
    host: &Arc<Host>,
    holes: &Holes,
    source: &SourcePartitionLog,
    view: &ReadView,
) -> Result<(), CallError> {
    let is_compacted = source_may_compact(host.settings().topic(&source.partition.topic));
    if !is_compacted {
        return Ok(());
    }

    let uncopied = view.log_end()..Offset(i64::MAX);
    let recorded = holes.suspect(host, source.partition.id(), Some(uncopied)).await;
    recorded
        .map_err(|error| CallError::Source(SourceError::Temporary { reason: error.to_string() }))
}

/// The leader that has replaced the one of `epoch`, if our log suggests that there is one.
async fn successor(
    source: &SourcePartitionLog,
    epoch: LeaderEpoch,
    view: &ReadView,
) -> Option<SourceLeader> {
    if epoch == LeaderEpoch::NONE || epoch >= view.last_epoch() {
        return None;
    }
    Box::pin(find_newer_leader(&source.client, &source.partition, source.leader, epoch)).await
}

/// Lets partitions with new records go first, if many large batches have to be read.
async fn wait_for_turn<'a>(
    source: &SourcePartitionLog,
    view: &Arc<ReadView>,
    permits: &'a Semaphore,
) -> Option<SemaphorePermit<'a>> {
    if !has_large_batch(view, Offset(view.log_end().0 - 1)).await {
        return None;
    }
    match permits.try_acquire() {
        Ok(permit) => Some(permit),
        Err(_) if source.end().await == Ok(view.log_end()) => permits.acquire().await.ok(),
        Err(_) => None,
    }
}

/// Whether the leader of `source_epoch` continues `log`, as far as the next fetch would not show.
async fn compare(
    source: &SourcePartitionLog,
    source_epoch: LeaderEpoch,
    log: &Arc<ReadView>,
    reaches: &[CompactionReach],
) -> Result<Continuation, CallError> {
    // Heliograph takes a query that names its epoch for a consumer's, and may send that one back
    // to an earlier truncation. It checks the last fetched epoch instead.
    let is_heliograph = source.client.dialect(source.timeout).await? == Dialect::Heliograph;
    let leader_epoch = if is_heliograph { LeaderEpoch::NONE } else { source_epoch };
    let logs = Comparison { log, source, leader_epoch };

    let offsets = log.log_start()..log.log_end();
    let mut forgotten_epoch = LeaderEpoch::NONE;
    if !offsets.is_empty() {
        let epoch = log.last_epoch();
        let common = divergence::find_by_records(&logs, offsets.clone(), epoch).await?;
        if common.end < offsets.end {
            return Ok(Continuation::Impossible(FetchEvent::Diverged));
        }
        if common.is_epoch_forgotten {
            forgotten_epoch = epoch;
        }
    }

    for reach in reaches {
        // A leader that knows no epoch this new has replaced nothing.
        let end = logs.their_epoch_end(reach.epoch).await?;
        if end.is_some_and(|end| end.end_offset > offsets.start && end.end_offset < reach.end) {
            return Ok(Continuation::Impossible(FetchEvent::Outdated));
        }
    }
    Ok(Continuation::Possible { forgotten_epoch })
}
