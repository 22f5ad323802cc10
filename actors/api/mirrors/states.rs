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

/// The named topics of the mirror with this desired state that have a partition in a state which
/// `accepts` refuses: that partition and its state.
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
            let held = topic.mirror.as_ref()?;
            (*held.mirror == *mirror && held.desired == desired).then_some((topic.id, topic))
        })
        .collect();
    let partitions = candidates.values().flat_map(|topic| topic.partitions_by_id());
    let partitions: Vec<TopicIdPartition> = partitions.map(|(at, _)| at).collect();
    if partitions.is_empty() {
        return BTreeMap::new();
    }
    let shards = &context.broker.shards;
    let states = mirror_states::read(shards, mirror, partitions, STATES_TIMEOUT).await;
    let states = states.iter().filter_map(|(at, state)| Some((at, state.as_ref().ok()?.state)));
    let unfit = states.filter(|(_, state)| !accepts(*state));
    unfit
        .filter_map(|(at, state)| {
            Some((candidates.get(&at.topic_id)?.name.to_string(), (at.partition, state)))
        })
        .collect()
}
