//! The checks of a batch for a partition that forwards its writes.

use std::collections::BTreeSet;

use protocol::batch::ProduceRules;
use protocol::ids::TopicIdPartition;

/// The forwarded partitions for which one request has had a batch.
#[derive(Debug, Default)]
pub struct AdmittedPartitions(BTreeSet<TopicIdPartition>);

impl AdmittedPartitions {
    /// Admits only the request's first batch for a forwarded partition. A leader looks at all of a
    /// sender's waiting writes for each new one, so one request must not bring thousands.
    pub fn admit(&mut self, id: TopicIdPartition) -> bool {
        self.0.insert(id)
    }
}

/// Accepts every well-formed batch. For a forwarded write, the source applies the topic's rules.
pub fn without_topic_rules(rules: ProduceRules) -> ProduceRules {
    ProduceRules {
        produce_version: rules.produce_version,
        max_message_bytes: usize::MAX,
        timestamp_type: protocol::batch::TimestampType::CreateTime,
        timestamp_before_max_ms: i64::MAX,
        timestamp_after_max_ms: i64::MAX,
        compacted: false,
        compression: None,
        compression_levels: rules.compression_levels,
        decompressed_record_bytes_max: i64::MAX,
        now: rules.now,
    }
}
