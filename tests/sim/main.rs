//! Whole clusters on one thread, in virtual time: the same seed gives the same run. Disks are in
//! memory and links are casts; nothing uses a socket or the machine's clock, and only the commands
//! of `heliograph standby` write files.
//!
//! A test runs seed 1, unless it names its own seeds. `HELIOGRAPH_SIM_SEEDS` selects others: `100`
//! the first hundred, `7..9` the seeds 7 and 8, and `5000..` as many as each test takes in a long
//! run, beginning with 5000. A failed run prints its last events and the command that repeats it.
//! With `HELIOGRAPH_SIM_TRACES=<directory>`, every run prints its hash and saves its whole trace
//! there, so that you can compare a story before and after a change.

#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::wildcard_enum_match_arm,
    reason = "all of it is tests: what fails here fails a test"
)]

mod harness;

mod broken_actors;
mod clock_jumps;
mod consumer_groups;
mod disks;
mod lifecycle;
mod mirroring;
mod quorum;
mod replication;
mod settings;
mod share_groups;
mod standby;
mod transactions;
