//! A `read_committed` consumer of one partition, which skips aborted records as Kafka's own does.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use protocol::api::Response;
use protocol::control::{ControlRecord, TransactionEnd};
use protocol::error_code::ErrorCode;
use protocol::messages::FetchRequest;
use protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use protocol::messages::fetch_response::PartitionData;
use tokio::time::{Instant, sleep};

use super::TOPIC;
use crate::harness::clients::client::{Client, Leader, partition_id};
use crate::harness::clients::reader::records_of;
use crate::harness::simulation::WAIT_TIMEOUT;

pub struct Consumer {
    client: Client,
    partition: i32,
    position: i64,
    values: Vec<String>,
}

impl Consumer {
    pub fn new(client: Client, partition: i32) -> Consumer {
        Consumer { client, partition, position: 0, values: Vec::new() }
    }

    /// Reads until the applications have ended and it has reached the log's end. Returns the
    /// values.
    pub async fn run(mut self, has_ended: Arc<AtomicBool>) -> Vec<String> {
        while !has_ended.load(Ordering::Relaxed) {
            self.poll().await;
        }
        let until = Instant::now() + WAIT_TIMEOUT;
        loop {
            if self.poll().await.is_some_and(|log_end| self.position == log_end) {
                return self.values;
            }
            assert!(Instant::now() < until, "the last stable offset stays at {}", self.position);
        }
    }

    /// Fetches once, and returns the end of the leader's log.
    async fn poll(&mut self) -> Option<i64> {
        sleep(Duration::from_millis(10 + self.client.random.next_u64() % 50)).await;
        let leader = self.client.leader(TOPIC, self.partition).await?;
        let Response::Fetch(response) =
            self.client.call(leader.node, self.request(leader)).await?
        else {
            panic!("the response is not for this request");
        };
        let data = response.responses.into_iter().next()?.partitions.pop()?;
        let code = ErrorCode::from_code(data.error_code);
        assert_ne!(code, ErrorCode::OffsetOutOfRange, "at {}", self.position);
        if code != ErrorCode::None {
            return None;
        }
        self.take(data);
        let node = self.client.node(leader.node)?;
        let partition = node.partitions.get(&partition_id(&node, TOPIC, self.partition))?;
        Some(partition.shared().view()?.log_end().0)
    }

    fn request(&self, leader: Leader) -> FetchRequest {
        let partition = FetchPartition {
            partition: self.partition,
            current_leader_epoch: leader.epoch.0,
            fetch_offset: self.position,
            // So little that reads begin and end inside of transactions.
            partition_max_bytes: 1_000,
            ..FetchPartition::default()
        };
        let topic_id = leader.id.topic_id.0;
        let partitions = vec![partition];
        FetchRequest {
            max_wait_ms: 50,
            min_bytes: 1,
            isolation_level: 1,
            session_epoch: -1,
            topics: vec![FetchTopic { topic_id, partitions, ..FetchTopic::default() }],
            ..FetchRequest::default()
        }
    }

    fn take(&mut self, data: PartitionData) {
        let mut ahead = data.aborted_transactions.unwrap_or_default();
        let mut aborting = BTreeSet::new();
        for batch in protocol::batch::split(data.records.unwrap_or_default()) {
            let batch = batch.expect("whole batches");
            let header = batch.header;
            let producer = batch.header.producer_id.0;
            assert!(header.next_offset().0 <= data.last_stable_offset, "{header:?} is not stable");
            let begun = ahead
                .extract_if(.., |transaction| transaction.first_offset <= header.last_offset().0);
            aborting.extend(begun.map(|transaction| transaction.producer_id));
            if header.is_control() {
                let record = ControlRecord::of_batch(&batch).unwrap();
                if let Some(ControlRecord::EndTransaction { end: TransactionEnd::Abort, .. }) =
                    record
                {
                    aborting.remove(&producer);
                }
            } else if !aborting.contains(&producer) {
                self.values.extend(records_of(batch.bytes).into_iter().map(|(_, value)| value));
            }
            self.position = header.next_offset().0;
        }
    }
}
