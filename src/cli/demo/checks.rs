//! Decides whether the demo's claims are true. Each check gets what the clients have read, and
//! returns the sentence to print, or the reason why that would be false.

use std::collections::BTreeSet;
use std::ops::Range;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use protocol::batch::RecordBatch;
use protocol::control::{ControlRecord, TransactionEnd};
use protocol::ids::ProducerId;
use serde::Deserialize;
use wording::text::thousands;

use crate::workload::{self, WorkloadEntry};

/// The value of the only record in the open transaction.
pub const TRANSACTION_VALUE: &[u8] = b"unfinished";
/// Where the failback saves the records that it deletes.
pub const EXPORT_FILE: &str = "uncopied.jsonl";

/// What a member of the consumer group has read on one cluster.
#[derive(Debug)]
pub struct Reading {
    /// Where its first fetch with records began.
    pub first_offset: Option<i64>,
    pub orders: BTreeSet<u64>,
}

/// The offset and number of each order. The transaction's record and control records are no
/// orders.
pub fn orders_in(log: &[RecordBatch]) -> Vec<WorkloadEntry> {
    log.iter()
        .filter(|batch| !batch.header.is_transactional() && !batch.header.is_control())
        .flat_map(|batch| workload::entries(0, 0, batch))
        .collect()
}

/// Checks that A has `total` orders, and that B has exactly the first `copied` of
/// them, in the same bytes. B's log is that of the moment after the stop.
pub fn copy_is_equal(
    log_of_a: &[RecordBatch],
    log_of_b: &[RecordBatch],
    copied: u64,
    total: u64,
) -> Result<String> {
    has_exactly("A", log_of_a, 0..total)?;
    // A has no control batches, so those of B are the ones that the stop has appended.
    let copy: Vec<RecordBatch> =
        log_of_b.iter().filter(|batch| !batch.header.is_control()).cloned().collect();
    has_exactly("B", &copy, 0..copied)?;
    have_same_bytes(log_of_a, &copy)?;
    Ok(format!(
        "B has {} of A's {} orders, byte for byte. The last {} were not copied.",
        thousands(copied),
        thousands(total),
        total - copied
    ))
}

/// Checks that the log has an ABORT marker for the transaction, and that a consumer with
/// `read_committed` gets every order, but not the transaction's record.
pub fn transaction_is_aborted(
    producer: ProducerId,
    log: &[RecordBatch],
    committed_log: &[RecordBatch],
) -> Result<String> {
    let mut batches = log.iter().filter(|batch| batch.header.producer_id == producer);
    ensure!(batches.next().is_some_and(is_transactional_data), "B lacks the transaction's record");
    ensure!(batches.next().is_some_and(is_abort_marker), "the transaction has no ABORT marker");
    ensure!(
        !committed_log.iter().any(is_transactional_data),
        "a consumer with read_committed gets the aborted record"
    );
    ensure!(
        orders_in(committed_log) == orders_in(log),
        "a consumer with read_committed does not get every order"
    );
    Ok("The open transaction is aborted, so read_committed consumers get past it.".to_owned())
}

/// Checks that B's newest batch has a higher leader epoch than B had before the stop, and than
/// any batch of A.
pub fn epoch_has_risen(
    before_stop: i32,
    log_of_a: &[RecordBatch],
    log_of_b: &[RecordBatch],
) -> Result<String> {
    let epoch_of_a = newest_epoch(log_of_a)?;
    let epoch = newest_epoch(log_of_b)?;
    ensure!(epoch > before_stop, "B's leader epoch has gone from {before_stop} to {epoch}");
    ensure!(epoch > epoch_of_a, "B's leader epoch is {epoch}, but A's was {epoch_of_a}");
    Ok(format!("B accepts writes, and its leader epoch has risen from {before_stop} to {epoch}."))
}

/// Checks that the group began on B at the offset that it had committed on A, and that it has read
/// every order in B's log on one of the clusters.
pub fn group_continues(
    committed: i64,
    on_a: &Reading,
    on_b: &Reading,
    log_of_b: &[RecordBatch],
) -> Result<String> {
    let first_offset = on_b.first_offset.context("the group has read nothing on B")?;
    ensure!(
        first_offset == committed,
        "the group has committed offset {committed} on A, but began at {first_offset} on B"
    );
    for (offset, order) in orders_in(log_of_b) {
        let is_read = on_a.orders.contains(&order) || on_b.orders.contains(&order);
        ensure!(is_read, "the group has skipped offset {offset}");
    }
    Ok(format!("The group continues on B at its offset {}, without a gap.", thousands(committed)))
}

/// Checks that both logs are the same, and have exactly the `copied` and the `new` orders.
pub fn failback_is_equal(
    log_of_a: &[RecordBatch],
    log_of_b: &[RecordBatch],
    copied: Range<u64>,
    new: Range<u64>,
) -> Result<String> {
    let new_count = new.end - new.start;
    has_exactly("A", log_of_a, copied.chain(new))?;
    ensure!(
        log_of_a.len() == log_of_b.len(),
        "A has {} batches, but B has {}",
        log_of_a.len(),
        log_of_b.len()
    );
    have_same_bytes(log_of_a, log_of_b)?;
    Ok(format!("A now equals B byte for byte, with the {new_count} orders that B has accepted."))
}

/// A line of the file that `--export` writes.
#[derive(Deserialize)]
struct SavedRecord {
    /// In base64.
    value: String,
}

/// Checks that the `uncopied` orders are in the `export`, and no longer in A's log.
pub fn uncopied_orders_are_saved(
    uncopied: Range<u64>,
    log_of_a: &[RecordBatch],
    export: &str,
) -> Result<String> {
    for (offset, order) in orders_in(log_of_a) {
        ensure!(!uncopied.contains(&order), "A still has an uncopied order at offset {offset}");
    }
    let mut saved = Vec::new();
    for line in export.lines() {
        let record: SavedRecord = serde_json::from_str(line)?;
        saved.push(STANDARD.decode(record.value)?);
    }
    // The export also has the record that B has aborted, because A might have committed it.
    saved.retain(|value| value != TRANSACTION_VALUE);
    let expected: Vec<Vec<u8>> = uncopied.map(|order| workload::value(0, order, 0)).collect();
    let count = expected.len();
    ensure!(
        saved == expected,
        "the {} records in {EXPORT_FILE} are not the {count} uncopied orders",
        saved.len()
    );
    Ok(format!("A has deleted its {count} uncopied orders, after saving them in {EXPORT_FILE}."))
}

fn has_exactly(
    cluster: &str,
    log: &[RecordBatch],
    expected: impl Iterator<Item = u64>,
) -> Result<()> {
    let found: Vec<u64> = orders_in(log).into_iter().map(|(_, order)| order).collect();
    let expected: Vec<u64> = expected.collect();
    ensure!(
        found == expected,
        "the {} orders on {cluster} are not the expected {}",
        found.len(),
        expected.len()
    );
    Ok(())
}

/// Compares the logs up to the end of the shorter one. The bytes of a batch include its offset,
/// its leader epoch and its checksum.
fn have_same_bytes(log_of_a: &[RecordBatch], log_of_b: &[RecordBatch]) -> Result<()> {
    for (on_a, on_b) in log_of_a.iter().zip(log_of_b) {
        ensure!(on_a.bytes == on_b.bytes, "A and B differ at offset {}", on_a.header.base_offset);
    }
    Ok(())
}

fn newest_epoch(log: &[RecordBatch]) -> Result<i32> {
    Ok(log.last().context("a log is empty")?.header.leader_epoch.0)
}

fn is_transactional_data(batch: &RecordBatch) -> bool {
    batch.header.is_transactional() && !batch.header.is_control()
}

fn is_abort_marker(batch: &RecordBatch) -> bool {
    batch.header.is_control()
        && matches!(
            ControlRecord::of_batch(batch),
            Ok(Some(ControlRecord::EndTransaction { end: TransactionEnd::Abort, .. }))
        )
}

#[cfg(test)]
mod tests {
    use protocol::batch::BatchBuilder;
    use protocol::control::{EndTransactionMarker, end_transaction_marker};
    use protocol::ids::{LeaderEpoch, Offset, ProducerEpoch, Sequence, TimestampMs};

    use super::*;

    const PRODUCER: ProducerId = ProducerId(7);

    fn order(offset: i64, epoch: i32, number: u64) -> RecordBatch {
        BatchBuilder::new()
            .base_offset(Offset(offset))
            .leader_epoch(LeaderEpoch(epoch))
            .record(TimestampMs(1), None, Some(&workload::value(0, number, 0)))
            .build_batch()
    }

    fn marker(end: TransactionEnd) -> RecordBatch {
        let bytes = end_transaction_marker(&EndTransactionMarker {
            end,
            producer_id: PRODUCER,
            producer_epoch: ProducerEpoch(0),
            coordinator_epoch: 0,
            timestamp: TimestampMs(1),
        });
        RecordBatch::parse(bytes).unwrap()
    }

    fn reading(first_offset: i64, orders: &[u64]) -> Reading {
        Reading { first_offset: Some(first_offset), orders: orders.iter().copied().collect() }
    }

    #[test]
    fn copy_with_another_epoch_or_offset_or_a_missing_order_is_not_equal() {
        let source = [order(0, 0, 0), order(1, 0, 1), order(2, 0, 2)];
        let stopped = [order(0, 0, 0), order(1, 0, 1), marker(TransactionEnd::Abort)];
        assert_eq!(
            copy_is_equal(&source, &stopped, 2, 3).unwrap(),
            "B has 2 of A's 3 orders, byte for byte. The last 1 were not copied."
        );
        for copy in [
            vec![order(0, 0, 0), order(1, 9, 1)],
            vec![order(0, 0, 0), order(2, 0, 1)],
            vec![order(0, 0, 0)],
            source.to_vec(),
        ] {
            assert!(copy_is_equal(&source, &copy, 2, 3).is_err(), "{copy:?}");
        }
    }

    #[test]
    fn transaction_that_is_open_or_committed_or_visible_is_not_aborted() {
        let record = BatchBuilder::new()
            .producer(PRODUCER, ProducerEpoch(0), Sequence(0))
            .transactional()
            .record(TimestampMs(1), None, Some(TRANSACTION_VALUE))
            .build_batch();
        let visible = [order(1, 0, 0)];
        let open = [record.clone(), order(1, 0, 0)];
        let aborted = [record.clone(), order(1, 0, 0), marker(TransactionEnd::Abort)];
        let committed = [record, order(1, 0, 0), marker(TransactionEnd::Commit)];
        assert!(transaction_is_aborted(PRODUCER, &aborted, &visible).is_ok());
        assert!(transaction_is_aborted(PRODUCER, &open, &visible).is_err());
        assert!(transaction_is_aborted(PRODUCER, &committed, &visible).is_err());
        assert!(transaction_is_aborted(PRODUCER, &aborted, &open).is_err());
        assert!(transaction_is_aborted(PRODUCER, &aborted, &[]).is_err());
    }

    #[test]
    fn epoch_must_be_above_the_earlier_one_and_above_the_sources() {
        let destination = [order(0, 11, 0)];
        assert!(epoch_has_risen(10, &[order(0, 0, 0)], &destination).is_ok());
        assert!(epoch_has_risen(11, &[order(0, 0, 0)], &destination).is_err());
        assert!(epoch_has_risen(10, &[order(0, 11, 0)], &destination).is_err());
    }

    #[test]
    fn group_that_starts_again_or_skips_an_order_does_not_continue() {
        let log = [order(0, 0, 0), order(1, 0, 1), order(2, 0, 2)];
        let on_a = reading(0, &[0]);
        assert!(group_continues(1, &on_a, &reading(1, &[1, 2]), &log).is_ok());
        assert!(group_continues(1, &on_a, &reading(0, &[0, 1, 2]), &log).is_err());
        assert!(group_continues(1, &on_a, &reading(1, &[2]), &log).is_err());
    }

    #[test]
    fn failback_that_lacks_a_batch_or_keeps_an_uncopied_order_is_not_equal() {
        let log_of_b = [order(0, 0, 0), order(1, 9, 5), marker(TransactionEnd::Abort)];
        assert!(failback_is_equal(&log_of_b, &log_of_b, 0..1, 5..6).is_ok());
        assert!(failback_is_equal(&log_of_b[..2], &log_of_b, 0..1, 5..6).is_err());
        let diverged = [order(0, 0, 0), order(1, 0, 1), marker(TransactionEnd::Abort)];
        assert!(failback_is_equal(&diverged, &log_of_b, 0..1, 5..6).is_err());
    }

    #[test]
    fn export_must_have_exactly_the_orders_that_are_gone() {
        let export = format!(r#"{{"value":"{}"}}"#, STANDARD.encode(workload::value(0, 1, 0)));
        let truncated = [order(0, 0, 0)];
        assert!(uncopied_orders_are_saved(1..2, &truncated, &export).is_ok());
        assert!(uncopied_orders_are_saved(1..3, &truncated, &export).is_err());
        assert!(uncopied_orders_are_saved(2..3, &truncated, &export).is_err());
        assert!(uncopied_orders_are_saved(1..2, &[order(1, 0, 1)], &export).is_err());
    }
}
