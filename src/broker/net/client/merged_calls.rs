//! Merges concurrent queries about single partitions into one request. Separate requests could be
//! pipelined, but a broker serves them one at a time, and the last of thousands would time out.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use protocol::api::{Request, Response};
use protocol::messages::list_offsets_request::ListOffsetsTopic;
use protocol::messages::list_offsets_response::ListOffsetsTopicResponse;
use protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderTopic;
use protocol::messages::offset_for_leader_epoch_response::OffsetForLeaderTopicResult;
use protocol::messages::{ListOffsetsResponse, OffsetForLeaderEpochResponse};

use super::Client;
use crate::{Batcher, Error};

/// The response for this many partitions has about 250 kB.
const PARTITIONS_MAX: usize = 8_192;

/// The waiting queries, by leader and kind.
pub(super) type MergedCalls = BTreeMap<(i32, QueryKind), Arc<Batcher<Query, MergedOutcome>>>;

/// The properties that all queries in one request share.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum QueryKind {
    /// `special_timestamp` stands for an end of the log, or is 0 for all searches by time.
    Offset {
        replica_id: i32,
        isolation_level: i8,
        special_timestamp: i64,
    },
    EpochEnd {
        replica_id: i32,
    },
}

/// A request that names one partition.
pub(super) struct Query {
    kind: QueryKind,
    partition: (String, i32),
    request: Request,
}

/// The outcome of a merged request for each caller.
pub(super) enum MergedOutcome {
    Response(Box<Response>),
    TimedOut { peer: String },
}

impl Client {
    /// Like [`Client::call`]. A ListOffsets or OffsetForLeaderEpoch request for a single partition
    /// is merged with concurrent ones. It waits for the previous merged request, so it can take
    /// twice the `timeout`, but its response is never older than the call.
    pub async fn call_merged(
        &self,
        leader: i32,
        request: impl Into<Request>,
        timeout: Duration,
    ) -> Result<Response, Error> {
        let request = request.into();
        let outcome = match Query::of(&request) {
            Some(query) => {
                let batcher = self.batcher_of(leader, query.kind);
                Box::pin(batcher.call(query, |queries| self.send_merged(leader, queries, timeout)))
                    .await?
            }
            None => None,
        };
        match outcome {
            Some(MergedOutcome::Response(response)) => Ok(*response),
            Some(MergedOutcome::TimedOut { peer }) => {
                Err(Error::TimedOut { peer, after: timeout })
            }
            None => Box::pin(self.call(leader, request, timeout)).await,
        }
    }

    fn batcher_of(&self, leader: i32, kind: QueryKind) -> Arc<Batcher<Query, MergedOutcome>> {
        let mut batchers = self.inner.merged_calls.lock();
        batchers.retain(|_, batcher| Arc::strong_count(batcher) > 1);
        let batcher = batchers
            .entry((leader, kind))
            .or_insert_with(|| Arc::new(Batcher::new(PARTITIONS_MAX)));
        Arc::clone(batcher)
    }

    /// A request can name a partition only once, so only its first query gets an outcome.
    async fn send_merged(
        &self,
        leader: i32,
        queries: Vec<Query>,
        timeout: Duration,
    ) -> Result<Vec<Option<MergedOutcome>>, Error> {
        let mut responses = match self.call(leader, merge(&queries), timeout).await {
            // Other failures come quickly, so each caller can afford to meet them itself.
            Err(Error::TimedOut { peer, .. }) => {
                let timed_out =
                    queries.iter().map(|_| Some(MergedOutcome::TimedOut { peer: peer.clone() }));
                return Ok(timed_out.collect());
            }
            response => split(response?),
        };
        let own_responses = queries.iter().map(|query| responses.remove(&query.partition));
        Ok(own_responses
            .map(|response| response.map(Box::new).map(MergedOutcome::Response))
            .collect())
    }
}

impl Query {
    #[expect(clippy::wildcard_enum_match_arm, reason = "no other API is merged")]
    fn of(request: &Request) -> Option<Query> {
        let (kind, partition) = match request {
            Request::ListOffsets(body) => {
                let [topic] = &body.topics[..] else { return None };
                let [partition] = &topic.partitions[..] else { return None };
                let kind = QueryKind::Offset {
                    replica_id: body.replica_id,
                    isolation_level: body.isolation_level,
                    special_timestamp: partition.timestamp.min(0),
                };
                (kind, (topic.name.clone(), partition.partition_index))
            }
            Request::OffsetForLeaderEpoch(body) => {
                let [topic] = &body.topics[..] else { return None };
                let [partition] = &topic.partitions[..] else { return None };
                let kind = QueryKind::EpochEnd { replica_id: body.replica_id };
                (kind, (topic.topic.clone(), partition.partition))
            }
            _ => return None,
        };
        Some(Query { kind, partition, request: request.clone() })
    }
}

/// Builds one request from queries of the same kind, with the first query for each partition.
fn merge(queries: &[Query]) -> Request {
    let mut by_partition = BTreeMap::new();
    for query in queries {
        by_partition.entry(&query.partition).or_insert(&query.request);
    }
    let requests = by_partition.into_values().cloned();
    requests.reduce(append).expect("a batch is never empty")
}

fn append(mut merged: Request, next: Request) -> Request {
    match (&mut merged, next) {
        (Request::ListOffsets(all), Request::ListOffsets(mut one)) => {
            let ListOffsetsTopic { name, partitions } = one.topics.remove(0);
            match all.topics.last_mut().filter(|last| last.name == name) {
                Some(last) => last.partitions.extend(partitions),
                None => all.topics.push(ListOffsetsTopic { name, partitions }),
            }
        }
        (Request::OffsetForLeaderEpoch(all), Request::OffsetForLeaderEpoch(mut one)) => {
            let OffsetForLeaderTopic { topic, partitions } = one.topics.remove(0);
            match all.topics.last_mut().filter(|last| last.topic == topic) {
                Some(last) => last.partitions.extend(partitions),
                None => all.topics.push(OffsetForLeaderTopic { topic, partitions }),
            }
        }
        _ => unreachable!("only queries of the same kind are merged"),
    }
    merged
}

/// The response that each partition would have got alone.
#[expect(clippy::wildcard_enum_match_arm, reason = "no other API is merged")]
fn split(response: Response) -> BTreeMap<(String, i32), Response> {
    let mut responses = BTreeMap::new();
    match response {
        Response::ListOffsets(all) => {
            let throttle_time_ms = all.throttle_time_ms;
            for (name, result) in all.results() {
                let key = (name.to_owned(), result.partition_index);
                let name = name.to_owned();
                let partitions = vec![result.clone()];
                let topics = vec![ListOffsetsTopicResponse { name, partitions }];
                responses.insert(key, ListOffsetsResponse { throttle_time_ms, topics }.into());
            }
        }
        Response::OffsetForLeaderEpoch(all) => {
            let throttle_time_ms = all.throttle_time_ms;
            for OffsetForLeaderTopicResult { topic, partitions } in all.topics {
                for result in partitions {
                    let key = (topic.clone(), result.partition);
                    let topic = topic.clone();
                    let partitions = vec![result];
                    let topics = vec![OffsetForLeaderTopicResult { topic, partitions }];
                    let response = OffsetForLeaderEpochResponse { throttle_time_ms, topics };
                    responses.insert(key, response.into());
                }
            }
        }
        _ => {}
    }
    responses
}
