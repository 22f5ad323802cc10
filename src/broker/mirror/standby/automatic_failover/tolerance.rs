//! Decides which topics can trigger an automatic failover. The owner of a topic chooses its
//! replicas and its settings. If a fragile topic counted, its owner could make the restart of one
//! broker move everybody's applications.

use std::collections::BTreeMap;

/// The number of replicas that is expected if the source has no default of its own.
const USUAL_REPLICAS: i64 = 3;

/// The settings that decide which faults a topic survives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ToleranceSettings {
    pub replicas: i64,
    pub min_isr: i64,
    pub allows_unclean_election: bool,
    pub flush_messages: i64,
    pub flush_ms: i64,
}

impl ToleranceSettings {
    /// The keys that [`ToleranceSettings::new`] reads.
    pub const KEYS: [&str; 4] =
        ["min.insync.replicas", "unclean.leader.election.enable", "flush.messages", "flush.ms"];

    /// A key without a value has Kafka's built-in default.
    pub fn new<'a>(
        replicas: i64,
        value_of: impl Fn(&str) -> Option<&'a str>,
    ) -> ToleranceSettings {
        let [min_isr, unclean, flush_messages, flush_ms] =
            ToleranceSettings::KEYS.map(|key| value_of(key).unwrap_or_default().trim());
        ToleranceSettings {
            replicas,
            min_isr: min_isr.parse().unwrap_or(1),
            allows_unclean_election: unclean.eq_ignore_ascii_case("true"),
            flush_messages: flush_messages.parse().unwrap_or(i64::MAX),
            flush_ms: flush_ms.parse().unwrap_or(i64::MAX),
        }
    }

    /// How many replicas may fail before writes with acks=all do.
    fn spare_replicas(self) -> i64 {
        self.replicas.saturating_sub(self.min_isr)
    }
}

/// How many replicas a topic must have to count. Many clusters leave `default.replication.factor`
/// at 1 although their topics have three replicas, so that value counts as no default.
#[must_use]
pub fn expected_replicas(default: Option<i64>, brokers: i64) -> i64 {
    default.filter(|replicas| *replicas > 1).unwrap_or(USUAL_REPLICAS.min(brokers))
}

/// Which faults a topic survives as well as one with the source's defaults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tolerance {
    pub stays_writable: bool,
    pub keeps_records: bool,
}

impl Tolerance {
    /// Compares a topic's settings with those that it would have by default.
    #[must_use]
    pub fn of(topic: ToleranceSettings, defaults: ToleranceSettings) -> Tolerance {
        let has_replicas = topic.replicas >= defaults.replicas;
        Tolerance {
            stays_writable: has_replicas && topic.spare_replicas() >= defaults.spare_replicas(),
            keeps_records: has_replicas
                && topic.min_isr >= defaults.min_isr
                && (defaults.allows_unclean_election || !topic.allows_unclean_election)
                && topic.flush_messages <= defaults.flush_messages
                && topic.flush_ms <= defaults.flush_ms,
        }
    }
}

/// The tolerance of each topic whose settings are known, by name.
pub type Tolerances = BTreeMap<String, Tolerance>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_counts_unless_its_own_settings_make_it_more_fragile() {
        let usual = ToleranceSettings {
            min_isr: 2,
            flush_messages: 1,
            flush_ms: 1,
            ..ToleranceSettings::new(3, |_| None)
        };
        for (topic, stays_writable, keeps_records) in [
            (usual, true, true),
            (ToleranceSettings { replicas: 5, min_isr: 3, ..usual }, true, true),
            (ToleranceSettings { replicas: 2, min_isr: 1, ..usual }, false, false),
            (ToleranceSettings { min_isr: 3, ..usual }, false, true),
            (ToleranceSettings { min_isr: 1, ..usual }, true, false),
            (ToleranceSettings { allows_unclean_election: true, ..usual }, true, false),
            (ToleranceSettings { flush_messages: 2, ..usual }, true, false),
            (ToleranceSettings { flush_ms: 2, ..usual }, true, false),
        ] {
            let expected = Tolerance { stays_writable, keeps_records };
            assert_eq!(Tolerance::of(topic, usual), expected, "{topic:?}");
        }
    }

    #[test]
    fn one_replica_is_enough_only_in_a_cluster_of_one_broker() {
        let cases = [(Some(1), 1), (Some(1), 9), (None, 9), (Some(2), 9)];
        let expected = cases.map(|(default, brokers)| expected_replicas(default, brokers));
        assert_eq!(expected, [1, 3, 3, 2]);
    }
}
