//! Why a partition could not be compared with its source.

use std::sync::Arc;

use crate::source::OtherTopic;

/// Why one partition was not compared.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Client(#[from] client::Error),
    /// All partitions of the topic share this error.
    #[error(transparent)]
    Topic(Arc<TopicError>),
    #[error("offset {offset} is in both logs but cannot be read")]
    Unreadable { offset: i64 },
    #[error("the source's leader has changed during each of several comparisons")]
    LeaderChanged,
    #[error("its keys seem to differ, but it grows faster than it is read: raise --rate")]
    Outpaced,
    #[error("the keys cannot be sorted in a temporary file: {0}. TMPDIR names its directory")]
    Sort(#[from] std::io::Error),
    #[error(
        "the source has records, but none of them can be read on both sides: try again once \
         some are copied, and the source's open transactions have ended"
    )]
    NothingInCommon,
}

/// Why no partition of a topic can be compared.
#[derive(Debug, thiserror::Error)]
pub enum TopicError {
    #[error("at the source: {0}")]
    OpenAtSource(client::Error),
    #[error("here: {0}")]
    OpenAtDestination(client::Error),
    #[error("at the source: cannot read cleanup.policy: {0}")]
    PolicyAtSource(client::Error),
    #[error("on the destination: cannot read cleanup.policy: {0}")]
    PolicyAtDestination(client::Error),
    #[error(transparent)]
    OtherTopic(#[from] OtherTopic),
}
