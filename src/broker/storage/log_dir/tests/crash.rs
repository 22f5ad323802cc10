//! Compares a log with a model, through kills, power cuts, and failed writes and syncs at any
//! point. The model is a list of batches. Acknowledged batches must survive a kill, and if synced
//! also a power cut; no batch may ever be torn.

use bytes::Bytes;
use proptest::prelude::*;
use protocol::batch::BatchHeader;
use protocol::ids::{Offset, ProducerEpoch, ProducerId, Sequence};

use super::{Bench, advance, call, client, produced, read_all, records, replica, small};
use crate::disk::{ReadMode, Remains};
use crate::lease::{Follows, Truncated};
use crate::log_dir::*;
use crate::read_view::ReadUpTo;

#[derive(Debug, Clone)]
enum LogAction {
    /// The number of records in each batch.
    Produce(Vec<u8>),
    /// A batch copied from a leader, which may leave a gap and raise the epoch.
    Copy {
        gap: i64,
        records: u8,
        epoch_rise: u8,
    },
    /// To a fraction of the log, in 255ths.
    Truncate(u8),
    Reset(u8),
    SetLogStart(u8),
    Tick,
    Kill,
    Stop,
}

fn step() -> impl Strategy<Value = LogAction> {
    prop_oneof![
        6 => proptest::collection::vec(1u8..5, 1..4).prop_map(LogAction::Produce),
        3 => (gap(), 1u8..5, 0u8..2)
            .prop_map(|(gap, records, epoch_rise)| LogAction::Copy { gap, records, epoch_rise }),
        1 => any::<u8>().prop_map(LogAction::Truncate),
        1 => (0u8..10).prop_map(LogAction::Reset),
        1 => any::<u8>().prop_map(LogAction::SetLogStart),
        1 => Just(LogAction::Tick),
        1 => Just(LogAction::Kill),
        1 => Just(LogAction::Stop),
    ]
}

/// Gaps as compaction leaves them: mostly small, sometimes more than a segment can index.
fn gap() -> impl Strategy<Value = i64> {
    prop_oneof![8 => 0i64..3, 1 => (1i64 << 31) - 8..(1 << 31) + 8, 1 => Just(1 << 40)]
}

/// A batch as it must be read back.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Batch {
    base: i64,
    next: i64,
    bytes: Bytes,
}

/// The expected content of a log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Model {
    batches: Vec<Batch>,
    start: i64,
    end: i64,
    epoch: i32,
}

impl Model {
    fn read(lease: &Lease) -> Vec<Batch> {
        read_all(lease)
            .into_iter()
            .map(|batch| {
                batch.verify_crc().unwrap();
                Batch {
                    base: batch.header.base_offset.0,
                    next: batch.header.next_offset().0,
                    bytes: batch.bytes,
                }
            })
            .collect()
    }

    /// The batches a reader from `start` sees.
    fn from(&self, start: i64) -> Vec<Batch> {
        self.batches.iter().filter(|batch| batch.next > start).cloned().collect()
    }

    /// A log that was truncated inside a gap and reopened ends with its last batch, or at the
    /// truncation point if a segment begins there.
    fn forget_gap(&mut self, found: Offset) {
        let last = self.batches.last().map_or(self.start, |batch| batch.next.max(self.start));
        assert!([last, self.end].contains(&found.0), "{found} is neither {last} nor {}", self.end);
        self.end = found.0;
    }

    fn push(&mut self, batch: &RecordBatchBytes) {
        self.batches.push(batch.0.clone());
        self.end = batch.0.next;
    }

    fn truncate(&mut self, to: i64, found: Offset) {
        if to >= self.end {
            return;
        }
        let inside = self.batches.iter().find(|batch| batch.base <= to && to < batch.next);
        let end_max = inside.map_or(to, |batch| batch.base).max(self.start);
        self.batches.retain(|batch| batch.next <= to);
        let last = self.batches.last().map_or(self.start, |batch| batch.next.max(self.start));
        // A gap is removed too, unless a segment begins in it or at its end.
        assert!((last..=end_max).contains(&found.0), "{found} is outside {last}..={end_max}");
        self.end = found.0;
        self.epoch = self.batches.last().map_or(0, |_| self.epoch);
    }
}

struct RecordBatchBytes(Batch);

struct Run {
    bench: Bench,
    lease: Lease,
    model: Model,
    config: LogConfig,
    sequence: i32,
    ticks: i64,
}

impl Run {
    fn new(config: LogConfig) -> Self {
        let bench = Bench::new();
        let lease = bench.lease_with(config.clone());
        Self { bench, lease, model: Model::default(), config, sequence: 0, ticks: 0 }
    }

    fn lease_again(&mut self) {
        self.lease = self.bench.lease_with(self.config.clone());
    }

    /// The batches that a step appends, with their offsets.
    fn placed(&mut self, step: &LogAction) -> Vec<RecordBatchBytes> {
        let mut next = self.model.end;
        let counts: Vec<u8> = match step {
            LogAction::Produce(counts) => counts.clone(),
            LogAction::Copy { records, gap, epoch_rise } => {
                next += gap;
                self.model.epoch += i32::from(*epoch_rise);
                vec![*records]
            }
            LogAction::Truncate(_)
            | LogAction::Reset(_)
            | LogAction::SetLogStart(_)
            | LogAction::Tick
            | LogAction::Kill
            | LogAction::Stop => Vec::new(),
        };
        let epoch = self.model.epoch;
        counts
            .into_iter()
            .map(|count| {
                let sequence = self.sequence;
                self.sequence += i32::from(count);
                let bytes = records(count, 500 + next)
                    .producer(ProducerId(5), ProducerEpoch(0), Sequence(sequence))
                    .base_offset(Offset(next))
                    .leader_epoch(LeaderEpoch(epoch))
                    .build();
                let base = next;
                next += i64::from(count);
                RecordBatchBytes(Batch { base, next, bytes })
            })
            .collect()
    }

    /// Runs one step; returns any error from the log.
    fn run(&mut self, step: &LogAction, placed: &[RecordBatchBytes]) -> Result<(), Error> {
        match step {
            LogAction::Produce(_) => {
                for batch in placed {
                    let append = LogAppend {
                        leader_epoch: LeaderEpoch(self.model.epoch),
                        origin: crate::Origin::Coordinator,
                        ..client(batch.0.bytes.clone())
                    };
                    self.bench.append(&self.lease, append)?;
                    self.model.push(batch);
                }
            }
            LogAction::Copy { .. } => {
                for batch in placed {
                    self.bench.append(&self.lease, replica(batch.0.bytes.clone()))?;
                    self.model.push(batch);
                }
            }
            LogAction::Truncate(part) => {
                let to = self.part(*part);
                let truncated = self.bench.truncate(&self.lease, to)?;
                self.model.truncate(to, truncated.log_end);
            }
            LogAction::Reset(beyond) => {
                let start = self.model.end + i64::from(*beyond);
                self.bench.reset(&self.lease, start)?;
                let epoch = self.model.epoch;
                self.model = Model { batches: Vec::new(), start, end: start, epoch };
            }
            LogAction::SetLogStart(part) => {
                let to = self.part(*part);
                let incarnation = self.lease.incarnation;
                let view = &self.lease.view;
                view.advance_high_watermark(incarnation, Offset(self.model.end));
                self.bench.set_log_start(&self.lease, to)?;
                self.model.start = self.model.start.max(to);
            }
            LogAction::Tick => {
                // Long enough for the checkpoints to be due, too short for producers to expire.
                self.ticks += 1;
                let now = self.ticks * 10_000;
                super::call(&self.bench.dir, |reply| {
                    self.bench.dir.tick(TimestampMs(now), CleanupConfig::default(), reply);
                })?;
            }
            LogAction::Kill => {
                self.bench.kill();
                self.lease_again();
                self.model.forget_gap(self.lease.view.log_end());
            }
            LogAction::Stop => {
                self.bench.stop_and_start();
                self.lease_again();
                self.model.forget_gap(self.lease.view.log_end());
            }
        }
        Ok(())
    }

    fn part(&self, part: u8) -> i64 {
        self.model.start + (self.model.end - self.model.start) * i64::from(part) / 255
    }

    fn check(&self) {
        let start = self.model.start;
        assert_eq!(self.lease.view.log_start(), Offset(start));
        assert_eq!(self.lease.view.log_end(), Offset(self.model.end));
        assert_eq!(Model::read(&self.lease), self.model.from(start));
        if let Some(last) = self.model.from(start).last() {
            let header = BatchHeader::parse(&last.bytes).unwrap();
            assert_eq!(self.lease.view.last_epoch(), header.leader_epoch);
            let producers = self.lease.view.producers();
            assert_eq!(producers[0].1.last_sequence(), header.last_sequence());
        }
        for batch in self.model.from(start) {
            let found = super::read(&self.lease, (batch.next - 1).max(start)).unwrap();
            assert!(
                found.bytes.starts_with(&batch.bytes),
                "wrong batch at offset {}",
                batch.next - 1
            );
        }
    }
}

#[test]
fn log_is_synced_after_flush_messages_records() {
    for (appends, kept) in [(2, 0), (3, 3), (5, 3), (6, 6)] {
        let mut run = Run::new(LogConfig { flush_messages: 3, ..small() });
        for _ in 0..appends {
            let step = LogAction::Produce(vec![1]);
            let placed = run.placed(&step);
            run.run(&step, &placed).unwrap();
        }
        run.bench.cut_power();
        run.lease_again();
        assert_eq!(Model::read(&run.lease).len(), kept, "of {appends} appends");
    }
}

/// Checks that every batch is found by its time, which rises with the offset.
fn check_times(lease: &Lease, batches: &[Batch]) {
    let start = lease.view.log_start().0;
    for batch in batches.iter().filter(|batch| batch.base >= start) {
        let time = BatchHeader::parse(&batch.bytes).unwrap().max_timestamp;
        let found = lease.view.offset_for_timestamp(time, ReadUpTo::LogEnd, ReadMode::MayBlock);
        let found = found.unwrap().map(|found| (found.timestamp, found.offset));
        assert_eq!(found, Some((time, Offset(batch.base))));
    }
}

/// The checkpoints may still say that the log ends higher.
#[test]
fn a_crash_inside_a_truncation_is_not_a_loss() {
    type Truncation = fn(&Bench, &Lease) -> Result<Truncated, Error>;
    let truncations: [Truncation; 4] = [
        |bench, lease| bench.truncate(lease, 31),
        |bench, lease| {
            let dir = &bench.dir;
            let follows = Follows::Source;
            call(dir, |reply| dir.truncate(lease, Offset(0), follows, reply))
        },
        |bench, lease| bench.reset(lease, 7),
        |bench, lease| bench.reset(lease, 1_000),
    ];
    let restarts: [fn(&mut Bench); 3] = [Bench::kill, Bench::cut_power, |bench| {
        bench.cut_power_after(|disk| {
            disk.crash_leaving(|_, written| Remains::Tail { written, blank: 0 });
        });
    }];
    for (at, truncation) in truncations.into_iter().enumerate() {
        for restart in restarts {
            for nth in 1.. {
                let mut bench = Bench::new();
                let lease = bench.lease();
                for _ in 0..20 {
                    bench.produce(&lease, produced(3)).unwrap();
                }
                advance(&lease, 60);
                bench.tick(0);
                bench.disk.halt_at_change(nth);
                let truncation = truncation(&bench, &lease);
                let halted = bench.disk.resume();
                restart(&mut bench);
                assert_eq!(
                    bench.lease().view.loss(),
                    None,
                    "truncation {at}, after {nth} changes"
                );
                if !halted {
                    truncation.unwrap();
                    assert!(nth > 8, "truncation {at} has more than {nth} steps");
                    break;
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, ..crate::proptest_config() })]

    #[test]
    fn kills_and_stops_lose_no_written_record(steps in proptest::collection::vec(step(), 1..40)) {
        let mut run = Run::new(small());
        for step in &steps {
            let placed = run.placed(step);
            run.run(step, &placed).unwrap();
            run.check();
        }
    }

    #[test]
    fn power_loss_at_any_sync_keeps_acknowledged_records(
        steps in proptest::collection::vec(step(), 1..25),
        nth in 1u64..80,
        seed in any::<u64>(),
    ) {
        let mut run = Run::new(LogConfig { flush_messages: 1, ..small() });
        run.bench.disk.halt_at_sync(nth);
        // The log after the last acknowledged append: the crash may undo later truncations.
        let mut durable = Model::default();
        let mut pending = Vec::new();
        let ends_process = |step: &&LogAction| matches!(step, LogAction::Kill | LogAction::Stop);
        for step in steps.iter().filter(|step| !ends_process(step)) {
            pending = run.placed(step);
            match run.run(step, &pending) {
                Ok(()) if !pending.is_empty() => durable = run.model.clone(),
                Ok(()) => {}
                Err(_) => break,
            }
        }
        run.bench.cut_power_after(|disk| disk.crash_unevenly(seed));
        run.lease_again();
        let found = Model::read(&run.lease);
        check_times(&run.lease, &found);
        let start = run.lease.view.log_start().0;
        let mut with_pending = run.model.clone();
        for one in pending.iter().filter(|one| one.0.base >= run.model.end) {
            with_pending.push(one);
        }
        // The crash may have undone a truncation or a raised start, but no acknowledged batch may
        // be missing.
        let visible = start.max(run.model.start);
        let kept: Vec<Batch> = found.iter().filter(|one| one.next > visible).cloned().collect();
        let at_least = run.model.from(visible);
        prop_assert!(kept.starts_with(&at_least), "acknowledged {at_least:?}, found {kept:?}");
        prop_assert!(
            [&durable, &with_pending].iter().any(|one| one.from(start).starts_with(&found)),
            "found {found:?}, durable {durable:?}, pending {with_pending:?}"
        );
    }

    #[test]
    fn log_recovers_from_a_failed_write_at_any_point(
        steps in proptest::collection::vec(step(), 1..25),
        nth in 1u64..60,
    ) {
        let mut run = Run::new(small());
        run.bench.disk.fail_write(nth);
        let ends_process = |step: &&LogAction| matches!(step, LogAction::Kill | LogAction::Stop);
        for step in steps.iter().filter(|step| !ends_process(step)) {
            let before = run.model.clone();
            let placed = run.placed(step);
            if run.run(step, &placed).is_err() {
                run.lease_again();
                let found = Model::read(&run.lease);
                let start = run.lease.view.log_start().0;
                let mut whole = run.model.clone();
                placed.iter().filter(|one| one.0.base >= whole.end).for_each(|one| {
                    whole.batches.push(one.0.clone());
                });
                let fits = if matches!(step, LogAction::Truncate(_) | LogAction::Reset(_)) {
                    before.from(start).starts_with(&found)
                } else {
                    found.starts_with(&run.model.from(start))
                        && whole.from(start).starts_with(&found)
                };
                prop_assert!(fits, "{step:?} left {found:?} of {before:?}");
                run.model.batches = found;
                run.model.start = start;
                run.model.end = run.lease.view.log_end().0;
            }
            run.check();
        }
    }
}
