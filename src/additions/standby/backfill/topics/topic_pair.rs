//! A topic on both clusters, and what its settings mean for a backfill.

use std::collections::BTreeMap;
use std::rc::Rc;

use client::admin::configs::Setting;
use client::topic::Topic;
use protocol::ids::TimestampMs;
use protocol::record::Record;
use tokio::time::Instant;

use crate::backfill::checkpoint::Fillers;
use crate::backfill::checkpoint::restoration::SourceIdentity;
use crate::backfill::error::Result;
use crate::backfill::records::LocalRecord;
use crate::codes::FailbackFailure;

/// Kafka's default for `max.message.bytes`, roughly. Larger batches would gain little.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// Allows for the source's clock, and for the time until a batch arrives there.
const TIMESTAMP_MARGIN_MS: i64 = 60_000;
/// The settings that decide which records a topic keeps.
const COMPARED_KEYS: [&str; 4] =
    ["cleanup.policy", "max.message.bytes", "retention.bytes", "retention.ms"];

/// A topic on both clusters.
#[derive(Debug)]
pub struct TopicPair {
    pub standby: Rc<Topic>,
    pub source: Rc<Topic>,
    pub source_identity: SourceIdentity,
    /// Whether the source's topic is missing, or is not the one that was mirrored. That stays so
    /// until the swap.
    pub is_lost: bool,
    /// Whether the standby compacts it.
    pub is_compacted: bool,
    /// The standby's `min.compaction.lag.ms`.
    pub compaction_lag_ms: i64,
    /// Whether the source replaces the records' timestamps.
    pub has_append_time: bool,
    /// The limit for a batch's records before compression.
    pub batch_bytes_max: usize,
    pub fillers: Fillers,
    /// The compared settings that keep other values at the source.
    pub different_settings: Vec<&'static str>,
    /// The oldest timestamp that the source accepted at `opened_at`.
    timestamp_min: i64,
    /// The newest such timestamp.
    timestamp_max: i64,
    opened_at: Instant,
    /// The wall time of `opened_at`.
    pub opened_ms: i64,
    /// The source's `delete.retention.ms`.
    tombstone_retention_ms: i64,
    requires_keys: bool,
}

/// A topic on one cluster.
pub struct TopicSide {
    pub topic: Topic,
    pub settings: BTreeMap<String, Setting>,
}

impl TopicPair {
    pub fn new(
        standby: TopicSide,
        mut source: TopicSide,
        cluster_id: String,
        is_lost: bool,
        now: TimestampMs,
    ) -> TopicPair {
        let mut batch_bytes_max = source.batch_bytes_max();
        if is_lost {
            // An earlier run may have lifted the limit that the topic will have in the end.
            batch_bytes_max = batch_bytes_max.min(standby.batch_bytes_max());
            // Ignore the source's other settings: `settings::relax` lifts them before the copy.
            source.settings.retain(|key, _| key == "delete.retention.ms");
        }
        let age_max = source.value("message.timestamp.before.max.ms").parse().unwrap_or(i64::MAX);
        let lead_max = source.value("message.timestamp.after.max.ms").parse().unwrap_or(i64::MAX);
        TopicPair {
            source_identity: SourceIdentity { cluster_id, topic_id: source.topic.id() },
            is_lost,
            is_compacted: standby.is_compacted(),
            compaction_lag_ms: standby.value("min.compaction.lag.ms").parse().unwrap_or(0),
            has_append_time: source.value("message.timestamp.type") == "LogAppendTime",
            batch_bytes_max,
            fillers: if standby.is_compacted() { Fillers::Limited } else { Fillers::Always },
            different_settings: COMPARED_KEYS
                .into_iter()
                .filter(|key| !is_lost && standby.value(key) != source.value(key))
                .collect(),
            timestamp_min: now.0.saturating_sub(age_max),
            timestamp_max: now.0.saturating_add(lead_max),
            opened_at: Instant::now(),
            opened_ms: now.0,
            tombstone_retention_ms: source.value("delete.retention.ms").parse().unwrap_or(0),
            requires_keys: source.is_compacted(),
            standby: Rc::new(standby.topic),
            source: Rc::new(source.topic),
        }
    }

    pub fn name(&self) -> &str {
        self.standby.name()
    }

    /// Fails if the source would refuse the record. With this check, a dry run finds such a record
    /// too, and a run finds it before writing the fillers that precede it.
    pub fn check_acceptable(&self, record: &Record) -> Result<()> {
        let offset = record.offset.0;
        let has_timestamp = record.timestamp.0 >= 0;
        if !self.has_append_time && has_timestamp && record.timestamp.0 < self.timestamp_min {
            return Err(FailbackFailure::RecordTooOld { offset }.into());
        }
        if self.requires_keys && record.key.is_none() {
            return Err(FailbackFailure::RecordWithoutKey { offset }.into());
        }
        Ok(())
    }

    /// Whether a batch is near or beyond the source's limits for sizes and timestamps.
    pub fn may_refuse(&self, batch: &[LocalRecord], encoded_bytes: usize) -> bool {
        let elapsed_ms = i64::try_from(self.opened_at.elapsed().as_millis()).unwrap_or(i64::MAX);
        let oldest =
            self.timestamp_min.saturating_add(elapsed_ms).saturating_add(TIMESTAMP_MARGIN_MS);
        let newest = self.timestamp_max.saturating_add(elapsed_ms - TIMESTAMP_MARGIN_MS);
        let is_safe = |local: &LocalRecord| (oldest..=newest).contains(&local.record.timestamp.0);
        // The source may decompress the batch, or compress it differently.
        let content_bytes: usize = batch.iter().map(LocalRecord::content_bytes).sum();
        encoded_bytes.max(content_bytes) > self.batch_bytes_max
            || !(self.has_append_time || batch.iter().all(is_safe))
    }

    /// Whether the order of records decides which of them one of the clusters keeps.
    pub fn is_compacted_anywhere(&self) -> bool {
        self.is_compacted || self.requires_keys
    }

    /// Whether the source still has every tombstone that it got since this wall time.
    pub fn has_tombstones_since(&self, time_ms: i64) -> bool {
        self.now_ms().saturating_sub(time_ms) < self.tombstone_retention_ms
    }

    /// The wall time.
    pub fn now_ms(&self) -> i64 {
        let elapsed_ms = i64::try_from(self.opened_at.elapsed().as_millis()).unwrap_or(i64::MAX);
        self.opened_ms.saturating_add(elapsed_ms)
    }

    /// Whether the source has no topic of this name. Only a dry run can do without one.
    pub fn is_missing(&self) -> bool {
        self.partitions_at_source() == 0
    }

    /// A compacted topic refuses records without a key, and may refuse to delete records.
    pub fn accepts_padding(&self) -> bool {
        !self.requires_keys
    }

    /// Whether partitions were added on the standby.
    pub fn has_grown(&self) -> bool {
        !self.is_missing() && self.standby_partitions() > self.partitions_at_source()
    }

    /// The number of partitions on the standby when the topic was opened.
    pub fn standby_partitions(&self) -> usize {
        self.standby.listed_partitions().len()
    }

    /// The number of partitions at the source when the topic was opened.
    pub fn partitions_at_source(&self) -> usize {
        self.source.listed_partitions().len()
    }
}

impl TopicSide {
    /// The value of a setting; empty if the cluster reports none.
    fn value(&self, key: &str) -> &str {
        self.settings.get(key).and_then(|setting| setting.value.as_deref()).unwrap_or_default()
    }

    fn is_compacted(&self) -> bool {
        self.value("cleanup.policy").contains("compact")
    }

    fn batch_bytes_max(&self) -> usize {
        let limits = ["max.message.bytes", "segment.bytes"].map(|key| self.value(key).parse());
        let limit = limits.into_iter().flatten().fold(BATCH_BYTES_MAX, usize::min);
        // A fifth stays free, because compression can make random bytes longer.
        (limit / 5 * 4).saturating_sub(protocol::batch::HEADER_BYTES)
    }
}
