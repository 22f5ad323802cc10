//! Chooses which records to compare in order to find where two logs diverge, where their leader
//! epochs agree. The caller reads the logs.

use std::ops::Range;

use protocol::ids::Offset;

use super::Overlap;

/// The factor by which each probe's distance from the end grows, if compaction has removed the
/// last records.
const DISTANCE_FACTOR: i64 = 16;

/// A search among the offsets that two logs have in leader epochs of the same numbers. It compares
/// the last records first, and bisects the offsets only if those differ or have been removed.
#[derive(Clone, Debug)]
pub struct OverlapSearch {
    /// The offsets that are still in question.
    offsets: Range<Offset>,
    next_probe: Offset,
    is_bisecting: bool,
    /// The end of the last records that were found to be the same.
    common_end: Option<Offset>,
    conclusion: Conclusion,
}

/// The next comparison to make.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Probe {
    /// Where to read the other log.
    pub from: Offset,
    /// Records at other offsets do not count.
    pub offsets: Range<Offset>,
}

/// The result of a probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeSample {
    /// The result of the first batch that has an offset in common with our log.
    pub overlap: Overlap,
    /// The offsets of the first batch that was read, if any. No later probe reads it again.
    pub first_batch: Option<Range<Offset>>,
}

/// The result of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conclusion {
    /// The last record that both logs have is the same, or compaction has left no offset with a
    /// record in both.
    Same,
    /// The other log has deleted the records that would decide.
    Deleted,
    /// The last record that both logs have differs.
    Different {
        /// The end of the common records; `None` if the logs differ from the first offset on.
        common_end: Option<Offset>,
    },
}

impl OverlapSearch {
    /// Begins a search among these offsets.
    #[must_use]
    pub fn new(offsets: Range<Offset>) -> OverlapSearch {
        let next_probe = Offset(offsets.end.0.saturating_sub(1));
        OverlapSearch {
            offsets,
            next_probe,
            is_bisecting: false,
            common_end: None,
            conclusion: Conclusion::Same,
        }
    }

    /// The next probe; `None` once the conclusion is final.
    #[must_use]
    pub fn probe(&self) -> Option<Probe> {
        let from = self.next_probe;
        let start = if self.is_bisecting { from } else { self.offsets.start };
        (!self.offsets.is_empty()).then_some(Probe { from, offsets: start..self.offsets.end })
    }

    /// Takes the result of the probe; `None` if its offset is outside the other log.
    pub fn record(&mut self, sample: Option<ProbeSample>) {
        if self.is_bisecting {
            return self.bisect(sample);
        }
        let Range { start, end } = self.offsets;
        match sample.as_ref().map(|sample| sample.overlap) {
            // After a step back, later records have yet to be compared.
            None | Some(Overlap::Same) => {
                self.conclusion = Conclusion::Deleted;
                self.is_bisecting = true;
                self.bisect(sample);
            }
            Some(Overlap::Nothing) if self.next_probe > start => {
                let distance = end.since(self.next_probe).saturating_mul(DISTANCE_FACTOR);
                self.next_probe = start.max(Offset(end.0.saturating_sub(distance)));
            }
            Some(Overlap::Nothing) => self.offsets = end..end,
            Some(Overlap::Different) => {
                self.conclusion = Conclusion::Different { common_end: None };
                self.is_bisecting = true;
                // This probe settles the usual case: two epochs that only share their number.
                self.next_probe = start;
            }
        }
    }

    /// The result of the search so far.
    #[must_use]
    pub fn conclusion(&self) -> Conclusion {
        self.conclusion
    }

    /// Whether the logs differ. The remaining probes only find out where that begins.
    #[must_use]
    fn has_found_difference(&self) -> bool {
        matches!(self.conclusion, Conclusion::Different { .. })
    }

    fn bisect(&mut self, sample: Option<ProbeSample>) {
        let probe = self.next_probe;
        let batch = sample.as_ref().and_then(|sample| sample.first_batch.clone());
        let batch = batch.filter(|batch| batch.contains(&probe)).unwrap_or(probe..probe.next());
        let overlap = sample.map(|sample| sample.overlap);
        match overlap {
            None => self.offsets.start = batch.end,
            Some(Overlap::Same) => {
                self.offsets.start = batch.end.min(self.offsets.end);
                self.common_end = Some(self.offsets.start);
            }
            Some(Overlap::Different | Overlap::Nothing) => self.offsets.end = batch.start,
        }
        if self.has_found_difference() || overlap == Some(Overlap::Different) {
            self.conclusion = Conclusion::Different { common_end: self.common_end };
        } else if self.common_end.is_some() {
            self.conclusion = Conclusion::Same;
        }
        self.next_probe = Offset(self.offsets.start.0.midpoint(self.offsets.end.0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Searches 16 batches of 1,000 records. Returns the conclusion and the number of probes.
    fn search(overlap_of_batch: impl Fn(i64) -> Option<Overlap>) -> (Conclusion, usize) {
        let mut search = OverlapSearch::new(Offset(0)..Offset(16_000));
        let mut probes = 0;
        while let Some(Probe { from, .. }) = search.probe() {
            let batch = from.0 / 1_000;
            let first_batch = Some(Offset(batch * 1_000)..Offset((batch + 1) * 1_000));
            search.record(
                overlap_of_batch(batch).map(|overlap| ProbeSample { overlap, first_batch }),
            );
            probes += 1;
        }
        (search.conclusion(), probes)
    }

    #[test]
    fn equal_or_deleted_logs_need_one_probe() {
        assert_eq!(search(|_| Some(Overlap::Same)), (Conclusion::Same, 1));
        assert_eq!(search(|_| None), (Conclusion::Deleted, 1));
    }

    #[test]
    fn divergence_is_found_by_bisecting_batches_instead_of_offsets() {
        for common in 0..16 {
            let (conclusion, probes) = search(|batch| {
                Some(if batch < common { Overlap::Same } else { Overlap::Different })
            });
            let common_end = (common > 0).then_some(Offset(common * 1_000));
            assert_eq!(conclusion, Conclusion::Different { common_end });
            assert!(probes <= 6, "{probes} probes for {common} common batches");
        }
    }

    #[test]
    fn search_agrees_with_a_linear_comparison_whatever_compaction_has_removed() {
        for (kept, divergence) in
            (0..1 << 10).flat_map(|kept| (0..=10).map(move |at| (kept, 4 * at)))
        {
            let shared: Vec<_> =
                (0..10_i64).filter(|bit| kept & (1 << bit) != 0).map(|bit| 4 * bit + 3).collect();
            let mut search = OverlapSearch::new(Offset(0)..Offset(40));
            while let Some(Probe { from, offsets }) = search.probe() {
                let overlap = match shared.iter().find(|at| (from.0..offsets.end.0).contains(*at))
                {
                    Some(at) if *at < divergence => Overlap::Same,
                    Some(_) => Overlap::Different,
                    None => Overlap::Nothing,
                };
                search.record(Some(ProbeSample { overlap, first_batch: None }));
            }
            let common_end = shared.iter().rfind(|at| **at < divergence).map(|at| Offset(at + 1));
            let differs = shared.last().is_some_and(|at| *at >= divergence);
            let expected =
                if differs { Conclusion::Different { common_end } } else { Conclusion::Same };
            assert_eq!(search.conclusion(), expected, "{shared:?}, divergence {divergence}");
        }
    }

    #[test]
    fn earlier_records_decide_if_compaction_has_removed_the_last() {
        let (conclusion, _) =
            search(|batch| Some(if batch < 3 { Overlap::Different } else { Overlap::Nothing }));
        assert_eq!(conclusion, Conclusion::Different { common_end: None });
        assert_eq!(search(|_| Some(Overlap::Nothing)).0, Conclusion::Same);
    }
}
