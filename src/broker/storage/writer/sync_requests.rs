//! Syncs a log on request. The sync runs in the background, so that no append waits for it.

use std::sync::Arc;

use protocol::ids::Offset;

use super::LogWriter;
use crate::background::Job;
use crate::error::Error;
use crate::lease::LogReply;
use crate::log_id::LogId;
use crate::read_view::ReadView;

/// A caller that waits until a log is durable up to `end`.
pub(super) struct SyncRequest {
    view: Arc<ReadView>,
    end: Offset,
    pub(super) reply: LogReply<Offset>,
}

impl LogWriter {
    pub(super) fn on_sync(&mut self, id: &LogId, end: Offset, reply: LogReply<Offset>) {
        let Some(log) = self.log_named(id).filter(|log| log.id.is_same_log(id)) else {
            return reply(Err(Error::StaleLease { log: id.to_string(), held: 0, current: 0 }));
        };
        let request =
            SyncRequest { view: Arc::clone(&log.view), end: end.min(log.view.log_end()), reply };
        self.continue_sync(self.slots[&id.key()], request);
    }

    /// Continues the requests that have waited for a sync of the log in `slot`.
    pub(super) fn continue_syncs(&mut self, slot: usize) {
        for request in self.sync_requests.remove(&slot).unwrap_or_default() {
            self.continue_sync(slot, request);
        }
    }

    fn continue_sync(&mut self, slot: usize, request: SyncRequest) {
        let log = self.logs[slot].as_mut().filter(|log| Arc::ptr_eq(&log.view, &request.view));
        let Some(log) = log else { return (request.reply)(Err(request.view.stale(0))) };
        let is_durable = log.is_durable_below(request.end.min(log.view.log_end()));
        let job = if is_durable { None } else { log.full_sync_job(slot) };
        if is_durable || log.closed_because().is_some() {
            return (request.reply)(log.check_open().map(|()| log.recovery_point()));
        }
        // Without a job, an earlier one is still running.
        self.sync_requests.entry(slot).or_default().push(request);
        if let Some(job) = job {
            self.start(Job::Sync(job));
        }
    }
}
