//! The leader's writes that wait for the high watermark, in offset order. It keeps no timers: a
//! caller that stops waiting closes its reply channel, and the next cleanup drops its entry.

use std::collections::VecDeque;

use protocol::ids::Offset;
use ractor::RpcReplyPort;

use crate::error::{ActorRefusal, Error};
use crate::limits::admission::AppendPermit;
use crate::partition::{Acks, AppendResult};
use crate::runtime::mailbox::respond;

/// One write that waits for the ISR.
#[derive(Debug)]
struct Pending {
    /// The high watermark that commits it: one past its last offset.
    committed_at: Offset,
    acks: Acks,
    result: AppendResult,
    reply: RpcReplyPort<Result<AppendResult, Error>>,
    /// Held until the reply is sent, which limits the length of this list.
    _permit: AppendPermit,
}

/// Pending writes in the order of their offsets.
#[derive(Debug, Default)]
pub struct PendingAcks {
    entries: VecDeque<Pending>,
}

impl PendingAcks {
    /// Adds an append that ends at `result.last_offset`.
    pub fn push(
        &mut self,
        acks: Acks,
        result: AppendResult,
        reply: RpcReplyPort<Result<AppendResult, Error>>,
        permit: AppendPermit,
    ) {
        let committed_at = Offset(result.last_offset.0 + 1);
        let entry = Pending { committed_at, acks, result, reply, _permit: permit };
        // A duplicate gets the offsets of the original batch, so it may belong further to the
        // front.
        let place = self.entries.partition_point(|other| other.committed_at <= committed_at);
        self.entries.insert(place, entry);
    }

    /// Completes every pending write below the high watermark. If the ISR is smaller than
    /// min.insync.replicas, they fail although they are in the log, and so do later ones with
    /// [`Acks::AllFailFast`]. The rest wait for the ISR to grow, as in Kafka.
    pub fn complete_up_to(&mut self, high_watermark: Offset, has_min_isr: bool) {
        if has_min_isr {
            let count = self.entries.partition_point(|entry| entry.committed_at <= high_watermark);
            for entry in self.entries.drain(..count) {
                assert!(
                    entry.result.last_offset < high_watermark,
                    "a write is acknowledged only once it is committed"
                );
                respond(entry.reply, Ok(entry.result));
            }
            return;
        }
        for entry in std::mem::take(&mut self.entries) {
            if entry.committed_at <= high_watermark || entry.acks == Acks::AllFailFast {
                respond(entry.reply, Err(ActorRefusal::TooFewInSyncAfterAppend.into()));
            } else {
                self.entries.push_back(entry);
            }
        }
    }

    /// Fails every pending write: the leadership is lost.
    pub fn fail_all(&mut self, error: &Error) {
        for entry in self.entries.drain(..) {
            respond(entry.reply, Err(error.clone()));
        }
    }

    /// Drops the writes whose callers no longer wait.
    pub fn drop_abandoned(&mut self) {
        self.entries.retain(|entry| !entry.reply.is_closed());
    }

    /// Whether no write is pending.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    type AckReceiver = oneshot::Receiver<Result<AppendResult, Error>>;

    /// Adds a write of one record.
    fn push(pending: &mut PendingAcks, offset: i64, acks: Acks) -> AckReceiver {
        let result = AppendResult {
            first_offset: Offset(offset),
            last_offset: Offset(offset),
            log_append_time: -1,
            log_start: Offset(0),
        };
        let (sender, receiver) = oneshot::channel();
        pending.push(acks, result, RpcReplyPort::from(sender), AppendPermit::internal());
        receiver
    }

    fn offset(receiver: &mut AckReceiver) -> Option<i64> {
        receiver.try_recv().ok().map(|result| result.unwrap().first_offset.0)
    }

    #[test]
    fn a_write_completes_once_the_high_watermark_is_above_it() {
        let mut pending = PendingAcks::default();
        let mut receivers = [4, 5, 6].map(|offset| push(&mut pending, offset, Acks::All));
        pending.complete_up_to(Offset(4), true);
        assert_eq!(pending.entries.len(), 3);
        pending.complete_up_to(Offset(6), true);
        assert_eq!(receivers.each_mut().map(offset), [Some(4), Some(5), None]);
    }

    #[test]
    fn a_duplicate_completes_with_the_original_batch() {
        let mut pending = PendingAcks::default();
        let mut later = push(&mut pending, 9, Acks::All);
        let mut duplicate = push(&mut pending, 3, Acks::All);
        pending.complete_up_to(Offset(4), true);
        assert_eq!((offset(&mut duplicate), offset(&mut later)), (Some(3), None));
    }

    #[test]
    fn under_min_isr_a_client_waits_and_a_coordinator_fails() {
        let mut pending = PendingAcks::default();
        let mut client = push(&mut pending, 1, Acks::All);
        let mut coordinator = push(&mut pending, 2, Acks::AllFailFast);
        pending.complete_up_to(Offset(1), false);
        let refused = coordinator.try_recv().unwrap().unwrap_err();
        assert!(matches!(refused, Error::Refused(ActorRefusal::TooFewInSyncAfterAppend)));
        assert_eq!(offset(&mut client), None);
        pending.complete_up_to(Offset(3), true);
        assert_eq!(offset(&mut client), Some(1));
    }

    #[test]
    fn pending_writes_fail_when_the_leadership_ends() {
        let mut pending = PendingAcks::default();
        let mut receiver = push(&mut pending, 1, Acks::All);
        pending.fail_all(&ActorRefusal::NotLeader.into());
        assert!(receiver.try_recv().unwrap().is_err());
        assert!(pending.is_empty());
    }

    #[test]
    fn abandoned_write_releases_its_permit() {
        let mut pending = PendingAcks::default();
        let kept = push(&mut pending, 1, Acks::All);
        drop(push(&mut pending, 2, Acks::All));
        pending.drop_abandoned();
        assert_eq!(pending.entries.len(), 1);
        drop(kept);
    }
}
