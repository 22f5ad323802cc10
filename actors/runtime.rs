//! The runtime of all actors: threads, tasks, time, randomness, messages and logging.

pub(crate) mod batcher;
pub mod clock;
pub(crate) mod counter;
pub mod crash_point;
pub mod entropy;
pub(crate) mod join;
pub mod log_levels;
pub(crate) mod login_threads;
pub(crate) mod mailbox;
pub(crate) mod retries;
pub mod runtimes;
pub(crate) mod tasks;
