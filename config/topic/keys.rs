//! The names, types, defaults, ranges and descriptions of topic settings: all of Kafka 4.4's, plus
//! those for mirroring. A setting that mirroring copies but nothing acts on yet is *stored*: shown
//! without effect, and refused to clients.

use crate::schema::SettingKind::{Boolean, Double, Int, List, Long, String};
use crate::schema::{SettingKey, Valid};

/// Valid entries of a cleanup policy.
pub(crate) const CLEANUP_POLICIES: Valid = Valid::OneOf(&["compact", "delete"]);
/// Valid compression types of a topic.
pub(crate) const COMPRESSION_TYPES: Valid =
    Valid::OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]);
/// Valid levels of gzip; -1 stands for its default.
pub(crate) const GZIP_LEVELS: Valid = Valid::EitherOr(-1, 1, 9);
/// Valid levels of zstd.
pub(crate) const ZSTD_LEVELS: Valid = Valid::Between(-131_072, 22);
/// Valid timestamp types of a topic.
pub(crate) const TIMESTAMP_TYPES: Valid = Valid::OneOf(&["CreateTime", "LogAppendTime"]);

/// Every topic setting, sorted by name.
pub(crate) const TOPIC: &[SettingKey] = &[
    SettingKey::new(
        "cleanup.policy",
        List,
        Some("delete"),
        "What happens to old segments: delete removes them after a time or above a size, \
         compact keeps the newest record of each key.",
    )
    .valid(CLEANUP_POLICIES)
    .from_broker(&["log.cleanup.policy"]),
    SettingKey::new(
        "compression.gzip.level",
        Int,
        Some("-1"),
        "The level at which a broker compresses batches if compression.type is gzip.",
    )
    .valid(GZIP_LEVELS)
    .from_broker(&["compression.gzip.level"]),
    SettingKey::new("compression.lz4.level", Int, Some("9"), "Level of lz4 compression.")
        .valid(Valid::Between(1, 17))
        .stored()
        .from_broker(&["compression.lz4.level"]),
    SettingKey::new(
        "compression.type",
        String,
        Some("producer"),
        "How batches are stored: as the producer sent them, or compressed with this codec.",
    )
    .valid(COMPRESSION_TYPES)
    .from_broker(&["compression.type"]),
    SettingKey::new(
        "compression.zstd.level",
        Int,
        Some("3"),
        "The level at which a broker compresses batches if compression.type is zstd.",
    )
    .valid(ZSTD_LEVELS)
    .from_broker(&["compression.zstd.level"]),
    SettingKey::new(
        "delete.retention.ms",
        Long,
        Some("86400000"),
        "The shortest time that tombstones (records with a null value) stay after their first \
         compaction. The next compaction after that removes them.",
    )
    .at_least(0)
    .from_broker(&["log.cleaner.delete.retention.ms"]),
    SettingKey::new(
        "errors.deadletterqueue.group.enable",
        Boolean,
        Some("false"),
        "Whether share groups may write their failed records to this topic. Not built.",
    )
    .not_built(),
    SettingKey::new(
        "file.delete.delay.ms",
        Long,
        Some("60000"),
        "How long deleted files stay on the disk; a restart removes them at once.",
    )
    .at_least(0)
    .from_broker(&["log.segment.delete.delay.ms"]),
    SettingKey::new(
        "flush.messages",
        Long,
        Some("9223372036854775807"),
        "Records appended before they are synced to disk; 1 syncs each write before it is \
         acknowledged.",
    )
    .at_least(1)
    .from_broker(&["log.flush.interval.messages"]),
    SettingKey::new(
        "flush.ms",
        Long,
        Some("9223372036854775807"),
        "The longest time a record stays unsynced; 0 syncs each write before it is \
         acknowledged.",
    )
    .at_least(0)
    .from_broker(&["log.flush.interval.ms", "log.flush.scheduler.interval.ms"]),
    SettingKey::new(
        "follower.replication.throttled.replicas",
        List,
        Some(""),
        "Replicas that fetch at follower.replication.throttled.rate while they are not in sync: \
         partition:broker pairs, or * for all. Mirrors do not copy this setting.",
    )
    .valid(Valid::Replicas),
    SettingKey::new(
        "index.interval.bytes",
        Int,
        Some("4096"),
        "Bytes of log between two entries of the offset index.",
    )
    .at_least(0)
    .from_broker(&["log.index.interval.bytes"]),
    SettingKey::new(
        "leader.replication.throttled.replicas",
        List,
        Some(""),
        "Replicas that, as leaders, send at leader.replication.throttled.rate to followers that \
         are not in sync: partition:broker pairs, or * for all. Mirrors do not copy this setting.",
    )
    .valid(Valid::Replicas),
    SettingKey::new("local.retention.bytes", Long, Some("-2"), "Applies to tiered storage only.")
        .at_least(-2)
        .stored()
        .from_broker(&["log.local.retention.bytes"]),
    SettingKey::new("local.retention.ms", Long, Some("-2"), "Applies to tiered storage only.")
        .at_least(-2)
        .stored()
        .from_broker(&["log.local.retention.ms"]),
    SettingKey::new(
        "max.compaction.lag.ms",
        Long,
        Some("9223372036854775807"),
        "The longest time a record stays uncompacted. The newest segment is compacted only \
         after later writes.",
    )
    .at_least(1)
    .from_broker(&["log.cleaner.max.compaction.lag.ms"]),
    SettingKey::new(
        "max.decompressed.message.bytes",
        Int,
        Some("2147483639"),
        "Maximum decompressed size of a record in a compressed batch, in bytes.",
    )
    .valid(Valid::Between(1, 2_147_483_639))
    .from_broker(&["max.decompressed.message.bytes"]),
    SettingKey::new(
        "max.message.bytes",
        Int,
        Some("1048588"),
        "Maximum size of a batch after compression, in bytes.",
    )
    .at_least(0)
    .from_broker(&["message.max.bytes"]),
    SettingKey::new(
        "message.timestamp.after.max.ms",
        Long,
        Some("3600000"),
        "How far a record's timestamp may be ahead of the broker's clock.",
    )
    .at_least(0)
    .from_broker(&["log.message.timestamp.after.max.ms"]),
    SettingKey::new(
        "message.timestamp.before.max.ms",
        Long,
        Some("9223372036854775807"),
        "How far a record's timestamp may be behind the broker's clock.",
    )
    .at_least(0)
    .from_broker(&["log.message.timestamp.before.max.ms"]),
    SettingKey::new(
        "message.timestamp.type",
        String,
        Some("CreateTime"),
        "Whether records keep the producer's timestamp or get the append time.",
    )
    .valid(TIMESTAMP_TYPES)
    .from_broker(&["log.message.timestamp.type"]),
    SettingKey::new(
        "min.cleanable.dirty.ratio",
        Double,
        Some("0.5"),
        "Uncompacted share of a log at which compaction starts.",
    )
    .valid(Valid::Fraction)
    .from_broker(&["log.cleaner.min.cleanable.ratio"]),
    SettingKey::new(
        "min.compaction.lag.ms",
        Long,
        Some("0"),
        "The shortest time a record stays uncompacted.",
    )
    .at_least(0)
    .from_broker(&["log.cleaner.min.compaction.lag.ms"]),
    SettingKey::new(
        "min.insync.replicas",
        Int,
        Some("1"),
        "In-sync replicas that a write with acks=all requires.",
    )
    .at_least(1)
    .from_broker(&["min.insync.replicas"]),
    SettingKey::new(
        "mirror.replication.throttled.replicas",
        List,
        Some(""),
        "Replicas whose copying from a mirror's source is throttled: partition:broker pairs, or * \
         for all. Mirrors do not copy this setting.",
    )
    .valid(Valid::Replicas),
    SettingKey::new(
        "mirror.support.unclean.leader.election",
        Boolean,
        Some("false"),
        "Whether a mirror waits for all replicas before it truncates. Not built.",
    )
    .not_built(),
    SettingKey::new(
        "preallocate",
        Boolean,
        Some("false"),
        "Whether new segments are preallocated.",
    )
    .stored()
    .from_broker(&["log.preallocate"]),
    SettingKey::new("remote.copy.lag.bytes", Long, Some("-1"), "Tiered storage is not built.")
        .not_built()
        .from_broker(&["log.remote.copy.lag.bytes"]),
    SettingKey::new("remote.copy.lag.ms", Long, Some("0"), "Tiered storage is not built.")
        .not_built()
        .from_broker(&["log.remote.copy.lag.ms"]),
    SettingKey::new(
        "remote.log.copy.disable",
        Boolean,
        Some("false"),
        "Tiered storage is not built.",
    )
    .not_built(),
    SettingKey::new(
        "remote.log.delete.on.disable",
        Boolean,
        Some("false"),
        "Tiered storage is not built.",
    )
    .not_built(),
    SettingKey::new(
        "remote.storage.enable",
        Boolean,
        Some("false"),
        "Tiered storage is not built.",
    )
    .not_built(),
    SettingKey::new(
        "retention.bytes",
        Long,
        Some("-1"),
        "Old segments are deleted as long as the partition keeps at least this many bytes; -1 \
         means no limit.",
    )
    .from_broker(&["log.retention.bytes"]),
    SettingKey::new(
        "retention.ms",
        Long,
        Some("604800000"),
        "A segment is deleted once its newest record is older than this; -1 keeps all.",
    )
    .at_least(-1)
    .from_broker(&["log.retention.ms", "log.retention.minutes", "log.retention.hours"]),
    SettingKey::new(
        "segment.bytes",
        Int,
        Some("1073741824"),
        "Bytes after which a segment rolls.",
    )
    .at_least(1_048_576)
    .from_broker(&["log.segment.bytes"]),
    SettingKey::new(
        "segment.index.bytes",
        Int,
        Some("10485760"),
        "Maximum size of an index in bytes; a segment rolls when its index is full.",
    )
    .at_least(4)
    .from_broker(&["log.index.size.max.bytes"]),
    SettingKey::new(
        "segment.jitter.ms",
        Long,
        Some("0"),
        "Segments roll up to this much earlier, so that many do not roll at once.",
    )
    .at_least(0)
    .from_broker(&["log.roll.jitter.ms", "log.roll.jitter.hours"]),
    SettingKey::new("segment.ms", Long, Some("604800000"), "Time after which a segment rolls.")
        .at_least(1)
        .from_broker(&["log.roll.ms", "log.roll.hours"]),
    SettingKey::new(
        "unclean.leader.election.enable",
        Boolean,
        Some("false"),
        "Whether a replica that is not in sync may lead when no other can, which loses \
         records.",
    )
    .from_broker(&["unclean.leader.election.enable"]),
];
