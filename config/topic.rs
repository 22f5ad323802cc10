//! Validates a topic's settings and computes their effective values over the broker's defaults.
//! `mirror.name` is not one of them, because only the mirroring commands may change it.

pub(crate) mod keys;

use std::collections::BTreeMap;

use self::keys::TOPIC;
use crate::broker::dynamic::DynamicConfig;
use crate::broker::layers::{Layers, broker_synonyms};
use crate::broker::table;
use crate::describe::{SettingDescription, SettingSource, Synonym, synonym};
use crate::error::ConfigFault;
use crate::resolved::Resolved;
use crate::schema::{SettingKey, Value};
use crate::syntax::throttled_replicas::ThrottledReplicas;

/// Shows a topic's desired mirroring state. Only the mirroring commands change it: clients can
/// neither set it nor read it as a topic setting.
pub const MIRROR_NAME: &str = "mirror.name";

pub(crate) const MIRROR_THROTTLED_REPLICAS: &str = "mirror.replication.throttled.replicas";
const LEADER_THROTTLED_REPLICAS: &str = "leader.replication.throttled.replicas";
const FOLLOWER_THROTTLED_REPLICAS: &str = "follower.replication.throttled.replicas";

/// Whether old segments are deleted or compacted. Both, one or neither may be set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CleanupPolicy {
    /// Segments past their retention are deleted.
    pub delete: bool,
    /// Only the newest record of each key is kept.
    pub compact: bool,
}

/// How a topic's batches are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CompressionType {
    /// As the producer sent them.
    Producer,
    /// Not compressed.
    Uncompressed,
    /// With gzip.
    Gzip,
    /// With snappy.
    Snappy,
    /// With lz4.
    Lz4,
    /// With zstd.
    Zstd,
}

/// Which timestamp a record keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MessageTimestampType {
    /// The producer's.
    CreateTime,
    /// The time it was appended.
    LogAppendTime,
}

/// A topic's effective settings. Times in milliseconds, sizes in bytes.
#[derive(Debug, Clone, PartialEq)]
pub struct TopicConfig {
    /// `cleanup.policy`.
    pub cleanup_policy: CleanupPolicy,
    /// `compression.gzip.level`.
    pub compression_gzip_level: i32,
    /// `compression.type`.
    pub compression_type: CompressionType,
    /// `compression.zstd.level`.
    pub compression_zstd_level: i32,
    /// `delete.retention.ms`.
    pub delete_retention_ms: i64,
    /// `file.delete.delay.ms`.
    pub file_delete_delay_ms: i64,
    /// `flush.messages`; `i64::MAX` means never.
    pub flush_messages: i64,
    /// `flush.ms`; `i64::MAX` means never.
    pub flush_ms: i64,
    /// `follower.replication.throttled.replicas`.
    pub follower_throttled_replicas: ThrottledReplicas,
    /// `index.interval.bytes`.
    pub index_interval_bytes: u32,
    /// `leader.replication.throttled.replicas`.
    pub leader_throttled_replicas: ThrottledReplicas,
    /// `max.compaction.lag.ms`; `i64::MAX` means any.
    pub max_compaction_lag_ms: i64,
    /// `max.decompressed.message.bytes`.
    pub max_decompressed_message_bytes: u32,
    /// `max.message.bytes`.
    pub max_message_bytes: usize,
    /// `message.timestamp.after.max.ms`.
    pub message_timestamp_after_max_ms: i64,
    /// `message.timestamp.before.max.ms`.
    pub message_timestamp_before_max_ms: i64,
    /// `message.timestamp.type`.
    pub message_timestamp_type: MessageTimestampType,
    /// `min.cleanable.dirty.ratio`.
    pub min_cleanable_dirty_ratio: f64,
    /// `min.compaction.lag.ms`.
    pub min_compaction_lag_ms: i64,
    /// `min.insync.replicas`.
    pub min_insync_replicas: usize,
    /// `mirror.replication.throttled.replicas`.
    pub mirror_throttled_replicas: ThrottledReplicas,
    /// `retention.bytes`; −1 means all.
    pub retention_bytes: i64,
    /// `retention.ms`; −1 means for ever.
    pub retention_ms: i64,
    /// `segment.bytes`.
    pub segment_bytes: u32,
    /// `segment.index.bytes`.
    pub segment_index_bytes: u32,
    /// `segment.jitter.ms`.
    pub segment_jitter_ms: i64,
    /// `segment.ms`.
    pub segment_ms: i64,
    /// `unclean.leader.election.enable`.
    pub unclean_leader_election_enable: bool,
}

impl TopicConfig {
    /// A topic's own settings over those of the broker, and the settings that this version cannot
    /// read. If such a setting decides what is deleted or compacted, nothing is: its default could
    /// remove too much.
    pub fn effective(
        overrides: &BTreeMap<String, String>,
        broker: &DynamicConfig,
    ) -> (TopicConfig, Vec<ConfigFault>) {
        let mut values = broker.topic_values.clone();
        let mut faults = Vec::new();
        let mut unreadable = Vec::new();
        for (name, raw) in overrides.iter().filter(|(name, _)| *name != MIRROR_NAME) {
            match parse(name, raw) {
                Ok((key, value)) => drop(values.insert(key.name, value)),
                Err(fault) => {
                    unreadable.push(name.as_str());
                    faults.push(fault);
                }
            }
        }
        let mut config = TopicConfig::of(values);
        let controls_retention =
            |name: &&str| *name == "cleanup.policy" || name.starts_with("retention.");
        let delays_compaction =
            |name: &&str| ["delete.retention.ms", "min.compaction.lag.ms"].contains(name);
        if broker.keeps_records
            || unreadable.iter().any(|name| controls_retention(name) || delays_compaction(name))
        {
            config.keep_records();
        }
        (config, faults)
    }

    /// Has the topic's logs delete and compact nothing.
    pub(crate) fn keep_records(&mut self) {
        self.cleanup_policy.delete = false;
        self.min_compaction_lag_ms = i64::MAX;
    }

    pub(crate) fn of(values: TopicValues) -> TopicConfig {
        let values = Resolved::new(values, |name| TOPIC.iter().any(|key| key.name == name));
        let policies = values.list("cleanup.policy").unwrap_or(&[]);
        let has_policy = |name| policies.iter().any(|policy| policy == name);
        let replicas = |name| ThrottledReplicas::parse(values.entries(name)).unwrap_or_default();
        TopicConfig {
            cleanup_policy: CleanupPolicy {
                delete: has_policy("delete"),
                compact: has_policy("compact"),
            },
            compression_gzip_level: values.int("compression.gzip.level"),
            compression_type: compression_type(values.text("compression.type").as_deref()),
            compression_zstd_level: values.int("compression.zstd.level"),
            delete_retention_ms: values.number("delete.retention.ms"),
            file_delete_delay_ms: values.number("file.delete.delay.ms"),
            flush_messages: values.number("flush.messages"),
            flush_ms: values.number("flush.ms"),
            follower_throttled_replicas: replicas(FOLLOWER_THROTTLED_REPLICAS),
            index_interval_bytes: values.size32("index.interval.bytes"),
            leader_throttled_replicas: replicas(LEADER_THROTTLED_REPLICAS),
            max_compaction_lag_ms: values.number("max.compaction.lag.ms"),
            max_decompressed_message_bytes: values.size32("max.decompressed.message.bytes"),
            max_message_bytes: values.size("max.message.bytes"),
            message_timestamp_after_max_ms: values.number("message.timestamp.after.max.ms"),
            message_timestamp_before_max_ms: values.number("message.timestamp.before.max.ms"),
            message_timestamp_type: match values.text("message.timestamp.type").as_deref() {
                Some("LogAppendTime") => MessageTimestampType::LogAppendTime,
                _ => MessageTimestampType::CreateTime,
            },
            min_cleanable_dirty_ratio: values.double("min.cleanable.dirty.ratio"),
            min_compaction_lag_ms: values.number("min.compaction.lag.ms"),
            min_insync_replicas: values.size("min.insync.replicas"),
            mirror_throttled_replicas: replicas(MIRROR_THROTTLED_REPLICAS),
            retention_bytes: values.number("retention.bytes"),
            retention_ms: values.number("retention.ms"),
            segment_bytes: values.size32("segment.bytes"),
            segment_index_bytes: values.size32("segment.index.bytes"),
            segment_jitter_ms: values.number("segment.jitter.ms"),
            segment_ms: values.number("segment.ms"),
            unclean_leader_election_enable: values.boolean("unclean.leader.election.enable"),
        }
    }
}

/// Values of topic settings, by name.
pub(crate) type TopicValues = BTreeMap<&'static str, Value>;

/// The settings of a topic that has none of its own, on a broker with these layers.
pub(crate) fn default_values(layers: &Layers) -> TopicValues {
    TOPIC
        .iter()
        .filter_map(|key| {
            let given = key.synonyms.iter().find_map(|name| Some((*name, layers.given(name)?)));
            let given = given.and_then(|(name, raw)| key.parse(&in_topic_units(name, raw)).ok());
            Some((key.name, given.or_else(|| key.default_value())?))
        })
        .collect()
}

/// All topic settings, sorted by name.
pub fn topic_keys() -> &'static [SettingKey] {
    TOPIC
}

/// Checks a topic setting. One that is not built is accepted only at a value that changes nothing.
/// The caller must refuse [`MIRROR_NAME`] first: its error code differs.
pub fn check_topic_setting(name: &str, raw: &str) -> Result<(), ConfigFault> {
    parse(name, raw).map(|_| ())
}

/// Checks that a topic's own settings do not contradict each other.
pub fn check_topic_settings(settings: &BTreeMap<String, String>) -> Result<(), ConfigFault> {
    let number = |name: &str| match parse(name, settings.get(name)?) {
        Ok((_, Value::Number(number))) => Some(number),
        Ok(_) | Err(_) => None,
    };
    let lags = number("min.compaction.lag.ms").zip(number("max.compaction.lag.ms"));
    match lags.filter(|(shortest, longest)| shortest > longest) {
        Some((shortest, longest)) => Err(ConfigFault::conflict(format!(
            "'min.compaction.lag.ms' ({shortest}) must not be above 'max.compaction.lag.ms' \
             ({longest})"
        ))),
        None => Ok(()),
    }
}

/// The settings that decide what a topic keeps and accepts. Mirrors and failbacks copy even the
/// defaults for them, because the other cluster's could delete a topic's history or refuse its
/// producers. The defaults that tune files and flushing belong to each cluster's disks.
pub const DECISIVE_TOPIC_KEYS: [&str; 12] = [
    "cleanup.policy",
    "compression.type",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.decompressed.message.bytes",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];

/// The names of the topic settings that a mirror copies, unless it excludes them.
pub fn mirrored_topic_keys() -> impl Iterator<Item = &'static str> {
    topic_keys().iter().map(|key| key.name).filter(|name| !is_never_mirrored(name))
}

/// Whether a topic setting names a mirror or brokers, and so means nothing in another cluster.
/// Mirrors neither copy such a setting from their source nor remove it here.
pub fn is_never_mirrored(name: &str) -> bool {
    [
        MIRROR_NAME,
        MIRROR_THROTTLED_REPLICAS,
        LEADER_THROTTLED_REPLICAS,
        FOLLOWER_THROTTLED_REPLICAS,
    ]
    .contains(&name)
}

/// Every setting of a topic with its effective value and source.
pub fn describe_topic(
    overrides: &BTreeMap<String, String>,
    broker: &DynamicConfig,
) -> Vec<SettingDescription> {
    TOPIC.iter().map(|key| describe_setting(key, overrides, broker)).collect()
}

fn describe_setting(
    key: &SettingKey,
    overrides: &BTreeMap<String, String>,
    broker: &DynamicConfig,
) -> SettingDescription {
    let own =
        overrides.get(key.name).map(|raw| synonym(key.name, raw, SettingSource::DynamicTopic));
    let mut synonyms: Vec<Synonym> = own.into_iter().collect();
    for name in key.synonyms {
        synonyms.extend(
            table::find(name).into_iter().flat_map(|key| broker_synonyms(key, broker.layers())),
        );
    }

    let fallback = || key.default.map(|raw| synonym(key.name, raw, SettingSource::Default));
    if key.synonyms.is_empty() || synonyms.is_empty() {
        synonyms.extend(fallback());
    }

    let inherited =
        synonyms.first().map(|first| first.source) != Some(SettingSource::DynamicTopic);
    let value_here = synonyms
        .first()
        .and_then(|first| first.value.as_deref().map(|raw| in_topic_units(&first.name, raw)));
    let mut described = SettingDescription::new(key, synonyms);
    if inherited {
        described.value = value_here.or_else(|| fallback()?.value);
    }
    described
}

fn find(name: &str) -> Result<&'static SettingKey, ConfigFault> {
    TOPIC
        .iter()
        .find(|key| key.name == name)
        .ok_or_else(|| ConfigFault::unknown(name, TOPIC.iter().map(|key| key.name)))
}

fn parse(name: &str, raw: &str) -> Result<(&'static SettingKey, Value), ConfigFault> {
    let key = find(name)?;
    key.refuse_if_not_built(raw)?;
    Ok((key, key.parse(raw)?))
}

/// Converts a broker default in minutes or hours to a topic's milliseconds.
pub fn in_topic_units(broker_name: &str, raw: &str) -> String {
    let factor = if broker_name.ends_with(".hours") {
        3_600_000
    } else if broker_name.ends_with(".minutes") {
        60_000
    } else {
        return raw.to_owned();
    };
    match raw.trim().parse::<i64>() {
        // For ever, in any unit.
        Ok(count) if count < 0 => "-1".to_owned(),
        Ok(count) => count.saturating_mul(factor).to_string(),
        Err(_) => raw.to_owned(),
    }
}

fn compression_type(name: Option<&str>) -> CompressionType {
    match name {
        Some("uncompressed") => CompressionType::Uncompressed,
        Some("gzip") => CompressionType::Gzip,
        Some("snappy") => CompressionType::Snappy,
        Some("lz4") => CompressionType::Lz4,
        Some("zstd") => CompressionType::Zstd,
        _ => CompressionType::Producer,
    }
}
