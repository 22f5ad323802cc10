//! Finds the source's partitions that are below their minimum ISR. Their high watermarks stand
//! still, although producers with acks=1 go on writing, and those with acks=all wait to.

use std::collections::BTreeSet;

use protocol::ids::TopicName;
use protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use tokio::time::{Instant, timeout_at};

use super::SourceChecker;
use crate::mirrors::source::topic_configs;
use crate::mirrors::sync::explain;

impl SourceChecker<'_> {
    /// Reads the settings only of topics that lack replicas, so a healthy source gets no request.
    pub(super) async fn below_min_isr(
        &self,
        topics: &[(TopicName, &MetadataResponseTopic)],
    ) -> Result<BTreeSet<(String, i32)>, String> {
        let mut suspects = topics.to_vec();
        suspects.retain(|(_, topic)| topic.partitions.iter().any(|it| is_below(it, usize::MAX)));
        let names = suspects.iter().map(|(name, _)| name.clone()).collect();
        let left = self.until.saturating_duration_since(Instant::now());
        let unknown = |why: String| {
            format!("some replicas are out of sync, and min.insync.replicas is unknown: {why}")
        };
        let settings = timeout_at(self.until, topic_configs(self.client.clone(), names, left))
            .await
            .map_err(|_| unknown("no response in time".to_owned()))?
            .map_err(|failure| unknown(explain(failure)))?;
        let mut below = BTreeSet::new();
        for (name, topic) in suspects {
            let of_topic = settings.get(&name).map(Result::as_ref).transpose();
            let min_isr = of_topic
                .map_err(|error| unknown(error.to_string()))?
                .and_then(|it| it.effective.get("min.insync.replicas")?.parse().ok())
                .ok_or_else(|| unknown(format!("it is not shown for topic {name}")))?;
            let partitions = topic.partitions.iter().filter(|it| is_below(it, min_isr));
            below.extend(partitions.map(|it| (name.to_string(), it.partition_index)));
        }
        Ok(below)
    }
}

/// Kafka caps the minimum at the number of replicas. Without a leader, nothing is written.
fn is_below(partition: &MetadataResponsePartition, min_isr: usize) -> bool {
    partition.leader_id >= 0
        && partition.isr_nodes.len() < min_isr.min(partition.replica_nodes.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn minimum_is_capped_at_the_number_of_replicas() {
        let partition = |replica_nodes| MetadataResponsePartition {
            leader_id: 1,
            isr_nodes: vec![1],
            replica_nodes,
            ..Default::default()
        };
        assert!(is_below(&partition(vec![1, 2]), 2));
        assert!(!is_below(&partition(vec![1, 2]), 1));
        assert!(!is_below(&partition(vec![1]), 2));
    }
}
