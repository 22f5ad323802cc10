//! Whether ACLs are enforced, and who is exempt from them.

use std::collections::BTreeSet;

use crate::error::ConfigFault;
use crate::resolved::Resolved;
use crate::schema::{SettingKey, SettingKind};

/// The value of `authorizer.class.name` that turns ACLs on.
pub const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// The user of the ACL with which a mirror keeps a copy closed that has no other ACL left.
pub const PLACEHOLDER_PRINCIPAL: &str = "User:heliograph-nobody";

pub(super) const KEYS: &[SettingKey] = &[
    SettingKey::new(
        "allow.everyone.if.no.acl.found",
        SettingKind::Boolean,
        Some("false"),
        "With an authorizer, whether a resource without any ACL is open to everyone.",
    ),
    SettingKey::new(
        "authorizer.class.name",
        SettingKind::String,
        Some(""),
        "The class name of Kafka's StandardAuthorizer turns ACLs on. Set it on every node.",
    ),
    SettingKey::new(
        "super.users",
        SettingKind::String,
        None,
        "Principals that ACLs do not restrict, separated by semicolons: User:admin;User:node.",
    ),
];

/// The settings of a node that enforces ACLs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuthorizerConfig {
    /// `super.users`, each with its type: `User:admin`.
    pub super_users: BTreeSet<String>,
    /// `allow.everyone.if.no.acl.found`.
    pub allow_everyone_if_no_acl_found: bool,
}

pub(super) fn read(values: &Resolved, faults: &mut Vec<ConfigFault>) -> Option<AuthorizerConfig> {
    let class = values.text("authorizer.class.name").filter(|class| !class.is_empty())?;
    if class != STANDARD_AUTHORIZER {
        let reason = format!("the only authorizer is {STANDARD_AUTHORIZER}");
        faults.push(ConfigFault::invalid("authorizer.class.name", &class, reason));
    }
    let listed = values.text("super.users").unwrap_or_default();
    let super_users = listed.split(';').map(str::trim).filter(|user| !user.is_empty());
    let super_users: BTreeSet<String> = super_users.map(str::to_owned).collect();
    if let Some(user) = super_users.iter().find(|user| !user.contains(':')) {
        let reason = format!("a principal needs a type, so write User:{user}");
        faults.push(ConfigFault::invalid("super.users", &listed, reason));
    }
    let allow_everyone_if_no_acl_found = values.boolean("allow.everyone.if.no.acl.found");
    Some(AuthorizerConfig { super_users, allow_everyone_if_no_acl_found })
}
