//! Partition logs on disk: their files, their readers, and the writers of each log directory. Uses
//! `std::fs`, no async.
//!
//! Start with [`LogDir`], which queues commands and grants leases. Each log has one writer, which
//! applies the commands to it, and [`ReadView`] serves reads. The other modules hold the log's
//! file formats, the disk they are on, and the rules for producers and epochs.

pub mod lease;
pub mod log_dir;
pub mod read_view;

pub mod config;
pub mod error;
pub mod standby;

mod background;
mod cleaning;
mod command;
mod compaction;
mod last_use;
mod log_id;
mod log_names;
mod log_sync;
mod origin;
mod partition_log;
mod scratch;
mod sealed_segments;
mod set_aside;
mod strays;
mod writer;

mod active_segment;
mod damage_scan;
mod hard_links;
pub mod offset_index;
mod old_bytes;
mod pending_write;
mod scan;
mod segment;
mod summary;
pub mod time_index;

pub mod aborted;
pub mod checkpoint;
mod checkpoints;
pub mod epochs;
pub mod producers;
mod saved_states;

pub mod disk;
pub mod disk_space;
pub mod open_files;

pub use cleaning::{Cleaning, CleaningKind};
pub use compaction::reach::CompactionReach;
pub use config::{CleanupConfig, CompactionConfig, LogConfig, RetentionConfig, TimestampKind};
pub use disk::{Disk, MemoryDisk, ReadMode, Remains};
pub use disk_space::WritePriority;
pub use error::{Error, FileOperation};
pub use lease::{Appended, DeferredReset, Follows, Lease, LogAppend, LogReply, Truncated};
pub use log_dir::{CloseMode, Driver, LogDir, LogDirOptions};
pub use log_id::LogId;
pub use open_files::OpenFiles;
pub use origin::Origin;
pub use partition_log::append::has_records_of;
pub use partition_log::repair::{RepairPlan, Unrestorable};
pub use partition_log::successor::{Successor, WholeSuccessor};
pub use read_view::{
    LogListener, Loss, ReadBatches, ReadUpTo, ReadView, SearchLimits, Serving, ServingRole, Tail,
    TailBudget, TimestampedOffset,
};
pub use scratch::ScratchFile;

/// By default, proptest keeps the seeds of past failures beside the crate's directory.
#[cfg(test)]
fn proptest_config() -> proptest::test_runner::Config {
    use proptest::test_runner::{Config, FileFailurePersistence};
    let seeds = FileFailurePersistence::SourceParallel("storage/proptest-regressions");
    Config { failure_persistence: Some(Box::new(seeds)), ..Config::default() }
}
