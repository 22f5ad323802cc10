//! Sends forwarded batches to one broker of the source over one connection, in the order of their
//! arrival. It never sends a batch twice.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use mirror::forwarding::events::Acks;
use mirror::forwarding::outcome::{ForwardError, SourceFault, outcome_of};
use net::{Connection, Reconnecting};
use protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::messages::{ProduceRequest, ProduceResponse};
use tokio::sync::mpsc;
use tokio::task::coop::unconstrained;

use crate::partition::mirror::services::ForwardedBatch;

/// Connections to each broker. Kafka handles one request of a connection at a time.
const LANES: i64 = 8;

/// The other users of the client take their lanes from either end of the range.
const FIRST_LANE: u16 = 0x4000;

/// With this many requests in flight, the next one waits until it is full.
const EAGER_REQUESTS: usize = 5;

/// Below the connection's own limit, so that no request waits there.
const REQUESTS_MAX: usize = 48;

/// A request takes no further batch beyond this size.
const REQUEST_BYTES: i64 = 1 << 20;

/// How long the source may wait for its followers.
const SOURCE_TIMEOUT_MS: i32 = 15_000;

const RESPONSE_DEADLINE: Duration = Duration::from_secs(20);
const CONNECT_DEADLINE: Duration = Duration::from_secs(5);

/// The connection for a batch: always the same for a producer's writes to a partition.
pub(super) fn lane_of(batch: &ForwardedBatch) -> u16 {
    let key = match batch.header.has_producer_id() {
        true => batch.header.producer_id.0,
        false => i64::from(batch.partition.partition.0),
    };
    FIRST_LANE + u16::try_from(key.rem_euclid(LANES)).unwrap_or(0)
}

/// Runs until the sender is dropped. Each batch in the channel has had an append permit.
pub(super) async fn run(
    link: Arc<Reconnecting>,
    mut arrivals: mpsc::UnboundedReceiver<ForwardedBatch>,
) {
    let mut queue = VecDeque::new();
    let mut calls = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(()) = calls.next() => {}
            batch = arrivals.recv() => match batch {
                Some(batch) => queue.push_back(batch),
                None => return,
            },
        }
        // Lets the other partitions of a client's request join.
        tokio::task::yield_now().await;
        queue.extend(std::iter::from_fn(|| arrivals.try_recv().ok()));
        while !queue.is_empty() && calls.len() < REQUESTS_MAX {
            let count = request_length(&queue);
            if count == queue.len() && calls.len() >= EAGER_REQUESTS {
                break;
            }
            match link.connection(CONNECT_DEADLINE).await {
                // Calls are first polled in this order. None may yield before it has sent.
                Ok(open) => calls.push(unconstrained(call(open, queue.drain(..count).collect()))),
                Err(error) => fail(queue.drain(..), &error),
            }
        }
    }
}

/// How many batches the next request takes: at most one of each partition.
fn request_length(queue: &VecDeque<ForwardedBatch>) -> usize {
    let mut partitions = BTreeSet::new();
    let mut bytes = 0;
    let fitting = queue.iter().take_while(|batch| {
        let has_room = bytes < REQUEST_BYTES;
        bytes += i64::from(batch.header.batch_length);
        has_room && batch.acks == queue[0].acks && partitions.insert(batch.partition.id())
    });
    fitting.count()
}

async fn call(connection: Connection, batches: Vec<ForwardedBatch>) {
    let Some(request) = request(&batches) else { return };
    let response = match connection.call(&request.into(), RESPONSE_DEADLINE).await {
        Ok(response) => ProduceResponse::try_from(response).unwrap_or_default(),
        Err(error) => {
            connection.close();
            return fail(batches, &error);
        }
    };
    for batch in batches {
        let sent = &batch.partition;
        let topics = response.responses.iter();
        let topics =
            topics.filter(|topic| topic.topic_id == sent.topic_id.0 || topic.name == *sent.topic);
        let mut rows = topics.flat_map(|topic| &topic.partition_responses);
        if let Some(row) = rows.find(|row| row.index == sent.partition.0) {
            let outcome = outcome_of(&sent.topic, &batch.header, row);
            batch.finish(outcome);
        }
    }
}

/// `None` if all the writes have been cancelled.
fn request(batches: &[ForwardedBatch]) -> Option<ProduceRequest> {
    let mut topics = BTreeMap::new();
    for ForwardedBatch { partition, records, .. } in batches {
        let Some(records) = records.upgrade().map(|batch| batch.bytes.clone()) else { continue };
        let topic = topics.entry(partition.topic_id).or_insert_with(|| TopicProduceData {
            name: partition.topic.to_string(),
            topic_id: partition.topic_id.0,
            partition_data: Vec::new(),
        });
        let index = partition.partition.0;
        topic.partition_data.push(PartitionProduceData { index, records: Some(records) });
    }
    let acks = if batches.first()?.acks == Acks::Leader { 1 } else { -1 };
    (!topics.is_empty()).then(|| ProduceRequest {
        transactional_id: None,
        acks,
        timeout_ms: SOURCE_TIMEOUT_MS,
        topic_data: topics.into_values().collect(),
    })
}

fn fail(batches: impl IntoIterator<Item = ForwardedBatch>, error: &net::Error) {
    let message = error.to_string().trim_end_matches('.').to_owned();
    let fault = SourceFault::LinkFailed { message };
    let kind =
        if error.had_no_effect() { ForwardError::NotWritten } else { ForwardError::InDoubt };
    for batch in batches {
        batch.finish(Err(kind(fault.clone())));
    }
}
