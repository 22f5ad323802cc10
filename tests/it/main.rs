//! Integration tests: whole clusters, real sockets, temporary directories.

#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::wildcard_enum_match_arm,
    reason = "all of it is tests: what fails here fails a test"
)]

mod fixture;

mod acls;
mod admin_apis;
mod among_brokers;
mod cluster;
mod damaged_replica;
mod data_directories;
mod demo;
mod first_requests;
mod first_start;
mod library;
mod mirroring;
mod mutation_quota;
mod replication;
mod scenarios;
mod serving;
mod supervision;
mod topics;
mod transactions;
