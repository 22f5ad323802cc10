//! Writes the transaction markers again that were among lost batches. Without its marker, a
//! transaction would share the outcome of its producer's next one.
//!
//! The log recorded each outcome when it appended the marker. Its transaction index has the
//! aborted transactions with the offsets of their markers, and all others that have ended were
//! committed.

use std::collections::BTreeMap;

use protocol::batch::{HEADER_BYTES, RecordBatch};
use protocol::control::{
    ControlRecord, EndTransactionMarker, TransactionEnd, end_transaction_marker,
};
use protocol::ids::{Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};

use super::{Replacement, SegmentExtent, directory_of};
use crate::aborted::AbortedTransaction;
use crate::damage_scan::{Damage, FilePart};
use crate::error::Error;
use crate::partition_log::producer_state::{replay_batch, states_at};
use crate::producers::{OpenTransaction, ProducerStates};
use crate::read_view::ReadView;

/// The size of the largest control batch that ends transactions, which is a mirror's gap.
const CONTROL_BYTES_MAX: usize = 82;
/// Where a control batch has the length of its key, followed by the key's version.
const KEY_AT: usize = HEADER_BYTES + 4;
const KEY_START: [u8; 3] = [8, 0, 0];

/// Whether the damage may have hit a marker. It has not if it is one batch of another kind. Since
/// any byte may be the damaged one, the header alone cannot show that.
pub(super) fn may_have_marker(damage: &Damage) -> bool {
    let Ok(batch) = RecordBatch::parse(damage.bytes.clone()) else { return true };
    let header = &batch.header;
    if batch.bytes.len() > CONTROL_BYTES_MAX {
        return false;
    }
    let has_control_key = batch.bytes.get(KEY_AT..).is_some_and(|key| key.starts_with(&KEY_START));
    let looks_like_data = !header.is_control()
        && !has_control_key
        && i64::from(header.record_count) == damage.offsets.end.since(damage.offsets.start)
        && header.has_producer_id() == (header.base_sequence != Sequence::NONE);
    !looks_like_data
}

/// Adds the markers that a segment loses to its replacements.
///
/// # Errors
/// [`Error::OutcomeUnknown`] if the outcomes do not fit into the lost offsets.
pub(super) fn rewrite_lost(
    view: &ReadView,
    extent: &SegmentExtent<'_>,
    replacements: &mut [Replacement],
) -> Result<(), Error> {
    if !replacements.iter().any(|part| part.is_lost && may_have_marker(&part.damage)) {
        return Ok(());
    }
    let segment = extent.segment;
    let outcomes = Outcomes::of(view, extent)?;
    let mut producers =
        states_at(view.files(), directory_of(segment), &view.segments(), segment.base)?;
    let mut replacements = replacements.iter_mut();
    let mut last_timestamp = TimestampMs::NONE;
    let mut scan = extent.scan(view)?;
    while let Some(part) = scan.next()? {
        let batches = match part {
            FilePart::Intact(_, batch) => vec![batch],
            FilePart::Damaged(_) => {
                let changed = Error::Contended { truncations: view.truncations() };
                let replacement = replacements.next().ok_or(changed)?;
                if replacement.is_lost && may_have_marker(&replacement.damage) {
                    let markers = outcomes.markers_in(&replacement.damage, &producers)?;
                    add_markers(view, replacement, &markers, &producers, last_timestamp);
                }
                replacement.batches.clone()
            }
        };
        for batch in batches {
            last_timestamp = last_timestamp.max(batch.header.max_timestamp);
            replay_batch(&mut producers, &batch.header, batch.bytes.clone());
        }
    }
    Ok(())
}

/// The markers that belong into a damage, by their offsets.
type Markers = BTreeMap<Offset, (ProducerId, TransactionEnd)>;

/// The known outcomes of a segment's transactions.
struct Outcomes {
    still_open: Vec<OpenTransaction>,
    aborted: Vec<AbortedTransaction>,
    /// The segment's intact markers, by producer and offset.
    intact: BTreeMap<(ProducerId, Offset), TransactionEnd>,
}

impl Outcomes {
    fn of(view: &ReadView, extent: &SegmentExtent<'_>) -> Result<Self, Error> {
        let mut intact = BTreeMap::new();
        // In this order, so that a transaction that is aborted meanwhile is in one of the lists.
        let still_open = view.open_transactions();
        let mut scan = extent.scan(view)?;
        while let Some(part) = scan.next()? {
            if let FilePart::Intact(_, batch) = part
                && batch.header.is_control()
                && let Ok(Some(ControlRecord::EndTransaction { end, .. })) =
                    ControlRecord::of_batch(&batch)
            {
                intact.insert((batch.header.producer_id, batch.header.base_offset), end);
            }
        }
        let aborted = view.aborted_transactions(extent.segment.base, extent.end);
        Ok(Self { still_open, aborted, intact })
    }

    /// `producers` is the state just before the damage.
    fn markers_in(&self, damage: &Damage, producers: &ProducerStates) -> Result<Markers, Error> {
        let offsets = &damage.offsets;
        let mut markers = Markers::new();
        for aborted in self.aborted.iter().filter(|aborted| offsets.contains(&aborted.last_offset))
        {
            let producer_id = aborted.producer_id;
            if markers.insert(aborted.last_offset, (producer_id, TransactionEnd::Abort)).is_some()
            {
                return Err(Error::OutcomeUnknown { offset: offsets.start, producer_id });
            }
        }
        for open in producers.open_transactions() {
            if !self.needs_commit_before(open, offsets.end) {
                continue;
            }
            let producer_id = open.producer_id;
            // The commit must precede the abort of a later transaction of its producer.
            let own_abort = markers.iter().find(|(_, marker)| marker.0 == producer_id);
            let limit = own_abort.map_or(offsets.end, |(offset, _)| *offset);
            let mut free = (offsets.start.0..limit.0).map(Offset);
            let Some(offset) = free.find(|offset| !markers.contains_key(offset)) else {
                return Err(Error::OutcomeUnknown { offset: offsets.start, producer_id });
            };
            markers.insert(offset, (producer_id, TransactionEnd::Commit));
        }
        Ok(markers)
    }

    /// Whether a transaction was committed, and the next intact marker from `offset` on does not
    /// say so. If its own marker is only in a later segment, an earlier commit does no harm.
    fn needs_commit_before(&self, transaction: &OpenTransaction, offset: Offset) -> bool {
        let OpenTransaction { producer_id, first_offset, .. } = *transaction;
        let is_open = self
            .still_open
            .iter()
            .any(|open| open.producer_id == producer_id && open.first_offset <= first_offset);
        let is_aborted = self.aborted.iter().any(|aborted| {
            aborted.producer_id == producer_id
                && (aborted.first_offset..aborted.last_offset).contains(&first_offset)
        });
        let mut later = self.intact.range((producer_id, offset)..(producer_id, Offset(i64::MAX)));
        let is_committed_later =
            later.next().is_some_and(|(_, end)| *end == TransactionEnd::Commit);
        !is_open && !is_aborted && !is_committed_later
    }
}

fn add_markers(
    view: &ReadView,
    replacement: &mut Replacement,
    markers: &Markers,
    producers: &ProducerStates,
    timestamp: TimestampMs,
) {
    replacement.batches.retain(|batch| !markers.contains_key(&batch.header.base_offset));
    for (&offset, &(producer_id, end)) in markers {
        let producer = producers.get(producer_id);
        let marker = end_transaction_marker(&EndTransactionMarker {
            end,
            producer_id,
            producer_epoch: producer.map_or(ProducerEpoch(0), |producer| producer.epoch),
            coordinator_epoch: producer.map_or(0, |producer| producer.coordinator_epoch.max(0)),
            timestamp,
        });
        let marker = RecordBatch::parse(marker).expect("a marker is one batch");
        let leader_epoch = view.epoch_at(offset).unwrap_or(replacement.damage.leader_epoch);
        replacement.batches.push(marker.at(offset, leader_epoch));
    }
    replacement.batches.sort_by_key(|batch| batch.header.base_offset);
}
