//! The broker settings for the segments of logs, and the defaults that they give to topics.

use crate::schema::SettingKey;
use crate::schema::SettingKind::{Int, Long, String};
use crate::topic::keys::TIMESTAMP_TYPES;

pub(super) const KEYS: &[SettingKey] = &[
    SettingKey::new(
        "log.flush.interval.messages",
        Long,
        Some("9223372036854775807"),
        "Records appended to a partition before they are synced to disk; 1 syncs each write \
         before it is acknowledged.",
    )
    .at_least(1)
    .cluster_wide(),
    SettingKey::new(
        "log.flush.interval.ms",
        Long,
        None,
        "The longest time a record stays unsynced; 0 syncs each write before it is acknowledged.",
    )
    .at_least(0)
    .cluster_wide(),
    SettingKey::new(
        "log.flush.scheduler.interval.ms",
        Long,
        Some("9223372036854775807"),
        "The longest time a record stays unsynced, if log.flush.interval.ms is unset.",
    )
    .at_least(0),
    SettingKey::new(
        "log.index.interval.bytes",
        Int,
        Some("4096"),
        "Bytes of log between two entries of the offset index.",
    )
    .at_least(0)
    .cluster_wide(),
    SettingKey::new(
        "log.index.size.max.bytes",
        Int,
        Some("10485760"),
        "Maximum size of an index in bytes; a segment rolls when its index is full.",
    )
    .at_least(4)
    .cluster_wide(),
    SettingKey::new(
        "log.message.timestamp.after.max.ms",
        Long,
        Some("3600000"),
        "How far a record's timestamp may be ahead of the broker's clock.",
    )
    .at_least(0)
    .cluster_wide(),
    SettingKey::new(
        "log.message.timestamp.before.max.ms",
        Long,
        Some("9223372036854775807"),
        "How far a record's timestamp may be behind the broker's clock.",
    )
    .at_least(0)
    .cluster_wide(),
    SettingKey::new(
        "log.message.timestamp.type",
        String,
        Some("CreateTime"),
        "Whether records keep the producer's timestamp or get the append time.",
    )
    .valid(TIMESTAMP_TYPES)
    .cluster_wide(),
    SettingKey::new(
        "log.roll.hours",
        Int,
        Some("168"),
        "Hours after which a segment rolls, if log.roll.ms is unset.",
    )
    .at_least(1),
    SettingKey::new(
        "log.roll.jitter.hours",
        Int,
        Some("0"),
        "Segments roll up to this many hours earlier, if log.roll.jitter.ms is unset.",
    )
    .at_least(0),
    SettingKey::new(
        "log.roll.jitter.ms",
        Long,
        None,
        "Segments roll up to this much earlier, so that many do not roll at once.",
    )
    .at_least(0)
    .cluster_wide(),
    SettingKey::new("log.roll.ms", Long, None, "Time after which a segment rolls.")
        .at_least(1)
        .cluster_wide(),
    SettingKey::new(
        "log.segment.bytes",
        Int,
        Some("1073741824"),
        "Bytes after which a segment rolls.",
    )
    .at_least(1_048_576)
    .cluster_wide(),
    SettingKey::new(
        "producer.id.expiration.ms",
        Int,
        Some("86400000"),
        "The state of an idempotent producer that is idle for this long is dropped.",
    )
    .at_least(1)
    .cluster_wide(),
];
