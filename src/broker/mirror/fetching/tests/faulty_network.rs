//! Copies one partition while results are late, lost and repeated, several fetches are in flight,
//! and the source elects leaders or is restored. The copy must never mix two histories, and must
//! be complete once the faults end.

use std::time::Duration;

use bytes::Bytes;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use protocol::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicIdPartition};

use crate::fetching::{
    Append, AppendFault, Continuation, Delivery, Effect, Event, FetchEngine, FetchedPartition,
    LocalLog, Outcome, Receipt, SourceLeader, State, Ticket,
};
use crate::{FetchEvent, MirrorEvent};

const BROKER: i32 = 1;
const ID: TopicIdPartition =
    TopicIdPartition { topic_id: TopicId::ZERO, partition: PartitionIndex(0) };

#[derive(Clone, Copy, Debug)]
enum Action {
    Write,
    /// The source loses its last record, with an election or with a restore.
    LoseTail {
        is_election: bool,
    },
    Assign,
    Release,
    /// The response may end in a batch that cannot be appended, or exceed a copy limit.
    Fetch {
        halts: bool,
        is_limited: bool,
    },
    Deliver(usize),
    Repeat(usize),
    Lose(usize),
    /// An append that fails may have been written all the same.
    EndAppend {
        is_written: bool,
        fails: bool,
    },
}

fn action() -> impl Strategy<Value = Action> {
    let rarely = || proptest::bool::weighted(0.2);
    prop_oneof![
        4 => Just(Action::Write),
        2 => any::<bool>().prop_map(|is_election| Action::LoseTail { is_election }),
        1 => Just(Action::Assign),
        1 => rarely().prop_map(|releases| if releases { Action::Release } else { Action::Write }),
        6 => (rarely(), rarely())
            .prop_map(|(halts, is_limited)| Action::Fetch { halts, is_limited }),
        6 => (0..8_usize).prop_map(Action::Deliver),
        3 => (0..8_usize).prop_map(Action::Repeat),
        1 => (0..8_usize).prop_map(Action::Lose),
        4 => (any::<bool>(), rarely())
            .prop_map(|(is_written, fails)| Action::EndAppend { is_written, fails }),
    ]
}

/// Each record is a byte that no other record has.
struct World {
    engine: FetchEngine,
    source: Vec<u8>,
    source_epoch: LeaderEpoch,
    written: u8,
    copy: Vec<u8>,
    /// The results that are on their way.
    in_flight: Vec<Event>,
    append: Option<(Ticket, Append)>,
    /// Whether somebody knows that the partition has to be assigned again.
    is_reported: bool,
    must_truncate: bool,
}

fn end_of(log: &[u8]) -> Offset {
    Offset(i64::try_from(log.len()).unwrap())
}

impl World {
    fn new() -> World {
        World {
            engine: FetchEngine::new(BROKER),
            source: Vec::new(),
            source_epoch: LeaderEpoch(1),
            written: 0,
            copy: Vec::new(),
            in_flight: Vec::new(),
            append: None,
            is_reported: false,
            must_truncate: false,
        }
    }

    fn state(&self) -> State {
        self.engine.partition(ID).map_or(State::Released, FetchedPartition::state)
    }

    fn local_log(&self) -> LocalLog {
        assert!(self.append.is_none(), "the log is read during an append");
        LocalLog {
            end: end_of(&self.copy),
            last_epoch: LeaderEpoch(0),
            has_history: !self.copy.is_empty(),
            copy_start: Offset::ZERO,
        }
    }

    fn step(&mut self, event: Event) {
        for effect in self.engine.step(ID, event) {
            self.carry_out(effect);
        }
        assert!(self.state() != State::Parked || self.is_reported, "it is parked in silence");
    }

    fn carry_out(&mut self, effect: Effect) {
        let (ticket, outcome) = match effect {
            Effect::ReadLog(ticket) => (ticket, Outcome::LogRead(self.local_log())),
            Effect::Compare(ticket) => (ticket, self.refusal().unwrap_or_else(|| self.compare())),
            Effect::FindStart(ticket) => {
                let source_start = Offset::ZERO;
                let epoch = LeaderEpoch(0);
                let log = self.local_log();
                (ticket, Outcome::StartFound { source_start, epoch, log, keeps_records: true })
            }
            Effect::SetTimer(ticket, _) | Effect::WatchLimit(ticket, _) => {
                (ticket, Outcome::PauseOver)
            }
            Effect::Append(ticket, append) => return self.begin_append(ticket, append),
            Effect::Notify(MirrorEvent::Fetch(
                FetchEvent::Succeeded | FetchEvent::EpochSeen { .. },
            ))
            | Effect::ReportProgress { .. }
            | Effect::ReportBacklog { .. }
            | Effect::RenewSession => return,
            Effect::Notify(_) | Effect::ReportMoved(_) => {
                self.is_reported = true;
                self.must_truncate = !self.source.starts_with(&self.copy);
                return;
            }
        };
        self.in_flight.push(Event::Finished(ticket, outcome));
    }

    /// The batches are the source's whole log up to their end, to show what they continue.
    fn begin_append(&mut self, ticket: Ticket, append: Append) {
        assert!(self.append.is_none(), "two appends at once");
        assert_eq!(append.fetched_from, end_of(&self.copy), "an append misses the log's end");
        assert!(append.batches.starts_with(&self.copy), "two histories are mixed");
        self.append = Some((ticket, append));
    }

    fn refusal(&self) -> Option<Outcome> {
        let leader = SourceLeader { broker: Some(BROKER), epoch: self.source_epoch };
        let is_fenced = self.engine.partition(ID)?.source_epoch() != self.source_epoch;
        is_fenced.then_some(Outcome::Moved(Some(leader)))
    }

    fn compare(&self) -> Outcome {
        Outcome::Compared(if self.source.starts_with(&self.copy) {
            Continuation::Possible { forgotten_epoch: LeaderEpoch::NONE }
        } else {
            Continuation::Impossible(FetchEvent::Diverged)
        })
    }

    fn read(&self, fetched_from: Offset, halts: bool, is_limited: bool) -> Outcome {
        let from = usize::try_from(fetched_from.0).unwrap();
        if from > self.source.len() {
            return Outcome::OutOfRange;
        }
        let records = &self.source[..self.source.len().min(from + 2)];
        let has_batches = records.len() > from;
        let high_watermark = end_of(&self.source);
        let epoch = LeaderEpoch(0);
        let halt = halts.then_some(FetchEvent::EpochTooHigh { epoch }.into());
        let batches = Bytes::copy_from_slice(records);
        Outcome::Fetched(Delivery {
            append: has_batches.then_some(Append { fetched_from, batches, ..Append::default() }),
            next: has_batches.then_some((end_of(records), epoch)),
            exceeded_limit: is_limited.then_some(end_of(records)),
            receipt: Receipt { fetched_from, high_watermark, epoch, halt },
        })
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::Write => {
                self.written += 1;
                self.source.push(self.written);
            }
            Action::LoseTail { is_election } => {
                self.source.pop();
                if is_election {
                    self.source_epoch.0 += 1;
                } else {
                    let failed_at = self.engine.next_ticket();
                    self.step(Event::Interrupted { failed_at, proven_before: None });
                }
            }
            Action::Assign => self.assign(),
            Action::Release => self.step(Event::Released),
            Action::Fetch { halts, is_limited } => {
                let State::Fetching(position) = self.state() else { return };
                let read = self.read(position.offset, halts, is_limited);
                let outcome = self.refusal().unwrap_or(read);
                self.in_flight.push(Event::Finished(self.engine.next_ticket(), outcome));
            }
            Action::Deliver(_) | Action::Repeat(_) | Action::Lose(_)
                if self.in_flight.is_empty() => {}
            Action::Deliver(index) => {
                let event = self.in_flight.remove(index % self.in_flight.len());
                self.step(event);
            }
            Action::Repeat(index) => {
                self.step(self.in_flight[index % self.in_flight.len()].clone());
            }
            // The actor notices a loss by its timeout.
            Action::Lose(index) => {
                let lost = self.in_flight.remove(index % self.in_flight.len());
                if let Event::Finished(ticket, _) = lost {
                    self.step(Event::Finished(ticket, Outcome::Unknown(Duration::ZERO)));
                }
            }
            Action::EndAppend { is_written, fails } => self.end_append(is_written, fails),
        }
    }

    fn assign(&mut self) {
        if self.state() == State::Parked && self.append.is_none() && self.must_truncate {
            self.copy.clear();
        }
        self.is_reported = false;
        let leader_epoch = LeaderEpoch(1_000);
        let source_epoch = self.source_epoch;
        self.step(Event::Assigned { leader_epoch, source_epoch, is_compared: false });
    }

    fn end_append(&mut self, is_written: bool, fails: bool) {
        let Some((ticket, append)) = self.append.take() else { return };
        if is_written || !fails {
            self.copy = append.batches.to_vec();
        }
        let result = if fails { Err(AppendFault::Busy) } else { Ok(end_of(&self.copy)) };
        let event = Event::Appended(ticket, result);
        self.in_flight.push(event.clone());
        self.step(event);
    }

    /// Delivers everything in order, and assigns the partition only when that is asked for.
    fn calm_down(&mut self) {
        for _ in 0..300 {
            self.end_append(true, false);
            if !self.in_flight.is_empty() {
                self.act(Action::Deliver(0));
            } else if matches!(self.state(), State::Parked | State::Released) {
                self.assign();
            } else {
                self.act(Action::Fetch { halts: false, is_limited: false });
            }
        }
    }
}

#[test]
fn copy_never_mixes_histories_and_ends_complete() {
    let config = Config { cases: 400, failure_persistence: None, ..Config::default() };
    let mut runner =
        TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let result = runner.run(&proptest::collection::vec(action(), 0..120), |actions| {
        let mut world = World::new();
        world.assign();
        for action in actions {
            world.act(action);
        }
        world.calm_down();
        prop_assert_eq!(world.copy, world.source);
        Ok(())
    });
    result.unwrap();
}
