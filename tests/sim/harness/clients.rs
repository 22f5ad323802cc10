//! Producers and consumers for any simulated cluster.

pub mod client;
pub mod direct_transport;
pub mod reader;
pub mod transactional_producer;
pub mod writer;
