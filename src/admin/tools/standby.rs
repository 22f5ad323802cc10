//! `heliograph standby`: the commands of an operator who keeps a standby for a Kafka cluster. Each
//! works on one whole mirror, shows what it will do, and ends with what to do next.
//!
//! The decisions are in `standby`. `drill` needs a broker's code, and so is in `cli`.

pub mod arming;
pub mod create;
pub mod drop;
pub mod failback;
pub mod failover;
pub mod remove;
pub mod restore;
pub mod status;
pub mod switchover;

pub mod connection;
pub mod machine;

mod dialog;
mod endpoint;
mod memory;
mod paste;
mod report;
mod screen;
