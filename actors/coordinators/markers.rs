//! Has the leaders of a transaction's partitions write its markers. Markers for one broker share
//! requests, but each is retried on its own, for as long as the coordinator waits for it.

use std::sync::Arc;
use std::time::Duration;

use coordinator::Markers;
use futures_util::future::join_all;
use protocol::control::TransactionEnd;
use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, NodeId, ProducerId, TopicPartition};
use protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use raft::MetadataImage;
use tokio::time::Instant;

use crate::host::Host;
use crate::host::leader_client;
use crate::runtime::batcher::{Batcher, RequestBatch};
use crate::runtime::retries::Retries;

/// Timeout for one request. A leader may have to wait until a follower has left the ISR.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

/// A marker that keeps failing is logged this often.
const WARN_EVERY: Duration = Duration::from_secs(30);

/// A producer has one transaction at a time, so this identifies a marker.
type MarkerId = (ProducerId, TopicPartition);

/// Sends the markers of all transaction coordinators of a node.
#[derive(Debug, Clone)]
pub struct MarkerSender {
    host: Arc<Host>,
    /// The items name no partitions yet.
    batcher: Batcher<NodeId, WritableTxnMarker, ErrorCode, MarkerId>,
}

/// Where a partition's marker is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Destination {
    Leader(NodeId),
    NoLeader,
    /// The partition was deleted, or a mirror writes it now. A start counts the transaction that
    /// this leaves open among the local records.
    Nowhere,
}

impl Destination {
    fn of(image: &MetadataImage, id: &TopicPartition) -> Destination {
        let topic = image.topics.by_name(&id.topic);
        match topic.and_then(|topic| Some((topic, topic.partitions.get(&id.partition)?))) {
            Some((topic, partition)) if !topic.mirror_role(partition).is_read_only() => {
                partition.leader.map_or(Destination::NoLeader, Destination::Leader)
            }
            Some(_) | None => Destination::Nowhere,
        }
    }
}

impl MarkerSender {
    /// The sender of the node `host`.
    pub fn new(host: Arc<Host>) -> MarkerSender {
        MarkerSender { host, batcher: Batcher::default() }
    }

    /// Returns once no partition needs its marker; never if one knows a later coordinator.
    pub async fn write(&self, markers: Markers, coordinator_epoch: LeaderEpoch) {
        let marker = WritableTxnMarker {
            producer_id: markers.producer_id.0,
            producer_epoch: markers.producer_epoch.0,
            transaction_result: markers.end == TransactionEnd::Commit,
            topics: Vec::new(),
            coordinator_epoch: coordinator_epoch.0,
            transaction_version: markers.transaction_version,
        };
        join_all(markers.partitions.iter().map(|id| self.write_one(&marker, id))).await;
    }

    async fn write_one(&self, marker: &WritableTxnMarker, id: &TopicPartition) {
        let producer_id = ProducerId(marker.producer_id);
        let mut retries = Retries::BETWEEN_NODES;
        let mut warn_at = Instant::now() + WARN_EVERY;
        loop {
            let destination = Destination::of(&self.host.image(), id);
            let code = match destination {
                Destination::Nowhere => return,
                Destination::NoLeader => ErrorCode::LeaderNotAvailable,
                Destination::Leader(leader) => {
                    let host = Arc::clone(&self.host);
                    let send = move |leader, batch| send(Arc::clone(&host), leader, batch);
                    let key = (producer_id, id.clone());
                    let sent = self.batcher.submit(leader, key, marker.clone(), send);
                    sent.await.unwrap_or(ErrorCode::NetworkException)
                }
            };
            // A later epoch there means that the marker was written before.
            if matches!(code, ErrorCode::None | ErrorCode::InvalidProducerEpoch) {
                return;
            }
            if code == ErrorCode::TransactionCoordinatorFenced {
                tracing::warn!(
                    %producer_id, partition = %id, coordinator_epoch = marker.coordinator_epoch,
                    "a transaction marker was refused, because the partition knows a later \
                     coordinator: leaving the transaction to the next leader of its state"
                );
                return std::future::pending().await;
            }
            if !retries.wait_before(warn_at).await {
                retries.reset();
                warn_at = Instant::now() + WARN_EVERY;
                let log_limit = &self.host.log_limits.markers;
                log_limit.admit(self.host.clock.now(), |suppressed| {
                    tracing::warn!(
                        %producer_id, partition = %id, ?code, suppressed,
                        "a transaction marker is still not written: retrying"
                    );
                });
            }
        }
    }
}

async fn send(
    host: Arc<Host>,
    leader: NodeId,
    mut batch: RequestBatch<WritableTxnMarker, ErrorCode, MarkerId>,
) {
    let items = batch.items();
    let leads = |image: &MetadataImage| {
        items.iter().any(|((_, partition), _)| {
            Destination::of(image, partition) == Destination::Leader(leader)
        })
    };
    let call = leader_client::call(&host, leader, request(&items).into(), CALL_TIMEOUT, leads);
    let response = tokio::select! {
        biased;
        () = batch.abandoned() => return,
        response = call => response,
    };
    let response = match response {
        Ok(response) => WriteTxnMarkersResponse::try_from(response).unwrap_or_default(),
        Err(error) => return tracing::debug!(%error, "transaction markers got no response"),
    };
    for marker in response.markers {
        for topic in marker.topics {
            for partition in topic.partitions {
                let id = TopicPartition::new(&topic.name, partition.partition_index);
                let code = ErrorCode::from_code(partition.error_code);
                batch.reply((ProducerId(marker.producer_id), id), code);
            }
        }
    }
}

/// The request for items that are sorted by producer and partition.
fn request(items: &[(MarkerId, WritableTxnMarker)]) -> WriteTxnMarkersRequest {
    let markers = items.chunk_by(|(_, left), (_, right)| left == right).map(|same| {
        let by_topic = same.chunk_by(|((_, left), _), ((_, right), _)| left.topic == right.topic);
        let topics = by_topic.map(|items| {
            let ((_, first), _) = &items[0];
            let partition_indexes = items.iter().map(|((_, id), _)| id.partition.0).collect();
            WritableTxnMarkerTopic { name: first.topic.to_string(), partition_indexes }
        });
        WritableTxnMarker { topics: topics.collect(), ..same[0].1.clone() }
    });
    WriteTxnMarkersRequest { markers: markers.collect() }
}
