//! The parts of `heliograph chaos test`.

pub mod application;
pub mod explanation;
pub mod history;
pub mod judge;
pub mod options;
pub mod process;
pub mod samples;
pub mod scenario;
pub mod scenarios;
pub mod stage;
