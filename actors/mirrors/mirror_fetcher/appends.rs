//! Runs the task that passes one partition's batches from a response to the partition's actor.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use mirror::MirrorEvent;
use protocol::batch::BatchHeader;
use protocol::ids::{LeaderEpoch, Offset, TopicIdPartition};
use ractor::RpcReplyPort;

use super::{MirrorFetcherMsg, MirrorFetcherState};
use crate::error::Error;
use crate::host::Host;
use crate::partition::{FollowerPosition, PartitionHandle, SourceBounds};
use crate::runtime::mailbox::respond;
use crate::runtime::tasks::AbortOnDrop;

/// Timeout for one append.
const APPEND_TIMEOUT: Duration = Duration::from_secs(30);

/// A partition's batches are appended in steps of about this size, so that other writes get a
/// turn.
const APPEND_BYTES_MAX: usize = 1 << 20;

/// What a response says about a partition. It counts only once the batches are in the log.
#[derive(Debug)]
pub(super) struct Receipt {
    /// The request that fetched the batches.
    pub(super) number: u64,
    /// The log end that the batches continue.
    pub(super) fetched_from: Offset,
    pub(super) high_watermark: Offset,
    /// The highest epoch among the batches; `NONE` if there are none.
    pub(super) epoch: LeaderEpoch,
    /// Why the rest of the response cannot be appended, if so.
    pub(super) halt: Option<MirrorEvent>,
}

/// An append in progress.
#[derive(Debug)]
pub(super) struct Outstanding {
    /// Notified when the append is over.
    waiters: Vec<RpcReplyPort<()>>,
    is_released: Arc<AtomicBool>,
    receipt: Receipt,
    _task: AbortOnDrop,
}

impl Outstanding {
    /// Starts an append, whose result arrives as [`MirrorFetcherMsg::Appended`].
    pub(super) fn start(
        fetcher: &MirrorFetcherState,
        id: TopicIdPartition,
        append: Append,
        receipt: Receipt,
    ) -> Outstanding {
        let is_released = Arc::new(AtomicBool::new(false));
        let released = Arc::clone(&is_released);
        let partition = fetcher.running.get(&id);
        let host = Arc::clone(&fetcher.host);

        let task = fetcher.tasks.spawn(async move {
            let result = match partition {
                Some(partition) => append.run(&host, &partition, &released).await,
                None => Err(Error::NoReply { what: "the partition" }),
            };
            MirrorFetcherMsg::Appended(id, result)
        });

        Outstanding { waiters: Vec::new(), is_released, receipt, _task: AbortOnDrop::new(task) }
    }

    /// Ends the append after its current step, and replies then. Further steps would keep moving
    /// the log end away from the partition's next fetcher.
    pub(super) fn release(&mut self, reply: RpcReplyPort<()>) {
        self.is_released.store(true, Ordering::Relaxed);
        self.waiters.push(reply);
    }

    /// Replies to those who wait for the end of the append.
    pub(super) fn finish(self) -> Receipt {
        for reply in self.waiters {
            respond(reply, ());
        }
        self.receipt
    }
}

/// One partition's data from a response, to be appended.
pub(super) struct Append {
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) fetched_from: Offset,
    pub(super) batches: Bytes,
    pub(super) source: SourceBounds,
    /// Where the batches end, if they have holes.
    pub(super) holes_end: Option<Offset>,
    /// Whether the source is a copy that may have missed tombstones itself.
    pub(super) is_source_suspected: bool,
}

impl Append {
    async fn run(
        self,
        host: &Arc<Host>,
        partition: &PartitionHandle,
        is_released: &AtomicBool,
    ) -> Result<FollowerPosition, Error> {
        let Append { leader_epoch, mut fetched_from, batches: mut rest, source, .. } = self;
        let shared = partition.shared();
        let is_first = shared.view().is_some_and(|view| view.log_start() >= fetched_from);
        if self.is_source_suspected {
            Box::pin(shared.holes.suspect(host, shared.id(), None)).await?;
        } else if is_first {
            shared.holes.begin_first_copy(host.clock.wall_time(), source.high_watermark);
        } else if let Some(end) = self.holes_end {
            Box::pin(shared.holes.suspect(host, shared.id(), Some(fetched_from..end))).await?;
        }

        loop {
            let (first, next) = take_first(&mut rest, APPEND_BYTES_MAX);
            let position = partition
                .mirror_append(leader_epoch, fetched_from, first, source, APPEND_TIMEOUT)
                .await?;
            let next = next.filter(|_| !is_released.load(Ordering::Relaxed));
            let Some(next) = next else { return Ok(position) };
            fetched_from = next;
        }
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
