//! Keeps the partitions of `mirror.offset.topics` below their copy limits. These topics store the
//! positions of applications, which must not arrive before the applications' output does.
//!
//! A partition that has reached its limit leaves the fetch session until the limit rises.

use std::time::Duration;

use bytes::Bytes;
use mirror::fetching::{Event, Outcome, Ticket};
use mirror::patterns::PatternSet;
use protocol::batch::BatchHeader;
use protocol::ids::{LeaderEpoch, Offset, TopicIdPartition};
use tokio::time::Instant;

use super::effects::Answer;
use super::{MirrorFetcherMsg, MirrorFetcherState};
use crate::host::Host;

/// How often a waiting partition's limit is checked.
const CHECK_PAUSE: Duration = Duration::from_millis(20);

/// A waiting partition is still fetched at this interval, so that its lag stays known.
const REFETCH_INTERVAL: Duration = Duration::from_secs(2);

/// For this long after a partition began to wait, fetches use a short maximum wait. A forwarded
/// write can be fetched just before its Produce response raises the limit, and its producer must
/// not have to wait for a long poll.
const SHORT_WAITS_FOR: Duration = Duration::from_millis(200);

/// The patterns of `mirror.offset.topics`, compiled again when the setting changes.
#[derive(Debug, Default)]
pub struct OffsetTopics {
    setting: Vec<String>,
    patterns: PatternSet,
}

impl OffsetTopics {
    pub fn reload(&mut self, host: &Host, mirror: &str) {
        let setting = host.image().offset_topics(mirror);
        if setting != self.setting {
            // The controller has validated the patterns.
            self.patterns = PatternSet::new(&setting).unwrap_or_default();
            self.setting = setting;
        }
    }
}

/// A partition whose next batch lies above its copy limit.
#[derive(Debug, Clone, Copy)]
pub struct AwaitedLimit {
    /// The limit that was too low.
    limit: Offset,
    /// When the partition began to wait.
    since: Instant,
}

/// The copy limit of a partition, if it has one.
pub fn copy_limit(fetcher: &MirrorFetcherState, id: TopicIdPartition) -> Option<Offset> {
    let topic = &fetcher.partitions.get(&id)?.partition.topic;
    if !fetcher.offset_topics.patterns.matches(topic) {
        return None;
    }

    // No application reads a replacement. It stays as it is once the topic that it replaces is
    // closed, so that the records to which its positions refer can catch up.
    let image = fetcher.host.image();
    if let Some(replaced) = image.policy(id.topic_id).replaces {
        return (!image.policy(replaced.topic_id).is_readable).then_some(Offset::ZERO);
    }

    let running = fetcher.running.get(&id);
    Some(running.map_or(Offset::ZERO, |running| running.shared().copy_limit.get()))
}

/// Removes the batches above the partition's limit. Returns the limit if there were any.
pub fn apply_copy_limit(
    fetcher: &MirrorFetcherState,
    id: TopicIdPartition,
    records: &mut Bytes,
) -> Option<Offset> {
    let limit = copy_limit(fetcher, id)?;
    let length = first_batch_above(records, limit)?;
    records.truncate(length);
    Some(limit)
}

/// Begins to wait for a higher limit.
pub fn watch(
    fetcher: &mut MirrorFetcherState,
    id: TopicIdPartition,
    ticket: Ticket,
    limit: Offset,
) {
    let since = Instant::now();
    fetcher.pacing.short_until = fetcher.pacing.short_until.max(since + SHORT_WAITS_FOR);
    check_soon(fetcher, id, ticket, AwaitedLimit { limit, since });
}

/// Reports a partition as caught up if an append has just reached its limit: it may go no further.
/// `epoch` is the highest among the appended batches, and `NONE` if there were none.
pub fn on_appended(
    fetcher: &MirrorFetcherState,
    id: TopicIdPartition,
    log_end: Offset,
    epoch: LeaderEpoch,
) {
    if copy_limit(fetcher, id) == Some(log_end) && epoch != LeaderEpoch::NONE {
        let now = fetcher.host.clock.now();
        fetcher.shared.offsets.observe(id, log_end, log_end, now, &fetcher.link.last_response);
    }
}

fn check_soon(
    fetcher: &MirrorFetcherState,
    id: TopicIdPartition,
    ticket: Ticket,
    awaited: AwaitedLimit,
) {
    let check = MirrorFetcherMsg::Answered(id, ticket, Answer::LimitCheck(awaited));
    fetcher.tasks.send_after(CHECK_PAUSE, check);
}

pub(super) fn on_limit_check(
    fetcher: &mut MirrorFetcherState,
    id: TopicIdPartition,
    ticket: Ticket,
    awaited: AwaitedLimit,
) {
    let is_unchanged = copy_limit(fetcher, id) == Some(awaited.limit);
    if is_unchanged && awaited.since.elapsed() < REFETCH_INTERVAL {
        return check_soon(fetcher, id, ticket, awaited);
    }

    fetcher.step(id, Event::Finished(ticket, Outcome::PauseOver));
    fetcher.wake_if_idle();
}

/// The position in `records` of the first batch that ends above `limit`.
fn first_batch_above(records: &[u8], limit: Offset) -> Option<usize> {
    let mut position = 0;
    loop {
        let header = BatchHeader::parse(records.get(position..)?).ok()?;
        if header.next_offset() > limit {
            return Some(position);
        }
        position += header.size_in_bytes();
    }
}
