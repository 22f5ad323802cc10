//! Runs the steps of a repair, one after the other. Never decides what is repaired.

use super::{Writer, leased_log};
use crate::background::Job;
use crate::error::Error;
use crate::lease::{Lease, Reply};
use crate::partition_log::repair::RepairPlan;
use crate::partition_log::repair::job::{RepairJob, RepairStep};

impl Writer {
    pub(super) fn on_repair(&mut self, lease: Lease, plan: RepairPlan, reply: Reply<()>) {
        let begun = leased_log(&mut self.logs, &lease).and_then(|log| log.begin_repair(&plan));
        let begun = begun.and_then(|()| self.write_checkpoints());
        let is_stopping = self.background.is_stopping();
        match begun.and_then(|()| leased_log(&mut self.logs, &lease)) {
            Ok(log) => {
                let job = RepairJob::new(log, lease, plan, is_stopping, reply);
                self.start(Job::Repair(job));
            }
            Err(error) => reply(Err(error)),
        }
    }

    pub(super) fn on_repair_prepared(
        &mut self,
        mut job: Box<RepairJob>,
        step: Result<RepairStep, Error>,
    ) {
        let is_last = matches!(step, Ok(RepairStep::Finish));
        let applied = step.and_then(|step| match leased_log(&mut self.logs, &job.lease) {
            Ok(log) => log.apply_repair_step(&mut job, step),
            Err(error) => {
                step.discard(&self.files);
                Err(error)
            }
        });
        self.sync_sealed(job.lease.slot);
        match applied {
            Ok(()) if is_last => (job.reply)(self.write_checkpoints()),
            Ok(()) => self.start(Job::Repair(job)),
            Err(error) => (job.reply)(Err(error)),
        }
    }
}
