//! Why a call failed, whether it may be repeated, and how an error code is worded.

use std::fmt::Debug;

use mirror::problem::escape;
use protocol::api::ApiKey;
use protocol::error_code::{ErrorCode, MirrorErrorCode};

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No response.
    #[error("{}", escape(&.0.to_string()))]
    Net(net::Error),
    /// The response is not the one for the request.
    #[error(transparent)]
    Protocol(#[from] protocol::Error),
    /// A pattern for topics is not valid.
    #[error(transparent)]
    Pattern(#[from] mirror::patterns::Error),
    /// The cluster returned an error code.
    #[error("{}", text(subject, code, code.code(), message, code.message()))]
    Refused {
        /// The topic, partition or group; empty for the request as a whole.
        subject: String,
        /// Kafka's code.
        code: ErrorCode,
        /// The server's own message.
        message: Option<String>,
    },
    /// A refusal with a code of KIP-1279, whose numbers overlap with Kafka's.
    #[error("{}", text(subject, code, code.code(), message, code.message()))]
    MirrorRefused { subject: String, code: MirrorErrorCode, message: Option<String> },
    /// An error code as [`Topic`](crate::topic::Topic) words it, such as `PolicyViolation (44)`.
    #[error("{}", escape(text))]
    TopicRefused { code: ErrorCode, text: String },
    /// The cluster implements KIP-1279, but not this operation of ours. Nothing was sent.
    #[error("{} works only with Heliograph, which this cluster is not.", .0.name())]
    NeedsHeliograph(ApiKey),
    /// The response lacks something, or holds something that cannot be decoded.
    #[error("{}", escape(.0))]
    Malformed(String),
    /// The client has given up, for this reason.
    #[error("{}", escape(.0))]
    Failed(String),
}

/// The result of a call.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl From<net::Error> for Error {
    fn from(error: net::Error) -> Error {
        Error::Net(error)
    }
}

impl Error {
    /// The error for a code that the cluster has returned about `subject`.
    pub fn refused(subject: impl ToString, code: ErrorCode) -> Error {
        Error::Refused { subject: subject.to_string(), code, message: None }
    }

    /// The error code, if the cluster returned one of Kafka's.
    pub fn code(&self) -> Option<ErrorCode> {
        let (Error::Refused { code, .. } | Error::TopicRefused { code, .. }) = self else {
            return None;
        };
        Some(*code)
    }

    /// The number of the error code, if the cluster returned one of either kind.
    pub fn refusal_code(&self) -> Option<i16> {
        if let Error::MirrorRefused { code, .. } = self {
            return Some(code.code());
        }
        self.code().map(ErrorCode::code)
    }

    /// Whether the cluster does not serve the request's API at all.
    pub fn is_unsupported(&self) -> bool {
        matches!(self, Error::Net(net::Error::Unsupported { .. }))
            || self.code() == Some(ErrorCode::UnsupportedVersion)
    }

    /// Whether the same request may succeed later.
    pub fn is_retriable(&self) -> bool {
        let Error::Net(error) = self else {
            return self.code().is_some_and(ErrorCode::is_retriable);
        };
        !matches!(
            error,
            net::Error::NotAuthenticated { .. }
                | net::Error::Unsupported { .. }
                | net::Error::Protocol { .. }
                | net::Error::FetchTooLarge { .. }
                | net::Error::Redirected { .. }
                | net::Error::ValueTooLong { .. }
        )
    }

    /// Whether it is retriable, and the request cannot have been lost after taking effect.
    pub fn is_safe_to_repeat(&self) -> bool {
        self.is_retriable() && !matches!(self, Error::Net(error) if !error.had_no_effect())
    }

    /// For callers that name the subject themselves.
    pub fn without_subject(mut self) -> Error {
        if let Error::Refused { subject, .. } = &mut self {
            subject.clear();
        }
        self
    }
}

/// Turns a response's error code into an error about `subject`.
pub fn check(subject: impl ToString, code: i16, message: Option<&str>) -> Result<()> {
    let code = ErrorCode::from_code(code);
    if code.is_none() {
        return Ok(());
    }
    Err(Error::Refused { subject: subject.to_string(), code, message: message.map(str::to_owned) })
}

/// Like [`check`], for the request as a whole.
pub fn check_code(code: i16, message: Option<&str>) -> Result<()> {
    check("", code, message)
}

/// Like [`check`], for the responses of KIP-1279.
pub fn check_mirror(subject: &str, code: i16, message: Option<&str>) -> Result<()> {
    let Some(code) = MirrorErrorCode::known(code) else {
        return check(subject, code, message);
    };
    let subject = subject.to_owned();
    let message = message.map(str::to_owned);
    Err(Error::MirrorRefused { subject, code, message })
}

/// The result for `subject` in a response to a request that names nothing else.
pub fn only<T>(subject: &str, results: Vec<T>) -> Result<T> {
    results
        .into_iter()
        .next()
        .ok_or_else(|| Error::Malformed(format!("{subject}: the response has no result")))
}

/// Such as `orders: UNKNOWN_MIRROR (137): no such mirror`. `name` is a code of one of the
/// protocol's enums; `meaning` is for servers that send no message.
fn text(
    subject: &str,
    name: &impl Debug,
    code: i16,
    message: &Option<String>,
    meaning: &str,
) -> String {
    let separator = if subject.is_empty() { "" } else { ": " };
    let text = message.as_deref().filter(|message| !message.is_empty()).unwrap_or(meaning);
    let subject = escape(subject);
    let text = escape(text);
    format!("{subject}{separator}{} ({code}): {text}", error_code_name(name))
}

/// The name of an error code as Kafka writes it, such as `NOT_CONTROLLER`. `code` is an
/// [`ErrorCode`] or a [`MirrorErrorCode`].
pub fn error_code_name(code: impl Debug) -> String {
    upper_snake_case(&format!("{code:?}"))
}

/// Converts a name from `CamelCase` to `UPPER_SNAKE_CASE`.
pub fn upper_snake_case(name: &str) -> String {
    let mut out = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && !out.is_empty() {
            out.push('_');
        }
        out.extend(letter.to_uppercase());
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_messages_cannot_begin_a_line() {
        let text = || "a\nb".to_owned();
        let code = ErrorCode::UnknownServerError;
        for error in [
            Error::Refused { subject: text(), code, message: Some(text()) },
            Error::TopicRefused { code, text: text() },
            Error::Malformed(text()),
            Error::Failed(text()),
        ] {
            assert_eq!(error.to_string().lines().count(), 1);
        }
    }
}
