//! Finds where the logs of a source's leader end. Records above the high watermark may have been
//! acknowledged with acks=1, so that watermark never stands in for an end that is unknown.

use std::collections::BTreeMap;

use protocol::error_code::ErrorCode;
use protocol::ids::LeaderEpoch;
use protocol::messages::OffsetForLeaderEpochRequest;
use protocol::messages::check_mirror_source_response::SourcePartitionStatus;
use protocol::messages::metadata_response::{MetadataResponse, MetadataResponsePartition};
use protocol::queries::{EpochQuery, LATEST};

use super::{ListedOffsets, Reader, SourceChecker};
use crate::mirrors::error::Error;
use crate::mirrors::source::temporary;

/// Kafka shows the log end to tools that inspect a replica. From 4.5 on, that needs ClusterAction.
const INSPECTOR: Reader = Reader { replica_id: -2, isolation_level: 0 };

/// Offsets by topic and partition.
type Ends = BTreeMap<(String, i32), i64>;

impl SourceChecker<'_> {
    /// The ends that are known. `high_watermarks` are those of the partitions that `leader` leads.
    pub(super) async fn log_ends(
        &self,
        leader: i32,
        led: &[SourcePartitionStatus],
        high_watermarks: &ListedOffsets,
        metadata: &MetadataResponse,
    ) -> Result<Ends, Error> {
        let mut listed = self.list_offsets(leader, led, LATEST, INSPECTOR).await?;
        listed.retain(|_, end| !end.is_err_and(|code| temporary::is_temporary(code.code())));

        let mut ends = Ends::new();
        let mut queries = Vec::new();
        for topic in &metadata.topics {
            let name = topic.name.as_deref().unwrap_or_default();
            for partition in &topic.partitions {
                let key = (name.to_owned(), partition.partition_index);
                match (listed.get(&key), high_watermarks.get(&key)) {
                    (Some(Ok(end @ 0..)), _) => _ = ends.insert(key, *end),
                    // Only followers can hold a high watermark back.
                    (Some(_), Some(Ok(end))) if partition.replica_nodes.len() == 1 => {
                        ends.insert(key, *end);
                    }
                    (Some(_), _) => queries.push(current_epoch(name, partition)),
                    (None, _) => {}
                }
            }
        }

        if !queries.is_empty() {
            let request = OffsetForLeaderEpochRequest::for_partitions(queries);
            ends.extend(self.epoch_ends(leader, request).await?);
        }
        Ok(ends)
    }

    /// A leader's current epoch ends where its log does, and every consumer may ask for that.
    async fn epoch_ends(
        &self,
        leader: i32,
        request: OffsetForLeaderEpochRequest,
    ) -> Result<Ends, Error> {
        let mut ends = Ends::new();
        for topic in self.call(leader, request).await?.topics {
            for found in topic.partitions {
                if ErrorCode::from_code(found.error_code).is_none() && found.end_offset >= 0 {
                    ends.insert((topic.topic.clone(), found.partition), found.end_offset);
                }
            }
        }
        Ok(ends)
    }
}

fn current_epoch<'a>(topic: &'a str, partition: &MetadataResponsePartition) -> EpochQuery<'a> {
    let epoch = LeaderEpoch(partition.leader_epoch);
    EpochQuery { topic, partition: partition.partition_index, epoch, current_epoch: epoch }
}
