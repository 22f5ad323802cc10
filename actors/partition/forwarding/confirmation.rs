//! Checks that the committed batch at the offset that the source returned is the forwarded one.

use std::sync::Arc;

use bytes::Bytes;
use protocol::batch::{self, RecordBatch};
use protocol::ids::Offset;
use storage::{ReadUpTo, ReadView};

use super::{Verdict, Write};
use crate::host::Host;
use crate::partition::reads::read_cached_first;
use crate::partition::{AppendResult, PartitionState};
use crate::runtime::mailbox::respond;

const NOT_FOUND: &str = "it was not found at the offset that the source returned";

/// Decides from the state of the log's producers, if that is enough.
pub(super) fn of_committed(
    partition: &PartitionState,
    write: &Write,
    result: AppendResult,
) -> Verdict {
    let logged = partition.lease.view.sequence_state(&write.header);
    if logged.duplicate.is_some_and(|copy| copy.first_offset() == result.first_offset) {
        Verdict::Acknowledge(result)
    } else if !write.header.has_producer_id() || logged.has_passed(&write.header) {
        Verdict::Compare(result)
    } else {
        Verdict::Fail(write.retriable(NOT_FOUND))
    }
}

/// Reads the copy and responds, without blocking the actor.
pub(super) fn spawn(partition: &PartitionState, write: Write, result: AppendResult) {
    let (host, view) = (Arc::clone(&partition.host), Arc::clone(&partition.lease.view));
    let truncations = view.truncations();
    partition.host.runtimes.spawn_data(async move {
        let sent = RecordBatch { header: write.header, bytes: Bytes::clone(&write.records) };
        let is_copied = is_at(&host, &view, sent, result.first_offset).await == Some(true)
            && view.truncations() == truncations;
        let outcome = if is_copied { Ok(result) } else { Err(write.retriable(NOT_FOUND)) };
        respond(write.reply, outcome);
    });
}

/// `None` if the log cannot be read there.
async fn is_at(
    host: &Host,
    view: &Arc<ReadView>,
    sent: RecordBatch,
    offset: Offset,
) -> Option<bool> {
    let read = move |view: &ReadView, mode| view.read(offset, 1, ReadUpTo::LogEnd, true, mode);
    let stored = batch::split(read_cached_first(view, read).await.ok()?.bytes).next()?.ok()?;
    let shape = |RecordBatch { header, .. }: &RecordBatch| {
        (header.producer_id, header.record_count, header.is_control())
    };
    if stored.header.base_offset != offset || shape(&stored) != shape(&sent) {
        return Some(false);
    }
    if stored.header.crc == sent.header.crc {
        return Some(true);
    }
    let compare = move || storage::has_records_of(&stored, &sent);
    host.mirror_permits.comparisons.run(net::Owner::Process, compare).await
}
