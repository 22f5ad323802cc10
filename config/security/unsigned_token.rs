//! The options with which Kafka's login module for OAUTHBEARER makes unsigned tokens (KIP-255).

use std::collections::BTreeMap;

use crate::security::jaas::LoginModule;

const DEFAULT_USER_CLAIM: &str = "sub";
const DEFAULT_LIFETIME_SECONDS: u32 = 3_600;

/// The claims of a token without a signature. Only development clusters accept such a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnsignedToken {
    /// The value of the claim that names the user.
    pub user: String,
    /// All claims except the times of issue and expiry.
    pub claims: BTreeMap<String, String>,
    /// How long each token is valid.
    pub lifetime_seconds: u32,
}

/// An error in the options of the login module.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("unsecuredLoginLifetimeSeconds must be a number")]
    InvalidLifetime,
    #[error("{name} is not supported: use unsecuredLoginStringClaim_NAME")]
    UnsupportedOption { name: String },
    #[error("name the user in unsecuredLoginStringClaim_{claim}")]
    MissingUser { claim: String },
}

impl UnsignedToken {
    pub(crate) fn read(module: &LoginModule) -> Result<UnsignedToken, Error> {
        let mut claims = BTreeMap::new();
        let mut user_claim = DEFAULT_USER_CLAIM;
        let mut lifetime_seconds = DEFAULT_LIFETIME_SECONDS;
        for (name, value) in &module.options {
            let value = value.reveal();
            if let Some(claim) = name.strip_prefix("unsecuredLoginStringClaim_") {
                claims.insert(claim.to_owned(), value.to_owned());
            } else if name == "unsecuredLoginPrincipalClaimName" {
                user_claim = value;
            } else if name == "unsecuredLoginLifetimeSeconds" {
                lifetime_seconds = value.parse().map_err(|_| Error::InvalidLifetime)?;
            } else if name.starts_with("unsecuredLogin") {
                return Err(Error::UnsupportedOption { name: name.clone() });
            }
        }
        let Some(user) = claims.get(user_claim).cloned() else {
            return Err(Error::MissingUser { claim: user_claim.to_owned() });
        };
        Ok(UnsignedToken { user, claims, lifetime_seconds })
    }
}
