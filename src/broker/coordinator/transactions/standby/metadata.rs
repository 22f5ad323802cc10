//! The metadata that a transaction coordinator needs about the mirrors that forward transactions.

use protocol::ids::TopicPartition;

/// The standby's part of [`crate::transactions::TransactionMetadata`].
pub trait StandbyMetadata {
    /// The running mirror whose `mirror.transactional.ids` matches the id.
    fn forwarding_mirror(&self, transactional_id: &str) -> Option<String>;

    /// False once a stop of all of the mirror's topics has been requested.
    fn is_mirror_running(&self, mirror: &str) -> bool;

    /// Whether the mirror forwards writes to the partition.
    fn is_forwarded(&self, mirror: &str, partition: &TopicPartition) -> bool;

    /// Whether a drain holds the mirror's new transactions.
    fn is_draining(&self, mirror: &str) -> bool;
}
