//! Why records could not be copied from a log to a sink.

use super::sink::SinkError;

pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A failure to fetch, decode or save records.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Client(#[from] client::Error),
    #[error(transparent)]
    Batch(#[from] protocol::batch::Error),
    #[error(transparent)]
    Record(#[from] protocol::record::Error),
    #[error(transparent)]
    Marker(#[from] protocol::control::Error),
    #[error(transparent)]
    Sink(#[from] SinkError),
}
