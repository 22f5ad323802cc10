//! The requests that only a failback or a restore sends to the standby.

pub mod binding;
pub mod checkpoints;
pub mod staging;
