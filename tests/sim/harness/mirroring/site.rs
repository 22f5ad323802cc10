//! One of the two clusters: requests to it over the wire, and a direct look at its logs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use actors::request::broker::Broker;
use actors::runtime::clock::Clock;
use bytes::Bytes;
use net::{Client, ClientOptions};
use protocol::api::RequestBody;
use protocol::backoff::Backoff;
use protocol::batch::{self, RecordBatch};
use protocol::error_code::ErrorCode;
use protocol::ids::{NodeId, PartitionIndex, TopicId, TopicIdPartition};
use storage::{ReadMode, ReadUpTo, ReadView, ServingRole};
use tokio::time::Instant;

use super::site_client::SiteClient;
use crate::harness::network::{Route, address_of};
use crate::harness::simulation::{Simulation, WAIT_TIMEOUT};

/// The mirrored topic.
pub const TOPIC: &str = "t";

/// The values of a log's records by offset. Each value is written only once in a run.
pub type Records = BTreeMap<i64, u64>;

/// A cluster and a client of it.
pub struct Site {
    /// Its nodes.
    pub cluster: Simulation,
    /// The addresses of all nodes.
    pub bootstrap: Vec<String>,
    /// Sends the requests.
    pub client: Client,
}

impl Site {
    /// Connects to a running cluster.
    pub fn new(cluster: Simulation) -> Site {
        let bootstrap: Vec<_> = cluster.nodes().iter().map(|node| address_of(node.0)).collect();
        let route = Arc::<Route>::default();
        route.lead_to(&cluster.running, Duration::ZERO);
        let client = Client::new(ClientOptions {
            connector: route,
            backoff: Backoff::new(10, 10),
            ..ClientOptions::new(bootstrap.clone(), "simulation", 1)
        });
        Site { cluster, bootstrap, client }
    }

    /// The running nodes.
    pub fn brokers(&self) -> Vec<Arc<Broker>> {
        self.cluster.running.lock().unwrap().values().cloned().collect()
    }

    /// Moves the wall clocks of the running nodes.
    pub fn move_clock(&self, millis: i64) {
        for broker in self.brokers() {
            if let Clock::Simulated { wall_offset_ms, .. } = &broker.host.clock {
                wall_offset_ms.fetch_add(millis, Ordering::Relaxed);
            }
        }
    }

    /// Sleeps for a random time.
    pub async fn sleep_up_to(&self, limit_ms: u64) {
        tokio::time::sleep(Duration::from_millis(self.cluster.random.next_u64() % limit_ms)).await;
    }

    /// The topic's id, once a node knows it.
    pub fn topic_id(&self) -> Result<TopicId, String> {
        let found = self.brokers().iter().find_map(|node| node.host.image().topics.id_of(TOPIC));
        Ok(found.ok_or("no topic")?)
    }

    /// Sends one request to a node.
    pub async fn call<R: RequestBody>(
        &self,
        node: NodeId,
        request: R,
    ) -> Result<R::Response, String> {
        Box::pin(SiteClient::of(self).call(node, request)).await
    }

    /// Sends one request to a random node.
    pub async fn call_any<R: RequestBody>(&self, request: R) -> Result<R::Response, String> {
        Box::pin(SiteClient::of(self).call_any(request)).await
    }

    /// The open logs of a partition on the running nodes.
    pub fn replicas(&self, partition: i32) -> Vec<(NodeId, Arc<ReadView>)> {
        let Ok(topic_id) = self.topic_id() else { return Vec::new() };
        let id = TopicIdPartition { topic_id, partition: PartitionIndex(partition) };
        let log = |node: &Arc<Broker>| {
            Some((node.host.node_id(), node.partitions.get(&id)?.shared().view()?))
        };
        self.brokers().iter().filter_map(log).collect()
    }

    /// Waits until a partition has a leader, and returns it with its log.
    pub async fn leader(&self, partition: i32) -> (NodeId, Arc<ReadView>) {
        retry("an election", async || {
            let replicas = self.replicas(partition).into_iter();
            let leaders = replicas.filter(|(_, log)| log.serving().role == ServingRole::Leader);
            // A deposed leader may not know it yet.
            Ok(leaders.max_by_key(|(_, log)| log.serving().leader_epoch).ok_or("no leader")?)
        })
        .await
    }

    /// The records that the leader of a partition holds.
    pub async fn records(&self, partition: i32) -> Records {
        records(&self.leader(partition).await.1)
    }
}

/// Repeats an attempt until it succeeds. Panics with its last error after [`WAIT_TIMEOUT`].
pub async fn retry<T>(what: &str, mut attempt: impl AsyncFnMut() -> Result<T, String>) -> T {
    let began = Instant::now();
    loop {
        match Box::pin(attempt()).await {
            Ok(result) => return result,
            Err(error) => assert!(began.elapsed() < WAIT_TIMEOUT, "gave up on {what}: {error}"),
        }
        tokio::time::sleep(Duration::from_millis(20) + began.elapsed() / 4).await;
    }
}

/// Turns an error code into an error.
pub fn accepted(code: i16) -> Result<(), String> {
    if code == 0 { Ok(()) } else { Err(format!("{:?}", ErrorCode::from_code(code))) }
}

/// All batches of a log.
pub fn batches(log: &ReadView) -> Vec<RecordBatch> {
    let mut batches = Vec::new();
    let mut next = log.log_start();
    while next < log.log_end() {
        let read = log.read(next, 1 << 20, ReadUpTo::LogEnd, ReadMode::MayBlock).unwrap();
        if read.next_offset <= next {
            break;
        }
        next = read.next_offset;
        batches.extend(batch::split(read.bytes).map(Result::unwrap));
    }
    batches
}

/// The clients' records in a log.
pub fn records(log: &ReadView) -> Records {
    let mut all: Records = batches(log).iter().flat_map(records_of).collect();
    all.split_off(&log.log_start().0)
}

/// The offsets and values of the clients' records in a batch.
pub fn records_of(batch: &RecordBatch) -> Vec<(i64, u64)> {
    if batch.header.is_control() {
        return Vec::new();
    }
    let number = |value: Bytes| u64::from_be_bytes(value[..].try_into().unwrap());
    let records = batch.records().unwrap().map(Result::unwrap);
    records.map(|record| (record.offset.0, number(record.value.unwrap()))).collect()
}
