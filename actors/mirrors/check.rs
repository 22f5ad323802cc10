//! Collects facts about a mirror and its source. Rates none of them:
//! `src/broker/mirror/standby/verdict.rs` does.

pub(super) mod availability;
pub(crate) mod certificates;
pub(crate) mod comparison;
pub(crate) mod coordinators;
pub(crate) mod source_check;
pub(crate) mod watch;
