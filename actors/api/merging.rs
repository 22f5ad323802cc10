//! Merges duplicates in a request, so that a few repeated bytes cannot cause thousands in the
//! response. Keeps the order of first occurrence. Pure.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::Hash;

use protocol::messages::describe_configs_request::DescribeConfigsResource;
use protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};

/// For how many distinct items memory is reserved in advance.
const RESERVED_MAX: usize = 4_096;

/// The keys that appear more than once.
pub(crate) fn repeated<K: Ord>(keys: impl Iterator<Item = K>) -> BTreeSet<K> {
    let mut seen = BTreeSet::new();
    keys.filter_map(|key| seen.replace(key)).collect()
}

/// Removes duplicate names.
pub(crate) fn names(mut names: Vec<String>) -> Vec<String> {
    remove_duplicates(&mut names);
    names
}

fn remove_duplicates<T: Ord + Hash>(items: &mut Vec<T>) {
    // Clients usually list partitions in order.
    if items.is_sorted_by(|left, right| left < right) {
        return;
    }

    let mut seen = HashSet::with_capacity(items.len());
    let is_first: Vec<bool> = items.iter().map(|item| seen.insert(item)).collect();
    let mut is_first = is_first.into_iter();
    items.retain(|_| is_first.next() == Some(true));
}

/// Merges duplicate resources and their requested keys. An empty list of keys becomes null: as in
/// Kafka, both mean every key.
pub(crate) fn resources(
    mut resources: Vec<DescribeConfigsResource>,
) -> impl Iterator<Item = DescribeConfigsResource> {
    for resource in &mut resources {
        resource.configuration_keys.take_if(|keys| keys.is_empty());
    }
    merge(
        resources,
        |resource| (resource.resource_type, resource.resource_name.clone()),
        |first, duplicate| {
            extend(&mut first.configuration_keys, duplicate.configuration_keys);
        },
    )
    .map(|mut resource| {
        resource.configuration_keys = resource.configuration_keys.map(names);
        resource
    })
}

/// Merges duplicate groups, and the duplicate topics and partitions in each.
pub(crate) fn groups(
    groups: Vec<OffsetFetchRequestGroup>,
) -> impl Iterator<Item = OffsetFetchRequestGroup> {
    merge(
        groups,
        |group| group.group_id.clone(),
        |first, duplicate| extend(&mut first.topics, duplicate.topics),
    )
    .map(|mut group| {
        group.topics = group.topics.map(|requested| topics(requested).collect());
        group
    })
}

fn topics(
    topics: Vec<OffsetFetchRequestTopics>,
) -> impl Iterator<Item = OffsetFetchRequestTopics> {
    merge(
        topics,
        |topic| (topic.topic_id, topic.name.clone()),
        |first, duplicate| first.partition_indexes.extend(duplicate.partition_indexes),
    )
    .map(|mut topic| {
        remove_duplicates(&mut topic.partition_indexes);
        topic
    })
}

/// Extends a list in which null means everything.
fn extend<T>(first: &mut Option<Vec<T>>, duplicate: Option<Vec<T>>) {
    match (first.as_mut(), duplicate) {
        (Some(first), Some(duplicate)) => first.extend(duplicate),
        (_, None) => *first = None,
        (None, Some(_)) => {}
    }
}

fn merge<T, K: Eq + Hash>(
    items: Vec<T>,
    key: impl Fn(&T) -> K,
    add: impl Fn(&mut T, T),
) -> impl Iterator<Item = T> {
    // The items may all be the same, so their number alone reserves little.
    let capacity = items.len().min(RESERVED_MAX);
    let mut places: HashMap<K, usize> = HashMap::with_capacity(capacity);
    let mut merged: Vec<T> = Vec::with_capacity(capacity);

    for item in items {
        let place = *places.entry(key(&item)).or_insert(merged.len());
        match merged.get_mut(place) {
            Some(first) => add(first, item),
            None => merged.push(item),
        }
    }
    merged.into_iter()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resource(kind: i8, name: &str, keys: Option<&[&str]>) -> DescribeConfigsResource {
        DescribeConfigsResource {
            resource_type: kind,
            resource_name: name.to_owned(),
            configuration_keys: keys.map(|keys| keys.iter().map(ToString::to_string).collect()),
        }
    }

    #[test]
    fn a_resource_is_described_once_with_all_requested_keys() {
        let requested = vec![
            resource(2, "b", Some(&["x", "y"])),
            resource(2, "a", Some(&["x"])),
            resource(4, "b", Some(&[])),
            resource(2, "b", Some(&["z", "x"])),
            resource(2, "a", None),
        ];
        let expected = [
            resource(2, "b", Some(&["x", "y", "z"])),
            resource(2, "a", None),
            resource(4, "b", None),
        ];
        assert_eq!(resources(requested).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn duplicate_groups_and_partitions_are_merged() {
        let topic = |name: &str, partitions: &[i32]| OffsetFetchRequestTopics {
            name: name.to_owned(),
            partition_indexes: partitions.to_vec(),
            ..OffsetFetchRequestTopics::default()
        };
        let group =
            |id: &str, topics: Option<&[OffsetFetchRequestTopics]>| OffsetFetchRequestGroup {
                group_id: id.to_owned(),
                topics: topics.map(<[_]>::to_vec),
                ..OffsetFetchRequestGroup::default()
            };
        let requested = vec![
            group("g", Some(&[topic("t", &[1, 1, 0]), topic("u", &[0])])),
            group("h", Some(&[])),
            group("g", Some(&[topic("t", &[2, 1])])),
            group("h", None),
            group("h", Some(&[topic("t", &[0])])),
        ];
        let expected =
            [group("g", Some(&[topic("t", &[1, 0, 2]), topic("u", &[0])])), group("h", None)];
        assert_eq!(groups(requested).collect::<Vec<_>>(), expected);
    }
}
