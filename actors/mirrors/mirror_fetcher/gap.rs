//! Leaves a gap in a mirror's log when the source's log start has passed the end of the copy.
//! Normally the log would be emptied, but `mirror.deletion.delay.ms` protects its records, or the
//! source never had some of them.
//!
//! The last offset of the gap gets a control record. It aborts the transactions that are open
//! here, and reaches followers and recovery like any other batch. It takes only one offset, so
//! that a follower which had copied part of the gap from an earlier leader can append it too.

use bytes::Bytes;
use mirror::fetching::Gap;
use protocol::batch;
use protocol::control::mirror_gap;
use protocol::ids::{Offset, TopicIdPartition};
use raft::ResourceKind;
use storage::ReadView;

use super::MirrorFetcherState;

/// Puts the gap's control record in front of `records`, which were fetched from the source's log
/// start. Returns `None` if the end of the gap is not known yet: the source's first batch may
/// begin below its log start.
fn batches(gap: Gap, records: &Bytes, high_watermark: Offset) -> Option<Bytes> {
    let (end, epoch) = match batch::split(records.clone()).next() {
        Some(Ok(first_batch)) => {
            let end = first_batch.header.base_offset.min(gap.to);
            let epoch = first_batch.header.leader_epoch.min(gap.epoch);
            (end, epoch)
        }
        None if high_watermark == gap.to => (gap.to, gap.epoch),
        Some(Err(_)) | None => return None,
    };
    if end <= gap.from {
        return Some(records.clone());
    }
    let control_batch = mirror_gap(&(gap.from..end), epoch);
    Some([control_batch, records.clone()].concat().into())
}

/// Puts the control record of a pending gap in front of `records`, if the end of the gap is known
/// now. Returns the offset from which they then continue the log.
pub fn cross(
    fetcher: &MirrorFetcherState,
    id: TopicIdPartition,
    records: &mut Bytes,
    high_watermark: Offset,
) -> Option<Offset> {
    let gap = fetcher.engine.partition(id)?.gap()?;
    let topic = &fetcher.partitions.get(&id)?.partition.topic;
    *records = batches(gap, records, high_watermark)?;
    tracing::warn!(
        %topic, partition = %id.partition, mirror = %fetcher.shared.name, from = %gap.from,
        to = %gap.to,
        "the source's log start has passed the copy, which continues there after a gap"
    );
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
