//! Requests to a mirror's source, each run by a task of the mirror or of a fetcher. Chooses the
//! API for each query; keeps no state.

pub(crate) mod allowance;
pub(crate) mod comparison;
pub(crate) mod copy_ranges;
pub(crate) mod loops;
pub(crate) mod partition_log;
pub(crate) mod scan;
pub(crate) mod temporary;
mod topic_settings;

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use mirror::SourceError;
use mirror::empty_fetch::{Cause, EmptyFetch};
use mirror::fetching::SourceLeader;
use mirror::problem::Problem;
use net::{
    BudgetOwner, Client, ClientOptions, ResponseLimits, SecretAccess, TcpConnector, TlsConnector,
};
use protocol::api::Response;
use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, Offset, TopicIdPartition, TopicName};
use protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use protocol::messages::fetch_response::PartitionData;
use protocol::messages::list_offsets_response::ListOffsetsPartitionResponse;
use protocol::messages::{
    DescribeMirrorDetailsResponse, FetchRequest, FetchResponse, ListMirrorsRequest,
    ListMirrorsResponse, ListOffsetsRequest, ListOffsetsResponse, MetadataRequest,
    MetadataResponse,
};
use protocol::queries::{EARLIEST, LATEST};
use storage::epochs::EpochStart;

use self::scan::{MetadataScan, SourceMirrors, metadata_request, mirrors_copying_from};
pub use self::topic_settings::{
    SourceSettings, TopicSettings, excludes_all_settings, mirrored_configs, topic_configs,
};
use crate::host::Host;
use crate::host::faults::Party;
use crate::limits::sizes;
use crate::partition::mirror::services::SourcePartition;
use crate::runtime::runtimes::run_slow;

/// Timeout for one request to the source.
pub(super) const SOURCE_TIMEOUT: Duration = Duration::from_secs(20);

/// Size of a sample of a log; a larger first batch is sent whole.
const SAMPLE_BYTES: i32 = 16 * 1024;

/// How long a sample may take to come from tiered storage. Only Kafka 3.6 and 3.7 take this limit
/// from the request. No broker waits for new records, because a sample has no minimum size.
const SAMPLE_WAIT_MS: i32 = 500;

/// How long a broker may take to learn about a new topic.
const NEW_TOPIC_PAUSE: Duration = Duration::from_millis(500);

/// How many brokers are queried about a missing topic or an old leader, and the timeout for each.
const CONFIRMING_BROKERS_MAX: usize = 4;
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a request to the source failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CallError {
    /// No broker responded, or the one that had to did not.
    Link(String),
    /// The source returned an error.
    Source(SourceError),
}

impl CallError {
    pub(super) fn other(reason: String) -> CallError {
        CallError::Source(SourceError::Other { reason })
    }
}

impl From<net::Error> for CallError {
    fn from(error: net::Error) -> CallError {
        match error {
            net::Error::NotAuthenticated { peer, reason, .. } => {
                let reason = format!("authentication failed at {peer}: {reason}");
                CallError::Source(SourceError::NotAuthenticated { reason })
            }
            net::Error::FetchTooLarge { bytes_max, cause: Some(records), .. } => {
                let problem = oversized_batch(records.bytes, bytes_max);
                CallError::Source(SourceError::OversizedBatch(Box::new(problem)))
            }
            net::Error::Unsupported { .. }
            | net::Error::Protocol { .. }
            | net::Error::ValueTooLong { .. }
            | net::Error::Redirected { .. } => CallError::other(error.to_string()),
            error => CallError::Link(error.to_string()),
        }
    }
}

impl From<protocol::Error> for CallError {
    fn from(error: protocol::Error) -> CallError {
        CallError::other(format!("the source sent an unexpected response: {error}"))
    }
}

/// The network's error as the message of a [`mirror::problem::Problem::LeaderUnreachable`].
pub fn unreachable_leader(why: &str) -> String {
    why.trim_end_matches('.').to_owned()
}

/// Why a batch of `bytes` cannot be copied by a node that accepts responses up to `limit`.
pub(super) fn oversized_batch(bytes: usize, limit: usize) -> Problem {
    let highest_limit = sizes::SOURCE_FRAME_BYTES.max;
    if bytes < highest_limit && limit < highest_limit {
        Problem::BatchExceedsMemory { bytes, limit }
    } else {
        Problem::BatchTooLarge { bytes, limit: highest_limit }
    }
}

/// A client for the source in the settings of the mirror `mirror`. Does not connect yet.
pub fn client(host: &Host, config: &config::MirrorConfig, mirror: &str) -> Client {
    Client::new(client_options(host, config, mirror, BudgetOwner::Mirror(mirror.into())))
}

/// A client for the source of a mirror that `creator` is about to create. Its responses count as
/// the creator's, who can choose any number of names, and may be only as large as a request.
pub(crate) fn client_of_creator(
    host: &Host,
    config: &config::MirrorConfig,
    mirror: &str,
    creator: BudgetOwner,
) -> Client {
    let mut options = client_options(host, config, mirror, creator);
    options.connection.responses.frame_bytes_max =
        host.memory.size(sizes::request_frame_bytes(&host.config));
    Client::new(options)
}

/// The options of a client for the source, whose responses are charged to `owner`.
pub(super) fn client_options(
    host: &Host,
    config: &config::MirrorConfig,
    mirror: &str,
    owner: BudgetOwner,
) -> ClientOptions {
    let client_id = format!("broker-{}-mirror-{mirror}", host.node_id());
    let servers = config.bootstrap_servers.iter().map(ToString::to_string).collect();
    let mut options = ClientOptions::new(servers, client_id, host.entropy.next_u64());
    options.connector = host.peers.neighbours().source_connector();
    options.connection.connect_timeout = host.config.network.connection_setup_timeout;
    options.connection.requires_topic_names = host.image().requires_topic_names(mirror);
    let route = host.peers.injected().route(Party::Mirror(mirror.to_owned()), Party::Source);
    options.connector = route.connector(options.connector);
    options.connection.responses = ResponseLimits {
        frame_bytes_max: host.memory.size(sizes::SOURCE_FRAME_BYTES),
        parts_bytes_max: host.memory.size(sizes::SOURCE_PARTS_BYTES),
        account: host.mirror_permits.source_responses.account(owner),
        run_slow: |work| run_slow(work),
        has_response: None,
    };
    options.secured_with(&config.security, secret_access(host))
}

fn secret_access(host: &Host) -> SecretAccess {
    SecretAccess::Restricted {
        paths: host.config.mirror.secrets_allowed_paths.clone(),
        aws_hosts: host.config.mirror.aws_allowed_hosts.clone(),
    }
}

/// A connector that reads the stores in a mirror's settings as the mirror's connections do.
pub fn tls_connector(host: &Host, tls: config::TlsConfig) -> TlsConnector {
    TlsConnector::new(TcpConnector::shared(), tls).with_secrets(secret_access(host))
}

/// Checks that this node can read the files that a mirror's login names.
///
/// # Errors
/// What is wrong with them.
pub async fn check_login(host: &Host, sasl: &config::SaslConfig) -> Result<(), net::SecretError> {
    secret_access(host).resolve(sasl).await.map(drop)
}

/// Checks that a cluster may be the source of a mirror: not this cluster, and the same one as
/// before.
pub(super) fn check_cluster(
    host: &Host,
    mirror: &str,
    found: Option<&str>,
) -> Result<(), SourceError> {
    let Some(found) = found else {
        return Ok(());
    };
    host.image().check_source(mirror, found).map_err(|error| match error {
        raft::Error::InconsistentClusterId { expected, actual } => {
            SourceError::ClusterChanged { expected, found: actual }
        }
        other => SourceError::Other { reason: other.to_string() },
    })
}

/// Scans these topics of the source; all if `None`.
///
/// # Errors
/// No broker responded, or the response as a whole was an error.
pub async fn scan(
    client: &Client,
    topics: Option<&[TopicName]>,
    timeout: Duration,
) -> Result<MetadataScan, CallError> {
    let mut scan = read_metadata(client, metadata_request(topics), timeout).await?;
    if let Some(requested) = topics {
        scan.restrict_to(requested);
    }
    confirm_missing(client, &mut scan, timeout).await;
    Ok(scan)
}

/// Like [`scan()`]. Given this cluster's id, it includes the source's mirrors that copy from it.
pub(super) async fn scan_with_mirrors(
    client: Client,
    topics: Vec<TopicName>,
    our_cluster_id: Option<String>,
    timeout: Duration,
) -> Result<MetadataScan, CallError> {
    let scan = scan(&client, Some(&topics), timeout).await?;
    let Some(our_cluster_id) = our_cluster_id else {
        return Ok(scan);
    };
    let mirrors = match query_mirrors(&client, &our_cluster_id, timeout).await {
        Ok(mirrors) => Ok(mirrors),
        Err(CallError::Source(error)) => Err(error),
        Err(failure @ CallError::Link(_)) => return Err(failure),
    };
    Ok(scan.with_mirrors(mirrors))
}

/// Sends one Metadata request. Unlike [`scan()`], it does not confirm that topics are missing.
pub(super) async fn read_metadata(
    client: &Client,
    request: MetadataRequest,
    timeout: Duration,
) -> Result<MetadataScan, CallError> {
    let metadata = MetadataResponse::try_from(client.call_any(request, timeout).await?)?;
    temporary::check_metadata(&metadata).map_err(CallError::Source)?;
    Ok(MetadataScan::new(metadata))
}

/// Scans topics that an operator named, or all. Checks missing ones again before it reports
/// them: they may be so new that some brokers do not know them yet.
///
/// # Errors
/// As [`scan()`].
pub async fn scan_for_start(
    client: Client,
    topics: Option<Vec<TopicName>>,
    timeout: Duration,
) -> Result<MetadataScan, CallError> {
    let mut found = scan(&client, topics.as_deref(), timeout).await?;
    let missing = found.topic_names().filter(|topic| found.missing(topic).is_some());
    let missing: Vec<TopicName> = missing.cloned().collect();
    if !missing.is_empty() {
        tokio::time::sleep(NEW_TOPIC_PAUSE).await;
        found.replace(scan(&client, Some(&missing), timeout).await?);
    }
    Ok(found)
}

/// Queries brokers one by one about topics that seem to be missing, until two agree or one has
/// them. Brokers that do not respond do not count.
async fn confirm_missing(client: &Client, scan: &mut MetadataScan, timeout: Duration) {
    let brokers: Vec<i32> =
        client.view().brokers.into_keys().take(CONFIRMING_BROKERS_MAX).collect();
    for broker in brokers {
        let topics = scan.unconfirmed();
        if topics.is_empty() {
            return;
        }
        let timeout = timeout.min(CONFIRMATION_TIMEOUT);
        if let Some(metadata) = query_broker_metadata(client, broker, &topics, timeout).await {
            scan.add_broker_response(metadata);
        }
    }
}

/// Queries one broker for the metadata of these topics; `None` if the query fails.
async fn query_broker_metadata(
    client: &Client,
    broker: i32,
    topics: &[TopicName],
    timeout: Duration,
) -> Option<MetadataResponse> {
    let response = client.call(broker, metadata_request(Some(topics)), timeout).await;
    response
        .map_err(CallError::from)
        .and_then(|response| Ok(MetadataResponse::try_from(response)?))
        .inspect_err(|error| tracing::debug!(broker, ?error, "a broker did not report on topics"))
        .ok()
}

/// Queries other brokers one by one whether `leader`, which leads in `epoch`, has been replaced.
/// Brokers that do not respond do not count.
pub(super) async fn find_newer_leader(
    client: &Client,
    partition: &SourcePartition,
    leader: i32,
    epoch: LeaderEpoch,
) -> Option<SourceLeader> {
    let mut brokers: Vec<i32> = client.view().brokers.into_keys().collect();
    brokers.retain(|broker| *broker != leader);
    brokers.truncate(CONFIRMING_BROKERS_MAX);
    let topics = std::slice::from_ref(&partition.topic);
    for broker in brokers {
        if let Some(metadata) =
            query_broker_metadata(client, broker, topics, CONFIRMATION_TIMEOUT).await
            && let Ok(found) = MetadataScan::new(metadata).leader(partition)
            && found.epoch > epoch
        {
            return Some(found);
        }
    }
    None
}

/// The source's mirrors that copy from the cluster `our_cluster_id`; none if the source does not
/// support mirroring.
async fn query_mirrors(
    client: &Client,
    our_cluster_id: &str,
    timeout: Duration,
) -> Result<SourceMirrors, CallError> {
    let list = match client.call_any(ListMirrorsRequest::default(), timeout).await {
        Err(net::Error::Unsupported { .. }) => return Ok(SourceMirrors::default()),
        response => ListMirrorsResponse::try_from(response?)?,
    };
    let mirror_names = mirrors_copying_from(&list, our_cluster_id).map_err(CallError::Source)?;
    if mirror_names.is_empty() {
        return Ok(SourceMirrors::default());
    }
    let described = client.describe_mirrors(mirror_names, timeout).await?;
    SourceMirrors::new(&DescribeMirrorDetailsResponse::try_from(described)?)
        .map_err(CallError::Source)
}

/// Requests the first batches of a partition's log that end above `from`.
fn sample_request(partition: &SourcePartition, from: Offset) -> FetchRequest {
    FetchRequest {
        max_wait_ms: SAMPLE_WAIT_MS,
        max_bytes: SAMPLE_BYTES,
        topics: vec![FetchTopic {
            topic: partition.topic.to_string(),
            topic_id: partition.source_id.0,
            partitions: vec![FetchPartition {
                partition: partition.partition.0,
                fetch_offset: from.0,
                partition_max_bytes: SAMPLE_BYTES,
                ..FetchPartition::default()
            }],
        }],
        ..FetchRequest::default()
    }
}

/// The response to a [`sample_request`].
enum Sample {
    /// It has no batches only if the offset is not below the high watermark.
    Batches(Box<PartitionData>),
    Empty(EmptyFetch),
    /// The log does not have the offset.
    OutOfRange,
}

fn read_sample(
    partition: &SourcePartition,
    from: Offset,
    response: Response,
) -> Result<Sample, CallError> {
    let response = FetchResponse::try_from(response)?;
    check_fetch(partition, response.error_code)?;
    if response.is_withheld() {
        return Ok(Sample::Empty(EmptyFetch::Withheld(Cause::Throttled)));
    }
    let found = response
        .responses
        .into_iter()
        .flat_map(|topic| topic.partitions)
        .find(|found| found.partition_index == partition.partition.0)
        .ok_or_else(|| CallError::other("Fetch left the partition out".to_owned()))?;
    check_sample(partition, from, found)
}

fn check_sample(
    partition: &SourcePartition,
    from: Offset,
    found: PartitionData,
) -> Result<Sample, CallError> {
    match ErrorCode::from_code(found.error_code) {
        ErrorCode::OffsetOutOfRange => Ok(Sample::OutOfRange),
        ErrorCode::TopicAuthorizationFailed => {
            let permission = format!("READ on topic {}", partition.topic);
            Err(CallError::Source(SourceError::NotAuthorized { permission }))
        }
        _ => {
            check_fetch(partition, found.error_code)?;
            let empty = EmptyFetch::of(&found, from.0..found.high_watermark);
            Ok(empty.map_or_else(|| Sample::Batches(Box::new(found)), Sample::Empty))
        }
    }
}

/// Kafka answers a Fetch with `UNKNOWN_SERVER_ERROR` after faults that pass, such as a failed read
/// from tiered storage.
fn check_fetch(partition: &SourcePartition, code: i16) -> Result<(), CallError> {
    if code == ErrorCode::UnknownServerError.code() {
        let reason = Problem::FetchRefused { code: ErrorCode::UnknownServerError }.to_string();
        return Err(CallError::Source(SourceError::Temporary { reason }));
    }
    check_partition("Fetch", partition, code)
}

/// The start of a partition's log at its leader, and the leader epoch there if that is reported.
///
/// # Errors
/// The leader did not respond, has moved, refused, or does not know it.
pub async fn log_start(
    client: Client,
    partition: SourcePartition,
    leader: i32,
    timeout: Duration,
) -> Result<EpochStart, CallError> {
    let found = list_partition(&client, &partition, leader, EARLIEST, timeout).await?;
    Ok(EpochStart { epoch: LeaderEpoch(found.leader_epoch), start: Offset(found.offset) })
}

/// The high watermarks of partitions with this leader, without those that it does not report.
///
/// # Errors
/// The leader did not respond.
pub async fn log_ends(
    client: &Client,
    partitions: &[&SourcePartition],
    leader: i32,
    timeout: Duration,
) -> Result<BTreeMap<TopicIdPartition, Offset>, CallError> {
    offsets_at(client, partitions, leader, LATEST, timeout).await
}

async fn offsets_at(
    client: &Client,
    partitions: &[&SourcePartition],
    leader: i32,
    timestamp: i64,
    timeout: Duration,
) -> Result<BTreeMap<TopicIdPartition, Offset>, CallError> {
    let response = list_offsets(client, partitions, leader, timestamp, timeout).await?;
    let rows = response.results().filter(|(_, row)| row.error_code == 0 && row.offset >= 0);
    let offsets: BTreeMap<(&str, i32), Offset> =
        rows.map(|(topic, row)| ((topic, row.partition_index), Offset(row.offset))).collect();
    let ends = partitions.iter().filter_map(|partition| {
        let end = offsets.get(&(&*partition.topic, partition.partition.0))?;
        Some((partition.id(), *end))
    });
    Ok(ends.collect())
}

/// Like [`log_ends`], at the leaders that `scan` names. Those that do not respond are left out.
pub(super) async fn log_ends_at_leaders(
    client: &Client,
    scan: &MetadataScan,
    partitions: &[SourcePartition],
    timeout: Duration,
) -> BTreeMap<TopicIdPartition, Offset> {
    offsets_at_leaders(client, scan, partitions, LATEST, timeout).await
}

/// Like [`log_ends_at_leaders`], for the log starts.
pub(super) async fn log_starts_at_leaders(
    client: &Client,
    scan: &MetadataScan,
    partitions: &[SourcePartition],
    timeout: Duration,
) -> BTreeMap<TopicIdPartition, Offset> {
    offsets_at_leaders(client, scan, partitions, EARLIEST, timeout).await
}

async fn offsets_at_leaders(
    client: &Client,
    scan: &MetadataScan,
    partitions: &[SourcePartition],
    timestamp: i64,
    timeout: Duration,
) -> BTreeMap<TopicIdPartition, Offset> {
    let mut by_leader: BTreeMap<i32, Vec<&SourcePartition>> = BTreeMap::new();
    for partition in partitions {
        if let Some(leader) = scan.leader(partition).ok().and_then(|leader| leader.broker) {
            by_leader.entry(leader).or_default().push(partition);
        }
    }
    let queries =
        by_leader.iter().map(|(id, led)| offsets_at(client, led, *id, timestamp, timeout));
    join_all(queries.collect::<Vec<_>>()).await.into_iter().flatten().flatten().collect()
}

async fn list_offsets(
    client: &Client,
    partitions: &[&SourcePartition],
    leader: i32,
    timestamp: i64,
    timeout: Duration,
) -> Result<ListOffsetsResponse, CallError> {
    let request = ListOffsetsRequest::for_partitions(
        partitions.iter().map(|id| (id.topic.as_str(), id.partition.0)),
        timestamp,
    );
    Ok(ListOffsetsResponse::try_from(client.call_merged(leader, request, timeout).await?)?)
}

/// Queries one end of a partition's log.
async fn list_partition(
    client: &Client,
    partition: &SourcePartition,
    leader: i32,
    timestamp: i64,
    timeout: Duration,
) -> Result<ListOffsetsPartitionResponse, CallError> {
    let response = list_offsets(client, &[partition], leader, timestamp, timeout).await?;
    let (_, found) = response
        .results()
        .find(|(_, found)| found.partition_index == partition.partition.0)
        .ok_or_else(|| CallError::other("ListOffsets left the partition out".to_owned()))?;
    check_partition("ListOffsets", partition, found.error_code)?;
    known_offset(found.offset)?;
    Ok(found.clone())
}

/// Checks an offset that every log has, such as its start or its end.
fn known_offset(offset: i64) -> Result<Offset, CallError> {
    if offset < 0 {
        return Err(CallError::Source(SourceError::Temporary { reason: Cause::Busy.to_string() }));
    }
    Ok(Offset(offset))
}

/// Checks a partition's error in its leader's response.
fn check_partition(api: &str, partition: &SourcePartition, code: i16) -> Result<(), CallError> {
    let code = ErrorCode::from_code(code);
    let SourcePartition { topic, partition, .. } = partition;
    match code {
        ErrorCode::None => Ok(()),
        ErrorCode::TopicAuthorizationFailed => {
            let permission = format!("DESCRIBE on topic {topic}");
            Err(CallError::Source(SourceError::NotAuthorized { permission }))
        }
        code if code.is_retriable() => Err(CallError::Source(SourceError::NotLeader)),
        code => Err(CallError::other(format!("{api} of {topic}-{partition}: {}", code.message()))),
    }
}

#[cfg(test)]
mod tests;
