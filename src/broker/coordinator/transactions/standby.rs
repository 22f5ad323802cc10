//! What a transaction coordinator does only for a standby.

mod calls;
pub(super) mod forwarding;
