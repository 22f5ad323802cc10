//! The APIs that write, read and delete the records of partitions.

pub(crate) mod delete_records;
pub(crate) mod describe_log_dirs;
pub(crate) mod epochs;
pub(crate) mod fetch;
mod follower_rules;
pub(crate) mod list_offsets;
pub(crate) mod produce;
pub(crate) mod repair_partition;
pub(crate) mod replication_stream;
pub(crate) mod serving_replica;
