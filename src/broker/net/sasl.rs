//! SASL authentication to other clusters and nodes, repeated before the peer ends the session
//! (KIP-368); `server` is the other side. Secrets never appear in errors or logs.

mod aws;
mod endpoint;
mod oauth;
pub(crate) mod pace;
pub(crate) mod scram;
pub(crate) mod server;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use config::{AwsMechanism, Credentials, IssuedToken, SaslConfig, ScramMechanism, UnsignedToken};
use parking_lot::Mutex;
use protocol::error_code::ErrorCode;
use protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};

use crate::connection::{Connection, ConnectionOptions, WeakConnection};
use crate::error::Error;
use crate::peer_link::BoxFuture;
use crate::running_time;
use crate::secrets::SecretAccess;
use crate::stream::Connector;
use crate::task;
use aws::AwsSigner;
use oauth::TokenSource;
use pace::LoginPace;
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
    /// The settings with their placeholders.
    config: SaslConfig,
    access: SecretAccess,
    connector: Arc<dyn Connector>,
    /// Kept with its cached token until a file that the settings name changes.
    latest: Mutex<Option<Arc<Identity>>>,
    /// Slows down after a refusal, and at first with IAM, whose brokers all have a limit.
    pace: LoginPace,
}

/// The login state that is reused while the secrets stay the same.
struct Identity {
    /// The settings with the secrets in place of their placeholders.
    config: SaslConfig,
    login: Login,
}

enum Login {
    Plain(Credentials),
    Scram(ScramMechanism, Credentials),
    OAuthBearer(Box<TokenSource>),
    UnsignedToken(UnsignedToken),
    IssuedToken(IssuedToken),
    Aws(Box<AwsSigner>),
}

impl Sasl {
    /// `connector` opens connections to a token endpoint, without TLS.
    pub fn new(config: SaslConfig, connector: Arc<dyn Connector>) -> Sasl {
        Sasl::with_access(config, connector, SecretAccess::Unrestricted)
    }

    pub(crate) fn with_access(
        config: SaslConfig,
        connector: Arc<dyn Connector>,
        access: SecretAccess,
    ) -> Sasl {
        let pace = LoginPace::default();
        if matches!(config, SaslConfig::Aws(_)) {
            pace.slow_down();
        }
        Sasl { config, access, connector, latest: Mutex::new(None), pace }
    }

    /// The user of the latest login, if that had a password.
    pub(crate) fn username(&self) -> Option<String> {
        self.latest.lock().as_ref()?.config.username().map(str::to_owned)
    }

    /// The identity that the files with the secrets describe now.
    async fn identity(&self, peer: &str) -> Result<Arc<Identity>, Error> {
        let config =
            self.access.resolve(&self.config).await.map_err(|error| Error::NotAuthenticated {
                peer: peer.to_owned(),
                reason: error.to_string(),
                is_peer_unverified: false,
            })?;
        let mut latest = self.latest.lock();
        if latest.take_if(|identity| identity.config != config).is_some() {
            tracing::info!(peer, "loaded new secrets for the login");
        }
        let identity =
            latest.get_or_insert_with(|| Arc::new(Identity::new(config, self.connector.clone())));
        Ok(identity.clone())
    }
}

impl fmt::Debug for Sasl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sasl")
            .field("mechanism", &self.config.mechanism())
            .field("user", &self.config.username())
            .finish_non_exhaustive()
    }
}

impl Identity {
    fn new(config: SaslConfig, connector: Arc<dyn Connector>) -> Identity {
        let login = match config.clone() {
            SaslConfig::Plain(user) => Login::Plain(user),
            SaslConfig::ScramSha256(user) => Login::Scram(ScramMechanism::Sha256, user),
            SaslConfig::ScramSha512(user) => Login::Scram(ScramMechanism::Sha512, user),
            SaslConfig::OAuthBearer(client) => {
                Login::OAuthBearer(Box::new(TokenSource::new(client, connector)))
            }
            SaslConfig::UnsignedToken(token) => Login::UnsignedToken(token),
            SaslConfig::IssuedToken(token) => Login::IssuedToken(token),
            SaslConfig::Aws(login) => Login::Aws(Box::new(AwsSigner::new(login, connector))),
        };
        Identity { config, login }
    }

    /// Drops a cached token or cached credentials after a refusal: they may have been revoked.
    async fn forget(&self) {
        match &self.login {
            Login::OAuthBearer(tokens) => tokens.forget().await,
            Login::Aws(signer) => signer.credentials.forget().await,
            Login::Plain(_)
            | Login::Scram(..)
            | Login::UnsignedToken(_)
            | Login::IssuedToken(_) => {}
        }
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mechanism = self.config.mechanism();
        let user = match &self.config {
            SaslConfig::Plain(user)
            | SaslConfig::ScramSha256(user)
            | SaslConfig::ScramSha512(user) => &user.username,
            SaslConfig::OAuthBearer(client) => &client.client_id,
            SaslConfig::UnsignedToken(token) => &token.user,
            SaslConfig::IssuedToken(_) | SaslConfig::Aws(_) => return f.write_str(mechanism),
        };
        write!(f, "{mechanism} as user {user}")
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
    // Our own nodes have no limit, and refuse a link only until they know its user.
    if options.link_to.is_none() {
        sasl.pace.wait_for_turn(connection.peer()).await;
    }
    let (exchange, ready) = Exchange::begin(connection, sasl, timeout).await?;
    let result = exchange.run(ready).await;
    if matches!(result, Err(Error::NotAuthenticated { .. })) {
        sasl.pace.slow_down();
    }

    let Some(lifetime) = result? else { return Ok(()) };
    if options.link_to.is_some() {
        connection.expire_after(lifetime.mul_f64(SESSION_SHARE));
    } else {
        task::spawn(log_in_again(connection.downgrade(), sasl.clone(), timeout, lifetime));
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
        // Requests need not wait for a token, and the session still lasts for another attempt.
        let (exchange, ready) = match Exchange::begin(&connection, &sasl, timeout).await {
            Ok(prepared) => prepared,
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
    identity: Arc<Identity>,
    timeout: Duration,
}

/// Everything that a login needs.
enum Ready {
    /// The only message of the mechanism.
    Message(String),
    Scram(ScramMechanism, Credentials),
    Token(String),
}

impl<'a> Exchange<'a> {
    /// Gathers what a login needs, and sends nothing to the peer.
    fn begin(
        connection: &'a Connection,
        sasl: &'a Sasl,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<(Exchange<'a>, Ready), Error>> {
        // Boxed, or each crate that opens a connection would compile all kinds of login.
        Box::pin(async move {
            let identity = sasl.identity(connection.peer()).await?;
            let exchange = Exchange { connection, identity, timeout };
            let ready = exchange.in_time(exchange.prepare(&sasl.access)).await??;
            Ok((exchange, ready))
        })
    }

    /// Gets a token or a signature, if the mechanism needs one.
    async fn prepare(&self, access: &SecretAccess) -> Result<Ready, Error> {
        match &self.identity.login {
            Login::Plain(Credentials { username, password }) => {
                Ok(Ready::Message(format!("\0{username}\0{}", password.reveal())))
            }
            Login::Scram(mechanism, user) => Ok(Ready::Scram(*mechanism, user.clone())),
            Login::OAuthBearer(tokens) => self.request_token(tokens).await,
            Login::UnsignedToken(token) => Ok(Ready::Token(oauth::unsigned_message(token))),
            Login::IssuedToken(IssuedToken { token, extensions }) => {
                let token = token.reveal().trim();
                if !oauth::is_token(token) {
                    return Err(
                        self.fault("the token's file must hold one token and nothing else")
                    );
                }
                Ok(Ready::Token(oauth::bearer_message(token, extensions)))
            }
            Login::Aws(signer) => {
                let message = Box::pin(signer.first_message(self.connection.peer(), access)).await;
                let message = message.map_err(|fault| self.fault(fault))?;
                Ok(match signer.mechanism {
                    AwsMechanism::MskIam => Ready::Message(message),
                    AwsMechanism::OAuthBearer => Ready::Token(message),
                })
            }
        }
    }

    async fn request_token(&self, tokens: &TokenSource) -> Result<Ready, Error> {
        match tokens.first_message().await {
            Ok(message) => Ok(Ready::Token(message)),
            Err(fault @ oauth::TokenFault::Refused { .. }) => Err(self.fault(fault)),
            Err(fault @ oauth::TokenFault::Unavailable { .. }) => {
                let peer = self.connection.peer().to_owned();
                Err(Error::Unreachable { peer, reason: fault.to_string() })
            }
        }
    }

    /// Logs in. Returns how long the session lasts, if it ends.
    async fn run(&self, ready: Ready) -> Result<Option<Duration>, Error> {
        let last = self.in_time(self.log_in(ready)).await??;
        let lifetime = u64::try_from(last.session_lifetime_ms).ok().filter(|ms| *ms > 0);
        Ok(lifetime.map(Duration::from_millis))
    }

    async fn in_time<T>(&self, step: impl Future<Output = T>) -> Result<T, Error> {
        running_time::timeout(self.timeout, step).await.map_err(|_| Error::TimedOut {
            peer: self.connection.peer().to_owned(),
            after: self.timeout,
        })
    }

    async fn log_in(&self, ready: Ready) -> Result<SaslAuthenticateResponse, Error> {
        self.choose_mechanism().await?;
        let result = match ready {
            Ready::Message(message) => self.step(message).await,
            Ready::Scram(mechanism, credentials) => {
                let scram = Scram::new(mechanism, &credentials);
                let challenge = self.step(scram.first_message()).await?.auth_bytes;
                let proof = scram.prove(challenge).await.map_err(|e| self.fault(e))?;
                let last = self.step(proof.message).await?;
                proof.signature.verify(&last.auth_bytes).map_err(|e| self.fault(e))?;
                Ok(last)
            }
            Ready::Token(message) => self.present_token(message).await,
        };
        if result.as_ref().is_err_and(|error| !pace::is_over_rate(&error.clause())) {
            self.identity.forget().await;
        }
        result
    }

    async fn choose_mechanism(&self) -> Result<(), Error> {
        let mechanism = self.identity.config.mechanism();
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
        match self.step(message).await {
            // The peer says first what is wrong, and refuses the token after the next message.
            Ok(response) if !response.auth_bytes.is_empty() => {
                let reason = String::from_utf8_lossy(&response.auth_bytes).into_owned();
                Err(self.step("\u{1}").await.err().unwrap_or_else(|| self.refusal(&reason)))
            }
            result => result,
        }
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
        let reason = format!("{}: {reason}", self.identity);
        Error::NotAuthenticated {
            peer: self.connection.peer().to_owned(),
            reason,
            is_peer_unverified: false,
        }
    }

    fn invalid(&self, source: protocol::Error) -> Error {
        Error::Protocol { peer: self.connection.peer().to_owned(), source }
    }
}

#[cfg(test)]
mod tests;
