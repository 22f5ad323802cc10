//! Errors from decoding and encoding messages. The server maps them to Kafka's error codes.

use crate::api::ApiKey;

/// Why a message could not be decoded or encoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The input ends inside a value.
    #[error("{needed} bytes needed, but only {remaining} remain")]
    Truncated { needed: usize, remaining: usize },
    /// A null or negative length where a value is required.
    #[error("length {length} where a value is required")]
    Null { length: i64 },
    /// Extra bytes after the message.
    #[error("{remaining} bytes remain after the message")]
    TrailingBytes { remaining: usize },
    /// A list announces more elements than bytes remain.
    #[error("{count} elements announced, but only {remaining} bytes remain")]
    CountTooLarge { count: usize, remaining: usize },
    /// The decoded message would exceed the reader's memory budget.
    #[error("{needed} bytes of memory needed, but only {left} are left for this message")]
    BudgetExceeded { needed: usize, left: usize },
    /// More list entries and tagged fields than the reader allows.
    #[error("the message has more than {entries_max} entries")]
    TooManyEntries { entries_max: usize },
    /// A string that is not UTF-8.
    #[error("invalid UTF-8 after {valid_up_to} bytes of a string")]
    InvalidUtf8 { valid_up_to: usize },
    /// A variable-length integer that does not fit its type.
    #[error("a variable-length integer is longer than {bytes_max} bytes")]
    VarintTooLong { bytes_max: usize },
    /// A tag that is not above the one before it.
    #[error("tag {tag} follows tag {previous}")]
    TagOrder { tag: u32, previous: u32 },
    /// A tagged field whose content does not match its declared size.
    #[error("tag {tag} declares {size} bytes but has {taken}")]
    TagSize { tag: u32, size: usize, taken: usize },
    /// A string longer than 32,767 bytes, or a length beyond 31 bits.
    #[error("length {length} is above {length_max}")]
    TooLong { length: usize, length_max: usize },
    /// A version outside the codec's range.
    #[error("{message} version {version} is not in {first}..={last}")]
    UnsupportedVersion { message: &'static str, version: i16, first: i16, last: i16 },
    /// A field is set that this version lacks and that must not be dropped.
    #[error("{message} version {version} has no field {field}, which is set")]
    FieldNotInVersion { message: &'static str, field: &'static str, version: i16 },
    /// A null that this version cannot encode.
    #[error("field {field} must not be null in version {version}")]
    NullNotAllowed { field: &'static str, version: i16 },
    /// A request or response of another API than expected.
    #[error("expected {expected:?}, found {found:?}")]
    OtherApi { expected: ApiKey, found: ApiKey },
    /// A frame with a negative length.
    #[error("frame length {length} is negative")]
    NegativeFrameLength { length: i32 },
    /// A frame above the limit.
    #[error("frame length {length} is above the limit of {length_max}")]
    FrameTooLong { length: usize, length_max: usize },
    /// A frame of a replication stream begins with a byte that names no message.
    #[error("a replication stream has no message of kind {kind}")]
    UnknownStreamMessage { kind: i8 },
    /// Kafka's UnregisterController, which shares key 94 with CreateMirror; not served.
    #[error("key 94 carries UnregisterController, which is not served")]
    UnregisterController,
}
