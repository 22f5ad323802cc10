//! Checks that the source's log still continues ours whenever fetching resumes: after a pause, a
//! restart, a lost connection or a new leader. The partition's state machine decides what follows.
//!
//! A source that was restored from a backup can reuse leader epochs and offsets for other records,
//! so the last records are compared. It may also have replaced records that compaction had read.
//!
//! Compaction removes the older record of a key because of a newer one. A copy that has not
//! reached the newer one has neither, and needs the older one if another leader of the source has
//! replaced the newer one. The first batches of that leader's epoch may be compacted away, and it
//! may not have written any: so the batches do not show it, but the leader knows where the earlier
//! epoch ended. Each new leader is queried once, before anything is fetched from it.

use std::sync::Arc;
use std::time::Duration;

use mirror::SourceError;
use protocol::ids::{Offset, TopicIdPartition};
use storage::{CompactionReach, ReadView};
use tokio::time::Instant;

use super::{MirrorFetcherMsg, MirrorFetcherState, SHORT_WAITS_FOR};
use crate::mirrors::source::common_epoch::SourceLog;
use crate::mirrors::source::{self, Failure};

/// Deadline for each query.
const DEADLINE: Duration = Duration::from_secs(10);

/// The progress of the comparison with the source's current leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HistoryCheck {
    /// It has not begun.
    Due,
    /// Waiting for the result of the query with this number.
    Running(u64),
    /// The source's log continues ours.
    Done,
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
        self.questions += 1;
        let question = self.questions;
        assigned.history = HistoryCheck::Running(question);
        let source = SourceLog {
            client: self.client.clone(),
            partition: assigned.partition.clone(),
            leader: self.id.broker,
            deadline: DEADLINE,
            samples: Arc::clone(&self.host.mirror_permits.source_samples),
        };
        let (view, myself) = (Arc::clone(view), self.myself.clone());
        while self.tasks.try_join_next().is_some() {}
        self.tasks.spawn(async move {
            let outdated = match source.contradicts(&view).await {
                Ok(false) => is_outdated(&source, &reaches, view.log_start()).await,
                Ok(true) => Err(Failure::Source(SourceError::Diverged)),
                Err(failure) => Err(failure),
            };
            let message = MirrorFetcherMsg::HistoryCompared { partition: id, question, outdated };
            if myself.cast(message).is_err() {
                tracing::trace!("the fetcher is gone");
            }
        });
        false
    }

    pub(super) fn on_history_compared(
        &mut self,
        id: TopicIdPartition,
        question: u64,
        outdated: Result<bool, Failure>,
    ) {
        let Some(assigned) = self.partitions.get_mut(&id) else {
            return;
        };
        if assigned.parked || assigned.history != HistoryCheck::Running(question) {
            return;
        }
        match outdated {
            Ok(false) => {
                assigned.history = HistoryCheck::Done;
                self.restart_partition(id);
                self.short_until = Instant::now() + SHORT_WAITS_FOR;
                self.check_contacts_soon();
                self.wake();
            }
            Ok(true) => self.end(id, mirror::FetchEvent::Outdated),
            Err(failure) => self.on_question_failed(id, failure),
        }
    }
}

/// Whether a newer epoch has replaced records that compaction had read. Not if the source has lost
/// everything: the copy must not start over then, and the next fetch detects it.
async fn is_outdated(
    log: &SourceLog,
    reaches: &[CompactionReach],
    log_start: Offset,
) -> Result<bool, Failure> {
    for reach in reaches {
        let (client, partition) = (log.client.clone(), log.partition.clone());
        let end = source::epoch_end(client, partition, log.leader, reach.epoch, DEADLINE).await?;
        // A leader that knows no epoch this new has replaced nothing.
        if end.is_some_and(|end| end.end_offset > log_start && end.end_offset < reach.end) {
            return Ok(true);
        }
    }
    Ok(false)
}
