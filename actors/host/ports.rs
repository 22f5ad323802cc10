//! The ports that belong to the nodes of this process, whether or not those run.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use config::{HostPort, ListenerConfig};
use net::BoundSocket;
use parking_lot::Mutex;
use protocol::ids::NodeId;

/// Remembers the ports that the system chose, so that a node returns on its old ones.
#[derive(Debug, Default)]
pub struct Ports {
    /// By node and listener name.
    chosen: Mutex<BTreeMap<(NodeId, String), ChosenPort>>,
    http: Mutex<BTreeMap<NodeId, String>>,
}

#[derive(Debug)]
struct ChosenPort {
    port: u16,
    /// A second socket that never listens. While the node is down, clients are refused, but the
    /// port is not handed to another program. Not every system allows it.
    _reservation: Option<BoundSocket>,
}

impl Ports {
    /// Binds a listener. Port 0 is any free port at the node's first start, and that one later.
    ///
    /// # Errors
    /// The port is in use, or the address is not one of this machine.
    pub(crate) async fn bind(
        &self,
        node: NodeId,
        listener: &ListenerConfig,
    ) -> Result<BoundSocket, net::Error> {
        let key = (node, listener.name.clone());
        let HostPort { host, port } = &listener.bind;
        let port = self.chosen.lock().get(&key).map_or(*port, |chosen| chosen.port);
        let socket = BoundSocket::bind(host, port).await?;
        if port == 0 {
            let port = socket.local_addr().port();
            let _reservation = BoundSocket::bind(host, port).await.ok();
            self.chosen.lock().insert(key, ChosenPort { port, _reservation });
        }
        Ok(socket)
    }

    /// Gives up the port that the system chose for a listener that no longer exists.
    pub(crate) fn release(&self, node: NodeId, listener: String) {
        self.chosen.lock().remove(&(node, listener));
    }

    /// The URL at which this machine reaches a node's HTTP port, if it has one.
    pub(crate) fn http(&self, node: NodeId) -> Option<String> {
        self.http.lock().get(&node).cloned()
    }

    /// Records the address that a node's HTTP port is bound to.
    pub(crate) fn set_http(&self, node: NodeId, scheme: &str, bound: SocketAddr) {
        self.http.lock().insert(node, format!("{scheme}://{}", reachable(bound)));
    }
}

/// Replaces a wildcard address by the loopback address, which works from inside the machine.
pub fn reachable(mut address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        address.set_ip(match address.ip() {
            IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::LOCALHOST),
            IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::LOCALHOST),
        });
    }
    address
}
