//! Parsers for the text of settings files, and for values with a syntax of their own.

pub(crate) mod host_port;
pub mod java_regex;
pub(crate) mod properties;
pub(crate) mod text;
pub(crate) mod throttled_replicas;
