//! The public interface for Rust tests: a cluster, its controls, and the admin calls of mirroring.

pub mod builder;
pub mod client_files;
pub mod cluster;
mod controls;
pub mod error;
pub mod mirrors;
pub mod security;
pub mod topics;
