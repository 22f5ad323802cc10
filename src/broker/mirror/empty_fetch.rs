//! Decides what a reader does when a Fetch returns no batch below the end of a log. It does no
//! I/O; `client::admin::empty_fetch` makes the queries, for the tools and for the brokers.
//!
//! Such a response looks the same whether compaction has removed the last records, or a remote
//! read of tiered storage was too slow or above its quota. So a reader skips offsets only on
//! evidence:
//!
//! - A later batch, or the log start in OFFSET_OUT_OF_RANGE. Neither response is empty.
//! - A repeated, unthrottled empty response for offsets that the broker reports as being on its
//!   own disk, if it knows no record there, and its log is or was compacted. See [`LogFacts`].
//!   A broker that cannot be asked may have tiered them, whatever the topic's policy.
//!
//! Otherwise it asks for fewer bytes, waits, and in the end fails with the [`Cause`].

use std::ops::Range;
use std::time::Duration;

use protocol::batch::{self, BatchHeader};
use protocol::messages::fetch_response::PartitionData;

/// The pause after the first empty response. It doubles up to [`PAUSE_MAX`].
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Fetches shrink to this size, the default of a producer's batch.
const FETCH_BYTES_MIN: i32 = 16 * 1024;
/// How often each empty response halves the size of fetches, and how often all do together.
const HALVINGS_PER_RESPONSE: u32 = 3;
const HALVINGS_MAX: u32 = 9;
/// After this many responses with records, fetches double in size again.
const SUCCESSES_PER_DOUBLING: u32 = 4;

/// Why an empty response does not show that its offsets have no records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    #[error("the broker holds them back, because of a quota or for lack of memory")]
    Throttled,
    #[error("the broker reports no offsets, perhaps because it is overloaded")]
    Busy,
    #[error("the leader names another replica to read from. Check its replica.selector.class")]
    Redirected,
    #[error("the broker returns no complete batch for that offset")]
    Incomplete,
    #[error(
        "they are in tiered storage, and the broker returns none. Raise its \
         remote.fetch.max.wait.ms or remote.log.manager.fetch.max.bytes.per.second"
    )]
    Tiered,
    #[error("the broker returns none, and does not answer questions about its log")]
    Unchecked,
    #[error(
        "the broker returns none, and nothing shows that compaction has removed them. If it has, \
         write a record to the partition"
    )]
    Unexplained,
}

impl Cause {
    /// The sentence for a reader that has stopped at `offset`.
    #[must_use]
    pub fn describe(self, offset: i64) -> String {
        format!("records from offset {offset} on cannot be read: {self}")
    }
}

/// Whether a response without an error has -1 for the end of the log, and so says nothing.
#[must_use]
pub fn is_busy(data: &PartitionData) -> bool {
    data.high_watermark < 0
}

/// A response without a batch, for an offset that may have one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EmptyFetch {
    /// The response itself shows that the broker has not read the log to its end.
    Withheld(Cause),
    /// Nothing was returned for these offsets, which end where the readable log does.
    Silent(Range<i64>),
}

impl EmptyFetch {
    /// Classifies the unthrottled response to a fetch of `offsets`, which end at the high
    /// watermark or the last stable offset. Returns `None` if there are no such offsets, or if the
    /// response has a batch for the reader, even a damaged one.
    #[must_use]
    pub fn of(data: &PartitionData, offsets: Range<i64>) -> Option<EmptyFetch> {
        let records = data.records.clone().unwrap_or_default();
        let has_batch = batch::split(records.clone()).any(|batch| match batch {
            Ok(batch) => batch.header.next_offset().0 > offsets.start,
            Err(error) => !matches!(error, batch::Error::Torn { .. }),
        });

        if is_busy(data) || (!has_batch && offsets.end < 0) {
            Some(EmptyFetch::Withheld(Cause::Busy))
        } else if has_batch || offsets.is_empty() {
            None
        } else if data.preferred_read_replica >= 0 {
            Some(EmptyFetch::Withheld(Cause::Redirected))
        } else if records.is_empty() {
            Some(EmptyFetch::Silent(offsets))
        } else {
            Some(EmptyFetch::Withheld(Cause::Incomplete))
        }
    }
}

/// What a leader has said about its log after an empty response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogFacts {
    /// Whether the topic's policy, or a gap in its log, is known to show compaction.
    pub is_compacted: bool,
    /// `None` if the broker cannot be asked, like Kafka before 3.5.
    pub local: Option<LocalLog>,
}

/// The part of a log that is on its leader's own disk. Asking for it needs only `Describe`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalLog {
    /// The offsets below this one are in tiered storage.
    pub start: i64,
    /// Whether it has shown a record at the offsets in question: the one with the highest
    /// timestamp, or the last one.
    pub has_record: bool,
}

impl LogFacts {
    /// Why the offsets of an empty response may have records; `None` if they have none.
    fn doubt(&self, offsets: &Range<i64>, has_timed_out: bool) -> Option<Cause> {
        match self.local {
            Some(local) if offsets.start < local.start => Some(Cause::Tiered),
            // Kafka leaves a read of its own disk empty only after compaction. Other brokers may
            // call slow storage local, so without a sign of that it counts after the full wait.
            Some(local) if !local.has_record && (self.is_compacted || has_timed_out) => None,
            Some(_) | None => Some(Cause::Unexplained),
        }
    }
}

/// Whether the batches that were fetched from `start` on lack records that they once had.
pub fn shows_compaction(start: i64, batches: impl IntoIterator<Item = BatchHeader>) -> bool {
    let mut expected = start;
    batches.into_iter().any(|header| {
        let base = header.base_offset.0;
        let next = header.next_offset().0;
        let follows_gap = base > std::mem::replace(&mut expected, next);
        follows_gap || i64::from(header.record_count) < next.saturating_sub(base)
    })
}

/// What a reader does after an empty response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReaderStep {
    /// The offsets below this one have no records.
    SkipTo(i64),
    /// Fetch the same offset again after this pause.
    Retry(Duration),
    Fail(Cause),
}

/// Scales a reader's fetches. A remote read that is too slow may succeed if it is smaller.
#[derive(Clone, Debug, Default)]
pub struct FetchSize {
    halvings: u32,
    successes: u32,
}

impl FetchSize {
    /// The size of the next fetch.
    #[must_use]
    pub fn of(&self, wanted: i32) -> i32 {
        (wanted >> self.halvings).max(FETCH_BYTES_MIN).min(wanted)
    }

    /// Whether fetches are smaller than their reader wants.
    #[must_use]
    pub fn is_reduced(&self) -> bool {
        self.halvings > 0
    }

    /// Takes a response without a batch.
    pub fn shrink(&mut self) {
        self.halvings = (self.halvings + HALVINGS_PER_RESPONSE).min(HALVINGS_MAX);
        self.successes = 0;
    }

    /// Takes a response with a batch.
    pub fn on_batch(&mut self) {
        self.successes = (self.successes + 1) % SUCCESSES_PER_DOUBLING;
        if self.successes == 0 {
            self.halvings = self.halvings.saturating_sub(1);
        }
    }
}

/// The empty responses that one reader has had.
#[derive(Clone, Debug)]
pub struct EmptyFetchRule {
    timeout: Duration,
    /// The number of empty responses for the current offset.
    count: u32,
    /// The end of the log in the previous one, if that was [`EmptyFetch::Silent`].
    previous_end: Option<i64>,
    size: FetchSize,
}

impl EmptyFetchRule {
    /// The reader fails once an offset has had only empty responses for `timeout`.
    #[must_use]
    pub fn new(timeout: Duration) -> EmptyFetchRule {
        EmptyFetchRule { timeout, count: 0, previous_end: None, size: FetchSize::default() }
    }

    /// The size of the next fetch.
    #[must_use]
    pub fn fetch_bytes(&self, wanted: i32) -> i32 {
        self.size.of(wanted)
    }

    /// Takes a response with a batch.
    pub fn on_batch(&mut self) {
        self.count = 0;
        self.previous_end = None;
        self.size.on_batch();
    }

    /// The offsets that [`LogFacts`] could let the reader skip. They were in the log before this
    /// fetch began, whereas the end in its own response may be newer than its read.
    #[must_use]
    pub fn in_question(&self, empty: &EmptyFetch) -> Option<Range<i64>> {
        let EmptyFetch::Silent(offsets) = empty else { return None };
        Some(offsets.start..offsets.end.min(self.previous_end?))
    }

    /// Takes an empty response, `waited` after the first one for its offset. The `facts` must be
    /// newer than the response, because offsets move to tiered storage at any time.
    pub fn on_empty(
        &mut self,
        empty: &EmptyFetch,
        facts: Option<LogFacts>,
        waited: Duration,
    ) -> ReaderStep {
        let cause = match (empty, self.in_question(empty).zip(facts)) {
            (EmptyFetch::Withheld(cause), _) => *cause,
            (EmptyFetch::Silent(_), None) => Cause::Unchecked,
            (EmptyFetch::Silent(_), Some((offsets, facts))) => {
                let Some(cause) = facts.doubt(&offsets, waited >= self.timeout) else {
                    *self = EmptyFetchRule::new(self.timeout);
                    return ReaderStep::SkipTo(offsets.end);
                };
                cause
            }
        };
        // The first silent response in a row has had no chance to be checked.
        let is_unchecked = matches!(empty, EmptyFetch::Silent(_)) && self.previous_end.is_none();
        if waited >= self.timeout && !is_unchecked {
            return ReaderStep::Fail(cause);
        }

        let pause = PAUSE_MIN.saturating_mul(2_u32.saturating_pow(self.count)).min(PAUSE_MAX);
        self.count = self.count.saturating_add(1);
        self.size.shrink();
        self.previous_end = match empty {
            EmptyFetch::Silent(offsets) => Some(offsets.end),
            EmptyFetch::Withheld(_) => None,
        };
        ReaderStep::Retry(pause)
    }
}

#[cfg(test)]
mod tests;
