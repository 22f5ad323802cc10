//! How many replicas the coordinators' topics should have. Brokers warn by this rule, and
//! `heliograph rebalance` adds replicas by it.

pub(crate) const CONSUMER_OFFSETS: &str = "__consumer_offsets";

/// The internal topics, each with the setting for its replication factor.
pub const FACTOR_SETTINGS: [(&str, &str); 4] = [
    (CONSUMER_OFFSETS, "offsets.topic.replication.factor"),
    ("__transaction_state", "transaction.state.log.replication.factor"),
    ("__mirror_state", "mirror.topic.replication.factor"),
    ("__share_group_state", "share.coordinator.state.topic.replication.factor"),
];

/// How many replicas an internal topic should have. A setting of 1 counts as the default: a single
/// node needs it, so its file still has it when others join.
pub fn wanted_replicas(setting: i32, brokers: usize) -> usize {
    usize::try_from(setting).ok().filter(|setting| *setting > 1).unwrap_or(3).min(brokers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setting_above_one_is_respected_as_far_as_there_are_brokers() {
        assert_eq!([1, 2, 3, 4, 5].map(|setting| wanted_replicas(setting, 4)), [3, 2, 3, 4, 4]);
        assert_eq!([1, 2].map(|brokers| wanted_replicas(1, brokers)), [1, 2]);
    }
}
