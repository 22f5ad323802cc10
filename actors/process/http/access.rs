//! Access control for the HTTP API. Without a token the port is on loopback, where the danger is a
//! web page in the user's browser: it can send requests there, or point its own name at that
//! address.

use std::net::IpAddr;

use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, header};
use chaos_api::{Error, ErrorKind};
use config::{BrokerConfig, Secret};
use subtle::ConstantTimeEq;
use tokio_util::sync::CancellationToken;

/// The response to a request for the console on a server without its token.
pub(super) const CONSOLE_IS_OFF: &str =
    "the console is off: start the process with 'console.token'";

const READ_ONLY: &str = "this token is read-only: it shows no records, and allows no changes";

/// The connection of a request.
#[derive(Debug, Clone)]
pub(super) struct HttpCaller {
    pub address: IpAddr,
    /// Cancelled once the request has passed an access check.
    pub admitted: CancellationToken,
}

/// Whether a request bears `console.readonly.token`.
pub fn is_read_only(config: &BrokerConfig, headers: &HeaderMap) -> bool {
    config.console.readonly_token.as_ref().is_some_and(|token| bears(headers, token))
}

/// The sender of a request, as far as its token shows.
pub(super) fn principal(config: &BrokerConfig, headers: &HeaderMap) -> &'static str {
    if config.chaos.token.iter().any(|token| bears(headers, token)) {
        "chaos.token"
    } else if config.console.tokens.iter().any(|token| bears(headers, token)) {
        "console.token"
    } else if is_read_only(config, headers) {
        "console.readonly.token"
    } else if headers.contains_key(header::AUTHORIZATION) {
        "wrong token"
    } else {
        "no token"
    }
}

/// Checks the headers of a request to a route of chaos.
///
/// # Errors
/// Why the request is refused.
pub fn check_chaos(config: &BrokerConfig, headers: &HeaderMap) -> Result<(), Error> {
    check_origin(headers)?;
    match &config.chaos.token {
        _ if is_read_only(config, headers) => forbidden(READ_ONLY),
        Some(token) if !bears(headers, token) => Err(ErrorKind::Unauthorized.because(
            "the token is missing or wrong: send 'chaos.token' as 'Authorization: Bearer TOKEN', \
             or set HELIOGRAPH_TOKEN for heliograph chaos",
        )),
        _ if !config.chaos.enable => {
            forbidden("chaos is off: start the process with 'chaos.enable=true' and 'chaos.token'")
        }
        None => check_loopback(headers),
        Some(_) => Ok(()),
    }
}

/// Checks the headers of a request to a route of the console.
pub(super) fn check_console(config: &BrokerConfig, headers: &HeaderMap) -> Result<(), Error> {
    check_origin(headers)?;
    match &config.console.tokens[..] {
        _ if !config.console.enable => forbidden(CONSOLE_IS_OFF),
        _ if is_read_only(config, headers) => forbidden(READ_ONLY),
        [] if config.console.readonly_token.is_none() => check_loopback(headers),
        tokens if tokens.iter().any(|token| bears(headers, token)) => Ok(()),
        _ => Err(ErrorKind::Unauthorized.because(
            "the token is missing or wrong: send 'console.token', or the token in the address \
             that dev prints, as 'Authorization: Bearer TOKEN'",
        )),
    }
}

/// Like [`check_console`], but also admits the read-only token.
pub(super) fn check_viewer(config: &BrokerConfig, headers: &HeaderMap) -> Result<(), Error> {
    if is_read_only(config, headers) {
        check_origin(headers)
    } else {
        check_console(config, headers)
    }
}

/// Admits the users of chaos and those of the console.
pub(super) fn check_either(config: &BrokerConfig, headers: &HeaderMap) -> Result<(), Error> {
    match check_chaos(config, headers) {
        Err(_) if config.console.enable => check_viewer(config, headers),
        checked => checked,
    }
}

/// Checks the headers of a scrape. It needs no token, but a port on loopback is not for web pages.
/// Nobody can register a name below `.internal`, where containers find their host.
pub(super) fn check_metrics(config: &BrokerConfig, headers: &HeaderMap) -> Result<(), Error> {
    let is_private =
        config.http_listener.as_ref().is_some_and(|address| is_loopback(&address.to_string()));
    let host = text(headers, header::HOST);
    let is_internal =
        host.parse().is_ok_and(|authority: Authority| authority.host().ends_with(".internal"));
    if is_private && !(host.is_empty() || is_internal || is_loopback(host)) {
        return forbidden("a port on loopback serves metrics only to localhost and 127.0.0.1");
    }
    Ok(())
}

fn check_origin(headers: &HeaderMap) -> Result<(), Error> {
    let own =
        ["http", "https"].map(|scheme| format!("{scheme}://{}", text(headers, header::HOST)));
    if headers.get_all(header::ORIGIN).iter().any(|origin| own.iter().all(|own| *origin != *own)) {
        return forbidden("requests from other web pages are refused");
    }
    Ok(())
}

fn check_loopback(headers: &HeaderMap) -> Result<(), Error> {
    if !is_loopback(text(headers, header::HOST)) {
        return forbidden(
            "without 'chaos.token', the API answers only to localhost and 127.0.0.1",
        );
    }
    Ok(())
}

fn forbidden(why: &str) -> Result<(), Error> {
    Err(ErrorKind::Forbidden.because(why))
}

fn text(headers: &HeaderMap, name: HeaderName) -> &str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn bears(headers: &HeaderMap, token: &Secret) -> bool {
    text(headers, header::AUTHORIZATION).split_once(' ').is_some_and(|(scheme, given)| {
        let is_equal = given.trim().as_bytes().ct_eq(token.reveal().as_bytes());
        scheme.eq_ignore_ascii_case("Bearer") && bool::from(is_equal)
    })
}

fn is_loopback(host: &str) -> bool {
    let Ok(authority) = host.parse::<Authority>() else { return false };
    let name = authority.host().trim_matches(['[', ']']);
    name.eq_ignore_ascii_case("localhost") || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}
