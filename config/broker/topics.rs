//! Broker settings for the creation, leadership and deletion of topics, and for what they accept.

use crate::schema::SettingKind::{Boolean, Int, Long, String};
use crate::schema::{SettingKey, Valid};
use crate::topic::keys::{COMPRESSION_TYPES, GZIP_LEVELS, ZSTD_LEVELS};

pub(super) const KEYS: &[SettingKey] = &[
    SettingKey::new(
        "auto.create.topics.enable",
        Boolean,
        Some("true"),
        "Whether a client's metadata request creates a missing topic.",
    ),
    SettingKey::new(
        "auto.leader.rebalance.enable",
        Boolean,
        Some("true"),
        "Whether the controller gives leadership back to preferred replicas that are in sync.",
    ),
    SettingKey::new(
        "compression.gzip.level",
        Int,
        Some("-1"),
        "The level at which a broker compresses batches if compression.type is gzip.",
    )
    .valid(GZIP_LEVELS)
    .cluster_wide(),
    SettingKey::new(
        "compression.type",
        String,
        Some("producer"),
        "How batches are stored: as the producer sent them, or compressed with this codec.",
    )
    .valid(COMPRESSION_TYPES)
    .cluster_wide(),
    SettingKey::new(
        "compression.zstd.level",
        Int,
        Some("3"),
        "The level at which a broker compresses batches if compression.type is zstd.",
    )
    .valid(ZSTD_LEVELS)
    .cluster_wide(),
    SettingKey::new(
        "default.replication.factor",
        Int,
        Some("1"),
        "Replication factor of a topic created without one.",
    )
    .at_least(1),
    SettingKey::new(
        "delete.topic.enable",
        Boolean,
        Some("true"),
        "Whether topics can be deleted.",
    ),
    SettingKey::new(
        "leader.imbalance.check.interval.seconds",
        Long,
        Some("300"),
        "How often the controller checks for partitions not led by their preferred replica.",
    )
    .at_least(1),
    SettingKey::new(
        "max.decompressed.message.bytes",
        Int,
        Some("2147483639"),
        "Maximum decompressed size of a record in a compressed batch, in bytes.",
    )
    .valid(Valid::Between(1, 2_147_483_639))
    .cluster_wide(),
    SettingKey::new(
        "message.max.bytes",
        Int,
        Some("1048588"),
        "Maximum size of a batch after compression, in bytes.",
    )
    .at_least(0)
    .cluster_wide(),
    SettingKey::new(
        "min.insync.replicas",
        Int,
        Some("1"),
        "In-sync replicas that a write with acks=all requires. A new cluster takes the value of \
         its first controller as the default for all brokers; after that, change it with \
         kafka-configs.",
    )
    .at_least(1)
    .cluster_wide(),
    SettingKey::new(
        "num.partitions",
        Int,
        Some("1"),
        "Partitions of a topic created without a number of partitions.",
    )
    .at_least(1),
    SettingKey::new(
        "unclean.leader.election.enable",
        Boolean,
        Some("false"),
        "Whether a replica that is not in sync may lead when no other can, which loses records. \
         The active controller applies its own value, so start all nodes with the same one.",
    )
    .cluster_default(),
    SettingKey::new(
        "unclean.leader.election.interval.ms",
        Long,
        Some("300000"),
        "How often the controller checks for leaderless partitions that may elect a leader \
         uncleanly. Most such elections happen at once, without this check.",
    )
    .at_least(1),
];
