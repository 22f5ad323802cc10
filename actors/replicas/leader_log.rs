//! Reads a leader's log outside the fetch session, and checks that batches have arrived as the
//! leader sent them.

use bytes::Bytes;
use protocol::api::Response;
use protocol::batch::prefix_checksum;
use protocol::error_code::ErrorCode;
use protocol::ids::{BrokerEpoch, LeaderEpoch, NodeId, Offset};
use protocol::messages::FetchRequest;
use protocol::messages::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use protocol::messages::fetch_response::PartitionData;
use raft::MetadataImage;

use crate::error::Error;
use crate::host::{Host, leader_client};
use crate::partition::PartitionShared;

/// Fetches as a replica, but without a broker epoch, so that the leader does not take `offset` for
/// the end of this node's log. Gives up once `leads` is false for the current image.
pub(super) async fn fetch(
    host: &Host,
    replica: &PartitionShared,
    (leader, leader_epoch): (NodeId, LeaderEpoch),
    offset: Offset,
    leads: impl Fn(&MetadataImage) -> bool,
) -> Result<PartitionData, Error> {
    let config = &host.config.replica_fetch;
    let partition = FetchPartition {
        partition: replica.partition.0,
        current_leader_epoch: leader_epoch.0,
        fetch_offset: offset.0,
        partition_max_bytes: config.max_bytes,
        ..FetchPartition::default()
    };
    let topic = FetchTopic {
        topic: replica.topic.to_string(),
        topic_id: replica.topic_id.0,
        partitions: vec![partition],
    };
    let replica_id = host.node_id().0;
    let request = FetchRequest {
        replica_state: ReplicaState { replica_id, replica_epoch: BrokerEpoch::NONE.0 },
        max_bytes: config.response_max_bytes,
        topics: vec![topic],
        ..FetchRequest::default()
    };
    let response =
        leader_client::call(host, leader, request.into(), config.request_timeout, leads);
    let no_reply = || Error::NoReply { what: "the leader" };
    let Response::Fetch(response) = response.await? else { return Err(no_reply()) };
    let mut data = response.responses.into_iter().flat_map(|topic| topic.partitions);
    let data = data.next().ok_or_else(no_reply)?;
    check_transfer(host, leader, data.records.as_slice(), data.prefix_checksum)?;
    Ok(data)
}

/// Compares batches with the checksum that `leader` has sent for them. Without it, an offset that
/// rose on the way would pass for a gap that compaction has left.
pub(super) fn check_transfer(
    host: &Host,
    leader: NodeId,
    batches: &[Bytes],
    checksum: i32,
) -> Result<(), Error> {
    if prefix_checksum(batches) == checksum {
        return Ok(());
    }
    host.log_limits.replicated_batches.admit(host.clock.now(), |suppressed| {
        tracing::warn!(
            %leader, suppressed,
            "a batch was damaged on its way from the leader, and is fetched again. If this \
             repeats, check the network and the memory of both nodes"
        );
    });
    Err(Error::from_code(ErrorCode::CorruptMessage))
}
