//! Compares the order of results with that of their input, if `--ordered` asks for that.

use std::collections::BTreeMap;

use crate::history::History;
use crate::history::results::Results;
use crate::ids::Number;

/// Fewer pairs of results can be in the order of their ids by chance.
const PAIRS_MIN: usize = 11;

/// The records of each key, each with the position of its first result. Results have an order only
/// within one partition of a sink.
type Sequences = Vec<Vec<(Number, i64)>>;

fn sequences(history: &History) -> impl Iterator<Item = (&Results, Sequences)> {
    let is_judged = |results: &&Results| history.plan.is_ordered && results.expected.is_some();
    history.results.iter().filter(is_judged).map(|results| {
        let mut sequences: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (number, appearances) in &results.by_record {
            let input = &history.inputs[*number];
            let (partition, position) = appearances.first;
            let sequence = sequences.entry((&input.at, &input.key, partition)).or_default();
            // A caller that has got no promise cannot expect any order.
            let has_order =
                input.request.as_ref().is_none_or(|attempts| attempts.declined.is_none());
            sequence
                .extend(input.kind.sample().filter(|_| has_order).map(|_| (*number, position)));
        }
        (results, sequences.into_values().collect())
    })
}

/// Whether a query has sorted the results, as one does that reads an index.
fn is_sorted_by_id(history: &History, results: &Results, sequences: &Sequences) -> bool {
    let pairs = sequences.iter().flat_map(|sequence| sequence.windows(2));
    let ascents: Vec<_> = pairs
        .map(|pair| {
            (history.ids.of(pair[0].0) < history.ids.of(pair[1].0)) == (pair[0].1 < pair[1].1)
        })
        .collect();
    results.sink.may_be_sorted()
        && ascents.len() >= PAIRS_MIN
        && ascents.iter().all(|ascends| *ascends == ascents[0])
}

/// Each record that has overtaken an earlier one, with that record.
pub fn reordered(history: &History) -> BTreeMap<Number, Number> {
    let mut found = BTreeMap::new();
    let stored =
        sequences(history).filter(|(results, all)| !is_sorted_by_id(history, results, all));
    for mut sequence in stored.flat_map(|(_, sequences)| sequences) {
        sequence.retain(|(number, _)| !history.inputs[*number].is_excused);
        let mut latest = (0, i64::MIN);
        for (number, position) in sequence {
            if position < latest.1 {
                found.insert(number, latest.0);
            } else {
                latest = (number, position);
            }
        }
    }
    found
}

/// Says so if a sink hides the order of its results.
pub fn hidden(history: &History) -> Option<String> {
    let (results, _) =
        sequences(history).find(|(results, all)| is_sorted_by_id(history, results, all))?;
    Some(format!(
        "{} is sorted by id, so the order cannot be checked: print the results in the order in \
         which they were stored, for example by a serial column",
        results.sink
    ))
}

/// Why the order was asked for, but not checked.
pub fn gap(history: &History) -> Option<String> {
    hidden(history).or_else(|| {
        let sink = &sequences(history).find(|(_, all)| !has_pair(all))?.0.sink;
        Some(format!("no two results of one key follow each other in {sink}, so it has no order"))
    })
}

fn has_pair(all: &Sequences) -> bool {
    all.iter().flat_map(|sequence| sequence.windows(2)).any(|pair| pair[0].1 != pair[1].1)
}
