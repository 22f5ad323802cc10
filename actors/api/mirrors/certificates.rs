//! The certificates in the description of a mirror. Every broker is queried, because applications
//! connect to all of them after a failover, and each has its own files.

use std::time::Duration;

use futures_util::future::join_all;
use mirror::problem::{List, Problem};
use protocol::api::Response;
use protocol::ids::NodeId;
use protocol::messages::describe_mirror_details_response::{DescribedMirror, ExpiringCertificate};
use protocol::messages::{DescribeMirrorDetailsRequest, DescribeMirrorDetailsResponse};
use tokio::time::Instant;

use crate::host::Host;
use crate::host::peers::Plane;
use crate::host::security::{Certificate, CertificateReport, CertificateUse};
use crate::mirrors::certificates;

/// Timeout for the response of a broker whose earlier report can stand in for it.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(1);

/// Timeout for the response of any other broker.
const FIRST_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a report stands in for a silent broker. It has what expires within weeks, so a busy
/// broker, or one that has died and is not fenced yet, does not change the verdict.
const REPORT_LIFETIME: Duration = Duration::from_secs(3_600);

/// Has each broker that is not fenced report its certificates. Returns those brokers.
pub async fn query_brokers(host: &Host, mut mirrors: Vec<String>) -> Vec<NodeId> {
    let image = host.image();
    mirrors.retain(|mirror| image.mirror_exists(mirror));
    // Brokers have the same listeners, so a cluster without TLS needs no request.
    if mirrors.is_empty() || certificates::of_node(host).await.is_empty() {
        return Vec::new();
    }

    let reports = &host.security.certificate_reports;
    reports.lock().retain(|_, report| report.received.elapsed() < REPORT_LIFETIME);

    let brokers: Vec<_> = image.cluster.unfenced().map(|broker| broker.id).collect();
    let queries: Vec<_> = brokers.iter().map(|node| query(host, *node, mirrors.clone())).collect();
    join_all(queries).await;
    brokers
}

/// Adds the latest reports of the `brokers` to a description, and a problem if any has none.
pub fn add_reports(host: &Host, brokers: &[NodeId], mirror: &mut DescribedMirror) {
    let reports = host.security.certificate_reports.lock();
    let mut silent = Vec::new();
    for broker in brokers {
        match reports.get(&(*broker, mirror.mirror_name.clone())) {
            Some(report) => mirror.certificates.extend(report.expiring.iter().cloned()),
            None => silent.push(broker.0),
        }
    }

    if let Some(brokers) = List::abbreviated(silent).non_empty() {
        mirror.problems.push(Problem::CertificatesUnchecked { brokers }.encode());
    }
}

async fn query(host: &Host, node: NodeId, mirrors: Vec<String>) {
    let described = if node == host.node_id() {
        expiring_on_this_broker(host, mirrors).await.mirrors
    } else {
        query_peer(host, node, mirrors).await
    };

    let mut reports = host.security.certificate_reports.lock();
    for mirror in described {
        let report = CertificateReport { received: Instant::now(), expiring: mirror.certificates };
        reports.insert((node, mirror.mirror_name), report);
    }
}

async fn query_peer(host: &Host, node: NodeId, mirror_names: Vec<String>) -> Vec<DescribedMirror> {
    let reports = &host.security.certificate_reports;
    let has_reported =
        mirror_names.iter().all(|mirror| reports.lock().contains_key(&(node, mirror.clone())));
    let timeout = if has_reported { RENEWAL_TIMEOUT } else { FIRST_TIMEOUT };
    request_report(host, node, mirror_names, timeout).await
}

/// What another broker knows about mirrors apart from their partitions: its expiring certificates,
/// and the topics that it has refused to create. Empty if it does not respond.
pub(super) async fn request_report(
    host: &Host,
    node: NodeId,
    mirror_names: Vec<String>,
    timeout: Duration,
) -> Vec<DescribedMirror> {
    let request = DescribeMirrorDetailsRequest {
        mirror_names,
        led_here: true,
        only_certificates: true,
        ..DescribeMirrorDetailsRequest::default()
    };
    match host.peers.link(node, Plane::Data).call(request.into(), timeout).await {
        Ok(Response::DescribeMirrorDetails(response)) => response.mirrors,
        Ok(_) | Err(_) => Vec::new(),
    }
}

/// This broker's certificates that need renewal.
pub async fn expiring_on_this_broker(
    host: &Host,
    mirrors: Vec<String>,
) -> DescribeMirrorDetailsResponse {
    let now_seconds = host.clock.wall_time().0 / 1_000;
    let mut expiring = certificates::of_node(host).await;
    expiring.retain(|certificate| certificate.validity.needs_renewal(now_seconds));
    let mirrors = mirrors.into_iter().map(|mirror_name| {
        let relevant = expiring.iter().filter(|certificate| match &certificate.used_by {
            CertificateUse::Mirror(name) => *name == mirror_name,
            CertificateUse::Listener(_) | CertificateUse::Http => true,
        });
        let certificates = relevant.map(|certificate| describe(host, certificate)).collect();
        DescribedMirror { mirror_name, certificates, ..DescribedMirror::default() }
    });
    DescribeMirrorDetailsResponse { mirrors: mirrors.collect(), ..Default::default() }
}

fn describe(host: &Host, certificate: &Certificate) -> ExpiringCertificate {
    ExpiringCertificate {
        broker_id: host.node_id().0,
        store: certificate.to_string(),
        expiry_ms: certificate.validity.not_after * 1_000,
        is_needed: certificate.used_by != CertificateUse::Http,
    }
}
