//! Access control for the registry. Without users, the danger is a web page in the developer's
//! browser: it can send requests to the port, or point its own name at this machine.

use std::net::IpAddr;

use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, header};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use config::Credentials;
use subtle::ConstantTimeEq;

use crate::error::{Error, FORBIDDEN, UNAUTHORIZED};

/// Nobody can register a name below these. Containers and Kubernetes use them.
const PRIVATE_SUFFIXES: [&str; 4] = [".localhost", ".internal", ".svc", ".cluster.local"];

/// The users, and the public names of this machine.
#[derive(Debug)]
pub struct RegistryAccess {
    pub users: Vec<Credentials>,
    pub hosts: Vec<String>,
}

impl RegistryAccess {
    /// Checks the headers of a request.
    pub fn check(&self, headers: &HeaderMap) -> Result<(), Error> {
        // The port serves no page, so every origin is a foreign one.
        if headers.contains_key(header::ORIGIN) {
            return Err(Error::new(
                FORBIDDEN,
                "The schema registry refuses requests from web pages.",
            ));
        }
        if !self.users.is_empty() {
            let why = "The user or the password is missing or wrong. Send those of one of the \
                       cluster's users with HTTP Basic authentication.";
            return if self.has_login(headers) {
                Ok(())
            } else {
                Err(Error::new(UNAUTHORIZED, why))
            };
        }
        let host = text(headers, header::HOST);
        if !host.parse().is_ok_and(|authority: Authority| self.is_own(authority.host())) {
            let why = format!(
                "The schema registry does not answer to the name '{host}', which a web page \
                 could own. Use localhost or an IP address, or start the cluster with \
                 --advertise NAME or with --user."
            );
            return Err(Error::new(FORBIDDEN, why));
        }
        Ok(())
    }

    fn has_login(&self, headers: &HeaderMap) -> bool {
        let (scheme, encoded) =
            text(headers, header::AUTHORIZATION).split_once(' ').unwrap_or_default();
        let given = BASE64_STANDARD.decode(encoded.trim()).unwrap_or_default();
        let is_given = |user: &Credentials| {
            let login = format!("{}:{}", user.username, user.password.reveal());
            bool::from(login.as_bytes().ct_eq(&given))
        };
        scheme.eq_ignore_ascii_case("Basic") && self.users.iter().any(is_given)
    }

    /// A name without a dot, such as that of a Compose service, is not in the public DNS.
    fn is_own(&self, host: &str) -> bool {
        let name = host.trim_matches(['[', ']']).to_ascii_lowercase();
        !name.contains('.')
            || name.parse::<IpAddr>().is_ok()
            || PRIVATE_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
            || self.hosts.iter().any(|own| own.eq_ignore_ascii_case(&name))
    }
}

/// The value of a header; empty if it is missing or is not text.
pub fn text(headers: &HeaderMap, name: HeaderName) -> &str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}
