//! Reads one partition for a Fetch request, and compares the fetcher's position with the log. The
//! caller decides which partitions are read and whether to wait.

use std::sync::Arc;
use std::time::Duration;

use protocol::batch::prefix_checksum;
use protocol::error_code::ErrorCode;
use protocol::ids::{BrokerEpoch, LeaderEpoch, NodeId, Offset, PartitionIndex, TopicIdPartition};
use protocol::messages::fetch_response::{
    AbortedTransaction, EpochEndOffset, LeaderIdAndEpoch, PartitionData,
};
use raft::{MetadataImage, StopState};
use storage::{ReadUpTo, ReadView};

use super::read_replica::preferred_read_replica;
use crate::api::records::follower_rules::{
    FetchStart, FetcherKind, history_from, is_registered, needs_confirmation, start_of,
};
use crate::api::records::serving_replica::{AllowedReplicas, ServingReplica, read_error_code};
use crate::host::replication_throttle::ReplicaThrottle;
use crate::partition::mirror::holes::source_may_compact;
use crate::partition::reads::{FetchRead, read_cached_first};
use crate::partition::{ComparedLog, PartitionHandle, PositionReport};
use crate::request::context::RequestContext;
use crate::request::fetch_session_cache::{
    DuePartition, FetchSpec, LastReported, PositionRecipient, ReadOutcome,
};

/// First version whose response can name a partition's leader.
const LEADERS_FROM: i16 = 12;

/// How long a consumer's fetch waits for memory. It is the same for all, whatever their
/// `MaxWaitMs`, or those with a short one would never reach the front of the queue.
const ROOM_WAIT_MAX: Duration = Duration::from_secs(1);

/// The version of Fetch that adds the fields for mirrors.
const MIRROR_VERSION: i16 = 19;

/// Who fetches, from which replicas, and how much.
pub(super) struct ReadOptions {
    pub(super) up_to: ReadUpTo,
    pub(super) replica: Option<(NodeId, BrokerEpoch)>,
    pub(super) replicas: AllowedReplicas,
    pub(super) committed_only: bool,
    pub(super) bytes_max: usize,
    /// The rack of a consumer that may be sent to a follower.
    pub(super) rack: Option<String>,
    /// Whether the fetcher is a follower that consumers may be sent to. They read up to its high
    /// watermark, so it learns of a new one at once.
    pub(super) serves_consumers: bool,
    /// The fetch session that the request continues.
    pub(super) session_id: Option<i32>,
}

/// The result of reading one partition.
pub(super) struct Read {
    pub(super) data: PartitionData,
    pub(super) records_len: usize,
    /// An error, a divergence, a redirection, a new log start or a position that the follower has
    /// to confirm: respond at once.
    pub(super) urgent: bool,
    /// Whether the follower has to confirm its position by continuing its session.
    pub(super) is_unconfirmed: bool,
    /// Whether the next fetch finds something even if the partition does not change.
    pub(super) has_more: bool,
    /// Whether the leader's throttle held records back.
    pub(super) is_throttled: bool,
    /// Whether the consumer's account had no room for the first batch of the response.
    pub(super) lacks_room: bool,
    /// Whether the fetcher is a follower with records that it does not know to be committed.
    pub(super) awaits_commit: bool,
    /// Whether it has a new high watermark for a follower that serves consumers.
    commits: bool,
    /// The leader that has the position of the fetcher, if that is a follower.
    pub(super) position_sent_to: Option<PositionRecipient>,
}

/// How much a partition may add to the response.
#[derive(Clone, Copy)]
pub(super) struct Room {
    pub(super) left: usize,
    /// The response is still empty: its first batch may be of any size.
    pub(super) is_first: bool,
}

pub(super) async fn read_partition(
    context: &RequestContext,
    options: &ReadOptions,
    replica: ServingReplica,
    due: &DuePartition,
    room: Room,
) -> Result<Read, ErrorCode> {
    let spec = &due.partition.spec;
    if must_wait(options, &replica, spec.offset) {
        return Err(ErrorCode::NotLeaderOrFollower);
    }

    let ServingReplica { handle, view, serving, .. } = replica;
    let id = handle.shared().id();
    let truncations = view.truncations();
    let mut data = bounds(handle.shared().partition, &view);
    describe_copy(context, options, id, &view, &mut data);
    if refuse_position(context, options, &handle, &view, spec, &mut data) {
        return Ok(Read::without_records(data));
    }
    if let Some(rack) = &options.rack
        && let Some(follower) =
            preferred_read_replica(context, rack, handle.shared(), serving, spec.offset)
    {
        data.preferred_read_replica = follower.0;
        return Ok(Read::without_records(data));
    }

    let code_of = |error| read_error_code(&context.broker.host, handle.shared().id(), &error);
    let from = read_start(context, options, id, &view, spec).await.map_err(code_of)?;
    let mut has_more = from < view.bound(options.up_to);
    // Until its last records have been compared, a follower may have less than its position says.
    let follower = options.replica.filter(|_| from == spec.offset);
    let is_unconfirmed = follower.is_some() && is_unconfirmed(context, options, id, &view, from);
    let position_sent_to = follower.filter(|_| !is_unconfirmed).and_then(|replica| {
        let leader_epoch = fetch_epoch(spec, serving.leader_epoch);
        let log = ComparedLog { leader_epoch, truncations };
        accept_position(context, options, &handle, due, replica, log)
    });
    // The next fetch reports a position that the leader has not taken.
    has_more |= follower.is_some() && position_sent_to.is_none();

    let has_records = from < view.bound(options.up_to);
    let throttle = options.replica.filter(|_| has_records).and_then(|(follower, _)| {
        ReplicaThrottle::of_leader(&context.broker.host, handle.shared().id(), follower)
    });
    let allowance = throttle.as_ref().map_or(Some(usize::MAX), ReplicaThrottle::allowance);
    // The batch that a follower compares is never held back.
    let is_throttled = allowance.is_none() && from == spec.offset;
    let requested = usize::try_from(spec.bytes_max).unwrap_or(0);
    let room = Room { left: room.left.min(requested).min(allowance.unwrap_or(0)), ..room };
    let may_read = has_records && !is_throttled && (room.left > 0 || room.is_first);
    let lacks_room = may_read
        && !read_batches(context, options, &view, from, room, &mut data).await.map_err(code_of)?;

    if options.replica.is_some() {
        describe_records(&mut data, &view, from, spec.offset);
    }
    data.mirror_leader_epoch = if spec.wants_mirror_epoch { view.last_epoch().0 } else { -1 };
    data.is_copy_start = data.copy_start > 0 && data.copy_start == data.log_start_offset;
    if view.serving() != serving {
        return Err(ErrorCode::NotLeaderOrFollower);
    }

    let records_len = data.records.as_ref().map_or(0, bytes::Bytes::len);
    if let Some(throttle) = &throttle {
        throttle.spend(records_len);
    }
    Ok(Read {
        urgent: is_unconfirmed
            || is_urgent(options, spec, from, records_len, Offset(data.log_start_offset)),
        awaits_commit: options.replica.is_some() && knows_less_than(due, spec.offset),
        commits: options.serves_consumers && knows_less_than(due, Offset(data.high_watermark)),
        data,
        records_len,
        is_unconfirmed,
        has_more,
        is_throttled,
        lacks_room,
        position_sent_to,
    })
}

/// Reports a follower's confirmed position to the leader. If consumers may be sent to that
/// follower, also records which offsets it has.
fn accept_position(
    context: &RequestContext,
    options: &ReadOptions,
    handle: &PartitionHandle,
    due: &DuePartition,
    replica: (NodeId, BrokerEpoch),
    log: ComparedLog,
) -> Option<PositionRecipient> {
    if options.serves_consumers {
        let spec = &due.partition.spec;
        let offsets = spec.log_start..=spec.offset;
        handle.shared().follower_ranges.record(replica.0, log.leader_epoch, offsets);
    }

    report_position(context, handle, due, replica, log)
}

/// Whether a follower's position, which has been compared with the log, has yet to be confirmed.
/// Continuing a session does that, because a follower that gives up a fetch opens a new session,
/// which closes the old one.
fn is_unconfirmed(
    context: &RequestContext,
    options: &ReadOptions,
    id: TopicIdPartition,
    view: &ReadView,
    log_end: Offset,
) -> bool {
    let Some((follower, _)) = options.replica else { return false };
    let broker = &context.broker;

    needs_confirmation(&broker.host, id, view, follower, log_end)
        && !options.session_id.is_some_and(|session| broker.fetch_sessions.is_open(session))
}

/// The leader epoch that the fetcher names, or else the current one.
fn fetch_epoch(spec: &FetchSpec, current: LeaderEpoch) -> LeaderEpoch {
    if spec.leader_epoch >= LeaderEpoch(0) { spec.leader_epoch } else { current }
}

/// Whether the result of a read that began at `from` must be sent at once.
fn is_urgent(
    options: &ReadOptions,
    spec: &FetchSpec,
    from: Offset,
    records_len: usize,
    log_start: Offset,
) -> bool {
    // A fetcher that only compares these records learns the high watermark from the next response.
    let is_comparison = from != spec.offset && records_len > 0;
    // A follower must not lead with records that are deleted here.
    let has_deleted_records =
        options.replica.is_some() && (Offset::ZERO..log_start).contains(&spec.log_start);
    is_comparison || has_deleted_records
}

/// Whether the high watermark that was last reported to the fetcher is below `offset`.
fn knows_less_than(due: &DuePartition, offset: Offset) -> bool {
    due.partition.last_reported.is_some_and(|reported| reported.high_watermark < offset)
}

/// A consumer waits while the log is about to lose records, or to get back those before its
/// position. A follower waits while a compacted log may be about to be replaced.
fn must_wait(options: &ReadOptions, replica: &ServingReplica, position: Offset) -> bool {
    let is_truncating = replica.handle.shared().is_truncating();

    if options.replica.is_some() {
        is_truncating && !replica.view.compaction_above(Offset::ZERO).is_empty()
    } else {
        is_truncating || (replica.lacks_tail && position > replica.view.log_end())
    }
}

/// If the fetcher cannot continue at its position, says why in `data` and returns true.
fn refuse_position(
    context: &RequestContext,
    options: &ReadOptions,
    handle: &PartitionHandle,
    view: &ReadView,
    spec: &FetchSpec,
    data: &mut PartitionData,
) -> bool {
    let fetcher =
        if options.replica.is_some() { FetcherKind::Replica } else { FetcherKind::Consumer };
    match start_of(view, spec.offset, spec.last_fetched_epoch, fetcher) {
        FetchStart::Readable if !leaves_hole(context, options, handle, view, spec) => {
            return false;
        }
        FetchStart::Diverging(epoch, end) => {
            data.diverging_epoch = EpochEndOffset { epoch: epoch.0, end_offset: end.0 };
            data.high_watermark = committed_for(context, options, handle, view).0;
        }
        FetchStart::Readable | FetchStart::OutOfRange => {
            data.error_code = ErrorCode::OffsetOutOfRange.code();
            if options.replica.is_some() && view.log_start() == view.log_end() {
                // No batch will show the follower the epoch in which this log ends.
                describe_history(data, view, view.log_start());
            }
        }
    }
    true
}

/// Adds what another mirror has to know about a log that is a copy itself.
fn describe_copy(
    context: &RequestContext,
    options: &ReadOptions,
    id: TopicIdPartition,
    view: &ReadView,
    data: &mut PartitionData,
) {
    data.copy_start = copy_start(context, options, id, view).0;
    if options.replica.is_some() || context.version < MIRROR_VERSION {
        return;
    }

    let image = context.broker.host.image();
    let topic = image.logs().by_id(id.topic_id);
    data.may_keep_deleted_keys = topic.is_some_and(|topic| {
        topic.partitions.get(&id.partition).is_some_and(|found| found.may_keep_deleted_keys())
            && topic.is_read_only()
            && source_may_compact(context.broker.host.settings().topic(&topic.name))
    });
}

/// Where a mirror began to copy a log, if that was late. Followers need not know.
fn copy_start(
    context: &RequestContext,
    options: &ReadOptions,
    id: TopicIdPartition,
    view: &ReadView,
) -> Offset {
    if view.log_start() == Offset::ZERO || options.replica.is_some() {
        return Offset::ZERO;
    }
    context.broker.host.image().copy_start(id)
}

/// Reads batches into `data`, with the offsets that belong to them. Returns false if there was no
/// memory for the first batch of the response.
async fn read_batches(
    context: &RequestContext,
    options: &ReadOptions,
    view: &Arc<ReadView>,
    from: Offset,
    room: Room,
    data: &mut PartitionData,
) -> Result<bool, storage::Error> {
    let read =
        FetchRead { from, up_to: options.up_to, bytes_max: room.left, is_first: room.is_first };
    let batches = match options.replica {
        // Followers must not wait for consumers. Their responses have a share of their own.
        Some(_) => Some(read.run(view).await?),
        None => read.run_charged(view, super::response_account(context), ROOM_WAIT_MAX).await?,
    };
    let Some(batches) = batches else { return Ok(false) };
    data.high_watermark = batches.high_watermark.0;
    data.last_stable_offset = batches.last_stable_offset.0;
    data.log_start_offset = batches.log_start.0;
    if options.committed_only {
        let aborted = batches.aborted.iter().map(|aborted| AbortedTransaction {
            producer_id: aborted.producer_id.0,
            first_offset: aborted.first_offset.0,
        });
        data.aborted_transactions = Some(aborted.collect());
    }
    data.records = Some(batches.bytes);
    Ok(true)
}

/// The high watermark for a fetcher whose log diverges. A follower takes over only if nothing was
/// committed without it. That is possible outside the ISR and the ELR, and a new leader's high
/// watermark may not show it yet.
fn committed_for(
    context: &RequestContext,
    options: &ReadOptions,
    handle: &PartitionHandle,
    view: &ReadView,
) -> Offset {
    let image = context.broker.host.image();
    let follower = options.replica.zip(image.logs().partition(handle.shared().id()));
    let is_outside = follower.is_some_and(|((id, _), partition)| {
        !partition.is_in_sync(id) && !partition.eligibility.elr.contains(&id)
    });
    if is_outside { view.committed_at_most() } else { view.high_watermark() }
}

/// Whether a follower's empty log begins above this one, which a mirror may have restarted at a
/// lower offset while the follower was away. The follower then has to begin at this log's start.
fn leaves_hole(
    context: &RequestContext,
    options: &ReadOptions,
    handle: &PartitionHandle,
    view: &ReadView,
    spec: &FetchSpec,
) -> bool {
    options.replica.is_some()
        && spec.log_start == spec.offset
        && spec.offset > view.log_start()
        && may_differ(&context.broker.host.image(), handle.shared().id(), options.replica)
}

/// Where to begin reading: at the fetched offset, or at the last records below it that this log
/// has of the fetcher's newest epoch, if the fetcher wants to compare them.
async fn read_start(
    context: &RequestContext,
    options: &ReadOptions,
    id: TopicIdPartition,
    view: &Arc<ReadView>,
    spec: &FetchSpec,
) -> Result<Offset, storage::Error> {
    let offsets = spec.compare_from.max(view.log_start())..spec.offset;
    let is_requested = spec.compare_from >= Offset::ZERO && !offsets.is_empty();
    if !is_requested || !may_differ(&context.broker.host.image(), id, options.replica) {
        return Ok(spec.offset);
    }

    // The records to compare may be the damaged ones. That would keep the follower out of the ISR,
    // from where it has to take over before this log can be repaired.
    if let Some((follower, _)) = options.replica
        && view.repair_start().is_some()
        && is_known_to_agree(&context.broker.host.image(), id, follower, spec, view)
    {
        return Ok(spec.offset);
    }

    let last = read_cached_first(view, move |view, mode| view.last_records(&offsets, mode));
    Ok(last.await?.unwrap_or(spec.offset))
}

/// Whether a follower is taken to have this damaged log's records. Its newest epoch began after
/// the stop, so no other cluster has written in it. Or it has only committed records, has missed
/// no truncation, and is eligible to lead or may have the last copy of the damaged ones.
fn is_known_to_agree(
    image: &MetadataImage,
    id: TopicIdPartition,
    follower: NodeId,
    spec: &FetchSpec,
    view: &ReadView,
) -> bool {
    let Some(partition) = image.logs().partition(id) else { return false };

    // A swap brings in epochs that the stop knows nothing of.
    let has_local_epoch = !partition.history.is_swapped
        && matches!(&partition.stop, StopState::Stopped(stop)
            if spec.last_fetched_epoch > stop.leader_epoch.max(stop.last_mirror_epoch));
    let has_only_committed =
        partition.truncation_cause(follower).is_none() && spec.offset <= view.high_watermark();
    let is_needed = partition.eligibility.elr.contains(&follower)
        || view.repair_start().is_some_and(|damaged| damaged < spec.offset);
    has_local_epoch || (has_only_committed && is_needed)
}

/// Whether a fetcher may have other records than this log in an epoch of the same number: only if
/// some of them came from another cluster. A follower in the ISR has the same.
fn may_differ(
    image: &MetadataImage,
    id: TopicIdPartition,
    replica: Option<(NodeId, BrokerEpoch)>,
) -> bool {
    let Some(topic) = image.logs().by_id(id.topic_id) else { return false };
    let Some(partition) = topic.partitions.get(&id.partition) else { return false };
    let was_mirrored = topic.mirror.is_some() || partition.stop.last().is_some();
    was_mirrored && replica.is_none_or(|(replica, _)| !partition.isr.contains(&replica))
}

/// Sends a follower's position to the leader, unless that has it already. Returns `None` if the
/// leader did not take it.
pub(super) fn report_position(
    context: &RequestContext,
    handle: &PartitionHandle,
    due: &DuePartition,
    (replica, broker_epoch): (NodeId, BrokerEpoch),
    compared: ComparedLog,
) -> Option<PositionRecipient> {
    let spec = &due.partition.spec;
    let generation = handle.shared().waiters.generation();
    let recipient = PositionRecipient { generation, compared };
    if !is_registered(context, replica, broker_epoch) {
        return None;
    }
    if due.position_sent_to == Some(recipient) {
        return Some(recipient);
    }
    let report = PositionReport {
        compared,
        replica,
        broker_epoch,
        log_end: spec.offset,
        log_start: spec.log_start,
        session: due.session.clone(),
    };
    handle.report_position(report).then_some(recipient)
}

/// Adds what a follower whose log ends at `log_end` needs to check the records that were read at
/// `from`.
fn describe_records(data: &mut PartitionData, view: &ReadView, from: Offset, log_end: Offset) {
    data.prefix_checksum = prefix_checksum(data.records.as_slice());
    data.is_comparison = from != log_end;
    describe_history(data, view, log_end);
}

/// Adds what a follower needs to notice that its own copy of a compacted log is outdated.
fn describe_history(data: &mut PartitionData, view: &ReadView, from: Offset) {
    (data.newer_epochs, data.compaction_reaches) = history_from(view, from);
}

fn bounds(partition: PartitionIndex, view: &ReadView) -> PartitionData {
    PartitionData {
        partition_index: partition.0,
        high_watermark: view.high_watermark().0,
        last_stable_offset: view.last_stable_offset().0,
        log_start_offset: view.log_start().0,
        records: Some(bytes::Bytes::new()),
        ..PartitionData::default()
    }
}

impl Read {
    pub(super) fn refused(
        context: &RequestContext,
        id: TopicIdPartition,
        code: ErrorCode,
    ) -> Read {
        let mut data = PartitionData {
            partition_index: id.partition.0,
            error_code: code.code(),
            high_watermark: -1,
            records: Some(bytes::Bytes::new()),
            ..PartitionData::default()
        };

        if context.version >= LEADERS_FROM
            && matches!(code, ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch)
            && context.may_name_leader(id.topic_id)
            && let Some(partition) = context.broker.host.image().logs().partition(id)
        {
            data.current_leader = LeaderIdAndEpoch {
                leader_id: partition.leader_id().0,
                leader_epoch: partition.leader_epoch.0,
            };
        }
        Read::without_records(data)
    }

    /// A response that the fetcher has to act on before it can read.
    fn without_records(data: PartitionData) -> Read {
        Read {
            data,
            records_len: 0,
            urgent: true,
            is_unconfirmed: false,
            has_more: true,
            is_throttled: false,
            lacks_room: false,
            awaits_commit: false,
            commits: false,
            position_sent_to: None,
        }
    }

    /// Whether the response must not wait for more records.
    pub(super) fn ends_wait(&self) -> bool {
        self.urgent || self.commits
    }

    pub(super) fn outcome(&self) -> ReadOutcome {
        ReadOutcome {
            reported: (!self.urgent).then_some(LastReported {
                high_watermark: Offset(self.data.high_watermark),
                log_start: Offset(self.data.log_start_offset),
            }),
            had_records: self.records_len > 0,
            has_more: self.has_more,
        }
    }
}
