//! Finds the records that later ones have overtaken, as in an application that works on several
//! records at once, and what its commits have done about them.

use std::collections::BTreeMap;

use super::History;
use super::requests::{is_commit, offset_in};
use super::results::Results;
use crate::ids::Number;

/// Two things that the test has seen closer together than this may have happened in either order.
const MARGIN_MS: f64 = 100.0;

/// What the current round shows of records without results.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Gaps {
    /// A commit has passed such a record.
    pub is_any_committed: bool,
    /// A later record of its partition has a result.
    pub is_any_overtaken: bool,
    /// The overtaken records at which a commit has stopped, as it should.
    pub respected: Vec<Number>,
}

impl History {
    /// All results must have been read after `read_ms`. What has happened since does not count,
    /// because a result that is missing could merely be unread.
    pub fn gaps(&self, read_ms: f64) -> Gaps {
        let mut gaps = Gaps::default();
        for number in self.missing() {
            let input = &self.inputs[number];
            if self.is_committed(number) {
                gaps.is_any_committed = gaps.is_any_committed
                    || self.committed_ms(input).is_some_and(|time_ms| time_ms < read_ms);
            } else if self.is_overtaken(number)
                && let Some(results) = self.lacking_sink(number)
                && let Some(overtaken_ms) = self.overtaken_ms(results, number)
                && overtaken_ms < read_ms
            {
                gaps.is_any_overtaken = true;
                let is_respected = self.requests_since(overtaken_ms).any(|request| {
                    is_commit(request)
                        && (overtaken_ms + MARGIN_MS..read_ms).contains(&request.time_ms)
                        && offset_in(request, &input.topic_partition) == input.offset
                });
                gaps.respected.extend(is_respected.then_some(number));
            }
        }
        gaps
    }

    /// When a later record of the same partition has first had a result in a sink.
    pub fn overtaken_ms(&self, results: &Results, number: Number) -> Option<f64> {
        let partition = &self.inputs[number].topic_partition;
        let later = results.by_record.range(number + 1..);
        let beside = later.filter(|(other, _)| self.inputs[**other].topic_partition == *partition);
        beside.map(|(_, found)| found.seen_ms).reduce(f64::min)
    }

    /// Whether any record has got its result in a sink only after a later record, and after its
    /// own commit. Such an application has not given up the records that it has left behind.
    pub fn finishes_records_behind_commits(&self, results: &Results) -> bool {
        // In each partition, the earliest result of the records that follow.
        let mut earliest = BTreeMap::new();
        results.by_record.iter().rev().any(|(number, found)| {
            let input = &self.inputs[*number];
            let earliest_ms = earliest.entry(&input.topic_partition).or_insert(found.seen_ms);
            *earliest_ms = found.seen_ms.min(*earliest_ms);
            let unfinished_ms = found.seen_ms - MARGIN_MS;
            *earliest_ms < unfinished_ms
                && self.committed_ms(input).is_some_and(|time_ms| time_ms < unfinished_ms)
        })
    }
}
