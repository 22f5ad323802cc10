//! Decides what happens to the startup settings that this version does not act on.
//!
//! Files written for Apache Kafka should work as they are. So such a setting is ignored and named
//! in a warning, unless ignoring it could lose data or open access.

use crate::broker_keys;
use crate::error::{Fault, nearest};
use crate::listener::{ListenerConfig, ListenerKind};
use crate::properties::Properties;
use crate::schema::{Function, Key, Scope, split_list};

/// Kafka passes settings with these prefixes on to plugins.
const PLUGIN_PREFIXES: [&str; 4] =
    ["config.providers.", "remote.log.metadata.", "rlmm.config.", "rsm.config."];

/// A setting without effect. Its value is not kept: it may be a secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct IgnoredSetting {
    name: String,
    reason: Reason,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reason {
    /// It tunes Kafka's implementation, or belongs to a feature that is not built.
    NotBuilt,
    /// It takes effect only when set through the admin API.
    ClusterDefaultOnly,
    /// Kafka's controllers pass it on to the brokers; here only a broker's own value counts.
    BrokersOnly,
    /// Kafka does not know it either.
    Unknown,
}

impl IgnoredSetting {
    /// The refusal in strict mode.
    pub(super) fn fault(&self) -> Fault {
        let name = self.name.clone();
        match self.reason {
            Reason::NotBuilt => Fault::NotBuilt { name, default: None },
            Reason::ClusterDefaultOnly => Fault::ClusterDefaultOnly { name },
            Reason::BrokersOnly => Fault::conflict(format!(
                "'{name}' has no effect on a controller: set it on brokers"
            )),
            Reason::Unknown => Fault::unknown(&name, broker_keys::names()),
        }
    }

    fn label(&self) -> String {
        let name = &self.name;
        match self.reason {
            Reason::NotBuilt => name.clone(),
            Reason::ClusterDefaultOnly => {
                format!("{name} (set it with kafka-configs, for a topic or for all brokers)")
            }
            Reason::BrokersOnly => format!("{name} (it counts only in the files of brokers)"),
            Reason::Unknown => match nearest(name, broker_keys::names()) {
                Some(known) => format!("{name} (unknown; did you mean {known}?)"),
                None => format!("{name} (unknown)"),
            },
        }
    }
}

pub(super) fn warning(ignored: &[IgnoredSetting]) -> Option<String> {
    let labels: Vec<String> = ignored.iter().map(IgnoredSetting::label).collect();
    (!labels.is_empty())
        .then(|| format!("these settings have no effect and are ignored: {}", labels.join(", ")))
}

/// Removes the settings without effect. Returns those that are safe to ignore, and adds a fault
/// for each of the others.
pub(super) fn remove(
    settings: &mut Properties,
    listeners: &[ListenerConfig],
    faults: &mut Vec<Fault>,
) -> Vec<IgnoredSetting> {
    let mut ignored = Vec::new();
    let is_broker = listeners.iter().any(|listener| listener.kind == ListenerKind::Broker);
    if !is_broker && let Some((name, _)) = settings.get_key_value("min.insync.replicas") {
        ignored.push(IgnoredSetting { name: name.clone(), reason: Reason::BrokersOnly });
    }
    settings.retain(|name, raw| {
        let Some(reason) = reason_to_ignore(name, raw) else { return true };
        match key_in_use(name, listeners).and_then(|key| risk(key, raw)) {
            Some(risk) => faults.push(Fault::UnsafeToIgnore { name: name.clone(), risk }),
            None => ignored.push(IgnoredSetting { name: name.clone(), reason }),
        }
        false
    });
    ignored
}

/// `None` if the setting is acted on.
fn reason_to_ignore(name: &str, raw: &str) -> Option<Reason> {
    let is_for_plugin = PLUGIN_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
    match broker_keys::find(name) {
        Some(key) if key.function != Function::Built => Some(Reason::NotBuilt),
        Some(key) if key.scope == Scope::ClusterDefault && !key.is_default(raw) => {
            Some(Reason::ClusterDefaultOnly)
        }
        Some(_) => None,
        None if is_for_plugin || listener_key(name).is_some() => Some(Reason::NotBuilt),
        None => Some(Reason::Unknown),
    }
}

/// Splits `listener.name.LISTENER.KEY`. A SASL mechanism may come before the key.
fn listener_key(name: &str) -> Option<(&str, &'static Key)> {
    let (listener, rest) = name.strip_prefix("listener.name.")?.split_once('.')?;
    let key = broker_keys::find(rest).or_else(|| broker_keys::find(rest.split_once('.')?.1))?;
    Some((listener, key))
}

/// The key that `name` sets for the whole node or for one of its listeners.
fn key_in_use(name: &str, listeners: &[ListenerConfig]) -> Option<&'static Key> {
    let Some((listener, key)) = listener_key(name) else { return broker_keys::find(name) };
    listeners.iter().any(|bound| bound.name.eq_ignore_ascii_case(listener)).then_some(key)
}

/// What would go wrong if the setting were ignored. `ssl.*` and `sasl.*` are not listed: they
/// matter only on a secure listener, which is refused itself.
fn risk(key: &Key, raw: &str) -> Option<&'static str> {
    if raw.trim().is_empty() || key.is_default(raw) {
        return None;
    }
    // A limit of zero connections is how Kafka's users lock addresses out.
    let is_zero = |limit: &String| limit.rsplit(':').next().map(str::trim) == Some("0");
    match key.name {
        "authorizer.class.name" => Some("every client would be allowed everything"),
        "alter.config.policy.class.name" | "create.topic.policy.class.name" => {
            Some("requests that the policy forbids would succeed")
        }
        "principal.builder.class" => Some("clients would not be identified"),
        "config.providers" => Some("placeholders in other settings would be taken literally"),
        "remote.log.storage.system.enable" => Some("records would never reach tiered storage"),
        "max.connections.per.ip" | "max.connections.per.ip.overrides"
            if split_list(raw).iter().any(is_zero) =>
        {
            Some("addresses that are allowed no connection would get one")
        }
        _ => None,
    }
}
