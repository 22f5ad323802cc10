//! OffsetFetch, versions 1 to 10: one group per request up to version 7, several from version 8 on
//! (KIP-709). It splits a request by group, responds for one group and merges the responses; the
//! caller sends each group to its coordinator.

use std::collections::BTreeSet;

use protocol::error_code::ErrorCode;
use protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use protocol::messages::{OffsetFetchRequest, OffsetFetchResponse};
use uuid::Uuid;

use super::mirrored::partition_id;
use super::offset_store::{CommittedOffset, OffsetPlace};
use super::{FetchedOffsets, GroupMachine, Pending};

/// The first version with several groups.
pub const MANY_GROUPS_VERSION: i16 = 8;

/// The first version with an error code for the whole group.
const GROUP_CODE_VERSION: i16 = 2;

impl FetchedOffsets {
    /// Removes the partitions without an offset from `mirrored`.
    pub(super) fn drop_missing(&mut self) {
        if self.mirrored.is_empty() {
            return;
        }

        for topic in &self.offsets.topics {
            for missing in topic.partitions.iter().filter(|result| result.committed_offset < 0) {
                self.mirrored.remove(&partition_id(topic.topic_id, missing.partition_index));
            }
        }
    }
}

/// The groups of a request, each to be sent to its coordinator.
#[must_use]
pub fn groups_of(request: OffsetFetchRequest, api_version: i16) -> Vec<OffsetFetchRequestGroup> {
    if api_version >= MANY_GROUPS_VERSION {
        return request.groups;
    }
    let topics = request.topics.map(|topics| {
        topics
            .into_iter()
            .map(|topic| OffsetFetchRequestTopics {
                name: topic.name,
                topic_id: Uuid::nil(),
                partition_indexes: topic.partition_indexes,
            })
            .collect()
    });
    vec![OffsetFetchRequestGroup {
        group_id: request.group_id,
        topics,
        ..OffsetFetchRequestGroup::default()
    }]
}

/// Merges the responses for the groups into one.
#[must_use]
pub fn response_of(
    groups: Vec<OffsetFetchResponseGroup>,
    api_version: i16,
) -> OffsetFetchResponse {
    if api_version >= MANY_GROUPS_VERSION {
        return OffsetFetchResponse { groups, ..OffsetFetchResponse::default() };
    }
    let group = groups.into_iter().next().unwrap_or_default();
    let code = group.error_code;
    let topics = group
        .topics
        .into_iter()
        .map(|topic| OffsetFetchResponseTopic {
            name: topic.name,
            partitions: topic
                .partitions
                .into_iter()
                .map(|partition| OffsetFetchResponsePartition {
                    partition_index: partition.partition_index,
                    committed_offset: partition.committed_offset,
                    committed_leader_epoch: partition.committed_leader_epoch,
                    metadata: partition.metadata,
                    // Version 1 can report an error of the group only in its partitions.
                    error_code: if api_version < GROUP_CODE_VERSION && code != 0 {
                        code
                    } else {
                        partition.error_code
                    },
                })
                .collect(),
        })
        .collect();
    OffsetFetchResponse { topics, error_code: code, ..OffsetFetchResponse::default() }
}

/// The response for a group whose offsets are unavailable. It has no topics, because an offset of
/// −1 would mean "nothing committed"; only version 1 needs partitions to carry the code.
#[must_use]
pub fn refused(
    group: &OffsetFetchRequestGroup,
    code: ErrorCode,
    api_version: i16,
) -> OffsetFetchResponseGroup {
    let topics = if api_version < GROUP_CODE_VERSION {
        with_offsets(group, |_, place| partition_response(place.1, None))
    } else {
        Vec::new()
    };
    OffsetFetchResponseGroup { group_id: group.group_id.clone(), topics, error_code: code.code() }
}

/// The partitions that a request names, each with the result that `find` has for it.
fn with_offsets(
    request: &OffsetFetchRequestGroup,
    mut find: impl FnMut(Uuid, &OffsetPlace) -> OffsetFetchResponsePartitions,
) -> Vec<OffsetFetchResponseTopics> {
    let topics = request.topics.iter().flatten().map(|topic| {
        let mut place = (topic.name.clone(), 0);
        let partitions = topic
            .partition_indexes
            .iter()
            .map(|index| {
                place.1 = *index;
                find(topic.topic_id, &place)
            })
            .collect();
        OffsetFetchResponseTopics {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions,
        }
    });
    topics.collect()
}

fn partition_response(
    partition: i32,
    committed: Option<&CommittedOffset>,
) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index: partition,
        committed_offset: committed.map_or(-1, |committed| committed.offset),
        committed_leader_epoch: committed.map_or(-1, |committed| committed.leader_epoch),
        metadata: Some(committed.map_or_else(String::new, |committed| committed.metadata.clone())),
        error_code: 0,
        origin: committed.map(|committed| committed.origin.encode()).unwrap_or_default(),
        local_version: 0,
        commit_time_ms: committed.map_or(0, |committed| committed.commit_timestamp),
        commit_age_ms: 0,
    }
}

impl GroupMachine {
    pub(super) fn fetch(
        &self,
        request: &OffsetFetchRequestGroup,
        requires_stable: bool,
    ) -> FetchedOffsets {
        let mut mirrored = BTreeSet::new();
        let mut offsets = self.stored_offsets(request, |partition, committed| {
            if !committed.may_be_outdated(partition, &*self.mirrored) {
                return partition_response(partition, Some(committed));
            }

            mirrored.insert(partition_id(committed.topic_id, partition));
            let current =
                committed.after_truncations(&request.group_id, partition, &*self.mirrored);
            partition_response(partition, Some(&current))
        });
        if requires_stable {
            self.refuse_unstable(&mut offsets);
        }

        let mut fetched = FetchedOffsets { offsets, mirrored };
        fetched.drop_missing();
        fetched
    }

    /// A commit that is still being appended counts as well: it has passed the check of its
    /// member, so it may take effect although its partition has a new owner.
    fn refuse_unstable(&self, response: &mut OffsetFetchResponseGroup) {
        let is_open = self.offsets.transactional.finder(&response.group_id);
        let mut appending = BTreeSet::new();
        for pending in self.pending.values() {
            if let Pending::Offsets { group_id, commit, .. } = pending
                && commit.producer_id.is_some()
                && *group_id == response.group_id
            {
                appending.extend(commit.places());
            }
        }

        for topic in &mut response.topics {
            let mut place = (topic.name.clone(), 0);
            for partition in &mut topic.partitions {
                place.1 = partition.partition_index;
                if is_open(&place) || appending.contains(&place) {
                    *partition = partition_response(place.1, None);
                    partition.error_code = ErrorCode::UnstableOffsetCommit.code();
                }
            }
        }
    }

    /// The requested offsets. `show` turns each one that exists into its partition's result.
    fn stored_offsets(
        &self,
        request: &OffsetFetchRequestGroup,
        mut show: impl FnMut(i32, &CommittedOffset) -> OffsetFetchResponsePartitions,
    ) -> OffsetFetchResponseGroup {
        if let Err(code) = self.groups.check_fetch(request) {
            return refused(request, code, MANY_GROUPS_VERSION);
        }

        let topics = if request.topics.is_some() {
            let find = self.offsets.finder(&request.group_id);
            with_offsets(request, |topic_id, place| {
                match find(place).filter(|committed| committed.belongs_to(topic_id)) {
                    Some(committed) => show(place.1, committed),
                    None => partition_response(place.1, None),
                }
            })
        } else {
            self.all_offsets(&request.group_id, show)
        };
        OffsetFetchResponseGroup { group_id: request.group_id.clone(), topics, error_code: 0 }
    }

    /// Only the caller knows which topics still exist, so it gets every name with every id.
    fn all_offsets(
        &self,
        group_id: &str,
        mut show: impl FnMut(i32, &CommittedOffset) -> OffsetFetchResponsePartitions,
    ) -> Vec<OffsetFetchResponseTopics> {
        let mut topics: Vec<OffsetFetchResponseTopics> = Vec::new();
        for ((topic, partition), committed) in self.offsets.of(group_id) {
            let belongs_to = |last: &OffsetFetchResponseTopics| {
                last.name == *topic && last.topic_id == committed.topic_id
            };
            if !topics.last().is_some_and(belongs_to) {
                topics.push(OffsetFetchResponseTopics {
                    name: topic.clone(),
                    topic_id: committed.topic_id,
                    partitions: Vec::new(),
                });
            }
            if let Some(last) = topics.last_mut() {
                last.partitions.push(show(*partition, committed));
            }
        }
        topics
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_with_an_error_lists_no_topics() {
        let topic = OffsetFetchRequestTopics {
            name: "t".to_owned(),
            partition_indexes: vec![0],
            ..OffsetFetchRequestTopics::default()
        };
        let group = OffsetFetchRequestGroup {
            topics: Some(vec![topic]),
            ..OffsetFetchRequestGroup::default()
        };
        let code = ErrorCode::NotCoordinator;
        let response = |version| response_of(vec![refused(&group, code, version)], version);
        assert_eq!(response(1).topics[0].partitions[0].error_code, code.code());
        assert_eq!((response(2).topics.len(), response(2).error_code), (0, code.code()));
        let newest = response(10).groups.remove(0);
        assert_eq!((newest.topics.len(), newest.error_code), (0, code.code()));
    }
}
