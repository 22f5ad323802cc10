//! The results in each sink, and how many each record should have.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::TopicPartition;

use super::event::ResultPlace;
use super::requests::{entries_for, is_write};
use super::{History, Round};
use crate::ids::Number;
use crate::plan::Sink;

/// What one sink has.
#[derive(Debug)]
pub struct Results {
    pub sink: Sink,
    pub by_record: BTreeMap<Number, Appearances>,
    /// When a further record has last got a result.
    pub grown_ms: f64,
    /// Within a line, neither the number of results nor their order is known.
    pub has_shared_line: bool,
    /// How many results each sample has in it. `None` if its results say nothing about records.
    pub expected: Option<Vec<u32>>,
}

/// The results of one input record in one sink.
#[derive(Debug, Clone, Copy)]
pub struct Appearances {
    pub count: u32,
    pub first: ResultPlace,
    /// When the test saw the first.
    pub seen_ms: f64,
    /// When their number last changed.
    pub last_seen_ms: f64,
}

/// Why a sink's results in the round without faults say nothing about single records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unlearnable {
    /// No result has an id.
    NoIds,
    /// Records of one sample have had between so few and so many results.
    Varies(u32, u32),
}

impl Results {
    /// The longest time in which a round has got no result, until its last one.
    pub fn longest_pause_ms(&self, round: &Round) -> Option<f64> {
        let seen = self.by_record.range(round.first..).map(|(_, found)| found.seen_ms);
        let mut times: Vec<_> = seen.chain([round.began_ms]).collect();
        times.sort_by(f64::total_cmp);
        times.windows(2).map(|pair| pair[1] - pair[0]).reduce(f64::max)
    }

    pub fn count(&self, number: Number) -> u32 {
        self.by_record.get(&number).map_or(0, |appearances| appearances.count)
    }
}

impl History {
    /// For each sample, how many results it has had in a sink in the current round.
    pub fn counts_by_sample(&self, results: &Results) -> Result<Vec<u32>, Unlearnable> {
        let mut counts = vec![BTreeSet::new(); self.samples];
        for number in self.round_inputs() {
            if let Some(sample) = self.inputs[number].kind.sample() {
                counts[sample].insert(results.count(number));
            }
        }
        if counts.iter().flatten().all(|count| *count == 0) {
            return Err(Unlearnable::NoIds);
        }
        counts.iter().map(only_count).collect()
    }

    /// Whether any sink's results say something about single records.
    pub fn has_ids(&self) -> bool {
        self.results.iter().any(|results| results.expected.is_some())
    }

    /// Each such sink, with how many results a valid record has in it, and should have.
    fn counts(&self, number: Number) -> impl Iterator<Item = (&Results, u32, u32)> {
        let sample = self.inputs[number].kind.sample();
        self.results.iter().filter_map(move |results| {
            Some((results, results.count(number), results.expected.as_ref()?[sample?]))
        })
    }

    /// How many results a sample has in all sinks together.
    pub fn expected_total(&self, sample: usize) -> u32 {
        self.results.iter().filter_map(|results| Some(results.expected.as_ref()?[sample])).sum()
    }

    /// The first sink that lacks a result of the record, unless that is a dead letter.
    pub fn lacking_sink(&self, number: Number) -> Option<&Results> {
        let lacking = self.counts(number).find(|(_, found, expected)| found < expected);
        lacking.map(|(results, ..)| results).filter(|_| !self.dead_letters.contains(&number))
    }

    /// The first sink that has too many results of the record.
    pub fn repeating_sink(&self, number: Number) -> Option<&Results> {
        let repeating = self.counts(number).find(|(_, found, expected)| found > expected);
        repeating.map(|(results, ..)| results)
    }

    /// When the first result of a record that has one was written to its topic, or else when the
    /// test saw it.
    pub fn first_result_ms(&self, results: &Results, number: Number) -> f64 {
        let found = &results.by_record[&number];
        let Some(topic) = results.sink.topic() else { return found.seen_ms };
        let (index, offset) = found.first;
        let partition = TopicPartition::new(topic, index);
        let write = self.requests_since(self.inputs[number].offered_ms).find(|request| {
            is_write(request)
                && entries_for(request, &partition).any(|entry| entry.offsets().contains(&offset))
        });
        write.map_or(found.seen_ms, |write| write.time_ms)
    }

    /// Whether the record has become a dead letter instead of getting its results.
    pub fn is_given_up(&self, number: Number) -> bool {
        self.dead_letters.contains(&number)
            && self.counts(number).any(|(_, found, expected)| found < expected)
    }

    /// Whether any sink has a result of the record, of those that should have one.
    pub fn is_begun(&self, number: Number) -> bool {
        self.counts(number).any(|(_, found, expected)| found > 0 && expected > 0)
    }

    /// False for a record that the application filters out.
    pub fn needs_results(&self, number: Number) -> bool {
        self.counts(number).any(|(.., expected)| expected > 0)
    }

    /// Whether results or a dead letter show that the record was processed.
    pub fn has_results(&self, number: Number) -> bool {
        self.needs_results(number) && self.lacking_sink(number).is_none()
    }
}

/// The one count in a set, or 0 if the set is empty.
fn only_count(counts: &BTreeSet<u32>) -> Result<u32, Unlearnable> {
    let [least, most] = [counts.first(), counts.last()].map(|end| *end.unwrap_or(&0));
    if least == most { Ok(most) } else { Err(Unlearnable::Varies(least, most)) }
}
