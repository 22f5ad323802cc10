//! Sends the offsets of a forwarded transaction to the source too, once they are pending here, so
//! that either cluster has them together with the transaction's output.

use std::time::Duration;

use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, TopicId};
use protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use protocol::messages::{OffsetCommitRequest, TxnOffsetCommitRequest};
use tokio::time::timeout;

use crate::api::transactions::verification::Transaction;
use crate::host::Host;
use crate::limits::log_limit::Shortened;
use crate::mirrors::standby::forwarding::transactions::SourceTransactions;
use crate::request::context::RequestContext;

/// How long the source may take to accept offsets, before the client has to send them again.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(4);

/// Offsets that go to the source of a mirror once they are pending here.
pub struct ForwardedOffsets {
    mirror: String,
    request: TxnOffsetCommitRequest,
}

/// The source gets no member, because the group is here, and no leader epochs, which may be ours.
pub fn for_source(
    host: &Host,
    mirror: String,
    transaction: Transaction<'_>,
    commit: &OffsetCommitRequest,
) -> Result<ForwardedOffsets, ErrorCode> {
    let image = host.image();
    if !host.standby.forwarded_ids.is_running(&image, &mirror) {
        return Err(ErrorCode::CoordinatorLoadInProgress);
    }
    // The source accepts these offsets even if a group of that name has members there.
    let group = &commit.group_id;
    let scope = host.standby.forwarded_ids.scope(&image);
    let is_included =
        scope.is_some_and(|scope| *scope.mirror == *mirror && scope.groups.matches(group));
    if !is_included
        || !commit.topics.iter().all(|topic| image.is_forwarded_by(&mirror, &topic.name))
    {
        host.standby.log_limit.admit((&mirror, group), host.clock.now(), || {
            tracing::warn!(
                %mirror, group = ?Shortened(group),
                "the offsets of a transaction cannot be forwarded: the mirror must include the \
                 group (mirror.groups.include, mirror.groups.exclude) and all of its topics"
            );
        });
        return Err(ErrorCode::PolicyViolation);
    }
    let topics = commit.topics.iter().map(|topic| {
        let partitions =
            topic.partitions.iter().map(|partition| TxnOffsetCommitRequestPartition {
                partition_index: partition.partition_index,
                committed_offset: partition.committed_offset,
                committed_leader_epoch: LeaderEpoch::NONE.0,
                committed_metadata: partition.committed_metadata.clone(),
            });
        TxnOffsetCommitRequestTopic {
            name: topic.name.clone(),
            topic_id: image.mirrors.source_topic_id(TopicId(topic.topic_id)).0,
            partitions: partitions.collect(),
        }
    });
    let request = TxnOffsetCommitRequest {
        transactional_id: transaction.transactional_id.to_owned(),
        group_id: commit.group_id.clone(),
        producer_id: transaction.producer_id.0,
        producer_epoch: transaction.producer_epoch.0,
        topics: topics.collect(),
        ..TxnOffsetCommitRequest::default()
    };
    Ok(ForwardedOffsets { mirror, request })
}

/// Replaces the successes among `codes` with the source's result. If some offsets were refused
/// here, none is sent, and the client has to repeat the others.
pub async fn forward(context: &RequestContext, offsets: ForwardedOffsets, codes: Vec<&mut i16>) {
    let sources = SourceTransactions::new(&context.broker.host, &context.broker.mirrors);
    let mut answer = None;
    if codes.iter().all(|code| **code == 0) {
        let call = sources.commit_offsets(&offsets.mirror, offsets.request);
        answer = timeout(SOURCE_TIMEOUT, call).await.ok().flatten();
    }
    let result = match answer {
        Some(Ok(_)) => return,
        None => ErrorCode::CoordinatorLoadInProgress,
        Some(Err(code)) => code,
    };
    for code in codes.into_iter().filter(|code| **code == 0) {
        *code = result.code();
    }
}
