//! The schema registry of `dev`. It serves the REST API of Confluent's registry, and keeps its
//! state in the topic `_schemas`.

// The running part.
mod access;
mod http;
mod log;
mod registry;
mod store;

// The rules, which are pure code.
pub mod error;
mod guid;
pub mod record;
pub mod rest;
pub mod state;

pub use error::Error;
pub use log::TOPIC;
pub use record::{Record, Reference};
pub use registry::{Options, Registry};
pub use state::{NewSchema, RegistryDecision, RegistryState, Version};
