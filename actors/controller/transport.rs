//! Sends Raft's calls over the node's links, with the private API RaftRpc. It stores no address.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use protocol::api::{Request, Response};
use protocol::ids::NodeId;
use protocol::messages::RaftRpcRequest;
use raft::consensus::{BoxFuture, Transport, TransportError};

use crate::host::Host;
use crate::host::peers::Plane;

/// Limits a call, whatever Raft's own timeouts are.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Raft's link to the other members. Weak, because Raft briefly outlives a crashed node.
#[derive(Debug)]
pub struct LinkTransport {
    host: Weak<Host>,
}

impl LinkTransport {
    /// A transport over the links of the node `host`.
    pub fn new(host: Weak<Host>) -> LinkTransport {
        LinkTransport { host }
    }
}

impl Transport for LinkTransport {
    fn call(
        &self,
        target: NodeId,
        request: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let host: Option<Arc<Host>> = self.host.upgrade();
        Box::pin(async move {
            let failed = |reason: String| TransportError { target, reason };
            let host = host.ok_or_else(|| failed("this node has ended".into()))?;
            let link = host.peers.link(target, Plane::Control);
            drop(host);
            let request = RaftRpcRequest { kind: 0, payload: request };
            match link.call(Request::from(request), TIMEOUT).await {
                Ok(Response::RaftRpc(response)) if response.error_code == 0 => {
                    Ok(response.payload)
                }
                Ok(Response::RaftRpc(response)) => {
                    Err(failed(format!("refused with error {}", response.error_code)))
                }
                Ok(other) => Err(failed(format!("answered with {:?}", other.api_key()))),
                Err(error) => Err(failed(error.to_string())),
            }
        })
    }
}
