//! Consumer groups (KIP-848), in which the coordinator assigns the partitions.

mod assignor;
mod classic_members;
mod describe;
mod group;
mod heartbeat;
mod member;
mod migration;
mod records;
mod target;

pub use assignor::Assignor;

pub(super) use group::{Consumer, ConsumerGroup};

/// The limits of consumer groups, each with the name of its Kafka setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerLimits {
    /// `group.consumer.max.size`
    pub group_size_max: usize,
    /// `group.consumer.assignors`; the first is the default.
    pub assignors: Vec<Assignor>,
    /// `group.consumer.migration.policy`: a classic group with members may become a consumer
    /// group.
    pub allows_upgrade: bool,
    /// A consumer group with members may become a classic group.
    pub allows_downgrade: bool,
    /// `group.consumer.regex.refresh.interval.ms`
    pub regex_refresh_interval_ms: i32,
}

impl Default for ConsumerLimits {
    fn default() -> ConsumerLimits {
        ConsumerLimits {
            group_size_max: usize::MAX,
            assignors: vec![Assignor::Uniform, Assignor::Range],
            allows_upgrade: true,
            allows_downgrade: true,
            regex_refresh_interval_ms: 600_000,
        }
    }
}

#[cfg(test)]
mod tests {
    mod assignor;
    mod ownership;
}
