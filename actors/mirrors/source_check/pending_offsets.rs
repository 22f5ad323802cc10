//! Finds the source's groups with offsets that wait for the end of a transaction. A commit is
//! acknowledged before its markers are written, so the application may have left already, and its
//! output may be stable while the group still shows the previous offsets.
//!
//! Kafka reports such offsets as unstable. The request has to name the partitions: a request for
//! all of a group's offsets leaves out those partitions whose first commit is pending.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use protocol::api::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponseTopics,
};
use protocol::messages::{MetadataResponse, OffsetFetchRequest, OffsetFetchResponse};

use super::{SourceChecker, Topics};
use crate::mirrors::sync::groups::{MANY_GROUPS_VERSION, of_one};

/// The first version of OffsetFetch that reports pending offsets, from Kafka 2.5 on.
const STABLE_VERSION: i16 = 7;

/// Groups per request.
const GROUPS_MAX: usize = 100;

/// If a broker has more pairs of a group and a partition, a group that has offsets is queried only
/// about the topics in which it has them.
const PAIRS_MAX: usize = 20_000;

impl SourceChecker<'_> {
    /// Those of a broker's groups that have pending offsets in the topics. `committed` has their
    /// other offsets.
    pub(super) async fn with_pending_offsets(
        &self,
        broker: i32,
        committed: &[OffsetFetchResponseGroup],
        metadata: &MetadataResponse,
        topics: &Topics,
    ) -> Result<BTreeSet<String>, String> {
        let connection = self.client.reconnecting(broker, 0).open_connection();
        let version = connection.and_then(|connection| connection.version(ApiKey::OffsetFetch));
        if version.is_some_and(|version| version < STABLE_VERSION) {
            return Ok(BTreeSet::new());
        }
        let at_once = if version >= Some(MANY_GROUPS_VERSION) { GROUPS_MAX } else { 1 };
        let queries = queries(committed, &partitions_of(metadata, topics));
        let calls = queries.chunks(at_once).map(|part| self.fetch_stable(broker, part, at_once));
        let mut pending = BTreeSet::new();
        for group in try_join_all(Vec::from_iter(calls)).await?.into_iter().flatten() {
            let mut partitions = group.topics.iter().flat_map(|topic| &topic.partitions);
            let unstable = ErrorCode::UnstableOffsetCommit.code();
            if partitions.any(|partition| partition.error_code == unstable) {
                pending.insert(group.group_id);
            } else if ErrorCode::from_code(group.error_code).is_retriable() {
                let reason = ErrorCode::from_code(group.error_code).message();
                return Err(format!("group {}: {reason}", group.group_id));
            }
        }
        Ok(pending)
    }

    /// Sends one request to a broker that takes `at_once` groups in each.
    async fn fetch_stable(
        &self,
        broker: i32,
        groups: &[OffsetFetchRequestGroup],
        at_once: usize,
    ) -> Result<Vec<OffsetFetchResponseGroup>, String> {
        let mut request = OffsetFetchRequest { require_stable: true, ..Default::default() };
        if let ([group], 1) = (groups, at_once) {
            let topics = group.topics.iter().flatten().map(|topic| OffsetFetchRequestTopic {
                name: topic.name.clone(),
                partition_indexes: topic.partition_indexes.clone(),
            });
            (request.group_id, request.topics) = (group.group_id.clone(), Some(topics.collect()));
            return Ok(vec![of_one(&group.group_id, self.call(broker, request.into()).await?)]);
        }
        request.groups = groups.to_vec();
        let response: OffsetFetchResponse = self.call(broker, request.into()).await?;
        Ok(response.groups)
    }
}

/// All partitions that the source has of the topics.
fn partitions_of(metadata: &MetadataResponse, topics: &Topics) -> Vec<OffsetFetchRequestTopics> {
    let selected = metadata.topics.iter().filter_map(|topic| {
        let name = topic.name.clone().filter(|name| topics.contains_key(name.as_str()))?;
        let indexes = topic.partitions.iter().map(|partition| partition.partition_index);
        let partition_indexes = indexes.collect();
        Some(OffsetFetchRequestTopics { name, topic_id: topic.topic_id, partition_indexes })
    });
    selected.filter(|topic| !topic.partition_indexes.is_empty()).collect()
}

/// The partitions to name for each group.
fn queries(
    committed: &[OffsetFetchResponseGroup],
    topics: &[OffsetFetchRequestTopics],
) -> Vec<OffsetFetchRequestGroup> {
    let partitions: usize = topics.iter().map(|topic| topic.partition_indexes.len()).sum();
    let names_all = committed.len().saturating_mul(partitions) <= PAIRS_MAX;
    let queries = committed.iter().filter_map(|group| {
        let is_named = |topic: &&OffsetFetchRequestTopics| {
            names_all
                || group.topics.is_empty()
                || group.topics.iter().any(|read| is_same(read, topic))
        };
        let named = Vec::from_iter(topics.iter().filter(is_named).cloned());
        (!named.is_empty()).then(|| OffsetFetchRequestGroup {
            group_id: group.group_id.clone(),
            topics: Some(named),
            ..OffsetFetchRequestGroup::default()
        })
    });
    queries.collect()
}

/// A response names a topic either by its id or by its name.
fn is_same(read: &OffsetFetchResponseTopics, topic: &OffsetFetchRequestTopics) -> bool {
    if read.name.is_empty() { read.topic_id == topic.topic_id } else { read.name == topic.name }
}
