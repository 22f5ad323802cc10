//! Who may use the HTTP API. Without a token the port is on loopback, where the danger is a web
//! page in the user's browser: it can send requests there, or point its own name at that address.

use std::net::IpAddr;

use axum::http::uri::Authority;
use axum::http::{HeaderMap, header};
use config::{ChaosConfig, Secret};
use control::{Error, ErrorKind};
use subtle::ConstantTimeEq;

/// Checks the headers of a request to any API route.
///
/// # Errors
/// Why the request is refused.
pub fn check(config: &ChaosConfig, headers: &HeaderMap) -> Result<(), Error> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let (host, forbidden) = (text(header::HOST), |why| Err(ErrorKind::Forbidden.because(why)));
    let own = ["http", "https"].map(|scheme| format!("{scheme}://{host}"));
    if headers.get_all(header::ORIGIN).iter().any(|origin| own.iter().all(|own| *origin != *own)) {
        return forbidden("requests from other web pages are refused");
    }
    match &config.token {
        Some(token) if !bears(text(header::AUTHORIZATION), token) => Err(ErrorKind::Unauthorized
            .because(
                "the token is missing or wrong: send 'chaos.token' as 'Authorization: Bearer \
                 TOKEN', or set HELIOGRAPH_TOKEN for heliograph chaos",
            )),
        _ if !config.enable => {
            forbidden("chaos is off: start the process with 'chaos.enable=true' and 'chaos.token'")
        }
        None if !is_loopback(host) => {
            forbidden("without 'chaos.token', the API answers only to localhost and 127.0.0.1")
        }
        Some(_) | None => Ok(()),
    }
}

fn bears(authorization: &str, token: &Secret) -> bool {
    authorization.split_once(' ').is_some_and(|(scheme, given)| {
        let is_equal = given.trim().as_bytes().ct_eq(token.reveal().as_bytes());
        scheme.eq_ignore_ascii_case("Bearer") && bool::from(is_equal)
    })
}

fn is_loopback(host: &str) -> bool {
    let Ok(authority) = host.parse::<Authority>() else { return false };
    let name = authority.host().trim_matches(['[', ']']);
    name.eq_ignore_ascii_case("localhost") || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}
