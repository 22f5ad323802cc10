//! Why a mirror's sync, or a check of its source, has failed. Operators read these messages in
//! the mirror's description and in the output of the tools.

use std::sync::Arc;

use mirror::SourceError;
use mirror::problem::Problem;
use protocol::api::Response;

use super::source::CallError;
use super::source::allowance::AllowanceExceeded;

/// The failure of a whole step, or of one topic or group in it.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// A network error keeps its type, so that callers can tell whether the source is failing.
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
    mirror::acl_rules::Error,
    mirror::patterns::Error,
    AllowanceExceeded
);

/// Converts the result of a call to the expected response type `R`.
pub(super) fn expect<R: TryFrom<Response, Error = protocol::Error>>(
    response: Result<Response, impl Into<Error>>,
) -> Result<R, Error> {
    Ok(R::try_from(response.map_err(Into::<Error>::into)?)?)
}

/// Combines the errors of single items into the result of their step.
pub(super) fn join_errors(errors: Vec<Error>) -> Result<(), Error> {
    match Problem::several(errors.iter().map(Error::problem)) {
        Some(problem) => Err(problem.into()),
        None => Ok(()),
    }
}

/// The error of one item of a response; `None` if it succeeded.
pub(super) fn refusal(name: &str, code: i16, message: Option<&String>) -> Option<Error> {
    (code != 0).then(|| {
        Problem::ItemRefused {
            item: name.to_owned(),
            message: message.cloned().unwrap_or_else(|| format!("error {code}")),
        }
        .into()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_error_list_is_abbreviated_with_a_count() {
        let message = "no".to_owned();
        let errors = (0..7).filter_map(|index| refusal(&format!("t{index}"), 1, Some(&message)));
        let joined = join_errors(errors.collect()).unwrap_err();
        assert!(joined.to_string().ends_with("t4: no; and 2 more"));
        assert!(join_errors(Vec::new()).is_ok());
    }
}
