//! What a single log does only for a standby: its part in a seed and in a takeover.

pub(crate) mod seed;
pub(crate) mod takeover;
