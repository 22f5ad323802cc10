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
use mirror::FetchEvent;
use net::Dialect;
use protocol::ids::{LeaderEpoch, Offset, TopicIdPartition};
use storage::{CompactionReach, ReadView};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use super::{AssignedPartition, MirrorFetcherMsg, MirrorFetcherState, SHORT_WAITS_FOR};
use crate::mirrors::source::comparison::Comparison;
use crate::mirrors::source::partition_log::{SourcePartitionLog, has_large_batch};
use crate::mirrors::source::scan::SourceLeader;
use crate::mirrors::source::{CallError, find_newer_leader};
use crate::runtime::tasks::AbortOnDrop;

/// Timeout for each query.
const TIMEOUT: Duration = Duration::from_secs(10);

/// How many large batches of idle partitions a fetcher reads at a time. That keeps the connections
/// busy, but leaves only a short queue in front of a partition with new records.
const IDLE_COMPARISONS_MAX: usize = 16;

/// The progress of the comparison with the source's current leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HistoryCheck {
    /// The comparison has not begun.
    Due,
    /// Waiting for the result of the query with this number.
    Running(u64),
    /// The source's log continues ours.
    Done,
}

/// The result of a comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Continuation {
    /// The source's log continues ours. Its leader may have forgotten our last epoch; otherwise
    /// that field is `NONE`.
    Possible { forgotten_epoch: LeaderEpoch },
    /// Our log cannot be continued, for this reason.
    Impossible(FetchEvent),
}

/// The state shared by the comparisons of one fetcher.
#[derive(Debug)]
pub(super) struct HistoryQueries {
    /// The number of the last query about a partition's history.
    last_query: u64,
    /// Permits for comparisons of large batches that no new records wait for.
    idle_comparisons: Arc<Semaphore>,
}

impl HistoryQueries {
    pub(super) fn new() -> HistoryQueries {
        let idle_comparisons = Arc::new(Semaphore::new(IDLE_COMPARISONS_MAX));
        HistoryQueries { last_query: 0, idle_comparisons }
    }
}

impl MirrorFetcherState {
    /// Whether a partition may be fetched from its log end on. If not, the source is queried
    /// first, and the partition is positioned again afterwards.
    pub(super) fn may_continue(&mut self, id: TopicIdPartition, view: &Arc<ReadView>) -> bool {
        let mut reaches = view.compaction_above(view.log_end());
        reaches.retain(CompactionReach::is_comparable);
        let Some(assigned) = self.partitions.get_mut(&id) else {
            return false;
        };
        if reaches.is_empty() && view.log_start() == view.log_end() {
            assigned.history = HistoryCheck::Done;
        }
        if assigned.history == HistoryCheck::Done {
            return true;
        }
        self.history.last_query += 1;
        let query = self.history.last_query;
        assigned.history = HistoryCheck::Running(query);
        let source = SourcePartitionLog {
            client: self.client.clone(),
            partition: assigned.partition.clone(),
            leader: self.id.broker,
            timeout: TIMEOUT,
            samples: Arc::clone(&self.host.mirror_permits.source_samples),
        };
        let source_epoch = assigned.source_epoch;
        let view = Arc::clone(view);
        let permits = Arc::clone(&self.history.idle_comparisons);
        let task = self.tasks.spawn(async move {
            if let Some(leader) = successor(&source, source_epoch, &view).await {
                MirrorFetcherMsg::LeaderReplaced { partition: id, query, leader }
            } else {
                let _permit = wait_for_turn(&source, &view, &permits).await;
                let result = Box::pin(compare(&source, source_epoch, &view, &reaches)).await;
                MirrorFetcherMsg::HistoryCompared { partition: id, query, result }
            }
        });
        assigned.comparison = Some(AbortOnDrop::new(task));
        false
    }

    pub(super) fn on_history_compared(
        &mut self,
        id: TopicIdPartition,
        query: u64,
        result: Result<Continuation, CallError>,
    ) {
        let number = self.number;
        let Some(assigned) = self.end_comparison(id, query) else {
            return;
        };
        match result {
            Ok(Continuation::Possible { forgotten_epoch }) => {
                assigned.forgotten_epoch = forgotten_epoch;
                assigned.history = HistoryCheck::Done;
                assigned.changed_in = number;
                self.restart_partition(id);
                self.pacing.short_until = Instant::now() + SHORT_WAITS_FOR;
                self.check_contacts_soon();
                self.wake();
            }
            Ok(Continuation::Impossible(event)) => self.end(id, event),
            Err(failure) => self.on_query_failed(id, failure),
        }
    }

    pub(super) fn on_leader_replaced(
        &mut self,
        id: TopicIdPartition,
        query: u64,
        leader: SourceLeader,
    ) {
        if self.end_comparison(id, query).is_some() {
            self.follow(id, Some(leader));
        }
    }

    /// Returns the partition, unless the result of this query is obsolete.
    fn end_comparison(
        &mut self,
        id: TopicIdPartition,
        query: u64,
    ) -> Option<&mut AssignedPartition> {
        let assigned = self.partitions.get_mut(&id)?;
        if assigned.parked || assigned.history != HistoryCheck::Running(query) {
            return None;
        }
        assigned.comparison = None;
        Some(assigned)
    }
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
