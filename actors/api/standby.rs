//! The handlers, and the parts of handlers, that only a standby needs: the verdict, the automatic
//! failover, the failback and the restore, and the forwarding of clients' requests to the source.

pub(crate) mod automatic_failover;
pub(crate) mod backfill;
pub(crate) mod binding;
pub(crate) mod certificates;
pub(crate) mod check_forwarded;
pub(crate) mod creation;
pub mod effects;
pub(crate) mod readiness;
pub(crate) mod resolve;
pub(crate) mod share_resets;
pub(crate) mod staging;
