//! Settings of the tasks that delete and compact records.

use std::time::Duration;

use crate::error::ConfigFault;
use crate::resolved::Resolved;
use crate::schema::SettingKind::{Boolean, Double, Int, List, Long};
use crate::schema::{SettingKey, Valid};
use crate::topic::keys::CLEANUP_POLICIES;

/// The least memory for the keys of a log being compacted.
const KEY_BYTES_MIN: usize = 1 << 20;

pub(super) const KEYS: &[SettingKey] = &[
    SettingKey::new(
        "log.cleaner.backoff.ms",
        Long,
        Some("15000"),
        "How often to look for a log to compact.",
    )
    .at_least(0),
    SettingKey::new(
        "log.cleaner.dedupe.buffer.size",
        Long,
        Some("134217728"),
        "Memory for the keys of the logs being compacted, in bytes, for all threads together. A \
         log with more keys needs several passes.",
    )
    .at_least(1 << 20),
    SettingKey::new(
        "log.cleaner.delete.retention.ms",
        Long,
        Some("86400000"),
        "The shortest time that tombstones (records with a null value) stay after their first \
         compaction.",
    )
    .at_least(0)
    .cluster_wide(),
    SettingKey::new(
        "log.cleaner.enable",
        Boolean,
        Some("true"),
        "Whether logs are compacted at all.",
    ),
    SettingKey::new(
        "log.cleaner.io.buffer.load.factor",
        Double,
        Some("0.9"),
        "How full log.cleaner.dedupe.buffer.size may get.",
    )
    .valid(Valid::Fraction),
    SettingKey::new(
        "log.cleaner.io.buffer.size",
        Int,
        Some("524288"),
        "Memory for reading and writing during compaction, for all threads together.",
    )
    .at_least(0),
    SettingKey::new(
        "log.cleaner.io.max.bytes.per.second",
        Double,
        Some("1.7976931348623157e308"),
        "Maximum bytes that compaction reads and writes per second, for all threads together.",
    )
    .at_least(1),
    SettingKey::new(
        "log.cleaner.max.compaction.lag.ms",
        Long,
        Some("9223372036854775807"),
        "The longest time a record stays uncompacted. The newest segment is compacted only after \
         later writes.",
    )
    .at_least(1)
    .cluster_wide(),
    SettingKey::new(
        "log.cleaner.min.cleanable.ratio",
        Double,
        Some("0.5"),
        "Uncompacted share of a log at which compaction starts.",
    )
    .valid(Valid::Fraction)
    .cluster_wide(),
    SettingKey::new(
        "log.cleaner.min.compaction.lag.ms",
        Long,
        Some("0"),
        "The shortest time a record stays uncompacted.",
    )
    .at_least(0)
    .cluster_wide(),
    SettingKey::new(
        "log.cleaner.threads",
        Int,
        Some("1"),
        "The number of logs that can be compacted at the same time.",
    )
    .valid(Valid::Between(1, 64)),
    SettingKey::new(
        "log.cleanup.policy",
        List,
        Some("delete"),
        "What happens to old segments: delete, compact, or both.",
    )
    .valid(CLEANUP_POLICIES)
    .cluster_wide(),
    SettingKey::new(
        "log.retention.bytes",
        Long,
        Some("-1"),
        "Old segments are deleted as long as the partition keeps at least this many bytes; -1 \
         means no limit.",
    )
    .cluster_wide(),
    SettingKey::new(
        "log.retention.check.interval.ms",
        Long,
        Some("300000"),
        "How often to look for segments past their retention.",
    )
    .at_least(1),
    SettingKey::new(
        "log.retention.hours",
        Int,
        Some("168"),
        "Hours for which records are kept, unless log.retention.minutes or log.retention.ms is \
         set; -1 keeps all.",
    )
    .valid(Valid::EitherOr(-1, 1, i32::MAX as i64)),
    SettingKey::new(
        "log.retention.minutes",
        Int,
        None,
        "Minutes for which records are kept, unless log.retention.ms is set; -1 keeps all.",
    )
    .valid(Valid::EitherOr(-1, 1, i32::MAX as i64)),
    SettingKey::new(
        "log.retention.ms",
        Long,
        None,
        "A segment is deleted once its newest record is older than this; -1 keeps all.",
    )
    .valid(Valid::EitherOr(-1, 1, i64::MAX))
    .cluster_wide(),
    SettingKey::new(
        "log.segment.delete.delay.ms",
        Long,
        Some("60000"),
        "How long deleted files stay on the disk; a restart removes them at once.",
    )
    .at_least(0)
    .cluster_wide(),
    SettingKey::new(
        "producer.id.expiration.check.interval.ms",
        Int,
        Some("60000"),
        "How often to look for producers that have been idle for producer.id.expiration.ms.",
    )
    .at_least(1),
];

/// Retention and compaction of all logs.
#[derive(Debug, Clone, PartialEq)]
pub struct CleanerConfig {
    /// `log.retention.check.interval.ms`.
    pub retention_check_interval: Duration,
    /// `producer.id.expiration.check.interval.ms`.
    pub producer_check_interval: Duration,
    /// `log.cleaner.enable`.
    pub enable: bool,
    /// `log.cleaner.backoff.ms`.
    pub backoff: Duration,
    /// `log.cleaner.threads`.
    pub threads: usize,
    /// `log.cleaner.dedupe.buffer.size`.
    pub dedupe_buffer_size: usize,
    /// `log.cleaner.io.buffer.load.factor`.
    pub io_buffer_load_factor: f64,
    /// `log.cleaner.io.buffer.size`.
    pub io_buffer_size: usize,
    /// `log.cleaner.io.max.bytes.per.second`.
    pub io_max_bytes_per_second: f64,
}

pub(super) fn read(values: &Resolved) -> CleanerConfig {
    CleanerConfig {
        retention_check_interval: values.millis("log.retention.check.interval.ms"),
        producer_check_interval: values.millis("producer.id.expiration.check.interval.ms"),
        enable: values.boolean("log.cleaner.enable"),
        backoff: values.millis("log.cleaner.backoff.ms"),
        threads: values.size("log.cleaner.threads"),
        dedupe_buffer_size: values.size("log.cleaner.dedupe.buffer.size"),
        io_buffer_load_factor: values.double("log.cleaner.io.buffer.load.factor"),
        io_buffer_size: values.size("log.cleaner.io.buffer.size"),
        io_max_bytes_per_second: values.double("log.cleaner.io.max.bytes.per.second"),
    }
}

pub(super) fn check(cleaner: &CleanerConfig, faults: &mut Vec<ConfigFault>) {
    if cleaner.dedupe_buffer_size / cleaner.threads < KEY_BYTES_MIN {
        faults.push(ConfigFault::conflict(
            "'log.cleaner.dedupe.buffer.size' must be at least 1 MiB for each of the \
             'log.cleaner.threads'",
        ));
    }
    if cleaner.io_buffer_load_factor <= 0.0 {
        faults.push(ConfigFault::conflict("'log.cleaner.io.buffer.load.factor' must be above 0"));
    }
}
