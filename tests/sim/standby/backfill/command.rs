//! The operator's side of a backfill: runs the client's failback until it succeeds, and keeps what
//! it exports.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use client::admin::Admin;
use operations::export::sink::{Sink, SinkError};
use operations::wait::{WaitOptions, WaitStatus};
use protocol::ids::TimestampMs;
use protocol::record::Record;
use standby::backfill::{self, BackfillCluster, BackfillGroup, PartitionReport};
use standby::codes::FailbackNote;
use standby::failback::choices::Choices;
use standby::failback::error::{Error, RunFailure};
use standby::failback::operator::{FailbackEvent, Operator, Question};
use standby::failback::options::{Drain, FailbackOptions, Goal};
use standby::failback::phases::Phase;
use standby::failback::{self, Ending};
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::harness::mirroring::operator::MIRROR;
use crate::harness::mirroring::pair::Pair;
use crate::harness::mirroring::tool::{QUIET_PERIOD, RUNS_MAX, Tool};
use crate::harness::simulation::WAIT_TIMEOUT;

/// A failback, and the answers of its operator.
pub struct Command {
    pub tool: Tool,
    pub options: FailbackOptions,
    /// The values in all complete export files.
    pub exported: Rc<RefCell<BTreeSet<u64>>>,
    /// How often the runs have warned of a growing backlog.
    pub backlog_warnings: Cell<u32>,
    /// Whether the operator interrupts a run at such a warning.
    pub ends_at_backlog_warning: bool,
    /// The phase of the current run.
    pub phase: Cell<Phase>,
    /// Whether a run has found the standby unused, and follows the source without a backfill.
    pub follows_source: Cell<bool>,
    is_dry_run: Cell<bool>,
    ends_before_swap: bool,
    interruption: Notify,
    report: RefCell<Report>,
    now: TimestampMs,
}

/// What the tests need of a run's last report.
#[derive(Debug, Default)]
pub struct Report {
    pub partitions: Vec<PartitionReport>,
    pub records_exported: u64,
    /// Whether it names a group that will read stranded records again.
    pub repeats_stranded: bool,
    pub notes: Vec<FailbackNote>,
}

/// The operator has not agreed to the plan.
#[derive(Debug)]
pub struct Declined;

impl Command {
    /// The goal is [`Goal::Copied`] at first.
    pub fn new(pair: &Pair) -> Command {
        let options = FailbackOptions {
            mirror: MIRROR.to_owned(),
            goal: Goal::Copied,
            is_dry_run: false,
            topics: None,
            left_behind: Vec::new(),
            taken_along: Vec::new(),
            is_restore: false,
            cluster_id: None,
            acls: None,
            shifts_offsets: false,
            shifted_topics: Vec::new(),
            preferred_offsets: Some(BackfillCluster::Standby),
            differences: Choices::all(BackfillCluster::Source),
            is_forced: false,
            rate_mb: None,
            drain: Drain { quiet_period: QUIET_PERIOD, timeout: WAIT_TIMEOUT },
        };
        Command {
            tool: Tool::new(pair),
            options,
            exported: Rc::default(),
            backlog_warnings: Cell::new(0),
            ends_at_backlog_warning: false,
            phase: Cell::new(Phase::Planning),
            follows_source: Cell::new(false),
            is_dry_run: Cell::new(false),
            ends_before_swap: false,
            interruption: Notify::new(),
            report: RefCell::default(),
            now: pair.standby.brokers()[0].host.clock.wall_time(),
        }
    }

    /// Makes each run drain the standby and move the groups. The operator then interrupts it, so
    /// that the source can be compared with the standby's own logs.
    pub fn end_before_swap(&mut self) {
        (self.options.goal, self.ends_before_swap) = (Goal::Mirroring, true);
    }

    /// Runs the command once, with new connections and no memory of earlier runs.
    pub async fn run(&self) -> Result<Report, Error<Declined>> {
        let standby = self.tool.standby();
        tokio::select! {
            biased;
            () = self.interruption.notified() => {}
            ending = Box::pin(failback::run(&standby, &self.options, self)) => {
                assert_eq!(ending?, Ending::Reached(self.options.goal));
                let needs_swap = self.ends_before_swap && !self.follows_source.get();
                assert!(!needs_swap, "the run has ended without a swap");
            }
        }
        Ok(self.report.take())
    }

    /// Returns the plan, and declines it.
    pub async fn dry_run(&self) -> Report {
        self.is_dry_run.set(true);
        let result = self.run().await;
        self.is_dry_run.set(false);
        assert!(matches!(result, Err(Error::Operator(Declined))), "{result:?}");
        self.report.take()
    }

    /// Runs the command once, and returns why it has failed in a partition.
    pub async fn failure_in_partition(&self) -> backfill::Error {
        let error = self.run().await.expect_err("the run fails");
        let Error::Failed(failure) = error else { panic!("{error:?}") };
        let RunFailure::Backfill(backfill::Error::InPartition { cause, .. }) = *failure else {
            panic!("{failure:?}");
        };
        *cause
    }

    /// Repeats the command until it succeeds, and then waits for the late requests of all runs.
    pub async fn repeat(&mut self, faults_max: u64) -> Report {
        self.tool.faults.allow(faults_max);
        for _ in 0..RUNS_MAX {
            match self.tool.unless_killed(Box::pin(self.run())).await {
                None => continue,
                Some(Err(Error::Blocked(blockers))) => panic!("refused: {blockers:?}"),
                Some(Err(error)) => self.tool.note(&format!("{error:?}")),
                Some(Ok(report)) => {
                    self.tool.faults.end().await;
                    return report;
                }
            }
            sleep(QUIET_PERIOD).await;
        }
        panic!("the backfill did not succeed in {RUNS_MAX} runs");
    }
}

impl Operator for Command {
    type Error = Declined;

    fn now(&self) -> TimestampMs {
        self.now
    }

    async fn connect_to_source(&self) -> Result<Admin, Declined> {
        Ok(self.tool.source())
    }

    async fn confirm(&self, _: Question<'_>) -> Result<(), Declined> {
        if self.is_dry_run.get() { Err(Declined) } else { Ok(()) }
    }

    fn open_sink(&self, _: BackfillCluster) -> Result<Box<dyn Sink>, SinkError> {
        Ok(Box::new(ExportFile { values: Vec::new(), saved: Rc::clone(&self.exported) }))
    }

    fn wait_options(&self) -> WaitOptions<WaitStatus> {
        WaitOptions::silent(WAIT_TIMEOUT)
    }

    fn show(&self, event: FailbackEvent<'_>) {
        if let FailbackEvent::Entered(phase) = event {
            self.phase.set(phase);
            if matches!(phase, Phase::Following | Phase::Binding) {
                self.follows_source.set(phase == Phase::Following);
            }
            if phase == Phase::Swapping && self.ends_before_swap {
                self.interruption.notify_waiters();
            }
        } else if let FailbackEvent::BacklogGrowing { .. } = event {
            self.backlog_warnings.update(|count| count + 1);
            if self.ends_at_backlog_warning {
                self.interruption.notify_waiters();
            }
        } else if let FailbackEvent::Previewed(report)
        | FailbackEvent::GroupsMoved(report)
        | FailbackEvent::BackfillFailed(report) = event
        {
            self.report.replace(Report {
                partitions: report.partitions.clone(),
                records_exported: report.records_exported,
                repeats_stranded: report.groups.iter().any(BackfillGroup::repeats_stranded),
                notes: report.warnings.notes.clone(),
            });
        }
    }
}

/// A file whose records are lost if the tool is killed before it has finished the file.
struct ExportFile {
    values: Vec<u64>,
    saved: Rc<RefCell<BTreeSet<u64>>>,
}

impl Sink for ExportFile {
    fn write(&mut self, _topic: &str, _partition: i32, record: &Record) -> Result<(), SinkError> {
        let value = record.value.as_deref().unwrap();
        self.values.push(u64::from_be_bytes(value.try_into().unwrap()));
        Ok(())
    }

    fn finish(self: Box<Self>) -> Result<(), SinkError> {
        self.saved.borrow_mut().extend(&self.values);
        Ok(())
    }
}
