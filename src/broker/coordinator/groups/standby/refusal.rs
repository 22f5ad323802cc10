//! The response to a request for offsets that a standby cannot serve.

use protocol::error_code::ErrorCode;

/// Why a request for offsets has failed as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetRefusal {
    /// It commits or fetches offsets in a sealed topic. The client has to retry.
    Sealed,
    /// A mirror's source owns the offsets, and has not served the request.
    NotForwarded(ErrorCode),
}

impl OffsetRefusal {
    /// The code for the client.
    #[must_use]
    pub fn code(self) -> ErrorCode {
        match self {
            OffsetRefusal::Sealed => ErrorCode::CoordinatorLoadInProgress,
            OffsetRefusal::NotForwarded(code) => code,
        }
    }
}
