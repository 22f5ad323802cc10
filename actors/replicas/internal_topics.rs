//! Finds internal topics with too few replicas. They get at most one on each broker that exists
//! when they are created, and keep that number while the cluster grows.

use std::sync::Arc;
use std::time::Duration;

use coordinator::internal_topics::wanted_replicas;
use raft::MetadataImage;

use crate::host::Host;

/// How often the warning is repeated.
const WARNING_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// For each internal topic, the number of partitions with too few replicas. Those that a
/// reassignment is adding do not count yet.
pub(crate) fn lacking_replicas(host: &Host, image: &MetadataImage) -> [(&'static str, usize); 4] {
    let brokers = image.cluster.unfenced().count();
    let settings = [
        (raft::CONSUMER_OFFSETS, host.config.groups.offsets_topic_replication_factor),
        (raft::TRANSACTION_STATE, host.config.transactions.topic_replication_factor),
        (raft::MIRROR_STATE, host.config.mirror.topic_replication_factor),
        (raft::SHARE_GROUP_STATE, host.config.groups.share.topic_replication_factor),
    ];
    settings.map(|(name, setting)| {
        let wanted = wanted_replicas(setting, brokers);
        let topic = image.topics.by_name(name).into_iter();
        let partitions = topic.flat_map(|topic| topic.partitions.values());
        (name, partitions.filter(|partition| partition.replication_factor() < wanted).count())
    })
}

/// The internal topics that have too few replicas.
fn lacking_topics(host: &Host, image: &MetadataImage) -> Vec<&'static str> {
    let lacking = lacking_replicas(host, image).into_iter();
    lacking.filter(|(_, partitions)| *partitions > 0).map(|(topic, _)| topic).collect()
}

/// Warns as soon as a topic has too few replicas, and again until it has enough.
pub(super) async fn warn_while_lacking(host: Arc<Host>) {
    loop {
        let lacking = lacking_topics(&host, &host.image());
        if !lacking.is_empty() {
            tracing::warn!(
                topics = lacking.join(","),
                "internal topics have too few replicas for a cluster of this size, so a lost disk \
                 can lose groups' offsets, transactions or mirror states: run 'heliograph \
                 rebalance'"
            );
        }
        let has_changed =
            |image: &MetadataImage| lacking_topics(&host, image).is_empty() != lacking.is_empty();
        host.wait_for_image(WARNING_INTERVAL, has_changed).await;
    }
}
