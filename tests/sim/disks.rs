//! Disks that fail, damage records or lose them.

mod damaged_batches;
mod damaged_bytes;
mod damaged_headers;
mod failing_logs;
mod full_disks;
mod full_metadata_disk;
mod lost_records;
mod power_loss;
mod restored_nodes;
