//! Settings of transactions and their coordinators.

use std::time::Duration;

use crate::resolved::Resolved;
use crate::schema::SettingKey;
use crate::schema::SettingKind::{Boolean, Int, Short};

pub(super) const KEYS: &[SettingKey] = &[
    SettingKey::new(
        "transaction.max.timeout.ms",
        Int,
        Some("900000"),
        "The longest transaction timeout a producer may request.",
    )
    .at_least(1),
    SettingKey::new(
        "transaction.partition.verification.enable",
        Boolean,
        Some("true"),
        "Whether a leader checks with the coordinator that a partition is part of a transaction \
         before its first write.",
    )
    .cluster_wide(),
    SettingKey::new(
        "transaction.remove.expired.transaction.cleanup.interval.ms",
        Int,
        Some("3600000"),
        "How often to look for transactional ids that have expired.",
    )
    .at_least(1),
    SettingKey::new(
        "transaction.state.log.min.isr",
        Int,
        Some("2"),
        "The min.insync.replicas that __transaction_state is created with.",
    )
    .at_least(1),
    SettingKey::new(
        "transaction.state.log.num.partitions",
        Int,
        Some("50"),
        "Partitions of __transaction_state. Do not change it once the topic exists.",
    )
    .at_least(1),
    SettingKey::new(
        "transaction.state.log.replication.factor",
        Short,
        Some("3"),
        "Replication factor of __transaction_state. If it is unset and the cluster has fewer \
         than three nodes, each both broker and controller, every node gets a replica.",
    )
    .at_least(1),
    SettingKey::new(
        "transaction.state.log.segment.bytes",
        Int,
        Some("104857600"),
        "Segment size of __transaction_state.",
    )
    .at_least(1),
    SettingKey::new(
        "transactional.id.expiration.ms",
        Int,
        Some("604800000"),
        "A transactional id that is not used for this long is forgotten.",
    )
    .at_least(1),
];

/// Transaction coordinators and their topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionConfig {
    /// `transaction.max.timeout.ms`.
    pub max_timeout: Duration,
    /// `transactional.id.expiration.ms`.
    pub id_expiration: Duration,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`.
    pub expiry_check_interval: Duration,
    /// `transaction.state.log.num.partitions`.
    pub topic_num_partitions: i32,
    /// `transaction.state.log.replication.factor`.
    pub topic_replication_factor: i32,
    /// `transaction.state.log.min.isr`.
    pub topic_min_isr: i32,
    /// `transaction.state.log.segment.bytes`.
    pub topic_segment_bytes: u32,
}

pub(super) fn read(values: &Resolved) -> TransactionConfig {
    TransactionConfig {
        max_timeout: values.millis("transaction.max.timeout.ms"),
        id_expiration: values.millis("transactional.id.expiration.ms"),
        expiry_check_interval: values
            .millis("transaction.remove.expired.transaction.cleanup.interval.ms"),
        topic_num_partitions: values.int("transaction.state.log.num.partitions"),
        topic_replication_factor: values.int("transaction.state.log.replication.factor"),
        topic_min_isr: values.int("transaction.state.log.min.isr"),
        topic_segment_bytes: values.size32("transaction.state.log.segment.bytes"),
    }
}
