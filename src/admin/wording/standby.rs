//! What `kafka-mirrors` says about a mirror that serves as a standby.

pub mod check;
