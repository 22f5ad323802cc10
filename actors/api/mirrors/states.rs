//! Checks the actual states of a mirror's partitions before a command, as their coordinators know
//! them. A state that cannot be read causes no refusal: the partitions' state machines decide.

use std::collections::BTreeMap;
use std::time::Duration;

use mirror::MirroringState;
use protocol::ids::{PartitionIndex, TopicId, TopicIdPartition};
use raft::MirrorDesired;

use crate::coordinators::mirror_states;
use crate::request::context::RequestContext;

/// Timeout for reading the states.
const STATES_TIMEOUT: Duration = Duration::from_secs(5);

/// Finds the topics that have a partition whose state `accepts` rejects, and returns that
/// partition and its state for each. Checks only the named topics that are in this mirror and have
/// the desired state `desired`.
pub(super) async fn unfit(
    context: &RequestContext,
    mirror: &str,
    names: impl Iterator<Item = &str>,
    desired: MirrorDesired,
    accepts: fn(MirroringState) -> bool,
) -> BTreeMap<String, (PartitionIndex, MirroringState)> {
    let image = context.broker.host.image();
    let candidates: BTreeMap<TopicId, _> = names
        .filter_map(|name| {
            let topic = image.topics.by_name(name)?;
            let membership = topic.mirror.as_ref()?;
            (*membership.mirror == *mirror && membership.desired == desired)
                .then_some((topic.id, topic))
        })
        .collect();
    let partitions = candidates.values().flat_map(|topic| topic.partitions_by_id());
    let partitions: Vec<TopicIdPartition> = partitions.map(|(id, _)| id).collect();
    if partitions.is_empty() {
        return BTreeMap::new();
    }
    let shards = &context.broker.shards;
    let states = mirror_states::read(shards, mirror, partitions, STATES_TIMEOUT).await;
    let states = states.iter().filter_map(|(id, state)| Some((id, state.as_ref().ok()?.state)));
    let unfit = states.filter(|(_, state)| !accepts(*state));
    unfit
        .filter_map(|(id, state)| {
            Some((candidates.get(&id.topic_id)?.name.to_string(), (id.partition, state)))
        })
        .collect()
}
