//! Elections that are not triggered by a broker change: preferred elections, unclean ones once
//! they are allowed, and those an operator requests (ElectLeaders, KIP-460). A partition that
//! already has the right leader keeps its leader epoch.

use std::collections::BTreeSet;
use std::sync::Arc;

use protocol::ids::{PartitionIndex, TopicIdPartition};
use protocol::messages::{
    ElectLeadersRequest, ElectLeadersResponse,
    elect_leaders_response::{PartitionResult, ReplicaElectionResult},
};

use crate::metadata::decision::Decision;
use crate::metadata::error::Error;
use crate::metadata::image::{MetadataImage, PartitionImage, TopicImage, UNCLEAN_ELECTION};
use crate::metadata::records::{MetadataRecord, PartitionChange, ResourceKind};

/// Maximum number of automatic elections at once: clients look up their leaders after each.
pub const ELECTIONS_MAX: usize = 1_000;

/// Maximum number of partitions in a request, and of elections it may cause.
const REQUESTED_MAX: usize = 10_000;

/// The type of election an operator requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Election {
    /// Elects the preferred replica if it is in sync.
    Preferred,
    /// Elects the most complete active replica for a leaderless partition, whatever it lacks.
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
    /// Elects leaders for at most `limit` leaderless partitions, as their topics allow now.
    pub fn decide_leaderless_partitions(&self, limit: usize) -> Decision<usize> {
        let records: Vec<_> = self.leaderless_elections(self.logs().iter()).take(limit).collect();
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
            after.leaderless_elections(after.topics.iter()).take(ELECTIONS_MAX).collect()
        } else {
            let named = topics.into_iter().filter_map(|name| after.topics.by_name(name));
            after.leaderless_elections(named).take(ELECTIONS_MAX).collect()
        }
    }

    fn leaderless_elections<'a>(
        &'a self,
        topics: impl Iterator<Item = &'a Arc<TopicImage>>,
    ) -> impl Iterator<Item = MetadataRecord> {
        let leaderless = topics.flat_map(|topic| {
            let partitions = topic.partitions.iter().filter(|(_, image)| image.leader.is_none());
            partitions.map(move |(partition, _)| PartitionChange::new(topic.id, *partition))
        });
        let changes = leaderless.filter_map(|unchanged| self.settle(unchanged, None));
        changes.map(MetadataRecord::PartitionChange)
    }

    /// Moves leadership back to preferred replicas that are in sync and active, for at most
    /// `limit` partitions.
    pub fn decide_preferred_leaders(&self, limit: usize) -> Decision<usize> {
        let led = self.logs().partitions().filter(|(_, image)| image.leader.is_some());
        let moves =
            led.filter_map(|(partition_id, image)| self.preferred_election(partition_id, image));
        let moves = moves.map(MetadataRecord::PartitionChange);
        let records: Vec<MetadataRecord> = moves.take(limit).collect();
        let moved = records.len();
        Decision::new(records, moved)
    }

    /// The change that makes the preferred replica lead, if it is healthy and does not lead yet.
    fn preferred_election(
        &self,
        partition_id: TopicIdPartition,
        image: &PartitionImage,
    ) -> Option<PartitionChange> {
        let preferred = image.replicas.first().copied().filter(|id| {
            image.leader != Some(*id) && image.can_take_over(*id, |id| self.cluster.is_active(id))
        })?;
        let unchanged = PartitionChange::new(partition_id.topic_id, partition_id.partition);
        self.settle(PartitionChange { leader: Some(Some(preferred)), ..unchanged }, None)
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
                    None => Err(super::reassignments::unknown_topic(&requested.topic)),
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
        let current = topic.partition(partition)?;
        let partition_id = TopicIdPartition { topic_id: topic.id, partition };
        let name = topic.name.clone();
        let preferred = current.replicas.first().copied();
        let needed = match self.election {
            Election::Preferred => current.leader != preferred,
            Election::Unclean => current.leader.is_none(),
        };
        if !needed || self.done.contains(&partition_id) {
            return Err(Error::ElectionNotNeeded { topic: name, partition });
        }
        if self.records.len() >= REQUESTED_MAX {
            return Err(too_many());
        }
        let change = match self.election {
            Election::Preferred => image
                .preferred_election(partition_id, current)
                .ok_or(Error::PreferredLeaderNotAvailable { topic: name, partition })?,
            Election::Unclean => image
                .settle_uncleanly(PartitionChange::new(topic.id, partition))
                .ok_or_else(|| match image.missing_log_ends(partition_id).first() {
                    Some(broker) => Error::LogEndNotReported { broker: *broker },
                    None => Error::EligibleLeadersNotAvailable { topic: name, partition },
                })?,
        };
        self.done.insert(partition_id);
        self.records.push(MetadataRecord::PartitionChange(change));
        Ok(())
    }
}

fn too_many() -> Error {
    let reason = format!("One request may elect {REQUESTED_MAX} leaders: use more than one.");
    Error::InvalidRequest { reason }
}

fn result(partition: PartitionIndex, outcome: Result<(), Error>) -> PartitionResult {
    let error = outcome.err();
    PartitionResult {
        partition_id: partition.0,
        error_code: error.as_ref().map_or(0, Error::code),
        error_message: error.map(|error| error.to_string()),
    }
}
