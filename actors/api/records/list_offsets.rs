//! ListOffsets: the start and end of a partition's log, and the offset at a timestamp. Consumers
//! see nothing beyond what they may read.

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicIdPartition};
use protocol::messages::list_offsets_request::ListOffsetsPartition;
use protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use protocol::queries::{EARLIEST_LOCAL, LAST_WRITE, MAX_TIMESTAMP};
use storage::{Error as LogError, ReadMode, ReadUpTo, ReadView, SearchLimits, TimestampedOffset};

use super::serving_replica::{
    AllowedReplicas, ServingReplica, check_readable, read_error_code, serving_replica,
};
use crate::limits::sizes::{DECOMPRESSED_BYTES, QUICK_EFFORT_MAX, ordinary_decoder_bytes};
use crate::request::context::RequestContext;

/// The end of what the client may read.
pub const LATEST: i64 = -1;
/// The log's first offset.
pub const EARLIEST: i64 = -2;
/// The last offset in tiered storage (KIP-1005).
const LATEST_TIERED: i64 = -5;
/// The first offset not yet in tiered storage (KIP-1023).
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// First version whose response has leader epochs.
const EPOCHS_FROM: i16 = 4;
/// First version with OFFSET_NOT_AVAILABLE (KIP-207).
const NOT_AVAILABLE_FROM: i16 = 5;

/// A consumer's replica id.
const CONSUMER: i32 = -1;
/// The replica id of tools that inspect a single replica: followers serve them too.
const DEBUGGING: i32 = -2;

/// Which replicas may serve the request, and how far into the log.
#[derive(Debug, Clone, Copy)]
struct Scope {
    replicas: AllowedReplicas,
    up_to: ReadUpTo,
}

impl Scope {
    fn of(request: &ListOffsetsRequest) -> Scope {
        Scope {
            replicas: match request.replica_id {
                DEBUGGING => AllowedReplicas::Any,
                _ => AllowedReplicas::Leader,
            },
            up_to: match (request.replica_id, request.isolation_level) {
                (CONSUMER, 1) => ReadUpTo::LastStable,
                (CONSUMER, _) => ReadUpTo::HighWatermark,
                // Brokers and tools may see the log end.
                (_, _) => ReadUpTo::LogEnd,
            },
        }
    }
}

/// `None` if no offset matches.
type Found = Option<TimestampedOffset>;

/// Handles a ListOffsets request.
pub async fn list_offsets(
    context: RequestContext,
    request: ListOffsetsRequest,
) -> ListOffsetsResponse {
    let scope = Scope::of(&request);
    let mut mentions: BTreeMap<&String, BTreeMap<i32, usize>> = BTreeMap::new();
    for topic in &request.topics {
        let mentions = mentions.entry(&topic.name).or_default();
        for partition in &topic.partitions {
            *mentions.entry(partition.partition_index).or_default() += 1;
        }
    }

    let mut effort_left = QUICK_EFFORT_MAX;
    let mut response = ListOffsetsResponse::default();
    for topic in &request.topics {
        let mut results = Vec::with_capacity(topic.partitions.len());
        let mentions = &mentions[&topic.name];
        for partition in &topic.partitions {
            let found = if mentions[&partition.partition_index] > 1 {
                Err(ErrorCode::InvalidRequest)
            } else {
                find(&context, &topic.name, partition, scope, &mut effort_left).await
            };
            results.push(partition_result(partition.partition_index, found, context.version));
        }
        let topic = ListOffsetsTopicResponse { name: topic.name.clone(), partitions: results };
        response.topics.push(topic);
    }
    response
}

fn partition_result(
    partition_index: i32,
    found: Result<Found, ErrorCode>,
    version: i16,
) -> ListOffsetsPartitionResponse {
    let nothing = ListOffsetsPartitionResponse {
        partition_index,
        ..ListOffsetsPartitionResponse::default()
    };
    match found {
        Err(code) => ListOffsetsPartitionResponse { error_code: code.code(), ..nothing },
        Ok(None) => nothing,
        Ok(Some(found)) => ListOffsetsPartitionResponse {
            timestamp: found.timestamp.0,
            offset: found.offset.0,
            leader_epoch: if version >= EPOCHS_FROM { found.leader_epoch.0 } else { -1 },
            ..nothing
        },
    }
}

async fn find(
    context: &RequestContext,
    topic: &str,
    partition: &ListOffsetsPartition,
    Scope { replicas, up_to }: Scope,
    effort_left: &mut usize,
) -> Result<Found, ErrorCode> {
    if !is_supported_in(partition.timestamp, context.version) {
        return Err(ErrorCode::UnsupportedVersion);
    }

    let image = context.broker.host.image();
    let topic_id = image.topics.id_of(topic).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    check_readable(&image, topic_id)?;

    let id = TopicIdPartition { topic_id, partition: PartitionIndex(partition.partition_index) };
    let current = LeaderEpoch(partition.current_leader_epoch);
    let running = context.broker.partitions.get(&id);
    let found = serving_replica(running, &image, id, current, replicas)?;
    let ServingReplica { handle, view, serving, lacks_tail } = found;
    // During a truncation, the last stable offset falls to the log's start for a moment.
    let is_unstable = up_to == ReadUpTo::LastStable && handle.shared().is_truncating();
    // The high watermark may catch up right after the lookup has read an older one.
    let was_behind = view.is_behind_its_takeover();

    let broker = &context.broker;
    let found = lookup(context, &view, partition.timestamp, up_to, effort_left).await;
    let found = found.map_err(|error| {
        broker.host.log_limits.offsets.admit(broker.host.clock.now(), |suppressed| {
            tracing::warn!(partition = %id, %error, suppressed, "an offset lookup failed");
        });
        read_error_code(&broker.host, id, &error)
    })?;
    if view.serving() != serving {
        return Err(ErrorCode::NotLeaderOrFollower);
    }

    let near_end = found.is_none() || partition.timestamp == LATEST;
    let is_end_unknown = lacks_tail || is_unstable || was_behind || view.is_behind_its_takeover();
    if near_end && up_to != ReadUpTo::LogEnd && is_end_unknown {
        return Err(if context.version >= NOT_AVAILABLE_FROM {
            ErrorCode::OffsetNotAvailable
        } else {
            ErrorCode::LeaderNotAvailable
        });
    }
    Ok(found)
}

/// Whether a version supports this timestamp: the special values were added one by one.
fn is_supported_in(timestamp: i64, version: i16) -> bool {
    match timestamp {
        LATEST | EARLIEST | LAST_WRITE => true,
        MAX_TIMESTAMP => version >= 7,
        EARLIEST_LOCAL => version >= 8,
        LATEST_TIERED => version >= 9,
        EARLIEST_PENDING_UPLOAD => version >= 11,
        time => time >= 0,
    }
}

async fn lookup(
    context: &RequestContext,
    view: &Arc<ReadView>,
    timestamp: i64,
    up_to: ReadUpTo,
    effort_left: &mut usize,
) -> Result<Found, LogError> {
    match timestamp {
        LATEST => Ok(Some(without_timestamp(view.bound(up_to), view.serving().leader_epoch))),
        EARLIEST | EARLIEST_LOCAL => {
            let start = view.log_start();
            Ok(Some(without_timestamp(start, view.epoch_at(start).unwrap_or(LeaderEpoch::NONE))))
        }
        // There is no tiered storage.
        LATEST_TIERED | EARLIEST_PENDING_UPLOAD => Ok(None),
        MAX_TIMESTAMP => {
            read(context, view, effort_left, move |view, mode, limits| {
                view.max_timestamp_within(up_to, mode, limits)
            })
            .await
        }
        LAST_WRITE => {
            read(context, view, effort_left, |view, mode, _| last_write(view, mode)).await
        }
        time => {
            read(context, view, effort_left, move |view, mode, limits| {
                view.offset_for_timestamp_within(TimestampMs(time), up_to, mode, limits)
            })
            .await
        }
    }
}

/// The time of the last write, with the end of what was committed.
fn last_write(view: &ReadView, mode: ReadMode) -> Result<Found, LogError> {
    if matches!(mode, ReadMode::CachedOnly) {
        return Err(LogError::WouldBlock);
    }

    let offset = view.high_watermark();
    let leader_epoch = view.serving().leader_epoch;
    Ok(view.last_write().map(|timestamp| TimestampedOffset { timestamp, offset, leader_epoch }))
}

fn without_timestamp(offset: Offset, leader_epoch: LeaderEpoch) -> TimestampedOffset {
    TimestampedOffset { timestamp: TimestampMs(-1), offset, leader_epoch }
}

/// Searches the page cache, or on a blocking thread if the data is not cached or takes more effort
/// to unpack than the request has left.
async fn read(
    context: &RequestContext,
    view: &Arc<ReadView>,
    effort_left: &mut usize,
    lookup: impl Fn(&ReadView, ReadMode, &mut SearchLimits) -> Result<Found, LogError>
    + Copy
    + Send
    + 'static,
) -> Result<Found, LogError> {
    let mut limits = SearchLimits { effort_left: *effort_left, ..SearchLimits::default() };
    let cached = lookup(view, ReadMode::CachedOnly, &mut limits);
    *effort_left = limits.effort_left;
    if !matches!(cached, Err(LogError::WouldBlock)) {
        return cached;
    }

    let search = move |decoder_bytes_max| {
        let view = Arc::clone(view);
        let mut limits = SearchLimits { effort_left: 0, decoder_bytes_max };
        move || lookup(&view, ReadMode::MayBlock, &mut limits)
    };
    let budgets = &context.broker.budgets;
    let memory = context.broker.host.memory;
    let ordinary = search(ordinary_decoder_bytes(memory));
    let mut found = budgets.long_lookups.run(context.session.owner(), ordinary).await;
    if matches!(found, Some(Err(LogError::DecoderTooLarge { .. }))) {
        let large = search(memory.size(DECOMPRESSED_BYTES));
        found = budgets.large_decoders.run(context.session.owner(), large).await;
    }
    found.unwrap_or(Err(LogError::WouldBlock))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn special_timestamps_require_their_minimum_version() {
        for (timestamp, first) in
            [(-1, 1), (-2, 1), (-3, 7), (-4, 8), (-5, 9), (-6, 11), (0, 1), (1_700_000_000_000, 1)]
        {
            assert!(is_supported_in(timestamp, first), "{timestamp}");
            assert!(first == 1 || !is_supported_in(timestamp, first - 1), "{timestamp}");
        }
        assert!(!is_supported_in(-7, 11));
    }

    #[test]
    fn response_fields_depend_on_the_request_version() {
        let found = TimestampedOffset {
            timestamp: TimestampMs(9),
            offset: Offset(7),
            leader_epoch: LeaderEpoch(3),
        };
        assert_eq!(partition_result(0, Ok(Some(found)), 3).leader_epoch, -1);
        assert_eq!(partition_result(0, Ok(Some(found)), 4).leader_epoch, 3);
        assert_eq!(partition_result(0, Ok(None), 4).offset, -1);
        assert_eq!(partition_result(0, Err(ErrorCode::OffsetNotAvailable), 5).error_code, 78);
    }
}
