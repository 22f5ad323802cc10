//! Everything that runs: the actors of a node and the server side of a connection.
//!
//! This is the only crate that names ractor. Decisions live in the pure crates; the actors here
//! translate, execute and wait. `actors/README.md` draws their tree.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "wire enums have some hundred variants, and a handler matches one; the lint stays on \
              for our own state machines, in mirror, raft and storage"
)]

// The layers, from the top: a module uses only those below it, which tests/tidy checks. Blank
// lines keep rustfmt from sorting them.

pub mod dev;

pub mod server;

pub mod http;

pub mod internal_client;

pub mod chaos;

pub mod process;

pub mod cluster;

pub mod node;

pub mod lifecycle;

pub mod edge;

pub mod metrics;

pub mod readiness;

pub mod connection;

pub mod mirrors;

pub mod coordinators;

pub mod replicas;

pub mod metadata_fetcher;

pub mod controller;

pub mod log_manager;

pub mod partition;

pub mod controller_client;

pub mod leader_client;

pub mod reachability;

pub mod folder;

pub mod replication_throttle;

pub mod host;

pub mod replica_reports;

pub mod peers;

pub mod node_security;

pub mod ports;

pub mod faults;

pub mod settings;

pub mod children;

pub mod tree;

pub mod admission;

pub mod quota_usage;

pub mod throttled_rate;

pub mod batcher;

pub mod backoff;

pub mod fetch_session;

pub mod registry;

pub mod part;

pub mod supervision;

pub mod mailbox;

pub mod runtimes;

pub mod log_levels;

pub mod log_limit;

pub mod counter;

pub mod crash_point;

pub mod error;

pub mod entropy;

pub mod clock;

#[cfg(test)]
mod test_nodes;

pub use error::Error;
