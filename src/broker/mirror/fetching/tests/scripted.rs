//! Runs the scripts in `fetching/testscripts/`, which drive one partition. Each command is an
//! event. Its output is the effects, and then the state. `#N` names a ticket, as in the output.

use std::fmt::Write;
use std::time::Duration;

use golden::Golden;
use protocol::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicIdPartition};

use crate::FetchEvent;
use crate::fetching::{
    Append, AppendFault, Continuation, Delivery, Effect, Event, FetchEngine, LocalLog, Outcome,
    Receipt, SourceLeader, State, Ticket,
};

const GOLDEN: Golden = Golden::of(concat!(env!("CARGO_MANIFEST_DIR"), "/fetching"));
const BROKER: i32 = 1;
const ID: TopicIdPartition =
    TopicIdPartition { topic_id: TopicId::ZERO, partition: PartitionIndex(0) };

/// The words of a command after its name.
struct Words<'a>(Vec<&'a str>);

impl Words<'_> {
    fn has(&self, flag: &str) -> bool {
        self.0.contains(&flag)
    }

    fn value<T: std::str::FromStr>(&self, prefix: &str) -> Option<T> {
        self.0.iter().find_map(|word| word.strip_prefix(prefix)?.parse().ok())
    }

    fn offset(&self, prefix: &str) -> Offset {
        Offset(self.value(prefix).unwrap_or(0))
    }

    fn epoch(&self, prefix: &str) -> LeaderEpoch {
        self.value(prefix).map_or(LeaderEpoch::NONE, LeaderEpoch)
    }

    fn log(&self) -> LocalLog {
        let end = self.offset("end=");
        let copy_start = self.offset("copy-start=");
        let last_epoch = self.epoch("last-epoch=");
        LocalLog { end, last_epoch, has_history: end > Offset::ZERO, copy_start }
    }

    fn delivery(&self) -> Delivery {
        let fetched_from = self.offset("from=");
        let to = self.offset("to=");
        let epoch = self.epoch("epoch=");
        let halt = self.has("halts").then_some(FetchEvent::EpochTooHigh { epoch }.into());
        Delivery {
            append: (to > fetched_from).then_some(Append { fetched_from, ..Append::default() }),
            next: (to > fetched_from).then_some((to, epoch)),
            exceeded_limit: self.has("limited").then_some(to),
            receipt: Receipt { fetched_from, high_watermark: to, epoch, halt },
        }
    }
}

fn outcome(name: &str, words: &Words<'_>) -> Outcome {
    match name {
        "log" => Outcome::LogRead(words.log()),
        "continues" => {
            let forgotten_epoch = words.epoch("forgotten=");
            Outcome::Compared(Continuation::Possible { forgotten_epoch })
        }
        "diverges" => Outcome::Compared(Continuation::Impossible(FetchEvent::Diverged)),
        "start" => Outcome::StartFound {
            source_start: words.offset("at="),
            epoch: words.epoch("epoch="),
            log: words.log(),
            keeps_records: words.has("keeps"),
        },
        "timer" => Outcome::PauseOver,
        "records" => Outcome::Fetched(words.delivery()),
        "out-of-range" => Outcome::OutOfRange,
        "moved" => {
            let broker = words.value("broker=");
            let epoch = words.epoch("epoch=");
            Outcome::Moved(Some(SourceLeader { broker, epoch }))
        }
        "unknown" => Outcome::Unknown(Duration::from_secs(1)),
        "reader-ended" => Outcome::ReaderEnded,
        _ => panic!("no such command: {name}"),
    }
}

fn event(name: &str, words: &Words<'_>) -> Event {
    let ticket = words.value("#").map(Ticket);
    let appended = |result| Event::Appended(ticket.unwrap(), result);
    match name {
        "assign" => Event::Assigned {
            leader_epoch: LeaderEpoch(20),
            source_epoch: words.epoch("epoch="),
            is_compared: false,
        },
        "release" => Event::Released,
        "interrupted" => {
            let failed_at = Ticket(words.value("failed-at=#").unwrap_or(0));
            Event::Interrupted { failed_at, proven_before: ticket }
        }
        "reader" => Event::ReaderStarted,
        "appended" => appended(Ok(words.offset("end="))),
        "append-busy" => appended(Err(AppendFault::Busy)),
        "disk-full" => appended(Err(AppendFault::DiskFull)),
        "misplaced" => {
            let log_end = Some(words.offset("end="));
            let reason = "misplaced".to_owned();
            appended(Err(AppendFault::Misplaced { log_end, reason }))
        }
        _ => Event::Finished(ticket.unwrap(), outcome(name, words)),
    }
}

fn show(effect: &Effect) -> String {
    match effect {
        Effect::ReadLog(Ticket(ticket)) => format!("read the log #{ticket}"),
        Effect::Compare(Ticket(ticket)) => format!("compare #{ticket}"),
        Effect::FindStart(Ticket(ticket)) => format!("find the start #{ticket}"),
        Effect::Append(Ticket(ticket), append) => {
            format!("append at {} #{ticket}", append.fetched_from)
        }
        Effect::SetTimer(Ticket(ticket), pause) => format!("wait {pause:?} #{ticket}"),
        Effect::WatchLimit(Ticket(ticket), limit) => format!("watch the limit {limit} #{ticket}"),
        Effect::Notify(event) => format!("notify {}", event.name()),
        Effect::ReportMoved(leader) => {
            format!("report the leader {:?}", leader.and_then(|leader| leader.broker))
        }
        Effect::ReportProgress { high_watermark, .. } => {
            format!("report the end {high_watermark}")
        }
        Effect::ReportBacklog { high_watermark } => {
            format!("report a backlog up to {high_watermark}")
        }
        Effect::RenewSession => "renew the session".to_owned(),
    }
}

fn run(engine: &mut FetchEngine, command: &str) -> String {
    let mut words = command.split(' ');
    let name = words.next().unwrap();
    if name == "fetch" {
        return format!("  request #{}\n", engine.next_ticket().0);
    }

    let mut output = String::new();
    for effect in engine.step(ID, event(name, &Words(words.collect()))) {
        writeln!(output, "  {}", show(&effect)).unwrap();
    }
    let state = match engine.partition(ID).map(|found| (found.state(), found.ticket().0)) {
        Some((State::Fetching(at), _)) => {
            format!("Fetching {} after epoch {}", at.offset, at.last_epoch)
        }
        Some((State::AtLimit(at), _)) => format!("AtLimit {}", at.offset),
        Some((State::ReadingAhead(at), ticket)) => format!("ReadingAhead {} #{ticket}", at.offset),
        Some((state, _)) => format!("{state:?}"),
        None => "forgotten".to_owned(),
    };
    writeln!(output, "  = {state}").unwrap();
    output
}

#[test]
fn scripts_give_their_recorded_output() {
    let names = GOLDEN.scripts();
    assert!(!names.is_empty());
    for name in names {
        let mut engine = FetchEngine::new(BROKER);
        GOLDEN.run(&name, |command| run(&mut engine, command));
    }
}
