//! Raises leader epochs here that come too near to the source's. Fetchers see the epochs of
//! batches; this also covers partitions without new records, whose consumers would consider our
//! metadata stale.

use std::time::Duration;

use mirror::epochs::{bump_target, needs_bump};
use mirror::problem::Problem;
use protocol::api::{Request, Response};
use protocol::error_code::ErrorCode;
use protocol::ids::LeaderEpoch;
use protocol::messages::BumpLeaderEpochsRequest;
use protocol::messages::bump_leader_epochs_request::{BumpPartition, BumpTopic};

use crate::host::controller_client;
use crate::mirrors::context::MirrorContext;
use crate::mirrors::error::{Error, join_errors};
use crate::mirrors::source::scan::MetadataScan;
use crate::partition::mirror::services::SourcePartition;
use crate::runtime::crash_point::is_skipped;

/// Timeout for the controller.
const TIMEOUT: Duration = Duration::from_secs(20);

pub(super) async fn sync(context: &MirrorContext, scan: &MetadataScan) -> Result<(), Error> {
    let image = context.host.image();
    let mut topics = Vec::new();
    for topic in image.active_topics(context.mirror()) {
        let near = topic.partitions.iter().filter_map(|(index, partition)| {
            let copied = SourcePartition::new(topic.name.clone(), topic.id, *index);
            let source = scan.leader(&copied).map_or(LeaderEpoch::NONE, |leader| leader.epoch);
            needs_bump(partition.leader_epoch, source).then(|| {
                let LeaderEpoch(min_leader_epoch) = bump_target(source);
                BumpPartition { partition_index: index.0, min_leader_epoch }
            })
        });
        let partitions: Vec<BumpPartition> = near.collect();
        if !partitions.is_empty() && !is_skipped("sync-epochs", &topic.name) {
            topics.push(BumpTopic { topic_id: topic.id.0, partitions });
        }
    }
    if topics.is_empty() {
        return Ok(());
    }
    let request = Request::from(BumpLeaderEpochsRequest { topics });
    match controller_client::call(&context.host, request, TIMEOUT).await {
        Ok(Response::BumpLeaderEpochs(response)) if response.error_code == 0 => {
            let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            let refused = partitions.filter(|partition| partition.error_code != 0);
            let errors = refused.map(|partition| {
                Problem::PartitionRefused {
                    partition: partition.partition_index,
                    code: ErrorCode::from_code(partition.error_code),
                }
                .into()
            });
            join_errors(errors.collect())
        }
        Ok(response) => Err(Problem::EpochsRefused { code: response.error_code() }.into()),
        Err(error) => Err(error.into()),
    }
}
