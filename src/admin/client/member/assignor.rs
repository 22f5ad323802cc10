//! The assignors that the leader of a classic group runs, with the results of Kafka's.

use std::collections::BTreeMap;

use protocol::ids::TopicPartition;

/// The topics of each member, by the member's id.
pub type Subscriptions = BTreeMap<String, Vec<String>>;

/// How a group's partitions are shared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assignor {
    /// Each topic is split into one range for each of its subscribers.
    Range,
    /// The partitions of all topics are dealt out in turn.
    RoundRobin,
}

impl Assignor {
    /// In order of preference.
    pub const ALL: [Assignor; 2] = [Assignor::Range, Assignor::RoundRobin];

    /// Its name in the group protocol.
    pub fn name(self) -> &'static str {
        match self {
            Assignor::Range => "range",
            Assignor::RoundRobin => "roundrobin",
        }
    }

    /// The class that stands for it in `partition.assignment.strategy`.
    pub fn class(self) -> String {
        format!("org.apache.kafka.clients.consumer.{self:?}Assignor")
    }

    /// The partitions of each member, in the order of `members`. `sizes` has the number of
    /// partitions of each topic.
    pub fn assign(
        self,
        members: &Subscriptions,
        sizes: &BTreeMap<String, usize>,
    ) -> Vec<Vec<TopicPartition>> {
        let mut assigned = vec![Vec::new(); members.len()];
        let mut next = 0;
        for (topic, &size) in sizes {
            let subscribers = members
                .values()
                .enumerate()
                .filter(|(_, subscription)| subscription.contains(topic));
            let subscribers: Vec<usize> = subscribers.map(|(member, _)| member).collect();
            let Some(&first) = subscribers.first() else { continue };
            let mut partitions = (0..).take(size).map(|index| TopicPartition::new(topic, index));
            match self {
                Assignor::Range => {
                    let share = size / subscribers.len();
                    let extra = size % subscribers.len();
                    for (rank, member) in subscribers.into_iter().enumerate() {
                        let count = share + usize::from(rank < extra);
                        assigned[member].extend(partitions.by_ref().take(count));
                    }
                }
                Assignor::RoundRobin => {
                    for partition in partitions {
                        let member = subscribers.iter().copied().find(|member| *member >= next);
                        let member = member.unwrap_or(first);
                        assigned[member].push(partition);
                        next = member + 1;
                    }
                }
            }
        }
        assigned
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_partition_is_assigned_to_one_subscriber() {
        let member =
            |id: &str, topics: &str| (id.into(), topics.chars().map(String::from).collect());
        let members =
            Subscriptions::from([member("1", "ab"), member("2", "ab"), member("3", "b")]);
        let sizes = BTreeMap::from([("a".into(), 3), ("b".into(), 2), ("c".into(), 1)]);
        let shares = |assignor: Assignor| -> Vec<String> {
            let text =
                |share: Vec<TopicPartition>| share.iter().map(ToString::to_string).collect();
            assignor.assign(&members, &sizes).into_iter().map(text).collect()
        };
        assert_eq!(shares(Assignor::Range), ["a-0a-1b-0", "a-2b-1", ""]);
        assert_eq!(shares(Assignor::RoundRobin), ["a-0a-2", "a-1b-0", "b-1"]);
    }
}
