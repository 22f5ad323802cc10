//! The names of the internal topics.

/// The topic that holds the state of group coordinators.
pub const CONSUMER_OFFSETS: &str = "__consumer_offsets";
/// The topic that holds the state of mirror coordinators.
pub const MIRROR_STATE: &str = "__mirror_state";
/// The topic that holds the state of transaction coordinators.
pub const TRANSACTION_STATE: &str = "__transaction_state";
/// The topic that holds the state of share coordinators.
pub const SHARE_GROUP_STATE: &str = "__share_group_state";

/// Whether this is an internal topic. Clients cannot write to it, and it is not mirrored: its
/// records refer to offsets, epochs and producers of their own cluster.
pub fn is_internal(topic: &str) -> bool {
    matches!(topic, CONSUMER_OFFSETS | MIRROR_STATE | TRANSACTION_STATE | SHARE_GROUP_STATE)
}
