//! `heliograph chaos test`: runs a user's application against a private cluster, aims faults at
//! it, and explains what it has lost.
//!
//! A [`session`] is a series of rounds, each with one [`scenario`]. The [`stage`] writes the input
//! and records what happens in a [`history`]. The [`judge`] and the [`explanation`] are pure
//! functions of that history.

mod options;
mod scenario;
mod session;

mod application;
mod cluster_file;
mod encoding;
mod process;
mod samples;
mod scenarios;
mod stage;

mod explanation;
mod history;
mod judge;
mod report;

pub use options::Options;
pub use session::run;
