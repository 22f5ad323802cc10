//! Everything that a run has observed: its input, the results, the commits and the requests.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

use chaos::{PartitionEntry, RequestEntry};
use client::admin::offsets::Offsets;
use protocol::ids::TopicPartition;

/// How long the application's requests are kept, for the stories of records.
const REQUESTS_KEPT_MS: f64 = 600_000.0;

/// The index of an input record, which its id also has.
pub type Number = usize;

/// The observations of one run.
#[derive(Debug, Default)]
pub struct History {
    /// By number.
    pub inputs: Vec<Input>,
    pub sinks: Vec<Sink>,
    /// The records that have appeared in a topic for dead letters.
    pub dead_letters: BTreeSet<Number>,
    /// How far the application has committed in the input's partitions.
    pub commits: Offsets,
    pub habits: Habits,
    /// The application's recent requests, in the order in which they have ended.
    pub requests: VecDeque<RequestEntry>,
    pub round: Round,
    /// All faults so far, each with its time and a sentence.
    pub faults: Vec<(f64, String)>,
    /// The application has stopped at a record, and has no offsets by which it could be moved on.
    pub is_blocked: bool,
}

/// A record that was written for the application.
#[derive(Debug)]
pub struct Input {
    pub kind: InputKind,
    pub at: TopicPartition,
    pub key: String,
    /// `None` until it is stored, and after a failover that has lost it.
    pub offset: Option<i64>,
    /// Its results are not the application's responsibility, or their absence has been reported.
    pub is_excused: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InputKind {
    /// Made from the sample with this index.
    Valid(usize),
    /// Made from a sample too, but in a transaction that was aborted.
    Aborted(usize),
    Unparsable,
    Tombstone,
}

/// An output topic, or the lines of `--results`.
#[derive(Debug, Default)]
pub struct Sink {
    pub name: String,
    pub results: BTreeMap<Number, Appearances>,
    /// How many results each sample has in it. `None` if its results say nothing about records.
    pub expected: Option<Vec<u32>>,
}

/// The results of one input record in one sink.
#[derive(Debug, Clone, Copy)]
pub struct Appearances {
    pub count: u32,
    /// The partition and offset of the first. For a command, 0 and the number of the line.
    pub first: (i32, i64),
}

/// How the application uses Kafka.
#[derive(Debug, Default)]
pub struct Habits {
    pub groups: BTreeSet<String>,
    /// The user's commands have begun to run. Any further group belongs to one of them.
    pub has_all_groups: bool,
    /// The group that has last committed in the input.
    pub input_group: Option<String>,
    /// The one that it has used last.
    pub transactional_id: Option<String>,
    pub commits_in_transactions: bool,
    pub has_producer_id: bool,
    /// 0 or 1, if a write has not asked for all replicas.
    pub weak_acks: Option<i16>,
    /// From the input of the round without faults until its first commit; `None` if none came.
    pub commit_delay_ms: Option<f64>,
    /// Without faults, it has also committed the last of its records.
    pub commits_everything: bool,
}

/// The current round: one scenario, and the wait for the application after it.
#[derive(Debug, Default)]
pub struct Round {
    pub began_ms: f64,
    pub first: Number,
    /// The first record that was written after the fault had ended.
    pub first_after_fault: Option<Number>,
    pub warnings: Vec<String>,
}

/// A change in the life of one instance of the application.
#[derive(Debug, Clone)]
pub struct InstanceEvent {
    pub time_ms: f64,
    pub instance: usize,
    pub change: Change,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    Started,
    /// By itself, with this status.
    Exited(String),
    AskedToStop,
    Stopped,
    Killed,
    Frozen,
    Woken,
}

/// Milliseconds since 1970, as in the journal.
pub fn now_ms() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64() * 1000.0
}

/// Such as `10:02:06.100Z`.
pub fn time_of_day(time_ms: f64) -> String {
    let time = std::time::Duration::try_from_secs_f64(time_ms / 1000.0).unwrap_or_default();
    wording::timestamp::utc_time_of_day(time.as_millis().try_into().unwrap_or_default())
}

impl History {
    pub fn begin_round(&mut self, began_ms: f64) {
        self.round = Round { began_ms, first: self.inputs.len(), ..Round::default() };
        let is_old = |request: &RequestEntry| request.time_ms < began_ms - REQUESTS_KEPT_MS;
        self.requests.drain(..self.requests.iter().take_while(|it| is_old(it)).count());
    }

    /// Takes the current round's records out of all further judgement.
    pub fn excuse_round(&mut self) {
        self.inputs[self.round.first..].iter_mut().for_each(|input| input.is_excused = true);
    }

    /// Adds a request of the application.
    pub fn add_request(&mut self, request: RequestEntry) {
        let habits = &mut self.habits;
        if !habits.owns(request.group.as_ref()) {
            return;
        }
        habits.groups.extend(request.group.clone());
        habits.weak_acks = habits.weak_acks.or(request.acks.filter(|acks| *acks >= 0));
        habits.has_producer_id |= request.api == "InitProducerId";
        habits.commits_in_transactions |= request.api == "TxnOffsetCommit";
        if request.api == "EndTxn" {
            habits.transactional_id.clone_from(&request.transactional_id);
        }
        let last_input = self.inputs.last().map(|input| &input.at);
        if is_commit(&request) && last_input.is_some_and(|at| entry_for(&request, at).is_some()) {
            habits.input_group.clone_from(&request.group);
        }
        self.requests.push_back(request);
    }

    /// The requests that have ended since a time, newest first.
    pub fn requests_since(&self, time_ms: f64) -> impl Iterator<Item = &RequestEntry> {
        self.requests.iter().rev().take_while(move |it| it.time_ms + it.duration_ms >= time_ms)
    }

    pub fn faults_of_round(&self) -> &[(f64, String)] {
        &self.faults[self.faults.partition_point(|(time_ms, _)| *time_ms < self.round.began_ms)..]
    }

    /// The valid records from a number on, for which the application is responsible.
    pub fn valid_from(&self, first: Number) -> impl Iterator<Item = Number> {
        (first..self.inputs.len()).filter(|number| {
            let input = &self.inputs[*number];
            matches!(input.kind, InputKind::Valid(_))
                && input.offset.is_some()
                && !input.is_excused
        })
    }

    /// Those of the current round.
    pub fn current(&self) -> impl Iterator<Item = Number> {
        self.valid_from(self.round.first)
    }

    /// Whether any sink's results say something about single records.
    pub fn has_ids(&self) -> bool {
        self.sinks.iter().any(|sink| sink.expected.is_some())
    }

    /// Each such sink, with how many results a valid record has in it, and should have.
    fn counts(&self, number: Number) -> impl Iterator<Item = (&Sink, u32, u32)> {
        self.sinks.iter().filter_map(move |sink| match self.inputs[number].kind {
            InputKind::Valid(sample) => {
                Some((sink, sink.count(number), sink.expected.as_ref()?[sample]))
            }
            InputKind::Aborted(_) | InputKind::Unparsable | InputKind::Tombstone => None,
        })
    }

    /// How many results a sample has in all sinks together.
    pub fn expected_total(&self, sample: usize) -> u32 {
        self.sinks.iter().filter_map(|sink| Some(sink.expected.as_ref()?[sample])).sum()
    }

    /// The first sink that lacks a result of the record, unless that is a dead letter.
    pub fn lacking_sink(&self, number: Number) -> Option<&Sink> {
        let lacking = self.counts(number).find(|(_, found, expected)| found < expected);
        lacking.map(|(sink, ..)| sink).filter(|_| !self.dead_letters.contains(&number))
    }

    /// The first sink that has too many results of the record.
    pub fn repeating_sink(&self, number: Number) -> Option<&Sink> {
        self.counts(number).find(|(_, found, expected)| found > expected).map(|(sink, ..)| sink)
    }

    /// Whether results show that the record was processed. A record that is filtered out has none.
    pub fn has_results(&self, number: Number) -> bool {
        self.counts(number).any(|(.., expected)| expected > 0)
            && self.lacking_sink(number).is_none()
    }

    pub fn is_committed(&self, number: Number) -> bool {
        let Input { at, offset, .. } = &self.inputs[number];
        offset.zip(self.commits.get(at)).is_some_and(|(offset, commit)| *commit > offset)
    }

    /// Whether the application has shown in any way that it is past the record.
    pub fn is_passed(&self, number: Number) -> bool {
        // Nothing would ever show it for a record that is filtered out, and left uncommitted.
        let is_invisible = || {
            let is_filtered = self.counts(number).all(|(.., expected)| expected == 0);
            !self.habits.commits_everything && self.has_ids() && is_filtered
        };
        self.is_committed(number) || self.has_results(number) || is_invisible()
    }

    /// Whether a fetch's response with some of this round's input has been sent since a time.
    pub fn has_delivery_since(&self, time_ms: f64) -> bool {
        let mut fetches = self.requests_since(time_ms).filter(|it| is_delivery(it));
        fetches.any(|fetch| self.current().any(|number| self.inputs[number].is_in(fetch)))
    }
}

impl Habits {
    /// Whether what names this group, or none, comes from the application.
    pub fn owns(&self, group: Option<&String>) -> bool {
        !self.has_all_groups || group.is_none_or(|group| self.groups.contains(group))
    }
}

impl Input {
    /// Whether it is among the records that a fetch has returned.
    pub fn is_in(&self, fetch: &RequestEntry) -> bool {
        let entry = entry_for(fetch, &self.at);
        entry.zip(self.offset).is_some_and(|(entry, offset)| entry.offsets().contains(&offset))
    }

    /// Whether a commit that was stored is past it.
    pub fn is_before(&self, commit: &RequestEntry) -> bool {
        entry_for(commit, &self.at).is_some_and(|entry| entry.stored && entry.offset > self.offset)
    }
}

impl Sink {
    pub fn count(&self, number: Number) -> u32 {
        self.results.get(&number).map_or(0, |appearances| appearances.count)
    }

    pub fn add(&mut self, number: Number, place: (i32, i64)) {
        self.results.entry(number).or_insert(Appearances { count: 0, first: place }).count += 1;
    }
}

impl Change {
    pub fn is_end(&self) -> bool {
        matches!(self, Change::Exited(_) | Change::Stopped | Change::Killed)
    }
}

pub fn is_commit(request: &RequestEntry) -> bool {
    matches!(&*request.api, "OffsetCommit" | "TxnOffsetCommit")
}

pub fn is_delivery(request: &RequestEntry) -> bool {
    matches!(&*request.api, "Fetch" | "ShareFetch") && request.responded
}

pub fn entry_for<'a>(
    request: &'a RequestEntry,
    at: &TopicPartition,
) -> Option<&'a PartitionEntry> {
    let mut entries = request.partitions.iter();
    entries.find(|it| it.topic == at.topic.as_str() && it.partition == Some(at.partition.0))
}

/// Such as `orders-0@42`.
impl fmt::Display for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.at)?;
        self.offset.map_or(Ok(()), |offset| write!(f, "@{offset}"))
    }
}

/// What follows "Instance 1".
impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Change::Started => f.write_str("was started"),
            Change::Exited(status) => write!(f, "exited ({status})"),
            Change::AskedToStop => f.write_str("was asked to stop"),
            Change::Stopped => f.write_str("stopped"),
            Change::Killed => f.write_str("was killed"),
            Change::Frozen => f.write_str("was frozen"),
            Change::Woken => f.write_str("woke up"),
        }
    }
}
