//! Checks a topology, and derives its tasks and its internal topics from the source topics.

use std::collections::{BTreeMap, BTreeSet};

use protocol::error_code::ErrorCode;
pub(super) use protocol::messages::StreamsGroupTopologyValue as Topology;
use protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use protocol::messages::streams_group_heartbeat_request as sent;
use protocol::messages::streams_group_heartbeat_response::Status;
use protocol::messages::streams_group_topology_value::{
    CopartitionGroup, Subtopology, TopicConfig, TopicInfo,
};

use super::{Role, StatusCode, Task};
use crate::groups::modern::Refusal;
use crate::groups::modern::records::check_size;
use crate::groups::modern::topics::Topics;

/// With these limits, the records of a member that has every task fit into a batch.
const TASKS_MAX: i64 = 50_000;
const SUBTOPOLOGIES_MAX: usize = 2_000;
const ID_BYTES_MAX: usize = 64;

/// The partitions of all inputs. Heartbeats list them by endpoint.
const INPUT_PARTITIONS_MAX: i64 = 100_000;

/// Topics named in a status; the rest are counted.
const NAMED_MAX: usize = 3;

/// The number of partitions of each topic.
type Sizes = BTreeMap<String, i32>;

/// The topics that a subtopology reads.
pub(super) fn inputs(of: &Subtopology) -> impl Iterator<Item = &String> {
    of.source_topics.iter().chain(of.repartition_source_topics.iter().map(|it| &it.name))
}

fn internal_topics(of: &Topology) -> impl Iterator<Item = &TopicInfo> {
    of.subtopologies
        .iter()
        .flat_map(|it| it.repartition_source_topics.iter().chain(&it.state_changelog_topics))
}

fn source_topics(of: &Topology) -> impl Iterator<Item = &String> {
    of.subtopologies.iter().flat_map(|it| &it.source_topics)
}

pub(super) fn required_topics(of: &Topology) -> BTreeSet<&String> {
    let mut names = BTreeSet::new();
    names.extend(source_topics(of).chain(internal_topics(of).map(|it| &it.name)));
    names
}

/// For each input, the id of the first subtopology that reads it.
pub(super) fn readers(topology: &Topology) -> BTreeMap<&String, &String> {
    let mut readers = BTreeMap::new();
    for reader in topology.subtopologies.iter().rev() {
        readers.extend(inputs(reader).map(|name| (name, &reader.subtopology_id)));
    }
    readers
}

pub(super) fn find<'a>(topology: &'a Topology, id: &str) -> Option<&'a Subtopology> {
    let all = &topology.subtopologies;
    all.get(all.binary_search_by_key(&id, |it| &it.subtopology_id).ok()?)
}

/// The topology of a member that joins, as it is stored: sorted by the ids of its subtopologies.
pub(super) fn accept(sent: sent::Topology) -> Result<Topology, Refusal> {
    let invalid = |message| Refusal(ErrorCode::StreamsInvalidTopology, message);
    let mut all = BTreeMap::new();
    for subtopology in sent.subtopologies.into_iter().map(stored) {
        let id = &subtopology.subtopology_id;
        if !subtopology.source_topic_regex.is_empty() {
            let message = "Source topics cannot be given by a regular expression: name them, or \
                           use group.protocol=classic.";
            return Err(Refusal(ErrorCode::InvalidRequest, message.to_owned()));
        }
        if all.len() == SUBTOPOLOGIES_MAX || id.len() > ID_BYTES_MAX {
            let limit = format!("{SUBTOPOLOGIES_MAX} subtopologies with ids of {ID_BYTES_MAX}");
            return Err(invalid(format!("A topology may have at most {limit} bytes.")));
        }
        let repeated = all.contains_key(id).then_some("is listed twice");
        if let Some(fault) = fault_of(&subtopology).or(repeated) {
            return Err(invalid(format!("Subtopology {id} {fault}.")));
        }
        all.insert(id.clone(), subtopology);
    }
    let topology = Topology { epoch: sent.epoch, subtopologies: all.into_values().collect() };
    check_size(&topology)?;
    let sizes = propagate(&topology, |_| 1);
    if let Some(name) =
        topology.subtopologies.iter().flat_map(inputs).find(|it| !sizes.contains_key(*it))
    {
        return Err(invalid(format!("No source topic leads to the repartition topic {name}.")));
    }
    Ok(topology)
}

fn stored(sent: sent::Subtopology) -> Subtopology {
    let topic = |it: sent::TopicInfo| {
        let configs =
            it.topic_configs.into_iter().map(|it| TopicConfig { key: it.key, value: it.value });
        TopicInfo {
            name: it.name,
            partitions: it.partitions,
            replication_factor: it.replication_factor,
            topic_configs: configs.collect(),
        }
    };
    let groups = sent.copartition_groups.into_iter().map(|it| CopartitionGroup {
        source_topics: it.source_topics,
        source_topic_regex: it.source_topic_regex,
        repartition_source_topics: it.repartition_source_topics,
    });
    Subtopology {
        subtopology_id: sent.subtopology_id,
        source_topics: sent.source_topics,
        source_topic_regex: sent.source_topic_regex,
        state_changelog_topics: sent.state_changelog_topics.into_iter().map(topic).collect(),
        repartition_sink_topics: sent.repartition_sink_topics,
        repartition_source_topics: sent.repartition_source_topics.into_iter().map(topic).collect(),
        copartition_groups: groups.collect(),
    }
}

fn fault_of(of: &Subtopology) -> Option<&'static str> {
    if inputs(of).next().is_none() {
        Some("has no source topics")
    } else if BTreeSet::from_iter(inputs(of)).len() < inputs(of).count() {
        Some("lists a source topic twice")
    } else if of.state_changelog_topics.iter().any(|it| it.partitions != 0) {
        Some("sets the number of partitions of a changelog topic")
    } else if of.repartition_source_topics.iter().any(|it| it.partitions < 0) {
        Some("has a repartition topic with a negative number of partitions")
    } else if of.copartition_groups.iter().any(|it| copartitioned(of, it).is_none()) {
        Some("has a copartition group with an index out of range")
    } else {
        None
    }
}

/// The topics of a copartition group, each with whether its number of partitions is fixed.
fn copartitioned<'a>(
    of: &'a Subtopology,
    group: &CopartitionGroup,
) -> Option<Vec<(&'a String, bool)>> {
    let mut topics = Vec::new();
    for index in &group.source_topics {
        topics.push((of.source_topics.get(usize::try_from(*index).ok()?)?, true));
    }
    for index in &group.repartition_source_topics {
        let topic = of.repartition_source_topics.get(usize::try_from(*index).ok()?)?;
        topics.push((&topic.name, topic.partitions > 0));
    }
    Some(topics)
}

/// A subtopology has a task for each partition of its largest input.
fn task_count(of: &Subtopology, sizes: &Sizes) -> i32 {
    inputs(of).filter_map(|name| sizes.get(name)).max().map_or(0, |size| *size)
}

/// Unless its size is fixed, a repartition topic has a partition for each task that writes to it.
///
/// Of several writers, the first counts: Kafka goes through the subtopologies in rounds until it
/// learns no new size. This keeps that order, but visits each subtopology only once, at its first
/// turn after the size of an input is known.
fn propagate(topology: &Topology, source_size: impl Fn(&String) -> i32) -> Sizes {
    let mut sizes = Sizes::new();
    sizes.extend(source_topics(topology).map(|name| (name.clone(), source_size(name))));
    let fixed = internal_topics(topology).filter(|it| it.partitions > 0);
    sizes.extend(fixed.map(|it| (it.name.clone(), it.partitions)));
    let mut readers: BTreeMap<&String, Vec<usize>> = BTreeMap::new();
    // Each is a round and the position of a subtopology.
    let mut turns: BTreeSet<(usize, usize)> = BTreeSet::new();
    for (position, reader) in topology.subtopologies.iter().enumerate() {
        if task_count(reader, &sizes) > 0 {
            turns.insert((0, position));
        } else {
            inputs(reader).for_each(|name| readers.entry(name).or_default().push(position));
        }
    }
    let mut visited = BTreeSet::new();
    while let Some((round, position)) = turns.pop_first() {
        if !visited.insert(position) {
            continue;
        }
        let writer = &topology.subtopologies[position];
        let count = task_count(writer, &sizes);
        for sink in &writer.repartition_sink_topics {
            sizes.entry(sink.clone()).or_insert(count);
            let waiting = readers.remove(sink).into_iter().flatten();
            turns.extend(waiting.map(|reader| (round + usize::from(reader < position), reader)));
        }
    }
    sizes
}

/// A topology applied to the topics that exist.
#[derive(Debug, Default)]
pub(super) struct Layout {
    /// Empty if a source topic is missing, or the sizes contradict each other.
    pub sizes: Sizes,
    /// Why there are no tasks.
    pub fault: Option<Status>,
    pub missing: Vec<CreatableTopic>,
}

impl Layout {
    pub(super) fn of(topology: &Topology, topics: &Topics<'_>) -> Layout {
        Layout::derive(topology, topics)
            .unwrap_or_else(|fault| Layout { fault: Some(fault), ..Layout::default() })
    }

    fn derive(topology: &Topology, topics: &Topics<'_>) -> Result<Layout, Status> {
        let mut absent = BTreeSet::new();
        absent.extend(source_topics(topology).filter(|name| !topics.contains_key(name)));
        if !absent.is_empty() {
            let detail = format!("Source topics {} are missing.", summary(&absent));
            return Err(StatusCode::MissingSourceTopics.with(detail));
        }
        let misfit = |detail| StatusCode::IncorrectlyPartitionedTopics.with(detail);
        let (mut sizes, mut tasks) = (propagate(topology, |name| topics[name].1), 0);
        for subtopology in &topology.subtopologies {
            copartition(subtopology, &mut sizes).map_err(misfit)?;
            let count = task_count(subtopology, &sizes);
            tasks += i64::from(count);
            for changelog in &subtopology.state_changelog_topics {
                sizes.entry(changelog.name.clone()).or_insert(count);
            }
        }
        if tasks > TASKS_MAX {
            return Err(misfit(format!(
                "The topology has {tasks} tasks; the limit is {TASKS_MAX}."
            )));
        }
        let read = topology.subtopologies.iter().flat_map(inputs).filter_map(|it| sizes.get(it));
        let read: i64 = read.copied().map(i64::from).sum();
        if read > INPUT_PARTITIONS_MAX {
            return Err(misfit(format!(
                "The topology reads {read} partitions; the limit is {INPUT_PARTITIONS_MAX}."
            )));
        }
        let mut missing = Vec::new();
        for topic in internal_topics(topology) {
            let (name, size) = (&topic.name, sizes.get(&topic.name).map_or(0, |size| *size));
            match topics.get(name) {
                Some((_, found)) if *found != size => {
                    return Err(misfit(format!(
                        "Topic {name} has {found} partitions, but needs {size}."
                    )));
                }
                None if absent.insert(name) => missing.push(creatable(topic, size)),
                Some(_) | None => {}
            }
        }
        let detail = format!("Internal topics are missing: {}", summary(&absent));
        let fault = (!missing.is_empty()).then(|| StatusCode::MissingInternalTopics.with(detail));
        Ok(Layout { sizes, fault, missing })
    }

    /// The active tasks, each with whether it has state.
    pub(super) fn tasks(&self, topology: &Topology) -> Vec<(Task, bool)> {
        let mut tasks = Vec::new();
        for it in topology.subtopologies.iter().filter(|_| self.fault.is_none()) {
            let task = |index| {
                (
                    Role::Active.task(&it.subtopology_id, index),
                    !it.state_changelog_topics.is_empty(),
                )
            };
            tasks.extend((0..task_count(it, &self.sizes)).map(task));
        }
        tasks
    }
}

/// Gives topics that are joined the same size: that of the fixed ones, or else of the largest.
fn copartition(of: &Subtopology, sizes: &mut Sizes) -> Result<(), String> {
    for topics in of.copartition_groups.iter().filter_map(|it| copartitioned(of, it)) {
        let ranks = topics
            .iter()
            .filter_map(|(name, is_fixed)| Some((*is_fixed, *sizes.get(*name)?, *name)));
        let Some((_, size, model)) = ranks.max() else { continue };
        for (name, is_fixed) in topics {
            if let Some(own) = sizes.insert(name.clone(), size)
                && is_fixed
                && own != size
            {
                return Err(format!(
                    "Topics {model} and {name} are joined, so they need the same number of \
                     partitions, but have {size} and {own}."
                ));
            }
        }
    }
    Ok(())
}

fn creatable(topic: &TopicInfo, num_partitions: i32) -> CreatableTopic {
    let configs = topic
        .topic_configs
        .iter()
        .cloned()
        .map(|it| CreatableTopicConfig { name: it.key, value: Some(it.value) });
    CreatableTopic {
        name: topic.name.clone(),
        num_partitions,
        replication_factor: if topic.replication_factor == 0 {
            -1
        } else {
            topic.replication_factor
        },
        configs: configs.collect(),
        ..CreatableTopic::default()
    }
}

fn summary(names: &BTreeSet<&String>) -> String {
    let named = Vec::from_iter(names.iter().take(NAMED_MAX).map(|it| it.as_str())).join(", ");
    match names.len().saturating_sub(NAMED_MAX) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// Visits all subtopologies until no size is new, as Kafka does.
    fn propagate_in_rounds(topology: &Topology, mut sizes: Sizes) -> Sizes {
        for writer in topology.subtopologies.iter().cycle().take(100) {
            let count = task_count(writer, &sizes);
            for sink in writer.repartition_sink_topics.iter().filter(|_| count > 0) {
                sizes.entry(sink.clone()).or_insert(count);
            }
        }
        sizes
    }

    proptest! {
        #[test]
        fn single_visit_gives_the_same_sizes_as_rounds(
            shapes in vec((vec("x{1,5}", 0..2), vec("[a-f]", 0..3), vec("[a-f]", 0..3)), 1..10),
        ) {
            let subtopologies = shapes.into_iter().map(|(source_topics, read, written)| {
                let read = read.into_iter().map(|name| TopicInfo { name, ..TopicInfo::default() });
                Subtopology {
                    source_topics,
                    repartition_source_topics: read.collect(),
                    repartition_sink_topics: written,
                    ..Subtopology::default()
                }
            });
            let topology = Topology { epoch: 0, subtopologies: subtopologies.collect() };
            let size = |name: &String| i32::try_from(name.len()).unwrap();
            let sources = source_topics(&topology).map(|name| (name.clone(), size(name)));
            let expected = propagate_in_rounds(&topology, sources.collect());
            prop_assert_eq!(propagate(&topology, size), expected);
        }
    }
}
