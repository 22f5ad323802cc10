//! Runs the steps of a repair, one after the other. Never decides what is repaired.

use super::{LogWriter, leased_log};
use crate::background::Job;
use crate::error::Error;
use crate::lease::{Lease, LogReply};
use crate::partition_log::repair::RepairPlan;
use crate::partition_log::repair::job::{RepairJob, RepairStep, apply_repair_step, begin_repair};

pub(super) fn begin(writer: &mut LogWriter, lease: Lease, plan: RepairPlan, reply: LogReply<()>) {
    let begun = leased_log(&mut writer.logs, &lease).and_then(|log| begin_repair(log, &plan));
    let begun = begun.and_then(|()| writer.write_checkpoints());
    let is_stopping = writer.background.is_stopping();
    match begun.and_then(|()| leased_log(&mut writer.logs, &lease)) {
        Ok(log) => {
            let job = RepairJob::new(log, lease, plan, is_stopping, reply);
            writer.start(Job::Repair(job));
        }
        Err(error) => reply(Err(error)),
    }
}

pub(super) fn on_step_prepared(
    writer: &mut LogWriter,
    mut job: Box<RepairJob>,
    step: Result<RepairStep, Error>,
) {
    let is_last = matches!(step, Ok(RepairStep::Finish));
    let applied = step.and_then(|step| match leased_log(&mut writer.logs, &job.lease) {
        Ok(log) => apply_repair_step(log, &mut job, step),
        Err(error) => {
            step.discard(&writer.files);
            Err(error)
        }
    });
    writer.sync_sealed(job.lease.slot);
    match applied {
        Ok(()) if is_last => (job.reply)(writer.write_checkpoints()),
        Ok(()) => writer.start(Job::Repair(job)),
        Err(error) => (job.reply)(Err(error)),
    }
}
