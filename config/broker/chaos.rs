//! Who may inject faults through the HTTP API.

use crate::error::Fault;
use crate::layers::Resolved;
use crate::secret::Secret;
use crate::timing::Profile;

/// Access to the HTTP API of a whole process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChaosConfig {
    /// `chaos.enable`: on by default in a development cluster only.
    pub enable: bool,
    /// `chaos.token`. A server needs one to enable chaos.
    pub token: Option<Secret>,
}

pub(super) fn read(values: &Resolved, profile: Profile, faults: &mut Vec<Fault>) -> ChaosConfig {
    let (enable, token) = (values.boolean("chaos.enable"), values.text("chaos.token"));
    match &token {
        Some(token) if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) => {
            let rule =
                "'chaos.token' must be one or more visible ASCII characters, without spaces";
            faults.push(Fault::conflict(rule.to_owned()));
        }
        None if enable && profile == Profile::Server => {
            let why = "with 'chaos.enable' alone, anyone could crash this node";
            faults.push(Fault::missing("chaos.token", why));
        }
        Some(_) | None => {}
    }
    ChaosConfig { enable, token: token.map(Secret::new) }
}
