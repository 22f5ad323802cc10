//! Gets tokens for OAUTHBEARER with client credentials (RFC 6749, section 4.4), caches them and
//! renews them before they expire. Only the peer validates a token.

use std::io;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use bytes::Bytes;
use config::{OAuthConfig, UnsignedToken};
use http_body_util::Full;
use hyper::{Method, StatusCode, header};
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::endpoint::HttpEndpoint;
use crate::stream::Connector;
use crate::tls;

/// How much of a token's lifetime passes before another is requested.
const TOKEN_SHARE: f64 = 0.8;

/// Why there is no token.
#[derive(Debug, thiserror::Error)]
pub(super) enum TokenFault {
    /// Another attempt fails too.
    #[error("no token from {endpoint}: {reason}")]
    Refused { endpoint: String, reason: String },
    #[error("no token from {endpoint}: {reason}")]
    Unavailable { endpoint: String, reason: String },
}

/// Gets tokens from an endpoint.
pub(super) struct TokenSource {
    client: OAuthConfig,
    server: HttpEndpoint,
    cached: Mutex<Option<Token>>,
}

struct Token {
    text: String,
    renew_at: Instant,
}

impl TokenSource {
    pub(super) fn new(client: OAuthConfig, connector: Arc<dyn Connector>) -> TokenSource {
        let server =
            HttpEndpoint::new(client.endpoint.clone(), client.truststore.clone(), connector);
        TokenSource { client, server, cached: Mutex::new(None) }
    }

    /// The message that presents a valid token.
    pub(super) async fn first_message(&self) -> Result<String, TokenFault> {
        let mut cached = self.cached.lock().await;
        if let Some(token) = cached.as_ref().filter(|token| token.renew_at > Instant::now()) {
            return Ok(self.message(&token.text));
        }
        let response = self.request().await?;
        let text = response["access_token"].as_str().unwrap_or_default();
        if !is_token(text) {
            return Err(self.refused("the response has no access_token"));
        }
        *cached = lifetime(&response, text).map(|lifetime| Token {
            text: text.to_owned(),
            renew_at: Instant::now() + lifetime.mul_f64(TOKEN_SHARE),
        });
        Ok(self.message(text))
    }

    /// Requests another token for the next login.
    pub(super) async fn forget(&self) {
        *self.cached.lock().await = None;
    }

    fn message(&self, token: &str) -> String {
        bearer_message(token, &self.client.extensions)
    }

    async fn request(&self) -> Result<Value, TokenFault> {
        let (status, body) =
            self.exchange().await.map_err(|error| match tls::authentication_fault(&error) {
                Some(reason) => self.refused(reason),
                None => self.unavailable(error.to_string()),
            })?;
        let response = serde_json::from_slice::<Value>(&body).unwrap_or_default();
        if status.is_success() {
            return Ok(response);
        }
        let reason = response["error"].as_str().unwrap_or("no reason given");
        let reason: String = reason.chars().take(super::MESSAGE_CHARS_MAX).collect();
        if status.is_client_error() && status != StatusCode::TOO_MANY_REQUESTS {
            return Err(self.refused(format!("it answered {status} ({reason})")));
        }
        Err(self.unavailable(format!("it answered {status} ({reason})")))
    }

    async fn exchange(&self) -> io::Result<(StatusCode, Bytes)> {
        let OAuthConfig { client_id, client_secret, scope, .. } = &self.client;
        let form = form_urlencoded::Serializer::new(String::new())
            .append_pair("grant_type", "client_credentials")
            .extend_pairs(scope.iter().map(|scope| ("scope", scope)))
            .finish();
        let credentials =
            BASE64_STANDARD.encode(format!("{client_id}:{}", client_secret.reveal()));
        let request = self
            .server
            .request(Method::POST)
            .header(header::AUTHORIZATION, format!("Basic {credentials}"))
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(Full::from(form));
        self.server.send(request.map_err(io::Error::other)?).await
    }

    /// The endpoint without its query, which may hold a secret.
    fn endpoint(&self) -> String {
        self.client.endpoint.to_string().split('?').next().unwrap_or_default().to_owned()
    }

    fn refused(&self, reason: impl Into<String>) -> TokenFault {
        TokenFault::Refused { endpoint: self.endpoint(), reason: reason.into() }
    }

    fn unavailable(&self, reason: String) -> TokenFault {
        TokenFault::Unavailable { endpoint: self.endpoint(), reason }
    }
}

/// Whether a text can go between the separators of a message.
pub(super) fn is_token(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic())
}

/// The message that presents a token (RFC 7628).
pub(super) fn bearer_message(token: &str, extensions: &[(String, String)]) -> String {
    let extensions: String =
        extensions.iter().map(|(name, value)| format!("{name}={value}\u{1}")).collect();
    format!("n,,\u{1}auth=Bearer {token}\u{1}{extensions}\u{1}")
}

/// The message that presents a new unsigned token.
pub(super) fn unsigned_message(token: &UnsignedToken) -> String {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let mut claims: Value = token.claims.clone().into_iter().collect();
    claims["iat"] = now.into();
    claims["exp"] = (now + u64::from(token.lifetime_seconds)).into();
    let [header, claims] =
        [r#"{"alg":"none"}"#, &claims.to_string()].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part));
    bearer_message(&format!("{header}.{claims}."), &[])
}

/// How long a new token is valid: as the response says, or the token itself if it is a JWT. A
/// token with an unknown lifetime is used once.
pub(super) fn lifetime(response: &Value, token: &str) -> Option<Duration> {
    let stated = response["expires_in"].as_u64();
    let seconds = stated.or_else(|| {
        let claims = BASE64_URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
        let claims: Value = serde_json::from_slice(&claims).ok()?;
        claims["exp"].as_u64()?.checked_sub(claims["iat"].as_u64()?)
    });
    // Longer than a day makes no difference, and cannot overflow.
    seconds.map(|seconds| Duration::from_secs(seconds.min(86_400)))
}
