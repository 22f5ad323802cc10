//! What the coordinators do only for a standby that forwards offsets and transactions.

pub(crate) mod forwarding;
pub(crate) mod hanging_offsets;
pub(crate) mod unfinished;
