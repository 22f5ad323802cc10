//! How long a partition must not grow before a drain assumes its producers have left. Unless the
//! operator chose a period, it follows the gaps between the partition's latest batches.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::ids::TopicPartition;

use super::QUIET_PERIOD_MIN;
use super::activity::QuietPeriod;
use crate::rows::PartitionRow;

const QUIET_PERIOD_MAX: Duration = Duration::from_secs(60);

/// The quiet periods of a drain.
#[derive(Default)]
pub struct QuietPeriods {
    chosen: Option<Duration>,
    partitions: BTreeMap<(String, i32), Gap>,
}

/// The longest gap between a partition's latest batches.
#[derive(Default)]
struct Gap {
    /// `None` until a leader here has reported one.
    length: Option<Duration>,
    /// The high watermark at which it was measured.
    measured_at: Option<i64>,
    /// The high watermark at the last sample.
    last_end: Option<i64>,
    /// Whether to measure it. That reads the log, so it waits until the log stops growing.
    is_due: bool,
}

impl Gap {
    /// Twice the gap, because producers are not punctual, rounded up to whole seconds.
    fn period(&self) -> Option<Duration> {
        let period = self.length?.saturating_mul(2) + Duration::from_millis(999);
        Some(Duration::from_secs(period.as_secs()).clamp(QUIET_PERIOD_MIN, QUIET_PERIOD_MAX))
    }
}

impl QuietPeriods {
    /// `chosen` is `--quiet-period`.
    pub fn new(chosen: Option<Duration>) -> QuietPeriods {
        QuietPeriods { chosen, partitions: BTreeMap::new() }
    }

    /// Updates the gaps from a new sample of the partitions that are to be stopped.
    pub fn update<'a>(&mut self, rows: impl Iterator<Item = &'a PartitionRow>) {
        if self.chosen.is_some() {
            return;
        }
        let mut earlier = std::mem::take(&mut self.partitions);
        for row in rows {
            let key = (row.topic.clone(), row.partition);
            let end = row.destination.high_watermark;
            let mut gap = earlier.remove(&key).unwrap_or_default();
            // In the log, forwarded writes would hide the gaps of direct ones.
            let forwarding = row.forwarding.as_ref().filter(|status| status.forwarded_records > 0);
            let gap_ms = forwarding
                .map_or(row.destination.write_gap_ms, |status| Some(status.direct_gap_ms));
            if let Some(Ok(millis)) = gap_ms.map(u64::try_from) {
                gap.length = Some(Duration::from_millis(millis));
                gap.measured_at = end;
            }
            gap.is_due =
                gap.measured_at != end && gap.last_end.is_none_or(|last| Some(last) == end);
            gap.last_end = end;
            self.partitions.insert(key, gap);
        }
    }

    /// The topics whose gaps the next sample must measure.
    pub fn topics_to_measure(&self) -> Vec<String> {
        let due = self.partitions.iter().filter(|(_, gap)| gap.is_due);
        due.map(|((topic, _), _)| topic).collect::<BTreeSet<_>>().into_iter().cloned().collect()
    }

    /// The period for groups, and the shortest for a partition.
    pub fn shortest(&self) -> Duration {
        self.chosen.unwrap_or(QUIET_PERIOD_MIN)
    }

    /// The period of a partition: the longest possible until its latest batches are measured.
    pub fn of(&self, topic: &str, partition: i32) -> Duration {
        let gap = self.partitions.get(&(topic.to_owned(), partition));
        let current = gap.filter(|gap| gap.measured_at == gap.last_end);
        self.chosen.or_else(|| current?.period()).unwrap_or(QUIET_PERIOD_MAX)
    }

    /// The longest period that is known, and the partitions that need it.
    pub fn longest(&self) -> QuietPeriod {
        let longest = self.partitions.values().filter_map(Gap::period).max();
        let length = longest.unwrap_or(self.shortest());
        let slowest = self.select(|gap| length > self.shortest() && gap.period() == longest);
        QuietPeriod { length, slowest }
    }

    /// The partitions whose producers may be slower than the longest period.
    pub fn rarely_written(&self) -> Vec<TopicPartition> {
        self.select(|gap| gap.length.is_some_and(|length| length >= QUIET_PERIOD_MAX))
    }

    fn select(&self, is_selected: impl Fn(&Gap) -> bool) -> Vec<TopicPartition> {
        let selected = self.partitions.iter().filter(|(_, gap)| is_selected(gap));
        selected.map(|((topic, partition), _)| TopicPartition::new(topic, *partition)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::{known, row};

    fn sample(periods: &mut QuietPeriods, high_watermark: i64, write_gap_ms: i64) -> u64 {
        let mut row = row("a", 0, 0);
        row.destination.high_watermark = Some(high_watermark);
        row.destination.write_gap_ms = known(write_gap_ms);
        periods.update([row].iter());
        periods.of("a", 0).as_secs()
    }

    #[test]
    fn period_is_twice_the_gap_between_a_second_and_a_minute() {
        let mut periods = QuietPeriods::new(None);
        let seconds = [0, 2_900, 45_000].map(|gap| sample(&mut periods, 1, gap));
        assert_eq!((seconds, periods.rarely_written()), ([1, 6, 60], Vec::new()));
        let slowest = vec![TopicPartition::new("a", 0)];
        assert_eq!(periods.longest(), QuietPeriod { length: Duration::from_secs(60), slowest });
        assert_eq!(sample(&mut periods, 1, i64::MAX), 60);
        assert_eq!(periods.rarely_written(), [TopicPartition::new("a", 0)]);
    }

    #[test]
    fn gap_is_measured_again_once_the_log_stops_growing() {
        let mut periods = QuietPeriods::new(None);
        let mut step =
            |end, gap| (sample(&mut periods, end, gap), periods.topics_to_measure().len());
        let steps =
            [step(1, -1), step(1, 0), step(1, -1), step(2, -1), step(2, -1), step(2, 3_000)];
        assert_eq!(steps, [(60, 1), (1, 0), (1, 0), (60, 0), (60, 1), (6, 0)]);
    }

    #[test]
    fn chosen_period_needs_no_measurement() {
        let mut periods = QuietPeriods::new(Some(Duration::from_secs(2)));
        assert_eq!((sample(&mut periods, 1, -1), periods.topics_to_measure().len()), (2, 0));
        assert_eq!(
            periods.longest(),
            QuietPeriod { length: Duration::from_secs(2), slowest: Vec::new() }
        );
    }
}
