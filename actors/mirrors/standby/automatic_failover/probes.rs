//! Makes sure that a source which works is never silent, even if the mirror is idle, this broker
//! leads none of its partitions, or the brokers that it is connected to hang. The connections
//! themselves note each response in `MirrorStandbyShared::has_response`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use net::{Client, ClientOptions, ConnectionOptions, Reconnecting, Sasl};
use protocol::api::Request;
use protocol::error_code::ErrorCode;
use protocol::messages::SaslHandshakeRequest;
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
        if shared.standby.failover.lock().suspects_outage() {
            let addresses: BTreeSet<_> =
                clients.map(Client::addresses).concat().into_iter().collect();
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
    let link = new_link(options, address, None);
    if let Err(net::Error::NotAuthenticated { is_peer_unverified: false, .. }) =
        link.connection(TIMEOUT).await
    {
        shared.standby.has_response.store(true, Ordering::Relaxed);
    }
    link.disconnect();
}

/// Whether a broker responds, but the mirror cannot log in. That looks like an outage if nobody
/// sends a refusal: the issuer of tokens may be down, or the listener may now demand a login.
pub(super) async fn lacks_login(client: &Client) -> bool {
    let Some(address) = first_to_respond(client).await else { return false };
    let sasl = &client.options().connection.sasl;
    let link = new_link(client.options(), address, sasl.clone());
    let is_lacking = if sasl.is_some() {
        link.connection(TIMEOUT).await.is_err()
    } else {
        // Only a listener that demands a login objects to the mechanism.
        let response = link.call(&Request::from(SaslHandshakeRequest::default()), TIMEOUT).await;
        response.is_ok_and(|response| {
            response.error_code() == ErrorCode::UnsupportedSaslMechanism.code()
        })
    };
    link.disconnect();
    is_lacking
}

/// The address of a broker that lists its API versions.
async fn first_to_respond(client: &Client) -> Option<String> {
    let mut attempts = FuturesUnordered::new();
    for address in client.addresses() {
        let link = new_link(client.options(), address.clone(), None);
        attempts.push(async move {
            let has_responded = link.connection(TIMEOUT).await.is_ok();
            link.disconnect();
            has_responded.then_some(address)
        });
    }
    loop {
        if let Some(address) = attempts.next().await? {
            return Some(address);
        }
    }
}

fn new_link(options: &ClientOptions, address: String, sasl: Option<Arc<Sasl>>) -> Reconnecting {
    Reconnecting::new(
        Arc::clone(&options.connector),
        Arc::new(move || Some(address.clone())),
        ConnectionOptions { sasl, ..options.connection.clone() },
        options.backoff,
        options.seed,
    )
}
