//! Checks that batches from another replica or cluster are the ones that were damaged here. The
//! same offsets are no proof: a source may have lost its end and used them again.

use protocol::batch::{BatchHeader, RecordBatch};

use crate::damage_scan::Damage;
use crate::disk::ReadMode;
use crate::partition_log::producer_state::replay_batch;
use crate::producers::ProducerStates;
use crate::read_view::ReadView;

/// The batches that `damage` has hit, if `copies` has them all.
pub(super) fn same_batches(
    view: &ReadView,
    damage: &Damage,
    copies: &[RecordBatch],
) -> Option<Vec<RecordBatch>> {
    let mut candidates: Vec<RecordBatch> =
        copies.iter().filter(|copy| may_belong(view, damage, copy)).cloned().collect();
    candidates.sort_by_key(|copy| copy.header.base_offset);
    // Several replicas may have supplied the same batch.
    candidates.dedup();
    if candidates.is_empty() || has_unrecorded_transaction(damage, &candidates) {
        return None;
    }
    if let Some(recognised) = recognise(damage, &candidates) {
        return Some(recognised);
    }
    // Nothing is left of some batch. Then the copies must fill the damage exactly, and come from a
    // log that goes on like this one, if this one goes on.
    let bytes: usize = candidates.iter().map(|copy| copy.bytes.len()).sum();
    let ends_log = damage.offsets.end == view.log_end()
        && candidates.last().is_some_and(|last| last.header.next_offset() == damage.offsets.end);
    let is_same =
        bytes == damage.bytes.len() && (ends_log || has_following_batch(view, damage, copies));
    is_same.then_some(candidates)
}

/// Whether the log took the damage back as a batch outside any transaction, while the copies have
/// a transaction that they do not commit. The log's index lacks it, so readers would get its
/// records even after an abort.
fn has_unrecorded_transaction(damage: &Damage, candidates: &[RecordBatch]) -> bool {
    let Ok(RecordBatch { header, .. }) = RecordBatch::parse(damage.bytes.clone()) else {
        return false;
    };
    if header.is_transactional() || header.has_producer_id() {
        return false;
    }
    let mut producers = ProducerStates::new(damage.offsets.start);
    for copy in candidates {
        if !replay_batch(&mut producers, &copy.header, copy.bytes.clone()).is_empty() {
            return true;
        }
    }
    producers.open_transactions().next().is_some()
}

fn may_belong(view: &ReadView, damage: &Damage, copy: &RecordBatch) -> bool {
    let header = &copy.header;
    let is_forgotten = header.base_offset >= view.log_end();
    damage.offsets.start <= header.base_offset
        && header.next_offset() <= damage.offsets.end
        && header.check_offsets().is_ok()
        && (is_forgotten || !view.with_epochs(|epochs| epochs.contradicts(header)))
        && copy.verify_crc().is_ok()
}

/// Recognises each damaged batch by its checksum, or by its bytes if the checksum is damaged.
/// Skips the candidates that compaction has removed from this log.
fn recognise(damage: &Damage, candidates: &[RecordBatch]) -> Option<Vec<RecordBatch>> {
    let mut rest = &damage.bytes[..];
    let mut recognised = Vec::new();
    for copy in candidates {
        let Some((damaged, after)) = rest.split_at_checked(copy.bytes.len()) else { continue };
        let damaged = RecordBatch::parse_ignoring_prefix(damaged)?;
        if damaged.header.crc == copy.header.crc || has_content_of(&damaged, copy) {
            recognised.push(copy.clone());
            rest = after;
        }
    }
    (rest.is_empty() && !recognised.is_empty()).then_some(recognised)
}

/// Whether two batches agree in all that a checksum covers.
fn has_content_of(damaged: &RecordBatch, copy: &RecordBatch) -> bool {
    let BatchHeader { base_offset, leader_epoch, .. } = copy.header;
    damaged.at(base_offset, leader_epoch) == *copy
}

fn has_following_batch(view: &ReadView, damage: &Damage, copies: &[RecordBatch]) -> bool {
    let following = damage.following.or_else(|| {
        let offset = damage.offsets.end;
        let read = view.read_batch(offset, ReadMode::MayBlock).ok()?;
        BatchHeader::parse(&read.bytes).ok()
    });
    copies.iter().any(|copy| Some(copy.header) == following)
}
