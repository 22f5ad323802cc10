//! The network between two parties, which can be cut or slowed down in each direction.
//!
//! As with TCP, a cut holds data back, and a heal delivers whatever its sender has not given up
//! on. A route carries either the bytes of streams or, within a process, calls.

mod stream;

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

use crate::keepalive::SILENCE_MAX;
use crate::peer_link::{BoxFuture, LinkError};
use crate::stream::{BoxedStream, Connector};
pub use stream::{RouteSlot, RoutedStream};

/// How a cut appears to its victims.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cut {
    /// Nothing arrives, and connections stay open.
    Silent,
    /// Connections are closed, and new ones fail.
    Reset,
}

/// The faults of one direction; none by default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LinkCondition {
    pub cut: Option<Cut>,
    /// Added latency.
    pub delay: Duration,
}

/// Everything that one party sends to another.
#[derive(Debug, Default)]
pub struct Direction {
    /// Spares healthy traffic the lock.
    is_faulty: AtomicBool,
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    condition: LinkCondition,
    streams: Vec<Weak<RouteSlot>>,
}

impl Direction {
    /// Whether it is cut or slow.
    pub fn is_faulty(&self) -> bool {
        self.is_faulty.load(Ordering::Acquire)
    }

    /// Its current faults.
    pub fn condition(&self) -> LinkCondition {
        if self.is_faulty() { self.state.lock().condition } else { LinkCondition::default() }
    }

    /// Changes its faults, for open connections and data in transit too.
    pub fn change(&self, change: impl FnOnce(&mut LinkCondition)) {
        let mut state = self.state.lock();
        change(&mut state.condition);
        self.is_faulty.store(state.condition != LinkCondition::default(), Ordering::Release);
        for stream in state.streams.iter().filter_map(Weak::upgrade) {
            stream.on_condition(state.condition);
        }
        drop(state);
        self.changed.notify_waiters();
    }

    /// Waits until data that was sent at `sent` arrives.
    ///
    /// # Errors
    /// The direction is cut with a reset.
    pub async fn arrival(&self, sent: Instant) -> io::Result<()> {
        loop {
            let changed = self.changed.notified();
            let LinkCondition { cut, delay } = self.condition();
            match cut {
                Some(Cut::Reset) => return Err(io::ErrorKind::ConnectionReset.into()),
                Some(Cut::Silent) => changed.await,
                None if sent.elapsed() >= delay => return Ok(()),
                None => _ = timeout_at(sent + delay, changed).await,
            }
        }
    }

    /// Waits until a request or response arrives. Like a link over TCP, gives up on a silent peer.
    async fn carry(&self) -> Result<(), LinkError> {
        if !self.is_faulty() {
            return Ok(());
        }
        match timeout(SILENCE_MAX + self.condition().delay, self.arrival(Instant::now())).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(LinkError::Lost { reason: "it is cut".to_owned() }),
        }
    }

    fn register(&self, stream: &Arc<RouteSlot>) {
        let mut state = self.state.lock();
        if state.streams.len() == state.streams.capacity() {
            state.streams.retain(|stream| stream.strong_count() > 0);
        }
        state.streams.push(Arc::downgrade(stream));
        stream.on_condition(state.condition);
    }
}

/// Both directions, as one party sees them.
#[derive(Debug, Clone, Default)]
pub struct LinkRoute {
    pub outbound: Arc<Direction>,
    pub inbound: Arc<Direction>,
}

impl LinkRoute {
    /// Runs `serve` at the other end of the route.
    ///
    /// # Errors
    /// The request or its response was lost, or `serve` failed.
    pub async fn call<T>(
        &self,
        serve: impl Future<Output = Result<T, LinkError>>,
    ) -> Result<T, LinkError> {
        if self.outbound.condition().cut == Some(Cut::Reset) {
            return Err(LinkError::Unreachable { reason: "the link is cut".to_owned() });
        }
        self.outbound.carry().await?;
        let response = serve.await;
        self.inbound.carry().await?;
        response
    }

    /// Makes an open stream take this route.
    pub fn carry_stream(&self, stream: BoxedStream) -> BoxedStream {
        let (stream, slot) = RoutedStream::new(stream);
        slot.set(self.clone());
        Box::new(stream)
    }

    /// A connector whose streams take this route.
    pub fn connector(self, inner: Arc<dyn Connector>) -> Arc<dyn Connector> {
        Arc::new(RoutedConnector { inner, route: self })
    }
}

struct RoutedConnector {
    inner: Arc<dyn Connector>,
    route: LinkRoute,
}

impl Connector for RoutedConnector {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        Box::pin(async move {
            // TCP's handshake takes a round trip.
            self.route.outbound.arrival(Instant::now()).await?;
            self.route.inbound.arrival(Instant::now()).await?;
            Ok(self.route.carry_stream(self.inner.connect(address).await?))
        })
    }
}

#[cfg(test)]
mod tests;
