//! Makes sure that a source which works is never silent, even if the mirror is idle, this broker
//! leads none of its partitions, or the brokers that it is connected to hang. The connections
//! themselves note each response in [`MirrorShared::has_response`].

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use net::{Client, ClientOptions, ConnectionOptions, Reconnecting};
use tokio::time::{Instant, sleep, sleep_until};

use crate::mirrors::shared::MirrorShared;

const INTERVAL: Duration = Duration::from_millis(400);

/// Probes overlap, so this also limits their number: at most ten for each address.
const TIMEOUT: Duration = Duration::from_secs(4);

/// Never returns.
pub(super) async fn run(shared: &MirrorShared, mirror_client: &Client) {
    let own_client = mirror_client.with_own_connections();
    tokio::join!(list_brokers(&own_client), probe_all(shared, [mirror_client, &own_client]));
}

/// Keeps the list of the source's brokers current, which is also a probe of one of them.
async fn list_brokers(client: &Client) {
    loop {
        drop(client.refresh(TIMEOUT).await);
        sleep(INTERVAL).await;
    }
}

/// While the source is silent, keeps connecting to all addresses that the clients know.
async fn probe_all(shared: &MirrorShared, clients: [&Client; 2]) {
    let mut probes = FuturesUnordered::new();
    let mut due_at = Instant::now();
    loop {
        tokio::select! {
            biased;
            Some(()) = probes.next() => continue,
            () = sleep_until(due_at) => due_at = Instant::now() + INTERVAL,
        }
        if shared.failover.lock().suspects_outage() {
            let addresses = BTreeSet::from_iter(clients.map(Client::addresses).concat());
            for address in addresses {
                probes.push(probe(shared, clients[0].options(), address));
            }
        }
    }
}

/// Opens a new connection, because an old one may take long to recover from a break of the link.
/// A broker lists its API versions before any login, so no account can get locked. A proxy that
/// only accepts the connection does not count, and neither does a peer that cannot be verified.
async fn probe(shared: &MirrorShared, options: &ClientOptions, address: String) {
    let link = Reconnecting::new(
        Arc::clone(&options.connector),
        Arc::new(move || Some(address.clone())),
        ConnectionOptions { sasl: None, ..options.connection.clone() },
        options.backoff,
        options.seed,
    );
    if let Err(net::Error::NotAuthenticated { is_peer_unverified: false, .. }) =
        link.connection(TIMEOUT).await
    {
        shared.has_response.store(true, Ordering::Relaxed);
    }
    link.disconnect();
}
