//! Sends one request to each leader of some partitions.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::{LocalBoxFuture, join_all};
use protocol::ids::TopicPartition;

use super::topics::{TopicDescription, find};
use super::{Admin, RETRY_PAUSE};
use crate::wait::Wait;
use crate::{Error, Result};

/// A leader's response: an offset or a refusal for each partition.
pub type LeaderResponse = BTreeMap<TopicPartition, Result<i64>>;

/// The offset of each partition, or why there is none.
pub type PartitionResults = BTreeMap<TopicPartition, Result<i64, PartitionError>>;

/// Sends one request to a broker, for the partitions that it leads.
type Call<'a> =
    dyn Fn(i32, Vec<TopicPartition>) -> LocalBoxFuture<'a, Result<LeaderResponse>> + 'a;

/// Why a partition has no result.
#[derive(Debug, thiserror::Error)]
pub enum PartitionError {
    #[error("The partition has no leader.")]
    NoLeader,
    #[error("The partition does not exist, or you may not describe its topic.")]
    Unknown,
    #[error("The response has no result for the partition.")]
    NotInResponse,
    /// The partitions of a request share the error if that request has failed as a whole.
    #[error(transparent)]
    Call(Arc<Error>),
}

impl PartitionError {
    fn is_retriable(&self) -> bool {
        match self {
            PartitionError::NoLeader => true,
            PartitionError::Unknown | PartitionError::NotInResponse => false,
            PartitionError::Call(error) => error.is_retriable(),
        }
    }
}

/// The brokers to which the requests for some partitions go.
#[derive(Default)]
pub(super) struct Routes<'a> {
    pub by_leader: BTreeMap<i32, Vec<&'a TopicPartition>>,
    unroutable: Vec<(&'a TopicPartition, PartitionError)>,
}

impl<'a> Routes<'a> {
    pub fn new(topics: &[TopicDescription], partitions: &'a [TopicPartition]) -> Routes<'a> {
        let mut routes = Routes::default();
        for partition in partitions {
            match leader_of(topics, partition) {
                Ok(leader) => routes.by_leader.entry(leader).or_default().push(partition),
                Err(error) => routes.unroutable.push((partition, error)),
            }
        }
        routes
    }

    /// Calls all leaders at the same time, and each of them once.
    async fn call(self, call: &Call<'_>) -> Vec<(TopicPartition, Result<i64, PartitionError>)> {
        let mut results = Vec::new();
        for (partition, error) in self.unroutable {
            results.push((partition.clone(), Err(error)));
        }
        let calls = self.by_leader.iter().map(|(leader, partitions)| {
            call(*leader, partitions.iter().copied().cloned().collect())
        });
        for (partitions, response) in self.by_leader.values().zip(join_all(calls).await) {
            let mut response = response.map_err(Arc::new);
            for &partition in partitions {
                let result = match response.as_mut().map(|offsets| offsets.remove(partition)) {
                    Ok(Some(offset)) => offset.map_err(Arc::new).map_err(PartitionError::Call),
                    Ok(None) => Err(PartitionError::NotInResponse),
                    Err(error) => Err(PartitionError::Call(Arc::clone(error))),
                };
                results.push((partition.clone(), result));
            }
        }
        results
    }
}

impl Admin {
    /// Gets an offset for each partition from its leader. A partition that fails does not fail
    /// the others. Those without a leader or with a retriable error are retried until the timeout.
    pub async fn call_leaders(
        &self,
        mut pending: Vec<TopicPartition>,
        call: &Call<'_>,
    ) -> Result<PartitionResults> {
        let wait = Wait::new(self.timeout, RETRY_PAUSE);
        let mut notice = self.retry_notice();
        let mut results = PartitionResults::new();
        loop {
            let topics = self.all_topics().await?;
            let attempts = Routes::new(&topics, &pending).call(call).await;
            pending.clear();
            for (partition, result) in attempts {
                if let Err(error) = &result
                    && error.is_retriable()
                    && !wait.is_over()
                {
                    if pending.is_empty() {
                        notice.failed(&format!("{partition}: {error}"));
                    }
                    pending.push(partition.clone());
                }
                results.insert(partition, result);
            }
            if pending.is_empty() || !wait.pause().await {
                return Ok(results);
            }
        }
    }
}

fn leader_of(topics: &[TopicDescription], name: &TopicPartition) -> Result<i32, PartitionError> {
    let partitions = &find(topics, &name.topic).ok_or(PartitionError::Unknown)?.partitions;
    let position = partitions.binary_search_by_key(&name.partition.0, |partition| partition.index);
    let position = position.map_err(|_| PartitionError::Unknown)?;
    partitions[position].leader.ok_or(PartitionError::NoLeader)
}
