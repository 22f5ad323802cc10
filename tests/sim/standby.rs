//! Stories of a standby: its commands and their verdicts, forwarding, automatic failover, the
//! failback and restores. Those of a plain mirror are in `mirroring`.

mod backfill;
mod commands;
mod differences;
mod exactly_once;
mod failback;
mod forwarding;
mod lost_data;
mod moved_groups;
mod positions;
mod rebinding;
pub mod remedies;
mod request_counts;
mod staging_copy;
mod swap;
