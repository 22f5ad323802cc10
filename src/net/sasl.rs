//! SASL authentication to other clusters and nodes, repeated before the peer ends the session
//! (KIP-368); `server` is the other side. Secrets never appear in errors or logs.

mod endpoint;
mod oauth;
pub(crate) mod scram;
pub(crate) mod server;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use config::{Credentials, SaslConfig, ScramMechanism, UnsignedToken};
use protocol::error_code::ErrorCode;
use protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};

use crate::connection::{Connection, ConnectionOptions, WeakConnection};
use crate::error::Error;
use crate::stream::Connector;
use oauth::TokenSource;
use scram::Scram;

/// How much of a session's lifetime passes before the next login. A cached token is renewed
/// earlier, so that the next login has a newer one.
const SESSION_SHARE: f64 = 0.85;

/// How much passes before the next attempt if there was no token.
const RETRY_SHARE: f64 = 0.04;

/// Maximum length of a peer's message in an error.
const MESSAGE_CHARS_MAX: usize = 200;

/// A user to log in with.
pub struct Sasl {
    mechanism: &'static str,
    user: String,
    login: Login,
}

enum Login {
    Plain(Credentials),
    Scram(ScramMechanism, Credentials),
    OAuthBearer(Box<TokenSource>),
    UnsignedToken(UnsignedToken),
}

impl Sasl {
    /// `connector` opens connections to a token endpoint, without TLS.
    pub fn new(config: SaslConfig, connector: Arc<dyn Connector>) -> Sasl {
        let (mechanism, user) = match &config {
            SaslConfig::Plain(user) => ("PLAIN", &user.username),
            SaslConfig::ScramSha256(user) => ("SCRAM-SHA-256", &user.username),
            SaslConfig::ScramSha512(user) => ("SCRAM-SHA-512", &user.username),
            SaslConfig::OAuthBearer(client) => ("OAUTHBEARER", &client.client_id),
            SaslConfig::UnsignedToken(token) => ("OAUTHBEARER", &token.user),
        };
        let user = user.clone();
        let login = match config {
            SaslConfig::Plain(credentials) => Login::Plain(credentials),
            SaslConfig::ScramSha256(credentials) => {
                Login::Scram(ScramMechanism::Sha256, credentials)
            }
            SaslConfig::ScramSha512(credentials) => {
                Login::Scram(ScramMechanism::Sha512, credentials)
            }
            SaslConfig::OAuthBearer(client) => {
                Login::OAuthBearer(Box::new(TokenSource::new(client, connector)))
            }
            SaslConfig::UnsignedToken(token) => Login::UnsignedToken(token),
        };
        Sasl { mechanism, user, login }
    }
}

impl fmt::Debug for Sasl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sasl")
            .field("mechanism", &self.mechanism)
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}

/// Logs in on a new connection, and again before each session ends. A link is replaced instead: a
/// second login would hold back all calls until the slowest has ended.
pub(crate) async fn log_in(
    connection: &Connection,
    sasl: &Arc<Sasl>,
    options: &ConnectionOptions,
) -> Result<(), Error> {
    let timeout = options.connect_timeout;
    let exchange = Exchange { connection, sasl, timeout };
    let ready = exchange.prepare().await?;
    let Some(lifetime) = exchange.run(ready).await? else { return Ok(()) };
    if options.link_to.is_some() {
        connection.expire_after(lifetime.mul_f64(SESSION_SHARE));
    } else {
        tokio::spawn(log_in_again(connection.downgrade(), sasl.clone(), timeout, lifetime));
    }
    Ok(())
}

async fn log_in_again(
    connection: WeakConnection,
    sasl: Arc<Sasl>,
    timeout: Duration,
    mut lifetime: Duration,
) {
    let mut pause = lifetime.mul_f64(SESSION_SHARE);
    while let Some(connection) = connection.after(pause).await {
        let exchange = Exchange { connection: &connection, sasl: &sasl, timeout };
        // Requests need not wait for a token, and the session still lasts for another attempt.
        let ready = match exchange.prepare().await {
            Ok(ready) => ready,
            Err(error) => {
                tracing::warn!(%error, "a login will be tried again");
                pause = lifetime.mul_f64(RETRY_SHARE);
                continue;
            }
        };
        // The peer accepts no other request during the exchange.
        let _all_others_wait = connection.pause().await;
        match exchange.run(ready).await {
            Ok(Some(next)) => lifetime = next,
            Ok(None) => return,
            Err(error) => return connection.close_because(error.clause()),
        }
        pause = lifetime.mul_f64(SESSION_SHARE);
    }
}

/// One login.
struct Exchange<'a> {
    connection: &'a Connection,
    sasl: &'a Sasl,
    timeout: Duration,
}

/// Everything that a login needs.
enum Ready<'a> {
    Plain(&'a Credentials),
    Scram(ScramMechanism, &'a Credentials),
    Token(String),
}

impl<'a> Exchange<'a> {
    /// Gets a token, if the mechanism needs one.
    async fn prepare(&self) -> Result<Ready<'a>, Error> {
        let tokens = match &self.sasl.login {
            Login::Plain(credentials) => return Ok(Ready::Plain(credentials)),
            Login::Scram(mechanism, credentials) => {
                return Ok(Ready::Scram(*mechanism, credentials));
            }
            Login::OAuthBearer(tokens) => tokens,
            Login::UnsignedToken(token) => {
                return Ok(Ready::Token(oauth::unsigned_message(token)));
            }
        };
        match self.in_time(tokens.first_message()).await? {
            Ok(message) => Ok(Ready::Token(message)),
            Err(fault @ oauth::Fault::Refused { .. }) => Err(self.fault(fault)),
            Err(fault @ oauth::Fault::Unavailable { .. }) => {
                let peer = self.connection.peer().to_owned();
                Err(Error::Unreachable { peer, reason: fault.to_string() })
            }
        }
    }

    /// Logs in. Returns how long the session lasts, if it ends.
    async fn run(&self, ready: Ready<'_>) -> Result<Option<Duration>, Error> {
        let last = self.in_time(self.log_in(ready)).await??;
        let lifetime = u64::try_from(last.session_lifetime_ms).ok().filter(|ms| *ms > 0);
        Ok(lifetime.map(Duration::from_millis))
    }

    async fn in_time<T>(&self, step: impl Future<Output = T>) -> Result<T, Error> {
        let late =
            || Error::TimedOut { peer: self.connection.peer().to_owned(), after: self.timeout };
        tokio::time::timeout(self.timeout, step).await.map_err(|_| late())
    }

    async fn log_in(&self, ready: Ready<'_>) -> Result<SaslAuthenticateResponse, Error> {
        self.choose_mechanism().await?;
        match ready {
            Ready::Plain(Credentials { username, password }) => {
                self.step(format!("\0{username}\0{}", password.reveal())).await
            }
            Ready::Scram(mechanism, credentials) => {
                let scram = Scram::new(mechanism, credentials);
                let challenge = self.step(scram.first_message()).await?.auth_bytes;
                let proof = scram.prove(challenge).await.map_err(|e| self.fault(e))?;
                let last = self.step(proof.message).await?;
                proof.signature.verify(&last.auth_bytes).map_err(|e| self.fault(e))?;
                Ok(last)
            }
            Ready::Token(message) => self.present_token(message).await,
        }
    }

    async fn choose_mechanism(&self) -> Result<(), Error> {
        let mechanism = self.sasl.mechanism;
        let request = SaslHandshakeRequest { mechanism: mechanism.to_owned() };
        let response = self.connection.call_in_login(request, self.timeout).await?;
        let response = SaslHandshakeResponse::try_from(response).map_err(|e| self.invalid(e))?;
        let code = ErrorCode::from_code(response.error_code);
        if code == ErrorCode::None {
            return Ok(());
        }
        Err(self.fault(if code == ErrorCode::UnsupportedSaslMechanism {
            let accepted = response.mechanisms.join(", ");
            format!("the listener does not accept {mechanism}, only {accepted}")
        } else if code == ErrorCode::IllegalSaslState {
            "the listener does not use SASL: check security.protocol".to_owned()
        } else {
            code.message().to_owned()
        }))
    }

    async fn present_token(&self, message: String) -> Result<SaslAuthenticateResponse, Error> {
        let refused = match self.step(message).await {
            // The peer says first what is wrong, and refuses the token after the next message.
            Ok(response) if !response.auth_bytes.is_empty() => {
                let reason = String::from_utf8_lossy(&response.auth_bytes).into_owned();
                self.step("\u{1}").await.err().unwrap_or_else(|| self.refusal(&reason))
            }
            Ok(response) => return Ok(response),
            Err(error) => error,
        };
        // It may have been revoked.
        if let Login::OAuthBearer(tokens) = &self.sasl.login {
            tokens.forget().await;
        }
        Err(refused)
    }

    /// Sends one message of the exchange.
    async fn step(&self, message: impl Into<Bytes>) -> Result<SaslAuthenticateResponse, Error> {
        let request = SaslAuthenticateRequest { auth_bytes: message.into() };
        let response = self.connection.call_in_login(request, self.timeout).await?;
        let response =
            SaslAuthenticateResponse::try_from(response).map_err(|e| self.invalid(e))?;
        let code = ErrorCode::from_code(response.error_code);
        if code == ErrorCode::None {
            return Ok(response);
        }
        let message = response.error_message.unwrap_or_else(|| code.message().to_owned());
        Err(self.refusal(&message))
    }

    /// The peer refused the user.
    fn refusal(&self, message: &str) -> Error {
        let message: String = message.chars().take(MESSAGE_CHARS_MAX).collect();
        self.fault(format!("it refused the user ({})", message.trim_end_matches('.')))
    }

    fn fault(&self, reason: impl fmt::Display) -> Error {
        let Sasl { mechanism, user, .. } = self.sasl;
        let reason = format!("{mechanism} as user {user}: {reason}");
        Error::NotAuthenticated { peer: self.connection.peer().to_owned(), reason }
    }

    fn invalid(&self, source: protocol::Error) -> Error {
        Error::Protocol { peer: self.connection.peer().to_owned(), source }
    }
}

#[cfg(test)]
mod tests;
