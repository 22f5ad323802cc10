//! The state of a connection's SASL login, and the requests that change it (KIP-152, KIP-368).
//!
//! ```text
//! Start ──SaslHandshake──▶ Exchange ──SaslAuthenticate, once or twice──▶ LoggedIn
//!                             ▲                                             │
//!                             └──── SaslHandshake, if the session expires ──┘
//! ```
//!
//! Any failure leads to Failed, and the connection is closed. A repeated login must have the same
//! user and mechanism, so the requests that are still in progress need not finish first.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use config::{SaslListenerConfig, ScramCredential, ScramMechanism};
use net::{Budget, LoginError, LoginProgress, SaslServer};
use parking_lot::Mutex;
use protocol::api::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::messages::{SaslAuthenticateResponse, SaslHandshakeResponse};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::limits::memory::NodeMemory;
use crate::limits::sizes::LISTENER_LOGIN_BYTES;
use crate::runtime::clock::millis;

/// Clients overflow when they convert a much longer lifetime to nanoseconds.
const LIFETIME_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// The state shared by the logins on one listener.
#[derive(Debug)]
pub struct SaslListener {
    pub(crate) config: SaslListenerConfig,
    pub(crate) budget: Budget,
    /// In the order of the configured mechanisms.
    servers: Vec<SaslServer>,
}

impl SaslListener {
    pub(crate) fn new(config: SaslListenerConfig, memory: NodeMemory) -> SaslListener {
        let servers =
            config.mechanisms.iter().map(|mechanism| SaslServer::new(mechanism.check.clone()));
        let budget = Budget::new(memory.size(LISTENER_LOGIN_BYTES));
        SaslListener { servers: servers.collect(), budget, config }
    }
}

/// Why a connection has no valid login. The text is for the log.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum LoginFailure {
    #[error("it sent a request without a login, or out of order: check its security.protocol")]
    OutOfOrder,
    #[error("its session has expired, and it did not log in again")]
    Expired,
    #[error("its mechanism is not in 'sasl.enabled.mechanisms'")]
    Mechanism,
    #[error("it logged in again with another user or mechanism")]
    Changed,
    #[error(transparent)]
    Refused(#[from] LoginError),
}

/// Where a login stands.
#[derive(Debug, Clone)]
pub(crate) enum LoginStage {
    Start,
    Exchange {
        /// An index into the listener's mechanisms.
        mechanism: usize,
        server: SaslServer,
        /// After SaslHandshake version 0, messages are frames without a Kafka header.
        is_bare: bool,
    },
    LoggedIn {
        expires_at: Option<Instant>,
    },
    Failed(LoginFailure),
}

/// The login of one connection.
#[derive(Debug)]
pub struct Login {
    pub(crate) listener: Arc<SaslListener>,
    stage: Mutex<LoginStage>,
    /// The user and mechanism of the first login.
    identity: OnceLock<(String, usize)>,
    /// Notified when a login succeeds.
    pub(crate) succeeded: Notify,
}

impl Login {
    pub(crate) fn new(listener: Arc<SaslListener>) -> Login {
        let stage = Mutex::new(LoginStage::Start);
        Login { listener, stage, identity: OnceLock::new(), succeeded: Notify::new() }
    }

    pub(crate) fn stage(&self) -> LoginStage {
        self.stage.lock().clone()
    }

    /// `None` before the first login.
    pub(crate) fn user(&self) -> Option<&str> {
        self.identity.get().map(|(user, _)| user.as_str())
    }

    /// Whether this is an ordinary request of a valid session.
    pub(crate) fn admits(&self, key: Option<ApiKey>) -> bool {
        let LoginStage::LoggedIn { expires_at } = *self.stage.lock() else { return false };
        expires_at.is_none_or(|end| Instant::now() < end)
            && !matches!(key, Some(ApiKey::SaslHandshake | ApiKey::SaslAuthenticate))
    }

    pub(crate) fn fail(&self, failure: LoginFailure) {
        *self.stage.lock() = LoginStage::Failed(failure);
    }

    /// Begins an exchange.
    pub(crate) fn handshake(&self, name: &str, is_bare: bool) -> SaslHandshakeResponse {
        let enabled = self.listener.config.mechanisms.iter();
        let mechanisms: Vec<String> = enabled.map(|mechanism| mechanism.name.clone()).collect();
        let (next, code) =
            match (self.stage(), mechanisms.iter().position(|offered| offered == name)) {
                (
                    same @ (LoginStage::LoggedIn { expires_at: None } | LoginStage::Failed(_)),
                    _,
                ) => (same, ErrorCode::IllegalSaslState),
                (LoginStage::Exchange { .. }, _) => {
                    (LoginStage::Failed(LoginFailure::OutOfOrder), ErrorCode::IllegalSaslState)
                }
                (LoginStage::Start | LoginStage::LoggedIn { .. }, None) => (
                    LoginStage::Failed(LoginFailure::Mechanism),
                    ErrorCode::UnsupportedSaslMechanism,
                ),
                (LoginStage::Start | LoginStage::LoggedIn { .. }, Some(mechanism)) => {
                    let server = self.listener.servers[mechanism].clone();
                    (LoginStage::Exchange { mechanism, server, is_bare }, ErrorCode::None)
                }
            };
        *self.stage.lock() = next;
        SaslHandshakeResponse { error_code: code.code(), mechanisms }
    }

    /// Handles one message of the exchange. Every refusal looks the same to the client.
    pub(crate) async fn authenticate(
        &self,
        message: &[u8],
        credential_of: impl FnOnce(&str, ScramMechanism) -> ScramCredential,
    ) -> SaslAuthenticateResponse {
        let LoginStage::Exchange { mechanism, server, is_bare } = self.stage() else {
            return refusal(ErrorCode::IllegalSaslState, "no SASL exchange is in progress");
        };
        let enabled = &self.listener.config.mechanisms[mechanism];
        let refuse = |failure| {
            self.fail(failure);
            let why = format!("Authentication failed: invalid credentials for {}", enabled.name);
            refusal(ErrorCode::SaslAuthenticationFailed, &why)
        };
        let (reply, progress) = match server.step(message, credential_of).await {
            Ok(step) => step,
            Err(error) => return refuse(error.into()),
        };
        let (next, lifetime) = match progress {
            LoginProgress::Next(server) => {
                (LoginStage::Exchange { mechanism, server, is_bare }, None)
            }
            LoginProgress::Complete { user, lifetime } => {
                if *self.identity.get_or_init(|| (user.clone(), mechanism)) != (user, mechanism) {
                    return refuse(LoginFailure::Changed);
                }
                self.succeeded.notify_one();
                // On the wire, 0 means that the session does not expire.
                let lifetime = lifetime.into_iter().chain(enabled.session_max).min();
                let lifetime = lifetime
                    .map(|lifetime| lifetime.clamp(Duration::from_millis(1), LIFETIME_MAX));
                (
                    LoginStage::LoggedIn {
                        expires_at: lifetime.map(|lifetime| Instant::now() + lifetime),
                    },
                    lifetime,
                )
            }
        };
        *self.stage.lock() = next;
        SaslAuthenticateResponse {
            error_code: 0,
            error_message: None,
            auth_bytes: reply.into(),
            session_lifetime_ms: lifetime.map_or(0, millis),
        }
    }
}

pub(crate) fn refusal(code: ErrorCode, why: &str) -> SaslAuthenticateResponse {
    let error_code = code.code();
    let error_message = Some(why.to_owned());
    SaslAuthenticateResponse { error_code, error_message, ..Default::default() }
}
