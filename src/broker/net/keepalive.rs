//! Keepalives on links between nodes: each side sends an empty frame at a fixed interval.
//!
//! TCP takes minutes to give up on a peer that has vanished, and never notices one that is frozen.
//! Timeouts of requests do not help either, because a healthy peer may hold a long poll.

use std::future::poll_fn;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

use crate::wake_gate::WakeGate;

/// The time between two keepalives.
const INTERVAL: Duration = Duration::from_millis(500);

/// The caller drops a link on which no byte has arrived for this long.
pub const SILENCE_MAX: Duration = Duration::from_secs(3);

/// A keepalive as it is written: the length 0.
pub fn frame() -> Bytes {
    Bytes::from_static(&[0; 4])
}

/// Ticks whenever a keepalive is due.
pub fn ticks() -> Ticks {
    let mut interval = interval_at(Instant::now() + INTERVAL, INTERVAL);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    Ticks { interval, gate: WakeGate::new() }
}

/// The timer of [`ticks`], which is cheap to poll beside each request.
#[derive(Debug)]
pub struct Ticks {
    interval: Interval,
    gate: WakeGate,
}

impl Ticks {
    /// Waits for the next tick. Safe to cancel.
    pub async fn tick(&mut self) {
        poll_fn(|context| self.gate.poll(context, |own| self.interval.poll_tick(own))).await;
    }
}

/// Measures how long a peer has been silent. It counts [`ticks`] instead of reading the clock, so
/// that a process that was frozen itself does not blame its peers.
#[derive(Debug, Default)]
pub struct Silence {
    received: u64,
    length: Duration,
}

impl Silence {
    /// Takes the total of bytes received at a tick, and returns how long it has not changed.
    pub fn on_tick(&mut self, received: u64) -> Duration {
        let is_silent = std::mem::replace(&mut self.received, received) == received;
        self.length = if is_silent { self.length + INTERVAL } else { Duration::ZERO };
        self.length
    }
}
