//! Relays connections to a mirror's source without reading them, so that TLS and SASL stay between
//! the client and the source. Clients only fetch their first metadata this way.

use std::sync::Arc;
use std::time::Duration;

use net::{Accepted, BoxedStream};
use raft::MirrorName;
use tokio::io::copy_bidirectional;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::connection::traffic::{Counted, Traffic};
use crate::host::Host;
use crate::limits::log_limit::LogLimit;
use crate::request::pending_logins;

/// Clients leave their bootstrap connection open long after they need it.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// Pause between attempts to reach a source that is down.
const REDIAL_PAUSE: Duration = Duration::from_secs(1);

/// The relayed connections of one port.
pub(super) struct Relay {
    host: Arc<Host>,
    mirror: MirrorName,
    /// Nobody here authenticates these connections, so the limit is that for pending logins.
    permits: Semaphore,
    refusals: LogLimit,
    ended: CancellationToken,
}

impl Relay {
    /// A relay that ends at the latest when its port is `closed`.
    pub(super) fn new(host: Arc<Host>, mirror: MirrorName, closed: &CancellationToken) -> Relay {
        let (permits, ended) = (Semaphore::new(pending_logins::limit()), closed.child_token());
        Relay { host, mirror, permits, refusals: LogLimit::default(), ended }
    }

    /// Closes the relayed connections, and relays no more.
    pub(super) fn end(&self) {
        self.ended.cancel();
    }

    /// Relays a connection to its end. While the source is down the client waits, and if the relay
    /// ends before the source is reached, the connection is returned with no byte read.
    pub(super) async fn serve(&self, mut client: Accepted) -> Option<Accepted> {
        let Some(dialed) = self.ended.run_until_cancelled(self.admit_and_dial()).await else {
            return Some(client);
        };
        if let Some((_permit, inner)) = dialed {
            let configured = self.host.config.network.connections_max_idle;
            let idle_max = configured.unwrap_or(IDLE_MAX).min(IDLE_MAX);
            let traffic = Arc::<Traffic>::default();
            let mut source = Counted { inner, traffic: Arc::clone(&traffic) };
            tokio::select! {
                biased;
                () = self.ended.cancelled() => {}
                () = traffic.until_idle(idle_max) => return None,
                copied = copy_bidirectional(&mut client.stream, &mut source) => {
                    if copied.is_ok() {
                        return None;
                    }
                }
            }
        }
        client.reset();
        None
    }

    async fn admit_and_dial(&self) -> Option<(SemaphorePermit<'_>, BoxedStream)> {
        let Ok(permit) = self.permits.try_acquire() else {
            self.refusals.admit(self.host.clock.now(), |suppressed| {
                let mirror = &self.mirror;
                tracing::warn!(%mirror, suppressed, "the bootstrap port has too many connections");
            });
            return None;
        };
        let deadline = self.host.config.network.connection_setup_timeout;
        Some((permit, timeout(deadline, self.dial()).await.ok()?))
    }

    async fn dial(&self) -> BoxedStream {
        let (host, mirror) = (&self.host, &self.mirror);
        let connector = host.peers.neighbours().source_connector();
        loop {
            let servers = host.image().configs.mirror(mirror).map(|it| config::source_servers(it));
            let mut servers = Vec::from_iter(servers.iter().flatten().map(ToString::to_string));
            // A frozen broker still accepts connections, so a client's next try must go elsewhere.
            servers.sort_by_cached_key(|_| host.entropy.next_u64());
            match net::stream::connect_any(&*connector, servers).await {
                Ok(stream) => return stream,
                Err(error) => tracing::debug!(%mirror, %error, "cannot relay to the source"),
            }
            sleep(REDIAL_PAUSE).await;
        }
    }
}
