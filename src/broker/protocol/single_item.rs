//! Builds the requests that usually name only one partition or one key.

use bytes::Bytes;

use crate::ids::TopicId;
use crate::items::GROUP_KEY_TYPE;
use crate::messages::produce_request::{PartitionProduceData, TopicProduceData};
use crate::messages::{FindCoordinatorRequest, ProduceRequest};

impl ProduceRequest {
    /// Writes `batch` to one partition with acks=all, outside any transaction.
    ///
    /// Versions up to 12 send only the topic's name, and later ones only its id (KIP-516).
    pub fn for_partition(
        topic: &str,
        topic_id: TopicId,
        partition: i32,
        batch: Bytes,
        timeout_ms: i32,
    ) -> ProduceRequest {
        let topic = TopicProduceData {
            name: topic.to_owned(),
            topic_id: topic_id.0,
            partition_data: vec![PartitionProduceData { index: partition, records: Some(batch) }],
        };
        ProduceRequest { transactional_id: None, acks: -1, timeout_ms, topic_data: vec![topic] }
    }
}

impl FindCoordinatorRequest {
    /// Looks up the coordinator of one key, such as a transactional id. The request needs
    /// version 4 or later (KIP-699).
    pub fn for_key(key_type: i8, key: &str) -> FindCoordinatorRequest {
        let coordinator_keys = vec![key.to_owned()];
        FindCoordinatorRequest { key_type, coordinator_keys, ..Default::default() }
    }

    /// Like [`Self::for_key`], for a group.
    pub fn for_group(group: &str) -> FindCoordinatorRequest {
        Self::for_key(GROUP_KEY_TYPE, group)
    }
}

impl crate::messages::FetchResponse {
    /// Whether a broker has withheld the only partition's records, because of a quota (KIP-219) or
    /// for lack of memory. The caller must retry: the offsets may well have records.
    #[must_use]
    pub fn is_withheld(&self) -> bool {
        let mut partitions = self.responses.iter().flat_map(|topic| &topic.partitions);
        self.throttle_time_ms > 0
            && partitions.all(|data| {
                data.error_code == 0 && data.records.as_ref().is_none_or(Bytes::is_empty)
            })
    }
}
