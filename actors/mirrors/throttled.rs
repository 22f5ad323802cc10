//! Decides which partitions a node copies at its throttled rate: those named by their topic or
//! their mirror. The rate itself is in `actors/limits/throttled_rate.rs`.

use crate::host::Host;
use crate::partition::mirror::services::SourcePartition;

/// Whether this node throttles its copy of a partition. A mirror's own setting also applies to the
/// first copy of a topic, which has no settings before it exists.
pub fn is_throttled(host: &Host, mirror: &str, partition: &SourcePartition) -> bool {
    let image = host.image();
    let settings = host.settings();
    let me = host.node_id().0;
    let SourcePartition { topic, partition, .. } = partition;
    settings.topic(topic).mirror_throttled_replicas.contains(partition.0, me)
        || image.configs.mirror(mirror).is_some_and(|settings| {
            config::throttled_by_mirror(settings).contains(partition.0, me)
        })
}
