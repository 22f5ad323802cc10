//! The bootstrap ports in the description of a mirror. Every broker is queried, because only the
//! broker itself knows whether its port is open, and which number it has.

use std::time::Duration;

use futures_util::future::join_all;
use mirror::problem::Problem;
use protocol::api::Response;
use protocol::ids::NodeId;
use protocol::messages::describe_mirror_details_response::{BrokerBootstrapPort, DescribedMirror};
use protocol::messages::{DescribeBootstrapPortRequest, DescribeBootstrapPortResponse};
use tokio::time::{Instant, sleep};

use crate::host::Host;
use crate::host::peers::Plane;
use crate::request::broker::Broker;

/// How long to wait for a port that has just been set, and how often to check.
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);
const OPEN_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Timeout for the response of a broker.
const BROKER_TIMEOUT: Duration = Duration::from_secs(2);

/// How much a description says about a bootstrap port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PortDetail {
    Target,
    TargetAndAddresses,
}

/// Adds each port's target and, if requested, its address on every broker.
pub(super) async fn add_to_descriptions(
    host: &Host,
    mirrors: &mut [DescribedMirror],
    detail: PortDetail,
) {
    let image = &host.image();
    let additions = mirrors.iter_mut().map(|mirror| async move {
        let name = &mirror.mirror_name;
        let Some(target) = host.drains.bootstrap_target(image, name) else { return };
        mirror.bootstrap_target = target.code();
        if detail == PortDetail::TargetAndAddresses {
            let queries = image.cluster.unfenced().map(|broker| query(host, broker.id, name));
            mirror.bootstrap_ports = join_all(queries.collect::<Vec<_>>()).await;
        }
    });
    join_all(additions.collect::<Vec<_>>()).await;
}

async fn query(host: &Host, node: NodeId, mirror: &str) -> BrokerBootstrapPort {
    let request = DescribeBootstrapPortRequest { mirror: mirror.to_owned() };
    let link = host.peers.link(node, Plane::Data);
    let problem = match link.call(request.into(), BROKER_TIMEOUT).await {
        Ok(Response::DescribeBootstrapPort(response)) => match response.port {
            Some(port) => return port,
            None => Problem::PortNotOpen,
        },
        Ok(_) | Err(_) => Problem::PortBrokerSilent,
    };
    BrokerBootstrapPort { broker_id: node.0, address: None, problem: Some(problem.encode()) }
}

/// Handles a DescribeBootstrapPort request.
pub async fn describe_bootstrap_port(
    broker: &Broker,
    request: &DescribeBootstrapPortRequest,
) -> DescribeBootstrapPortResponse {
    let deadline = Instant::now() + OPEN_TIMEOUT;
    loop {
        let port = broker.bootstrap_ports.lock().get(request.mirror.as_str()).cloned();
        if port.is_some() || Instant::now() >= deadline {
            return DescribeBootstrapPortResponse { error_code: 0, port };
        }
        sleep(OPEN_POLL_INTERVAL).await;
    }
}
