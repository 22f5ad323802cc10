//! Collects the results of a Produce request's writes, in the order of the request, and responds.

use std::pin::Pin;
use std::time::Duration;

use protocol::batch::RefusedBatch;
use protocol::error_code::ErrorCode;
use protocol::ids::{PartitionIndex, ProducerId, TopicId, TopicIdPartition};
use protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse,
    TopicProduceResponse,
};
use protocol::messages::{ProduceRequest, ProduceResponse};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use crate::api::cluster::listener_view::leader_endpoints;
use crate::api::mirrors::early_writes::EarlyWrites;
use crate::error::{ActorRefusal, Error};
use crate::partition::AppendResult;
use crate::request::context::RequestContext;
use crate::request::started::{ClientReply, StartedRequest};

/// First version whose response names the current leaders and their endpoints.
const ENDPOINTS_FROM: i16 = 10;

/// The results of one request.
pub(in crate::api) struct Results {
    topics: Vec<PendingTopic>,
    wants_response: bool,
    /// It covers replication only. The leader's own append is awaited however long it takes,
    /// because only its result says whether the records are in the log.
    timeout: Option<Duration>,
}

/// The place of a write in its request, which may name a partition more than once.
#[derive(Debug, Clone, Copy)]
pub(in crate::api) struct Position {
    topic: usize,
    partition: usize,
}

struct PendingTopic {
    name: String,
    topic_id: TopicId,
    partitions: Vec<(PartitionIndex, Pending)>,
}

/// The result of a write, known or pending.
pub(in crate::api) enum Pending {
    /// Not handed over. In the end, that leaves the transactional batches of a request that has no
    /// transactional id.
    Waiting,
    /// Refused without involving the partition.
    Refused(Box<Error>),
    /// Its records are not valid.
    Invalid(Box<RefusedBatch>),
    /// The transaction's verification has failed.
    Failed(ProducerId, Box<Error>),
    /// The partition is still appending.
    Append(ProducerId, PendingAppend),
}

impl Pending {
    pub(super) fn refused(code: ErrorCode) -> Pending {
        Pending::Refused(Box::new(Error::from_code(code)))
    }
}

/// An append that the partition has not completed.
pub(in crate::api) struct PendingAppend {
    pub(super) outcome: Pin<Box<dyn Future<Output = Result<AppendResult, Error>> + Send>>,
    /// When the leader's log had the batch; closed if the append did not get that far.
    pub(super) taken: oneshot::Receiver<Instant>,
}

impl PendingAppend {
    /// Waits for the result. Replication may take `timeout` from the moment the leader's log has
    /// the batch: before that it is unknown whether it was written.
    async fn finish(
        mut self,
        started_at: Instant,
        timeout: Duration,
    ) -> Result<AppendResult, Error> {
        if let Ok(outcome) = timeout_at(started_at + timeout, &mut self.outcome).await {
            return outcome;
        }
        match self.taken.await {
            Ok(taken) => timeout_at(taken + timeout, self.outcome)
                .await
                .unwrap_or_else(|_elapsed| Err(Error::from_code(ErrorCode::RequestTimedOut))),
            Err(_refused) => self.outcome.await,
        }
    }
}

impl Results {
    pub(super) fn new(request: &ProduceRequest) -> Results {
        let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
        Results {
            topics: Vec::with_capacity(request.topic_data.len()),
            wants_response: request.acks != 0,
            timeout: (request.acks == -1).then_some(timeout),
        }
    }

    pub(super) fn add_topic(&mut self, name: String, topic_id: TopicId, partition_count: usize) {
        let partitions = Vec::with_capacity(partition_count);
        self.topics.push(PendingTopic { name, topic_id, partitions });
    }

    /// Adds a write to the topic that was added last.
    pub(super) fn add_partition(&mut self, index: PartitionIndex) -> Position {
        let topic = self.topics.len() - 1;
        let partitions = &mut self.topics[topic].partitions;

        partitions.push((index, Pending::Waiting));
        Position { topic, partition: partitions.len() - 1 }
    }

    /// Records what has become of a write.
    pub(in crate::api) fn set(&mut self, position: Position, pending: Pending) {
        self.topics[position.topic].partitions[position.partition].1 = pending;
    }

    /// Responds once every write has its result.
    pub(in crate::api) fn respond(self, context: RequestContext) -> StartedRequest {
        let Results { topics, wants_response, timeout } = self;
        StartedRequest::later(async move {
            let response = gather(topics, timeout, &context).await;
            if wants_response {
                return ClientReply::Response(response.into());
            }

            // Without a response, a refused write closes the connection, as in Kafka.
            let refused = response
                .responses
                .iter()
                .flat_map(|topic| &topic.partition_responses)
                .any(|partition| partition.error_code != 0);
            if refused { ClientReply::Close } else { ClientReply::Nothing }
        })
    }
}

/// Awaits the results from the last to the first. Writes mostly complete in the order of the
/// request, so in that order each would wake the connection, and start a timer for the next.
async fn gather(
    topics: Vec<PendingTopic>,
    timeout: Option<Duration>,
    context: &RequestContext,
) -> ProduceResponse {
    let started_at = Instant::now();
    let mut early = EarlyWrites::default();
    let mut responses = Vec::with_capacity(topics.len());
    for topic in topics.into_iter().rev() {
        let mut partition_responses = Vec::with_capacity(topic.partitions.len());
        for (index, pending) in topic.partitions.into_iter().rev() {
            let id = TopicIdPartition { topic_id: topic.topic_id, partition: index };
            partition_responses.push(match pending {
                Pending::Refused(error) => error_response(index, &error),
                Pending::Invalid(refusal) => invalid_response(index, &refusal),
                Pending::Waiting => {
                    let why = "a transactional batch in a request without a transactional id";
                    let code = ErrorCode::TransactionalIdAuthorizationFailed;
                    error_response(index, &Error::with_message(code, why))
                }
                Pending::Failed(producer_id, error) => {
                    Box::pin(failed(context, &mut early, id, producer_id, *error)).await
                }
                Pending::Append(producer_id, append) => {
                    let outcome = match timeout {
                        Some(timeout) => append.finish(started_at, timeout).await,
                        None => append.outcome.await,
                    };
                    match outcome {
                        Ok(result) => appended(index, result),
                        Err(error) => {
                            Box::pin(failed(context, &mut early, id, producer_id, error)).await
                        }
                    }
                }
            });
        }

        partition_responses.reverse();
        responses.push(TopicProduceResponse {
            name: topic.name,
            topic_id: topic.topic_id.0,
            partition_responses,
        });
    }
    responses.reverse();

    let partitions = responses.iter().flat_map(|topic| &topic.partition_responses);
    let leaders = partitions.map(|partition| partition.current_leader.leader_id);
    let node_endpoints = leader_endpoints(context, leaders, |broker, listener| NodeEndpoint {
        node_id: broker.id.0,
        host: listener.host.clone(),
        port: i32::from(listener.port),
        rack: broker.rack.clone(),
    });
    ProduceResponse { responses, node_endpoints, ..ProduceResponse::default() }
}

fn appended(index: PartitionIndex, result: AppendResult) -> PartitionProduceResponse {
    PartitionProduceResponse {
        index: index.0,
        base_offset: result.first_offset.0,
        log_append_time_ms: result.log_append_time,
        log_start_offset: result.log_start.0,
        ..PartitionProduceResponse::default()
    }
}

async fn failed(
    context: &RequestContext,
    early: &mut EarlyWrites,
    id: TopicIdPartition,
    producer_id: ProducerId,
    error: Error,
) -> PartitionProduceResponse {
    if matches!(
        error,
        Error::Refused(ActorRefusal::MirrorTopic { .. } | ActorRefusal::NotForwarded { .. })
    ) {
        return error_response(id.partition, &early.error(context, id, producer_id, error).await);
    }

    let code = error.code();
    let mut response = error_response(id.partition, &error);
    if context.version >= ENDPOINTS_FROM
        && matches!(code, ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch)
        && context.may_name_leader(id.topic_id)
        && let Some(partition) = context.broker.host.image().topics.partition(id)
    {
        response.current_leader = LeaderIdAndEpoch {
            leader_id: partition.leader_id().0,
            leader_epoch: partition.leader_epoch.0,
        };
    }
    response
}

fn error_response(index: PartitionIndex, error: &Error) -> PartitionProduceResponse {
    PartitionProduceResponse {
        index: index.0,
        error_code: error.code().code(),
        error_message: Some(error.to_string()),
        base_offset: -1,
        log_append_time_ms: -1,
        log_start_offset: -1,
        ..PartitionProduceResponse::default()
    }
}

fn invalid_response(index: PartitionIndex, refusal: &RefusedBatch) -> PartitionProduceResponse {
    let record_errors = refusal.records().iter().map(|record| BatchIndexAndErrorMessage {
        batch_index: record.index,
        batch_index_error_message: Some(record.fault.to_string()),
    });

    PartitionProduceResponse {
        index: index.0,
        error_code: refusal.code().code(),
        error_message: Some(refusal.to_string()),
        record_errors: record_errors.collect(),
        base_offset: -1,
        log_append_time_ms: -1,
        log_start_offset: -1,
        ..PartitionProduceResponse::default()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::poll_fn;
    use std::pin::pin;
    use std::sync::Arc;

    use futures_util::FutureExt;
    use protocol::ids::{NodeId, Offset};

    use super::*;
    use crate::test_nodes::TestNodes;

    /// A write that is appended at `offset` once the sender is dropped.
    fn pending_append(offset: Offset) -> (oneshot::Sender<()>, Pending) {
        let result = AppendResult {
            first_offset: offset,
            last_offset: offset,
            log_append_time: -1,
            log_start: Offset::ZERO,
        };
        let (sender, receiver) = oneshot::channel();
        let outcome = Box::pin(receiver.map(move |_| Ok(result)));
        let (_, taken) = oneshot::channel();
        (sender, Pending::Append(ProducerId(1), PendingAppend { outcome, taken }))
    }

    #[tokio::test]
    async fn writes_that_complete_in_order_wake_their_request_once_and_keep_their_order() {
        let nodes = TestNodes::start(1, "").await;
        let context = RequestContext::of_peer(Arc::clone(nodes.node(1)), NodeId(2), 9);
        let mut results = Results::new(&ProduceRequest::default());
        let mut senders = Vec::new();
        for (name, indexes) in [("a", 0..3), ("b", 3..6)] {
            results.add_topic(name.to_owned(), TopicId::ZERO, indexes.len());
            for index in indexes {
                let position = results.add_partition(PartitionIndex(index));
                let (sender, pending) = pending_append(Offset(index.into()));
                results.set(position, pending);
                senders.push(sender);
            }
        }

        let polls = Cell::new(0);
        let mut gathered = pin!(gather(results.topics, Some(Duration::from_secs(600)), &context));
        let counted = pin!(poll_fn(|task| {
            polls.set(polls.get() + 1);
            gathered.as_mut().poll(task)
        }));
        let complete = async {
            for sender in senders {
                drop(sender);
                tokio::task::yield_now().await;
            }
        };
        let (response, ()) = tokio::join!(net::when_woken(counted), complete);

        assert_eq!(polls.get(), 2);
        let partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        let offsets: Vec<_> = partitions.map(|partition| partition.base_offset).collect();
        assert_eq!(offsets, [0, 1, 2, 3, 4, 5]);
    }
}
