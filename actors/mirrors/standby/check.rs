//! Collects facts about a mirror and its source. Rates none of them:
//! `src/broker/mirror/standby/verdict.rs` does.

pub(in crate::mirrors) mod availability;
mod certificates;
pub(crate) mod comparison;
pub(crate) mod coordinators;
pub(crate) mod settings_cache;
pub(crate) mod watch;
