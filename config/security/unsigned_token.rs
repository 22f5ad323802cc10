//! The options with which Kafka's login module for OAUTHBEARER makes unsigned tokens (KIP-255).

use std::collections::BTreeMap;

use crate::security::jaas::LoginModule;

/// What a client claims about itself. Only clusters for development believe it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnsignedToken {
    /// The value of the claim that names the user.
    pub user: String,
    /// All claims besides the times.
    pub claims: BTreeMap<String, String>,
    /// How long each token is valid.
    pub lifetime_seconds: u32,
}

impl UnsignedToken {
    pub(crate) fn read(module: &LoginModule) -> Result<UnsignedToken, String> {
        let (mut claims, mut user_claim, mut lifetime_seconds) = (BTreeMap::new(), "sub", 3600);
        for (name, value) in &module.options {
            let value = value.reveal();
            if let Some(claim) = name.strip_prefix("unsecuredLoginStringClaim_") {
                claims.insert(claim.to_owned(), value.to_owned());
            } else if name == "unsecuredLoginPrincipalClaimName" {
                user_claim = value;
            } else if name == "unsecuredLoginLifetimeSeconds" {
                lifetime_seconds =
                    value.parse().map_err(|_| format!("{name} must be a number"))?;
            } else if name.starts_with("unsecuredLogin") {
                return Err(format!(
                    "{name} is not supported: use unsecuredLoginStringClaim_NAME"
                ));
            }
        }
        let missing = || format!("name the user in unsecuredLoginStringClaim_{user_claim}");
        let user = claims.get(user_claim).cloned().ok_or_else(missing)?;
        Ok(UnsignedToken { user, claims, lifetime_seconds })
    }
}
