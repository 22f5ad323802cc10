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

use super::{Role, StatusCode, TaskSpec};
use crate::groups::modern::GroupRefusal;
use crate::groups::modern::records::check_size;
use crate::groups::modern::topics::TopicsByName;

/// With these limits, the records of a member that has every task fit into a batch.
const TASKS_MAX: i64 = 50_000;
const SUBTOPOLOGIES_MAX: usize = 2_000;
const ID_BYTES_MAX: usize = 64;

/// The limit for the partitions of all inputs together, which heartbeat responses have to list.
const INPUT_PARTITIONS_MAX: i64 = 100_000;

/// The maximum number of topics that a status message names. The rest are only counted.
const NAMED_MAX: usize = 3;

/// The number of partitions of each topic.
type Sizes = BTreeMap<String, i32>;

/// An error in a subtopology. Each message is printed after the words "Subtopology ID".
#[derive(Debug, thiserror::Error)]
enum SubtopologyFault {
    #[error("is listed twice")]
    Repeated,
    #[error("has no source topics")]
    NoInput,
    #[error("lists a source topic twice")]
    RepeatedInput,
    #[error("sets the number of partitions of a changelog topic")]
    FixedChangelogSize,
    #[error("has a repartition topic with a negative number of partitions")]
    NegativeRepartitionSize,
    #[error("has a copartition group with an index out of range")]
    InvalidCopartitionIndex,
}

/// Why the topics' numbers of partitions do not suit a topology.
#[derive(Debug, thiserror::Error)]
enum PartitioningError {
    #[error("The topology has {0} tasks; the limit is {TASKS_MAX}.")]
    TooManyTasks(i64),
    #[error("The topology reads {0} partitions; the limit is {INPUT_PARTITIONS_MAX}.")]
    TooManyInputs(i64),
    #[error("Topic {name} has {found} partitions, but needs {needed}.")]
    WrongSize { name: String, found: i32, needed: i32 },
    #[error(
        "Topics {first} and {second} are joined, so they need the same number of partitions, but \
         have {first_size} and {second_size}."
    )]
    UnequalJoin { first: String, first_size: i32, second: String, second_size: i32 },
}

impl From<PartitioningError> for Status {
    fn from(error: PartitioningError) -> Status {
        StatusCode::IncorrectlyPartitionedTopics.with(error.to_string())
    }
}

/// A topic of a copartition group.
struct JoinedTopic<'a> {
    name: &'a String,
    /// False if the coordinator may choose the number of partitions.
    has_fixed_size: bool,
}

/// The topics that a subtopology reads.
pub(super) fn inputs(subtopology: &Subtopology) -> impl Iterator<Item = &String> {
    subtopology
        .source_topics
        .iter()
        .chain(subtopology.repartition_source_topics.iter().map(|topic| &topic.name))
}

fn internal_topics(topology: &Topology) -> impl Iterator<Item = &TopicInfo> {
    topology.subtopologies.iter().flat_map(|subtopology| {
        subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics)
    })
}

fn source_topics(topology: &Topology) -> impl Iterator<Item = &String> {
    topology.subtopologies.iter().flat_map(|subtopology| &subtopology.source_topics)
}

pub(super) fn required_topics(topology: &Topology) -> BTreeSet<&String> {
    let mut names = BTreeSet::new();
    names.extend(source_topics(topology));
    names.extend(internal_topics(topology).map(|topic| &topic.name));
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
    let sorted = &topology.subtopologies;
    let index =
        sorted.binary_search_by_key(&id, |subtopology| &subtopology.subtopology_id).ok()?;
    sorted.get(index)
}

/// Validates the topology of a joining member, and converts it to the stored form, in which the
/// subtopologies are sorted by id.
pub(super) fn accept(sent: sent::Topology) -> Result<Topology, GroupRefusal> {
    let invalid = |message| GroupRefusal(ErrorCode::StreamsInvalidTopology, message);
    let mut all = BTreeMap::new();
    for subtopology in sent.subtopologies.into_iter().map(to_stored) {
        let id = &subtopology.subtopology_id;
        if !subtopology.source_topic_regex.is_empty() {
            let message = "Source topics cannot be given by a regular expression: name them, or \
                           use group.protocol=classic.";
            return Err(GroupRefusal(ErrorCode::InvalidRequest, message.to_owned()));
        }
        if all.len() == SUBTOPOLOGIES_MAX || id.len() > ID_BYTES_MAX {
            let limit = format!("{SUBTOPOLOGIES_MAX} subtopologies with ids of {ID_BYTES_MAX}");
            return Err(invalid(format!("A topology may have at most {limit} bytes.")));
        }
        let repeated = all.contains_key(id).then_some(SubtopologyFault::Repeated);
        if let Some(fault) = fault_of(&subtopology).or(repeated) {
            return Err(invalid(format!("Subtopology {id} {fault}.")));
        }
        all.insert(id.clone(), subtopology);
    }
    let topology = Topology { epoch: sent.epoch, subtopologies: all.into_values().collect() };
    check_size(&topology)?;
    // A topic gets a size only if it is reachable, so any size will do for the source topics.
    let sizes = propagate(&topology, |_| 1);
    if let Some(name) =
        topology.subtopologies.iter().flat_map(inputs).find(|name| !sizes.contains_key(*name))
    {
        return Err(invalid(format!("No source topic leads to the repartition topic {name}.")));
    }
    Ok(topology)
}

fn to_stored(sent: sent::Subtopology) -> Subtopology {
    let groups = sent.copartition_groups.into_iter().map(|group| CopartitionGroup {
        source_topics: group.source_topics,
        source_topic_regex: group.source_topic_regex,
        repartition_source_topics: group.repartition_source_topics,
    });
    Subtopology {
        subtopology_id: sent.subtopology_id,
        source_topics: sent.source_topics,
        source_topic_regex: sent.source_topic_regex,
        state_changelog_topics: sent
            .state_changelog_topics
            .into_iter()
            .map(stored_topic)
            .collect(),
        repartition_sink_topics: sent.repartition_sink_topics,
        repartition_source_topics: sent
            .repartition_source_topics
            .into_iter()
            .map(stored_topic)
            .collect(),
        copartition_groups: groups.collect(),
    }
}

fn fault_of(subtopology: &Subtopology) -> Option<SubtopologyFault> {
    if inputs(subtopology).next().is_none() {
        Some(SubtopologyFault::NoInput)
    } else if inputs(subtopology).collect::<BTreeSet<_>>().len() < inputs(subtopology).count() {
        Some(SubtopologyFault::RepeatedInput)
    } else if subtopology.state_changelog_topics.iter().any(|topic| topic.partitions != 0) {
        Some(SubtopologyFault::FixedChangelogSize)
    } else if subtopology.repartition_source_topics.iter().any(|topic| topic.partitions < 0) {
        Some(SubtopologyFault::NegativeRepartitionSize)
    } else if subtopology
        .copartition_groups
        .iter()
        .any(|group| copartitioned(subtopology, group).is_none())
    {
        Some(SubtopologyFault::InvalidCopartitionIndex)
    } else {
        None
    }
}

/// The topics of a copartition group; `None` if one of its indexes is out of range.
fn copartitioned<'a>(
    subtopology: &'a Subtopology,
    group: &CopartitionGroup,
) -> Option<Vec<JoinedTopic<'a>>> {
    let mut topics = Vec::new();
    for index in &group.source_topics {
        let name = subtopology.source_topics.get(usize::try_from(*index).ok()?)?;
        topics.push(JoinedTopic { name, has_fixed_size: true });
    }
    for index in &group.repartition_source_topics {
        let topic = subtopology.repartition_source_topics.get(usize::try_from(*index).ok()?)?;
        topics.push(JoinedTopic { name: &topic.name, has_fixed_size: topic.partitions > 0 });
    }
    Some(topics)
}

/// A subtopology has a task for each partition of its largest input.
fn task_count(subtopology: &Subtopology, sizes: &Sizes) -> i32 {
    inputs(subtopology).filter_map(|name| sizes.get(name)).max().map_or(0, |size| *size)
}

/// Derives the sizes of repartition topics from those of the source topics. Unless its size is
/// fixed, a repartition topic has a partition for each task that writes to it.
///
/// If several subtopologies write to a topic, the one that is visited first decides its size.
/// Kafka visits all subtopologies in rounds until it learns no new size. This function keeps that
/// order, but visits each subtopology only once: at its first turn after the size of one of its
/// inputs is known.
fn propagate(topology: &Topology, source_size: impl Fn(&String) -> i32) -> Sizes {
    let mut sizes = Sizes::new();
    sizes.extend(source_topics(topology).map(|name| (name.clone(), source_size(name))));
    let fixed = internal_topics(topology).filter(|topic| topic.partitions > 0);
    sizes.extend(fixed.map(|topic| (topic.name.clone(), topic.partitions)));
    let mut readers: BTreeMap<&String, Vec<usize>> = BTreeMap::new();
    // The pending visits, ordered by round and then by the position of the subtopology.
    let mut turns: BTreeSet<(usize, usize)> = BTreeSet::new();
    for (position, reader) in topology.subtopologies.iter().enumerate() {
        if task_count(reader, &sizes) > 0 {
            turns.insert((0, position));
        } else {
            for name in inputs(reader) {
                readers.entry(name).or_default().push(position);
            }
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
            for reader in readers.remove(sink).unwrap_or_default() {
                let next_round = if reader < position { round + 1 } else { round };
                turns.insert((next_round, reader));
            }
        }
    }
    sizes
}

/// A topology applied to the topics that exist.
#[derive(Debug, Default)]
pub(super) struct Layout {
    /// Empty if a source topic is missing, or the sizes contradict each other.
    pub sizes: Sizes,
    /// The reason why the group cannot have tasks, if there is one.
    pub fault: Option<Status>,
    /// The internal topics that have to be created.
    pub missing: Vec<CreatableTopic>,
}

impl Layout {
    pub(super) fn of(topology: &Topology, topics: &TopicsByName<'_>) -> Layout {
        Layout::derive(topology, topics)
            .unwrap_or_else(|fault| Layout { fault: Some(fault), ..Layout::default() })
    }

    fn derive(topology: &Topology, topics: &TopicsByName<'_>) -> Result<Layout, Status> {
        let mut absent = BTreeSet::new();
        absent.extend(source_topics(topology).filter(|name| !topics.contains_key(name)));
        if !absent.is_empty() {
            let detail = format!("Source topics {} are missing.", summary(&absent));
            return Err(StatusCode::MissingSourceTopics.with(detail));
        }
        let sizes = required_sizes(topology, topics)?;
        let mut missing = Vec::new();
        for topic in internal_topics(topology) {
            let name = &topic.name;
            let needed = sizes.get(name).copied().unwrap_or(0);
            match topics.get(name) {
                Some(&(_, found)) if found != needed => {
                    let name = name.clone();
                    return Err(PartitioningError::WrongSize { name, found, needed }.into());
                }
                None if absent.insert(name) => missing.push(creatable(topic, needed)),
                Some(_) | None => {}
            }
        }
        let detail = format!("Internal topics are missing: {}", summary(&absent));
        let fault = (!missing.is_empty()).then(|| StatusCode::MissingInternalTopics.with(detail));
        Ok(Layout { sizes, fault, missing })
    }

    /// All tasks in sorted order. There are none while the layout has a fault.
    pub(super) fn tasks(&self, topology: &Topology) -> Vec<TaskSpec> {
        if self.fault.is_some() {
            return Vec::new();
        }
        let mut tasks = Vec::new();
        for subtopology in &topology.subtopologies {
            let is_stateful = !subtopology.state_changelog_topics.is_empty();
            for partition in 0..task_count(subtopology, &self.sizes) {
                let task = Role::Active.task(&subtopology.subtopology_id, partition);
                tasks.push(TaskSpec { task, is_stateful });
            }
        }
        tasks
    }
}

/// The number of partitions that each topic must have. All source topics must be in `topics`.
fn required_sizes(
    topology: &Topology,
    topics: &TopicsByName<'_>,
) -> Result<Sizes, PartitioningError> {
    let mut sizes = propagate(topology, |name| {
        let (_, size) = topics[name];
        size
    });
    let mut tasks = 0;
    for subtopology in &topology.subtopologies {
        copartition(subtopology, &mut sizes)?;
        let count = task_count(subtopology, &sizes);
        tasks += i64::from(count);
        for changelog in &subtopology.state_changelog_topics {
            sizes.entry(changelog.name.clone()).or_insert(count);
        }
    }
    if tasks > TASKS_MAX {
        return Err(PartitioningError::TooManyTasks(tasks));
    }
    let all_inputs = topology.subtopologies.iter().flat_map(inputs);
    let partitions: i64 =
        all_inputs.filter_map(|name| sizes.get(name)).copied().map(i64::from).sum();
    if partitions > INPUT_PARTITIONS_MAX {
        return Err(PartitioningError::TooManyInputs(partitions));
    }
    Ok(sizes)
}

/// Gives all topics of a copartition group the same size. A topic with a fixed size decides it; if
/// there is none, the largest topic does.
fn copartition(subtopology: &Subtopology, sizes: &mut Sizes) -> Result<(), PartitioningError> {
    for group in &subtopology.copartition_groups {
        let Some(topics) = copartitioned(subtopology, group) else { continue };
        let deciding = topics
            .iter()
            .filter(|topic| sizes.contains_key(topic.name))
            .max_by_key(|topic| (topic.has_fixed_size, sizes[topic.name], topic.name));
        let Some(deciding) = deciding else { continue };
        let size = sizes[deciding.name];
        for topic in &topics {
            if let Some(own_size) = sizes.insert(topic.name.clone(), size)
                && topic.has_fixed_size
                && own_size != size
            {
                return Err(PartitioningError::UnequalJoin {
                    first: deciding.name.clone(),
                    first_size: size,
                    second: topic.name.clone(),
                    second_size: own_size,
                });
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
        .map(|config| CreatableTopicConfig { name: config.key, value: Some(config.value) });
    CreatableTopic {
        name: topic.name.clone(),
        num_partitions,
        // The broker's default is requested with 0 in a topology, but with -1 in CreateTopics.
        replication_factor: if topic.replication_factor == 0 {
            -1
        } else {
            topic.replication_factor
        },
        configs: configs.collect(),
        ..CreatableTopic::default()
    }
}

/// Lists the first few names for a status, and counts the others.
fn summary(names: &BTreeSet<&String>) -> String {
    let named =
        names.iter().take(NAMED_MAX).map(|name| name.as_str()).collect::<Vec<_>>().join(", ");
    match names.len().saturating_sub(NAMED_MAX) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

/// Converts a topic of a request to the form in which it is stored.
fn stored_topic(topic: sent::TopicInfo) -> TopicInfo {
    let configs = topic
        .topic_configs
        .into_iter()
        .map(|config| TopicConfig { key: config.key, value: config.value });
    TopicInfo {
        name: topic.name,
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        topic_configs: configs.collect(),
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
            if count > 0 {
                for sink in &writer.repartition_sink_topics {
                    sizes.entry(sink.clone()).or_insert(count);
                }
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
