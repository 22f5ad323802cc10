//! The partitions of mirrors, as the cluster describes them. Times are in ms since 1970, and an
//! offset or a time is `None` if the cluster does not know it.

mod json;
mod standby;
mod wire;

use std::fmt;
use std::sync::Arc;

use mirror::MirroringState;
use mirror::loss::TopicLoss;
use mirror::problem::Problem;
use mirror::standby::backfill::BackfillPhase;
use protocol::ids::TopicId;
use protocol::messages::describe_mirror_details_response::{
    DelayedDeletion, DescribedMirrorPartition, ForwardingStatus,
};
use serde::Serialize;

pub(super) use self::wire::known;
use super::description::{MirrorStatus, TopicStatus};

/// A partition of a mirror.
#[derive(Clone, Debug, Default)]
pub struct PartitionRow {
    pub mirror: String,
    pub topic: String,
    pub partition: i32,
    /// Shared by all partitions of the mirror.
    pub mirror_status: Arc<MirrorStatus>,
    /// Shared by all partitions of the topic.
    pub topic_status: Arc<TopicStatus>,
    pub state: PartitionState,
    /// Why the partition has failed, or what it waits for.
    pub reason: Option<Problem>,
    pub retries: Retries,
    /// How many offsets the source is ahead.
    pub lag: Option<i64>,
    /// For how long the partition has been behind.
    pub lag_ms: Option<i64>,
    /// Whether it belongs to `mirror.offset.topics`, whose copy waits for the other topics.
    pub is_offset_topic: bool,
    pub source: SourceLog,
    pub destination: DestinationLog,
    pub stop: LastStop,
    /// How far a stopped partition has been backfilled to its source.
    pub backfill: Option<BackfillPhase>,
    /// What the source has lost of the topic.
    pub loss: Option<TopicLoss>,
    /// Only while the partition forwards writes.
    pub forwarding: Option<ForwardingStatus>,
}

/// The state that a broker reports for a partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PartitionState {
    Known(MirroringState),
    /// The name of a state that only a newer broker or another implementation has.
    Other(String),
}

/// Whether the broker retries a partition that fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retries {
    /// It does, and has made this many attempts since the last success.
    Automatic { attempts: u16 },
    /// The failure is permanent until an operator starts the topic again.
    Never,
}

/// What is known about a partition at the source.
#[derive(Clone, Debug, Default)]
pub struct SourceLog {
    /// The last known high watermark, or the log end while the partition is below its minimum ISR.
    pub end_offset: Option<i64>,
    /// The age of `end_offset`.
    pub age_ms: Option<i64>,
    /// When the source last confirmed `end_offset`.
    pub heard_ms: Option<i64>,
    pub min_isr: MinIsr,
    /// Why it has been unable to take writes for longer than an election explains, if it has.
    pub outage: Option<Problem>,
    /// The round trip to the leader, while the partition is fetched.
    pub round_trip_ms: Option<u32>,
    /// How many offsets the source has beyond those that were known at the stop, if any.
    pub growth: Option<i64>,
    /// The topic's id, if it differs from the destination's: the source had no ids, or the topic
    /// was created on the destination. It is zero until the source reports one.
    pub topic_id: Option<TopicId>,
}

/// Whether a source partition has its minimum of in-sync replicas. Otherwise it may have records
/// that cannot be fetched, which makes the lag a lower bound.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MinIsr {
    /// No shortage was found.
    #[default]
    Met,
    Below,
    /// The partition lacks replicas, and its minimum could not be read.
    Unknown,
    /// The source has not said in time which replicas are in sync.
    Unchecked,
}

/// A partition's log on the destination.
#[derive(Clone, Debug, Default)]
pub struct DestinationLog {
    pub start_offset: Option<i64>,
    /// The first offset that consumers cannot read yet. Only Heliograph reports it.
    pub high_watermark: Option<i64>,
    pub end_offset: Option<i64>,
    /// Whether the source has responded, but the log has never caught up with it.
    pub copy_incomplete: bool,
    /// The longest time between two of the latest batches, if it was requested.
    pub write_gap_ms: Option<i64>,
    /// How many records were truncated to agree with the source.
    pub records_truncated: i64,
    /// Where the log was last truncated.
    pub truncation_offset: Option<i64>,
    /// The deletion at the source that `mirror.deletion.delay.ms` holds back.
    pub delayed_deletion: Option<DelayedDeletion>,
    /// The records that the source deleted before they were copied, while older records are kept.
    pub gaps: Option<Gaps>,
}

impl DestinationLog {
    /// The offset below which the source has deleted the records, if this log still has some.
    pub fn deleted_below(&self) -> Option<i64> {
        // The source had deleted the records of a gap too, but they are not counted.
        let gaps = self.gaps.as_ref().map_or(0, |gaps| gaps.offsets);
        Some(self.start_offset? + self.delayed_deletion.as_ref()?.records + gaps)
    }
}

/// What the last stop of a partition recorded.
#[derive(Clone, Debug, Default)]
pub struct LastStop {
    /// `None` if nothing was mirrored. Only Heliograph reports it.
    pub last_mirrored_offset: Option<i64>,
    /// The source's leader epoch at that offset.
    pub last_mirror_epoch: Option<i32>,
    /// The producers whose open transactions the stop has aborted.
    pub aborted_producers: Vec<i64>,
    pub failover: Failover,
    /// Whether it followed a drain, and left no record behind.
    pub is_complete: bool,
}

/// When a stop made a partition writable, and the bounds of its log then.
#[derive(Clone, Copy, Debug, Default)]
pub struct Failover {
    /// `None` if the partition has never failed over.
    pub time_ms: Option<i64>,
    pub log_start_offset: Option<i64>,
    pub log_end_offset: Option<i64>,
}

/// The gaps in a partition's log, summed up.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Gaps {
    /// How many offsets are missing.
    pub offsets: i64,
    pub first_offset: i64,
    pub last_offset: i64,
    /// The groups that have yet to cross a gap; `None` unless they were looked up.
    pub groups: Option<Vec<String>>,
}

impl PartitionRow {
    /// Whether the topic was deleted at the source, and is neither stopped nor being restored.
    pub fn is_deleted_copy(&self) -> bool {
        self.loss.is_some_and(TopicLoss::is_deletion)
            && !self.has_left_source()
            && !self.is_frozen()
    }

    /// Whether the partition has failed because its compacted copy must be made again.
    pub(crate) fn is_outdated_copy(&self) -> bool {
        self.is(MirroringState::Failed) && matches!(self.reason, Some(Problem::CopyOutdated))
    }

    /// Whether the partition keeps its mirror from counting as failed over.
    pub fn is_running(&self) -> bool {
        !self.has_left_source() && !self.is_deleted_copy()
    }

    pub fn is(&self, state: MirroringState) -> bool {
        self.state == PartitionState::Known(state)
    }

    /// How many records of the source a stopped partition lacks, or one that is stopping lacks so
    /// far; `None` if that is not known.
    pub fn missing(&self) -> Option<i64> {
        if self.is(MirroringState::Stopped) {
            return self.lag;
        }
        Some((self.source.end_offset? - self.destination.end_offset?).max(0))
    }

    /// The first offset that was not copied; `None` if the log is not known to be a copy.
    pub fn copied_end(&self) -> Option<i64> {
        if self.is(MirroringState::Stopped) {
            // Brokers other than Heliograph's report only the epoch.
            let is_unreported =
                self.stop.last_mirrored_offset.is_none() && self.stop.last_mirror_epoch.is_some();
            return (!self.was_never_compared() && !is_unreported)
                .then(|| self.stop.mirrored_end());
        }

        // In the other states, only a known end of the source shows that the logs were compared.
        let is_compared = self.source.end_offset.is_some()
            || [MirroringState::Mirroring, MirroringState::Pausing, MirroringState::Paused]
                .into_iter()
                .any(|state| self.is(state));
        self.destination.end_offset.filter(|_| is_compared)
    }

    fn was_never_compared(&self) -> bool {
        self.is(MirroringState::Stopped) && self.source.end_offset.is_none() && self.lag == Some(0)
    }

    /// The highest offset from which a reader that comes from the source gets every record that is
    /// written here after a stop.
    pub fn resume_offset(&self) -> Option<i64> {
        let first_new = self.stop.failover.log_end_offset.filter(|_| self.was_never_compared());
        let end = self.copied_end().or(first_new)?;
        Some(end.max(self.destination.start_offset.unwrap_or(0)))
    }

    /// The [`PartitionRow::resume_offset`] of a stopped partition that may lack records of the
    /// source.
    pub fn rewind_offset(&self) -> Option<i64> {
        let may_lack_records = !self.stop.is_complete || self.source.growth.is_some();
        self.resume_offset().filter(|_| self.is(MirroringState::Stopped) && may_lack_records)
    }

    /// Whether it is STOPPING or STOPPED. The source is no longer queried, and may have grown.
    pub fn has_left_source(&self) -> bool {
        self.is(MirroringState::Stopping) || self.is(MirroringState::Stopped)
    }

    /// Whether a known lag is exact, and not only a lower bound.
    pub fn is_lag_exact(&self) -> bool {
        !self.has_left_source() && self.source.min_isr == MinIsr::Met
    }

    /// Whether the lag has become unknown because the source stopped responding.
    pub fn is_silent(&self) -> bool {
        self.lag.is_none() && self.source.age_ms.is_some_and(|age_ms| age_ms >= 1_000)
    }

    /// For tests: the row after `change`.
    #[doc(hidden)]
    #[must_use]
    pub fn with(mut self, change: impl FnOnce(&mut PartitionRow)) -> PartitionRow {
        change(&mut self);
        self
    }
}

impl PartitionState {
    /// The upper-case name, as the broker sent it.
    pub fn name(&self) -> &str {
        match self {
            PartitionState::Known(state) => state.name(),
            PartitionState::Other(name) => name,
        }
    }
}

impl Default for PartitionState {
    fn default() -> PartitionState {
        PartitionState::Known(MirroringState::Unknown)
    }
}

impl From<MirroringState> for PartitionState {
    fn from(state: MirroringState) -> PartitionState {
        PartitionState::Known(state)
    }
}

impl From<&str> for PartitionState {
    fn from(name: &str) -> PartitionState {
        MirroringState::from_name(name)
            .map_or_else(|| PartitionState::Other(name.to_owned()), PartitionState::Known)
    }
}

impl fmt::Display for PartitionState {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.name())
    }
}

impl Default for Retries {
    fn default() -> Retries {
        Retries::Automatic { attempts: 0 }
    }
}

impl LastStop {
    /// The first offset that was not mirrored.
    pub fn mirrored_end(&self) -> i64 {
        self.last_mirrored_offset.map_or(0, |offset| offset.saturating_add(1))
    }
}

/// A row for the tests of this crate and its users: MIRRORING, with 100 records at the source.
/// `lag` is as a broker sends it.
#[doc(hidden)]
pub fn row(topic: &str, partition: i32, lag: i64) -> PartitionRow {
    let described = DescribedMirrorPartition {
        partition_index: partition,
        source_offset: 100,
        destination_offset: 100 - lag,
        lag,
        lag_ms: 0,
        state: MirroringState::Mirroring.name().to_owned(),
        last_mirror_epoch: 5,
        source_offset_age_ms: 12,
        high_watermark: 100 - lag,
        log_start_offset: 0,
        ..DescribedMirrorPartition::default()
    };
    PartitionRow { mirror: "my-mirror".to_owned(), topic: topic.to_owned(), ..described.into() }
}
