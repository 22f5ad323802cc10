//! Explains a finding: the story of one record, which has only what was observed, and the cause
//! that such a story usually has.

use chaos::RequestEntry;
use client::text::plural;
use serde::Serialize;

use crate::history::{
    Change, History, Input, InstanceEvent, Number, Sink, is_commit, is_delivery, time_of_day,
};
use crate::judge::{Finding, FindingKind};
use crate::scenario::Scenario;

/// An application whose first commit comes later than this probably commits on a timer.
const TIMER_DELAY_MS: f64 = 400.0;

/// So does one that has sent no commit for this long while it was receiving records.
const TIMER_GAP_MS: f64 = 900.0;

/// An application that has exited this often in a round does not recover by a restart.
pub const EXITS_MAX: usize = 3;

/// Of more deliveries or exits, a story shows only the first.
const REPETITIONS_SHOWN: usize = 2;

/// A finding in words.
#[derive(Debug, Clone, Serialize)]
pub struct Explanation {
    /// Such as "81 records were lost".
    pub summary: String,
    /// What was observed, one line each.
    pub story: Vec<String>,
    pub cause: Cause,
}

/// A common mistake in applications.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    CommitBeforeResult,
    AutoCommit,
    IgnoredWriteError,
    AbortWithoutRewind,
    WeakAcks,
    DroppedBatch,
    SkippedBatch,
    StartsAtEnd,
    KeepsExiting,
    DiesOnFailedCommit,
    DiesOnFailedWrite,
    Hangs,
    OffsetsOutsideTransaction,
    NotIdempotent,
    ReadsUncommitted,
    Unordered,
    BrokenInvariant,
}

/// What is known about the round in which something was found.
#[derive(Debug)]
pub struct Evidence<'a> {
    pub history: &'a History,
    pub scenario: Scenario,
    /// Those of this round.
    pub instances: &'a [InstanceEvent],
}

impl Finding {
    /// Such as "81 records were lost".
    pub fn summary(&self) -> String {
        let (records, is_one) = (plural(self.records.len(), "record"), self.records.len() == 1);
        let were = if is_one { "was" } else { "were" };
        match self.kind {
            FindingKind::Lost => format!("{records} {were} lost"),
            FindingKind::Stuck => format!("it got stuck with {records} left"),
            FindingKind::Duplicated => format!("{records} {were} duplicated"),
            FindingKind::AbortedInput => format!("{records} of aborted input {were} processed"),
            FindingKind::Reordered => format!("{records} {were} reordered"),
            FindingKind::DeadLetter => format!("{records} of valid input became dead letters"),
        }
    }
}

/// A moment as a line of a story.
pub fn line((time_ms, text): &(f64, String)) -> String {
    format!("{} {text}", time_of_day(*time_ms))
}

impl Evidence<'_> {
    /// Explains a finding by its first record.
    pub fn explain(&self, finding: &Finding) -> Explanation {
        let (history, number) = (self.history, finding.records[0]);
        let input = &history.inputs[number];
        let mut moments = self.moments(input);
        moments.sort_by(|one, other| one.0.total_cmp(&other.0));
        let story = moments.iter().map(line).chain([self.ending(finding.kind, number)]).collect();
        let cause = match finding.kind {
            FindingKind::Lost => self.cause_of_loss(input),
            FindingKind::Stuck => self.cause_of_standstill(),
            FindingKind::Duplicated if self.commits_outside_transactions() => {
                Cause::OffsetsOutsideTransaction
            }
            FindingKind::Duplicated => Cause::NotIdempotent,
            FindingKind::AbortedInput => Cause::ReadsUncommitted,
            FindingKind::Reordered => Cause::Unordered,
            FindingKind::DeadLetter => unreachable!("dead letters are only a warning"),
        };
        Explanation { summary: finding.summary(), story, cause }
    }

    fn moments(&self, input: &Input) -> Vec<(f64, String)> {
        let history = self.history;
        let mut moments = history.faults_of_round().to_vec();
        let deliveries = history.requests.iter().filter(|it| is_delivery(it) && input.is_in(it));
        for (fetch, again) in deliveries.zip(["", " again"]) {
            let text = format!("{input} was sent to the application{again}.");
            moments.push((fetch.time_ms + fetch.duration_ms, text));
        }
        if let Some(commit) = self.first_commit_past(input) {
            let group = commit.group.as_deref().unwrap_or_default();
            let text = match commit.transactional_id {
                Some(_) => {
                    format!("The group {group} sent a commit past {input} in a transaction.")
                }
                None => format!("The group {group} committed past {input}."),
            };
            moments.push((commit.time_ms, text));
        }
        for event in self.exits().take(REPETITIONS_SHOWN) {
            moments
                .push((event.time_ms, format!("Instance {} {}.", event.instance, event.change)));
        }
        moments
    }

    fn ending(&self, kind: FindingKind, number: Number) -> String {
        let (history, input) = (self.history, &self.history.inputs[number]);
        let has = |sink: &Sink| {
            format!("{input} has {} in {}.", plural(sink.count(number), "result"), sink.name)
        };
        let any = history.sinks.iter().find(|sink| sink.count(number) > 0);
        match (kind, history.lacking_sink(number)) {
            (FindingKind::Lost, Some(sink)) if sink.count(number) == 0 => {
                format!("The result of {input} never appeared in {}.", sink.name)
            }
            (FindingKind::Lost, Some(sink)) => format!("{} That is too few.", has(sink)),
            (FindingKind::Stuck, _) => format!("The application never got past {input}."),
            (FindingKind::Reordered, _) => {
                format!("{input} got its result before an earlier record with the same key.")
            }
            _ => history.repeating_sink(number).or(any).map(has).unwrap_or_default(),
        }
    }

    fn first_commit_past(&self, input: &Input) -> Option<&RequestEntry> {
        self.history.requests.iter().find(|it| is_commit(it) && input.is_before(it))
    }

    fn exits(&self) -> impl Iterator<Item = &InstanceEvent> {
        self.instances.iter().filter(|event| matches!(event.change, Change::Exited(_)))
    }

    fn requests(&self) -> impl Iterator<Item = &RequestEntry> {
        self.history.requests_since(self.history.round.began_ms)
    }

    fn commits_outside_transactions(&self) -> bool {
        let habits = &self.history.habits;
        habits.transactional_id.is_some() && !habits.commits_in_transactions
    }

    fn cause_of_loss(&self, input: &Input) -> Cause {
        let (habits, scenario) = (&self.history.habits, self.scenario);
        // An application that commits after a refused write has ignored that, even if it ends
        // later.
        let refusal_ms = self.history.faults_of_round().first().map(|(time_ms, _)| *time_ms);
        let has_gone_on = scenario == Scenario::WriteFails
            && self.first_commit_past(input).map(|commit| commit.time_ms) > refusal_ms
            && !self.commits_on_a_timer(input);
        let has_ended = !has_gone_on && self.instances.iter().any(|event| event.change.is_end());
        let is_sent = self.requests().any(|it| is_delivery(it) && input.is_in(it));
        let hits_writes = matches!(scenario, Scenario::WriteFails | Scenario::LostAck);
        if scenario == Scenario::NewPartition && !is_sent {
            Cause::StartsAtEnd
        } else if habits.weak_acks.is_some() && scenario.crashes_brokers()
            || habits.weak_acks == Some(0) && hits_writes
        {
            Cause::WeakAcks
        } else if has_ended && self.commits_outside_transactions() {
            Cause::OffsetsOutsideTransaction
        } else if has_ended {
            if self.commits_on_a_timer(input) {
                Cause::AutoCommit
            } else {
                Cause::CommitBeforeResult
            }
        } else if habits.commits_in_transactions && !scenario.is_about_input() {
            Cause::AbortWithoutRewind
        } else if hits_writes || scenario.crashes_brokers() {
            Cause::IgnoredWriteError
        } else if scenario.is_about_input() {
            Cause::SkippedBatch
        } else {
            Cause::DroppedBatch
        }
    }

    fn commits_on_a_timer(&self, input: &Input) -> bool {
        let gap_ms = self.first_commit_past(input).and_then(|commit| {
            let earlier = || self.requests().filter(|it| it.time_ms < commit.time_ms);
            let previous = earlier().find(|it| is_commit(it));
            let previous = previous.or_else(|| earlier().filter(|it| is_delivery(it)).last())?;
            Some(commit.time_ms - previous.time_ms - previous.duration_ms)
        });
        self.history.habits.commit_delay_ms.is_some_and(|delay_ms| delay_ms >= TIMER_DELAY_MS)
            || gap_ms.is_some_and(|gap_ms| gap_ms >= TIMER_GAP_MS)
    }

    fn cause_of_standstill(&self) -> Cause {
        let has_failed = |it: &RequestEntry| it.error.is_some();
        let last_commit = self.requests().find(|it| is_commit(it));
        let has_failed_commit = self.requests().any(|it| is_commit(it) && has_failed(it));
        let removes_member = matches!(self.scenario, Scenario::CommitFails | Scenario::Freeze);
        if self.exits().count() >= EXITS_MAX {
            Cause::KeepsExiting
        } else if self.scenario == Scenario::WriteFails {
            Cause::DiesOnFailedWrite
        } else if last_commit.is_some_and(has_failed) || removes_member && has_failed_commit {
            Cause::DiesOnFailedCommit
        } else {
            Cause::Hangs
        }
    }
}

impl Cause {
    /// The mistake, and how to correct it.
    #[expect(clippy::too_many_lines, reason = "a flat match over all causes")]
    pub fn texts(self) -> (&'static str, &'static str) {
        match self {
            Cause::CommitBeforeResult => (
                "The application commits a record before its result is stored.",
                "Commit last: after the processing, and after the producer's flush.",
            ),
            Cause::AutoCommit => (
                "Automatic commits, or a commit without offsets. Both include every record that \
                 poll has returned, even if it still waits in a buffer or for a worker thread.",
                "Set enable.auto.commit=false, and commit only what has been stored.",
            ),
            Cause::IgnoredWriteError => (
                "The application does not check whether its writes have succeeded. A flush also \
                 returns when they have failed.",
                "Check each write's callback or future. After a failure, do not commit.",
            ),
            Cause::AbortWithoutRewind => (
                "After aborting a transaction, the application reads on, and its next transaction \
                 commits past the records of the aborted one.",
                "After an abort, seek back to the committed offsets, or exit.",
            ),
            Cause::WeakAcks => (
                "With acks=1 or acks=0, a write counts as done before it is replicated.",
                "Set acks=all on the producer.",
            ),
            Cause::DroppedBatch => (
                "When it loses its partitions, the application discards records that it has \
                 received, but commits past them.",
                "In the callback for revoked partitions, commit only what has been processed.",
            ),
            Cause::SkippedBatch => (
                "After one unusual record, the application skips the rest of its batch.",
                "Catch errors for each record, and not for the whole batch.",
            ),
            Cause::StartsAtEnd => (
                "With auto.offset.reset=latest, the default of most clients, a consumer skips \
                 what a new partition already has.",
                "Set auto.offset.reset=earliest.",
            ),
            Cause::KeepsExiting => (
                "The fault has left something on which the application fails at each start.",
                "Its last lines above should name the error.",
            ),
            Cause::DiesOnFailedCommit => (
                "A failed commit ends the loop that polls, while the process lives on.",
                "Catch the error and keep polling, or exit, so that you are restarted.",
            ),
            Cause::DiesOnFailedWrite => (
                "A failed write ends the loop that polls, while the process lives on.",
                "Write the result again, or exit without a commit, so that you are restarted.",
            ),
            Cause::Hangs => (
                "An error has ended the loop that polls while the process lives on, or the \
                 client library hangs.",
                "Exit on every error that you do not handle, and whenever a batch takes too \
                 long, so that you are restarted.",
            ),
            Cause::OffsetsOutsideTransaction => (
                "The application commits its offsets outside the transaction of its results.",
                "Add the offsets with sendOffsetsToTransaction, and turn other commits off.",
            ),
            Cause::NotIdempotent => (
                "Kafka delivers records again after a fault, and each delivery adds a result.",
                "For topics, write results and offsets in one transaction. For a database, \
                 upsert by a key from the record. If you store offsets yourself, store the \
                 offset of the next record.",
            ),
            Cause::ReadsUncommitted => (
                "The consumer also reads aborted transactions, as Java's does by default.",
                "Set isolation.level=read_committed.",
            ),
            Cause::Unordered => (
                "Records with one key are processed in parallel, or a write that is retried \
                 falls behind later ones.",
                "Process each key in one thread, set enable.idempotence=true, and write nothing \
                 more after a failed write.",
            ),
            Cause::BrokenInvariant => (
                "A record was counted twice or not at all, because state and offsets are not \
                 stored together.",
                "Store both in one transaction, or ignore records that you have already counted.",
            ),
        }
    }
}
