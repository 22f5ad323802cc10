//! The registry's errors, with the codes of Confluent's REST API.

pub(crate) const BAD_REQUEST: u32 = 400;
pub(crate) const UNAUTHORIZED: u32 = 401;
pub(crate) const ROUTE_NOT_FOUND: u32 = 404;
pub(crate) const METHOD_NOT_ALLOWED: u32 = 405;
pub(crate) const NOT_ACCEPTABLE: u32 = 406;
pub(crate) const INCOMPATIBLE_SCHEMA: u32 = 409;
pub(crate) const BODY_TOO_LARGE: u32 = 413;
pub(crate) const UNSUPPORTED_CONTENT: u32 = 415;
pub(crate) const UNPROCESSABLE: u32 = 422;
pub(crate) const UNAVAILABLE: u32 = 503;
pub(crate) const FORBIDDEN: u32 = 40301;
pub(crate) const SUBJECT_NOT_FOUND: u32 = 40401;
pub(crate) const VERSION_NOT_FOUND: u32 = 40402;
pub(crate) const SCHEMA_NOT_FOUND: u32 = 40403;
pub(crate) const SUBJECT_SOFT_DELETED: u32 = 40404;
pub(crate) const SUBJECT_NOT_SOFT_DELETED: u32 = 40405;
pub(crate) const VERSION_SOFT_DELETED: u32 = 40406;
pub(crate) const VERSION_NOT_SOFT_DELETED: u32 = 40407;
pub(crate) const CONFIG_NOT_FOUND: u32 = 40408;
pub(crate) const MODE_NOT_FOUND: u32 = 40409;
pub(crate) const INVALID_SCHEMA: u32 = 42201;
pub(crate) const INVALID_VERSION: u32 = 42202;
pub(crate) const INVALID_COMPATIBILITY: u32 = 42203;
pub(crate) const INVALID_MODE: u32 = 42204;
pub(crate) const NOT_PERMITTED: u32 = 42205;
pub(crate) const REFERENCE_EXISTS: u32 = 42206;
pub(crate) const INVALID_SUBJECT: u32 = 42208;
pub(crate) const SCHEMA_TOO_LARGE: u32 = 42209;
pub(crate) const STORE_FAILED: u32 = 50001;
pub(crate) const TIMED_OUT: u32 = 50002;

/// A refused request. Some clients match the common messages, so those are part of the API too.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// An HTTP status, which two more digits may follow, as in 40401.
    pub code: u32,
    pub message: String,
    /// The parser's error, if the schema was refused because it cannot be parsed.
    pub parse_error: Option<Box<schemas::Error>>,
}

impl From<schemas::Error> for Error {
    fn from(error: schemas::Error) -> Error {
        Error::new(INVALID_SCHEMA, error.to_string())
    }
}

impl Error {
    pub fn new(code: u32, message: impl Into<String>) -> Error {
        Error { code, message: message.into(), parse_error: None }
    }

    /// The HTTP status of the response.
    pub fn status(&self) -> u16 {
        let status = if self.code < 1000 { self.code } else { self.code / 100 };
        u16::try_from(status).unwrap_or(500)
    }

    pub(crate) fn subject_not_found(subject: &str) -> Error {
        Error::new(SUBJECT_NOT_FOUND, format!("Subject '{subject}' not found."))
    }

    pub(crate) fn version_not_found(version: i32) -> Error {
        Error::new(VERSION_NOT_FOUND, format!("Version {version} not found."))
    }

    /// Refuses a parameter or a field that only Confluent's registry implements.
    pub(crate) fn unsupported(name: &str) -> Error {
        let message = format!("This registry does not support '{name}'. Leave it out.");
        Error::new(UNPROCESSABLE, message)
    }
}
