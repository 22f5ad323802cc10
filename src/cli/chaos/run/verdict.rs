//! Compares what the clients of `--check` observed with what the topic holds in the end.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;

use crate::workload::{WorkloadEntry, WorkloadHistory};

const EXAMPLES_MAX: usize = 5;
const PASSED: &str = "\
Only the cluster was checked, and it PASSED: it has every record that it
acknowledged to this command, once and in order.
Your application was NOT checked. It may have lost or repeated records.";

/// Counts of records, over all partitions.
#[derive(Debug, Default, Serialize)]
pub struct Verdict {
    pub passed: bool,
    /// What the verdict is about.
    checked: &'static str,
    topic: String,
    acknowledged: usize,
    consumed: usize,
    /// Acknowledged, but not in the log.
    lost: usize,
    /// Copies beyond the first.
    duplicated: usize,
    /// After a record that was sent later, or not at the acknowledged offset.
    reordered: usize,
    /// Consumed, but no longer at that offset.
    dirty_reads: usize,
    /// In the log, but never sent.
    corrupt: usize,
    longest_outage_ms: u128,
    write_errors: BTreeMap<String, u64>,
    /// Where some of the violations begin.
    examples: Vec<String>,
}

impl Verdict {
    pub fn new(topic: &str) -> Verdict {
        Verdict { passed: true, checked: "cluster", topic: topic.to_owned(), ..Verdict::default() }
    }

    /// Judges one partition. `log` is its final content, by offset.
    pub fn add(&mut self, partition: i32, history: &WorkloadHistory, log: &[WorkloadEntry]) {
        let mut stored = BTreeSet::new();
        let [mut lost, mut duplicated, mut reordered, mut corrupt] = [const { Vec::new() }; 4];
        for &(offset, number) in log {
            if number >= history.sent {
                corrupt.push(offset);
            } else if !stored.insert(number) {
                duplicated.push(offset);
            } else if stored.last() != Some(&number) {
                reordered.push(offset);
            }
        }
        let is_gone = |entry: &&WorkloadEntry| log.binary_search(entry).is_err();
        for (offset, number) in history.acknowledged.iter().filter(is_gone) {
            let violations = if stored.contains(number) { &mut reordered } else { &mut lost };
            violations.push(*offset);
        }
        let dirty = history.consumed.iter().filter(is_gone).map(|(offset, _)| *offset).collect();
        for (name, total, offsets) in [
            ("lost", &mut self.lost, lost),
            ("duplicated", &mut self.duplicated, duplicated),
            ("reordered", &mut self.reordered, reordered),
            ("dirty reads", &mut self.dirty_reads, dirty),
            ("corrupt", &mut self.corrupt, corrupt),
        ] {
            let Some(first) = offsets.first() else { continue };
            let count = offsets.len();
            *total += count;
            self.passed = false;
            self.examples
                .push(format!("partition {partition}: {count} {name} from offset {first}"));
        }
        self.examples.truncate(EXAMPLES_MAX);
        self.acknowledged += history.acknowledged.len();
        self.consumed += history.consumed.len();
        self.longest_outage_ms = self.longest_outage_ms.max(history.longest_outage.as_millis());
        for (error, count) in &history.write_errors {
            *self.write_errors.entry(error.clone()).or_default() += count;
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f)?;
        for (name, count) in [
            ("acknowledged", self.acknowledged),
            ("consumed", self.consumed),
            ("lost", self.lost),
            ("duplicated", self.duplicated),
            ("reordered", self.reordered),
            ("dirty reads", self.dirty_reads),
            ("corrupt", self.corrupt),
        ] {
            writeln!(f, "{name:<14} {count:>8}")?;
        }
        writeln!(f, "longest outage {:>8} ms", self.longest_outage_ms)?;
        let mut label = "write errors";
        for (error, count) in &self.write_errors {
            writeln!(f, "{:<14} {count:>8} {error}", std::mem::take(&mut label))?;
        }
        if self.passed {
            return writeln!(f, "\n{PASSED}");
        }
        writeln!(f, "\nVIOLATION in topic {}", self.topic)?;
        writeln!(f, "The topic was not deleted, so you can inspect these problems:")?;
        writeln!(f, "  {}", self.examples.join("\n  "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lost, duplicated, reordered, dirty reads and corrupt, of three records sent.
    fn violations(
        acknowledged: &[WorkloadEntry],
        consumed: &[WorkloadEntry],
        log: &[u64],
    ) -> [usize; 5] {
        let acknowledged = acknowledged.to_vec();
        let consumed = consumed.to_vec();
        let history =
            WorkloadHistory { sent: 3, acknowledged, consumed, ..WorkloadHistory::default() };
        let mut verdict = Verdict::new("topic");
        verdict.add(0, &history, &(0..).zip(log.iter().copied()).collect::<Vec<_>>());
        let Verdict { lost, duplicated, reordered, dirty_reads, corrupt, passed, .. } = verdict;
        let counts = [lost, duplicated, reordered, dirty_reads, corrupt];
        assert_eq!(passed, counts == [0; 5]);
        counts
    }

    #[test]
    fn unacknowledged_record_may_be_present_or_absent() {
        assert_eq!(violations(&[(0, 0), (2, 2)], &[(0, 0), (1, 1)], &[0, 1, 2]), [0; 5]);
        assert_eq!(violations(&[(0, 0), (1, 2)], &[], &[0, 2]), [0; 5]);
    }

    #[test]
    fn each_violation_is_counted_under_its_own_name() {
        assert_eq!(violations(&[(0, 0), (1, 1), (1, 2)], &[], &[0, 2]), [1, 0, 0, 0, 0]);
        assert_eq!(violations(&[(0, 0), (1, 1)], &[], &[0, 1, 0]), [0, 1, 0, 0, 0]);
        assert_eq!(violations(&[(1, 0), (0, 1)], &[], &[1, 0]), [0, 0, 1, 0, 0]);
        assert_eq!(violations(&[(0, 1)], &[], &[0, 1]), [0, 0, 1, 0, 0]);
        assert_eq!(violations(&[(0, 1)], &[(0, 0)], &[1]), [0, 0, 0, 1, 0]);
        assert_eq!(violations(&[(1, 0)], &[], &[9, 0]), [0, 0, 0, 0, 1]);
    }
}
