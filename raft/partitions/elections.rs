//! Elections that no change of a broker triggers: back to preferred replicas, unclean ones once
//! they are allowed, and those an operator requests (ElectLeaders, KIP-460).
//!
//! Owns which partitions need one. A partition that has the right leader keeps its leader epoch.
//!
//! If a partition has no leader while a member of its ISR is active, that member's replica is
//! offline and it resigned. Nothing here elects it again, except at an operator's request.

use std::collections::BTreeSet;
use std::sync::Arc;

use protocol::ids::{NodeId, PartitionIndex, TopicIdPartition};
use protocol::messages::{
    ElectLeadersRequest, ElectLeadersResponse,
    elect_leaders_response::{PartitionResult, ReplicaElectionResult},
};

use super::{UNCLEAN_ELECTION, empty_change};
use crate::decision::Decision;
use crate::error::Error;
use crate::image::{MetadataImage, PartitionImage, TopicImage};
use crate::records::{MetadataRecord, PartitionChange, ResourceKind};

/// Maximum number of automatic elections at once: clients look up their leaders after each.
pub const ELECTIONS_MAX: usize = 1_000;

/// Maximum number of partitions in a request, and of elections it may cause.
const REQUESTED_MAX: usize = 10_000;

/// The type of election an operator requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Election {
    /// Elects the preferred replica if it is in sync; for a leaderless partition, any that is in
    /// sync.
    Preferred,
    /// Elects any active replica for a leaderless partition, whatever records it lacks.
    Unclean,
}

impl Election {
    fn from_code(code: i8) -> Result<Self, Error> {
        match code {
            0 => Ok(Self::Preferred),
            1 => Ok(Self::Unclean),
            _ => Err(Error::InvalidRequest { reason: format!("Unknown election type {code}.") }),
        }
    }
}

impl MetadataImage {
    /// Elects leaders for at most `limit` leaderless partitions whose topics allow unclean
    /// elections.
    pub fn decide_leaderless_partitions(&self, limit: usize) -> Decision<usize> {
        let records: Vec<_> = self.unclean_elections(self.topics.iter()).take(limit).collect();
        let elected = records.len();
        Decision::new(records, elected)
    }

    /// The unclean elections that changed settings allow, in the topics they affect.
    pub(crate) fn elections_after(&self, changes: &[MetadataRecord]) -> Vec<MetadataRecord> {
        let mut everywhere = false;
        let mut topics: BTreeSet<&str> = BTreeSet::new();
        for change in changes {
            if let MetadataRecord::Config(config) = change
                && config.key == UNCLEAN_ELECTION
            {
                everywhere |= config.resource == ResourceKind::Broker;
                topics.insert(&config.name);
            }
        }
        if topics.is_empty() {
            return Vec::new();
        }
        let mut after = self.clone();
        after.replay_batch(changes).expect("a decided change replays");
        if everywhere {
            after.unclean_elections(after.topics.iter()).take(ELECTIONS_MAX).collect()
        } else {
            let named = topics.into_iter().filter_map(|name| after.topics.by_name(name));
            after.unclean_elections(named).take(ELECTIONS_MAX).collect()
        }
    }

    fn unclean_elections<'a>(
        &'a self,
        topics: impl Iterator<Item = &'a Arc<TopicImage>>,
    ) -> impl Iterator<Item = MetadataRecord> {
        let leaderless = topics.flat_map(|topic| {
            let partitions = topic.partitions.iter().filter(|(_, image)| image.leader.is_none());
            partitions.map(move |(partition, image)| (topic, *partition, image))
        });
        leaderless.filter_map(|(topic, partition, image)| {
            let leader = self.unclean_candidate(image).filter(|_| self.unclean_allowed(topic))?;
            Some(elected(topic, partition, leader, true))
        })
    }

    /// The first active replica outside the ISR.
    fn unclean_candidate(&self, image: &PartitionImage) -> Option<NodeId> {
        let mut outside = image.replicas.iter().filter(|id| !image.is_in_sync(**id));
        outside.find(|id| self.cluster.is_active(**id)).copied()
    }

    /// Moves leadership back to preferred replicas that are in sync and active, for at most
    /// `limit` partitions.
    pub fn decide_preferred_leaders(&self, limit: usize) -> Decision<usize> {
        let moves = self.topics.iter().flat_map(|topic| {
            topic.partitions.iter().filter_map(|(partition, image)| {
                let preferred = *image.replicas.first()?;
                let elsewhere = image.leader.is_some_and(|leader| leader != preferred);
                (elsewhere && self.can_lead_cleanly(image, preferred))
                    .then(|| elected(topic, *partition, preferred, false))
            })
        });
        let records: Vec<MetadataRecord> = moves.take(limit).collect();
        let moved = records.len();
        Decision::new(records, moved)
    }

    /// Whether the replica can lead without losing records.
    fn can_lead_cleanly(&self, image: &PartitionImage, replica: NodeId) -> bool {
        image.is_in_sync(replica) && self.cluster.is_active(replica)
    }

    /// Elects leaders at an operator's request, one result per partition. Without a list it covers
    /// every partition, and the response omits those that need no election.
    ///
    /// # Errors
    /// An unknown type of election; a list that is too long.
    pub fn decide_elect_leaders(
        &self,
        request: &ElectLeadersRequest,
    ) -> Result<Decision<ElectLeadersResponse>, Error> {
        let election = Election::from_code(request.election_type)?;
        let mut elections = Elections { election, records: Vec::new(), done: BTreeSet::new() };
        let mut response = ElectLeadersResponse::default();
        let Some(listed) = &request.topic_partitions else {
            for topic in self.topics.iter_by_name() {
                let results = topic.partitions.keys().filter_map(|partition| {
                    let outcome = elections.elect(self, topic, *partition);
                    (!matches!(outcome, Err(Error::ElectionNotNeeded { .. })))
                        .then(|| result(*partition, outcome))
                });
                let partition_result: Vec<PartitionResult> = results.collect();
                if !partition_result.is_empty() {
                    let topic = topic.name.to_string();
                    let results = ReplicaElectionResult { topic, partition_result };
                    response.replica_election_results.push(results);
                }
            }
            return Ok(Decision::new(elections.records, response));
        };
        if listed.iter().map(|topic| topic.partitions.len()).sum::<usize>() > REQUESTED_MAX {
            return Err(too_many());
        }
        for requested in listed {
            let results = requested.partitions.iter().map(|partition| {
                let partition = PartitionIndex(*partition);
                let outcome = match self.topics.by_name(&requested.topic) {
                    Some(topic) => elections.elect(self, topic, partition),
                    None => Err(Error::UnknownTopic { topic: requested.topic.clone() }),
                };
                result(partition, outcome)
            });
            let partition_result = results.collect();
            let topic = requested.topic.clone();
            response
                .replica_election_results
                .push(ReplicaElectionResult { topic, partition_result });
        }
        Ok(Decision::new(elections.records, response))
    }
}

/// The elections of one request.
struct Elections {
    election: Election,
    records: Vec<MetadataRecord>,
    done: BTreeSet<TopicIdPartition>,
}

impl Elections {
    fn elect(
        &mut self,
        image: &MetadataImage,
        topic: &TopicImage,
        partition: PartitionIndex,
    ) -> Result<(), Error> {
        let known = topic
            .partitions
            .get(&partition)
            .ok_or_else(|| Error::UnknownPartition { topic: topic.name.clone(), partition })?;
        let at = TopicIdPartition { topic_id: topic.id, partition };
        let name = topic.name.clone();
        let preferred = known.replicas.first().copied();
        let needed = match self.election {
            Election::Preferred => known.leader != preferred,
            Election::Unclean => known.leader.is_none(),
        };
        if !needed || self.done.contains(&at) {
            return Err(Error::ElectionNotNeeded { topic: name, partition });
        }
        if self.records.len() >= REQUESTED_MAX {
            return Err(too_many());
        }
        let mut candidates = known.replicas.iter().copied();
        let record = match self.election {
            Election::Preferred => {
                let eligible = |id: &NodeId| image.can_lead_cleanly(known, *id);
                let leader = match known.leader {
                    Some(_) => preferred.filter(eligible),
                    None => candidates.find(eligible),
                };
                let leader =
                    leader.ok_or(Error::PreferredLeaderNotAvailable { topic: name, partition })?;
                elected(topic, partition, leader, false)
            }
            Election::Unclean => {
                let eligible = |id: &NodeId| image.cluster.is_active(*id);
                let leader = image.unclean_candidate(known).or_else(|| candidates.find(eligible));
                let leader =
                    leader.ok_or(Error::EligibleLeadersNotAvailable { topic: name, partition })?;
                elected(topic, partition, leader, true)
            }
        };
        self.done.insert(at);
        self.records.push(record);
        Ok(())
    }
}

fn too_many() -> Error {
    let reason = format!("One request may elect {REQUESTED_MAX} leaders: use more than one.");
    Error::InvalidRequest { reason }
}

fn elected(
    topic: &TopicImage,
    partition: PartitionIndex,
    leader: NodeId,
    unclean: bool,
) -> MetadataRecord {
    MetadataRecord::PartitionChange(topic.partitions[&partition].completing(PartitionChange {
        topic_id: topic.id,
        partition,
        leader: Some(Some(leader)),
        isr: unclean.then(|| vec![leader]),
        ..empty_change()
    }))
}

fn result(partition: PartitionIndex, outcome: Result<(), Error>) -> PartitionResult {
    let error = outcome.err();
    PartitionResult {
        partition_id: partition.0,
        error_code: error.as_ref().map_or(0, Error::code),
        error_message: error.map(|error| error.to_string()),
    }
}
