//! Parses and runs the machine's golden scripts. The scripts and their output are in
//! `testscripts/`.

use std::collections::BTreeMap;
use std::fmt::Write;

use golden::Golden;
use protocol::backoff::Backoff;
use protocol::ids::{LeaderEpoch, Offset, ProducerId, TimestampMs, TopicId};

use crate::GOLDEN;
use crate::machine::*;
use crate::problem::Problem;
use crate::removal::{RecordCount, StartRemoval};
use crate::standby;
use crate::truncation::{CommonPrefix, LogFacts, Stop};

/// A command's words: `name key=value flag`.
pub(crate) struct Words<'a> {
    flags: Vec<&'a str>,
    values: BTreeMap<&'a str, &'a str>,
}

impl<'a> Words<'a> {
    fn new(text: &'a str) -> (&'a str, Words<'a>) {
        let mut parts = text.split(' ');
        let name = parts.next().expect("a command has a name");
        let mut words = Words { flags: Vec::new(), values: BTreeMap::new() };
        for part in parts {
            match part.split_once('=') {
                Some((key, value)) => {
                    words.values.insert(key, value);
                }
                None => words.flags.push(part),
            }
        }
        (name, words)
    }

    pub(crate) fn has(&self, flag: &str) -> bool {
        self.flags.contains(&flag)
    }

    fn number(&self, key: &str, default: i64) -> i64 {
        self.values.get(key).map_or(default, |value| value.parse().expect("a number"))
    }

    pub(crate) fn offset(&self, key: &str) -> Offset {
        Offset(self.number(key, 0))
    }

    pub(crate) fn epoch(&self, key: &str) -> LeaderEpoch {
        LeaderEpoch(i32::try_from(self.number(key, -1)).expect("an epoch"))
    }

    pub(crate) fn text(&self, key: &str) -> String {
        self.values.get(key).copied().unwrap_or_default().replace('_', " ")
    }

    fn desired(&self) -> DesiredState {
        match self.values.get("desired").copied() {
            Some("paused") => DesiredState::Paused,
            Some("stopped") => DesiredState::Stopped,
            _ => DesiredState::Active,
        }
    }

    fn record(&self) -> ControllerRecord {
        ControllerRecord {
            mirrored_before: self.has("mirrored-before"),
            nothing_mirrored: self.has("nothing-mirrored"),
            stop_leader_epoch: self.epoch("stop-epoch"),
            is_same_source: !self.has("other-source"),
            stopped: self.has("stopped"),
            last_mirror_epoch: self.epoch("lme"),
            last_mirrored_offset: Offset(self.number("last", -1)),
            keeps_local_records: self.has("keeps-local"),
            is_known_copy: matches!(self.text("origin").as_str(), "staging" | "swap"),
            is_expendable: self.text("origin") == "staging",
            backfilled: standby::tests::backfilled(self),
        }
    }

    fn retries(&self) -> FailureRetries {
        let usual = FailureRetries::default();
        let backoff = Backoff { initial_ms: self.number("initial", 1_000), ..usual.backoff };
        let attempts_max = i16::try_from(self.number("attempts", 100)).expect("a few attempts");
        FailureRetries { backoff, attempts_max }
    }

    fn log(&self) -> LogFacts {
        let open = self.values.get("open").copied().unwrap_or_default();
        LogFacts {
            start: self.offset("start"),
            end: self.offset("end"),
            newest_epoch: self.epoch("newest"),
            open_transactions: open
                .split(',')
                .filter(|id| !id.is_empty())
                .map(|id| ProducerId(id.parse().expect("a producer id")))
                .collect(),
        }
    }

    fn removal(&self) -> StartRemoval {
        let is_minimum = self.has("at-least");
        let records = |key| RecordCount { count: self.number(key, 0), is_minimum, times: None };
        StartRemoval {
            local: records("local"),
            deleted_at_source: records("deleted"),
            deleted_offsets: None,
            copied_again: records("copied-again"),
        }
    }

    fn source_error(&self) -> SourceError {
        match self.flags.first().copied() {
            Some("unreachable") => {
                SourceError::Unreachable { since: TimestampMs(self.number("since", 0)) }
            }
            Some("not-leader") => SourceError::NotLeader,
            Some("not-authorized") => {
                SourceError::NotAuthorized { permission: self.text("permission") }
            }
            Some("not-authenticated") => {
                SourceError::NotAuthenticated { reason: self.text("reason") }
            }
            Some("deleted") => SourceError::TopicDeleted,
            Some("recreated") => SourceError::TopicRecreated { found: TopicId::ZERO },
            Some("changed") => {
                SourceError::ClusterChanged { expected: "one".into(), found: "other".into() }
            }
            Some("old-format") => SourceError::OldFormat,
            _ => SourceError::Other { reason: self.text("reason") },
        }
    }
}

/// The machine, the coordinator's row and the clock of one script.
struct Script {
    machine: PartitionMirror,
    durable: Option<StoredState>,
    now: TimestampMs,
}

impl Script {
    fn command(&mut self, text: &str) -> String {
        let (name, words) = Words::new(text);
        if name == "at" {
            self.now = TimestampMs(words.flags[0].parse().expect("a time"));
            return String::new();
        }
        if name == "crash" {
            self.machine = PartitionMirror::Following;
            return String::new();
        }
        if name == "is-settled" {
            return format!("{}\n", self.machine.is_settled());
        }
        if name == "stored" {
            return self.stored(&words);
        }
        let event = self.event(name, &words);
        if let MirrorEvent::Store(StoreEvent::Written { .. }) = event {
            self.durable = self.machine.in_flight().cloned();
        }
        match next(&self.machine, event, self.now) {
            Ok((machine, effects)) => {
                self.machine = machine;
                let mut out = String::new();
                for effect in effects {
                    writeln!(out, "{effect}").expect("writing to a String cannot fail");
                }
                writeln!(out, "= {}, {:?}", self.machine.activity(), self.machine.write_access())
                    .expect("writing to a String cannot fail");
                out
            }
            Err(error) => format!("! {error}\n"),
        }
    }

    fn stored(&mut self, words: &Words<'_>) -> String {
        let state = MirroringState::from_name(words.flags[0]).expect("a state");
        let previous = words.flags.get(1).and_then(|name| MirroringState::from_name(name));
        self.durable = Some(StoredState {
            state,
            previous: previous.unwrap_or(MirroringState::Unknown),
            attempt: i16::try_from(words.number("attempt", 0)).expect("an attempt"),
            leader_epoch: words.epoch("epoch"),
            transition: words.number("transition", 7),
            last_mirror_epoch: words.epoch("lme"),
            last_mirrored_offset: Offset(words.number("last", -1)),
            ..StoredState::unknown()
        });
        String::new()
    }

    fn transition(&self) -> i64 {
        self.machine.in_flight().map_or(0, |row| row.transition)
    }

    fn event(&self, name: &str, words: &Words<'_>) -> MirrorEvent {
        let transition = self.transition();
        match name {
            "become-leader" => LeadershipEvent::BecameLeader(Lead {
                leader_epoch: words.epoch("epoch"),
                desired: words.desired(),
                record: words.record(),
                jitter_seed: 1,
                retries: words.retries(),
            })
            .into(),
            "lost-leadership" => LeadershipEvent::LostLeadership.into(),
            "raised" => {
                LeadershipEvent::LeaderEpochRaised { leader_epoch: words.epoch("epoch") }.into()
            }
            "controller" => LeadershipEvent::ControllerChanged {
                desired: words.desired(),
                record: words.record(),
            }
            .into(),
            "discard-allowed" => LeadershipEvent::DiscardAllowed.into(),
            "read" => StoreEvent::Read(self.durable.clone()).into(),
            "read-failed" => StoreEvent::ReadFailed.into(),
            "written" => StoreEvent::Written { transition }.into(),
            "fenced" => StoreEvent::Fenced { transition }.into(),
            "write-failed" => StoreEvent::WriteFailed { transition }.into(),
            "woke" => MirrorEvent::TimerFired,
            "step-failed" => {
                MirrorEvent::StepFailed { reason: Problem::other(words.text("reason")) }
            }
            _ => work_event(name, words),
        }
    }
}

fn work_event(name: &str, words: &Words<'_>) -> MirrorEvent {
    match name {
        "log" => LogEvent::Facts(words.log()).into(),
        "truncated" => LogEvent::Truncated {
            log_end: words.offset("end"),
            records_truncated: words.number("records", 0),
            starts_over: words.has("starts-over"),
        }
        .into(),
        "removal" => LogEvent::Removal(Box::new(words.removal())).into(),
        "aligned" => LogEvent::FollowersAligned.into(),
        "source" => SourceEvent::Facts(SourceFacts {
            leader_epoch: words.epoch("epoch"),
            last_mirror_epoch: words.epoch("lme"),
            last_stop: words.values.contains_key("copied").then(|| Stop {
                leader_epoch: words.epoch("stop-epoch"),
                end: words.offset("copied"),
            }),
            mirroring_from_us: words.values.get("loop").map(|name| (*name).to_owned()),
            has_copied_topic: words.values.contains_key("copied"),
            is_same_topic: !words.has("without-id"),
        })
        .into(),
        "compared" => SourceEvent::Compared(CommonPrefix {
            is_copy_start: false,
            source_start: words.offset("source-start"),
            source_end: words.offset("source-end"),
            end: words.offset("end"),
            is_proven: !words.has("unproven"),
            lost_key: None,
        })
        .into(),
        "source-failed" => SourceEvent::Failed(words.source_error()).into(),
        "reached" => SourceEvent::Reached.into(),
        "fetched" => FetchEvent::Succeeded.into(),
        "epoch-seen" => FetchEvent::EpochSeen { epoch: words.epoch("epoch") }.into(),
        "epoch-too-high" => FetchEvent::EpochTooHigh { epoch: words.epoch("epoch") }.into(),
        "diverged" => FetchEvent::Diverged.into(),
        "outdated" => FetchEvent::Outdated.into(),
        "outdated-with-consent" => FetchEvent::OutdatedWithConsent.into(),
        "out-of-range" => FetchEvent::OutOfRange {
            source_start: words.offset("source-start"),
            log_end: words.offset("end"),
        }
        .into(),
        "fetching-stopped" => StopEvent::FetchingStopped.into(),
        "high-watermark" => StopEvent::HighWatermarkReached(words.log()).into(),
        "aborts-appended" => StopEvent::AbortsAppended.into(),
        "reset-searched" => StopEvent::ResetSearched { epoch: words.epoch("epoch") }.into(),
        "reset-appended" => StopEvent::ResetAppended.into(),
        _ => panic!("unknown command {name}"),
    }
}

/// Runs each script of a directory on a new machine.
pub(crate) fn run_scripts(golden: Golden) {
    for name in golden.scripts() {
        let mut script =
            Script { machine: PartitionMirror::Following, durable: None, now: TimestampMs(0) };
        golden.run(&name, |command| script.command(command));
    }
}

#[test]
fn scripts_match_their_golden_output() {
    run_scripts(GOLDEN);
}

#[test]
fn transition_table_is_the_documented_one() {
    let mut out = String::from("# which durable state may follow which\n");
    for from in MirroringState::ALL {
        let to: Vec<&str> = MirroringState::ALL
            .into_iter()
            .filter(|to| *to != from && from.may_become(*to))
            .map(MirroringState::name)
            .collect();
        writeln!(out, "{from} -> {}", to.join(", ")).expect("writing to a String cannot fail");
    }
    GOLDEN.check("transitions.txt", &out);
}
