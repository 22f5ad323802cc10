//! Leaves a gap in a mirror's log when the source's log start has passed the end of the copy.
//! Normally the log would be emptied, but `mirror.deletion.delay.ms` protects its records, or the
//! source never had some of them.
//!
//! The last offset of the gap gets a control record. It aborts the transactions that are open
//! here, and reaches followers and recovery like any other batch. It takes only one offset, so
//! that a follower which had copied part of the gap from an earlier leader can append it too.

use bytes::Bytes;
use protocol::batch;
use protocol::control::mirror_gap;
use protocol::ids::{LeaderEpoch, Offset, TopicIdPartition};
use raft::ResourceKind;
use storage::ReadView;
use storage::epochs::EpochStart;

use super::MirrorFetcherState;

/// A gap that the next append to a partition has to cross.
#[derive(Debug, Clone, Copy)]
pub struct PendingGap {
    /// The end of the mirror's log, where the gap begins.
    from: Offset,
    /// The source's log start, where the next fetch begins.
    to: Offset,
    /// The source's leader epoch at its log start. No record in the gap had a newer one.
    epoch: LeaderEpoch,
}

impl PendingGap {
    /// Puts the gap's control record in front of `records`, which were fetched from the source's
    /// log start. Returns `None` if the end of the gap is not known yet: the source's first batch
    /// may begin below its log start.
    fn batches(&self, records: &Bytes, high_watermark: Offset) -> Option<Bytes> {
        let (end, epoch) = match batch::split(records.clone()).next() {
            Some(Ok(first_batch)) => {
                let end = first_batch.header.base_offset.min(self.to);
                let epoch = first_batch.header.leader_epoch.min(self.epoch);
                (end, epoch)
            }
            None if high_watermark == self.to => (self.to, self.epoch),
            Some(Err(_)) | None => return None,
        };
        if end <= self.from {
            return Some(records.clone());
        }
        let control_batch = mirror_gap(&(self.from..end), epoch);
        Some([control_batch, records.clone()].concat().into())
    }
}

/// Where the next fetch of a log begins: at its end, or above the gap that follows its end.
/// Forgets a pending gap that no longer starts at `log_end`.
pub fn fetch_offset(pending: &mut Option<PendingGap>, log_end: Offset) -> Offset {
    pending.take_if(|gap| gap.from != log_end);
    pending.map_or(log_end, |gap| gap.to)
}

/// Puts the control record of a pending gap in front of `records`, if the end of the gap is known
/// now. Returns the offset from which they then continue the log.
pub fn cross(
    fetcher: &mut MirrorFetcherState,
    id: TopicIdPartition,
    records: &mut Bytes,
    high_watermark: Offset,
) -> Option<Offset> {
    let partition = fetcher.partitions.get_mut(&id)?;
    let gap = partition.gap?;
    *records = gap.batches(records, high_watermark)?;
    partition.gap = None;
    Some(gap.from)
}

/// Whether a log must not be emptied: it will replace another, the deletion delay protects it, or
/// it has records that the source never had.
pub fn keeps_records(fetcher: &MirrorFetcherState, id: TopicIdPartition, log: &ReadView) -> bool {
    let image = fetcher.host.image();
    let settings = image.configs.settings(ResourceKind::Mirror, &fetcher.shared.name);
    let is_replacement = image.policy(id.topic_id).replaces.is_some();
    let has_older_records = fetcher.running.get(&id).is_some_and(|partition| {
        partition.shared().older_records.deletable_end(&fetcher.host, id, log).is_some()
    });

    (is_replacement || config::deletion_delay_ms(settings) > 0 || has_older_records)
        && log.log_start() < log.log_end()
}

/// Continues fetching at the source's log start, which is above the end of `log`.
pub fn skip_to(
    fetcher: &mut MirrorFetcherState,
    id: TopicIdPartition,
    source: EpochStart,
    log: &ReadView,
) {
    let Some(assigned) = fetcher.partitions.get_mut(&id) else {
        return;
    };
    let from = log.log_end();
    let to = source.start;
    tracing::warn!(
        topic = %assigned.partition.topic, partition = %id.partition,
        mirror = %fetcher.shared.name, %from, %to,
        "the source's log start has passed the copy, which continues there after a gap"
    );
    assigned.gap = Some(PendingGap { from, to, epoch: source.epoch.max(log.last_epoch()) });
    // A fetch session reports an empty log only once, so a new session is needed.
    fetcher.needs_new_session = true;
    fetcher.restart_partition(id);
    fetcher.wake();
}
