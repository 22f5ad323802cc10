//! The parts of `heliograph chaos test`.

pub mod explanation;
pub mod history;
pub mod judge;
pub mod scenario;
