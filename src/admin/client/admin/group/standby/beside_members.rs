//! Commits offsets for a group that has members. Kafka accepts an outsider's commit for such a
//! group only as part of a transaction.

use protocol::api::RequestBody;
use protocol::error_code::ErrorCode;
use protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use protocol::messages::{
    AddOffsetsToTxnRequest, EndTxnRequest, InitProducerIdRequest, TxnOffsetCommitRequest,
};

use crate::admin::group::GroupClient;
use crate::admin::group::commits::{CommitMetadata, Commits, PendingCommits};
use crate::admin::offsets::{by_topic, topic_names};
use crate::admin::transactions::coordinator_of;
use crate::{Result, check};

/// A tool that is killed in the transaction holds up readers of these offsets for this long.
const TRANSACTION_TIMEOUT_MS: i32 = 30_000;

impl GroupClient {
    /// Whether the user may use the transactional id of [`GroupClient::commit_beside_members`].
    /// The probe changes nothing, because it names no producer.
    pub async fn may_commit_beside_members(&self) -> Result<bool> {
        let request = self.addition(-1, -1);
        let denials =
            [ErrorCode::TransactionalIdAuthorizationFailed, ErrorCode::GroupAuthorizationFailed];
        match self.admin.retry(|| self.admin.call_any(request.clone())).await {
            Ok(response) => Ok(denials.iter().all(|code| code.code() != response.error_code)),
            Err(error) if error.is_unsupported() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Commits offsets in partitions that none of the members reads, and waits until they count.
    pub async fn commit_beside_members(
        &self,
        commits: &Commits,
        metadata: &CommitMetadata,
    ) -> Result<()> {
        if commits.is_empty() {
            return Ok(());
        }
        let start = InitProducerIdRequest {
            transactional_id: Some(self.transactional_id()),
            transaction_timeout_ms: TRANSACTION_TIMEOUT_MS,
            ..InitProducerIdRequest::default()
        };
        let producer = self.call_transaction(start, |response| response.error_code).await?;
        let addition = self.addition(producer.producer_id, producer.producer_epoch);
        self.call_transaction(addition, |response| response.error_code).await?;

        let request = TxnOffsetCommitRequest {
            transactional_id: self.transactional_id(),
            group_id: self.id.clone(),
            producer_id: producer.producer_id,
            producer_epoch: producer.producer_epoch,
            topics: self.transactional_topics(commits, metadata).await?,
            ..TxnOffsetCommitRequest::default()
        };
        self.admin.retry(|| self.add_offsets(request.clone())).await?;

        let end = EndTxnRequest {
            transactional_id: self.transactional_id(),
            producer_id: producer.producer_id,
            producer_epoch: producer.producer_epoch,
            committed: true,
        };
        self.call_transaction(end, |response| response.error_code).await?;
        self.committed_with_metadata(PendingCommits::Await, |id| commits.contains_key(id)).await?;
        Ok(())
    }

    fn transactional_id(&self) -> String {
        format!("heliograph-failback-{}", self.id)
    }

    fn addition(&self, producer_id: i64, producer_epoch: i16) -> AddOffsetsToTxnRequest {
        AddOffsetsToTxnRequest {
            transactional_id: self.transactional_id(),
            producer_id,
            producer_epoch,
            group_id: self.id.clone(),
        }
    }

    /// Leaves out the offsets of topics that have been deleted.
    async fn transactional_topics(
        &self,
        commits: &Commits,
        metadata: &CommitMetadata,
    ) -> Result<Vec<TxnOffsetCommitRequestTopic>> {
        let existing = self.admin.topics(&topic_names(commits.keys())).await?;
        let partitions = commits.iter().map(|(id, commit)| {
            let partition = TxnOffsetCommitRequestPartition {
                partition_index: id.partition.0,
                committed_offset: commit.offset,
                committed_leader_epoch: commit.leader_epoch,
                committed_metadata: Some(metadata.get(id).cloned().unwrap_or_default()),
            };
            (id, partition)
        });
        let topics = by_topic(partitions).filter_map(|(name, partitions)| {
            let topic_id = existing.iter().find(|topic| topic.name == name)?.id.0;
            Some(TxnOffsetCommitRequestTopic { name, topic_id, partitions })
        });
        Ok(topics.collect())
    }

    async fn add_offsets(&self, request: TxnOffsetCommitRequest) -> Result<()> {
        let response = self.call(request).await?;
        for result in response.topics.iter().flat_map(|topic| &topic.partitions) {
            self.check(result.error_code, None)?;
        }
        Ok(())
    }

    /// Repeats a request until the transaction's coordinator has served it.
    async fn call_transaction<R: RequestBody>(
        &self,
        request: R,
        code_of: fn(&R::Response) -> i16,
    ) -> Result<R::Response> {
        let id = self.transactional_id();
        let attempt = || async {
            let coordinator = coordinator_of(&self.admin, &id).await?;
            let response = self.admin.call(coordinator, request.clone()).await?;
            check(&id, code_of(&response), None).map(|()| response)
        };
        Box::pin(self.admin.retry(attempt)).await
    }
}
