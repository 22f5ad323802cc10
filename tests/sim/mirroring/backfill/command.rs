//! The operator's side of a backfill: runs the client's operation until it succeeds, and keeps
//! what it exports.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use client::mirrors::admin::MirrorAdmin;
use client::mirrors::backfill::{Backfill, BacklogChoice, Ending, Error, Options, Report};
use client::mirrors::export::sink::{Sink, SinkError};
use protocol::ids::TimestampMs;
use protocol::record::Record;
use tokio::time::sleep;

use crate::harness::mirroring::operator::MIRROR;
use crate::harness::mirroring::pair::Pair;
use crate::harness::mirroring::tool::{QUIET_PERIOD, RUNS_MAX, Tool};

/// The steps of a backfill alone, without the failback around them.
pub struct Command {
    pub tool: Tool,
    pub options: Options,
    /// The values in all complete export files.
    pub exported: Rc<RefCell<BTreeSet<u64>>>,
    now: TimestampMs,
}

impl Command {
    pub fn new(pair: &Pair) -> Command {
        Command {
            tool: Tool::new(pair),
            options: Options { mirror: MIRROR.to_owned(), ..Options::default() },
            exported: Rc::default(),
            now: pair.standby.brokers()[0].host.clock.wall_time(),
        }
    }

    pub async fn open<'a>(&'a self, admin: &'a MirrorAdmin) -> Result<Backfill<'a>, Error> {
        Box::pin(Backfill::open(admin, self.tool.source(), &self.options, self.now, &|_| {})).await
    }

    /// Runs the command once, with new connections and no memory of earlier runs.
    pub async fn run(&self) -> Result<Report, Error> {
        let admin = self.tool.standby();
        let open_file = || -> Result<Box<dyn Sink>, SinkError> {
            Ok(Box::new(ExportFile { values: Vec::new(), saved: Rc::clone(&self.exported) }))
        };
        let mut backfill = self.open(&admin).await?;
        let steps = async {
            if backfill.is_finished() {
                return Ok(());
            }
            backfill.begin(&open_file).await?;
            backfill.copy(async |_| BacklogChoice::KeepOffsets).await?;
            if let Some(drain) = self.options.drain {
                backfill.drain(drain).await?;
            }
            backfill.hand_over().await
        };
        let result = Box::pin(steps).await;
        Ok(backfill.into_report(result))
    }

    /// Repeats the command until it succeeds, and then waits for the late requests of all runs.
    pub async fn repeat(&mut self, faults_max: u64) -> Report {
        self.tool.faults.allow(faults_max);
        for _ in 0..RUNS_MAX {
            match self.tool.unless_killed(Box::pin(self.run())).await {
                None => continue,
                Some(Err(error)) => self.tool.note(&format!("{error:?}")),
                Some(Ok(report)) => {
                    self.tool.note(&format!("{:?}", report.ending));
                    match &report.ending {
                        Ending::Complete | Ending::Undrained => {
                            self.tool.faults.end().await;
                            return report;
                        }
                        Ending::Refused(refusals) => panic!("refused: {refusals:?}"),
                        Ending::Failed(_) => {}
                    }
                }
            }
            sleep(QUIET_PERIOD).await;
        }
        panic!("the backfill did not succeed in {RUNS_MAX} runs");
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
