//! The operations of a single log that only a standby needs: its part in a seed and in a takeover.

pub(crate) mod seed;
pub(crate) mod takeover;
