//! Access control for the console.

use super::chaos::{ChaosConfig, read_token};
use super::timing::Profile;
use crate::error::ConfigFault;
use crate::resolved::Resolved;
use crate::schema::SettingKey;
use crate::schema::SettingKind::Password;
use crate::security::secret::Secret;

const READONLY_TOKEN: &str = "console.readonly.token";

/// The settings that only the console reads.
pub const KEYS: &[SettingKey] = &[
    SettingKey::new(
        "console.token",
        Password,
        None,
        "Turns a server's console on. With this token, one can read all topics and stop mirrors.",
    ),
    SettingKey::new(
        READONLY_TOKEN,
        Password,
        None,
        "Turns a server's console on. This token shows no records, and allows no changes.",
    ),
];

/// Access to the console of a whole process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsoleConfig {
    /// Always on in a development cluster; in a server, only with a token of its own.
    pub enable: bool,
    /// The tokens with every permission: `console.token`, and in a development cluster also
    /// `chaos.token`.
    pub tokens: Vec<Secret>,
    /// `console.readonly.token`. A request needs a token if there is one of either kind.
    pub readonly_token: Option<Secret>,
}

pub(super) fn read(
    values: &Resolved,
    profile: Profile,
    chaos: &ChaosConfig,
    faults: &mut Vec<ConfigFault>,
) -> ConsoleConfig {
    let own = read_token(values, "console.token", faults);
    let is_dev = profile != Profile::Server;
    let of_chaos = chaos.token.clone().filter(|_| is_dev);
    let readonly_token = read_token(values, READONLY_TOKEN, faults);
    if readonly_token.is_some() {
        if readonly_token == own || readonly_token == chaos.token {
            faults.push(ConfigFault::conflict(format!(
                "'{READONLY_TOKEN}' must differ from 'console.token' and 'chaos.token'"
            )));
        }
        if is_dev && chaos.enable && chaos.token.is_none() {
            let why = "without it, the users of 'console.readonly.token' could crash nodes";
            faults.push(ConfigFault::missing("chaos.token", why));
        }
    }
    ConsoleConfig {
        enable: is_dev || own.is_some() || readonly_token.is_some(),
        tokens: own.into_iter().chain(of_chaos).collect(),
        readonly_token,
    }
}
