//! Runs the task that passes one partition's batches from a response to the partition's actor.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use mirror::fetching::{Append, AppendFault, FetchedPartition, Ticket};
use mirror::{FetchEvent, SourceError, SourceEvent};
use protocol::batch::BatchHeader;
use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, Offset, TopicIdPartition};
use ractor::RpcReplyPort;

use super::{MirrorFetcherMsg, MirrorFetcherState};
use crate::error::{ActorRefusal, Error};
use crate::host::Host;
use crate::partition::{FollowerPosition, PartitionHandle, SourceBounds};
use crate::runtime::mailbox::respond;
use crate::runtime::tasks::AbortOnDrop;

/// Timeout for one append.
const APPEND_TIMEOUT: Duration = Duration::from_secs(30);

/// A partition's batches are appended in steps of about this size, so that other writes get a
/// turn.
const APPEND_BYTES_MAX: usize = 1 << 20;

/// An append in progress.
#[derive(Debug)]
pub(super) struct Outstanding {
    /// Notified when the append is over.
    waiters: Vec<RpcReplyPort<()>>,
    is_released: Arc<AtomicBool>,
    _task: AbortOnDrop,
}

impl Outstanding {
    /// Starts an append, whose result arrives as [`MirrorFetcherMsg::Appended`].
    pub(super) fn start(
        fetcher: &MirrorFetcherState,
        id: TopicIdPartition,
        ticket: Ticket,
        append: Append,
    ) -> Outstanding {
        let is_released = Arc::new(AtomicBool::new(false));
        let released = Arc::clone(&is_released);
        let partition = fetcher.running.get(&id);
        let host = Arc::clone(&fetcher.host);
        let epochs = fetcher.engine.partition(id).map(Epochs::of);

        let task = fetcher.tasks.spawn(async move {
            let result = match partition.zip(epochs) {
                Some((partition, epochs)) => {
                    run(append, epochs, &host, &partition, &released).await
                }
                None => Err(Error::NoReply { what: "the partition" }),
            };
            MirrorFetcherMsg::Appended(id, ticket, result)
        });

        Outstanding { waiters: Vec::new(), is_released, _task: AbortOnDrop::new(task) }
    }

    /// Ends the append after its current step, and replies then. Further steps would keep moving
    /// the log end away from the partition's next fetcher.
    pub(super) fn release(&mut self, reply: RpcReplyPort<()>) {
        self.is_released.store(true, Ordering::Relaxed);
        self.waiters.push(reply);
    }

    /// Replies to those who wait for the end of the append.
    pub(super) fn finish(self) {
        for reply in self.waiters {
            respond(reply, ());
        }
    }
}

/// The leader epochs in which batches were fetched.
#[derive(Clone, Copy)]
struct Epochs {
    here: LeaderEpoch,
    source: LeaderEpoch,
}

impl Epochs {
    fn of(partition: &FetchedPartition) -> Epochs {
        Epochs { here: partition.leader_epoch(), source: partition.source_epoch() }
    }
}

async fn run(
    append: Append,
    epochs: Epochs,
    host: &Arc<Host>,
    partition: &PartitionHandle,
    is_released: &AtomicBool,
) -> Result<FollowerPosition, Error> {
    let Append { mut fetched_from, batches: mut rest, log_start, high_watermark, .. } = append;
    let source = SourceBounds { log_start, high_watermark, leader_epoch: epochs.source };
    let shared = partition.shared();
    let is_first = shared.view().is_some_and(|view| view.log_start() >= fetched_from);
    if append.is_source_suspected {
        Box::pin(shared.holes.suspect(host, shared.id(), None)).await?;
    } else if is_first {
        shared.holes.begin_first_copy(host.clock.wall_time(), high_watermark);
    } else if let Some(end) = append.holes_end {
        Box::pin(shared.holes.suspect(host, shared.id(), Some(fetched_from..end))).await?;
    }

    loop {
        let (first, next) = take_first(&mut rest, APPEND_BYTES_MAX);
        let position = partition
            .mirror_append(epochs.here, fetched_from, first, source, APPEND_TIMEOUT)
            .await?;
        let next = next.filter(|_| !is_released.load(Ordering::Relaxed));
        let Some(next) = next else { return Ok(position) };
        fetched_from = next;
    }
}

/// What the error of an append means to the engine.
pub(super) fn fault_of(error: &Error) -> AppendFault {
    match error {
        _ if error.is_disk_full() => AppendFault::DiskFull,
        Error::Refused(ActorRefusal::NotMirroring { .. } | ActorRefusal::LogUnderRepair) => {
            AppendFault::NotMirroring
        }
        Error::Refused(_)
        | Error::Kafka { .. }
        | Error::NoReply { .. }
        | Error::ControllerSilent
        | Error::Unreachable { .. } => AppendFault::Busy,
        Error::Log(fault) => match &**fault {
            storage::Error::EpochAboveLeader { epoch, .. } => {
                AppendFault::Rejected(FetchEvent::EpochTooHigh { epoch: *epoch }.into())
            }
            storage::Error::UnsupportedMagic { .. } => {
                AppendFault::Rejected(SourceEvent::Failed(SourceError::OldFormat).into())
            }
            storage::Error::NotContiguous { log_end, .. } => {
                AppendFault::Misplaced { log_end: Some(*log_end), reason: fault.to_string() }
            }
            fault if fault.error_code() == ErrorCode::NotLeaderOrFollower => {
                AppendFault::Misplaced { log_end: None, reason: fault.to_string() }
            }
            fault => {
                let reason = fault.to_string();
                AppendFault::Rejected(SourceEvent::Failed(SourceError::Other { reason }).into())
            }
        },
    }
}

/// Splits off the batches that fit into `bytes_max`, at least one. If others remain, also returns
/// the offset from which a fetch would have got those.
fn take_first(batches: &mut Bytes, bytes_max: usize) -> (Bytes, Option<Offset>) {
    let mut length = 0;
    let mut next = None;
    while batches.len() > bytes_max
        && let Some(Ok(header)) = batches.get(length..).map(BatchHeader::parse)
    {
        if length > 0 && length + header.size_in_bytes() > bytes_max {
            return (batches.split_to(length), next);
        }
        length += header.size_in_bytes();
        next = Some(header.next_offset());
    }
    (std::mem::take(batches), None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_that_left_mirroring_differs_from_one_that_lost_its_leadership() {
        let left = ActorRefusal::NotMirroring { state: "STOPPING" };
        assert_eq!(fault_of(&left.into()), AppendFault::NotMirroring);
        assert_eq!(fault_of(&ActorRefusal::NotLeader.into()), AppendFault::Busy);
    }
}
