//! Everything that runs: the actors of a node and the server side of a connection.
//!
//! This is the only crate that names ractor. Decisions live in the pure crates; the actors here
//! translate, execute and wait. `actors/README.md` draws their tree.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "wire enums have some hundred variants, and a handler matches one; the lint stays on \
              for our own state machines, in mirror, raft and storage"
)]
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "a test awaits its own tasks"))]

// The layers, from the top: a module uses only those below it, which tests/tidy checks. Blank
// lines keep rustfmt from sorting them.

pub mod process;

pub mod node;

pub mod connection;

pub mod api;

pub mod request;

pub mod mirrors;

mod shares;

pub mod coordinators;

mod replicas;

mod controller;

pub mod partition;

pub mod host;

pub mod supervision;

pub mod journal;

pub mod limits;

pub mod runtime;

mod error;

#[cfg(test)]
mod test_nodes;

pub use error::Error;
