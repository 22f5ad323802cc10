//! Allocates blocks of producer ids, so that no two brokers ever get the same id.

use std::ops::Range;

use protocol::ids::{BrokerEpoch, NodeId, ProducerId};
use protocol::messages::{AllocateProducerIdsRequest, AllocateProducerIdsResponse};
use uuid::Uuid;

use crate::metadata::decision::Decision;
use crate::metadata::error::Error;
use crate::metadata::generation;
use crate::metadata::image::MetadataImage;
use crate::metadata::records::{MetadataRecord, ProducerIds};

/// The number of ids in a block, as in Kafka.
pub const PRODUCER_IDS_BLOCK: i32 = 1000;

/// Where a cluster's first id may lie. A producer keeps its id when it moves to another cluster,
/// which would drop its records as duplicates if a producer there had the same id. Kafka counts
/// from 0, and clients in JavaScript lose precision at 2^53.
const FIRST_IDS: Range<i64> = 1 << 40..1 << 52;

/// Each rebuild of the quorum gets a range of this size above `FIRST_IDS`, and starts in its first
/// half.
const IDS_PER_GENERATION: i64 = 1 << 44;

/// A cluster's first producer id, from the random bits of its instance id.
fn first_id(instance_id: Uuid) -> i64 {
    let random = instance_id.as_u64_pair().1.cast_signed();
    match i64::from(generation::of(instance_id)) {
        0 => FIRST_IDS.start + random.rem_euclid(FIRST_IDS.end - FIRST_IDS.start),
        later => {
            FIRST_IDS.end + later * IDS_PER_GENERATION + random.rem_euclid(IDS_PER_GENERATION / 2)
        }
    }
}

impl MetadataImage {
    /// The first producer id of this generation of the cluster, above those of earlier ones.
    pub fn first_producer_id(&self) -> ProducerId {
        ProducerId(first_id(self.cluster.instance_id))
    }

    /// Whether a producer id is in one of the blocks that this cluster has allocated.
    pub fn has_issued(&self, producer_id: ProducerId) -> bool {
        (first_id(self.cluster.instance_id)..self.next_producer_id.0.0).contains(&producer_id.0)
    }

    /// Allocates the next block of producer ids to a registered broker.
    ///
    /// # Errors
    /// The broker is not registered, or has another epoch; no ids are left.
    pub fn decide_allocate_producer_ids(
        &self,
        request: &AllocateProducerIdsRequest,
    ) -> Result<Decision<AllocateProducerIdsResponse>, Error> {
        let broker = NodeId(request.broker_id);
        let broker_epoch = BrokerEpoch(request.broker_epoch);
        self.check_broker_epoch(broker, broker_epoch)?;
        let first = self.next_producer_id.0.0.max(first_id(self.cluster.instance_id));
        let next = first
            .checked_add(i64::from(PRODUCER_IDS_BLOCK))
            .ok_or(Error::ProducerIdsExhausted { last: first })?;
        let next_producer_id = ProducerId(next);
        let record = ProducerIds { broker, broker_epoch, next_producer_id };
        let response = AllocateProducerIdsResponse {
            producer_id_start: first,
            producer_id_len: PRODUCER_IDS_BLOCK,
            ..AllocateProducerIdsResponse::default()
        };
        Ok(Decision::new(vec![MetadataRecord::ProducerIds(record)], response))
    }
}
