//! Sends the offsets of a forwarded transaction to the source too, once they are pending here, so
//! that either cluster has them together with the transaction's output.

use std::time::Duration;

use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, TopicId};
use protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use protocol::messages::{OffsetCommitRequest, TxnOffsetCommitRequest, TxnOffsetCommitResponse};
use tokio::time::timeout;

use super::transactions::is_in_scope;
use crate::api::groups::txn_offsets::{make_pending, response, split};
use crate::api::transactions::verification::Transaction;
use crate::host::Host;
use crate::limits::log_limit::Shortened;
use crate::mirrors::standby::forwarding::transactions::SourceTransactions;
use crate::request::context::RequestContext;

/// How long the source may take to accept offsets, before the client has to send them again.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(4);

/// Offsets that go to the source of a mirror once they are pending here.
struct ForwardedOffsets {
    mirror: String,
    request: TxnOffsetCommitRequest,
}

/// Handles a TxnOffsetCommit request on a cluster that has a mirror with transactional ids.
pub(super) async fn commit(
    context: &RequestContext,
    mut request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let host = &context.broker.host;
    let (transaction, commit) = split(context, &mut request);
    let mut forwarded = None;
    let accept = |mirror: String, valid: &OffsetCommitRequest| {
        forwarded = Some(for_source(host, mirror, transaction, valid)?);
        Ok(())
    };
    let mut topics = make_pending(context, transaction, commit, accept).await;

    if let Some(forwarded) = forwarded {
        let results = topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        let codes = results.map(|result| &mut result.error_code).collect();
        forward(context, forwarded, codes).await;
    }

    if is_in_scope(host, transaction.transactional_id) {
        for result in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            result.error_code = recoverable(result.error_code);
        }
    }
    response(context, transaction, topics)
}

/// A failover or the source can abort a forwarded transaction under a healthy application, which
/// must then abort too and read its input again. Only a group's error makes all of them do that:
/// Spring Kafka skips the records of its poll when it is fenced, and Kafka Streams shuts down on
/// the other codes. A producer that another has replaced learns so from its abort.
fn recoverable(code: i16) -> i16 {
    match ErrorCode::from_code(code) {
        ErrorCode::ProducerFenced
        | ErrorCode::InvalidProducerEpoch
        | ErrorCode::InvalidProducerIdMapping
        | ErrorCode::InvalidTxnState
        | ErrorCode::TransactionAbortable => ErrorCode::IllegalGeneration.code(),
        _ => code,
    }
}

/// The source gets no member, because the group is here, and no leader epochs, which may be ours.
fn for_source(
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
async fn forward(context: &RequestContext, offsets: ForwardedOffsets, codes: Vec<&mut i16>) {
    let sources = SourceTransactions::new(&context.broker.host, &context.broker.mirrors);
    let mut answer = None;
    if codes.iter().all(|code| **code == 0) {
        let call = async {
            if !sources.may_forward(&offsets.mirror, &offsets.request).await {
                return None;
            }
            sources.commit_offsets(&offsets.mirror, offsets.request).await
        };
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
