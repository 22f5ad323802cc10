//! The settings of a subscription to client metrics (KIP-714). Like Kafka without a telemetry
//! plugin, the broker stores these settings but never requests metrics from a client.

use crate::describe::{SettingDescription, SettingSource, synonym};
use crate::error::ConfigFault;
use crate::schema::SettingKind::{Int, List};
use crate::schema::{SettingKey, Valid, split_list};
use crate::syntax::properties::Properties;

/// Every setting of a subscription, sorted by name.
pub const CLIENT_METRICS_KEYS: &[SettingKey] = &[
    SettingKey::new("interval.ms", Int, Some("300000"), "Time between two reports of a client.")
        .valid(Valid::Between(100, 3_600_000))
        .stored(),
    SettingKey::new("match", List, Some(""), "The clients that report, as selector=pattern.")
        .stored(),
    SettingKey::new("metrics", List, Some(""), "Prefixes of the metrics that clients report.")
        .stored(),
];

/// The properties of a client that the setting `match` can refer to.
const SELECTORS: [&str; 6] = [
    "client_id",
    "client_instance_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];

/// Checks the name and value of a subscription's setting.
pub fn check_client_metrics_setting(name: &str, raw: &str) -> Result<(), ConfigFault> {
    let Some(key) = CLIENT_METRICS_KEYS.iter().find(|key| key.name == name) else {
        return Err(ConfigFault::unknown(name, CLIENT_METRICS_KEYS.iter().map(|key| key.name)));
    };
    key.parse(raw)?;
    let has_known_selector = |entry: &String| {
        entry.split_once('=').is_some_and(|(selector, _)| SELECTORS.contains(&selector.trim()))
    };
    if name != "match" || split_list(raw).iter().all(has_known_selector) {
        return Ok(());
    }
    let selectors = SELECTORS.join(", ");
    Err(ConfigFault::conflict(format!(
        "Write 'match' as selector=pattern, with one of {selectors}"
    )))
}

/// Every setting of a subscription with its value and source.
pub fn describe_client_metrics(own: &Properties) -> Vec<SettingDescription> {
    CLIENT_METRICS_KEYS
        .iter()
        .map(|key| {
            let value = match own.get(key.name) {
                Some(raw) => synonym(key.name, raw, SettingSource::DynamicClientMetrics),
                None => synonym(key.name, key.default.unwrap_or_default(), SettingSource::Default),
            };
            SettingDescription::new(key, vec![value])
        })
        .collect()
}
