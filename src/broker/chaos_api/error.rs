//! Why a command failed.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Why a command failed; also the body of every error of the HTTP API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    pub kind: ErrorKind,
    /// A sentence for people.
    pub message: String,
}

/// The class of an [`Error`], with its HTTP status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ErrorKind {
    /// The command makes no sense (400).
    Invalid,
    /// The token is missing or wrong (401).
    Unauthorized,
    /// Chaos is off, or the request may come from a foreign web page (403).
    Forbidden,
    /// Nothing in this process matches, so nothing was changed (404).
    NoMatch,
    /// The command could not be executed in the cluster's current state (409).
    Failed,
    /// What the command waits for did not happen in time (504).
    TimedOut,
}

impl ErrorKind {
    /// An error of this kind.
    pub fn because(self, message: impl Into<String>) -> Error {
        Error { kind: self, message: message.into() }
    }
}
