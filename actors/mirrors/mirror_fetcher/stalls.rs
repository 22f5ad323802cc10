//! Notices when the source has more records of a partition, but its responses bring none. The
//! fetcher then asks for less of that partition, and shows the reason. It never skips offsets.
//!
//! A session leaves out the partitions without records, so this compares positions over time. A
//! partition may also just wait for its turn: Kafka may read only one from tiered storage
//! in each fetch. So a tiered partition has stalled only if no other tiered one moves, and any
//! other partition only if none moves.

use std::collections::BTreeMap;
use std::time::Duration;

use mirror::empty_fetch::{Cause, FetchSize};
use mirror::problem::Problem;
use net::Client;
use protocol::api::ApiKey;
use protocol::ids::{Offset, PartitionIndex, TopicId, TopicIdPartition};
use protocol::messages::{FetchRequest, ListOffsetsRequest, ListOffsetsResponse};
use protocol::queries::{EARLIEST_LOCAL, EARLIEST_LOCAL_VERSION};
use tokio::time::Instant;

use super::{MirrorFetcherMsg, MirrorFetcherState};
use crate::mirrors::source::{CallError, SOURCE_TIMEOUT};
use crate::partition::mirror::holes::source_may_compact;
use crate::partition::mirror::services::SourcePartition;

/// How long a position must stay before the leader is asked where its local log begins.
const CHECK_INTERVAL: Duration = Duration::from_secs(4);

/// How long a stall must last before it counts without a known cause.
const UNEXPLAINED_AFTER: Duration = Duration::from_secs(20);

/// For each stalled partition, where its leader's local log begins, if the leader has said so.
pub(super) type LocalStarts = BTreeMap<TopicIdPartition, Option<Offset>>;

/// The progress of a fetcher's partitions that are behind.
#[derive(Debug, Default)]
pub(super) struct Stalls {
    partitions: BTreeMap<TopicIdPartition, Progress>,
    checked_at: Option<Instant>,
    /// When any of them last moved, and when one in tiered storage did.
    moved_at: Option<Instant>,
    tier_moved_at: Option<Instant>,
}

#[derive(Debug)]
struct Progress {
    offset: Offset,
    since: Instant,
    /// The leader's last answer; zero before the first.
    local_start: Offset,
    size: FetchSize,
}

impl Progress {
    fn new(offset: Offset, since: Instant) -> Progress {
        Progress { offset, since, local_start: Offset::ZERO, size: FetchSize::default() }
    }

    fn is_tiered(&self) -> bool {
        self.offset < self.local_start
    }
}

impl Stalls {
    /// Reduces the limits of the partitions that have stalled. The request has our topic ids.
    pub(super) fn limit(&self, request: &mut FetchRequest) {
        for topic in &mut request.topics {
            let topic_id = TopicId(topic.topic_id);
            for fetch in &mut topic.partitions {
                let id = TopicIdPartition { topic_id, partition: PartitionIndex(fetch.partition) };
                if let Some(progress) = self.partitions.get(&id) {
                    fetch.partition_max_bytes = progress.size.of(fetch.partition_max_bytes);
                }
            }
        }
    }

    /// Notes which partitions have moved. `position` returns `None` for those to leave alone.
    fn follow(
        &mut self,
        position: impl Fn(TopicIdPartition, &Progress) -> Option<Offset>,
        now: Instant,
    ) {
        for (id, progress) in &mut self.partitions {
            let Some(offset) = position(*id, progress).filter(|at| *at != progress.offset) else {
                continue;
            };
            self.moved_at = Some(now);
            if progress.is_tiered() {
                self.tier_moved_at = Some(now);
            }
            progress.offset = offset;
            progress.since = now;
            progress.size.on_batch();
        }
    }

    /// Takes the leader's answer about a partition. If that has stalled, shrinks its fetches and
    /// returns the cause.
    fn on_local_start(
        &mut self,
        id: TopicIdPartition,
        local_start: Option<Offset>,
        now: Instant,
    ) -> Option<(Offset, Cause)> {
        let has_rested =
            |at: Option<Instant>, time: Duration| at.is_none_or(|at| now - at >= time);
        let progress = self.partitions.get_mut(&id)?;
        // Until the first answer, the moves of other tiered partitions were not recognized.
        let was_tiered = progress.is_tiered();
        progress.local_start = local_start.unwrap_or(progress.local_start);

        let (cause, moved_at, time) = match local_start {
            _ if progress.is_tiered() && !was_tiered => return None,
            _ if progress.is_tiered() => (Cause::Tiered, self.tier_moved_at, CHECK_INTERVAL),
            Some(_) => (Cause::Unexplained, self.moved_at, UNEXPLAINED_AFTER),
            None => (Cause::Unchecked, self.moved_at, UNEXPLAINED_AFTER),
        };
        if !has_rested(moved_at.max(Some(progress.since)), time) {
            return None;
        }

        progress.size.shrink();
        Some((progress.offset, cause))
    }
}

/// Runs after each response. A quota on the client explains a stall, and is reported as such.
pub(super) fn check_for_stall(fetcher: &mut MirrorFetcherState, is_throttled: bool) {
    let MirrorFetcherState { stalls, session, sizing, .. } = fetcher;
    let now = Instant::now();
    if is_throttled {
        stalls.moved_at = Some(now);
        stalls.tier_moved_at = Some(now);
    }

    // Reduced fetches grow back with each response. The others need only be followed at a check.
    let is_due = stalls.checked_at.is_none_or(|at| now - at >= CHECK_INTERVAL);
    let position = |id: TopicIdPartition, progress: &Progress| {
        let is_followed = is_due || progress.size.is_reduced();
        Some(is_followed.then(|| session.position(id))??.offset)
    };
    stalls.follow(position, now);
    if !is_due {
        return;
    }

    stalls.checked_at = Some(now);
    let mut earlier = std::mem::take(&mut stalls.partitions);
    for id in sizing.behind().filter(|id| session.is_wanted(*id)) {
        let new = || Some(Progress::new(session.position(id)?.offset, now));
        stalls.partitions.extend(earlier.remove(&id).or_else(new).map(|progress| (id, progress)));
    }
    for (id, _) in earlier.into_iter().filter(|(_, progress)| progress.size.is_reduced()) {
        session.resize(id);
    }

    query_local_starts(fetcher, now);
}

fn query_local_starts(fetcher: &MirrorFetcherState, now: Instant) {
    let known = fetcher.stalls.partitions.iter();
    let stalled: Vec<SourcePartition> = known
        .filter(|(_, progress)| now - progress.since >= CHECK_INTERVAL)
        .filter_map(|(id, _)| Some(fetcher.partitions.get(id)?.partition.clone()))
        .collect();
    if stalled.is_empty() {
        return;
    }

    let client = fetcher.client.clone();
    let broker = fetcher.id.broker;
    fetcher.tasks.spawn(async move {
        let starts = local_starts(&client, broker, &stalled).await.unwrap_or_else(|error| {
            tracing::debug!(broker, ?error, "the start of local logs is unknown");
            stalled.iter().map(|source| (source.id(), None)).collect()
        });
        MirrorFetcherMsg::LocalStartsFound(starts)
    });
}

pub(super) fn on_local_starts_found(fetcher: &mut MirrorFetcherState, starts: LocalStarts) {
    let MirrorFetcherState { stalls, session, partitions, host, shared, id, .. } = fetcher;
    let now = Instant::now();
    stalls.follow(|id, _| Some(session.position(id)?.offset), now);
    if id.throttled {
        // Any partition can use up the rate for the others.
        stalls.tier_moved_at = stalls.moved_at;
    }

    let settings = host.settings();
    let mut first_cause = None;
    for (id, start) in starts {
        let Some(assigned) = partitions.get(&id).filter(|_| session.is_wanted(id)) else {
            continue;
        };
        let Some((offset, cause)) = stalls.on_local_start(id, start, now) else { continue };
        session.resize(id);

        let is_compacted = source_may_compact(settings.topic(&assigned.partition.topic));
        if cause == Cause::Tiered || !is_compacted {
            if shared.offsets.fetch_failure(id).is_none() {
                first_cause = Some(cause);
            }
            let problem = Problem::other(cause.describe(offset.0));
            shared.offsets.record_blocked_offset(id, offset, problem);
        }
    }

    if let Some(cause) = first_cause {
        let mirror = &shared.name;
        let broker = id.broker;
        tracing::warn!(%mirror, broker, %cause, "records of the source cannot be read");
    }
}

async fn local_starts(
    client: &Client,
    leader: i32,
    partitions: &[SourcePartition],
) -> Result<LocalStarts, CallError> {
    let link = client.reconnecting(leader, 0);
    let connection = link.connection(SOURCE_TIMEOUT).await?;
    if connection.version(ApiKey::ListOffsets) < Some(EARLIEST_LOCAL_VERSION) {
        return Ok(partitions.iter().map(|source| (source.id(), Some(Offset::ZERO))).collect());
    }

    let names = partitions.iter().map(|source| (source.topic.as_str(), source.partition.0));
    let request = ListOffsetsRequest::for_partitions(names, EARLIEST_LOCAL);
    let response = client.call(leader, request, SOURCE_TIMEOUT).await?;
    let response = ListOffsetsResponse::try_from(response)?;

    let rows = response.results().filter(|(_, row)| row.error_code == 0 && row.offset >= 0);
    let starts: BTreeMap<(&str, i32), Offset> =
        rows.map(|(topic, row)| ((topic, row.partition_index), Offset(row.offset))).collect();
    let found = partitions.iter().map(|source| {
        (source.id(), starts.get(&(source.topic.as_str(), source.partition.0)).copied())
    });
    Ok(found.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIERED: Option<Offset> = Some(Offset(1_000));

    fn id(index: i32) -> TopicIdPartition {
        TopicIdPartition { topic_id: TopicId::ZERO, partition: PartitionIndex(index) }
    }

    /// What is found for partition 0, which stays, at the sixth check. Partition 1 may move.
    fn cause(starts: [Option<Offset>; 2], neighbour_moves: bool) -> Option<Cause> {
        let mut now = Instant::now();
        let partitions = [0, 1].map(|index| (id(index), Progress::new(Offset(0), now))).into();
        let mut stalls = Stalls { partitions, ..Stalls::default() };
        let mut found = None;
        for check in 0..6 {
            now += CHECK_INTERVAL;
            stalls.follow(|at, _| (at == id(1) && neighbour_moves).then_some(Offset(check)), now);
            stalls.on_local_start(id(1), starts[1], now);
            found = stalls.on_local_start(id(0), starts[0], now);
        }

        assert_eq!(stalls.partitions[&id(0)].size.is_reduced(), found.is_some());
        assert!(!neighbour_moves || !stalls.partitions[&id(1)].size.is_reduced());
        found.map(|(_, cause)| cause)
    }

    #[test]
    fn tiered_partition_stalls_beside_a_busy_one_unless_that_is_tiered_too() {
        assert_eq!(cause([TIERED, Some(Offset::ZERO)], true), Some(Cause::Tiered));
        assert_eq!(cause([TIERED, TIERED], false), Some(Cause::Tiered));
        assert_eq!(cause([TIERED, TIERED], true), None);
    }

    #[test]
    fn stall_without_a_known_cause_counts_once_nothing_moves() {
        assert_eq!(cause([Some(Offset::ZERO); 2], false), Some(Cause::Unexplained));
        assert_eq!(cause([None; 2], false), Some(Cause::Unchecked));
        assert_eq!(cause([None; 2], true), None);
    }
}
