//! Watches for silent connections while a forwarding mirror's fetcher has no fetch in flight.
//!
//! Usually the session's long poll reveals that a firewall has dropped the connections. But there
//! is none while all partitions are being compared or read ahead. A comparison would then wait for
//! the timeout of one connection after another, and so would the writes.

use std::time::Duration;

use tokio::time::{sleep, sleep_until};

use crate::mirrors::mirror_fetcher::{MirrorFetcherState, Stage};
use crate::runtime::runtimes::AbortOnDrop;

const PROBE_INTERVAL: Duration = Duration::from_secs(1);

impl MirrorFetcherState {
    /// Starts or ends the probes on the session's connections. It runs after every message.
    pub(in crate::mirrors::mirror_fetcher) fn update_idle_watch(&mut self) {
        let is_needed = matches!(self.stage, Stage::Idle)
            && self.config.forwards_writes
            && !self.partitions.is_empty();
        if is_needed != self.idle_watch.is_some() {
            self.idle_watch = is_needed.then(|| self.start_idle_watch());
        }
    }

    fn start_idle_watch(&self) -> AbortOnDrop {
        let (client, quota_until) = (self.client.clone(), self.quota_until);
        let links = [false, true].map(|it| client.reconnecting(self.id.broker, self.lane(it)));
        // A probe may have to wait behind an abandoned fetch.
        let wait = Duration::from_millis(self.config.fetch.wait_max_ms.try_into().unwrap_or(0));
        let timeout = wait + self.config.fetch.request_timeout;
        let watch = async move {
            sleep_until(quota_until).await;
            loop {
                sleep(PROBE_INTERVAL).await;
                let Some(connection) = links.iter().find_map(|it| it.open_connection()) else {
                    return;
                };
                tokio::select! {
                    biased;
                    _ = connection.round_trip(timeout) => {}
                    never = client.watch_long_poll(&connection, wait) => match never {},
                }
            }
        };
        AbortOnDrop::new(self.host.runtimes.spawn_data(watch))
    }
}
