//! Validates and merges the layers of broker settings. In order of precedence: one broker's
//! dynamic value, the cluster's dynamic default, the startup settings, the profile, the table's
//! default.

use super::listener_prefix::{ListenerKey, is_store_key, listener_of_store_key};
use super::timing::Profile;
use super::{ChangeScope, table};
use crate::describe::{SettingSource, Synonym, synonym};
use crate::error::ConfigFault;
use crate::mirror::client_files;
use crate::resolved::Resolved;
use crate::schema::{SettingKey, SettingScope};
use crate::syntax::properties::Properties;

/// Raw broker settings by source.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Layers {
    /// Settings the node was started with.
    pub fixed: Properties,
    /// The cluster's dynamic defaults (config resource BROKER with an empty name).
    pub cluster: Properties,
    /// This broker's dynamic settings.
    pub broker: Properties,
    /// Which defaults apply.
    pub profile: Profile,
}

impl Layers {
    /// Start-up settings only.
    pub fn fixed(fixed: Properties, profile: Profile) -> Layers {
        Layers { fixed: canonical(fixed), profile, ..Layers::default() }
    }

    /// Keeps the start-up settings and replaces the dynamic ones.
    pub fn with_dynamic(&self, cluster: Properties, broker: Properties) -> Layers {
        Layers {
            fixed: self.fixed.clone(),
            cluster: canonical(cluster),
            broker: canonical(broker),
            profile: self.profile,
        }
    }

    /// The settings as one listener sees them: a value with its prefix replaces the general one,
    /// and a value with the prefix of `mechanism` replaces both.
    pub(crate) fn of_listener(&self, listener: &str, mechanism: Option<&str>) -> Layers {
        let mechanism = mechanism.map(str::to_ascii_lowercase);
        let mut fixed: Properties = self.entries().map(|(k, v)| (k.clone(), v.clone())).collect();
        for mechanism in [None, mechanism.as_deref()] {
            fixed.extend(self.entries().filter_map(|(name, raw)| {
                let parts = ListenerKey::parse(name).filter(ListenerKey::is_valid)?;
                (parts.listener.eq_ignore_ascii_case(listener) && parts.mechanism == mechanism)
                    .then(|| (parts.key.to_owned(), raw.clone()))
            }));
        }
        Layers::fixed(fixed, self.profile)
    }

    /// All given values, lowest precedence first.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (&String, &String)> {
        self.fixed.iter().chain(&self.cluster).chain(&self.broker)
    }

    /// Every layer's value for a setting, highest precedence first.
    pub(crate) fn set(&self, name: &str) -> impl Iterator<Item = (SettingSource, &str)> {
        let layers = [
            (SettingSource::DynamicBroker, &self.broker),
            (SettingSource::DynamicDefaultBroker, &self.cluster),
            (SettingSource::StaticBroker, &self.fixed),
        ];
        let found: Vec<(SettingSource, &str)> = layers
            .into_iter()
            .filter_map(|(source, layer)| Some((source, layer.get(name)?.as_str())))
            .collect();
        found.into_iter()
    }

    /// The raw value in force; `None` if only the table's default applies.
    pub(crate) fn given(&self, name: &str) -> Option<&str> {
        self.set(name).next().map(|(_, raw)| raw).or_else(|| self.profile.default_of(name))
    }

    /// Validates every given value.
    pub(crate) fn faults(&self) -> Vec<ConfigFault> {
        let mut faults = Vec::new();
        for (name, raw) in &self.fixed {
            faults.extend(check(name, raw).err());
        }
        for (name, raw) in &self.cluster {
            faults.extend(
                check_scope(name, ChangeScope::Cluster).and_then(|()| check(name, raw)).err(),
            );
        }
        for (name, raw) in &self.broker {
            faults.extend(
                check_scope(name, ChangeScope::Broker).and_then(|()| check(name, raw)).err(),
            );
        }
        faults
    }

    /// The settings that are fixed from the start.
    pub(crate) fn fixed_values(&self) -> Resolved {
        self.resolve(is_fixed)
    }

    /// The settings that may change at run time.
    pub(crate) fn dynamic_values(&self) -> Resolved {
        self.resolve(|name| table::find(name).is_some() && !is_fixed(name))
    }

    fn resolve(&self, includes: fn(&str) -> bool) -> Resolved {
        let values = table::built()
            .filter_map(|key| {
                let given = self.given(key.name).and_then(|raw| key.parse(raw).ok());
                Some((key.name, given.or_else(|| key.default_value())?))
            })
            .collect();
        Resolved::new(values, includes)
    }
}

/// Shows no values, which may be secrets.
impl std::fmt::Debug for Layers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.entries().map(|(name, _)| name)).finish()
    }
}

fn is_fixed(name: &str) -> bool {
    table::find(name).is_some_and(|key| key.scope == SettingScope::ReadOnly)
}

/// Checks one broker setting's name and value.
pub(crate) fn check(name: &str, raw: &str) -> Result<(), ConfigFault> {
    let key = table::find(name).ok_or_else(|| ConfigFault::unknown(name, table::names()))?;
    key.refuse_if_not_built(raw)?;
    key.parse(&client_files::canonical(key.name, raw)).map(|_| ())
}

/// Checks that the setting may change at run time, for one broker or for all.
pub(crate) fn check_scope(name: &str, scope: ChangeScope) -> Result<(), ConfigFault> {
    let for_one_broker = scope == ChangeScope::Broker;
    let key = table::find(name).ok_or_else(|| ConfigFault::unknown(name, table::names()))?;
    match key.scope {
        SettingScope::ClusterWide => Ok(()),
        SettingScope::ClusterDefault if !for_one_broker => Ok(()),
        SettingScope::ClusterDefault => {
            Err(ConfigFault::ClusterDefaultOnly { name: name.to_owned() })
        }
        SettingScope::ReadOnly if for_one_broker && listener_of_store_key(name).is_some() => {
            Ok(())
        }
        SettingScope::ReadOnly if is_store_key(key.name) => Err(ConfigFault::conflict(format!(
            "Change '{0}' for one broker and one listener, as listener.name.NAME.{0}",
            key.name
        ))),
        SettingScope::ReadOnly => Err(ConfigFault::ReadOnly { name: name.to_owned() }),
    }
}

/// Maps names from a later revision of the mirroring proposal to ours.
fn canonical(mut properties: Properties) -> Properties {
    let aliases = [
        ("mirror.state.topic.num.partitions", "mirror.topic.num.partitions"),
        ("mirror.state.topic.replication.factor", "mirror.topic.replication.factor"),
    ];
    for (alias, name) in aliases {
        if !properties.contains_key(name)
            && let Some(value) = properties.remove(alias)
        {
            properties.insert(name.to_owned(), value);
        }
    }
    properties
}

/// Every value of a broker setting, highest precedence first.
pub(crate) fn broker_synonyms(key: &SettingKey, layers: &Layers) -> Vec<Synonym> {
    let mut synonyms: Vec<Synonym> =
        layers.set(key.name).map(|(source, raw)| synonym(key.name, raw, source)).collect();
    if let Some(raw) = layers.profile.default_of(key.name).or(key.default) {
        synonyms.push(synonym(key.name, raw, SettingSource::Default));
    }
    synonyms
}
