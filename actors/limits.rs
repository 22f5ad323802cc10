//! Bounds on what clients and other nodes may cost: memory, connections, threads, bytes per second
//! and log lines. `actors/limits/README.md` lists the limits, and what happens at each.

pub(crate) mod budgets;
pub(crate) mod descriptors;
pub mod memory;
pub(crate) mod sizes;

pub mod admission;
pub(crate) mod audit_log;
pub(crate) mod in_flight;
pub(crate) mod log_limit;
pub(crate) mod pending_logins;
pub(crate) mod quota_usage;
pub(crate) mod request_size;
pub(crate) mod slow_accounts;
pub(crate) mod throttled_rate;
