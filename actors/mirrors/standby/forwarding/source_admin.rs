//! Changes and queries the source of a mirror that forwards writes, for a client of this cluster
//! and under the mirror's login. Each call makes one attempt, and checks the cluster's id.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use mirror::problem::Problem;
use protocol::api::{ApiKey, Request, Response};
use protocol::error_code::ErrorCode;
use protocol::ids::{Offset, TopicId, TopicIdPartition, TopicName, TopicPartition};
use protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use protocol::messages::{
    DeleteRecordsRequest, DeleteRecordsResponse, FindCoordinatorRequest, MetadataRequest,
};
use raft::{MetadataImage, Site};

use crate::host::Host;
use crate::mirrors::RunningMirrors;
use crate::mirrors::client_queries::{self, TIMEOUT};
use crate::mirrors::context::MirrorContext;
use crate::mirrors::error::{Error, expect};
use crate::mirrors::offsets::{groups, share_groups};
use crate::mirrors::source::allowance::Allowance;
use crate::mirrors::source::check_cluster;
use crate::mirrors::source::scan::{MetadataScan, metadata_request};
use crate::mirrors::sync;
use crate::partition::mirror::services::SourcePartition;

/// Kafka handles one request of a connection at a time, and these two kinds can be slow.
const CREATION_LANE: u16 = 0x6000;
const DELETION_LANE: u16 = 0x6001;

/// How long the source may wait for its followers to delete records.
const DELETION_TIMEOUT_MAX_MS: i32 = 15_000;

/// The new log start of each partition, or its error.
pub(crate) type LogStarts = BTreeMap<TopicPartition, Result<Offset, ErrorCode>>;

/// Gives up on `work` after `wait`, or as soon as the mirror fails over: a source that has gone
/// silent must not hold up a client beyond that.
pub(crate) async fn until_failover<T>(
    host: &Host,
    mirror: &str,
    wait: Duration,
    work: impl Future<Output = T>,
) -> Option<T> {
    let has_failed_over = |image: &MetadataImage| image.mirror_policy(mirror).owner == Site::Here;

    tokio::select! {
        biased;
        _ = host.wait_for_image(wait, has_failed_over) => None,
        result = work => Some(result),
    }
}

/// Access to a source that is not known to be down.
pub(crate) struct SourceAdmin {
    context: MirrorContext,
}

impl SourceAdmin {
    /// Uses the client of the running mirror.
    pub(crate) async fn of(
        host: &Arc<Host>,
        mirrors: &RunningMirrors,
        mirror: &str,
    ) -> Result<SourceAdmin, Error> {
        Ok(SourceAdmin { context: client_queries::context(host, mirrors, mirror).await? })
    }

    /// Sends CreateTopics or CreatePartitions to the source's controller.
    pub(crate) async fn create(&self, request: Request) -> Result<Response, Error> {
        self.scan(metadata_request(Some(&[]))).await?;
        let client = &self.context.client;
        let controller = client.view().controller_id.ok_or(Problem::SourceUnreachable)?;
        Ok(client.call_on(controller, CREATION_LANE, request, TIMEOUT).await?)
    }

    /// Requests the topics as a producer does, so that the source's own settings decide whether
    /// and how it creates them. Those that it has already are mirrored.
    pub(crate) async fn create_automatically(&self, topics: &[TopicName]) -> Result<(), Error> {
        self.scan(metadata_request(Some(&[]))).await?;
        let request =
            MetadataRequest { allow_auto_topic_creation: true, ..metadata_request(Some(topics)) };
        self.scan(request).await?;
        self.mirror_now(topics).await
    }

    /// Mirrors those of the topics and their partitions that the source lists by now.
    pub(crate) async fn mirror_now(&self, topics: &[TopicName]) -> Result<(), Error> {
        let mut scan = self.scan(metadata_request(Some(topics))).await?;
        scan.restrict_to(topics);
        Box::pin(sync::on_demand::add_scanned(&self.context, &scan)).await
    }

    /// Deletes the records below each offset. The result leaves out partitions that have no
    /// leader that responds, and those of a topic that was created again at the source.
    pub(crate) async fn delete_records(
        &self,
        deletions: &[(SourcePartition, Offset)],
        timeout_ms: i32,
    ) -> Result<LogStarts, Error> {
        let mut names: Vec<_> = deletions.iter().map(|(source, _)| source.topic.clone()).collect();
        names.dedup();
        let scan = self.scan(metadata_request(Some(&names))).await?;
        let mut by_leader: BTreeMap<i32, BTreeMap<String, Vec<_>>> = BTreeMap::new();
        for (source, offset) in deletions {
            if let Some(leader) = scan.leader(source).ok().and_then(|leader| leader.broker) {
                let row = DeleteRecordsPartition {
                    partition_index: source.partition.0,
                    offset: offset.0,
                };
                by_leader
                    .entry(leader)
                    .or_default()
                    .entry(source.topic.to_string())
                    .or_default()
                    .push(row);
            }
        }
        let timeout_ms = timeout_ms.min(DELETION_TIMEOUT_MAX_MS);
        let mut calls = Vec::new();
        for (leader, topics) in by_leader {
            let topics = topics
                .into_iter()
                .map(|(name, partitions)| DeleteRecordsTopic { name, partitions });
            let request = DeleteRecordsRequest { topics: topics.collect(), timeout_ms };
            calls.push(self.context.client.call_on(leader, DELETION_LANE, request, TIMEOUT));
        }
        let mut starts = LogStarts::new();
        for response in join_all(calls).await {
            let Ok(DeleteRecordsResponse { topics, .. }) = expect(response) else { continue };
            for topic in &topics {
                for row in &topic.partitions {
                    let start = match ErrorCode::from_code(row.error_code) {
                        ErrorCode::None => Ok(Offset(row.low_watermark)),
                        code if code.is_retriable() => continue,
                        code => Err(code),
                    };
                    starts.insert(TopicPartition::new(&topic.name, row.partition_index), start);
                }
            }
        }
        Ok(starts)
    }

    /// The start offsets of a share group in these topics, as far as a sync can read them.
    pub(crate) async fn share_offsets(
        &self,
        group: &str,
        topics: &BTreeMap<&str, TopicId>,
    ) -> Result<Vec<(TopicIdPartition, i64)>, Error> {
        self.scan(metadata_request(Some(&[]))).await?;
        let client = &self.context.client;
        if client.versions(TIMEOUT).await?.pick(ApiKey::DescribeShareGroupOffsets).is_none() {
            return Ok(Vec::new());
        }
        let lookup = client.ask_any(FindCoordinatorRequest::for_group(group), TIMEOUT);
        let found = Box::pin(lookup).await?;
        let coordinator = found.coordinators.first().ok_or(Problem::SourceUnreachable)?;
        if !is_readable(group, coordinator.error_code)? {
            return Ok(Vec::new());
        }
        let names = [group.to_owned()];
        let allowance = Allowance::of(client);
        let is_wanted = |topic: &str| topics.contains_key(topic);
        let query =
            share_groups::fetch(client, coordinator.node_id, &names, &is_wanted, None, &allowance);
        let mut offsets = BTreeMap::new();
        for found in Box::pin(query).await? {
            if is_readable(group, found.error_code)? {
                offsets = groups::mirrored(found.topics, topics, &BTreeMap::new());
            }
        }
        Ok(offsets.into_iter().map(|(partition, start)| (partition, start.offset)).collect())
    }

    async fn scan(&self, request: MetadataRequest) -> Result<MetadataScan, Error> {
        let MirrorContext { host, shared, client } = &self.context;
        let scan = MetadataScan::new(Box::pin(client.ask_any(request, TIMEOUT)).await?);
        check_cluster(host, &shared.name, scan.cluster_id.as_deref())?;
        Ok(scan.with_local_ids(&host.image()))
    }
}

/// Whether the source shows a share group to the mirror. An error leaves that open.
fn is_readable(group: &str, code: i16) -> Result<bool, Error> {
    match ErrorCode::from_code(code) {
        ErrorCode::None => Ok(true),
        ErrorCode::GroupIdNotFound
        | ErrorCode::GroupAuthorizationFailed
        | ErrorCode::UnsupportedVersion => Ok(false),
        code => Err(Problem::GroupRefused { group: group.to_owned(), code }.into()),
    }
}
