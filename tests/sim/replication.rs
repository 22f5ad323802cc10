//! What replication promises: who leads, what is committed, and how replicas move.

mod acknowledged_is_kept;
mod deleted_records;
mod eligible_replicas;
mod fetchers;
mod follower_reads;
mod min_isr;
mod reassignments;
mod throttles;
