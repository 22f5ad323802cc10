//! Relays connections to a mirror's source without reading them, so that TLS and SASL stay between
//! the client and the source. Clients only fetch their first metadata this way.

use std::sync::Arc;
use std::time::Duration;

use net::{Accepted, BoxedStream};
use raft::MirrorName;
use tokio::io::copy_bidirectional;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::connection::traffic::{Counted, Traffic};
use crate::request::broker::Broker;

/// Idle connections are closed after this time, because clients leave their bootstrap connection
/// open long after they need it.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// Pause between attempts to reach a source that is down.
const REDIAL_PAUSE: Duration = Duration::from_secs(1);

/// The relayed connections of one port.
pub(super) struct Relay {
    broker: Arc<Broker>,
    mirror: MirrorName,
    ended: CancellationToken,
}

/// How the relaying of one connection has ended.
enum RelayOutcome {
    /// The relay ended before the source was reached.
    Untouched,
    /// Both sides have closed the connection, or it was idle.
    Finished,
    /// The client should try again.
    Broken,
}

impl Relay {
    /// A relay that ends at the latest when its port is `closed`.
    pub(super) fn new(
        broker: Arc<Broker>,
        mirror: MirrorName,
        closed: &CancellationToken,
    ) -> Relay {
        Relay { broker, mirror, ended: closed.child_token() }
    }

    /// Closes the relayed connections, and relays no more.
    pub(super) fn end(&self) {
        self.ended.cancel();
    }

    /// Relays a connection until it closes. While the source is down, the client waits. If the
    /// relay ends before the source is reached, the connection is returned unread.
    pub(super) async fn serve(&self, mut client: Accepted) -> Option<Accepted> {
        let host = &self.broker.host;
        // Nobody here authenticates these connections, so they count as pending logins. All ports
        // share one limit, because each connection takes a second file descriptor.
        let port = Arc::from("bootstrap-port");
        let evicted =
            self.broker.budgets.pending_logins.until_evicted(&port, client.peer.ip(), &host.clock);
        let outcome = tokio::select! {
            biased;
            outcome = self.relay(&mut client) => outcome,
            () = evicted => RelayOutcome::Broken,
        };
        match outcome {
            RelayOutcome::Untouched => return Some(client),
            RelayOutcome::Broken => client.reset(),
            RelayOutcome::Finished => {}
        }
        None
    }

    async fn relay(&self, client: &mut Accepted) -> RelayOutcome {
        let network = &self.broker.host.config.network;
        let dialing = timeout(network.connection_setup_timeout, self.dial());
        let inner = match self.ended.run_until_cancelled(dialing).await {
            Some(Ok(inner)) => inner,
            Some(Err(_elapsed)) => return RelayOutcome::Broken,
            None => return RelayOutcome::Untouched,
        };
        let idle_max = network.connections_max_idle.unwrap_or(IDLE_MAX).min(IDLE_MAX);
        let traffic = Arc::<Traffic>::default();
        let mut source = Counted { inner, traffic: Arc::clone(&traffic) };
        tokio::select! {
            biased;
            () = self.ended.cancelled() => RelayOutcome::Broken,
            () = traffic.until_idle(idle_max) => RelayOutcome::Finished,
            copied = copy_bidirectional(&mut client.stream, &mut source) => {
                if copied.is_ok() { RelayOutcome::Finished } else { RelayOutcome::Broken }
            }
        }
    }

    /// Connects to one of the source's bootstrap servers, and retries until that succeeds.
    async fn dial(&self) -> BoxedStream {
        let host = &self.broker.host;
        let mirror = &self.mirror;
        let connector = host.peers.neighbours().source_connector();
        loop {
            let servers = host
                .image()
                .configs
                .mirror(mirror)
                .map(|settings| config::source_servers(settings));
            let mut servers: Vec<_> = servers.iter().flatten().map(ToString::to_string).collect();
            // Shuffle the servers. A frozen broker still accepts connections, so a client's retry
            // must have a chance to reach another one.
            servers.sort_by_cached_key(|_| host.entropy.next_u64());
            match net::stream::connect_any(&*connector, servers).await {
                Ok(stream) => return stream,
                Err(error) => tracing::debug!(%mirror, %error, "cannot relay to the source"),
            }
            sleep(REDIAL_PAUSE).await;
        }
    }
}
