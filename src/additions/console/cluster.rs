//! `/api/cluster`: the nodes and the health of the partitions. It sends no request, so it works
//! whatever is broken.

use std::collections::BTreeMap;

use actors::process::chaos::Chaos;
use actors::process::http::access::{check_chaos, is_read_only};
use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use chaos_api::{ErrorKind, NodeState};
use config::HostPort;
use protocol::ids::NodeId;
use raft::{MetadataImage, PartitionImage};
use serde::Serialize;
use utoipa::ToSchema;

use crate::throughput::Throughput;
use crate::topics::{is_under_replicated, node_ids};
use crate::{Console, ConsoleLink, now_ms};

/// Unhealthy partitions that are listed; the rest are only counted.
const UNHEALTHY_MAX: usize = 100;

/// A cluster as this process sees it.
#[derive(Serialize, ToSchema)]
pub struct ClusterOverview {
    /// Null until the cluster has formed.
    cluster_id: Option<String>,
    /// Its name, if the process has several clusters.
    name: Option<String>,
    /// The consoles of the other clusters in the process.
    others: Vec<ConsoleLink>,
    version: String,
    /// Milliseconds since 1970.
    now_ms: i64,
    chaos: ChaosAccess,
    /// Whether the token of this request is `console.readonly.token`.
    read_only: bool,
    /// Whether it is a development cluster, which accepts `/api/edit`.
    development: bool,
    /// The URL of its schema registry.
    schema_registry: Option<String>,
    controller: Option<i32>,
    nodes: Vec<NodeOverview>,
    /// Without internal ones.
    topics: usize,
    mirrors: usize,
    partitions: usize,
    offline: usize,
    under_replicated: usize,
    /// Up to 100, offline ones first.
    unhealthy: Vec<UnhealthyPartition>,
    throughput: Throughput,
    problems: Vec<String>,
}

/// Whether the token of this request may use `/api/chaos`.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
enum ChaosAccess {
    Allowed,
    Off,
    NeedsToken,
}

#[derive(Default, Serialize, ToSchema)]
struct NodeOverview {
    id: i32,
    broker: bool,
    voter: bool,
    /// Whether it belongs to this process.
    local: bool,
    state: NodeCondition,
    fenced: bool,
    /// `host:port` for clients.
    address: Option<String>,
    rack: Option<String>,
    /// Why it ended by itself; only for local nodes, like the next two.
    failure: Option<String>,
    uptime_ms: Option<u64>,
    restarts: Option<u64>,
    leaders: usize,
    replicas: usize,
}

/// A local node is running, frozen or down. Of the others, only the metadata is known.
#[derive(Clone, Copy, Default, PartialEq, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
enum NodeCondition {
    Running,
    Frozen,
    Down,
    Fenced,
    #[default]
    Unknown,
}

#[derive(Serialize, ToSchema)]
struct UnhealthyPartition {
    topic: String,
    partition: i32,
    leader: Option<i32>,
    replicas: Vec<i32>,
    isr: Vec<i32>,
}

/// Describes the nodes, the controller, the throughput and the partitions that are not healthy.
#[utoipa::path(get, path = "/api/cluster", operation_id = "cluster", responses(
    (status = 200, description = "The cluster as this process sees it", body = ClusterOverview),
))]
pub async fn describe(console: State<Console>, headers: HeaderMap) -> Json<ClusterOverview> {
    let chaos = &console.chaos;
    let siblings = console.shared.siblings.as_ref();
    let newest = chaos.newest_image();
    let image = newest.clone().unwrap_or_default();
    let nodes = nodes(chaos, &image).await;
    let controller = controller(chaos, &nodes);
    let offline = unhealthy(&image, |partition| partition.leader.is_none());
    let under_replicated = unhealthy(&image, is_under_replicated);
    let name = siblings.map(|siblings| siblings.own_name.clone());
    let links = siblings.and_then(|siblings| siblings.links.get()).into_iter().flatten();
    let throughput = console.shared.throughput.lock().sample(chaos.cluster(), newest.as_deref());
    Json(ClusterOverview {
        cluster_id: image.cluster.id().map(str::to_owned),
        others: links.filter(|link| Some(&link.name) != name.as_ref()).cloned().collect(),
        name,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        now_ms: now_ms(),
        chaos: chaos_access(chaos, &headers),
        read_only: chaos
            .cluster()
            .members()
            .values()
            .any(|member| is_read_only(&member.config, &headers)),
        development: chaos.has_controls(),
        schema_registry: console.registry().map(|registry| registry.url().to_owned()),
        controller,
        nodes,
        topics: image.topics.names().filter(|name| !console.is_internal(name)).count(),
        mirrors: image.mirror_names().count(),
        partitions: image.topics.partitions().count(),
        offline: offline.len(),
        under_replicated: under_replicated.len(),
        unhealthy: offline.into_iter().chain(under_replicated).take(UNHEALTHY_MAX).collect(),
        throughput,
        problems: problems(chaos, controller),
    })
}

fn chaos_access(chaos: &Chaos, headers: &HeaderMap) -> ChaosAccess {
    let node = chaos.cluster().members().into_values().find(|node| node.config.chaos.enable);
    match node.map(|node| check_chaos(&node.config, headers)) {
        Some(Ok(())) => ChaosAccess::Allowed,
        Some(Err(error)) if error.kind == ErrorKind::Unauthorized => ChaosAccess::NeedsToken,
        Some(Err(_)) | None => ChaosAccess::Off,
    }
}

async fn nodes(chaos: &Chaos, image: &MetadataImage) -> Vec<NodeOverview> {
    let local = chaos.status().await.nodes;
    let members = chaos.cluster().members();
    let mut nodes: BTreeMap<i32, NodeOverview> = BTreeMap::new();
    let newest =
        chaos.cluster().brokers().into_values().max_by_key(|broker| broker.host.image_version());
    let voter_addresses = match newest {
        Some(node) => node.host.voter_addresses(),
        None => members.values().flat_map(|member| member.config.voters.clone()).collect(),
    };
    for voter in voter_addresses {
        nodes.entry(voter.node_id).or_default().voter = true;
    }
    for broker in image.cluster.brokers.values() {
        let node = nodes.entry(broker.id.0).or_default();
        node.broker = true;
        node.fenced = broker.fenced;
        node.rack = broker.rack.clone();
        node.state = if broker.fenced { NodeCondition::Fenced } else { NodeCondition::Running };
        let listener = broker.listeners.first();
        node.address =
            listener.map(|endpoint| HostPort::new(&endpoint.host, endpoint.port).to_string());
    }
    for info in local {
        let Some(member) = members.get(&NodeId(info.id)) else { continue };
        let node = nodes.entry(info.id).or_default();
        node.local = true;
        node.broker = member.config.roles.broker;
        node.address = info.address;
        node.failure = info.failure;
        node.state = match info.state {
            NodeState::Running => NodeCondition::Running,
            NodeState::Frozen => NodeCondition::Frozen,
            NodeState::Down => NodeCondition::Down,
        };
        let uptime = member.broker().map(|broker| broker.host.tree.uptime());
        node.uptime_ms = uptime.and_then(|uptime| uptime.as_millis().try_into().ok());
        node.restarts = Some(member.starts.saturating_sub(1));
    }
    for (_, partition) in image.topics.partitions() {
        for replica in &partition.replicas {
            let node = nodes.entry(replica.0).or_default();
            node.replicas += 1;
            node.leaders += usize::from(partition.leader == Some(*replica));
        }
    }
    nodes.into_iter().map(|(id, node)| NodeOverview { id, ..node }).collect()
}

/// The last known leader, unless this process knows that it cannot be leading any more.
fn controller(chaos: &Chaos, nodes: &[NodeOverview]) -> Option<i32> {
    let is_out = |node: &&NodeOverview| node.local && node.state != NodeCondition::Running;
    let voters: Vec<&NodeOverview> = nodes.iter().filter(|node| node.voter).collect();
    let out: Vec<i32> = voters.iter().copied().filter(is_out).map(|node| node.id).collect();
    let may_have_quorum = out.len() * 2 < voters.len();
    chaos.controller().map(|id| id.0).filter(|id| may_have_quorum && !out.contains(id))
}

fn unhealthy(image: &MetadataImage, is: fn(&PartitionImage) -> bool) -> Vec<UnhealthyPartition> {
    let mut found = Vec::new();
    for topic in image.topics.iter_by_name() {
        let partitions = topic.partitions.iter().filter(|(_, partition)| is(partition));
        found.extend(partitions.map(|(index, partition)| UnhealthyPartition {
            topic: topic.name.to_string(),
            partition: index.0,
            leader: partition.leader.map(|leader| leader.0),
            replicas: node_ids(&partition.replicas),
            isr: node_ids(&partition.isr),
        }));
    }
    found
}

fn problems(chaos: &Chaos, controller: Option<i32>) -> Vec<String> {
    let running = chaos.cluster().brokers();
    if running.is_empty() {
        return vec!["No node of this process is running, so nothing else is known.".to_owned()];
    }
    let no_controller = "No controller is known. Until a majority of the voters elects one, \
                         leaders and ISRs cannot change, and may be out of date.";
    let not_ready = running.iter().filter_map(|(id, node)| {
        let why = node.host.why_unavailable().filter(|_| !node.host.runtimes.is_frozen())?;
        Some(format!("Node {id} is {why}."))
    });
    controller.is_none().then(|| no_controller.to_owned()).into_iter().chain(not_ready).collect()
}
