//! DescribeCluster: the cluster's id, its controller and its brokers, fenced ones on request. A
//! controller listener lists the voters instead (KIP-919).

use protocol::error_code::ErrorCode;
use protocol::ids::NodeId;
use protocol::messages::describe_cluster_response::DescribeClusterBroker;
use protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};
use raft::acl::{CLUSTER_NAME, ResourceType};

use super::listener_view::{ListenerView, controller_endpoints};
use crate::host::Host;
use crate::request::context::RequestContext;
use crate::request::listener_purpose::ListenerPurpose;

/// The endpoint type of brokers.
const BROKERS: i8 = 1;
/// The endpoint type of controllers.
const CONTROLLERS: i8 = 2;

/// First version with endpoint types and their error codes.
const ENDPOINT_TYPES_FROM: i16 = 1;

/// Handles a DescribeCluster request.
pub fn describe_cluster(
    context: &RequestContext,
    request: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    let host = &context.broker.host;
    let is_controller = context.listener == ListenerPurpose::Controller;
    let mut response = match request.endpoint_type {
        BROKERS if is_controller => return mismatch(context, "CONTROLLER", "BROKER"),
        BROKERS => brokers(context, request.include_fenced_brokers),
        CONTROLLERS if is_controller => controllers(host),
        CONTROLLERS => return mismatch(context, "BROKER", "CONTROLLER"),
        other => {
            let message = format!("Unsupported endpoint type {other}.");
            return refused(context, ErrorCode::UnsupportedEndpointType, message);
        }
    };
    response.cluster_id = host.image().cluster.id().unwrap_or_default().to_owned();
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations =
            context.access().authorized_operations(ResourceType::Cluster, CLUSTER_NAME);
    }
    response
}

/// Versions without endpoint types get INVALID_REQUEST in place of `code`.
fn refused(context: &RequestContext, code: ErrorCode, message: String) -> DescribeClusterResponse {
    let is_known = context.version >= ENDPOINT_TYPES_FROM;
    DescribeClusterResponse {
        error_code: if is_known { code } else { ErrorCode::InvalidRequest }.code(),
        error_message: Some(message),
        ..DescribeClusterResponse::default()
    }
}

fn mismatch(context: &RequestContext, own: &str, requested: &str) -> DescribeClusterResponse {
    let message =
        format!("This endpoint is of type {own}, but the request asks for type {requested}.");
    refused(context, ErrorCode::MismatchedEndpointType, message)
}

fn brokers(context: &RequestContext, include_fenced: bool) -> DescribeClusterResponse {
    let image = context.broker.host.image();
    let view = ListenerView::new(&image, &context.listener_name);
    let listed = image.cluster.brokers.values().filter(|broker| !broker.fenced || include_fenced);
    let brokers = listed.filter_map(|broker| {
        let listener = broker.listener(&context.listener_name)?;
        Some(DescribeClusterBroker {
            broker_id: broker.id.0,
            host: listener.host.clone(),
            port: i32::from(listener.port),
            rack: broker.rack.clone(),
            is_fenced: broker.fenced,
        })
    });
    DescribeClusterResponse {
        controller_id: view.controller_id(context.broker.host.quorum_leader()),
        brokers: brokers.collect(),
        ..DescribeClusterResponse::default()
    }
}

fn controllers(host: &Host) -> DescribeClusterResponse {
    let voters = controller_endpoints(host).map(|(node, address)| DescribeClusterBroker {
        broker_id: node.0,
        host: address.host,
        port: i32::from(address.port),
        ..DescribeClusterBroker::default()
    });
    DescribeClusterResponse {
        endpoint_type: CONTROLLERS,
        controller_id: host.quorum_leader().unwrap_or(NodeId::NONE).0,
        brokers: voters.collect(),
        ..DescribeClusterResponse::default()
    }
}
