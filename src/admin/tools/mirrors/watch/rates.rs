//! Estimates how fast partitions grow and are copied, from a window of recent samples. It reads no
//! clock.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use operations::rows::PartitionRow;

/// Rates are averages over this time.
const WINDOW: Duration = Duration::from_secs(10);

/// The window for a partition of which nothing was copied in [`WINDOW`]: a throttled copy advances
/// by whole batches, which can take minutes each.
const SLOW_WINDOW: Duration = Duration::from_secs(600);

/// Interval between the samples that are kept for slow copies.
const SLOW_PERIOD: Duration = Duration::from_secs(60);

type Key = (String, String, i32);

/// The end offsets of a partition.
#[derive(Clone, Copy, Debug)]
struct Ends {
    source: i64,
    destination: i64,
}

/// The end offsets of all partitions at one time.
type Sample = (Instant, BTreeMap<Key, Ends>);

/// Recent samples of all partitions' end offsets.
#[derive(Debug, Default)]
pub struct Rates {
    samples: VecDeque<Sample>,
    /// Fewer samples from a longer time.
    slow: VecDeque<Sample>,
}

/// Records per second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Rate {
    /// Written to the source.
    pub written: f64,
    /// Copied from it.
    pub copied: f64,
}

impl Rates {
    /// Adds a sample, and forgets those before the window.
    pub fn add(&mut self, now: Instant, rows: &[PartitionRow]) {
        while self.samples.len() > 1
            && self.samples.get(1).is_some_and(|(time, _)| *time + WINDOW <= now)
        {
            self.samples.pop_front();
        }
        let ends = rows.iter().filter_map(|row| {
            Some((
                key(row),
                Ends { source: row.source.end_offset?, destination: row.destination.end_offset? },
            ))
        });
        let sample = (now, ends.collect::<BTreeMap<Key, Ends>>());
        if self.slow.back().is_none_or(|(time, _)| *time + SLOW_PERIOD <= now) {
            while self.slow.front().is_some_and(|(time, _)| *time + SLOW_WINDOW <= now) {
                self.slow.pop_front();
            }
            self.slow.push_back(sample.clone());
        }
        self.samples.push_back(sample);
    }

    /// The rate of a partition; `None` until there are two samples of both of its ends.
    pub fn of(&self, row: &PartitionRow) -> Option<Rate> {
        let latest = self.since(&self.samples, row)?;
        let is_slow = latest.copied <= 0.0 && row.lag.is_some_and(|lag| lag > 0);
        Some(if is_slow { self.since(&self.slow, row).unwrap_or(latest) } else { latest })
    }

    /// The average since the first of these samples.
    fn since(&self, samples: &VecDeque<Sample>, row: &PartitionRow) -> Option<Rate> {
        let key = key(row);
        let known = |(time, ends): &Sample| Some((*time, *ends.get(&key)?));
        let (first, old) = samples.iter().find_map(known)?;
        let (last, new) = self.samples.iter().rev().find_map(known)?;
        let seconds = last.duration_since(first).as_secs_f64();
        let rate = |old: i64, new: i64| count(new.saturating_sub(old).max(0)) / seconds;
        (seconds > 0.0).then(|| Rate {
            written: rate(old.source, new.source),
            copied: rate(old.destination, new.destination),
        })
    }
}

fn key(row: &PartitionRow) -> Key {
    (row.mirror.clone(), row.topic.clone(), row.partition)
}

/// A number of records as a float. More than 2³² of them count as that many.
pub fn count(records: i64) -> f64 {
    f64::from(u32::try_from(records.max(0)).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use operations::rows::row;

    use super::*;

    fn at(source_offset: i64, destination_offset: i64) -> PartitionRow {
        row("t", 0, 0).with(|row| {
            row.source.end_offset = Some(source_offset);
            row.destination.end_offset = Some(destination_offset);
        })
    }

    #[test]
    fn rates_are_averages_over_the_window() {
        let mut rates = Rates::default();
        let start = Instant::now();
        let second = Duration::from_secs(1);
        assert_eq!(rates.of(&at(0, 0)), None);
        rates.add(start, &[at(0, 0).with(|row| row.source.end_offset = None)]);
        rates.add(start + second, &[at(1_000, 0)]);
        assert_eq!(rates.of(&at(0, 0)), None);
        rates.add(start + 3 * second, &[at(1_200, 800)]);
        assert_eq!(rates.of(&at(0, 0)), Some(Rate { written: 100.0, copied: 400.0 }));
        for index in 4..40 {
            rates.add(start + index * second, &[at(1_200, 800)]);
        }
        assert_eq!(rates.of(&at(0, 0)), Some(Rate::default()), "the old samples are forgotten");
        assert!(rates.samples.len() < 13);
    }

    #[test]
    fn a_copy_that_advances_once_a_minute_still_has_a_rate() {
        let mut rates = Rates::default();
        let start = Instant::now();
        let at = |copied| PartitionRow { lag: Some(1_000 - copied), ..at(1_000, copied) };
        for index in 0..900 {
            let now = start + Duration::from_secs(2 * index);
            rates.add(now, &[at(i64::try_from(index).unwrap() / 30 * 10)]);
        }
        // Ten records a minute.
        let copied = rates.of(&at(299)).unwrap().copied;
        assert!((0.1..0.3).contains(&copied), "{copied}");
        assert!(rates.slow.len() < 12);
    }
}
