//! Gives a staging log the place of its live log, once the controller has swapped their topics.
//!
//! 1. The old log's directory moves into that of the staging log. If there is no staging log, an
//!    empty one stands in. One that ends below the verified end reports a loss.
//! 2. The checkpoints record the staging log's offsets under both names.
//! 3. The staging log's directory gets the live name.
//! 4. The old log stays until the replica has decided its [`OldLogFate`].
//!
//! Each step is durable before the next begins, so no log is ever opened with the checkpoints of
//! the other. The directories show how far a takeover has come, and every lease of a swapped log
//! completes it. Takeovers that are queued together share their syncs.

use protocol::ids::{Offset, TopicId};

use super::grant_related;
use crate::background::Job;
use crate::command::{LeaseRequest, WriterCommand};
use crate::error::{Error, FileOperation};
use crate::lease::is_damaged_id;
use crate::log_id::LogId;
use crate::standby::{Lineage, OldLogFate};
use crate::writer::LogWriter;
use crate::{set_aside, strays};

/// A lease that waits for the takeover of a staging log.
pub(super) struct Takeover {
    pub(super) lease: LeaseRequest,
    pub(super) staging: LogId,
    pub(super) verified_end: Offset,
}

impl LogWriter {
    /// Grants the lease of a swapped log, or queues the takeover that must come first.
    pub(super) fn lease_swapped(&mut self, takeover: Takeover) {
        self.standby.cancel_seed(&takeover.staging);
        match self.needs_takeover(&takeover.lease.id, &takeover.staging) {
            Ok(true) => {
                let earlier = self.standby.takeovers.insert(takeover.lease.id.key(), takeover);
                assert!(earlier.is_none(), "a takeover runs before the next lease of its log");
            }
            Ok(false) => grant_related(self, takeover.lease),
            Err(error) => (takeover.lease.reply)(Err(error)),
        }
    }

    /// Whether the log `id` is not in its place yet. If it is, repairs what a crash after the
    /// rename may have left.
    fn needs_takeover(&mut self, id: &LogId, staging: &LogId) -> Result<bool, Error> {
        if self.log_named(id).is_some_and(|log| log.view.is_deleted()) {
            self.finish_deletion(id)?;
        }
        let knows_staging =
            self.slots.contains_key(&staging.key()) || self.missing.contains_key(&staging.key());
        let Some(&slot) = self.slots.get(&id.key()) else { return Ok(knows_staging) };
        let log = self.logs[slot].as_mut().expect("a named slot holds a log");
        let found = log.id.topic_id;
        if !log.has_incarnation_of(id)? {
            let is_same_topic =
                [TopicId::ZERO, id.topic_id].contains(&found) || is_damaged_id(found, id.topic_id);
            return Ok(is_same_topic && log.id.incarnation < id.incarnation);
        }
        if found == staging.topic_id {
            log.adopt(id)?;
        }
        if knows_staging {
            self.delete(staging)?;
        }
        Ok(false)
    }

    /// Whether a command needs the outcome of a queued takeover.
    pub(super) fn follows_takeover(&self, command: &WriterCommand) -> bool {
        let is_queued = |id: &LogId| self.standby.takeovers.contains_key(&id.key());
        let WriterCommand::Lease(lease) = command else { return command.directory().is_some() };
        is_queued(&lease.id)
            || matches!(&lease.lineage, Lineage::Staging { live, .. } if is_queued(live))
    }

    /// Frees the live name. Returns the slot of the staging log.
    fn move_old_log(&mut self, takeover: &Takeover) -> Result<usize, Error> {
        let &Takeover { ref lease, ref staging, verified_end } = takeover;
        let slot = self.slot_for(staging, &lease.config)?;
        let new = self.logs[slot].as_mut().expect("a named slot holds a log");
        if self.waiting.contains_key(&slot) {
            // A recovery is using its files, so the caller has to try again.
            return Err(Error::Contended { truncations: new.view.truncations() });
        }
        new.record_incarnation()?;
        new.require_end(verified_end);
        let needs_old =
            !new.is_complete_below(verified_end) || new.recovery_point() < verified_end;
        let dir = new.directory();
        let to = new.old_log_directory();
        let disk = self.files.disk.clone();
        if let Some(&old) = self.slots.get(&lease.id.key()) {
            // A power cut may leave both names of a directory that has moved to another parent.
            if disk.exists(&to).map_err(|error| Error::io(FileOperation::Stat, &to, &error))? {
                disk.remove_dir(&to)
                    .map_err(|error| Error::io(FileOperation::Remove, &to, &error))?;
            }
            self.logs[old].as_ref().expect("a named slot holds a log").move_directory(&to)?;
            self.free(&lease.id, old);
        }
        self.missing.remove(&lease.id.key());
        self.removed.insert(lease.id.key());
        if needs_old {
            disk.sync_dir(&dir).map_err(|error| Error::io(FileOperation::Sync, &dir, &error))?;
        }
        Ok(slot)
    }

    fn record_both_names(&mut self, prepared: &[(usize, Takeover)]) -> Result<(), Error> {
        for (slot, takeover) in prepared {
            let old = self.slots.insert(takeover.lease.id.key(), *slot);
            assert!(old.is_none(), "{}: the old log has left its name", takeover.lease.id);
        }
        let written = self.write_checkpoints();
        for (_, takeover) in prepared {
            self.slots.remove(&takeover.lease.id.key());
            self.removed.insert(takeover.lease.id.key());
        }
        written
    }

    fn rename_staging_log(&mut self, slot: usize, takeover: &Takeover) -> Result<(), Error> {
        let id = &takeover.lease.id;
        let staging = takeover.staging.key();
        let log = self.logs[slot].as_mut().expect("a named slot holds a log");
        log.rename(&self.path, id)?;
        tracing::info!(log = %id, end = %log.view.log_end(), "took over the staging log");
        self.slots.remove(&staging);
        self.slots.insert(id.key(), slot);
        self.removed.insert(staging);
        Ok(())
    }
}

/// Runs the queued takeovers, and replies to their leases.
pub(in crate::writer) fn run_takeovers(writer: &mut LogWriter) {
    if writer.standby.takeovers.is_empty() {
        return;
    }

    writer.write_staged();
    writer.flush();
    let mut prepared = Vec::new();
    for takeover in std::mem::take(&mut writer.standby.takeovers).into_values() {
        match writer.move_old_log(&takeover) {
            Ok(slot) => prepared.push((slot, takeover)),
            Err(error) => (takeover.lease.reply)(Err(error)),
        }
    }

    let recorded = writer.sync_directory().and_then(|()| writer.record_both_names(&prepared));
    let mut renamed = Vec::new();
    for (slot, takeover) in prepared {
        match recorded.clone().and_then(|()| writer.rename_staging_log(slot, &takeover)) {
            Ok(()) => renamed.push(takeover),
            Err(error) => (takeover.lease.reply)(Err(error)),
        }
    }

    let synced = writer.sync_directory();
    for takeover in renamed {
        match synced.clone() {
            Ok(()) => grant_related(writer, takeover.lease),
            Err(error) => (takeover.lease.reply)(Err(error)),
        }
    }
}

/// Carries out the fate of the log that `id` has replaced, or leaves it for the next tick.
pub(in crate::writer) fn dispose_of_old_log(writer: &mut LogWriter, id: LogId, fate: OldLogFate) {
    let earlier = writer.standby.old_logs.remove(&id);
    let fate = earlier.filter(|fate| matches!(fate, OldLogFate::SetAside { .. })).unwrap_or(fate);
    let Some(log) = writer.log_named(&id).filter(|log| log.id == id) else { return };
    let old = log.old_log_directory();
    if !writer.files.disk.exists(&old).unwrap_or(true) {
        return;
    }
    match fate {
        OldLogFate::Remove { verified_end } if log.is_complete_below(verified_end) => {
            if log.is_durable_below(verified_end) {
                match set_aside::inherit_last_copies(&writer.files, &old, &log.directory()) {
                    Ok(()) => return writer.start(Job::RemoveDirectory(old)),
                    Err(error) => tracing::warn!(log = %id, %error, "cannot remove an old log"),
                }
            } else {
                writer.on_sync(&id, verified_end, Box::new(drop));
            }
        }
        OldLogFate::Remove { .. } => {}
        OldLogFate::SetAside { now } => {
            let why = "the log from before a failback may have records that the new one lacks: \
                       it is kept for 30 days";
            match strays::set_aside(&writer.files.disk, &writer.path, &old, &id, now, why) {
                Ok(_) => return,
                Err(error) => tracing::warn!(log = %id, %error, "cannot set an old log aside"),
            }
        }
    }
    writer.standby.old_logs.insert(id, fate);
}
