//! Finds the source's partitions that are below their minimum ISR. Their high watermarks stand
//! still, although producers with acks=1 go on writing, and those with acks=all are waiting to
//! write.

use std::collections::BTreeMap;

use bytes::Bytes;
use mirror::SourceError;
use mirror::problem::Problem;
use protocol::ids::TopicName;
use protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use tokio::time::{Instant, timeout_at};

use super::SourceChecker;
use crate::mirrors::error::Error;
use crate::mirrors::settings::MIN_ISR;
use crate::mirrors::source::{TopicSettings, topic_configs};

/// The status of a partition that is, or may be, below its minimum ISR.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::mirrors) enum Shortfall {
    /// The partition is below the minimum.
    Certain,
    /// The partition lacks replicas, and the minimum could not be read.
    Unknown,
    /// The partition lacks replicas, and the mirror's user may not read the minimum.
    Denied,
}

impl SourceChecker<'_> {
    /// Reads the settings only of topics that lack replicas, so a healthy source gets no request.
    /// Adds to `errors` if a minimum is unknown.
    pub(in crate::mirrors) async fn below_min_isr(
        &self,
        topics: &[(TopicName, &MetadataResponseTopic)],
        errors: &mut Vec<Bytes>,
    ) -> BTreeMap<(String, i32), Shortfall> {
        let mut suspects = topics.to_vec();
        suspects.retain(|(_, topic)| {
            topic.partitions.iter().any(|partition| is_below(partition, usize::MAX))
        });
        let names = suspects.iter().map(|(name, _)| name.clone()).collect();
        let time_left = self.until.saturating_duration_since(Instant::now());
        let reading = topic_configs(self.client.clone(), names, Some(&[MIN_ISR]), time_left);
        let settings = match timeout_at(self.until, reading).await {
            Ok(settings) => settings.map_err(|error| Error::from(error).problem()),
            Err(_) => Err(Problem::MinIsrTimedOut),
        };
        let mut below = BTreeMap::new();
        let mut first_error = None;
        for (name, topic) in suspects {
            let found = match &settings {
                Ok(settings) => min_isr_of(settings, &name),
                Err(why) => Err((Shortfall::Unknown, why.clone())),
            };
            let (min_isr, shortfall) = match found {
                Ok(min_isr) => (min_isr, Shortfall::Certain),
                Err((shortfall, why)) => {
                    first_error = first_error.or(Some(why));
                    (usize::MAX, shortfall)
                }
            };
            let partitions =
                topic.partitions.iter().filter(|partition| is_below(partition, min_isr));
            below.extend(
                partitions
                    .map(|partition| ((name.to_string(), partition.partition_index), shortfall)),
            );
        }
        errors
            .extend(first_error.map(|why| Problem::MinIsrUnknown { cause: why.into() }.encode()));
        below
    }
}

/// A topic's minimum ISR, or why it is not known.
fn min_isr_of(settings: &TopicSettings, name: &TopicName) -> Result<usize, (Shortfall, Problem)> {
    let value = match settings.get(name) {
        Some(Ok(of_topic)) => of_topic.effective.get(MIN_ISR),
        Some(Err(error @ SourceError::NotAuthorized { .. })) => {
            return Err((Shortfall::Denied, error.problem()));
        }
        Some(Err(error)) => return Err((Shortfall::Unknown, error.problem())),
        None => None,
    };
    let min_isr = value.and_then(|value| value.parse::<usize>().ok());
    min_isr
        .ok_or_else(|| (Shortfall::Unknown, Problem::MinIsrNotShown { topic: name.to_string() }))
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
    fn denied_minimum_differs_from_one_that_is_unknown() {
        let name = TopicName::from("a");
        let shortfall = |error: SourceError| {
            let settings = TopicSettings::from([(name.clone(), Err(error))]);
            min_isr_of(&settings, &name).unwrap_err().0
        };
        let permission = "DESCRIBE_CONFIGS on topic a".to_owned();
        assert_eq!(shortfall(SourceError::NotAuthorized { permission }), Shortfall::Denied);
        assert_eq!(shortfall(SourceError::NotLeader), Shortfall::Unknown);
    }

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
