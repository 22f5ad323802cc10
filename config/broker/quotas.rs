//! The settings for quotas and for connection limits per address. The quotas themselves are in
//! the cluster's metadata.

use std::time::Duration;

use crate::error::ConfigFault;
use crate::resolved::Resolved;
use crate::schema::{SettingKey, SettingKind, Valid, host_counts};

pub(super) const KEYS: &[SettingKey] = &[
    SettingKey::new(
        "controller.quota.window.num",
        SettingKind::Int,
        Some("11"),
        "For how many windows a client can save up its controller_mutation_rate.",
    )
    .at_least(1),
    SettingKey::new(
        "controller.quota.window.size.seconds",
        SettingKind::Int,
        Some("1"),
        "The length of a window for controller_mutation_rate.",
    )
    .at_least(1),
    SettingKey::new(
        "max.connections.per.ip",
        SettingKind::Int,
        Some("2147483647"),
        "Maximum number of connections from one address. 0 admits only those with an override.",
    )
    .at_least(0)
    .cluster_wide(),
    SettingKey::new(
        "max.connections.per.ip.overrides",
        SettingKind::String,
        Some(""),
        "Other limits for some hosts or addresses, such as app-1:100,127.0.0.1:200.",
    )
    .valid(Valid::HostCounts)
    .cluster_wide(),
    SettingKey::new(
        "quota.window.num",
        SettingKind::Int,
        Some("11"),
        "For how many windows a client can save up a quota that it does not use.",
    )
    .at_least(1),
    SettingKey::new(
        "quota.window.size.seconds",
        SettingKind::Int,
        Some("1"),
        "The length of a quota window. A new client may use one window's quota at once.",
    )
    .at_least(1),
];

/// The time over which the use of a quota is averaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuotaWindows {
    /// `quota.window.size.seconds`.
    pub single: Duration,
    /// That times `quota.window.num`.
    pub total: Duration,
}

pub(super) fn windows(prefix: &str, values: &Resolved) -> QuotaWindows {
    let single = Duration::from_secs(values.size32(&format!("{prefix}.size.seconds")).into());
    QuotaWindows { single, total: single * values.size32(&format!("{prefix}.num")) }
}

/// How many connections an address may have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddressLimits {
    /// `max.connections.per.ip`.
    pub connections_max: usize,
    /// `max.connections.per.ip.overrides`: host names or addresses, each with its limit.
    pub overrides: Vec<(String, usize)>,
}

impl AddressLimits {
    pub(crate) fn read(values: &Resolved) -> AddressLimits {
        let overrides = values.text("max.connections.per.ip.overrides");
        AddressLimits {
            connections_max: values.size("max.connections.per.ip"),
            overrides: overrides.and_then(|text| host_counts(&text).ok()).unwrap_or_default(),
        }
    }

    /// Refuses limits under which nobody could connect, not even to change them.
    pub(crate) fn check(&self) -> Result<(), ConfigFault> {
        if self.connections_max > 0 || self.overrides.iter().any(|(_, count)| *count > 0) {
            return Ok(());
        }
        Err(ConfigFault::conflict(
            "'max.connections.per.ip' can be 0 only if 'max.connections.per.ip.overrides' admits \
             an address",
        ))
    }
}
