//! What a fetcher does for a standby.

pub(super) mod gap;
pub(super) mod idle_watch;
pub(super) mod offset_topics;
pub(super) mod read_ahead;
pub(super) mod staging;
