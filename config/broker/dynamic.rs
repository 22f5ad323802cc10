//! Broker settings that may change at run time. All others are in [`BrokerConfig`], so that no
//! code can read an outdated start-up value of a setting that changed.

use std::collections::BTreeSet;
use std::time::Duration;

use super::layers::{Layers, broker_synonyms, check_scope};
use super::not_built::BROKER_NOT_BUILT;
use super::quotas::AddressLimits;
use super::table;
use super::{BrokerConfig, ChangeScope, replication, validate_broker_change};
use crate::describe::{SettingDescription, SettingSource, synonym};
use crate::error::{ConfigFault, Error};
use crate::schema::{SettingKey, SettingScope};
use crate::syntax::properties::Properties;
use crate::topic::{self, TopicConfig, TopicValues};

/// The dynamic settings in force.
#[derive(Debug, Clone, PartialEq)]
pub struct DynamicConfig {
    /// Settings of a topic that has none of its own.
    pub topic_defaults: TopicConfig,
    /// `producer.id.expiration.ms`.
    pub producer_id_expiration: Duration,
    /// `transaction.partition.verification.enable`.
    pub verifies_transactions: bool,
    /// `mirror.replication.throttled.rate`, in bytes per second.
    pub mirror_throttled_rate: u64,
    /// `leader.replication.throttled.rate`, in bytes per second.
    pub leader_throttled_rate: u64,
    /// `follower.replication.throttled.rate`, in bytes per second.
    pub follower_throttled_rate: u64,
    /// `max.connection.creation.rate`, per second; `None` means no limit.
    pub connection_rate_max: Option<i32>,
    /// `max.connections`.
    pub max_connections: usize,
    /// `max.connections.per.ip` and its overrides.
    pub address_limits: AddressLimits,
    pub(crate) topic_values: TopicValues,
    /// Whether logs delete and compact nothing, because a setting about that is not readable.
    pub(crate) keeps_records: bool,
    layers: Layers,
}

impl DynamicConfig {
    /// The values a node starts with.
    pub fn at_start(broker: &BrokerConfig) -> DynamicConfig {
        DynamicConfig::of(broker.layers().clone())
    }

    /// Applies the run-time settings: those for all brokers, then those for this one.
    ///
    /// # Errors
    /// A setting is unknown, cannot change at run time, or has no valid value.
    pub fn with_changes(
        broker: &BrokerConfig,
        cluster: Properties,
        own: Properties,
    ) -> Result<DynamicConfig, Error> {
        let layers = broker.layers().with_dynamic(cluster, own);
        Error::from_faults(layers.faults()).map(|()| DynamicConfig::of(layers))
    }

    /// As [`DynamicConfig::with_changes`], but leaves out the settings that this version cannot
    /// read, and returns what is wrong with them. If one of them concerns retention, no log
    /// deletes anything: the value in force instead could delete too much.
    pub fn with_readable_changes(
        broker: &BrokerConfig,
        mut cluster: Properties,
        mut own: Properties,
    ) -> (DynamicConfig, Vec<ConfigFault>) {
        let mut faults = Vec::new();
        let mut keeps_records = false;
        let mut is_readable = |scope, name: &String, raw: &mut String| {
            let Err(fault) = validate_broker_change(scope, name, raw) else { return true };
            faults.push(fault);
            let prefixes = ["log.cleanup.", "log.retention.", "log.cleaner."];
            keeps_records |= prefixes.iter().any(|prefix| name.starts_with(prefix));
            false
        };
        cluster.retain(|name, raw| is_readable(ChangeScope::Cluster, name, raw));
        own.retain(|name, raw| is_readable(ChangeScope::Broker, name, raw));
        let changed = DynamicConfig::with_changes(broker, cluster, own);
        let mut config = changed.unwrap_or_else(|_| DynamicConfig::at_start(broker));
        if let Err(fault) = config.address_limits.check() {
            faults.push(fault);
            config.address_limits = DynamicConfig::at_start(broker).address_limits;
        }
        config.keeps_records = keeps_records;
        if keeps_records {
            config.topic_defaults.keep_records();
        }
        (config, faults)
    }

    fn of(layers: Layers) -> DynamicConfig {
        let values = layers.dynamic_values();
        let topic_values = topic::default_values(&layers);
        let rate = |name| values.number(name).unsigned_abs();
        let connection_rate = values.int("max.connection.creation.rate");
        DynamicConfig {
            topic_defaults: TopicConfig::of(topic_values.clone()),
            producer_id_expiration: values.millis("producer.id.expiration.ms"),
            verifies_transactions: values.boolean("transaction.partition.verification.enable"),
            mirror_throttled_rate: rate("mirror.replication.throttled.rate"),
            leader_throttled_rate: rate("leader.replication.throttled.rate"),
            follower_throttled_rate: rate("follower.replication.throttled.rate"),
            connection_rate_max: (connection_rate < i32::MAX).then_some(connection_rate),
            max_connections: values.size("max.connections"),
            address_limits: AddressLimits::read(&values),
            topic_values,
            keeps_records: false,
            layers,
        }
    }

    /// A warning for each startup setting that has no effect, because the metadata holds another
    /// value. That may surprise: a new cluster stores its `min.insync.replicas` by itself.
    pub fn overridden_warnings(&self) -> Vec<String> {
        let fixed = self.layers.fixed.iter();
        fixed.filter_map(|(name, given)| self.overridden_warning(name, given)).collect()
    }

    fn overridden_warning(&self, name: &str, given: &str) -> Option<String> {
        let key = table::find(name).filter(|key| !key.is_sensitive())?;
        let stored = self.layers.given(name)?;
        (key.parse(stored).ok() != key.parse(given).ok()).then(|| {
            format!(
                "{name}={given} has no effect, because the cluster has stored the value \
                 {stored} earlier. Change it with 'heliograph kafka-configs --entity-type \
                 brokers', or start with an empty directory."
            )
        })
    }

    pub(super) fn check_compaction_lags(&self) -> Result<(), ConfigFault> {
        if self.topic_defaults.min_compaction_lag_ms <= self.topic_defaults.max_compaction_lag_ms {
            return Ok(());
        }
        Err(ConfigFault::conflict(
            "'log.cleaner.min.compaction.lag.ms' must not be above \
             'log.cleaner.max.compaction.lag.ms'",
        ))
    }

    pub(crate) fn layers(&self) -> &Layers {
        &self.layers
    }
}

/// Every built broker setting with its value and source. As in Kafka, the rates of the replication
/// throttles are listed only while they are set, and so are settings without effect.
pub fn describe_broker(config: &DynamicConfig) -> Vec<SettingDescription> {
    let is_set = |key: &&SettingKey| config.layers().given(key.name).is_some();
    table::described()
        .chain(BROKER_NOT_BUILT.iter().filter(is_set))
        .map(|key| {
            let read_only = key.scope == SettingScope::ReadOnly;
            let synonyms = broker_synonyms(key, config.layers());
            SettingDescription { read_only, ..SettingDescription::new(key, synonyms) }
        })
        .filter(|entry| {
            entry.source != SettingSource::Default || !replication::RATES.contains(&&*entry.name)
        })
        .chain(describe_listeners(config.layers()))
        .collect()
}

/// The settings that are given with a listener's prefix.
fn describe_listeners(layers: &Layers) -> impl Iterator<Item = SettingDescription> {
    let names: BTreeSet<&String> = layers.entries().map(|(name, _)| name).collect();
    names.into_iter().filter_map(move |name| {
        let key = table::find(name).filter(|key| key.name != name.as_str())?;
        let own = layers.set(name).map(|(source, raw)| synonym(name, raw, source));
        let synonyms = own.chain(broker_synonyms(key, layers)).collect();
        let read_only = check_scope(name, ChangeScope::Broker).is_err();
        let described = SettingDescription::new(key, synonyms);
        Some(SettingDescription { name: name.clone().into(), read_only, ..described })
    })
}
