//! The current settings: values set at runtime over those the node was started with. It parses
//! nothing itself (`config` does), and has a setting parsed once, not at each use.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config::schema::Function;
use config::{BrokerConfig, DynamicConfig, MessageTimestampType, TopicConfig};
use imbl::OrdMap;
use parking_lot::Mutex;
use protocol::ids::{NodeId, TopicName};
use raft::{ConfigResource, MetadataImage, ResourceKind};
use storage::{CompactionConfig, LogConfig, RetentionConfig, TimestampKind, WritePriority};

use crate::limits::memory::NodeMemory;
use crate::limits::sizes;
use crate::runtime::clock::millis;

/// The settings of one node and of every topic, as of one image. Immutable; cheap to clone.
#[derive(Debug, Clone)]
pub struct NodeSettings {
    /// The node's settings at startup.
    fixed: Arc<BrokerConfig>,
    /// Makes the indexes sparser under a memory limit.
    index_interval_bytes_min: u32,
    /// The settings that can change, including values set at runtime for all brokers and for this
    /// one.
    broker: Arc<DynamicConfig>,
    /// The settings of topics that set none themselves.
    topic_defaults: Arc<TopicConfig>,
    /// The topics that have settings of their own.
    topics: OrdMap<TopicName, Arc<TopicConfig>>,
    /// The settings without effect that the log has named.
    reported: Arc<Mutex<BTreeSet<&'static str>>>,
}

impl NodeSettings {
    /// The settings of a node that has no image yet.
    pub(crate) fn fixed(fixed: Arc<BrokerConfig>, memory: NodeMemory) -> NodeSettings {
        let broker = DynamicConfig::at_start(&fixed);
        let topic_defaults = Arc::new(broker.topic_defaults.clone());
        NodeSettings {
            fixed,
            index_interval_bytes_min: sizes::index_interval_bytes_min(memory),
            broker: Arc::new(broker),
            topic_defaults,
            topics: OrdMap::new(),
            reported: Arc::default(),
        }
    }

    /// Recomputes all settings from `image`.
    #[must_use]
    pub(crate) fn of_image(&self, image: &MetadataImage, node: NodeId) -> NodeSettings {
        let broker = dynamic_broker(&self.fixed, image, node);
        let mut topics = OrdMap::new();
        for (resource, own) in image.configs.iter() {
            if resource.kind == ResourceKind::Topic {
                let config = topic_config(&broker, &resource.name, own);
                topics.insert(TopicName::from(&*resource.name), Arc::new(config));
            }
        }
        NodeSettings {
            fixed: Arc::clone(&self.fixed),
            index_interval_bytes_min: self.index_interval_bytes_min,
            topic_defaults: Arc::new(broker.topic_defaults.clone()),
            broker: Arc::new(broker),
            topics,
            reported: Arc::clone(&self.reported),
        }
    }

    /// Recomputes the settings that depend on the `changed` resources.
    #[must_use]
    pub(crate) fn after(
        &self,
        image: &MetadataImage,
        node: NodeId,
        changed: &BTreeSet<ConfigResource>,
    ) -> NodeSettings {
        for resource in changed {
            self.report_ignored(image, node, resource);
        }
        if changed.iter().any(|resource| resource.kind == ResourceKind::Broker) {
            return self.of_image(image, node);
        }
        let mut next = self.clone();
        for resource in changed.iter().filter(|resource| resource.kind == ResourceKind::Topic) {
            let name = TopicName::from(&*resource.name);
            match image.configs.topic(&name) {
                Some(own) => {
                    let config = topic_config(&self.broker, &name, own);
                    next.topics.insert(name, Arc::new(config));
                }
                None => {
                    next.topics.remove(&name);
                }
            }
        }
        next
    }

    /// Logs each setting without effect when it is first seen.
    fn report_ignored(&self, image: &MetadataImage, node: NodeId, resource: &ConfigResource) {
        let keys = match resource.kind {
            ResourceKind::Topic => config::topic_keys(),
            ResourceKind::Broker => config::BROKER_NOT_BUILT,
            ResourceKind::ClientMetrics => config::CLIENT_METRICS_KEYS,
            ResourceKind::Group | ResourceKind::Mirror => return,
        };
        let own = image.configs.settings(resource.kind, &resource.name);
        for key in keys.iter().filter(|key| key.function == Function::Stored) {
            if own.contains_key(key.name) && self.reported.lock().insert(key.name) {
                let setting = key.name;
                let resource = resource.to_string();
                tracing::info!(
                    %node, setting, of = resource, "this setting is stored, but has no effect"
                );
            }
        }
    }

    /// The node's settings that may change.
    pub fn broker(&self) -> &DynamicConfig {
        &self.broker
    }

    /// The settings of a topic, whether it exists or not.
    pub fn topic(&self, topic: &str) -> &Arc<TopicConfig> {
        self.topics.get(topic).unwrap_or(&self.topic_defaults)
    }

    /// The settings for a topic's logs.
    pub(crate) fn log_config(&self, name: &str) -> LogConfig {
        let topic = self.topic(name);
        LogConfig {
            segment_bytes: topic.segment_bytes,
            segment_ms: topic.segment_ms,
            segment_jitter_ms: topic.segment_jitter_ms,
            segment_index_bytes: topic.segment_index_bytes,
            index_interval_bytes: topic.index_interval_bytes.max(self.index_interval_bytes_min),
            max_message_bytes: u32::try_from(topic.max_message_bytes).unwrap_or(u32::MAX),
            timestamp_type: match topic.message_timestamp_type {
                MessageTimestampType::CreateTime => TimestampKind::CreateTime,
                MessageTimestampType::LogAppendTime => TimestampKind::LogAppendTime,
            },
            flush_messages: topic.flush_messages,
            syncs_before_deleting: name == raft::SHARE_GROUP_STATE,
            priority: match name {
                raft::MIRROR_STATE => WritePriority::Control,
                _ if raft::is_internal(name) => WritePriority::InternalTopics,
                _ => WritePriority::NewRecords,
            },
            flush_ms: topic.flush_ms,
            producer_id_expiration_ms: millis(self.broker.producer_id_expiration),
            file_delete_delay_ms: topic.file_delete_delay_ms,
            retention: topic.cleanup_policy.delete.then_some(RetentionConfig {
                ms: topic.retention_ms,
                bytes: topic.retention_bytes,
            }),
            compaction: topic.cleanup_policy.compact.then_some(CompactionConfig {
                delete_retention_ms: topic.delete_retention_ms,
                tombstones_kept_from: None,
                keeps_expired: false,
                lag_min_ms: topic.min_compaction_lag_ms,
                lag_max_ms: topic.max_compaction_lag_ms,
                dirty_ratio_min: topic.min_cleanable_dirty_ratio,
            }),
        }
    }
}

/// The message about a setting that is not readable.
const IGNORED: &str = "ignoring a setting; if it concerns retention, nothing is deleted";

/// Values set at runtime over those the node was started with. They were checked when they were
/// set; a newer version may have written some that this one cannot read.
fn dynamic_broker(fixed: &BrokerConfig, image: &MetadataImage, node: NodeId) -> DynamicConfig {
    let own = image.configs.settings(ResourceKind::Broker, &node.to_string()).clone();
    let defaults = image.configs.settings(ResourceKind::Broker, "").clone();
    let (config, faults) = DynamicConfig::with_readable_changes(fixed, defaults, own);
    for error in faults {
        tracing::warn!(%node, %error, "{IGNORED}");
    }
    config
}

/// All settings of a topic, handled like those in [`dynamic_broker`].
fn topic_config(
    broker: &DynamicConfig,
    topic: &str,
    own: &BTreeMap<String, String>,
) -> TopicConfig {
    let (config, faults) = TopicConfig::effective(own, broker);
    for error in faults {
        tracing::warn!(topic, %error, "{IGNORED}");
    }
    config
}

#[cfg(test)]
mod tests {
    use raft::{ConfigRecord, MetadataRecord};

    use super::*;

    fn set(image: &mut MetadataImage, resource: ResourceKind, name: &str, key: &str, value: &str) {
        let record = ConfigRecord {
            resource,
            name: name.to_owned(),
            key: key.to_owned(),
            value: Some(value.to_owned()),
        };
        image.replay(&MetadataRecord::Config(record)).unwrap();
    }

    fn broker() -> Arc<BrokerConfig> {
        let text = "node.id=1\nprocess.roles=broker,controller\nlog.dirs=/tmp/none\n\
                    listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0\n\
                    controller.listener.names=CONTROLLER\n\
                    controller.quorum.voters=1@127.0.0.1:9093\n";
        let properties = config::parse_properties(text).unwrap();
        Arc::new(BrokerConfig::from_settings(properties, config::Profile::Dev).unwrap())
    }

    #[test]
    fn topic_settings_override_cluster_settings_which_override_node_settings() {
        let node = NodeId(1);
        let mut image = MetadataImage::default();
        let first = NodeSettings::fixed(broker(), NodeMemory::default()).of_image(&image, node);
        assert_eq!(first.topic("t").min_insync_replicas, 1);
        set(&mut image, ResourceKind::Broker, "", "min.insync.replicas", "2");
        let changed = BTreeSet::from([ConfigResource::new(ResourceKind::Broker, "")]);
        let second = first.after(&image, node, &changed);
        assert_eq!(second.topic("t").min_insync_replicas, 2);
        set(&mut image, ResourceKind::Topic, "t", "min.insync.replicas", "3");
        let changed = BTreeSet::from([ConfigResource::new(ResourceKind::Topic, "t")]);
        let third = second.after(&image, node, &changed);
        assert_eq!(third.topic("t").min_insync_replicas, 3);
        assert_eq!(third.topic("u").min_insync_replicas, 2);
        let fourth = third.after(&MetadataImage::default(), node, &changed);
        assert_eq!(fourth.topic("t").min_insync_replicas, 2);
    }
}
