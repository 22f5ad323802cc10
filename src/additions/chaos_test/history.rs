//! The events of a run, and the indexes that follow from them. Appending is the only change.

pub mod event;
pub mod foreign;
pub mod habits;
pub mod odd;
mod overtaking;
pub mod quirks;
pub mod readers;
pub mod requests;
pub mod results;
pub mod retries;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chaos_api::{PartitionEntry, RequestEntry};
use client::admin::offsets::OffsetMap;
use protocol::control::TransactionEnd;
use protocol::ids::TopicPartition;

use crate::ids::{Ids, Number};
use crate::plan::TestPlan;
use event::{
    DependencyCall, Event, FaultKind, HistoryEntry, InputKind, InstanceChange, ResultPlace,
};
use foreign::{ForeignRecords, is_foreign_write};
use habits::Habits;
use odd::OddRecord;
use quirks::QuirkStep;
use requests::{ended_ms, entries_for, is_commit, is_delivery};
use results::{Appearances, Results};

/// How long entries and requests stay in memory. The saved file has them all.
const KEPT_MS: f64 = 600_000.0;

/// Only its owner, the judge, can append. All others get a shared reference.
#[derive(Debug, Default)]
pub struct History {
    pub plan: TestPlan,
    pub ids: Ids,
    pub samples: usize,
    /// The recent entries, except those for single records and requests.
    pub entries: Vec<HistoryEntry>,
    /// The application's recent requests, in the order in which they have ended.
    pub requests: Vec<RequestEntry>,
    /// By number.
    pub inputs: Vec<Input>,
    /// For each sink of the plan.
    pub results: Vec<Results>,
    /// The records that have appeared in a topic for dead letters.
    pub dead_letters: BTreeSet<Number>,
    /// The samples for which a request has ever got a promise.
    pub accepted_samples: BTreeSet<usize>,
    /// For each round with odd records, its input from the first of them on.
    pub odd_ranges: Vec<Range<Number>>,
    pub commits: OffsetMap,
    /// Where the application has last fetched.
    pub positions: BTreeMap<TopicPartition, Option<i64>>,
    /// In each partition of the input, the last record that has its results.
    pub furthest: BTreeMap<TopicPartition, Number>,
    /// When a group has last begun or ended a rebalance.
    pub rebalanced_ms: f64,
    /// When the input topics were replaced by new ones, whose offsets begin at 0 again.
    pub recreated_ms: Option<f64>,
    pub habits: Habits,
    pub foreign: ForeignRecords,
    pub round: Round,
    /// What the whole run has hit so far.
    pub faults: BTreeSet<FaultKind>,
    pub has_had_outage: bool,
    /// The dependencies whose outage the application has outlasted by retrying, with its length.
    pub outlasted: BTreeMap<String, Duration>,
    /// The dependencies whose outage has ended with records set aside, none of which was lost.
    pub set_aside: BTreeSet<String>,
    /// Of the outages that were prolonged, in whole seconds.
    pub longest_outage: Option<Duration>,
    /// `--results` has printed the ids of an earlier run.
    pub has_leftovers: bool,
    /// The services of the Compose file that do not run.
    pub left_out: Vec<String>,
    /// The application has got through the round without faults.
    pub was_ready: bool,
    /// No further scenario can run.
    pub is_blocked: bool,
    /// A broken invariant stays broken, and input that was skipped or lost breaks it too.
    pub is_invariant_void: bool,
}

/// A record that was written for the application, or a request that was sent to it.
#[derive(Debug)]
pub struct Input {
    pub kind: InputKind,
    /// For a request, [`Input::place_of_requests`].
    pub topic_partition: TopicPartition,
    pub key: String,
    pub offered_ms: f64,
    /// `None` until it is stored, and after a failover that has lost it.
    pub offset: Option<i64>,
    /// Its results are not the application's responsibility, or have been judged.
    pub is_excused: bool,
    /// With `--same-ids`: the records with its id in the other topics.
    pub parts: Vec<Input>,
    pub request: Option<Box<Attempts>>,
}

/// What has become of a request.
#[derive(Debug, Default)]
pub struct Attempts {
    pub number: Number,
    /// When its first attempt has failed, and how.
    pub declined: Option<(f64, String)>,
    pub resent_ms: Option<f64>,
    pub promised_ms: Option<f64>,
}

/// The current round.
#[derive(Debug, Default)]
pub struct Round {
    pub began_ms: f64,
    pub first: Number,
    /// When its fault ended, and the first record after that.
    pub fault_end: Option<(f64, Number)>,
    /// The records that had no results when `--wait` was over.
    pub overdue: BTreeSet<Number>,
    /// The results that are missing have not had their time.
    pub is_wait_skipped: bool,
    pub is_commit_due: bool,
    pub is_cut_short: bool,
    /// When an outage had lasted for `--outage`, and went on.
    pub prolonged_ms: Option<f64>,
    /// The outage of this dependency has ended with records that the application had set aside.
    pub set_aside: Option<String>,
    /// The application still seemed to retry when this dependency had failed for so long.
    pub outlasted: Option<(String, Duration)>,
    /// The last request of an application that no longer accepts any.
    pub refused: Option<Number>,
    /// A bad record that has to become a dead letter.
    pub due_dead_letter: Option<Number>,
    pub odd_records: Vec<OddRecord>,
    /// How many further odd records the test has given up on.
    pub odd_records_left: usize,
    pub quirks: Vec<QuirkStep>,
    /// A transaction that may hide results.
    pub open_transaction: Option<String>,
    /// Whether `--verify` has run, and its lines if it has failed.
    pub is_verified: bool,
    pub verify_failure: Option<Vec<String>>,
    /// The records in each topic that the plan does not name.
    pub sightings: BTreeMap<String, Vec<Number>>,
    /// Where those records are, in the same order.
    pub sighted_places: BTreeMap<String, Vec<ResultPlace>>,
    /// The copies of records in the topics through which the application hands them on.
    pub hops: BTreeMap<Number, Vec<Input>>,
    /// What the application has printed about some records.
    pub printed: BTreeMap<Number, Vec<String>>,
}

/// Milliseconds since 1970, as in the journal.
pub fn now_ms() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64() * 1000.0
}

/// Such as `10:02:06.100Z`.
pub fn time_of_day(time_ms: f64) -> String {
    let time = Duration::try_from_secs_f64(time_ms / 1000.0).unwrap_or_default();
    wording::timestamp::utc_time_of_day(time.as_millis().try_into().unwrap_or_default())
}

impl History {
    /// Whether an event names only records, samples and sinks that exist. A result can have digits
    /// that merely look like an id, and a saved file can be damaged.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other events have no index")]
    pub fn admits(&self, event: &Event) -> bool {
        let exists = |record: &Number| *record < self.inputs.len();
        match event {
            Event::Began { samples, .. } => {
                self.samples == 0 && (1..crate::ids::RECORDS_MAX).contains(samples)
            }
            Event::Offered { kind, .. } => kind.sample().unwrap_or(0) < self.samples,
            Event::Stored { record, .. }
            | Event::PartStored { record, .. }
            | Event::Varied { record, .. }
            | Event::Declined { record, .. }
            | Event::Resent(record)
            | Event::Refusing(record)
            | Event::DeadLetterDue(record)
            | Event::DeadLetter(record) => exists(record),
            Event::Results { sink, record, .. } => *sink < self.results.len() && exists(record),
            Event::Excused(records)
            | Event::Reinstated(records)
            | Event::Lagged { processed: records, .. } => records.iter().all(exists),
            Event::SharedLine(sink) => *sink < self.results.len(),
            _ => true,
        }
    }

    /// Appends an entry that it [admits](History::admits).
    #[expect(clippy::too_many_lines, reason = "one arm for each event")]
    pub fn append(&mut self, entry: &HistoryEntry) {
        let time_ms = entry.time_ms;
        match entry.event.clone() {
            Event::Offered { kind, topic_partition, key } => {
                let request = self.plan.requests.as_ref().map(|_| {
                    Box::new(Attempts { number: self.inputs.len(), ..Attempts::default() })
                });
                return self.inputs.push(Input {
                    key,
                    request,
                    ..Input::new(kind, topic_partition, time_ms)
                });
            }
            Event::Stored { record, offset } => return self.store(record, offset, time_ms),
            Event::PartStored { record, topic_partition, offset } => {
                let part = self.inputs[record].copy_at(topic_partition, offset);
                return self.inputs[record].parts.push(part);
            }
            Event::Varied { record, field, adjective } => {
                return self.add_odd_record(OddRecord { number: record, field, adjective });
            }
            Event::OddRecordsLeft(count) => self.round.odd_records_left = count,
            Event::Quirk(name) => self.begin_quirk(&name),
            Event::Recreated => self.recreate_input(time_ms),
            Event::Declined { record, outcome } => {
                if let Some(request) = &mut self.inputs[record].request {
                    request.declined.get_or_insert((time_ms, outcome.clone()));
                }
                return;
            }
            Event::Resent(record) => {
                if let Some(request) = &mut self.inputs[record].request {
                    request.resent_ms = Some(time_ms);
                }
                return;
            }
            Event::Results { sink, record, count, first } => {
                return self.set_results(sink, record, (count, first), time_ms);
            }
            Event::Request(request) => {
                self.foreign.learn_from(&request, &self.plan);
                if is_foreign_write(&request, &self.plan) {
                    return;
                }
                self.habits.learn_from(&request, &self.plan);
                return self.requests.push(*request);
            }
            Event::Began { plan, ids, samples } => self.begin(*plan, ids, samples),
            Event::CommandsBegan => self.habits.has_all_groups = true,
            Event::Members(count) => self.habits.members_per_instance = count,
            Event::Learned => self.learn(),
            Event::RoundBegan => self.begin_round(time_ms),
            Event::FaultEnded => self.round.fault_end = Some((time_ms, self.inputs.len())),
            Event::WaitEnded => {
                self.round.overdue = &self.round.overdue | &self.missing().collect()
            }
            Event::WaitSkipped => self.round.is_wait_skipped = true,
            Event::CommitAwaited => self.round.is_commit_due = true,
            Event::CutShort => self.round.is_cut_short = true,
            Event::Refusing(record) => self.round.refused = Some(record),
            Event::DeadLetterDue(record) => self.round.due_dead_letter = Some(record),
            Event::OutageEnded { .. } => self.end_outage(time_ms),
            Event::Outlasted { dependency, time } => {
                self.round.outlasted = Some((dependency, time));
            }
            Event::Prolonged => self.round.prolonged_ms = Some(time_ms),
            Event::SetAside(dependency) => self.round.set_aside = Some(dependency),
            Event::RoundEnded => self.end_round(),
            Event::Leftovers => self.has_leftovers = true,
            Event::Skipped(offsets) => self.skip(&offsets.into_iter().collect::<OffsetMap>()),
            Event::Moved => self.leave_cluster(),
            Event::Excused(records) => self.set_excused(&records, true),
            Event::Reinstated(records) => self.set_excused(&records, false),
            Event::Positioned { topic_partition, offset } => {
                _ = self.positions.insert(topic_partition, offset)
            }
            Event::Commits(offsets) => self.commits = offsets.into_iter().collect(),
            Event::RebalanceBegan | Event::RebalanceEnded => self.rebalanced_ms = time_ms,
            Event::TransactionStaysOpen(id) => self.round.open_transaction = Some(id),
            Event::DeadLetter(record) => {
                self.dead_letters.insert(record);
                self.advance_to(record);
            }
            Event::Sighted { topic, records, places } => self.sight(topic, records, &places),
            Event::Verified { failure } => {
                self.is_invariant_void |= failure.is_some();
                self.round.is_verified = true;
                self.round.verify_failure = failure;
            }
            Event::Printed { record, lines } => _ = self.round.printed.insert(record, lines),
            Event::Fault { kind, .. } => _ = self.faults.insert(kind),
            Event::SharedLine(sink) => self.results[sink].has_shared_line = true,
            Event::Blocked => self.is_blocked = true,
            Event::LeftOut(names) => self.left_out = names,
            Event::Ready => self.was_ready = true,
            Event::Abandoned
            | Event::Waiting(_)
            | Event::MixBegan { .. }
            | Event::Forecast { .. }
            | Event::ScenarioBegan(_)
            | Event::Missed(_)
            | Event::ScenarioEnded
            | Event::Warning(_)
            | Event::BlindSpot(_)
            | Event::Ended { .. }
            | Event::Commanded(_)
            | Event::CallsSpared { .. }
            | Event::CallFailed { .. }
            | Event::Instance { .. }
            | Event::LastLines(_)
            | Event::TransactionEnded { .. }
            | Event::Lagged { .. } => {}
        }
        // The test learns of some events a little after they have happened.
        let index = self.entries.partition_point(|earlier| earlier.time_ms <= time_ms);
        self.entries.insert(index, entry.clone());
    }

    fn begin(&mut self, plan: TestPlan, ids: Ids, samples: usize) {
        self.results = plan
            .sinks
            .iter()
            .map(|sink| Results {
                sink: sink.clone(),
                by_record: BTreeMap::new(),
                grown_ms: 0.0,
                has_shared_line: false,
                expected: None,
            })
            .collect();
        self.plan = plan;
        self.ids = ids;
        self.samples = samples;
    }

    fn begin_round(&mut self, began_ms: f64) {
        if let Some(range) = self.odd_ranges.last_mut() {
            range.end = range.end.min(self.inputs.len());
        }
        self.round = Round { began_ms, first: self.inputs.len(), ..Round::default() };
        self.entries.retain(|entry| entry.time_ms >= began_ms - KEPT_MS);
        self.requests.retain(|request| request.time_ms >= began_ms - KEPT_MS);
    }

    fn end_outage(&mut self, time_ms: f64) {
        self.has_had_outage = true;
        let Some(prolonged_ms) = self.round.prolonged_ms else { return };
        let extra = Duration::try_from_secs_f64((time_ms - prolonged_ms) / 1000.0);
        let length = self.plan.outage.saturating_add(extra.unwrap_or_default());
        self.longest_outage = self.longest_outage.max(Some(Duration::from_secs(length.as_secs())));
    }

    /// An application that has left a record without its results has not outlasted the outage.
    fn end_round(&mut self) {
        if self.missing().next().is_none() {
            self.outlasted.extend(self.round.outlasted.take());
            self.set_aside.extend(self.round.set_aside.take());
        }
    }

    fn store(&mut self, record: Number, offset: i64, time_ms: f64) {
        let input = &mut self.inputs[record];
        input.offset = Some(offset);
        if let Some(attempts) = &mut input.request {
            attempts.promised_ms = Some(time_ms);
            self.accepted_samples.extend(input.kind.sample());
        }
    }

    fn sight(&mut self, topic: String, records: Vec<Number>, places: &[ResultPlace]) {
        // A round can search a topic more than once.
        for hops in self.round.hops.values_mut() {
            hops.retain(|hop| hop.topic_partition.topic.as_str() != topic);
        }
        if self.passages().any(|passage| *passage == topic) {
            for (record, (partition, offset)) in records.iter().zip(places) {
                let destination = TopicPartition::new(&*topic, *partition);
                let hop =
                    self.inputs.get(*record).map(|input| input.copy_at(destination, *offset));
                self.round.hops.entry(*record).or_default().extend(hop);
            }
        }
        self.round.sighted_places.insert(topic.clone(), places.to_vec());
        self.round.sightings.insert(topic, records);
    }

    /// The topics outside the plan that the application writes to, and reads with a group, even
    /// without faults. Such a topic usually joins two services.
    pub fn passages(&self) -> impl Iterator<Item = &String> {
        self.habits.usual_topics.iter().filter(|topic| {
            self.commits.keys().any(|partition| partition.topic.as_str() == *topic)
        })
    }

    /// The group that reads the input, and those that commit in a passage.
    pub fn committing_groups(&self) -> BTreeSet<String> {
        let is_passage =
            |entry: &PartitionEntry| self.passages().any(|topic| *topic == entry.topic);
        let commits = self
            .requests
            .iter()
            .filter(|request| is_commit(request) && request.partitions.iter().any(is_passage));
        commits
            .filter_map(|commit| commit.group.clone())
            .chain(self.habits.input_group.clone())
            .collect()
    }

    /// The topics whose writes the scenarios hit: the output, and the passages.
    pub fn written_topics(&self) -> Vec<String> {
        self.plan.output_topics().into_iter().chain(self.passages().cloned()).collect()
    }

    fn set_results(
        &mut self,
        sink: usize,
        record: Number,
        found: (u32, ResultPlace),
        time_ms: f64,
    ) {
        let Results { by_record, grown_ms, .. } = &mut self.results[sink];
        let (count, first) = found;
        if !by_record.contains_key(&record) {
            *grown_ms = time_ms;
        }
        let known = by_record.remove(&record);
        let seen_ms = known.map_or(time_ms, |known| known.seen_ms);
        let unchanged = known.filter(|known| known.count == count);
        let last_seen_ms = unchanged.map_or(time_ms, |known| known.last_seen_ms);
        if count > 0 {
            by_record.insert(record, Appearances { count, first, seen_ms, last_seen_ms });
        }
        self.advance_to(record);
    }

    fn advance_to(&mut self, record: Number) {
        if self.has_results(record) {
            let furthest =
                self.furthest.entry(self.inputs[record].topic_partition.clone()).or_default();
            *furthest = record.max(*furthest);
        }
    }

    fn set_excused(&mut self, records: &[Number], is_excused: bool) {
        for record in records {
            self.inputs[*record].is_excused = is_excused;
        }
    }

    fn learn(&mut self) {
        for index in 0..self.results.len() {
            // Results beyond the declared number are duplicates, even without faults.
            let most =
                self.plan.declared(&self.results[index].sink).pop_last().unwrap_or(u32::MAX);
            let counts = self.counts_by_sample(&self.results[index]).ok();
            self.results[index].expected =
                counts.map(|counts| counts.into_iter().map(|count| count.min(most)).collect());
        }
        let times =
            self.round_inputs().filter_map(|number| self.committed_ms(&self.inputs[number]));
        let first_ms = times.reduce(f64::min);
        let began_ms = self.round.began_ms;
        self.habits.commit_delay_ms = first_ms.map(|first_ms| first_ms - began_ms);
        let pauses =
            self.results.iter().filter_map(|results| results.longest_pause_ms(&self.round));
        self.habits.pause_ms =
            pauses.reduce(f64::max).or(self.habits.commit_delay_ms).unwrap_or(0.0);
        // One that commits after a number of records can have ended on a commit by chance.
        let had_committed = self.inputs[..self.round.first].iter().all(|input| {
            input.is_request()
                || self.committed_ms(input).is_some_and(|time_ms| time_ms < began_ms)
        });
        self.habits.commits_everything = self.is_round_committed() && had_committed;
        self.habits.usual_topics.clone_from(&self.habits.written_topics);
        self.foreign.are_usual = self.foreign.last_ms > began_ms;
    }

    fn skip(&mut self, offsets: &OffsetMap) {
        let is_skipped =
            |number: Number| self.inputs[number].is_below(offsets) && !self.is_committed(number);
        let has_skipped_valid = self.round_inputs().any(is_skipped);
        self.is_invariant_void |= has_skipped_valid;
    }

    fn recreate_input(&mut self, time_ms: f64) {
        self.recreated_ms = Some(time_ms);
        self.positions.retain(|partition, _| !self.plan.is_input(&partition.topic));
    }

    fn leave_cluster(&mut self) {
        for input in &mut self.inputs {
            input.offset = None;
        }
        let topics = self.results.iter_mut().filter(|results| results.sink.topic().is_some());
        for results in topics {
            results.by_record.clear();
        }
        (self.commits, self.positions, self.furthest, self.requests) = Default::default();
        self.entries.retain(|entry| !matches!(entry.event, Event::Commits(_)));
        self.foreign.ends.clear();
        self.is_invariant_void = true;
    }

    /// Oldest first.
    pub fn entries_since(&self, time_ms: f64) -> &[HistoryEntry] {
        &self.entries[self.entries.partition_point(|entry| entry.time_ms < time_ms)..]
    }

    /// The requests that have ended since a time, oldest first.
    pub fn requests_since(&self, time_ms: f64) -> std::slice::Iter<'_, RequestEntry> {
        self.requests[self.requests.partition_point(|request| ended_ms(request) < time_ms)..]
            .iter()
    }

    /// What has happened to the instances since a time, each with its time and its instance.
    pub fn changes_since(
        &self,
        time_ms: f64,
    ) -> impl Iterator<Item = (f64, usize, &InstanceChange)> {
        self.entries_since(time_ms).iter().filter_map(|entry| {
            let Event::Instance { instance, change } = &entry.event else { return None };
            Some((entry.time_ms, *instance, change))
        })
    }

    /// How often instances have exited by themselves since a time.
    pub fn exits_since(&self, time_ms: f64) -> usize {
        self.changes_since(time_ms).filter(|(.., change)| change.is_exit()).count()
    }

    /// When an instance has first ended since a time, in any way.
    pub fn first_end_since(&self, time_ms: f64) -> Option<f64> {
        self.changes_since(time_ms).find(|(.., change)| change.is_end()).map(|end| end.0)
    }

    /// The calls that have failed since a time, each with its time and its dependency.
    pub fn failed_calls_since(
        &self,
        time_ms: f64,
    ) -> impl Iterator<Item = (f64, &str, &DependencyCall)> {
        self.entries_since(time_ms).iter().filter_map(|entry| {
            let Event::CallFailed { dependency, call } = &entry.event else { return None };
            Some((entry.time_ms, &**dependency, call))
        })
    }

    /// Whether no group has rebalanced and no instance has ended since a time.
    pub fn is_calm_since(&self, time_ms: f64) -> bool {
        self.rebalanced_ms < time_ms && self.first_end_since(time_ms).is_none()
    }

    /// When the test has last seen the offsets of a group change.
    pub fn last_commit_ms(&self) -> f64 {
        let last = self.entries.iter().rfind(|entry| matches!(entry.event, Event::Commits(_)));
        last.map_or(0.0, |entry| entry.time_ms)
    }

    /// When the current round's first fault has hit.
    pub fn first_fault_ms(&self) -> f64 {
        let is_fault = |entry: &&HistoryEntry| {
            matches!(entry.event, Event::Fault { .. } | Event::CallFailed { .. })
        };
        let first = self.entries_since(self.round.began_ms).iter().find(is_fault);
        first.map_or(self.round.began_ms, |entry| entry.time_ms)
    }

    /// The offsets that follow some records.
    pub fn ends<'a>(inputs: impl Iterator<Item = &'a Input>) -> OffsetMap {
        let mut ends = OffsetMap::new();
        for input in inputs.flat_map(|input| input.parts.iter().chain([input])) {
            let offset = input.offset.filter(|_| !input.is_request());
            ends.extend(offset.map(|offset| (input.topic_partition.clone(), offset + 1)));
        }
        ends
    }

    /// The valid records from a number on, for which the application is responsible. A request
    /// without a promise is among them once it has a result anywhere.
    pub fn valid_from(&self, first: Number) -> impl Iterator<Item = Number> {
        (first..self.inputs.len()).filter(|number| {
            let input = &self.inputs[*number];
            let is_taken =
                input.offset.is_some() || (input.is_request() && self.is_begun(*number));
            input.kind.sample().is_some() && is_taken && !input.is_excused
        })
    }

    /// The inputs of the current round.
    pub fn round_inputs(&self) -> impl Iterator<Item = Number> {
        self.valid_from(self.round.first)
    }

    /// The inputs of the current round that lack a result.
    pub fn missing(&self) -> impl Iterator<Item = Number> {
        self.round_inputs().filter(|number| self.lacking_sink(*number).is_some())
    }

    /// The inputs that were written after the current round's fault.
    pub fn after_fault(&self) -> impl Iterator<Item = Number> {
        self.valid_from(self.round.fault_end.map_or(self.inputs.len(), |(_, first)| first))
    }

    /// The current round's bad records and tombstones.
    pub fn unreadable(&self) -> impl Iterator<Item = &Input> {
        self.inputs[self.round.first..].iter().filter(|input| input.kind.is_unreadable())
    }

    /// Whether a record will not come again. That is true of every request.
    pub fn is_committed(&self, number: Number) -> bool {
        self.inputs[number].is_request() || self.inputs[number].is_below(&self.commits)
    }

    /// The fetches that have returned a record.
    pub fn deliveries<'a>(&'a self, input: &'a Input) -> impl Iterator<Item = &'a RequestEntry> {
        let deleted_ms = self.recreated_ms.filter(|time_ms| *time_ms > input.offered_ms);
        self.requests_since(input.offered_ms).filter(move |request| {
            input.is_in(request) && deleted_ms.is_none_or(|time_ms| request.time_ms < time_ms)
        })
    }

    /// When and how the transaction of a request has ended.
    pub fn outcome_of(&self, request: &RequestEntry) -> Option<(f64, TransactionEnd)> {
        let own = request.transactional_id.as_ref()?;
        self.entries_since(request.time_ms).iter().find_map(|entry| {
            let Event::TransactionEnded { id, is_committed } = &entry.event else { return None };
            let end = if *is_committed { TransactionEnd::Commit } else { TransactionEnd::Abort };
            (id == own).then_some((entry.time_ms, end))
        })
    }

    /// The commits past a record that have taken effect.
    pub fn commits_past<'a>(&'a self, input: &'a Input) -> impl Iterator<Item = &'a RequestEntry> {
        self.requests_since(input.offered_ms).filter(|request| {
            let mut entries = entries_for(request, &input.topic_partition);
            is_commit(request)
                && entries.any(|entry| entry.stored && entry.offset > input.offset)
                && (request.transactional_id.is_none()
                    || self
                        .outcome_of(request)
                        .is_some_and(|(_, end)| end == TransactionEnd::Commit))
        })
    }

    /// When the first such commit was sent, or else when the test saw the group past the record.
    /// For a request, the promise takes the place of the commit.
    pub fn committed_ms(&self, input: &Input) -> Option<f64> {
        if let Some(attempts) = &input.request {
            return attempts.promised_ms;
        }
        let is_past = |entry: &&HistoryEntry| {
            let Event::Commits(offsets) = &entry.event else { return false };
            offsets.iter().any(|(partition, offset)| {
                *partition == input.topic_partition && Some(*offset) > input.offset
            })
        };
        let seen = || Some(self.entries_since(input.offered_ms).iter().find(is_past)?.time_ms);
        self.commits_past(input).next().map(|commit| commit.time_ms).or_else(seen)
    }
}

impl Input {
    fn new(kind: InputKind, topic_partition: TopicPartition, offered_ms: f64) -> Input {
        Input {
            kind,
            topic_partition,
            key: String::new(),
            offered_ms,
            offset: None,
            is_excused: false,
            parts: Vec::new(),
            request: None,
        }
    }

    /// Another record with the same id.
    fn copy_at(&self, partition: TopicPartition, offset: i64) -> Input {
        Input { offset: Some(offset), ..Input::new(self.kind, partition, self.offered_ms) }
    }

    /// All requests count as one partition, of a topic that cannot exist.
    pub fn place_of_requests() -> TopicPartition {
        TopicPartition::new("", 0)
    }

    pub fn is_request(&self) -> bool {
        self.request.is_some()
    }

    /// Whether it is among the records that a fetch has returned.
    pub fn is_in(&self, fetch: &RequestEntry) -> bool {
        is_delivery(fetch)
            && self.offset.is_some_and(|offset| {
                entries_for(fetch, &self.topic_partition)
                    .any(|entry| entry.offsets().contains(&offset))
            })
    }

    fn is_below(&self, offsets: &OffsetMap) -> bool {
        self.offset
            .zip(offsets.get(&self.topic_partition))
            .is_some_and(|(own, other)| own < *other)
    }
}

/// Such as `orders-0@42`, or `request 42`.
impl fmt::Display for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(attempts) = &self.request {
            return write!(f, "request {}", attempts.number + 1);
        }
        write!(f, "{}", self.topic_partition)?;
        if let Some(offset) = self.offset {
            write!(f, "@{offset}")?;
        }
        Ok(())
    }
}
