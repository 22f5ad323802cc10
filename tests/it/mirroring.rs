//! Mirroring between clusters in the test process. `commands` has the requests of an operator that
//! these tests share.

pub mod commands;
mod compacted;
#[cfg(feature = "cli")]
mod compatibility;
mod deleted_topic;
mod disguise;
mod epochs;
mod failback;
mod later_drafts;
mod life;
mod log_start;
mod min_isr;
mod refusals;
mod rounds;
mod same_epochs;
mod standby;
mod started_again;
#[cfg(debug_assertions)]
mod successors;
mod supervision;
mod sync;
mod topologies;
mod transactions;
