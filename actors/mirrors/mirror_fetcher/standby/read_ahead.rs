//! Copies a busy producer's forwarded batches back one by one, with several fetches in flight.
//!
//! An ordinary fetch begins where the previous response ended, so there is one per round trip. A
//! producer's five requests are then acknowledged together, and each waits for the other four at
//! every step of the way. But if a partition has only one producer, the offset of each batch is
//! known as soon as its predecessor is forwarded. Such a partition leaves the fetch session, and
//! an [`AheadReader`] fetches from those offsets in advance.
//!
//! Anything unexpected ends the reader. The partition then resumes as after an interruption, with
//! a comparison of the logs, so errors and other producers need no handling here.

mod reader;

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use mirror::fetching::{Event, FetchedPartition, Outcome, Ticket};
use protocol::batch::{self, BatchHeader};
use protocol::ids::{LeaderEpoch, TopicIdPartition};
use protocol::messages::fetch_response::PartitionData;
use tokio::sync::mpsc;
use tokio::time::Instant;

use self::reader::{AheadReader, FetchedBatch, is_same_write};
use super::FetcherStandbyMsg;
use crate::mirrors::mirror_fetcher::MirrorFetcherMsg;
use crate::mirrors::mirror_fetcher::offset_topics::copy_limit;
use crate::mirrors::mirror_fetcher::{MirrorFetcherState, Stage};
use crate::runtime::tasks::AbortOnDrop;

/// The readers of one fetcher. Each needs a connection, because its last fetch is always waiting.
const READERS_MAX: u16 = 8;
const FIRST_LANE: u16 = 0x8000;

/// How many batches in a row must have come from one producer.
const STREAK_MIN: usize = 32;

/// Smaller batches delay each other too little to be worth a fetch each.
const BLOCKED_BYTES_MIN: usize = 64 << 10;

/// The most batches between their forwarding and their append. A producer has only five.
const BATCHES_MAX: usize = 8;

/// The start and the end of a reader each cost a few round trips, which this many batches repay.
const BATCHES_TO_BREAK_EVEN: usize = 250;

/// How long a partition gets no reader after one that has ended sooner.
const PAUSE_AFTER_EARLY_END: Duration = Duration::from_secs(30);

/// The latest forwarded batches of a partition that continue one producer's sequence.
#[derive(Debug, Default)]
pub(super) struct Streak {
    latest: VecDeque<BatchHeader>,
    length: usize,
    paused_until: Option<Instant>,
}

impl Streak {
    /// Adds a batch, and returns whether it continues the streak.
    fn extend(&mut self, batch: BatchHeader) -> bool {
        let continues = self.latest.back().is_some_and(|last| {
            (last.producer_id, last.producer_epoch, last.last_sequence().plus(1))
                == (batch.producer_id, batch.producer_epoch, batch.base_sequence)
        });
        // A transaction's marker takes an offset too.
        let is_predictable = continues && batch.has_producer_id() && !batch.is_transactional();
        if !is_predictable {
            self.latest.clear();
            self.length = 0;
        } else if self.latest.len() == BATCHES_MAX {
            self.latest.pop_front();
        }
        self.latest.push_back(batch);
        self.length += 1;
        is_predictable
    }

    fn is_worth_a_reader(&self) -> bool {
        self.length >= STREAK_MIN && self.paused_until.is_none_or(|until| until <= Instant::now())
    }
}

pub(super) type ReadAheads = BTreeMap<TopicIdPartition, ReadAhead>;

/// The fetcher's side of a running reader.
#[derive(Debug)]
pub(super) struct ReadAhead {
    lane: u16,
    ticket: Ticket,
    /// How many batches it has fetched.
    batches: usize,
    forwarded: mpsc::Sender<BatchHeader>,
    /// The channel closes when the reader ends.
    fetched: mpsc::Receiver<FetchedBatch>,
    _task: AbortOnDrop,
}

pub(super) fn on_forwarded(
    fetcher: &mut MirrorFetcherState,
    id: TopicIdPartition,
    batch: BatchHeader,
) {
    let Some(assigned) = fetcher.partitions.get_mut(&id) else { return };
    let continues = assigned.standby.streak.extend(batch);
    if let Some(ahead) = fetcher.standby.read_aheads.get(&id)
        && (!continues || ahead.forwarded.try_send(batch).is_err())
    {
        end_read_ahead(fetcher, id);
    }
}

/// Starts a reader if that pays. `copied` are the partition's batches in the response that is
/// being processed, so no request of the session is in flight.
pub(super) fn consider_read_ahead(
    fetcher: &mut MirrorFetcherState,
    id: TopicIdPartition,
    copied: &Bytes,
) {
    let assigned = fetcher.partitions.get(&id);
    let Some(assigned) = assigned.filter(|assigned| assigned.standby.streak.is_worth_a_reader())
    else {
        return;
    };

    let first_lane = FIRST_LANE + READERS_MAX * u16::from(fetcher.id.index);
    let is_free =
        |lane: &u16| fetcher.standby.read_aheads.values().all(|ahead| ahead.lane != *lane);
    let Some(lane) = (first_lane..first_lane + READERS_MAX).find(is_free) else { return };
    let source_epoch =
        fetcher.engine.partition(id).map_or(LeaderEpoch::NONE, FetchedPartition::source_epoch);
    if source_epoch == LeaderEpoch::NONE || !is_limited_by_round_trips(fetcher, id) {
        return;
    }

    let Some(Ok(last_copied)) = batch::split(copied.clone()).last() else { return };
    let mut latest = assigned.standby.streak.latest.iter();
    if !latest.any(|batch| is_same_write(batch, &last_copied.header)) {
        return;
    }

    let (forwarded, announced) = mpsc::channel(BATCHES_MAX);
    for batch in latest {
        forwarded.try_send(*batch).expect("the channel has room for a streak's batches");
    }
    let (responses, fetched) = mpsc::channel(BATCHES_MAX);
    let reader = AheadReader {
        client: fetcher.client.clone(),
        link: fetcher.client.reconnecting(fetcher.id.broker, lane),
        client_id: fetcher.client_id.clone(),
        partition: assigned.partition.clone(),
        source_epoch,
        timeout: fetcher.config.fetch.request_timeout,
    };

    let tasks = fetcher.tasks.clone();
    let last_copied = last_copied.header;
    let task = fetcher.tasks.spawn(async move {
        let progressed = || MirrorFetcherMsg::from(FetcherStandbyMsg::ReaderProgressed);
        let deliver = |data| responses.try_send(data).ok().map(|()| tasks.send(progressed()));
        Box::pin(reader.run(last_copied, announced, deliver)).await;
        drop(responses);
        progressed()
    });

    tracing::debug!(mirror = %fetcher.shared.name, partition = %id, "reading ahead");
    let task = AbortOnDrop::new(task);
    fetcher.step(id, Event::ReaderStarted);
    let ticket = fetcher.engine.partition(id).map(FetchedPartition::ticket).unwrap_or_default();
    let ahead = ReadAhead { lane, ticket, batches: 0, forwarded, fetched, _task: task };
    fetcher.standby.read_aheads.insert(id, ahead);
}

/// Whether a partition of the session has a producer that only distance slows down.
fn is_limited_by_round_trips(fetcher: &MirrorFetcherState, id: TopicIdPartition) -> bool {
    fetcher.session.is_wanted(id)
        && !fetcher.id.throttled
        && fetcher.sizing.distant_round_trip().is_some()
        && copy_limit(fetcher, id).is_none()
        && fetcher.running.get(&id).is_some_and(|partition| {
            partition.shared().standby.blocked_bytes.load(Ordering::Relaxed) >= BLOCKED_BYTES_MIN
        })
}

/// Appends the next batch of each reader. It runs after every message, so that a reader also
/// ends whenever its partition is released, parked or positioned again.
pub(super) fn continue_read_aheads(fetcher: &mut MirrorFetcherState) {
    fetcher.standby.read_aheads.retain(|id, ahead| fetcher.engine.awaits(*id, ahead.ticket));

    // A response of the session waits for a moment without appends.
    if matches!(fetcher.stage, Stage::Holding(_)) {
        return;
    }

    let readers = fetcher.standby.read_aheads.iter().map(|(id, ahead)| (*id, ahead.ticket));
    for (id, ticket) in readers.collect::<Vec<_>>() {
        let is_appending = fetcher.outstanding.contains_key(&id);
        let ahead = fetcher.standby.read_aheads.get_mut(&id).filter(|_| !is_appending);
        match ahead.map(|ahead| ahead.fetched.try_recv().inspect(|_| ahead.batches += 1)) {
            Some(Ok(batch)) if continues_position(fetcher, id, &batch.data) => {
                fetcher.hand_over_partition(id, ticket, batch.requested_at, batch.data);
                fetcher.report_contacts();
            }
            None | Some(Err(mpsc::error::TryRecvError::Empty)) => {}
            Some(_) => end_read_ahead(fetcher, id),
        }
    }
}

/// A batch from a later offset would pass for the end of a gap that compaction has left.
fn continues_position(
    fetcher: &MirrorFetcherState,
    id: TopicIdPartition,
    data: &PartitionData,
) -> bool {
    let first = data.records.as_ref().and_then(|records| BatchHeader::parse(records).ok());
    first
        .zip(fetcher.engine.partition(id).and_then(FetchedPartition::position))
        .is_some_and(|(batch, next)| batch.base_offset == next.offset)
}

fn end_read_ahead(fetcher: &mut MirrorFetcherState, id: TopicIdPartition) {
    let Some(ReadAhead { ticket, batches, .. }) = fetcher.standby.read_aheads.remove(&id) else {
        return;
    };
    let Some(assigned) = fetcher.partitions.get_mut(&id) else { return };

    tracing::debug!(mirror = %fetcher.shared.name, partition = %id, "no longer reading ahead");
    assigned.standby.streak.paused_until =
        (batches < BATCHES_TO_BREAK_EVEN).then(|| Instant::now() + PAUSE_AFTER_EARLY_END);

    fetcher.needs_new_session |= fetcher.session.has_sent(id);
    fetcher.step(id, Event::Finished(ticket, Outcome::ReaderEnded));
    if fetcher.session.is_wanted(id) {
        fetcher.wake();
    }
}
