//! The settings that affect logs, as plain data. Kafka's setting names, their parsing and their
//! defaults are in the `config` crate.

use crate::disk_space::WritePriority;

/// Whose clock sets the timestamps of produced records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum TimestampKind {
    /// The client's (`message.timestamp.type=CreateTime`).
    #[default]
    CreateTime,
    /// The broker's at append (`LogAppendTime`); the batch header is rewritten.
    LogAppendTime,
}

/// The settings of one log.
#[derive(Debug, Clone, PartialEq)]
pub struct LogConfig {
    /// `segment.bytes`: the segment rolls before it would exceed this size.
    pub segment_bytes: u32,
    /// `segment.ms`: the segment rolls when a batch is this much newer than its first records.
    pub segment_ms: i64,
    /// `segment.jitter.ms`: segments roll up to this much earlier, so that many logs do not roll
    /// at once.
    pub segment_jitter_ms: i64,
    /// `segment.index.bytes`: maximum size of each index.
    pub segment_index_bytes: u32,
    /// `index.interval.bytes`: minimum bytes of batches between two index entries.
    pub index_interval_bytes: u32,
    /// `max.message.bytes`: largest batch a client may produce; mirrors and replicas are exempt.
    pub max_message_bytes: u32,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampKind,
    /// `flush.messages`: once this many records are unsynced, including the current group of
    /// appends, the group is synced before it is acknowledged; 1 syncs every group.
    pub flush_messages: i64,
    /// `flush.ms`: a background sync starts at most this long after an append; 0 syncs every
    /// group before it is acknowledged, `i64::MAX` none.
    pub flush_ms: i64,
    /// Whether the log is synced before its start rises, because later records replace the deleted
    /// ones: a power cut must not take both.
    pub syncs_before_deleting: bool,
    /// How far the log's records may go into the reserve of a full disk.
    pub priority: WritePriority,
    /// `producer.id.expiration.ms`: how long the state of an idle producer is kept.
    pub producer_id_expiration_ms: i64,
    /// `file.delete.delay.ms`: how long files stay on the disk after the log has removed them.
    pub file_delete_delay_ms: i64,
    /// Set if `cleanup.policy` has `delete`, and the log decides for itself: a mirror's copy
    /// follows its source.
    pub retention: Option<RetentionConfig>,
    /// Set if `cleanup.policy` has `compact`.
    pub compaction: Option<CompactionConfig>,
}

/// How much of a log is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetentionConfig {
    /// `retention.ms`: a segment is deleted once its newest record is older; −1 for never.
    pub ms: i64,
    /// `retention.bytes`: the oldest segments are deleted while the rest is at least this large;
    /// −1 for any size.
    pub bytes: i64,
}

/// When a log is compacted.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct CompactionConfig {
    /// `delete.retention.ms`: how long tombstones stay after the first compaction.
    pub delete_retention_ms: i64,
    /// Tombstones from this offset on do not expire.
    pub tombstones_kept_from: Option<protocol::ids::Offset>,
    /// Whether tombstones and markers stay for now, although their time has passed.
    pub keeps_expired: bool,
    /// `min.compaction.lag.ms`: newer records are not compacted.
    pub lag_min_ms: i64,
    /// `max.compaction.lag.ms`: older records are compacted whatever the ratio.
    pub lag_max_ms: i64,
    /// `min.cleanable.dirty.ratio`: the uncompacted share of the log at which compaction starts.
    pub dirty_ratio_min: f64,
}

impl Default for LogConfig {
    /// Kafka's defaults, except that nothing is deleted or compacted.
    fn default() -> Self {
        Self {
            segment_bytes: 1 << 30,
            segment_ms: 7 * 24 * 3_600 * 1_000,
            segment_jitter_ms: 0,
            segment_index_bytes: 10 * 1_024 * 1_024,
            index_interval_bytes: 4_096,
            max_message_bytes: 1_048_588,
            timestamp_type: TimestampKind::CreateTime,
            flush_messages: i64::MAX,
            syncs_before_deleting: false,
            priority: WritePriority::NewRecords,
            flush_ms: i64::MAX,
            producer_id_expiration_ms: 24 * 3_600 * 1_000,
            file_delete_delay_ms: 0,
            retention: None,
            compaction: None,
        }
    }
}

impl Default for CompactionConfig {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            tombstones_kept_from: None,
            keeps_expired: false,
            delete_retention_ms: 24 * 3_600 * 1_000,
            lag_min_ms: 0,
            lag_max_ms: i64::MAX,
            dirty_ratio_min: 0.5,
        }
    }
}

/// The settings of retention and compaction that all logs of a node share.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct CleanupConfig {
    /// `log.retention.check.interval.ms`.
    pub retention_check_ms: i64,
    /// `producer.id.expiration.check.interval.ms`.
    pub producer_check_ms: i64,
    /// `log.cleaner.enable`: whether to compact at all.
    pub compacts: bool,
    /// `log.cleaner.backoff.ms`: how often to look for a log to compact.
    pub compaction_check_ms: i64,
    /// `log.cleaner.threads`: how many logs are compacted at a time.
    pub threads: usize,
    /// `log.cleaner.dedupe.buffer.size`: memory for the keys of all logs being compacted.
    pub key_bytes: usize,
    /// `log.cleaner.io.buffer.load.factor`: how full that memory may get.
    pub key_load_factor: f64,
    /// `log.cleaner.io.buffer.size`: memory for reading and writing, for all threads.
    pub io_buffer_bytes: usize,
    /// `log.cleaner.io.max.bytes.per.second`: bytes read and written by all threads.
    pub bytes_per_second: f64,
}

impl Default for CleanupConfig {
    /// The defaults of the settings.
    fn default() -> Self {
        Self {
            retention_check_ms: 300_000,
            producer_check_ms: 60_000,
            compacts: true,
            compaction_check_ms: 15_000,
            threads: 1,
            key_bytes: 128 << 20,
            key_load_factor: 0.9,
            io_buffer_bytes: 512 << 10,
            bytes_per_second: f64::MAX,
        }
    }
}

impl LogConfig {
    /// How long after its first record a segment rolls. `seed` determines its share of the jitter.
    pub(crate) fn roll_ms(&self, seed: u32) -> i64 {
        let lag_max_ms = self.compaction.map_or(i64::MAX, |compaction| compaction.lag_max_ms);
        let longest = self.segment_ms.min(lag_max_ms);
        match self.segment_jitter_ms.min(longest) {
            jitter if jitter > 0 => longest - i64::from(seed) % jitter,
            _ => longest,
        }
    }
}
