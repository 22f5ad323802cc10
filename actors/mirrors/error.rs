//! Why a mirror's sync, or a check of its source, has failed. Operators read these messages in
//! the mirror's description and in the output of the tools.

use std::sync::Arc;

use mirror::SourceError;
use mirror::problem::Problem;

use super::source::CallError;
use super::source::allowance::AllowanceExceeded;

/// The failure of a whole step, or of one topic or group in it.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// It keeps its type, which shows whether the source is failing.
    #[error(transparent)]
    Network(Arc<net::Error>),
    #[error(transparent)]
    Problem(#[from] Problem),
}

impl Error {
    /// How it is reported to operators.
    pub fn problem(&self) -> Problem {
        match self {
            Error::Network(error) if matches!(**error, net::Error::NotAuthenticated { .. }) => {
                Problem::NotAuthenticated { message: error.to_string() }
            }
            Error::Network(error) if matches!(**error, net::Error::TimedOut { .. }) => {
                Problem::NetworkTimedOut { message: error.to_string() }
            }
            Error::Network(error) => Problem::NetworkFailed { message: error.to_string() },
            Error::Problem(problem) => problem.clone(),
        }
    }
}

impl From<net::Error> for Error {
    fn from(error: net::Error) -> Error {
        Error::Network(Arc::new(error))
    }
}

impl From<CallError> for Error {
    fn from(error: CallError) -> Error {
        match error {
            CallError::Link(_) => Problem::SourceUnreachable.into(),
            CallError::Source(error) => error.into(),
        }
    }
}

impl From<SourceError> for Error {
    fn from(error: SourceError) -> Error {
        error.problem().into()
    }
}

/// Converts the errors of lower layers, which are only ever shown.
macro_rules! from_lower_layers {
    ($($lower:ty),*) => {$(
        impl From<$lower> for Error {
            fn from(error: $lower) -> Error {
                Problem::other(error).into()
            }
        }
    )*};
}

from_lower_layers!(
    protocol::Error,
    crate::error::Error,
    crate::error::ActorRefusal,
    raft::Error,
    raft::ReplayError,
    mirror::patterns::Error,
    AllowanceExceeded
);
