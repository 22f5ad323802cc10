//! What a group coordinator does only for a standby.

pub(super) mod forwarding;
