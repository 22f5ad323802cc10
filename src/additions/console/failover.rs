//! `/api/mirror/failover`: which records a failover left at the source, and where clients connect
//! now. The report is built from what the cluster has recorded, so it does not matter who failed
//! over, or with which tool.

use std::cmp::Reverse;
use std::time::Duration;

use actors::request::broker::Broker;
use axum::Json;
use axum::extract::State;
use chaos_api::Error;
use config::{HostPort, ListenerConfig, ListenerKind, SecurityProtocol};
use mirror::problem::Clusters;
use operations::count::Count;
use operations::description::OffsetsCopy;
use operations::stop::report::StopSummary;
use operations::{bootstrap, stop};
use raft::MetadataImage;
use serde::Serialize;
use utoipa::ToSchema;
use wording::importance::Verbosity;
use wording::line::lay_out;

use crate::paragraph::{Paragraph, paragraphs};
use crate::query::{Named, Parameters};
use crate::scan::{ClusterScan, abridged, check_mirror_exists};
use crate::{Console, Reply};

/// The maximum number of topics that a report lists. The rest are only counted.
const TOPICS_MAX: usize = 100;

#[derive(Serialize, ToSchema)]
pub struct FinishedFailover {
    /// Of the topics that are stopped.
    report: LossReport,
    warnings: Vec<Paragraph>,
    /// The addresses of `mirror.bootstrap.port`, if it is set.
    bootstrap_port: Option<String>,
    listeners: Vec<ClientListener>,
    /// Whether the source can mirror the topics back, which Apache Kafka cannot. Null if unknown.
    source_can_mirror: Option<bool>,
    problems: Vec<String>,
}

#[derive(Serialize, ToSchema)]
pub struct ClientListener {
    name: String,
    /// Its `security.protocol`.
    protocol: &'static str,
    /// For `bootstrap.servers`.
    pub servers: String,
}

/// What a failover leaves behind, or would.
#[derive(Clone, Serialize, ToSchema)]
pub struct LossReport {
    /// The number of topics.
    total: usize,
    /// Up to 100, those that lack the most first.
    topics: Vec<TopicLoss>,
    /// The offsets that were not copied, and the records of transactions that the stop aborts.
    missing: RecordCount,
    /// The oldest of the partitions' last contacts with the source.
    source_heard_ms: Option<i64>,
    /// The time that the oldest copy of the groups' offsets dates from.
    offsets_copied_ms: Option<i64>,
    details: Vec<String>,
}

#[derive(Clone, Serialize, ToSchema)]
struct TopicLoss {
    name: String,
    partitions: usize,
    missing: RecordCount,
}

#[derive(Clone, Serialize, ToSchema)]
struct RecordCount {
    /// Null if not even a minimum is known.
    at_least: Option<i64>,
    is_exact: bool,
}

/// Reports on the stopped topics of a mirror. It does not query the source.
#[utoipa::path(get, path = "/api/mirror/failover", operation_id = "mirror_failover", params(Named),
    responses(
        (status = 200, description = "The report", body = FinishedFailover),
        (status = "default", description = "Why it failed", body = Error),
    )
)]
pub async fn describe(
    console: State<Console>,
    Parameters(Named { name }): Parameters<Named>,
) -> Reply<FinishedFailover> {
    let (scan, admin) = ClusterScan::of_mirrors(&console).await?;
    check_mirror_exists(&scan.image, &name)?;
    let (report, port, check) = tokio::join!(
        scan.require("the report", Box::pin(stop::standby::review(&admin, &name))),
        scan.query("the bootstrap port", Box::pin(bootstrap::port(&admin, &name))),
        scan.query("the check", Box::pin(admin.check(&name, Duration::ZERO))),
    );
    let report = report?;
    let warnings = [wording::report::warnings(&report), wording::report::loss_warnings(&report)];
    Ok(Json(FinishedFailover {
        report: LossReport::from(&report),
        warnings: abridged(paragraphs(lay_out(&warnings.concat(), Clusters::MIRROR))),
        bootstrap_port: port.flatten().map(|port| port.servers),
        listeners: client_listeners(&scan.broker),
        source_can_mirror: check.and_then(|check| check.source_can_mirror),
        problems: scan.problems(),
    }))
}

/// The value of `--on` with which `heliograph standby` reaches this cluster. If that takes TLS or
/// a login, it is a placeholder for the operator's file.
pub fn standby_endpoint(broker: &Broker) -> String {
    let listeners = preferred_listeners(broker, ListenerUse::Administration);
    let plain =
        listeners.iter().find(|listener| listener.protocol == SecurityProtocol::Plaintext.name());
    plain.map_or("STANDBY.properties", |listener| &listener.servers).to_owned()
}

/// The listeners to offer to applications.
pub fn client_listeners(broker: &Broker) -> Vec<ClientListener> {
    preferred_listeners(broker, ListenerUse::Applications)
}

#[derive(Clone, Copy, PartialEq)]
enum ListenerUse {
    Applications,
    Administration,
}

/// The listeners that suit a use best. The inter-broker one comes second to any other that does.
fn preferred_listeners(broker: &Broker, wanted: ListenerUse) -> Vec<ClientListener> {
    let config = &broker.host.config;
    let rank = |listener: &ListenerConfig| {
        let is_admin = config.mirror_admin_listeners.contains(&listener.name);
        let is_unsuited = is_admin != (wanted == ListenerUse::Administration);
        (is_unsuited, config.inter_broker_listener.as_ref() == Some(&listener.name))
    };
    let listeners =
        || config.listeners.iter().filter(|listener| listener.kind == ListenerKind::Broker);

    let best = listeners().map(rank).min();
    let image = broker.host.image();
    let preferred = listeners().filter(|listener| Some(rank(listener)) == best);
    preferred.map(|listener| client_listener(&image, listener)).collect()
}

fn client_listener(image: &MetadataImage, listener: &ListenerConfig) -> ClientListener {
    let advertised = image.cluster.brokers.values().flat_map(|broker| &broker.listeners);
    let servers = advertised
        .filter(|endpoint| endpoint.name == listener.name)
        .map(|endpoint| HostPort::new(&endpoint.host, endpoint.port).to_string());
    ClientListener {
        name: listener.name.clone(),
        protocol: listener.protocol.name(),
        servers: servers.collect::<Vec<_>>().join(","),
    }
}

impl From<&StopSummary> for LossReport {
    fn from(report: &StopSummary) -> LossReport {
        let mut topics: Vec<_> = report.topics().collect();
        topics.sort_by_key(|(_, missing, _)| Reverse(missing.minimum()));
        let listed = topics.iter().take(TOPICS_MAX).map(|&(name, missing, losses)| TopicLoss {
            name: name.to_owned(),
            partitions: losses.len(),
            missing: missing.into(),
        });
        // An unknown time sorts first, so it makes the oldest time unknown.
        let copies = report.losses.iter().map(|loss| loss.offsets_copy());
        let oldest_copy = copies.filter(|copy| *copy != OffsetsCopy::NoGroups).min();
        let oldest_contact_ms = report.losses.iter().map(|loss| loss.source_heard_ms).min();
        let missing: Count = topics.iter().map(|(_, missing, _)| *missing).sum();
        let details =
            [wording::report::details(report), wording::resume::groups(report, Verbosity::Normal)];
        // The rewinds stay in one sentence, so that none of them is abridged.
        let details = details.iter().flatten().map(|detail| detail.text(Clusters::MIRROR));
        LossReport {
            total: topics.len(),
            topics: listed.collect(),
            missing: missing.into(),
            source_heard_ms: oldest_contact_ms.flatten(),
            offsets_copied_ms: oldest_copy.and_then(OffsetsCopy::time_ms),
            details: abridged(details.collect()),
        }
    }
}

impl From<Count> for RecordCount {
    fn from(count: Count) -> RecordCount {
        RecordCount {
            at_least: (count != Count::Unknown).then_some(count.minimum()),
            is_exact: matches!(count, Count::Exact(_)),
        }
    }
}
