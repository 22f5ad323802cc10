//! Computes the offsets and lag that describe shows for one partition, from what the fetcher
//! reported. It never contacts the source.

use protocol::ids::{Offset, TimestampMs};

/// Reported in place of the time of a topic's last offset sync, if that sync found no groups.
pub const NO_GROUPS: TimestampMs = TimestampMs(-2);

/// How long a lag counts as known after a fetch response. Later, the source may have grown.
pub const LAG_KNOWN_FOR_MS: i64 = 5_000;

/// For every this many partitions, a describe request waits 1 ms for stops to finish.
const AWAITED_PARTITIONS_PER_MS: usize = 2;

/// How long a description of this many partitions should wait for stops that are under way, in
/// milliseconds. Describing slows the stops down, and the cost of both grows with the number of
/// partitions. With a fixed wait, the total time would be quadratic.
#[must_use]
pub fn await_stops_ms(partitions: usize) -> i32 {
    i32::try_from(partitions / AWAITED_PARTITIONS_PER_MS).unwrap_or(i32::MAX)
}

/// The observations of the source that a mirror partition's leader has made since it became
/// leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LagTracker {
    source: Option<Observation>,
    caught_up_at: Option<TimestampMs>,
    /// Whether our log has ever caught up with the source's.
    was_complete: bool,
    /// When fetching began, if the source has not responded since.
    begun_at: Option<TimestampMs>,
    /// Whether fetching has ended since the source's last response.
    ended: bool,
}

/// The source's high watermark, and when it was seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Observation {
    high_watermark: Offset,
    at: TimestampMs,
    /// Whether our log ended below it then.
    is_ahead: bool,
}

/// The source's end offset as it was last seen, however long ago that was.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastEnd {
    pub offset: Offset,
    /// Since when our log has been behind the source's; `None` if it has reached `offset`.
    pub behind_since: Option<TimestampMs>,
    /// Our log has never caught up with the source's.
    pub copy_incomplete: bool,
}

/// One partition's offsets as a description returns them; −1 means unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lag {
    /// The source's high watermark.
    pub source_offset: i64,
    /// The log end offset of the local leader.
    pub destination_offset: i64,
    /// How many offsets the source is ahead; never negative once known.
    pub lag: i64,
    /// For how many milliseconds the partition has been behind; 0 if it is not.
    pub lag_ms: i64,
    /// The age of `source_offset` in milliseconds.
    pub source_offset_age_ms: i64,
    /// The source has responded, but our log has never caught up with it.
    pub copy_incomplete: bool,
    /// Fetching has ended since the last response: the source may have moved on.
    pub fetching_ended: bool,
}

impl Lag {
    /// The values for a partition that is not stopped. The lag is unknown if the source has not
    /// reported its end recently, or not since fetching last ended. That end stays visible,
    /// because it gives a lower bound of what a failover loses.
    #[must_use]
    pub fn while_copying(self) -> Lag {
        if self.source_offset_age_ms < LAG_KNOWN_FOR_MS && !self.fetching_ended {
            return self;
        }
        Lag { lag: -1, lag_ms: -1, ..self }
    }
}

impl LagTracker {
    /// Records a fetch response: the source's high watermark, and our log end after the append.
    pub fn observe(&mut self, high_watermark: Offset, log_end: Offset, now: TimestampMs) {
        self.source =
            Some(Observation { high_watermark, at: now, is_ahead: high_watermark > log_end });
        self.begun_at = None;
        self.ended = false;
        if log_end >= high_watermark {
            self.was_complete = true;
            self.caught_up_at = Some(now);
        } else if self.caught_up_at.is_none() {
            // A partition that has never caught up counts as behind since the first response.
            self.caught_up_at = Some(now);
        }
    }

    /// The source responded at `at`, and had nothing new about the partition.
    pub fn confirm(&mut self, log_end: Offset, confirmed_at: TimestampMs) {
        if let Some(seen) = self.source
            && confirmed_at > seen.at
        {
            self.observe(seen.high_watermark, log_end, confirmed_at);
        }
    }

    /// Fetching starts, perhaps again. The lag is unknown until the next response, because the
    /// source may have grown.
    pub fn begin(&mut self, now: TimestampMs) {
        self.begun_at = Some(now);
        self.ended = false;
    }

    /// Fetching ends; the last values stay visible. They hold until `at`, when the source last
    /// responded or went down.
    pub fn end(&mut self, ended_at: TimestampMs) {
        if let Some(seen) = self.source.as_mut().filter(|_| !self.ended) {
            seen.at = seen.at.max(ended_at);
        }
        self.begun_at = None;
        self.ended = true;
    }

    /// Forgets the source's end, which says nothing about a copy that begins anew after a stop.
    pub fn forget(&mut self) {
        self.source = None;
    }

    /// Whether the source has been down since its end was last seen, so that this end still holds.
    #[must_use]
    pub fn is_final(&self, down_since: Option<TimestampMs>) -> bool {
        self.source
            .zip(down_since)
            .is_some_and(|(seen, since)| seen.at.0 + LAG_KNOWN_FOR_MS >= since.0)
    }

    /// Whether the source has not responded since fetching began.
    #[must_use]
    pub fn awaits_first_response(&self) -> bool {
        self.begun_at.is_some()
    }

    /// The source's end, if it was ever seen.
    #[must_use]
    pub fn last_end(&self) -> Option<LastEnd> {
        self.source.map(|seen| LastEnd {
            offset: seen.high_watermark,
            behind_since: self.caught_up_at.filter(|_| seen.is_ahead),
            copy_incomplete: !self.was_complete,
        })
    }

    /// Whether the source's end offset has to be queried: no fetch has reported it for
    /// `age_max_ms`, or none will.
    #[must_use]
    pub fn is_outdated(&self, now: TimestampMs, age_max_ms: i64) -> bool {
        let is_old = |time: TimestampMs| now.0 - time.0 > age_max_ms;
        match (self.begun_at, self.source) {
            (Some(begun_at), _) => is_old(begun_at),
            (None, Some(seen)) => self.ended || is_old(seen.at),
            (None, None) => true,
        }
    }

    /// The values to show now, for a leader whose log ends at `log_end`.
    #[must_use]
    pub fn lag(&self, log_end: Offset, now: TimestampMs) -> Lag {
        let Some(seen) = self.source else {
            return Lag { destination_offset: log_end.0, ..LagTracker::unknown() };
        };
        let lag = seen.high_watermark.since(log_end).max(0);
        let behind_since = self.caught_up_at.unwrap_or(seen.at);
        let known = Lag {
            source_offset: seen.high_watermark.0,
            destination_offset: log_end.0,
            lag,
            lag_ms: if lag == 0 { 0 } else { (now.0 - behind_since.0).max(0) },
            source_offset_age_ms: (now.0 - seen.at.0).max(0),
            copy_incomplete: !self.was_complete,
            fetching_ended: self.ended,
        };
        match self.begun_at {
            None => known,
            Some(begun_at) => {
                let source_offset_age_ms = (now.0 - begun_at.0).max(0);
                Lag { lag: -1, lag_ms: -1, source_offset_age_ms, ..known }
            }
        }
    }

    /// The values for a partition without a leader: no offset is known.
    #[must_use]
    pub const fn unknown() -> Lag {
        Lag {
            source_offset: -1,
            destination_offset: -1,
            lag: -1,
            lag_ms: -1,
            source_offset_age_ms: -1,
            copy_incomplete: false,
            fetching_ended: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_is_unknown_before_the_source_responds() {
        let lag = LagTracker::default().lag(Offset(7), TimestampMs(1_000));
        assert_eq!((lag.source_offset, lag.destination_offset, lag.lag), (-1, 7, -1));
        assert_eq!((lag.lag_ms, lag.source_offset_age_ms), (-1, -1));
    }

    #[test]
    fn lag_is_the_offset_difference_and_never_negative() {
        let mut tracker = LagTracker::default();
        tracker.observe(Offset(100), Offset(40), TimestampMs(1_000));
        let lag = tracker.lag(Offset(60), TimestampMs(1_500));
        assert_eq!((lag.lag, lag.lag_ms, lag.source_offset_age_ms), (40, 500, 500));
        // Our log may have passed the last high watermark seen.
        assert_eq!(tracker.lag(Offset(120), TimestampMs(1_500)).lag, 0);
    }

    #[test]
    fn last_offsets_are_kept_while_the_source_is_down() {
        let mut tracker = LagTracker::default();
        tracker.observe(Offset(100), Offset(100), TimestampMs(1_000));
        let lag = tracker.lag(Offset(100), TimestampMs(61_000));
        assert_eq!((lag.source_offset, lag.lag, lag.lag_ms), (100, 0, 0));
        assert_eq!(lag.source_offset_age_ms, 60_000);
    }

    #[test]
    fn lag_is_reported_only_while_the_source_responds() {
        let mut tracker = LagTracker::default();
        tracker.observe(Offset(100), Offset(100), TimestampMs(1_000));
        let at = |now| tracker.lag(Offset(100), TimestampMs(now)).while_copying();
        assert_eq!((at(5_999).lag, at(5_999).lag_ms), (0, 0));
        let late = at(6_000);
        assert_eq!((late.lag, late.lag_ms, late.source_offset_age_ms), (-1, -1, 5_000));
        assert_eq!(late.source_offset, 100, "the last known value stays");
    }

    #[test]
    fn end_of_a_paused_partition_stays_known_until_it_is_forgotten() {
        let mut tracker = LagTracker::default();
        tracker.observe(Offset(100), Offset(100), TimestampMs(1_000));
        tracker.end(TimestampMs(1_000));
        tracker.observe(Offset(150), Offset(100), TimestampMs(9_000));

        let lag = tracker.lag(Offset(100), TimestampMs(86_409_000)).while_copying();
        assert_eq!((lag.source_offset, lag.lag, lag.source_offset_age_ms), (150, -1, 86_400_000));
        assert_eq!(tracker.last_end().unwrap().behind_since, Some(TimestampMs(1_000)));

        tracker.forget();
        assert_eq!(tracker.last_end(), None);
    }

    #[test]
    fn end_offsets_are_queried_for_partitions_that_are_not_fetched() {
        let mut tracker = LagTracker::default();
        let outdated = |tracker: &LagTracker, now| tracker.is_outdated(TimestampMs(now), 1_500);
        assert!(outdated(&tracker, 0));
        tracker.begin(TimestampMs(0));
        assert!(!outdated(&tracker, 1_500) && outdated(&tracker, 1_501));
        tracker.observe(Offset(1), Offset(1), TimestampMs(2_000));
        assert!(!outdated(&tracker, 3_500) && outdated(&tracker, 3_501), "it is throttled");
        tracker.end(TimestampMs(3_400));
        assert!(outdated(&tracker, 3_500), "it is paused");
    }

    #[test]
    fn first_copy_is_complete_once_it_has_reached_the_source_end() {
        let mut tracker = LagTracker::default();
        let incomplete =
            |tracker: &LagTracker| tracker.lag(Offset(0), TimestampMs(9)).copy_incomplete;
        assert!(!incomplete(&tracker), "nothing is known yet");
        tracker.observe(Offset(100), Offset(40), TimestampMs(1));
        assert!(incomplete(&tracker));
        tracker.observe(Offset(100), Offset(100), TimestampMs(2));
        tracker.observe(Offset(200), Offset(150), TimestampMs(3));
        assert!(!incomplete(&tracker), "a lag under load is no missing first copy");
    }
}
