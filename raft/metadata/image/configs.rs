//! Explicitly set configuration, by resource. Defaults and types are in the config crate.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use config::{BOOTSTRAP_PORT, DynamicConfig, SettingDescription};
use imbl::OrdMap;

use super::MetadataImage;
use crate::metadata::acl::ACL_INCLUDE;
use crate::metadata::internal_topics::is_internal;
use crate::metadata::records::{ConfigRecord, MirrorClientsRedirected, ResourceKind};

/// The setting that allows leaders that may lack committed records.
pub(crate) const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";

/// Explicitly set keys and values, in the form the config crate takes.
pub type ExplicitSettings = BTreeMap<String, String>;

static NOTHING_SET: ExplicitSettings = ExplicitSettings::new();

/// A resource that has configuration.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConfigResource {
    /// The kind of resource.
    pub kind: ResourceKind,
    /// Its name; empty for the default of all brokers.
    pub name: Arc<str>,
}

impl ConfigResource {
    /// A resource of a kind, by name.
    pub fn new(kind: ResourceKind, name: &str) -> Self {
        Self { kind, name: Arc::from(name) }
    }
}

impl fmt::Display for ConfigResource {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            ResourceKind::Topic => "topic",
            ResourceKind::Broker => "broker",
            ResourceKind::ClientMetrics => "client metrics",
            ResourceKind::Group => "group",
            ResourceKind::Mirror => "mirror",
        };
        write!(out, "{kind} '{}'", self.name)
    }
}

/// Explicit settings, by resource. A resource without any is left out.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ConfigsImage {
    resources: OrdMap<ConfigResource, Arc<ExplicitSettings>>,
}

impl fmt::Debug for ConfigsImage {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let settings = self.resources.iter().flat_map(|(resource, settings)| {
            settings
                .iter()
                .map(move |(key, value)| ((resource, key), config::loggable(key, value)))
        });
        out.debug_map().entries(settings).finish()
    }
}

impl ConfigsImage {
    /// A resource's explicit settings; `None` if it has none.
    pub fn of(&self, kind: ResourceKind, name: &str) -> Option<&Arc<ExplicitSettings>> {
        self.resources.get(&ConfigResource::new(kind, name))
    }

    /// A resource's explicit settings; empty if it has none.
    pub fn settings(&self, kind: ResourceKind, name: &str) -> &ExplicitSettings {
        self.of(kind, name).map_or(&NOTHING_SET, |keys| keys)
    }

    /// A topic's explicit settings; empty if it has none.
    pub fn topic_settings(&self, name: &str) -> &ExplicitSettings {
        self.settings(ResourceKind::Topic, name)
    }

    /// The settings that a topic does not inherit from the brokers. An internal topic never
    /// inherits unclean elections, because they would undo its coordinators' decisions.
    pub(crate) fn topic_overrides(
        &self,
        name: &str,
        is_unclean_by_default: bool,
    ) -> Cow<'_, ExplicitSettings> {
        let mut own = Cow::Borrowed(self.topic_settings(name));
        if is_unclean_by_default && is_internal(name) && !own.contains_key(UNCLEAN_ELECTION) {
            own.to_mut().insert(UNCLEAN_ELECTION.to_owned(), "false".to_owned());
        }
        own
    }

    /// All settings of a topic, including those that it inherits from this broker.
    pub fn describe_topic(&self, name: &str, broker: &DynamicConfig) -> Vec<SettingDescription> {
        let own = self.topic_overrides(name, broker.topic_defaults.unclean_leader_election_enable);
        config::describe_topic(&own, broker)
    }

    /// The explicit value of one key of a resource.
    pub fn get(&self, kind: ResourceKind, name: &str, key: &str) -> Option<&str> {
        self.of(kind, name).and_then(|keys| keys.get(key)).map(String::as_str)
    }

    /// A topic's explicit settings; `None` if it has none.
    pub fn topic(&self, name: &str) -> Option<&Arc<ExplicitSettings>> {
        self.of(ResourceKind::Topic, name)
    }

    /// A mirror's explicit settings; `None` if it does not exist.
    pub fn mirror(&self, name: &str) -> Option<&Arc<ExplicitSettings>> {
        self.of(ResourceKind::Mirror, name)
    }

    /// Every resource with explicit settings, in order.
    pub fn iter(&self) -> impl Iterator<Item = (&ConfigResource, &Arc<ExplicitSettings>)> {
        self.resources.iter()
    }

    /// The whole map, to compare two images.
    pub(crate) fn map(&self) -> &OrdMap<ConfigResource, Arc<ExplicitSettings>> {
        &self.resources
    }
}

impl MetadataImage {
    pub(super) fn replay_config(&mut self, record: &ConfigRecord) {
        let resource = ConfigResource::new(record.resource, &record.name);
        match &record.value {
            Some(value) => {
                let keys = self.configs.resources.entry(resource).or_default();
                Arc::make_mut(keys).insert(record.key.clone(), value.clone());
            }
            None => self.forget_config(&resource, &record.key),
        }

        if record.resource == ResourceKind::Mirror && !self.mirror_exists(&record.name) {
            self.denials.forget_mirror(&record.name);
        }
        if record.resource == ResourceKind::Mirror && record.key == ACL_INCLUDE {
            self.on_acl_rules_changed(&record.name);
        }
        if record.resource == ResourceKind::Mirror && record.key == config::QUOTAS_INCLUDE {
            self.on_quota_patterns_changed(&record.name);
        }

        // If the port is set again later, it must point to the source at first.
        let is_port = record.resource == ResourceKind::Mirror && record.key == BOOTSTRAP_PORT;
        if is_port
            && record.value.is_none()
            && let Some((mirror, _)) = self.mirrors.map().get_key_value(&*record.name)
        {
            let reset =
                MirrorClientsRedirected { mirror: mirror.clone(), leads_to_destination: false };
            self.replay_clients_redirected(&reset);
        }
    }

    fn forget_config(&mut self, resource: &ConfigResource, key: &str) {
        let Some(keys) = self.configs.resources.get_mut(resource) else { return };
        Arc::make_mut(keys).remove(key);
        if keys.is_empty() {
            self.configs.resources.remove(resource);
            if resource.kind == ResourceKind::Mirror {
                // Removing a mirror's last key deletes it: a later mirror of the same name must
                // not inherit anything.
                self.mirrors.forget(&resource.name);
            }
        }
    }

    /// Removes the configuration of a deleted topic.
    pub(super) fn forget_topic_configs(&mut self, topic: &str) {
        self.configs.resources.remove(&ConfigResource::new(ResourceKind::Topic, topic));
    }
}
