//! Writes abort markers, as Kafka lets an operator do for a hanging transaction (KIP-664).

use protocol::api::{Request, Response};
use protocol::error_code::ErrorCode;
use protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};

use crate::topic::Topic;
use crate::{Error, Result, check};

impl Topic {
    /// The request must never be retried, because it is not idempotent.
    pub(super) fn aborts_request(
        &self,
        partition: i32,
        producer_id: i64,
        coordinator_epoch: i32,
        count: usize,
    ) -> Request {
        let marker = WritableTxnMarker {
            producer_id,
            coordinator_epoch,
            ..abort_marker(&self.name, partition)
        };
        WriteTxnMarkersRequest { markers: vec![marker; count] }.into()
    }

    /// Whether the cluster accepts markers from this user. The probe writes nothing, because it
    /// names a partition that does not exist.
    pub async fn may_write_markers(&self) -> Result<bool> {
        let request = WriteTxnMarkersRequest { markers: vec![abort_marker(&self.name, i32::MAX)] };
        let denied = ErrorCode::ClusterAuthorizationFailed.code();
        match self.admin.send(request).await {
            Err(Error::Net(net::Error::Unsupported { .. })) => Ok(false),
            response => Ok(error_codes(response?).all(|code| code != denied)),
        }
    }
}

pub(crate) fn abort_marker(topic: &str, partition: i32) -> WritableTxnMarker {
    let topic =
        WritableTxnMarkerTopic { name: topic.to_owned(), partition_indexes: vec![partition] };
    WritableTxnMarker { topics: vec![topic], ..WritableTxnMarker::default() }
}

pub(crate) fn check_response(response: Response) -> Result<()> {
    error_codes(response.try_into()?).try_for_each(|code| check("", code, None))
}

fn error_codes(response: WriteTxnMarkersResponse) -> impl Iterator<Item = i16> {
    let topics = response.markers.into_iter().flat_map(|marker| marker.topics);
    topics.flat_map(|topic| topic.partitions).map(|partition| partition.error_code)
}
