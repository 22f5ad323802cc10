//! Finds out whether offsets that were read at the source are positions in the logs here.
//!
//! An offset is a position in one history of a log. A source that has lost its tail gives the same
//! offsets to other records, and can be asked for them before a fetcher has noticed that. So they
//! count only once a fetch has confirmed that the source continues the log here.
//!
//! A fetch that was sent after the read shows that, but an idle or throttled partition rarely has
//! one. An earlier fetch is as good if the source cannot have replaced records since. A running
//! broker does that only under a new leader epoch, and one that is restored loses its connections.

use std::collections::BTreeMap;

use mirror::watermarks::{Watermark, Watermarks};
use protocol::ids::{LeaderEpoch, TopicIdPartition};
use protocol::messages::locate_offsets_response::LocatedPartition;
use tokio::time::Instant;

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
    /// The leaders that have reported the ends.
    leaders: BTreeMap<TopicIdPartition, Leadership>,
    /// When the connections to those brokers were opened.
    connected_at: BTreeMap<i32, Instant>,
}

impl SourceHistories {
    /// Histories of which only the time is known.
    pub(in crate::mirrors) fn now() -> SourceHistories {
        let read_at = Instant::now();
        SourceHistories { read_at, leaders: BTreeMap::new(), connected_at: BTreeMap::new() }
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
            let (Some(topic_id), Watermark::At(_)) = (image.topics.id_of(topic), end) else {
                continue;
            };
            let partition = SourcePartition::new(topic.clone(), topic_id, *index);
            let Ok(leader) = scan.leader(&partition) else { continue };
            let Some(broker) = leader.broker else { continue };
            histories.leaders.insert(partition.id(), Leadership { broker, epoch: leader.epoch });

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
        let has_same_leader = self.leaders.get(&id) == Some(&fetch.leadership);
        let connected_at = self.connected_at.get(&fetch.leadership.broker);
        let unchanged_since = connected_at.filter(|_| has_same_leader).unwrap_or(&self.read_at);
        fetch.was_sent_after(*unchanged_since)
    }

    /// Whether a partition has had an election, which may have replaced records, before `later`.
    pub(in crate::mirrors) fn has_election_before(&self, later: &SourceHistories) -> bool {
        let mut leaders = self.leaders.iter();
        leaders.any(|(id, leader)| later.leaders.get(id).is_some_and(|next| next != leader))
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
        SourceHistories {
            read_at: connected_at + Duration::from_secs(1),
            leaders: [(ID, leader)].into(),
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
    fn only_another_leader_or_epoch_counts_as_an_election() {
        let earlier = read_from(PREDECESSOR);
        assert!(earlier.has_election_before(&read_from(LEADER)));
        assert!(!earlier.has_election_before(&read_from(PREDECESSOR)));
        assert!(!earlier.has_election_before(&SourceHistories::now()));
    }
}
