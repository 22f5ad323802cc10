//! The waiters of a partition: fetches, and coordinators that load it. They are notified when it
//! moves, which means that its offsets change. This never reads the log.
//!
//! A fetch of many partitions subscribes to each of them once and then learns which ones moved, so
//! that idle partitions cost nothing. It is woken only when there is something to read: a consumer
//! does not wake for uncommitted appends.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use protocol::ids::Offset;
use storage::{ReadUpTo, ReadView};
use tokio::sync::Notify;

/// All waiters of one partition.
#[derive(Debug, Default)]
pub struct Waiters {
    waiting: Mutex<Waiting>,
}

#[derive(Debug, Default)]
struct Waiting {
    next_ticket: u64,
    /// See [`Waiters::generation`].
    generation: u64,
    by_ticket: BTreeMap<u64, Waiter>,
}

/// One subscription that waits. It is removed once it was woken, so that a fetch session that its
/// client abandoned costs nothing.
#[derive(Debug)]
struct Waiter {
    target: Arc<Target>,
    position: Offset,
    /// Whether the partition is already listed in [`MovedPartitions`].
    is_reported: bool,
}

/// Where a subscription reports moves, and which offset it watches.
#[derive(Debug)]
struct Target {
    up_to: ReadUpTo,
    number: u64,
    moved: Arc<MovedPartitions>,
}

/// The partitions that moved since the last check, by the numbers that the waiting fetch gave
/// them.
#[derive(Debug, Default)]
pub struct MovedPartitions {
    numbers: Mutex<Vec<u64>>,
    readable: Notify,
}

impl MovedPartitions {
    /// Returns those that moved since the last call. Each is reported again only after
    /// [`PartitionSubscription::wait_from`].
    pub fn take(&self) -> Vec<u64> {
        std::mem::take(&mut self.numbers.lock())
    }

    /// Waits until one of them can be read.
    pub(crate) async fn readable(&self) {
        self.readable.notified().await;
    }
}

impl Waiter {
    fn report_move(&mut self) {
        if !self.is_reported {
            self.is_reported = true;
            self.target.moved.numbers.lock().push(self.target.number);
        }
    }
}

impl Waiters {
    /// Subscribes to the partition: see [`PartitionSubscription::wait_from`]. Moves are reported
    /// to `moved` as `number`.
    pub fn subscribe(
        self: &Arc<Self>,
        up_to: ReadUpTo,
        moved: &Arc<MovedPartitions>,
        number: u64,
    ) -> PartitionSubscription {
        let mut waiting = self.waiting.lock();
        let ticket = waiting.next_ticket;
        waiting.next_ticket += 1;
        let target = Arc::new(Target { up_to, number, moved: Arc::clone(moved) });
        PartitionSubscription { waiters: Arc::clone(self), ticket, target }
    }

    /// Notifies waiters after the log's bounds have changed.
    pub(crate) fn on_moved(&self, view: &ReadView) {
        self.waiting.lock().by_ticket.retain(|_, waiter| {
            waiter.report_move();
            // A fetch above the log end has to learn that the log was truncated.
            let wakes = view.bound(waiter.target.up_to) > waiter.position
                || view.log_end() < waiter.position;
            if wakes {
                waiter.target.moved.readable.notify_one();
            }
            !wakes
        });
    }

    /// Wakes all waiters, and makes followers report their positions again: after a change of the
    /// role, a shrink of the ISR, or the end of a stream or of the actor.
    pub(crate) fn wake_all(&self) {
        let mut waiting = self.waiting.lock();
        waiting.generation += 1;
        for mut waiter in std::mem::take(&mut waiting.by_ticket).into_values() {
            waiter.report_move();
            waiter.target.moved.readable.notify_one();
        }
    }

    /// Increases with each [`Waiters::wake_all`]. The partition's actor may then have forgotten
    /// what followers have reported.
    pub(crate) fn generation(&self) -> u64 {
        self.waiting.lock().generation
    }
}

/// A subscription to the moves of a partition, which ends on drop.
#[derive(Debug)]
pub struct PartitionSubscription {
    waiters: Arc<Waiters>,
    ticket: u64,
    target: Arc<Target>,
}

impl PartitionSubscription {
    /// Whether it belongs to `waiters`.
    pub(crate) fn is_among(&self, waiters: &Arc<Waiters>) -> bool {
        Arc::ptr_eq(&self.waiters, waiters)
    }

    /// Reports the next move, and wakes the waiter once there is something to read at `position`.
    /// Call this before reading the partition, so that no move in between is missed.
    pub(crate) fn wait_from(&self, position: Offset) {
        let waiter = Waiter { target: Arc::clone(&self.target), position, is_reported: false };
        self.waiters.waiting.lock().by_ticket.insert(self.ticket, waiter);
    }
}

impl Drop for PartitionSubscription {
    fn drop(&mut self) {
        self.waiters.waiting.lock().by_ticket.remove(&self.ticket);
    }
}
