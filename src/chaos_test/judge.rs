//! Decides from a history what to expect, whether the application has caught up, and what it has
//! done wrong.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::history::{History, InputKind, Number, Sink};

/// Until its number of results is known, a record's further results are progress up to this many.
const RESULTS_MAX: u32 = 10;

/// How far the application is with the current round's input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// It has not reached some records yet.
    Behind,
    /// It has committed past records whose results are missing.
    Missing {
        /// Later input has had results, so the missing ones are not merely waiting in a queue.
        is_overtaken: bool,
    },
    CaughtUp,
}

/// Something that is wrong with some records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub kind: FindingKind,
    /// Never empty, and in ascending order.
    pub records: Vec<Number>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum FindingKind {
    /// The group has committed past it, but its result is missing.
    Lost,
    /// The application has not got past it.
    Stuck,
    /// It has more results than without faults.
    Duplicated,
    /// It belongs to an aborted transaction, but has a result.
    AbortedInput,
    /// Its first result precedes that of an earlier record with the same key.
    Reordered,
    /// It is valid, but the application has given up on it.
    DeadLetter,
}

/// Why a sink's results in the round without faults say nothing about single records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unlearnable {
    /// No result has an id.
    NoIds,
    /// Records of one sample have had between so few and so many results.
    Varies(u32, u32),
}

/// For each of `samples` samples, how many results it has had in a sink in the current round.
pub fn learn(history: &History, sink: &Sink, samples: usize) -> Result<Vec<u32>, Unlearnable> {
    let mut counts = vec![BTreeSet::new(); samples];
    for number in history.current() {
        if let InputKind::Valid(sample) = history.inputs[number].kind {
            counts[sample].insert(sink.count(number));
        }
    }
    if counts.iter().flatten().all(|count| *count == 0) {
        return Err(Unlearnable::NoIds);
    }
    let only = |counts: &BTreeSet<u32>| {
        let [least, most] = [counts.first(), counts.last()].map(|it| it.map_or(0, |it| *it));
        if least == most { Ok(most) } else { Err(Unlearnable::Varies(least, most)) }
    };
    counts.iter().map(only).collect()
}

pub fn progress(history: &History) -> Progress {
    if history.current().any(|number| !history.is_passed(number)) {
        return Progress::Behind;
    }
    if history.current().all(|number| history.lacking_sink(number).is_none()) {
        return Progress::CaughtUp;
    }
    let mut later =
        history.round.first_after_fault.into_iter().flat_map(|it| history.valid_from(it));
    Progress::Missing { is_overtaken: later.any(|number| history.has_results(number)) }
}

/// A number that grows whenever the application gets further in the current round. Results that
/// it merely repeats are no progress.
pub fn steps(history: &History) -> usize {
    let steps = |number| {
        let limit =
            |sink: &Sink| sink.expected.iter().flatten().copied().max().unwrap_or(RESULTS_MAX);
        let results: u32 =
            history.sinks.iter().map(|sink| sink.count(number).min(limit(sink))).sum();
        results as usize + usize::from(history.is_committed(number))
    };
    history.current().map(steps).sum()
}

/// Finds what is wrong at the end of each round, and reports each record only once.
#[derive(Debug, Default)]
pub struct Judge {
    reported: BTreeSet<(FindingKind, Number)>,
    /// Whether the order of any two results could be compared.
    pub has_compared_order: bool,
}

impl Judge {
    /// The new findings, worst first. Those of earlier rounds' records can show only now.
    pub fn findings(&mut self, history: &History) -> Vec<Finding> {
        let mut found = self.reordered(history);
        for number in history.valid_from(0) {
            if history.lacking_sink(number).is_some() && history.is_committed(number) {
                found.insert((FindingKind::Lost, number));
            } else if number >= history.round.first && !history.is_passed(number) {
                found.insert((FindingKind::Stuck, number));
            }
            if history.repeating_sink(number).is_some() {
                found.insert((FindingKind::Duplicated, number));
            }
            if history.dead_letters.contains(&number) {
                found.insert((FindingKind::DeadLetter, number));
            }
        }
        for (number, input) in history.inputs.iter().enumerate() {
            let has_result = history.sinks.iter().any(|sink| sink.count(number) > 0);
            if matches!(input.kind, InputKind::Aborted(_)) && has_result {
                found.insert((FindingKind::AbortedInput, number));
            }
        }
        let new = Vec::from_iter(found.into_iter().filter(|it| self.reported.insert(*it)));
        let finding = |same: &[(FindingKind, Number)]| Finding {
            kind: same[0].0,
            records: same.iter().map(|(_, number)| *number).collect(),
        };
        new.chunk_by(|one, other| one.0 == other.0).map(finding).collect()
    }

    /// Results have an order only within one partition of a sink.
    fn reordered(&mut self, history: &History) -> BTreeSet<(FindingKind, Number)> {
        let mut found = BTreeSet::new();
        for sink in history.sinks.iter().filter(|sink| sink.expected.is_some()) {
            let mut sequences: BTreeMap<_, Vec<_>> = BTreeMap::new();
            for number in history.valid_from(0) {
                let (input, results) = (&history.inputs[number], sink.results.get(&number));
                let Some((partition, position)) = results.map(|it| it.first) else { continue };
                let sequence = sequences.entry((&input.at, &input.key, partition)).or_default();
                sequence.push((input.offset, position, number));
            }
            for sequence in sequences.values_mut() {
                sequence.sort_unstable();
                self.has_compared_order |= sequence.len() > 1;
                let mut latest = i64::MIN;
                for (_, position, number) in sequence {
                    found
                        .extend((*position < latest).then_some((FindingKind::Reordered, *number)));
                    latest = latest.max(*position);
                }
            }
        }
        found
    }
}

#[cfg(test)]
mod tests;
