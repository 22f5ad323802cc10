//! Puts the standby's plans and results into words, so that its commands and the console say the
//! same. The words that `kafka-mirrors` needs too are in the crate `wording`.

pub mod applications;
pub mod automatic_failover;
pub mod direct_clients;
pub mod failback;
pub mod failover;
pub mod remedy;
pub mod status;
pub mod switchover;
