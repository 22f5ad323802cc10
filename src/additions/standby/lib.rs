//! The decisions behind `heliograph standby`, which treats a mirror and all its topics as one
//! thing. Each is made from the state of the clusters alone, so that an interrupted command can be
//! repeated on any machine. The changes themselves are made by [`operations`] and by the
//! [`backfill`].

pub mod applications;
pub mod backfill;
pub mod codes;
mod consumers;
pub mod create;
pub mod drop;
pub mod failback;
pub mod failover;
pub mod inventory;
pub mod remove;
pub mod requests;
pub mod settings;
pub mod stuck_commits;
pub mod switchover;
pub mod usage;
pub mod wording;
pub mod writers;
