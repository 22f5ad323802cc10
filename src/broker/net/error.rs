//! The error type for frames, listeners and clients. Callers map it to Kafka's error codes.

use std::io;
use std::time::Duration;

use protocol::api::ApiKey;
use protocol::fetch_head::LargeRecords;
use protocol::reader::STRING_BYTES_MAX;

use crate::span::rounded;

/// Why a connection, frame or request failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The stream failed.
    #[error("The connection failed: {0}.")]
    Io(#[source] io::Error),
    /// A frame's length is negative or above the limit; nothing after it can be read.
    #[error("A frame cannot be read: {0}.")]
    Frame(#[source] protocol::Error),
    /// The peer closed its side in the middle of a frame.
    #[error("The peer closed the connection inside a frame, {received} bytes after its start.")]
    ClosedInsideFrame {
        /// Bytes of the frame received so far, including its prefix.
        received: usize,
    },
    /// The peer stopped sending in the middle of a frame.
    #[error(
        "The peer sent nothing for {} inside a frame, {received} bytes after its start.",
        rounded(.after)
    )]
    Stalled {
        /// Bytes of the frame received so far, including its prefix.
        received: usize,
        /// How long the reader waited.
        after: Duration,
    },
    /// The peer sends a frame slowly, and others need the memory reserved for it.
    #[error(
        "A frame was still incomplete {} after memory was reserved for it, and others need that \
         memory.",
        rounded(.after)
    )]
    Overdue {
        /// How long the reader waited.
        after: Duration,
    },
    /// Another process listens on the port.
    #[error(
        "Address {address} is in use: stop the process that listens on it, or choose another port \
         (port 0 takes a free one)."
    )]
    PortInUse { address: String },
    /// The address cannot be bound for another reason.
    #[error("Address {address} cannot be bound: {source}.")]
    Bind {
        address: String,
        /// The system's error.
        source: io::Error,
    },
    /// No connection to the peer could be opened.
    #[error("{peer} cannot be reached: {reason}.")]
    Unreachable {
        /// The peer's address, if it is known.
        peer: String,
        /// Why the last attempt failed.
        reason: String,
    },
    /// The peer refuses us, or cannot be trusted. Another attempt fails too, until an operator
    /// corrects a certificate, a password or a setting.
    #[error("Authentication failed at {peer}: {reason}.")]
    NotAuthenticated {
        /// The peer's address.
        peer: String,
        /// What is wrong. Never holds a secret.
        reason: String,
        /// Whether the peer has failed to prove that it is a broker, so that it could be anybody.
        is_peer_unverified: bool,
    },
    /// The connection was lost before the response arrived; the request may have taken effect.
    #[error("The connection to {peer} was lost: {reason}.")]
    Disconnected {
        /// The peer's address.
        peer: String,
        reason: String,
    },
    /// No response in time; the request may have taken effect.
    #[error("{peer} did not answer within {}.", rounded(.after))]
    TimedOut {
        /// The peer's address.
        peer: String,
        after: Duration,
    },
    /// The peer supports no version of this API that this version of Heliograph supports.
    #[error("{peer} does not support {key:?} in any version that Heliograph knows.")]
    Unsupported {
        /// The peer's address.
        peer: String,
        key: ApiKey,
    },
    /// A request or response is not a valid message.
    #[error("A message to or from {peer} is not valid: {source}.")]
    Protocol {
        /// The peer's address.
        peer: String,
        /// What is wrong with it.
        source: protocol::Error,
    },
    /// A Fetch response was discarded. The connection can still be used.
    #[error("{peer} sent a Fetch response of {bytes} bytes, but the limit is {bytes_max}.")]
    FetchTooLarge {
        /// The peer's address.
        peer: String,
        bytes: usize,
        bytes_max: usize,
        /// The partition that fills most of the response, if there is one.
        cause: Option<Box<LargeRecords>>,
    },
    /// A leader sends its readers to a follower, and cannot be made to serve them itself.
    #[error(
        "{peer} sends readers to a follower, and does not support Fetch version 10, in which a \
         leader serves them itself: change its replica.selector.class, so that clients without a \
         rack read from the leader."
    )]
    Redirected {
        /// The peer's address.
        peer: String,
    },
    /// A string of a request is longer than the protocol allows, so nothing was sent.
    #[error(
        "A name, a setting or a list of patterns has {bytes} bytes, and Kafka's protocol allows \
         {STRING_BYTES_MAX}: shorten it."
    )]
    ValueTooLong { bytes: usize },
    /// A response does not match the oldest request.
    #[error("{peer} answered request {got} instead of {expected}.")]
    OutOfOrder {
        /// The peer's address.
        peer: String,
        /// The expected correlation id.
        expected: i32,
        /// The received correlation id.
        got: i32,
    },
    /// The cluster reports no broker with this id.
    #[error("The cluster at {cluster} has no broker {node_id}.")]
    UnknownBroker {
        /// The bootstrap list.
        cluster: String,
        /// The requested broker.
        node_id: i32,
    },
}

impl Error {
    /// The error for a request to `peer` that cannot be encoded.
    pub(crate) fn unencodable(peer: &str, source: protocol::Error) -> Error {
        if let protocol::Error::TooLong { length, length_max: STRING_BYTES_MAX } = source {
            return Error::ValueTooLong { bytes: length };
        }
        Error::Protocol { peer: peer.to_owned(), source }
    }

    /// The message without its full stop, for use inside another sentence.
    pub(crate) fn clause(&self) -> String {
        self.to_string().trim_end_matches('.').to_owned()
    }

    /// True if the request is known not to have taken effect, so that it may be retried.
    pub fn had_no_effect(&self) -> bool {
        matches!(
            self,
            Error::Unreachable { .. }
                | Error::NotAuthenticated { .. }
                | Error::Unsupported { .. }
                | Error::ValueTooLong { .. }
                | Error::UnknownBroker { .. }
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_error_message_has_a_single_full_stop() {
        let inner = Error::Io(io::Error::from(io::ErrorKind::ConnectionReset));
        let outer = Error::Disconnected { peer: "a:1".to_owned(), reason: inner.clause() };
        let text = outer.to_string();
        assert!(text.ends_with('.') && !text.contains(".."), "{text}");
    }
}
