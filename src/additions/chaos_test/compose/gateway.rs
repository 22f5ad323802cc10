//! Lets the containers of one Docker network reach ports of this machine's loopback interface.
//!
//! On Linux, this machine is the network's gateway, and forwards connections from that address.
//! Where containers run in a virtual machine, as with Docker Desktop, they reach the loopback
//! interface itself under the name `host-gateway`.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Context, Result};
use ipnet::IpNet;
use net::task;
use tokio::net::{TcpListener, TcpStream};

use crate::dependencies::{ACCEPT_PAUSE, connect};

/// How often the kernel is asked for a port that the file does not publish.
const ATTEMPTS: usize = 100;

pub struct Gateway {
    /// The network, and this machine's address in it. `None` if it has none.
    bridge: Option<(IpNet, IpAddr)>,
    /// The ports that the team's file publishes, which have to stay free.
    published: BTreeSet<u16>,
}

impl Gateway {
    /// `network` has a subnet and then its gateway.
    pub async fn of(network: &str, published: BTreeSet<u16>) -> Result<Gateway> {
        let subnet = network
            .split_whitespace()
            .find_map(|word| word.parse::<IpNet>().ok().filter(|subnet| subnet.addr().is_ipv4()));
        let subnet = subnet.context("Docker's network has no IPv4 addresses")?;
        let named = network.split_whitespace().filter_map(|word| word.parse::<IpAddr>().ok());
        let address = named.chain(subnet.hosts()).find(|address| subnet.contains(address));
        let address = address.context("Docker's network has no gateway")?;
        let is_own = TcpListener::bind((address, 0)).await.is_ok();
        Ok(Gateway { bridge: is_own.then_some((subnet, address)), published })
    }

    /// As `extra_hosts` takes it.
    pub fn host(&self) -> String {
        self.bridge.map_or("host-gateway".to_owned(), |(_, address)| address.to_string())
    }

    /// Exposes a port under its own number.
    pub async fn expose_same(&self, port: u16) -> Result<()> {
        if self.bridge.is_some() {
            self.expose(port, &[port])
                .await
                .with_context(|| format!("cannot listen on {port}"))?;
        }
        Ok(())
    }

    /// Forwards a port, or with 0 a free one, to the first of some `targets` that is open. Returns
    /// the port.
    pub async fn expose(&self, port: u16, targets: &[u16]) -> io::Result<u16> {
        let (subnet, address) = self.bridge.unzip();
        let address = address.unwrap_or(Ipv4Addr::LOCALHOST.into());
        // macOS would let this take the connections of a server that listens on all addresses.
        if subnet.is_none() && port != 0 && TcpStream::connect((address, port)).await.is_ok() {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        let mut listener = TcpListener::bind((address, port)).await?;
        for _ in 0..ATTEMPTS {
            if port == 0 && self.published.contains(&listener.local_addr()?.port()) {
                listener = TcpListener::bind((address, 0)).await?;
            }
        }
        let port = listener.local_addr()?.port();
        let targets: Vec<_> = targets.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        task::spawn(async move {
            loop {
                match listener.accept().await {
                    // Linux also accepts packets for this address from its other networks.
                    Ok((_, peer)) if subnet.is_some_and(|subnet| !subnet.contains(&peer.ip())) => {
                    }
                    Ok((stream, _)) => drop(task::spawn(forward(stream, targets.clone()))),
                    Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
                }
            }
        });
        Ok(port)
    }
}

/// Passes a connection on to the first of some addresses that accepts it.
pub async fn forward(mut client: TcpStream, targets: Vec<String>) {
    client.set_nodelay(true).ok();
    for target in targets {
        if let Ok(mut server) = connect(&target).await {
            if tokio::io::copy_bidirectional(&mut client, &mut server).await.is_ok() {
                return;
            }
            break;
        }
    }
    // A reset has to arrive as a reset.
    client.set_zero_linger().ok();
}
