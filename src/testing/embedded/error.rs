//! Why a call of the library failed.

/// The result of the library's calls.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a call failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The cluster did not start: invalid settings, a port in use, or an unusable directory.
    #[error("{0}")]
    Start(String),
    /// A chaos command was invalid, matched nothing, failed or timed out.
    #[error(transparent)]
    Chaos(#[from] chaos_api::Error),
    /// An admin operation was refused, or some of its topics.
    #[error("{message}")]
    Refused {
        /// The error code of Kafka or KIP-1279; with several topics, that of the first.
        code: i16,
        /// The reason for each of them.
        message: String,
    },
    /// A mirrored pair cannot catch up or fail over.
    #[error("{0}")]
    Mirror(String),
    /// An admin request got no response. It may still have taken effect.
    #[error("{0}")]
    Unavailable(String),
    /// The awaited condition was not met in time.
    #[error("{0}")]
    TimedOut(String),
}

impl Error {
    pub(crate) fn start(cause: impl std::fmt::Display) -> Error {
        Error::Start(format!("{cause:#}"))
    }
}

#[doc(hidden)]
impl From<client::Error> for Error {
    fn from(error: client::Error) -> Error {
        match error.refusal_code() {
            Some(code) => Error::Refused { code, message: error.to_string() },
            None => Error::Unavailable(error.to_string()),
        }
    }
}
