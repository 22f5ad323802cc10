//! Whole clusters on one thread, in virtual time: the same seed gives the same run. Disks are in
//! memory and links are casts; nothing uses a socket, a file or the machine's clock.
//!
//! `HELIOGRAPH_SIM_SEEDS=100` runs 100 seeds instead of the gate's few,
//! `HELIOGRAPH_SIM_SEEDS=7..9` the seeds 7 and 8. A failed run prints its seed and its last
//! events; `HELIOGRAPH_SIM_TRACES=<directory>` makes it save its whole trace there.

#![allow(
    clippy::unwrap_used,
    clippy::wildcard_enum_match_arm,
    reason = "all of it is tests: what fails here fails a test"
)]

mod network;
mod simulation;
mod trace;

mod client;
mod reader;
mod writer;

mod check;
mod mover;
mod nemesis;

mod acknowledged_is_kept;
mod broken_actors;
mod clock_jumps;
mod consumer_groups;
mod damaged_batches;
mod eligible_replicas;
mod failing_logs;
mod first_metadata;
mod follower_reads;
mod formats;
mod lost_records;
mod min_isr;
mod mirroring;
mod new_controller;
mod power_loss;
mod reassignments;
mod restored_nodes;
mod settings;
mod silent_broker;
mod throttles;
mod transactions;
mod unreachable;
mod voter_changes;
