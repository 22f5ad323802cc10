//! Mirrors and their partitions, as the cluster describes them.

use mirror::MirroringState;
use mirror::bootstrap::BootstrapTarget;
use mirror::push_back::PushPhase;
use protocol::ids::TopicId;
use protocol::messages::describe_mirror_details_response::{
    DescribedMirror, FailoverPoint, ForwardingStatus,
};
use serde::{Serialize, Serializer};

use super::check::Protection;
use super::syncs::SyncRow;

/// A mirror in the list of all.
pub struct ListRow {
    pub mirror: String,
    pub topics: i32,
    pub source_cluster_id: String,
    pub source_bootstrap: String,
}

/// A partition of a mirror. The order of the fields is the order of the JSON's keys.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PartitionRow {
    pub mirror: String,
    pub topic: String,
    pub partition: i32,
    pub source_offset: i64,
    pub destination_offset: i64,
    pub lag: i64,
    pub state: String,
    pub last_mirror_epoch: i32,
    pub attempt: i16,
    pub reason: Option<String>,
    pub last_mirrored_offset: i64,
    pub records_truncated: i64,
    pub aborted_producers: Vec<i64>,
    pub lag_ms: i64,
    pub source_offset_age_ms: i64,
    /// Where the log was last truncated.
    pub truncation_offset: i64,
    pub copy_incomplete: bool,
    /// Whether the source is below its minimum ISR, which makes the lag a lower bound.
    pub source_below_min_isr: bool,
    /// Whether it may be: it lacks replicas, and its minimum could not be read.
    pub source_min_isr_unknown: bool,
    /// The longest time between two of the latest batches; -1 unless it was requested.
    #[serde(skip)]
    pub write_gap_ms: i64,
    /// Whether it belongs to `mirror.offset.topics`, whose copy waits for the other topics.
    #[serde(skip)]
    pub is_offset_topic: bool,
    /// The topic's id at the source, if that differs from its id here: the source had no ids, or
    /// the topic was created here. It is zero until the source reports one.
    #[serde(skip)]
    pub source_topic_id: Option<TopicId>,
    /// The first offset that consumers cannot read here yet; -1 if unknown.
    pub high_watermark: i64,
    /// The log start here; -1 if unknown.
    pub log_start_offset: i64,
    /// When the source last confirmed its offset, in ms since 1970; -1 if unknown.
    pub source_heard_ms: i64,
    /// The time that the groups' copied offsets in this topic date from; -1 if unknown, and -2 if
    /// there were none to copy.
    pub offsets_copied_ms: i64,
    /// Problems of the topic, repeated in each of its rows.
    pub topic_problems: Vec<String>,
    /// Problems of the whole mirror, repeated in each of its rows.
    pub problems: Vec<String>,
    /// The mirror's periodic syncs, repeated in each of its rows.
    pub syncs: Vec<SyncRow>,
    /// The round trip to its leader at the source, while it is fetched.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub round_trip_ms: Option<u32>,
    /// What the source has deleted, and `mirror.deletion.delay.ms` keeps here.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delayed_deletion: Option<DelayedDeletion>,
    /// What the source deleted before it was copied, while older records are kept here.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gaps: Option<Gaps>,
    /// When the last stop made it writable, and the bounds of its log then.
    #[serde(skip)]
    pub failover: FailoverPoint,
    /// How far a stopped partition has been pushed back to its source.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub push_back: Option<PushPhase>,
    /// The offsets that the source has beyond those that were known at the stop.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_growth: Option<i64>,
    /// The mirror's bootstrap port, repeated in each of its rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bootstrap: Option<BootstrapPort>,
    /// Only while the partition forwards writes.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "forwarding_json")]
    pub forwarding: Option<ForwardingStatus>,
    /// The mirror's state, repeated in each of its rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protection: Option<Protection>,
}

/// The port of `mirror.bootstrap.port`.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BootstrapPort {
    /// Its addresses on the live brokers, for `bootstrap.servers`; empty unless requested.
    pub servers: String,
    #[serde(serialize_with = "target_name")]
    pub leads_to: BootstrapTarget,
    /// One for each broker on which it is not usable.
    pub problems: Vec<String>,
}

impl BootstrapPort {
    pub(super) fn of(mirror: &DescribedMirror) -> Option<BootstrapPort> {
        let ports = || mirror.bootstrap_ports.iter();
        let problems = ports()
            .filter_map(|it| Some(format!("broker {}: {}", it.broker_id, it.problem.as_ref()?)));
        Some(BootstrapPort {
            leads_to: BootstrapTarget::from_code(mirror.bootstrap_target)?,
            servers: Vec::from_iter(ports().filter_map(|it| it.address.as_deref())).join(","),
            problems: problems.collect(),
        })
    }
}

fn target_name<S: Serializer>(target: &BootstrapTarget, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(target.name())
}

/// Leaves out what only a drain needs.
fn forwarding_json<S: Serializer>(
    status: &Option<ForwardingStatus>,
    to: S,
) -> Result<S::Ok, S::Error> {
    let json = status.as_ref().map(|it| {
        serde_json::json!({
            "forwardedRecords": it.forwarded_records,
            "directRecords": it.direct_records,
            "directProducerIds": Vec::from_iter(it.direct_producers.iter().map(|p| p.producer_id)),
            "observedMs": it.observed_ms,
            "problem": it.problem,
        })
    });
    json.serialize(to)
}

/// Records that wait for their deletion. Times are in ms since 1970.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DelayedDeletion {
    /// Counted by their offsets.
    pub records: i64,
    pub first_due_ms: i64,
    pub last_due_ms: i64,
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
    /// Whether a push-back has begun, and was not abandoned.
    pub fn is_failing_back(&self) -> bool {
        self.push_back.is_some_and(PushPhase::is_failing_back)
    }

    /// Whether the partition is in `state`. Rows keep the text, because the server may know more
    /// states than this client.
    pub fn is(&self, state: MirroringState) -> bool {
        self.state == state.name()
    }

    /// How many records of the source a stopped partition lacks, or one that is stopping lacks so
    /// far; `None` if that is not known.
    pub fn missing(&self) -> Option<i64> {
        let is_known = self.source_offset >= 0;
        let missing = match self.is(MirroringState::Stopped) {
            true => self.lag,
            false if is_known => (self.source_offset - self.destination_offset).max(0),
            false => -1,
        };
        (missing >= 0).then_some(missing)
    }

    /// Whether a stop has ended the queries of the source, which may have grown since.
    pub fn has_left_source(&self) -> bool {
        self.is(MirroringState::Stopping) || self.is(MirroringState::Stopped)
    }

    /// Whether the source can have no more than a known lag says.
    pub fn is_lag_exact(&self) -> bool {
        !self.has_left_source() && !self.source_below_min_isr && !self.source_min_isr_unknown
    }

    /// Whether the lag has become unknown because the source stopped responding.
    pub fn is_silent(&self) -> bool {
        self.lag == -1 && self.source_offset_age_ms >= 1_000
    }
}

/// A row for the tests of this crate and its users: MIRRORING, with 100 records at the source.
#[doc(hidden)]
pub fn row(topic: &str, partition: i32, lag: i64) -> PartitionRow {
    PartitionRow {
        mirror: "my-mirror".to_owned(),
        topic: topic.to_owned(),
        partition,
        source_offset: 100,
        destination_offset: 100 - lag,
        lag,
        state: "MIRRORING".to_owned(),
        last_mirror_epoch: 5,
        last_mirrored_offset: -1,
        source_offset_age_ms: 12,
        truncation_offset: -1,
        write_gap_ms: -1,
        high_watermark: 100 - lag,
        source_heard_ms: -1,
        offsets_copied_ms: -1,
        ..PartitionRow::default()
    }
}
