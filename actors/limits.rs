//! Bounds on what clients and other nodes may cost: memory, bytes per second and log lines.

pub mod admission;
pub(crate) mod audit_log;
pub(crate) mod log_limit;
pub(crate) mod quota_usage;
pub(crate) mod throttled_rate;
