//! The last fetch that has shown the source to continue a log. The source's offsets count here
//! only after such a fetch, see `actors/mirrors/locate/histories.rs`.

use parking_lot::Mutex;
use protocol::ids::LeaderEpoch;
use tokio::time::Instant;

/// A successful fetch from a leader whose log had been compared with ours.
#[derive(Clone, Copy, Debug)]
pub struct ConfirmingFetch {
    /// The response says nothing about a later time, because it may have been delayed.
    pub sent_at: Instant,
    pub broker: i32,
    /// The epoch in which that broker had to lead; `NONE` if the source does not report epochs.
    pub source_epoch: LeaderEpoch,
}

/// A partition's last [`ConfirmingFetch`] on this node.
#[derive(Debug, Default)]
pub struct Confirmation(Mutex<Option<ConfirmingFetch>>);

impl Confirmation {
    pub(crate) fn get(&self) -> Option<ConfirmingFetch> {
        *self.0.lock()
    }

    pub(crate) fn set(&self, fetch: ConfirmingFetch) {
        *self.0.lock() = Some(fetch);
    }

    pub(crate) fn clear(&self) {
        *self.0.lock() = None;
    }
}
