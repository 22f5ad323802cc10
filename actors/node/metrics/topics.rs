//! Combines the values of a topic's partitions into one series, because a large cluster has more
//! partitions than most installations of Prometheus want to store.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::ids::PartitionIndex;
use tokio::time::Instant;

/// How long a counter is remembered after its last partition has left the node.
const COUNTER_RETENTION: Duration = Duration::from_secs(6 * 3_600);

/// The granularity of a scrape's series.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Detail {
    /// Each topic. The series have no label `partition`.
    #[default]
    Topic,
    /// Each partition.
    Partition,
}

/// How the value of a topic follows from the values of its partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Aggregation {
    /// The sum, which is unknown if the value of any partition is unknown.
    Sum,
    /// The largest known value, so that a silent partition does not hide a slow one.
    Maximum,
    /// The sum of the increases. See [`TopicCounters`].
    Counter,
}

/// The name of a metric, and the values of its labels apart from `partition`.
pub type SeriesKey = (&'static str, Vec<String>);

/// A partition and its value, if that is known.
pub type PartitionSample = (PartitionIndex, Option<f64>);

/// Keeps the counters of topics from one scrape to the next.
///
/// A plain sum would fall when a partition moves to another node. Prometheus would take that for a
/// restart, and count all that remains as an increase, which would raise false alerts.
#[derive(Debug, Default)]
pub struct TopicCounters(BTreeMap<SeriesKey, TopicCounter>);

#[derive(Debug)]
struct TopicCounter {
    total: f64,
    last_values: BTreeMap<PartitionIndex, f64>,
    updated_at: Instant,
}

impl Aggregation {
    /// The value of a topic, if it is known.
    pub fn apply(
        self,
        key: &SeriesKey,
        samples: &[PartitionSample],
        counters: &mut TopicCounters,
    ) -> Option<f64> {
        let values = samples.iter().map(|(_, value)| *value);
        match self {
            Aggregation::Sum => values.sum(),
            Aggregation::Maximum => values.flatten().reduce(f64::max),
            Aggregation::Counter => Some(counters.update(key, samples)),
        }
    }
}

impl TopicCounters {
    fn update(&mut self, key: &SeriesKey, samples: &[PartitionSample]) -> f64 {
        let updated_at = Instant::now();
        let new = TopicCounter { total: 0.0, last_values: BTreeMap::new(), updated_at };
        let counter = self.0.entry(key.clone()).or_insert(new);
        counter.updated_at = updated_at;
        for &(partition, value) in samples {
            let Some(value) = value else { continue };
            let last = counter.last_values.insert(partition, value).unwrap_or(0.0);
            // A partition whose value has fallen has begun again at zero.
            counter.total += if value < last { value } else { value - last };
        }
        counter.total
    }

    /// Forgets the counters that no scrape has reported for a long time.
    pub fn remove_expired(&mut self) {
        self.0.retain(|_, counter| counter.updated_at.elapsed() < COUNTER_RETENTION);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: SeriesKey = ("copied_total", Vec::new());

    fn count(counters: &mut TopicCounters, values: &[(i32, f64)]) -> Option<f64> {
        let samples = values.iter().map(|&(index, value)| (PartitionIndex(index), Some(value)));
        Aggregation::Counter.apply(&KEY, &samples.collect::<Vec<_>>(), counters)
    }

    #[test]
    fn unknown_partition_hides_the_sum_but_not_the_maximum() {
        let samples = [(0, Some(2.0)), (1, Some(3.0)), (2, None)];
        let samples = samples.map(|(index, value)| (PartitionIndex(index), value));
        let counters = &mut TopicCounters::default();
        assert_eq!(Aggregation::Sum.apply(&KEY, &samples[..2], counters), Some(5.0));
        assert_eq!(Aggregation::Sum.apply(&KEY, &samples, counters), None);
        assert_eq!(Aggregation::Maximum.apply(&KEY, &samples, counters), Some(3.0));
        assert_eq!(Aggregation::Maximum.apply(&KEY, &samples[2..], counters), None);
    }

    #[test]
    fn counter_neither_falls_nor_jumps_when_a_partition_leaves_and_returns() {
        let counters = &mut TopicCounters::default();
        assert_eq!(count(counters, &[(0, 10.0), (1, 20.0)]), Some(30.0));
        assert_eq!(count(counters, &[(0, 10.0)]), Some(30.0));
        assert_eq!(count(counters, &[(0, 11.0), (1, 20.0)]), Some(31.0));
        assert_eq!(count(counters, &[(0, 11.0), (1, 2.0)]), Some(33.0));
    }

    #[tokio::test(start_paused = true)]
    async fn counter_of_a_topic_that_is_gone_expires() {
        let counters = &mut TopicCounters::default();
        count(counters, &[(0, 10.0)]);
        counters.remove_expired();
        assert_eq!(counters.0.len(), 1);
        tokio::time::advance(COUNTER_RETENTION).await;
        counters.remove_expired();
        assert!(counters.0.is_empty());
    }
}
