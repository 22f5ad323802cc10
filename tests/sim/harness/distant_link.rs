//! A long link with limits on speed and connections, which counts what it carries.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::join;
use net::BoxedStream;
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex, split};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

/// Only responses are delayed, by a whole round trip.
pub const ROUND_TRIP: Duration = Duration::from_millis(80);

const CHUNK_BYTES: usize = 16 * 1024;

/// A handle to a link.
#[derive(Clone, Default)]
pub struct DistantLink(Arc<Mutex<LinkState>>);

/// The limits of a link, which may change at any time, and its counters.
#[derive(Default)]
pub struct LinkState {
    /// The bytes that each connection carries in a round trip.
    pub window: Option<u32>,
    /// The same for all connections together.
    pub capacity: Option<u32>,
    /// Further connections are refused.
    pub connections_max: Option<usize>,
    pub connections: usize,
    /// The bytes of responses that have arrived.
    pub bytes: usize,
    busy_until: Option<Instant>,
    silenced: CancellationToken,
}

impl DistantLink {
    pub fn state(&self) -> MutexGuard<'_, LinkState> {
        self.0.lock().unwrap()
    }

    /// The open connections carry nothing from now on, but stay open. New ones work.
    pub fn silence_connections(&self) {
        std::mem::take(&mut self.state().silenced).cancel();
    }

    /// The client's end of a connection to `server`, unless it is refused.
    pub fn carry(&self, server: BoxedStream) -> Option<BoxedStream> {
        let mut state = self.state();
        if state.connections_max.is_some_and(|max| state.connections >= max) {
            return None;
        }
        state.connections += 1;
        let (client, relay) = duplex(CHUNK_BYTES);
        tokio::spawn(self.clone().relay(Box::new(relay), server));
        Some(Box::new(client))
    }

    async fn relay(self, client: BoxedStream, server: BoxedStream) {
        let (mut requests, mut to_client) = split(client);
        let (mut responses, mut to_server) = split(server);
        let (sender, mut in_flight) = mpsc::unbounded_channel();
        let link = &self;
        let send = async move {
            let mut buffer = vec![0; CHUNK_BYTES];
            let mut sent_at = Instant::now();
            while let Ok(length @ 1..) = responses.read(&mut buffer).await {
                let began = sent_at;
                sent_at = link.occupy(began, length);
                sender.send((sent_at + ROUND_TRIP, buffer[..length].to_vec())).unwrap();
                // Staying one chunk ahead keeps the rounding of timers out of the rate.
                sleep_until(began).await;
            }
        };
        let deliver = async {
            while let Some((due, chunk)) = in_flight.recv().await {
                sleep_until(due).await;
                link.state().bytes += chunk.len();
                drop(to_client.write_all(&chunk).await);
            }
        };
        let silenced = self.state().silenced.clone();
        tokio::select! {
            biased;
            () = silenced.cancelled() => {}
            _ = tokio::io::copy(&mut requests, &mut to_server) => {}
            _ = join(send, deliver) => {}
        }
        if silenced.is_cancelled() {
            drop(tokio::io::copy(&mut requests, &mut tokio::io::sink()).await);
        }
        self.state().connections -= 1;
    }

    /// When a connection that is busy until `free_at` has sent `length` more bytes.
    fn occupy(&self, free_at: Instant, length: usize) -> Instant {
        let mut state = self.state();
        let now = Instant::now();
        let length = u32::try_from(length).unwrap();
        let time =
            |limit: Option<u32>| limit.map_or(Duration::ZERO, |limit| ROUND_TRIP * length / limit);
        let busy_until = state.busy_until.unwrap_or(now).max(now) + time(state.capacity);
        state.busy_until = Some(busy_until);
        busy_until.max(free_at.max(now) + time(state.window))
    }
}
