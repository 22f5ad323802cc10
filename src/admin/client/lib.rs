//! Heliograph's Kafka client: admin calls, a producer, a group member and a reader of partitions.
//! It reaches a cluster only over the wire, and works against Apache Kafka too.
//!
//! It prints nothing and handles no signals: results are returned, and progress goes to callbacks.
//! Its only clock is the runtime's, so that the simulation can run it in virtual time.

pub mod admin;
pub mod divergence;
pub mod member;
pub mod producer;
pub mod topic;

mod error;
pub mod notice;
pub mod settings;
pub mod text;
pub mod wait;

pub use self::error::{
    Error, Result, check, check_code, check_mirror, error_code_name, only, upper_snake_case,
};
