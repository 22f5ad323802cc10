//! Two clusters with a mirror between them, their applications, and their operator. Start with
//! `pair`, which runs a test on two clusters, and `site`, which is one of them.

pub mod any_topic;
pub mod clients;
pub mod connection;
pub mod group_requests;
pub mod kafka_tools;
pub mod laptop;
pub mod operator;
pub mod pair;
pub mod site;
pub mod site_client;
pub mod tool;
pub mod workload;
