//! What the controller records and decides only for a standby: forwarding, automatic failover, and
//! the backfill, the staging topics and the swap of a failback or a restore. KIP-1279 needs none
//! of it; its commands are in `mirrors/`.

mod attach;
mod automatic_failover;
mod backfill;
mod binding;
mod forwarding;
mod freeze;
mod image;
pub(crate) mod records;
pub(crate) mod staging;
pub(crate) mod swap;
mod transactions;
