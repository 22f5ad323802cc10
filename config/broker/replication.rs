//! The settings of replication within the cluster: the followers' fetches, their throttles, and
//! whether consumers read from followers.

use super::layers::Layers;
use crate::resolved::Resolved;
use crate::schema::SettingKind::{Int, Long, String};
use crate::schema::{SettingKey, Valid};

const FETCHERS: &str = "num.replica.fetchers";
const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
const LEADER_RATE: &str = "leader.replication.throttled.rate";
const LOG_DIRS_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

/// The rates that a throttled reassignment sets.
pub(crate) const RATES: [&str; 3] = [FOLLOWER_RATE, LEADER_RATE, LOG_DIRS_RATE];

/// A rate that limits nothing.
const UNLIMITED: Option<&str> = Some("9223372036854775807");

/// The values of `replica.selector.class`: the names of Kafka's classes.
const LEADER_SELECTOR: &str = "org.apache.kafka.common.replica.LeaderSelector";
const RACK_AWARE_SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// Sorted by name.
pub(super) const KEYS: &[SettingKey] = &[
    SettingKey::new(
        FOLLOWER_RATE,
        Long,
        UNLIMITED,
        "Bytes per second that a broker fetches for the replicas in \
         follower.replication.throttled.replicas. Traffic of in-sync replicas counts towards the \
         limit, but is never delayed.",
    )
    .at_least(0)
    .cluster_wide(),
    SettingKey::new(
        LEADER_RATE,
        Long,
        UNLIMITED,
        "Bytes per second that a broker sends to followers from the replicas in \
         leader.replication.throttled.replicas. Traffic of in-sync followers counts towards the \
         limit, but is never delayed.",
    )
    .at_least(0)
    .cluster_wide(),
    SettingKey::new(
        FETCHERS,
        Int,
        Some("1"),
        "The number of fetchers that a broker runs for each leader that it copies from. If it is \
         unset, there is one for every four of the broker's cores, and at most 8.",
    )
    .valid(Valid::Between(1, 64)),
    SettingKey::new(
        LOG_DIRS_RATE,
        Long,
        UNLIMITED,
        "Has no effect, because a broker has only one log directory. It is accepted because \
         kafka-reassign-partitions sets it.",
    )
    .at_least(0)
    .cluster_wide(),
    SettingKey::new(
        "replica.fetch.backoff.ms",
        Int,
        Some("1000"),
        "How long a follower waits after a failed fetch of a partition.",
    )
    .at_least(0),
    SettingKey::new(
        "replica.fetch.max.bytes",
        Int,
        Some("1048576"),
        "Bytes a follower requests per partition; a larger first batch is still returned whole.",
    )
    .at_least(0),
    SettingKey::new(
        "replica.fetch.min.bytes",
        Int,
        Some("1"),
        "Bytes a leader waits for before it answers a follower's fetch. Above 1, followers keep \
         fetching when they are in sync, and leaders do not stream to them.",
    )
    .at_least(0),
    SettingKey::new(
        "replica.fetch.response.max.bytes",
        Int,
        Some("10485760"),
        "Bytes a follower requests per response.",
    )
    .at_least(0),
    SettingKey::new(
        "replica.fetch.wait.max.ms",
        Int,
        Some("500"),
        "How long a leader waits for replica.fetch.min.bytes.",
    )
    .at_least(0),
    SettingKey::new(
        "replica.lag.time.max.ms",
        Long,
        Some("30000"),
        "A follower that has not caught up for this long leaves the in-sync replicas.",
    )
    .at_least(1),
    SettingKey::new(
        "replica.selector.class",
        String,
        None,
        "With the rack-aware selector, a leader sends a consumer to an in-sync follower whose \
         broker.rack is the consumer's client.rack. Otherwise consumers read from leaders.",
    )
    .valid(Valid::OneOf(&[LEADER_SELECTOR, RACK_AWARE_SELECTOR])),
    SettingKey::new(
        "replica.socket.timeout.ms",
        Int,
        Some("30000"),
        "Timeout for a follower's requests.",
    )
    .at_least(1),
];

/// The number of fetchers for each leader, if the settings or the profile give one.
pub(super) fn fetchers(layers: &Layers, values: &Resolved) -> Option<u8> {
    layers.given(FETCHERS).and_then(|_| u8::try_from(values.number(FETCHERS)).ok())
}

/// Whether leaders send consumers to a follower in their rack.
pub(super) fn selects_by_rack(values: &Resolved) -> bool {
    values.text("replica.selector.class").as_deref() == Some(RACK_AWARE_SELECTOR)
}
