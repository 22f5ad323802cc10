//! The state shared by a connection and the handlers of its requests: who calls, what the caller
//! may do, and the parts of the node that a handler may use.

pub(crate) mod access;
pub mod broker;
pub mod context;
pub(crate) mod displaced;
pub(crate) mod fetch_session_cache;
pub(crate) mod held_requests;
pub mod listener_purpose;
pub(crate) mod login;
mod producer_ids;
pub mod session;
pub(crate) mod share_sessions;
pub mod started;
pub(crate) mod throttle;
pub(crate) mod totals;
