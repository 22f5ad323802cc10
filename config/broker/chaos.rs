//! Access control for fault injection through the HTTP API.

use super::timing::Profile;
use crate::error::ConfigFault;
use crate::resolved::Resolved;
use crate::schema::SettingKey;
use crate::schema::SettingKind::{Boolean, Password};
use crate::security::secret::Secret;

pub(super) const KEYS: &[SettingKey] = &[
    SettingKey::new(
        "chaos.enable",
        Boolean,
        Some("false"),
        "Whether the HTTP API may inject faults.",
    ),
    SettingKey::new(
        "chaos.token",
        Password,
        None,
        "The bearer token that the chaos API requires.",
    ),
];

/// Attempts are not limited, so a token must be too long to guess.
const TOKEN_CHARS_MIN: usize = 16;

/// Access to the HTTP API of a whole process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChaosConfig {
    /// `chaos.enable`: on by default in a development cluster only.
    pub enable: bool,
    /// `chaos.token`. A server needs one to enable chaos.
    pub token: Option<Secret>,
}

pub(super) fn read(
    values: &Resolved,
    profile: Profile,
    faults: &mut Vec<ConfigFault>,
) -> ChaosConfig {
    let enable = values.boolean("chaos.enable");
    let token = read_token(values, "chaos.token", faults);
    if token.is_none() && enable && profile == Profile::Server {
        let why = "with 'chaos.enable' alone, anyone could crash this node";
        faults.push(ConfigFault::missing("chaos.token", why));
    }
    ChaosConfig { enable, token }
}

/// Reads a bearer token, which has to fit into an HTTP header.
pub(super) fn read_token(
    values: &Resolved,
    name: &str,
    faults: &mut Vec<ConfigFault>,
) -> Option<Secret> {
    let token = values.text(name)?;
    if token.len() < TOKEN_CHARS_MIN || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        let rule = format!(
            "'{name}' must be at least {TOKEN_CHARS_MIN} visible ASCII characters, without \
             spaces: generate it with 'openssl rand -hex 24'"
        );
        faults.push(ConfigFault::conflict(rule));
    }
    Some(Secret::new(token))
}
