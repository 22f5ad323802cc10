//! Whole clusters on one thread, in virtual time: the same seed gives the same run. Disks are in
//! memory and links are casts; nothing uses a socket or the machine's clock, and only the commands
//! of `heliograph standby` write files.
//!
//! `HELIOGRAPH_SIM_SEEDS=100` runs 100 seeds instead of a few,
//! `HELIOGRAPH_SIM_SEEDS=7..9` the seeds 7 and 8. A failed run prints its seed and its last
//! events; `HELIOGRAPH_SIM_TRACES=<directory>` makes it save its whole trace there.

#![allow(
    clippy::unwrap_used,
    clippy::wildcard_enum_match_arm,
    reason = "all of it is tests: what fails here fails a test"
)]

mod harness;

mod broken_actors;
mod clock_jumps;
mod consumer_groups;
mod disks;
mod mirroring;
mod quorum;
mod replication;
mod settings;
mod share_groups;
mod transactions;
