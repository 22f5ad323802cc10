//! Finds out whether offsets that were read at the source are positions in the logs here.
//!
//! An offset is a position in one history of a log. A source that has lost its tail gives the same
//! offsets to other records, and can be asked for them before a fetcher has noticed that. So they
//! count only once a fetch has confirmed that the source continues the log here.
//!
//! A fetch that was sent after the read shows that, but an idle or throttled partition rarely has
//! one. An earlier fetch is as good if the source cannot have replaced records since. A running
//! broker does that only under a new leader epoch, and one that is restored loses its connections.
//!
//! Most elections replace nothing. A watermark outlasts one if the epoch of the record before it
//! still reaches it in the new leader's log.

use std::collections::{BTreeMap, BTreeSet};

use mirror::watermarks::{Watermark, Watermarks};
use protocol::ids::{LeaderEpoch, Offset, TopicIdPartition, TopicName};
use protocol::messages::locate_offsets_response::LocatedPartition;
use tokio::time::Instant;

use super::epochs::EpochProbe;
use crate::mirrors::context::MirrorContext;
use crate::mirrors::source::scan::MetadataScan;
use crate::partition::mirror::services::SourcePartition;
use crate::runtime::clock::millis;

/// A broker of the source, and the epoch in which it leads a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Leadership {
    broker: i32,
    epoch: LeaderEpoch,
}

/// A watermark, and the leader that has last reported or confirmed it.
#[derive(Clone, Debug)]
struct SourceEnd {
    topic: TopicName,
    offset: Offset,
    leadership: Leadership,
    /// The epoch of the record before the watermark, or a later one in the same log.
    epoch: LeaderEpoch,
}

impl SourceEnd {
    fn probe(&self, id: TopicIdPartition, leader: Leadership, epoch: LeaderEpoch) -> EpochProbe {
        EpochProbe {
            id,
            topic: self.topic.clone(),
            leader: leader.broker,
            current_epoch: LeaderEpoch::NONE,
            epoch,
            offset: self.offset,
        }
    }
}

/// A leader's report here on the last fetch that has confirmed its log.
#[derive(Clone, Copy, Debug)]
pub(in crate::mirrors) struct ReportedFetch {
    leadership: Leadership,
    /// When the leader was queried. The fetch was sent at most `age_ms` earlier, so the clocks of
    /// two nodes are never compared.
    queried_at: Instant,
    age_ms: i64,
}

impl ReportedFetch {
    /// `None` for the response of an older broker.
    pub(super) fn of(found: &LocatedPartition, queried_at: Instant) -> Option<ReportedFetch> {
        let epoch = LeaderEpoch(found.source_leader_epoch);
        let leadership = Leadership { broker: found.source_leader_id, epoch };
        let age_ms = found.confirmation_age_ms;
        (age_ms >= 0).then_some(ReportedFetch { leadership, queried_at, age_ms })
    }

    fn was_sent_after(self, moment: Instant) -> bool {
        self.age_ms < millis(self.queried_at.saturating_duration_since(moment))
    }
}

/// Identifies the histories that the source's logs had when their ends were read.
#[derive(Clone, Debug)]
pub(in crate::mirrors) struct SourceHistories {
    read_at: Instant,
    ends: BTreeMap<TopicIdPartition, SourceEnd>,
    /// The ends whose epoch is only their leader's, which may not have written a record.
    undated: BTreeSet<TopicIdPartition>,
    /// When the connections to their leaders were opened.
    connected_at: BTreeMap<i32, Instant>,
}

impl SourceHistories {
    /// Histories of which only the time is known.
    pub(in crate::mirrors) fn now() -> SourceHistories {
        SourceHistories {
            read_at: Instant::now(),
            ends: BTreeMap::new(),
            undated: BTreeSet::new(),
            connected_at: BTreeMap::new(),
        }
    }

    /// The histories of the logs whose `ends` were just read from the leaders in `scan`.
    pub(in crate::mirrors) fn of(
        context: &MirrorContext,
        scan: &MetadataScan,
        ends: &Watermarks,
    ) -> SourceHistories {
        let image = context.host.image();
        let mut histories = SourceHistories::now();
        for ((topic, index), end) in &ends.0 {
            let (Some(topic_id), Watermark::At(offset)) = (image.topics.id_of(topic), *end) else {
                continue;
            };
            let partition = SourcePartition::new(topic.clone(), topic_id, *index);
            let Ok(leader) = scan.leader(&partition) else { continue };
            let Some(broker) = leader.broker else { continue };
            let epoch = leader.epoch;
            let leadership = Leadership { broker, epoch };
            let end = SourceEnd { topic: topic.clone(), offset, leadership, epoch };
            histories.ends.insert(partition.id(), end);
            histories.undated.insert(partition.id());

            // If the connection that has answered was replaced since, this is a later time.
            if let Some(connection) = context.client.reconnecting(broker, 0).open_connection() {
                histories.connected_at.insert(broker, connection.opened_at());
            }
        }
        histories
    }

    /// Whether `fetch` shows that a log here belongs to this history.
    pub(in crate::mirrors) fn is_confirmed_by(
        &self,
        id: TopicIdPartition,
        fetch: ReportedFetch,
    ) -> bool {
        let end = self.ends.get(&id);
        // A later leader may have replaced records. It counts once `update` has taken it over.
        if let Some(end) = end
            && end.offset > Offset::ZERO
            && end.leadership.epoch != LeaderEpoch::NONE
            && fetch.leadership.epoch > end.leadership.epoch
        {
            return false;
        }

        let has_same_leader = end.is_some_and(|end| end.leadership == fetch.leadership);
        let connected_at = self.connected_at.get(&fetch.leadership.broker);
        let unchanged_since = connected_at.filter(|_| has_same_leader).unwrap_or(&self.read_at);
        fetch.was_sent_after(*unchanged_since)
    }

    /// Asks, once for each end, whether its record is older than its leader's epoch. The next
    /// leader does not know an epoch in which nothing was written.
    pub(in crate::mirrors) fn take_dating_probes(&mut self) -> Vec<EpochProbe> {
        let probes = std::mem::take(&mut self.undated).into_iter().filter_map(|id| {
            let end = self.ends.get(&id).filter(|end| end.epoch.0 > 0 && end.offset.0 > 0)?;
            let probe = end.probe(id, end.leadership, LeaderEpoch(end.epoch.0 - 1));
            Some(EpochProbe { current_epoch: end.leadership.epoch, ..probe })
        });
        probes.collect()
    }

    /// Notes the `epochs` that those probes have found.
    pub(in crate::mirrors) fn date(&mut self, epochs: &BTreeMap<TopicIdPartition, LeaderEpoch>) {
        for (id, end) in &mut self.ends {
            end.epoch = epochs.get(id).copied().unwrap_or(end.epoch);
        }
    }

    /// Asks the leaders that were elected before `later` whether they have these histories. An
    /// epoch that has not risen shows a restored source, in which epochs prove nothing.
    pub(in crate::mirrors) fn election_probes(&self, later: &SourceHistories) -> Vec<EpochProbe> {
        let probes = self.ends.iter().filter_map(|(id, end)| {
            let next = later.ends.get(id)?.leadership;
            let is_needed = next.epoch > end.leadership.epoch && end.offset > Offset::ZERO;
            is_needed.then(|| end.probe(*id, next, end.epoch))
        });
        probes.collect()
    }

    /// Takes over the leaders of `later`, and the ends that were unknown. Returns false if an
    /// election may have replaced records, because its partition is not among the `intact` ones.
    #[must_use]
    pub(in crate::mirrors) fn update(
        &mut self,
        later: &SourceHistories,
        intact: &BTreeSet<TopicIdPartition>,
    ) -> bool {
        for (id, next) in &later.ends {
            match self.ends.get_mut(id) {
                Some(end) if end.leadership == next.leadership => continue,
                Some(end) if end.offset > Offset::ZERO && !intact.contains(id) => return false,
                Some(end) => end.leadership = next.leadership,
                None => {
                    self.ends.insert(*id, next.clone());
                    self.undated.insert(*id);
                }
            }

            // A fetch from a leader in between may have copied another history.
            self.read_at = later.read_at;
            let broker = next.leadership.broker;
            let connected_at = later.connected_at.get(&broker).unwrap_or(&later.read_at);
            self.connected_at.insert(broker, *connected_at);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use protocol::ids::{PartitionIndex, TopicId};

    use super::*;

    const ID: TopicIdPartition =
        TopicIdPartition { topic_id: TopicId::ZERO, partition: PartitionIndex(0) };
    const LEADER: Leadership = Leadership { broker: 1, epoch: LeaderEpoch(4) };
    const PREDECESSOR: Leadership = Leadership { broker: 1, epoch: LeaderEpoch(3) };

    /// Read from `leader`, over a connection that had been open for a second.
    fn read_from(leader: Leadership) -> SourceHistories {
        let connected_at = Instant::now();
        let epoch = leader.epoch;
        let end =
            SourceEnd { topic: "orders".into(), offset: Offset(9), leadership: leader, epoch };
        SourceHistories {
            read_at: connected_at + Duration::from_secs(1),
            ends: [(ID, end)].into(),
            undated: [ID].into(),
            connected_at: [(leader.broker, connected_at)].into(),
        }
    }

    #[test]
    fn fetch_before_the_read_confirms_only_without_an_election_or_a_new_connection() {
        let histories = read_from(LEADER);
        let queried_at = histories.read_at + Duration::from_millis(100);
        let confirms = |leadership, age_ms| {
            histories.is_confirmed_by(ID, ReportedFetch { leadership, queried_at, age_ms })
        };

        assert!(confirms(LEADER, 1_099));
        assert!(!confirms(LEADER, 1_100), "the broker may have been restored");
        assert!(!confirms(PREDECESSOR, 100));
        assert!(confirms(PREDECESSOR, 99), "sent after the read");
    }

    #[test]
    fn fetch_from_a_later_leader_confirms_only_after_its_probe() {
        let mut earlier = read_from(PREDECESSOR);
        let later = read_from(LEADER);
        let queried_at = later.read_at + Duration::from_secs(1);
        let fetch = ReportedFetch { leadership: LEADER, queried_at, age_ms: 0 };

        assert!(earlier.update(&SourceHistories::now(), &BTreeSet::new()));
        assert!(!earlier.is_confirmed_by(ID, fetch));

        assert!(earlier.update(&later, &[ID].into()));
        assert!(earlier.is_confirmed_by(ID, fetch));
    }

    #[test]
    fn end_outlasts_an_election_only_if_the_new_leader_confirms_it() {
        let mut earlier = read_from(PREDECESSOR);
        let later = read_from(LEADER);
        assert!(earlier.update(&read_from(PREDECESSOR), &BTreeSet::new()));
        assert!(earlier.update(&SourceHistories::now(), &BTreeSet::new()));
        assert!(!earlier.clone().update(&later, &BTreeSet::new()));

        assert!(earlier.update(&later, &[ID].into()));
        assert!(earlier.election_probes(&later).is_empty(), "it is asked only once");
    }

    #[test]
    fn new_leader_is_asked_for_the_epoch_of_the_last_record() {
        let mut earlier = read_from(PREDECESSOR);
        assert_eq!(earlier.take_dating_probes()[0].epoch, LeaderEpoch(2));
        assert!(earlier.take_dating_probes().is_empty());

        earlier.date(&[(ID, LeaderEpoch(1))].into());

        assert_eq!(earlier.election_probes(&read_from(LEADER))[0].epoch, LeaderEpoch(1));
    }
}
