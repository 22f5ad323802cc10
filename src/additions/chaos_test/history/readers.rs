//! Attributes the fetches of a record to groups. A fetch names only its client id, and many
//! libraries give all consumers the same one.

use std::collections::{BTreeMap, BTreeSet};

use chaos_api::RequestEntry;

use super::{History, Input};

/// For each topic and client id, the groups whose offsets that client has looked up or committed.
#[derive(Debug, Default)]
pub struct Readers(BTreeMap<String, BTreeMap<String, BTreeSet<String>>>);

/// The fetches of one record by the clients that belong to the same groups.
#[derive(Debug)]
pub struct GroupFetches<'a> {
    /// Empty for the clients that have no group.
    pub groups: BTreeSet<&'a str>,
    pub fetches: Vec<&'a RequestEntry>,
}

impl Readers {
    pub(super) fn learn_from(&mut self, request: &RequestEntry) {
        let Some(group) = &request.group else { return };
        for entry in &request.partitions {
            let clients = self.0.entry(entry.topic.clone()).or_default();
            clients.entry(request.client_id.clone()).or_default().insert(group.clone());
        }
    }

    /// All groups that read a topic.
    pub fn groups_of(&self, topic: &str) -> BTreeSet<&str> {
        let clients = self.0.get(topic).into_iter().flat_map(BTreeMap::values);
        clients.flatten().map(String::as_str).collect()
    }

    fn groups_of_client(&self, topic: &str, client_id: &str) -> BTreeSet<&str> {
        let groups = self.0.get(topic).and_then(|clients| clients.get(client_id));
        groups.into_iter().flatten().map(String::as_str).collect()
    }
}

impl GroupFetches<'_> {
    /// How many of the fetches remain once each group has had its first.
    pub fn repeats(&self) -> usize {
        self.fetches.len().saturating_sub(self.groups.len().max(1))
    }
}

impl History {
    /// The fetches of the groups that have repeated a record most often. `None` if no fetch has
    /// returned the record.
    pub fn most_repeated_fetches<'a>(&'a self, input: &'a Input) -> Option<GroupFetches<'a>> {
        let mut by_groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for fetch in self.deliveries(input) {
            let groups = self
                .habits
                .readers
                .groups_of_client(&input.topic_partition.topic, &fetch.client_id);
            by_groups.entry(groups).or_default().push(fetch);
        }
        let all = by_groups.into_iter().map(|(groups, fetches)| GroupFetches { groups, fetches });
        all.max_by_key(GroupFetches::repeats)
    }

    /// How often one group can at most have fetched a record.
    pub fn deliveries_per_group(&self, input: &Input) -> usize {
        self.most_repeated_fetches(input).map_or(0, |fetches| fetches.repeats() + 1)
    }
}
