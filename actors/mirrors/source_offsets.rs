//! Caches the source's offsets for DescribeMirrors, as last seen by a fetch or a query, and the
//! reason why a source leader is unreachable or its fetches fail. It never contacts the source;
//! `mirror::describe` computes the lag.

mod fetch_failure;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mirror::describe::{Lag, LagTracker, LastEnd};
use mirror::problem::Problem;
use parking_lot::Mutex;
use protocol::ids::{Offset, TimestampMs, TopicIdPartition};

use crate::runtime::clock::SharedMoment;
use fetch_failure::FetchFailure;

/// How long after a stop the source's end offset may still be queried to compute the loss. Later,
/// it would say nothing about the stop.
const STOPPED_RECENTLY_MS: i64 = 30_000;

/// How long queries to a source are suspended after one got no response.
const SILENCE_MS: i64 = 3_000;

/// The last values of every partition that was fetched here. They survive a source outage.
#[derive(Debug, Default)]
pub struct SourceOffsets {
    seen: Mutex<BTreeMap<TopicIdPartition, PartitionOffsets>>,
    /// When a query for end offsets last got no response.
    silent_at: SharedMoment,
    /// Since when the source is down; `NONE` if it is not.
    down_since: SharedMoment,
}

#[derive(Debug, Default)]
struct PartitionOffsets {
    tracker: LagTracker,
    /// The last response in the partition's fetch session: a response that leaves a partition out
    /// means that nothing changed.
    session: Option<SharedMoment>,
    /// When it was stopped without a recent source end offset.
    stopped_at: Option<TimestampMs>,
    /// Why the last request for it got no response, or only a temporary error.
    obstacle: Option<Arc<Problem>>,
    /// Why the leader's responses bring no records.
    fetch_failure: Option<FetchFailure>,
    /// When the source last reported or confirmed its end, apart from the current session.
    contact_at: Option<TimestampMs>,
    /// The round trip to its leader, while it is fetched.
    round_trip_ms: Option<i32>,
}

/// What this node last saw of a partition's end at the source.
#[derive(Clone, Copy, Debug)]
pub(super) struct SeenEnd {
    pub(super) end: LastEnd,
    /// When the source last reported or confirmed it, in monotonic time.
    pub(super) at: TimestampMs,
    /// Whether a fetch session has the partition, and so reports the next change.
    pub(super) is_fetched: bool,
}

impl PartitionOffsets {
    fn last_contact(&self) -> Option<TimestampMs> {
        self.contact_at.max(self.session.as_ref().map(SharedMoment::get))
    }

    fn leave_session(&mut self) -> Option<SharedMoment> {
        self.contact_at = self.last_contact();
        self.round_trip_ms = None;
        self.session.take()
    }
}

impl SourceOffsets {
    /// Records a partition's high watermark at the source and our log end after the append.
    pub(crate) fn observe(
        &self,
        partition: TopicIdPartition,
        high_watermark: Offset,
        log_end: Offset,
        now: TimestampMs,
        session: &SharedMoment,
    ) {
        let mut all = self.seen.lock();
        let seen = all.entry(partition).or_default();
        seen.tracker.observe(high_watermark, log_end, now);
        seen.contact_at = Some(now);
        seen.obstacle = None;
        seen.fetch_failure.take_if(|failure| failure.is_over(high_watermark, log_end));
        if !seen.session.as_ref().is_some_and(|known| known.ptr_eq(session)) {
            seen.session = Some(session.clone());
        }
    }

    /// Records a partition's high watermark at the source, as returned by a query.
    pub(crate) fn record_queried_end(
        &self,
        partition: TopicIdPartition,
        high_watermark: Offset,
        log_end: Offset,
        now: TimestampMs,
    ) {
        let mut all = self.seen.lock();
        let seen = all.entry(partition).or_default();
        seen.tracker.observe(high_watermark, log_end, now);
        seen.contact_at = Some(now);
        seen.stopped_at = None;
    }

    /// Records since when the source is down, if it is. The obstacles of an outage end with it,
    /// also those of partitions that were stopped meanwhile and send no requests.
    pub(crate) fn set_down_since(&self, since: Option<TimestampMs>) {
        if since.is_none() && self.down_since().is_some() {
            for seen in self.seen.lock().values_mut() {
                seen.obstacle = None;
            }
        }
        self.down_since.set(since.unwrap_or(TimestampMs::NONE));
    }

    fn down_since(&self) -> Option<TimestampMs> {
        Some(self.down_since.get()).filter(|since| *since != TimestampMs::NONE)
    }

    /// Records that a query got no response: no more are sent for a while.
    pub(crate) fn record_timeout(&self, now: TimestampMs) {
        self.silent_at.set(now);
    }

    /// Whether the source may be queried now.
    pub(crate) fn may_query(&self, now: TimestampMs) -> bool {
        let silent_at = self.silent_at.get();
        silent_at == TimestampMs::NONE || now.0 - silent_at.0 >= SILENCE_MS
    }

    /// Whether the source end offset of a partition that is not being stopped needs a query: no
    /// fetch has reported it for `age_max_ms`.
    pub(crate) fn is_outdated(
        &self,
        partition: TopicIdPartition,
        now: TimestampMs,
        age_max_ms: i64,
    ) -> bool {
        self.seen.lock().get(&partition).is_none_or(|seen| {
            let responded_at = seen.session.as_ref().map(SharedMoment::get);
            responded_at.is_none_or(|time| now.0 - time.0 > age_max_ms)
                && seen.tracker.is_outdated(now, age_max_ms)
        })
    }

    /// Whether the source end offset of a partition that was just stopped needs a query.
    pub(crate) fn is_missing(&self, partition: TopicIdPartition, now: TimestampMs) -> bool {
        let stopped_at = self.seen.lock().get(&partition).and_then(|seen| seen.stopped_at);
        stopped_at.is_some_and(|time| now.0 - time.0 < STOPPED_RECENTLY_MS)
    }

    /// Fetching of the partition begins: the lag is unknown until the first response.
    pub(crate) fn begin(&self, partition: TopicIdPartition, now: TimestampMs) {
        let mut all = self.seen.lock();
        let seen = all.entry(partition).or_default();
        seen.tracker.begin(now);
        seen.fetch_failure = None;
        seen.leave_session();
        seen.stopped_at = None;
    }

    /// The source has responded without the partition's end: the lag is unknown until it has one.
    pub(crate) fn doubt_end(&self, partition: TopicIdPartition, now: TimestampMs) {
        let mut all = self.seen.lock();
        let tracker = &mut all.entry(partition).or_default().tracker;
        if !tracker.awaits_first_response() {
            tracker.begin(now);
        }
    }

    /// Whether all that is known of the partition predates the start of its fetching.
    pub(crate) fn awaits_first_response(&self, partition: TopicIdPartition) -> bool {
        self.seen.lock().get(&partition).is_some_and(|seen| seen.tracker.awaits_first_response())
    }

    /// Fetching of the partition ends.
    pub fn end(&self, partition: TopicIdPartition) {
        if let Some(seen) = self.seen.lock().get_mut(&partition) {
            let responded_at =
                seen.leave_session().map_or(TimestampMs::NONE, |session| session.get());
            seen.tracker.end(responded_at.max(self.down_since.get()));
        }
    }

    /// The partition is stopped or paused though no fetch has reported its end lately. That end is
    /// queried once more, unless the source has been down since then.
    pub(crate) fn outdate(&self, partition: TopicIdPartition, now: TimestampMs) {
        let mut all = self.seen.lock();
        let seen = all.entry(partition).or_default();
        seen.stopped_at = (!seen.tracker.is_final(self.down_since())).then_some(now);
    }

    /// Forgets the ends of partitions that are started again, unless they were fetched since.
    pub(super) fn forget_ends(&self, is_started: impl Fn(TopicIdPartition) -> bool) {
        for (partition, seen) in self.seen.lock().iter_mut() {
            if is_started(*partition) && seen.session.is_none() {
                seen.tracker.forget();
            }
        }
    }

    /// Calls `visit` for each partition whose end is known.
    pub(super) fn each_end(&self, mut visit: impl FnMut(TopicIdPartition, SeenEnd)) {
        for (partition, seen) in self.seen.lock().iter() {
            if let Some((end, at)) = seen.tracker.last_end().zip(seen.last_contact()) {
                visit(*partition, SeenEnd { end, at, is_fetched: seen.session.is_some() });
            }
        }
    }

    /// The partition left this session, whose responses no longer count for it. Another fetcher
    /// may have it by now.
    pub(crate) fn release(&self, partition: TopicIdPartition, session: &SharedMoment) {
        if let Some(seen) = self.seen.lock().get_mut(&partition)
            && seen.session.as_ref().is_some_and(|known| known.ptr_eq(session))
        {
            seen.leave_session();
        }
    }

    /// Keeps only the partitions for which `wanted` is true.
    pub fn retain(&self, wanted: impl Fn(TopicIdPartition) -> bool) {
        self.seen.lock().retain(|partition, _| wanted(*partition));
    }

    /// Records why the leader of these partitions at the source cannot be found or reached.
    pub(crate) fn set_obstacle(
        &self,
        partitions: impl Iterator<Item = TopicIdPartition>,
        reason: Problem,
    ) {
        let reason = Arc::new(reason);
        let mut all = self.seen.lock();
        for partition in partitions {
            all.entry(partition).or_default().obstacle = Some(Arc::clone(&reason));
        }
    }

    /// The leader of these partitions responds again.
    pub fn clear_obstacles(&self, partitions: impl Iterator<Item = TopicIdPartition>) {
        let mut all = self.seen.lock();
        for partition in partitions {
            if let Some(seen) = all.get_mut(&partition) {
                seen.obstacle = None;
            }
        }
    }

    /// Why a partition's leader at the source cannot be found or reached, if it cannot.
    pub(crate) fn obstacle(&self, partition: TopicIdPartition) -> Option<Problem> {
        self.seen.lock().get(&partition)?.obstacle.as_deref().cloned()
    }

    /// When the source last reported or confirmed the partition's end, in monotonic time.
    pub(crate) fn last_contact(&self, partition: TopicIdPartition) -> Option<TimestampMs> {
        self.seen.lock().get(&partition)?.last_contact()
    }

    /// Records the round trip to the leader of these partitions.
    pub(crate) fn set_round_trip(
        &self,
        partitions: impl Iterator<Item = TopicIdPartition>,
        round_trip: Option<Duration>,
    ) {
        let round_trip_ms = round_trip.and_then(|time| time.as_millis().try_into().ok());
        let mut all = self.seen.lock();
        for partition in partitions {
            all.entry(partition).and_modify(|seen| seen.round_trip_ms = round_trip_ms);
        }
    }

    /// The round trip to the leader of a partition that is fetched, unless it is unreachable.
    pub(crate) fn round_trip_ms(&self, partition: TopicIdPartition) -> Option<i32> {
        self.seen.lock().get(&partition).filter(|seen| seen.obstacle.is_none())?.round_trip_ms
    }

    /// The lag to show for a partition whose log here ends at `log_end`.
    pub fn lag(&self, partition: TopicIdPartition, log_end: Offset, now: TimestampMs) -> Lag {
        let mut all = self.seen.lock();
        let Some(seen) = all.get_mut(&partition) else {
            return LagTracker::default().lag(log_end, now);
        };
        // A response without the partition means that it has no new records, or that other
        // partitions have filled the response.
        if let Some(responded_at) = seen.session.as_ref().map(SharedMoment::get)
            && responded_at <= now
        {
            seen.tracker.confirm(log_end, responded_at);
        }
        seen.tracker.lag(log_end, now)
    }
}

#[cfg(test)]
mod tests {
    use protocol::ids::{PartitionIndex, TopicId};

    use super::*;

    const AT: TopicIdPartition =
        TopicIdPartition { topic_id: TopicId::ZERO, partition: PartitionIndex(0) };

    #[test]
    fn offset_age_of_an_idle_partition_follows_its_fetch_session() {
        let offsets = SourceOffsets::default();
        let session = SharedMoment::default();
        assert_eq!(offsets.lag(AT, Offset(5), TimestampMs(1)).source_offset, -1);
        offsets.observe(AT, Offset(10), Offset(10), TimestampMs(1_000), &session);
        session.set(TimestampMs(9_000));
        let lag = offsets.lag(AT, Offset(10), TimestampMs(9_500));
        assert_eq!((lag.source_offset, lag.lag, lag.source_offset_age_ms), (10, 0, 500));
        offsets.release(AT, &session);
        session.set(TimestampMs(20_000));
        let lag = offsets.lag(AT, Offset(10), TimestampMs(20_000));
        assert_eq!(lag.source_offset_age_ms, 11_000);
    }

    #[test]
    fn a_lag_from_before_a_stop_is_not_shown_after_the_next_start() {
        let offsets = SourceOffsets::default();
        let session = SharedMoment::default();
        offsets.observe(AT, Offset(0), Offset(0), TimestampMs(1_000), &session);
        offsets.release(AT, &session);
        offsets.begin(AT, TimestampMs(1_100));
        let lag = offsets.lag(AT, Offset(0), TimestampMs(1_200));
        assert_eq!((lag.source_offset, lag.lag, lag.source_offset_age_ms), (0, -1, 100));
        offsets.end(AT);
        let lag = offsets.lag(AT, Offset(0), TimestampMs(9_200));
        assert_eq!((lag.lag, lag.source_offset_age_ms), (0, 8_200), "stopped without a response");
        let lag = offsets.lag(AT, Offset(0), TimestampMs(1_300)).while_copying();
        assert_eq!((lag.source_offset, lag.lag), (0, -1), "started, but not fetched yet");
        offsets.begin(AT, TimestampMs(9_300));
        offsets.observe(AT, Offset(300), Offset(300), TimestampMs(9_400), &session);
        let lag = offsets.lag(AT, Offset(300), TimestampMs(9_500)).while_copying();
        assert_eq!((lag.source_offset, lag.lag), (300, 0));
    }

    #[test]
    fn end_outlasts_a_resume_but_not_a_start_after_a_stop() {
        let offsets = SourceOffsets::default();
        let session = SharedMoment::default();
        let shown = || offsets.lag(AT, Offset(2), TimestampMs(60_010)).source_offset;
        offsets.observe(AT, Offset(19), Offset(2), TimestampMs(1_000), &session);
        offsets.forget_ends(|_| true);
        assert_eq!(shown(), 19, "it was fetched since the start");

        offsets.end(AT);
        offsets.begin(AT, TimestampMs(60_000));
        assert_eq!(shown(), 19);

        offsets.forget_ends(|_| true);
        assert_eq!(shown(), -1);
    }

    #[test]
    fn offset_age_of_a_moved_partition_follows_its_new_fetch_session() {
        let offsets = SourceOffsets::default();
        let old = SharedMoment::default();
        let new = SharedMoment::default();
        offsets.observe(AT, Offset(10), Offset(10), TimestampMs(1_000), &old);
        offsets.observe(AT, Offset(10), Offset(10), TimestampMs(2_000), &new);
        offsets.release(AT, &old);
        new.set(TimestampMs(30_000));
        let lag = offsets.lag(AT, Offset(10), TimestampMs(30_100)).while_copying();
        assert_eq!((lag.lag, lag.source_offset_age_ms), (0, 100));
    }

    #[test]
    fn offset_age_of_a_lagging_partition_follows_its_fetch_session() {
        let offsets = SourceOffsets::default();
        let session = SharedMoment::default();
        offsets.observe(AT, Offset(10), Offset(4), TimestampMs(1_000), &session);
        // During a large first copy other partitions fill the responses.
        session.set(TimestampMs(9_000));
        let lag = offsets.lag(AT, Offset(4), TimestampMs(9_200)).while_copying();
        assert_eq!((lag.lag, lag.lag_ms, lag.source_offset_age_ms), (6, 8_200, 200));
        let lag = offsets.lag(AT, Offset(4), TimestampMs(14_000)).while_copying();
        assert_eq!((lag.lag, lag.source_offset_age_ms), (-1, 5_000), "now the source is silent");
    }

    #[test]
    fn lag_at_a_stop_after_a_pause_uses_a_fresh_source_offset() {
        let offsets = SourceOffsets::default();
        let session = SharedMoment::default();
        let at = |now| TimestampMs(now);
        let lag = |now| offsets.lag(AT, Offset(100), at(now)).lag;
        offsets.observe(AT, Offset(100), Offset(100), at(1_000), &session);
        session.set(at(2_000));
        assert!(!offsets.is_outdated(AT, at(3_000), 1_500), "the session covers it");
        offsets.end(AT);
        assert!(offsets.is_outdated(AT, at(3_000), 1_500) && !offsets.is_missing(AT, at(3_000)));

        offsets.outdate(AT, at(60_000));
        assert_eq!(lag(60_000), 0, "a lower bound");
        assert!(offsets.is_missing(AT, at(61_000)) && !offsets.is_missing(AT, at(90_000)));
        offsets.record_queried_end(AT, Offset(600), Offset(100), at(61_000));
        assert_eq!(lag(99_000), 500);
        assert!(!offsets.is_missing(AT, at(61_000)), "no further query");
    }

    #[test]
    fn last_end_offset_is_queried_again_unless_the_source_went_down_right_after() {
        let offsets = SourceOffsets::default();
        let session = SharedMoment::default();
        offsets.observe(AT, Offset(100), Offset(60), TimestampMs(1_000), &session);
        // It was fetched until then, even if that was noticed later, and failed because of it.
        offsets.set_down_since(Some(TimestampMs(50_000)));
        offsets.end(AT);
        offsets.outdate(AT, TimestampMs(90_000));
        assert_eq!(offsets.lag(AT, Offset(60), TimestampMs(91_000)).lag, 40);
        assert!(!offsets.is_missing(AT, TimestampMs(91_000)));
        // One that was paused long before may have grown.
        offsets.set_down_since(Some(TimestampMs(95_000)));
        offsets.end(AT);
        offsets.outdate(AT, TimestampMs(99_000));
        assert!(offsets.is_missing(AT, TimestampMs(99_000)));
        assert_eq!(offsets.lag(AT, Offset(60), TimestampMs(99_000)).source_offset, 100);
    }

    #[test]
    fn queries_to_an_unresponsive_source_back_off() {
        let offsets = SourceOffsets::default();
        assert!(offsets.may_query(TimestampMs(5)));
        offsets.record_timeout(TimestampMs(5));
        assert!(!offsets.may_query(TimestampMs(3_004)) && offsets.may_query(TimestampMs(3_005)));
    }

    #[test]
    fn only_responses_update_the_last_contact_time() {
        let offsets = SourceOffsets::default();
        let session = SharedMoment::default();
        offsets.observe(AT, Offset(1), Offset(1), TimestampMs(1_000), &session);
        session.set(TimestampMs(2_000));
        offsets.set_down_since(Some(TimestampMs(50_000)));
        offsets.end(AT);
        offsets.begin(AT, TimestampMs(60_000));
        assert_eq!(offsets.last_contact(AT), Some(TimestampMs(2_000)));
    }

    #[test]
    fn an_obstacle_lasts_until_the_leader_responds() {
        let offsets = SourceOffsets::default();
        let session = SharedMoment::default();
        let is_obstructed = || offsets.obstacle(AT).is_some();
        for responds in [true, false] {
            offsets.set_obstacle([AT].into_iter(), Problem::other("no such host"));
            offsets.begin(AT, TimestampMs(1));
            offsets.end(AT);
            assert_eq!(offsets.obstacle(AT), Some(Problem::other("no such host")));
            if responds {
                offsets.observe(AT, Offset(1), Offset(1), TimestampMs(2), &session);
            } else {
                offsets.clear_obstacles([AT].into_iter());
            }
            assert!(!is_obstructed());
        }
    }

    #[test]
    fn obstacle_ends_with_an_outage_of_the_whole_source() {
        let offsets = SourceOffsets::default();
        offsets.set_obstacle([AT].into_iter(), Problem::other("connection refused"));
        let remains = [None, Some(TimestampMs(1)), None].map(|since| {
            offsets.set_down_since(since);
            offsets.obstacle(AT).is_some()
        });
        assert_eq!(remains, [true, true, false]);
    }
}
