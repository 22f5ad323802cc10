//! Copies a follower's compacted log again after its mirror has truncated or replaced the leader's
//! (`partition/mirror/recopy.rs`). The old log stays until its successor is whole, because this
//! replica may have to lead meanwhile.
//!
//! This runs before the follower's first fetch in a leader epoch, for as long as the controller
//! marks it for a mirror's truncation. It also runs while the leader is marked, which may then
//! have the old log. Epochs could not show the need: a replaced log has no end at the truncation,
//! and its source may have used the same epochs for other records.

use std::sync::Arc;
use std::time::Duration;

use protocol::batch;
use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, NodeId, Offset};
use protocol::messages::fetch_response::PartitionData;
use raft::{MetadataImage, MirrorDesired, MirrorRole, PartitionImage, TruncationCause};
use storage::{ReadView, Successor, WholeSuccessor};

use super::leader_log;
use super::replica_fetcher::compaction_reach;
use crate::error::Error;
use crate::host::Host;
use crate::partition::{Alignment, PartitionHandle};
use crate::runtime::retries::Retries;
use crate::runtime::runtimes::run_blocking;

const NO_LOG: Error = Error::NoReply { what: "the log" };

/// The pauses after a copy has failed. Each new one reads the leader's log from its start.
const RETRIES: Retries = Retries::doubling_ms(100, 30_000);

/// The pause while the leader's throttle holds records back.
const THROTTLE_PAUSE: Duration = Duration::from_millis(200);

/// A follower, and the leader whose log it is about to fetch.
pub(super) struct FollowerCopy<'a> {
    pub(super) host: &'a Host,
    pub(super) partition: &'a PartitionHandle,
    pub(super) leader: (NodeId, LeaderEpoch),
}

impl FollowerCopy<'_> {
    /// Returns once the follower may fetch.
    ///
    /// # Errors
    /// The leader does not serve its log yet, or no longer leads.
    pub(super) async fn run_if_due(&self) -> Result<(), Error> {
        if self.marked(&self.host.image()).is_none() {
            return Ok(());
        }

        tokio::select! {
            biased;
            () = self.host.until_image(|image| !self.follows(image)) => {
                Err(Error::NoReply { what: "the leader" })
            }
            result = Box::pin(self.align()) => result,
        }
    }

    fn follows(&self, image: &MetadataImage) -> bool {
        let shared = self.partition.shared();
        image.logs().partition(shared.id()).is_some_and(|partition| {
            partition.leader_epoch == self.leader.1 && partition.is_replica(self.host.node_id())
        })
    }

    /// The partition, if this replica or its leader may have missed a compacted log's truncation.
    /// A replacement has nothing to lose, and one from before a rebuild sets its records aside.
    fn marked<'a>(&self, image: &'a MetadataImage) -> Option<&'a PartitionImage> {
        let me = self.host.node_id();
        let shared = self.partition.shared();
        let partition = image.logs().partition(shared.id())?;
        let has_compaction = || {
            shared.view().is_some_and(|view| !view.compaction_above(Offset::ZERO).is_empty())
                || shared.log_config(self.host, image).compaction.is_some()
        };

        let is_marked = (may_have_missed(partition, me)
            || may_have_missed(partition, self.leader.0))
            && image.has_mirror_ownership_formats()
            && image.policy(shared.topic_id).replaces.is_none()
            && !partition.eligibility.from_before_rebuild.contains(&me)
            && has_compaction();
        is_marked.then_some(partition)
    }

    async fn align(&self) -> Result<(), Error> {
        let shared = self.partition.shared();
        // The fetcher may ask again before it has its answer.
        let mut aligned = shared.alignment.lock().await;
        let (leader, leader_epoch) = self.leader;
        if aligned.is_some_and(|known| known.leader_epoch == leader_epoch) {
            return Ok(());
        }

        let image = self.host.image();
        let Some(partition) = self.marked(&image) else { return Ok(()) };
        let last = partition.history.truncations.iter().rfind(|entry| entry.follows_source());
        let truncation = last.map_or(0, |last| last.number);
        let is_followed =
            aligned.is_some_and(|known| (known.leader, known.truncation) == (leader, truncation));
        let truncated_at = if may_have_missed(partition, leader) {
            // Also an outdated log, of which the controller knows no truncation.
            Some(Offset::ZERO)
        } else {
            last.map(|last| last.offset)
        };
        let truncated_at = truncated_at.filter(|_| !is_followed);
        drop(image);

        let mut retries = RETRIES;
        loop {
            let view = shared.view().ok_or(NO_LOG)?;
            let first = self.fetch_first().await?;
            if !needs_copy(&view, truncated_at, &first) {
                break;
            }

            let start = Offset(first.log_start_offset);
            // These records must not wait in memory for a permit.
            drop(first);
            let (successor, to) = match Box::pin(self.copy(&view, start)).await {
                Ok((successor, committed)) => (Some(successor), committed),
                Err(error) if error.is_disk_full() && self.is_old_log_useless() => (None, start),
                Err(error) => {
                    tracing::warn!(
                        log = %view.id(), %error,
                        "the replica keeps its compacted log until it has copied its leader's"
                    );
                    retries.wait().await;
                    continue;
                }
            };

            self.partition.replace_log(leader_epoch, successor, to).await?;
            tracing::info!(log = %view.id(), "replaced the compacted log, to follow its leader");
            break;
        }

        *aligned = Some(Alignment { leader, leader_epoch, truncation });
        Ok(())
    }

    /// Whether no election can choose this replica, or a stop may be waiting for it to catch up.
    fn is_old_log_useless(&self) -> bool {
        let me = self.host.node_id();
        let image = self.host.image();
        let id = self.partition.shared().id();
        let is_copying = matches!(
            image.mirror_of(id.topic_id, id.partition),
            Some(MirrorRole::Mirroring { desired, .. }) if desired != MirrorDesired::Stopped
        );

        image.logs().partition(id).is_some_and(|partition| {
            !(partition.is_in_sync(me) || (is_copying && partition.eligibility.elr.contains(&me)))
        })
    }

    /// Returns the successor, and the leader's high watermark.
    async fn copy(
        &self,
        view: &Arc<ReadView>,
        start: Offset,
    ) -> Result<(WholeSuccessor, Offset), Error> {
        // Only a few logs at a time need memory and a second copy's space.
        let _permit = self.host.mirror_permits.leader_key_comparisons.acquire().await;
        let log_dir = self.host.log_dir()?;
        let config = self.partition.shared().log_config(self.host, &self.host.image());
        let old = Arc::clone(view);
        let begun = run_blocking(move || log_dir.begin_successor(&old, config, start)).await;
        let mut successor = begun.map_err(|_| NO_LOG)??;

        let mut data = checked(self.fetch(start).await?)?;
        // The old log may have records that were committed after the leader's high watermark.
        let mut needed = view.log_end();
        let committed = loop {
            let committed = Offset(data.high_watermark);
            needed = needed.max(committed).max(compacted_end(&data));
            let from = successor.log_end();
            successor = self.append(successor, data).await?;

            let next = successor.log_end();
            if next >= needed || (next == from && self.is_leaders_end(next).await?) {
                break committed;
            }
            data = checked(self.fetch(next).await?)?;
        };

        let whole = run_blocking(move || successor.finish()).await.map_err(|_| NO_LOG)??;
        Ok((whole, committed))
    }

    async fn append(
        &self,
        mut successor: Successor,
        data: PartitionData,
    ) -> Result<Successor, Error> {
        let batches = data.records.unwrap_or_default();
        if batch::whole_headers(&batches).next().is_none() {
            return Ok(successor);
        }

        let compacted = data.compaction_reaches.iter().map(compaction_reach).collect();
        let now = self.host.clock.wall_time();
        let appended =
            run_blocking(move || successor.append(batches, compacted, now).map(|()| successor));
        Ok(appended.await.map_err(|_| NO_LOG)??)
    }

    /// Whether a fetch at this offset was empty because the log ends there. If not, this pauses.
    async fn is_leaders_end(&self, offset: Offset) -> Result<bool, Error> {
        let above = self.fetch(offset.next()).await?;
        if above.error_code == ErrorCode::OffsetOutOfRange.code() {
            return Ok(Offset(above.log_start_offset) <= offset);
        }

        tokio::time::sleep(THROTTLE_PAUSE).await;
        Ok(false)
    }

    /// The response at the leader's log start.
    async fn fetch_first(&self) -> Result<PartitionData, Error> {
        let data = self.fetch(Offset::ZERO).await?;
        if data.error_code == ErrorCode::OffsetOutOfRange.code() {
            return checked(self.fetch(Offset(data.log_start_offset)).await?);
        }
        checked(data)
    }

    async fn fetch(&self, offset: Offset) -> Result<PartitionData, Error> {
        let leads = |image: &MetadataImage| self.follows(image);
        let shared = self.partition.shared();
        Box::pin(leader_log::fetch(self.host, shared, self.leader, offset, leads)).await
    }
}

fn may_have_missed(partition: &PartitionImage, replica: NodeId) -> bool {
    partition.truncation_cause(replica) == Some(TruncationCause::Mirror)
}

fn checked(data: PartitionData) -> Result<PartitionData, Error> {
    match data.error_code {
        0 => Ok(data),
        code => Err(Error::from_code(ErrorCode::from_code(code))),
    }
}

/// The offset up to which a copy needs the leader's log to have a record of each key.
fn compacted_end(data: &PartitionData) -> Offset {
    let own = data.compaction_reaches.iter().filter(|reach| !reach.at_source);
    own.map(|reach| Offset(reach.end_offset)).max().unwrap_or(Offset::ZERO)
}

/// Whether compaction has relied on records that this log lacks or is about to lose, or the leader
/// has replaced its log: a mere truncation would have left it nothing compacted above that point.
fn needs_copy(view: &ReadView, truncated_at: Option<Offset>, leaders: &PartitionData) -> bool {
    !view.compaction_above(view.log_end()).is_empty()
        || truncated_at.is_some_and(|to| view.starts_over_at(to) || compacted_end(leaders) > to)
}
