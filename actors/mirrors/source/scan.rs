//! A snapshot of a mirror's source (cluster id, topics, leaders, last mirror epochs) and what it
//! means for each partition. It sends no requests.

mod presence;
mod standby;

use std::collections::{BTreeMap, BTreeSet};

use mirror::fetching::SourceLeader;
use mirror::truncation::Stop;
use mirror::{MirroringState, SourceError, SourceFacts};
use protocol::error_code::{ErrorCode, MirrorErrorCode};
use protocol::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicName};
use protocol::messages::metadata_response::MetadataResponseTopic;
use protocol::messages::{
    DescribeMirrorDetailsResponse, ListMirrorsResponse, MetadataRequest, MetadataResponse,
    metadata_request::MetadataRequestTopic,
};
use raft::MetadataImage;

use super::temporary::source_error;
use crate::partition::mirror::services::SourcePartition;

/// The result of one scan of the source.
#[derive(Debug, Clone, Default)]
pub struct MetadataScan {
    /// The cluster's id, if it has one.
    pub cluster_id: Option<String>,
    topics: BTreeMap<TopicName, SourceTopic>,
    /// Whether the source has any of the topics. If not, its brokers may have just restarted, and
    /// know none yet.
    has_any: bool,
    /// See [`MetadataScan::first_ids`].
    first_ids: BTreeMap<TopicId, TopicId>,
    /// The source's mirrors that copy from this cluster; `None` if the scan left them out.
    mirrors: Option<Result<SourceMirrors, SourceError>>,
}

/// A topic as the source's metadata shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
enum SourceTopic {
    Found {
        topic_id: TopicId,
        /// The id as the source reports it, also after [`MetadataScan::with_local_ids`].
        source_id: TopicId,
        internal: bool,
        /// See [`MetadataScan::authorized_operations`].
        operations: i32,
        leaders: BTreeMap<PartitionIndex, SourceLeader>,
    },
    Missing {
        /// How many brokers confirmed that when queried individually.
        brokers: usize,
    },
    /// Nothing is known about the topic, not even whether it exists.
    Refused(SourceError),
}

/// What the source knows about mirrors that copy from this cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SourceMirrors {
    rows: BTreeMap<(TopicName, PartitionIndex), SourceMirrorRow>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct SourceMirrorRow {
    last_mirror_epoch: LeaderEpoch,
    /// As in [`SourceFacts`].
    last_stop: Option<Stop>,
    /// The mirror that is not STOPPED, if one is.
    active: Option<String>,
}

/// Why a topic cannot be mirrored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TopicFault {
    /// The source has no such topic, according to at least one broker.
    Missing,
    /// The source's error, which is temporary, final, or retried by the partition's own rules.
    Failed(SourceError),
}

/// A topic that is missing at the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Missing {
    /// Whether two brokers agree, and know other topics: one alone may be outdated.
    pub is_confirmed: bool,
}

/// A topic as the source lists it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedTopic {
    /// The topic's id; zero if the source has no topic ids.
    pub topic_id: TopicId,
    /// The topic's partition count.
    pub partitions: i32,
    /// Whether it is internal to the source.
    pub internal: bool,
}

/// The result of listing topics on the source.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TopicListing {
    /// Topics by name.
    pub topics: BTreeMap<TopicName, ListedTopic>,
    /// Topics that were requested by name but refused, and why.
    pub refused: BTreeMap<TopicName, SourceError>,
}

/// A request for some topics, or for all.
pub fn metadata_request(names: Option<&[TopicName]>) -> MetadataRequest {
    let topics = names.map(|names| {
        names
            .iter()
            .map(|name| MetadataRequestTopic {
                name: Some(name.to_string()),
                ..MetadataRequestTopic::default()
            })
            .collect()
    });
    MetadataRequest { topics, allow_auto_topic_creation: false, ..MetadataRequest::default() }
}

impl MetadataScan {
    /// Reads a Metadata response.
    pub fn new(metadata: MetadataResponse) -> MetadataScan {
        let topics: BTreeMap<TopicName, SourceTopic> = metadata
            .topics
            .into_iter()
            .filter_map(|topic| {
                let name = TopicName::from(topic.name.as_deref()?);
                Some((name.clone(), SourceTopic::read(&name, topic)))
            })
            .collect();
        let has_any = topics.values().any(SourceTopic::is_known);
        MetadataScan {
            cluster_id: metadata.cluster_id,
            topics,
            has_any,
            ..MetadataScan::default()
        }
    }

    /// Drops topics that were not requested, and refuses those that the response omits: only a
    /// faulty source does that, and an immediate retry would not help.
    pub fn restrict_to(&mut self, requested: &[TopicName]) {
        let names: BTreeSet<_> = requested.iter().collect();
        self.topics.retain(|name, _| names.contains(name));
        for name in requested {
            self.topics.entry(name.clone()).or_insert_with(|| {
                let reason = format!("the source's metadata says nothing about topic {name}");
                SourceTopic::Refused(SourceError::Other { reason })
            });
        }
    }

    /// Adds what the source knows about its mirrors.
    #[must_use]
    pub fn with_mirrors(self, mirrors: Result<SourceMirrors, SourceError>) -> MetadataScan {
        MetadataScan { mirrors: Some(mirrors), ..self }
    }

    /// Replaces the ids of topics that have another id here, because the source had none when they
    /// were started. Until its first id is recorded, a topic counts as having none.
    #[must_use]
    pub fn with_local_ids(mut self, image: &MetadataImage) -> MetadataScan {
        for (name, topic) in &mut self.topics {
            let SourceTopic::Found { topic_id: found, .. } = topic else { continue };
            let Some(destination) = image.topics.id_of(name).filter(|_| !found.is_zero()) else {
                continue;
            };
            let known = image.mirrors.source_topic_id(destination);
            if known.is_zero() {
                self.first_ids.insert(destination, std::mem::replace(found, TopicId::ZERO));
            } else if known == *found {
                *found = destination;
            }
        }
        self
    }

    /// The source's ids that are not recorded yet, by the ids here.
    pub fn first_ids(&self) -> &BTreeMap<TopicId, TopicId> {
        &self.first_ids
    }

    /// Whether the scan includes the source's mirrors.
    pub fn knows_mirrors(&self) -> bool {
        self.mirrors.is_some()
    }

    /// Whether the scan includes the topic.
    pub fn covers(&self, topic: &TopicName) -> bool {
        self.topics.contains_key(topic)
    }

    /// Checks that no needed topic has a temporary error. Such a topic is left out of every
    /// result, so call this before drawing a conclusion from the absence of a topic.
    ///
    /// # Errors
    /// The error of the first such topic.
    pub fn check_complete(
        &self,
        is_needed: impl Fn(&TopicName) -> bool,
    ) -> Result<(), SourceError> {
        for (name, topic) in &self.topics {
            if let SourceTopic::Refused(error @ SourceError::Temporary { .. }) = topic
                && is_needed(name)
            {
                return Err(error.clone());
            }
        }
        Ok(())
    }

    /// The topics in the scan.
    pub fn topic_names(&self) -> impl Iterator<Item = &TopicName> {
        self.topics.keys()
    }

    /// Whether and how reliably the topic is missing at the source.
    pub fn missing(&self, topic: &TopicName) -> Option<Missing> {
        match self.topics.get(topic)? {
            SourceTopic::Missing { brokers } => {
                Some(Missing { is_confirmed: self.has_any && *brokers > 1 })
            }
            SourceTopic::Found { .. } | SourceTopic::Refused(_) => None,
        }
    }

    /// The missing topics that need confirmation by another broker.
    pub fn unconfirmed(&self) -> Vec<TopicName> {
        let missing = self
            .topics
            .keys()
            .filter(|topic| self.missing(topic).is_some_and(|missing| !missing.is_confirmed));
        missing.cloned().collect()
    }

    /// Adds another broker's response about missing topics.
    pub fn add_broker_response(&mut self, metadata: MetadataResponse) {
        for (name, reported) in MetadataScan::new(metadata).topics {
            let Some(SourceTopic::Missing { brokers }) = self.topics.get_mut(&name) else {
                continue;
            };
            if reported.is_missing() {
                *brokers += 1;
            } else {
                self.has_any |= reported.is_known();
                self.topics.insert(name, reported);
            }
        }
    }

    /// Takes over what a later scan found about its topics.
    pub fn replace(&mut self, later: MetadataScan) {
        self.topics.extend(later.topics);
    }

    /// The partition's leader on the source.
    ///
    /// # Errors
    /// Why the partition cannot be mirrored.
    pub fn leader(&self, partition: &SourcePartition) -> Result<SourceLeader, TopicFault> {
        match self.topics.get(&partition.topic) {
            None | Some(SourceTopic::Missing { .. }) => Err(TopicFault::Missing),
            Some(SourceTopic::Refused(error)) => Err(TopicFault::Failed(error.clone())),
            Some(SourceTopic::Found { topic_id, leaders, .. }) => {
                if !topic_id.is_zero() && !self.is_same_topic(partition) {
                    let error = SourceError::TopicRecreated { found: *topic_id };
                    return Err(TopicFault::Failed(error));
                }
                leaders.get(&partition.partition).copied().ok_or_else(|| {
                    let reason = format!(
                        "topic {} has {} partitions at the source and no partition {}",
                        partition.topic,
                        leaders.len(),
                        partition.partition
                    );
                    TopicFault::Failed(SourceError::Other { reason })
                })
            }
        }
    }

    /// Whether the ids show that the source's topic is the one that the partition copies.
    fn is_same_topic(&self, partition: &SourcePartition) -> bool {
        let Some(SourceTopic::Found { topic_id, source_id, .. }) =
            self.topics.get(&partition.topic)
        else {
            return false;
        };
        *topic_id == partition.topic_id
            || (*source_id == partition.source_id && !source_id.is_zero())
    }

    /// The id for requests about a partition that [`MetadataScan::leader`] has accepted.
    pub fn source_id(&self, partition: &SourcePartition) -> TopicId {
        match self.topics.get(&partition.topic) {
            Some(SourceTopic::Found { source_id, .. }) if !source_id.is_zero() => *source_id,
            Some(_) | None => partition.topic_id,
        }
    }

    /// What the source knows about a partition.
    ///
    /// # Errors
    /// As [`MetadataScan::leader`], and if the source did not report its mirrors.
    pub fn facts(&self, partition: &SourcePartition) -> Result<SourceFacts, TopicFault> {
        let leader = self.leader(partition)?;
        let rows = match &self.mirrors {
            None => &BTreeMap::new(),
            Some(Err(error)) => return Err(TopicFault::Failed(error.clone())),
            Some(Ok(mirrors)) => &mirrors.rows,
        };
        let key = |index| (partition.topic.clone(), index);
        let row = rows.get(&key(partition.partition));
        let mut of_topic = rows.range(key(PartitionIndex(0))..=key(PartitionIndex(i32::MAX)));
        Ok(SourceFacts {
            leader_epoch: leader.epoch,
            last_mirror_epoch: row.map_or(LeaderEpoch::NONE, |row| row.last_mirror_epoch),
            last_stop: row.and_then(|row| row.last_stop),
            has_copied_topic: of_topic.any(|(_, row)| row.last_stop.is_some()),
            mirroring_from_us: row.and_then(|row| row.active.clone()),
            is_same_topic: self.is_same_topic(partition),
        })
    }

    /// The topic's partition count at the source; `None` if it has no topic with this name and id.
    pub fn partition_count(&self, topic: &TopicName, id: TopicId) -> Option<i32> {
        match self.topics.get(topic)? {
            SourceTopic::Found { topic_id, leaders, .. }
                if topic_id.is_zero() || *topic_id == id =>
            {
                i32::try_from(leaders.len()).ok()
            }
            SourceTopic::Found { .. } | SourceTopic::Missing { .. } | SourceTopic::Refused(_) => {
                None
            }
        }
    }

    /// The topics as a listing. Missing ones are refused as deleted.
    pub fn listing(&self) -> TopicListing {
        let mut listing = TopicListing::default();
        for (name, topic) in &self.topics {
            match topic {
                SourceTopic::Found { topic_id, internal, leaders, .. } => {
                    let listed = ListedTopic {
                        topic_id: *topic_id,
                        partitions: i32::try_from(leaders.len()).unwrap_or(i32::MAX),
                        internal: *internal,
                    };
                    listing.topics.insert(name.clone(), listed);
                }
                SourceTopic::Missing { .. } => {
                    listing.refused.insert(name.clone(), SourceError::TopicDeleted);
                }
                SourceTopic::Refused(error) => {
                    listing.refused.insert(name.clone(), error.clone());
                }
            }
        }
        listing
    }
}

impl SourceTopic {
    fn is_missing(&self) -> bool {
        matches!(self, SourceTopic::Missing { .. })
    }

    /// Whether the response shows that the broker has loaded its metadata.
    fn is_known(&self) -> bool {
        !self.is_missing() && !matches!(self, SourceTopic::Refused(SourceError::Temporary { .. }))
    }

    fn read(name: &TopicName, topic: MetadataResponseTopic) -> SourceTopic {
        match ErrorCode::from_code(topic.error_code) {
            ErrorCode::None => SourceTopic::Found {
                topic_id: TopicId(topic.topic_id),
                source_id: TopicId(topic.topic_id),
                internal: topic.is_internal,
                operations: topic.topic_authorized_operations,
                leaders: topic
                    .partitions
                    .iter()
                    .map(|partition| {
                        let broker = Some(partition.leader_id).filter(|id| *id >= 0);
                        let epoch = LeaderEpoch(partition.leader_epoch);
                        (PartitionIndex(partition.partition_index), SourceLeader { broker, epoch })
                    })
                    .collect(),
            },
            ErrorCode::UnknownTopicOrPartition => SourceTopic::Missing { brokers: 0 },
            ErrorCode::TopicAuthorizationFailed => SourceTopic::Refused(missing_permission(name)),
            code => {
                let subject = format!("the source's metadata of topic {name}");
                SourceTopic::Refused(source_error(subject, code.code()))
            }
        }
    }
}

fn missing_permission(topic: &TopicName) -> SourceError {
    SourceError::NotAuthorized { permission: format!("DESCRIBE on topic {topic}") }
}

/// The names of the source's mirrors that copy from the cluster `cluster_id`.
///
/// # Errors
/// The source refused to list them.
pub fn mirrors_copying_from(
    list: &ListMirrorsResponse,
    cluster_id: &str,
) -> Result<Vec<String>, SourceError> {
    check_response("ListMirrors", list.error_code)?;
    let copying = list.mirrors.iter().filter(|mirror| mirror.source_cluster_id == cluster_id);
    Ok(copying.map(|mirror| mirror.mirror_name.clone()).collect())
}

impl SourceMirrors {
    /// Reads a DescribeMirrorDetails response about mirrors that copy from this cluster.
    ///
    /// # Errors
    /// The source refused to describe one, which must not pass for a mirror without partitions.
    pub fn new(described: &DescribeMirrorDetailsResponse) -> Result<SourceMirrors, SourceError> {
        check_response("DescribeMirrors", described.error_code)?;
        let mut mirrors = SourceMirrors::default();
        for mirror in &described.mirrors {
            // The mirror was deleted after it was listed.
            if mirror.error_code == MirrorErrorCode::UnknownMirror.code() {
                continue;
            }
            check_response("DescribeMirrors", mirror.error_code)?;
            for topic in &mirror.topics {
                let name = TopicName::from(topic.topic_name.as_str());
                for partition in &topic.partitions {
                    let key = (name.clone(), PartitionIndex(partition.partition_index));
                    let epoch = LeaderEpoch(partition.last_mirror_epoch);
                    let stopped = partition.state == MirroringState::Stopped.name();
                    let leader_epoch = LeaderEpoch(partition.stop_leader_epoch);
                    let end = Offset(partition.last_mirrored_offset.saturating_add(1).max(0));
                    let row = SourceMirrorRow {
                        last_mirror_epoch: epoch,
                        last_stop: (leader_epoch.0 >= 0).then_some(Stop { leader_epoch, end }),
                        active: (!stopped).then(|| mirror.mirror_name.clone()),
                    };
                    mirrors.merge(key, row);
                }
            }
        }
        Ok(mirrors)
    }

    fn merge(&mut self, key: (TopicName, PartitionIndex), other: SourceMirrorRow) {
        let row = self.rows.entry(key).or_insert_with(|| other.clone());
        row.last_mirror_epoch = row.last_mirror_epoch.max(other.last_mirror_epoch);
        row.last_stop = row.last_stop.max(other.last_stop);
        row.active = row.active.take().or(other.active);
    }
}

/// Checks the error of a whole mirror response. A source with mirroring switched off has no
/// mirrors.
fn check_response(api: &str, code: i16) -> Result<(), SourceError> {
    let known = ErrorCode::from_code(code);
    if code == MirrorErrorCode::MirrorAuthorizationFailed.code()
        || known == ErrorCode::ClusterAuthorizationFailed
    {
        let permission = "DESCRIBE on its cluster mirrors".to_owned();
        return Err(SourceError::NotAuthorized { permission });
    }
    match known {
        ErrorCode::None | ErrorCode::UnsupportedVersion => Ok(()),
        code => Err(source_error(format!("{api} at the source"), code.code())),
    }
}

#[cfg(test)]
mod tests;
