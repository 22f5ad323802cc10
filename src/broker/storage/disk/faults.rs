//! Faults that are injected into the reads, writes and syncs of the machine's file system.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use rustix::io::Errno;

/// The free space of a disk with [`InjectedFault::Full`]: too little for new records, and enough
/// for all other writes.
const FREE_BYTES_WHEN_FULL: u64 = 56 << 20;

/// A fault that is injected into a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedFault {
    /// Only the reserve is free, as if records had filled the disk.
    Full,
    /// Each write and each sync takes this much longer.
    Slow(Duration),
    /// Reads, writes and syncs fail with EIO.
    Failing,
}

/// Sets the fault of a disk, see [`Disk::with_faults`](super::Disk::with_faults).
#[derive(Debug, Default)]
pub struct FaultSwitch {
    /// Spares a healthy disk the lock.
    is_faulty: AtomicBool,
    fault: Mutex<Option<InjectedFault>>,
    changed: Condvar,
}

impl FaultSwitch {
    /// The current fault.
    pub fn get(&self) -> Option<InjectedFault> {
        if self.is_faulty.load(Ordering::Acquire) { *self.fault.lock() } else { None }
    }

    /// Replaces the fault, for open files and delayed operations too.
    pub fn set(&self, fault: Option<InjectedFault>) {
        let mut current = self.fault.lock();
        *current = fault;
        self.is_faulty.store(fault.is_some(), Ordering::Release);
        self.changed.notify_all();
    }
}

/// Applies the fault of a switch to one user of the disk.
#[derive(Debug, Default)]
pub(super) struct Injector {
    switch: Arc<FaultSwitch>,
    skips_delays: AtomicBool,
}

impl Injector {
    pub(super) fn new(switch: Arc<FaultSwitch>) -> Injector {
        Injector { switch, skips_delays: AtomicBool::new(false) }
    }

    pub(super) fn limit_free_bytes(&self, bytes: u64) -> u64 {
        let is_full = self.switch.get() == Some(InjectedFault::Full);
        if is_full { bytes.min(FREE_BYTES_WHEN_FULL) } else { bytes }
    }

    pub(super) fn before_read(&self) -> io::Result<()> {
        if self.switch.get() == Some(InjectedFault::Failing) {
            Err(Errno::IO.into())
        } else {
            Ok(())
        }
    }

    /// For writes, syncs and truncations.
    pub(super) fn before_update(&self) -> io::Result<()> {
        if self.switch.get().is_none() {
            return Ok(());
        }
        let began = Instant::now();
        let mut fault = self.switch.fault.lock();
        while let Some(InjectedFault::Slow(delay)) = *fault
            && began.elapsed() < delay
            && !self.skips_delays.load(Ordering::Relaxed)
        {
            self.switch.changed.wait_until(&mut fault, began + delay);
        }
        drop(fault);
        self.before_read()
    }

    pub(super) fn skip_delays(&self) {
        // With the lock held, no operation is between its check and its wait.
        let _fault = self.switch.fault.lock();
        self.skips_delays.store(true, Ordering::Relaxed);
        self.switch.changed.notify_all();
    }
}
