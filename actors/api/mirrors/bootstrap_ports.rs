//! The bootstrap ports in a response to DescribeMirrors. Only each broker knows whether its own
//! is open, and on which number.

use std::time::Duration;

use futures_util::future::join_all;
use protocol::api::Response;
use protocol::ids::NodeId;
use protocol::messages::describe_mirrors_response::{BrokerBootstrapPort, DescribedMirror};
use protocol::messages::{DescribeMirrorsRequest, DescribeMirrorsResponse};
use tokio::time::{Instant, sleep};

use crate::host::Host;
use crate::host::peers::Plane;
use crate::request::broker::Broker;

/// How long to wait for a port that has just been set, and how often to check.
const OPEN_DEADLINE: Duration = Duration::from_secs(1);
const OPEN_PAUSE: Duration = Duration::from_millis(10);

/// Deadline for the response of a broker.
const BROKER_DEADLINE: Duration = Duration::from_secs(2);

/// Adds where the mirrors' ports lead and, if requested, their addresses.
pub(super) async fn add(host: &Host, mirrors: &mut [DescribedMirror], with_addresses: bool) {
    let image = &host.image();
    let additions = mirrors.iter_mut().map(|mirror| async move {
        let name = &mirror.mirror_name;
        let Some(target) = host.drains.bootstrap_target(image, name) else { return };
        mirror.bootstrap_target = target.code();
        if with_addresses {
            let queries = image.cluster.unfenced().map(|broker| query(host, broker.id, name));
            mirror.bootstrap_ports = join_all(Vec::from_iter(queries)).await;
        }
    });
    join_all(Vec::from_iter(additions)).await;
}

async fn query(host: &Host, node: NodeId, mirror: &str) -> BrokerBootstrapPort {
    let request = DescribeMirrorsRequest {
        mirror_names: vec![mirror.to_owned()],
        led_here: true,
        include_bootstrap_ports: true,
        ..DescribeMirrorsRequest::default()
    };
    let link = host.peers.link(node, Plane::Data);
    let problem = match link.call(request.into(), BROKER_DEADLINE).await {
        Ok(Response::DescribeMirrors(mut response)) => {
            match response.mirrors.pop().and_then(|mut it| it.bootstrap_ports.pop()) {
                Some(port) => return port,
                None => "it is not open yet",
            }
        }
        Ok(_) | Err(_) => "the broker does not answer",
    };
    BrokerBootstrapPort { broker_id: node.0, address: None, problem: Some(problem.to_owned()) }
}

/// Describes only this broker's ports.
pub(super) async fn here(broker: &Broker, mirrors: Vec<String>) -> DescribeMirrorsResponse {
    let port = |mirror: &str| broker.bootstrap_ports.lock().get(mirror).cloned();
    let (mut response, end) = (DescribeMirrorsResponse::default(), Instant::now() + OPEN_DEADLINE);
    for mirror_name in mirrors {
        while port(&mirror_name).is_none() && Instant::now() < end {
            sleep(OPEN_PAUSE).await;
        }
        let bootstrap_ports = Vec::from_iter(port(&mirror_name));
        response.mirrors.push(DescribedMirror {
            mirror_name,
            bootstrap_ports,
            ..Default::default()
        });
    }
    response
}
