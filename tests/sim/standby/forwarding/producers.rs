//! Producers with five requests in flight, which keep running whatever happens to the clusters.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use actors::runtime::entropy::Entropy;
use bytes::Bytes;
use futures_util::future::join_all;
use net::{Client, ClientOptions};
use protocol::backoff::Backoff;
use protocol::batch::BatchBuilder;
use protocol::error_code::ErrorCode;
use protocol::ids::{
    LeaderEpoch, PartitionIndex, ProducerEpoch, ProducerId, Sequence, TimestampMs, TopicId,
};
use protocol::messages::{ProduceRequest, ProduceResponse};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::harness::mirroring::site::{Records, Site, TOPIC, retry};
use crate::harness::network::Route;
use crate::harness::simulation::Running;

/// The first producer is not idempotent. The last keeps beginning new epochs or taking new ids.
const PRODUCERS: u64 = 3;

/// Each producer counts its values up from a multiple of this.
const VALUES: u64 = 1_000_000;

const IN_FLIGHT_MAX: usize = 5;

/// All producers of a run.
pub struct Producers {
    random: Entropy,
    /// The time of all records. A source may forget a producer whose records are very old.
    time: TimestampMs,
    target: Mutex<Arc<Target>>,
    acknowledged: Mutex<Records>,
    /// Makes idle producers write.
    pub wake: Notify,
}

/// The cluster that the producers write to.
struct Target {
    nodes: Running,
    route: Arc<Route>,
    client: Client,
    /// The newest leader epoch when the producers arrived.
    first_epoch: Option<LeaderEpoch>,
    /// The newest leader epoch that each producer has seen. Like Kafka's clients (KIP-320), it
    /// ignores older ones: a deposed leader lacks its later batches, and would report a gap.
    newest_epochs: Mutex<BTreeMap<u64, Option<LeaderEpoch>>>,
    /// How many writes of each producer it has acknowledged.
    progress: Mutex<BTreeMap<u64, u64>>,
}

/// The header fields by which a broker recognizes a producer's batch.
#[derive(Clone, Copy)]
struct Identity {
    id: i64,
    epoch: i16,
    sequence: i32,
}

impl Identity {
    const NOT_IDEMPOTENT: Identity = Identity { id: -1, epoch: -1, sequence: -1 };

    fn batch(self, time: TimestampMs, value: u64) -> BatchBuilder {
        BatchBuilder::new()
            .producer(ProducerId(self.id), ProducerEpoch(self.epoch), Sequence(self.sequence))
            .record(time, None, Some(&value.to_be_bytes()[..]))
    }
}

/// A batch that has not been acknowledged yet.
#[derive(Clone, PartialEq)]
struct PendingBatch {
    value: u64,
    batch: Bytes,
}

/// An idempotent batch of one record.
pub fn batch(id: i64, epoch: i16, sequence: i32, value: u64) -> BatchBuilder {
    Identity { id, epoch, sequence }.batch(TimestampMs::NONE, value)
}

/// A batch of one record, without a producer id.
pub fn plain(value: u64) -> BatchBuilder {
    Identity::NOT_IDEMPOTENT.batch(TimestampMs::NONE, value)
}

/// A request for the topic's only partition.
pub fn request(topic: TopicId, acks: i16, batch: Bytes) -> ProduceRequest {
    ProduceRequest { acks, ..ProduceRequest::for_partition("", topic, 0, batch, 8_000) }
}

impl Target {
    fn new(site: &Site) -> Arc<Target> {
        let nodes = Arc::clone(&site.cluster.running);
        let route = Arc::<Route>::default();
        route.lead_to(&nodes, Duration::from_millis(5));
        let client = Client::new(ClientOptions {
            connector: route.clone(),
            backoff: Backoff::new(10, 10),
            ..ClientOptions::new(site.bootstrap.clone(), "producer", 1)
        });
        let first_epoch = site.replicas(0).iter().map(|(_, log)| log.serving().leader_epoch).max();

        Arc::new(Target {
            nodes,
            route,
            client,
            first_epoch,
            newest_epochs: Mutex::default(),
            progress: Mutex::default(),
        })
    }

    /// Notes that a producer has seen a leader epoch, and returns whether it knows no newer one.
    fn accept_epoch(&self, producer: u64, epoch: LeaderEpoch) -> bool {
        let mut epochs = self.newest_epochs.lock().unwrap();
        let newest = epochs.entry(producer).or_insert(self.first_epoch);
        *newest = Some(epoch).max(*newest);
        *newest == Some(epoch)
    }

    /// Connects to the leader that one of the nodes names.
    async fn connect(&self, producer: u64, choice: u64) -> Option<(net::Connection, TopicId)> {
        let choice = usize::try_from(choice).unwrap();
        let image = self.nodes.lock().unwrap().values().cycle().nth(choice)?.host.image();
        let topic = image.topics.by_name(TOPIC)?;
        let partition = topic.partitions.get(&PartitionIndex(0))?;
        let leader =
            partition.leader.filter(|_| self.accept_epoch(producer, partition.leader_epoch))?.0;

        if !self.client.view().brokers.contains_key(&leader) {
            self.client.refresh(Duration::from_secs(1)).await.ok()?;
        }
        let link = self.client.reconnecting(leader, 1 + u16::try_from(producer).unwrap());
        Some((link.connection(Duration::from_secs(1)).await.ok()?, topic.id))
    }
}

impl Producers {
    pub fn new(seed: u64, site: &Site) -> Producers {
        Producers {
            random: Entropy::seeded(!seed),
            time: site.brokers()[0].host.clock.wall_time(),
            target: Mutex::new(Target::new(site)),
            acknowledged: Mutex::default(),
            wake: Notify::new(),
        }
    }

    /// Runs all producers, and never returns.
    pub async fn run(&self) {
        join_all((0..PRODUCERS).map(|producer| self.produce(producer))).await;
    }

    /// Points the producers at a site. They keep their ids, and their pending batches.
    pub fn move_to(&self, site: &Site) {
        *self.target.lock().unwrap() = Target::new(site);
    }

    /// Keeps them from writing until they are moved, and lets the writes in flight arrive.
    pub async fn hold(&self) {
        self.target().route.cut();
        sleep(Duration::from_secs(1)).await;
    }

    /// Closes their connections, which loses the responses on the way.
    pub fn disconnect(&self) {
        self.target().route.cut();
        self.target().route.heal();
    }

    /// Waits until each producer has had more batches acknowledged than it can have pending.
    pub async fn progress(&self) {
        let target = self.target();
        target.progress.lock().unwrap().clear();
        retry("the producers' progress", async || {
            self.wake.notify_waiters();
            let counts = target.progress.lock().unwrap();
            let is_done = (0..PRODUCERS)
                .all(|producer| counts.get(&producer) > Some(&(IN_FLIGHT_MAX as u64)));
            if is_done { Ok(()) } else { Err(format!("{counts:?}")) }
        })
        .await;
    }

    /// The records that have been acknowledged so far.
    pub fn acknowledged(&self) -> Records {
        self.acknowledged.lock().unwrap().clone()
    }

    fn target(&self) -> Arc<Target> {
        Arc::clone(&self.target.lock().unwrap())
    }

    fn below(&self, limit: u64) -> u64 {
        self.random.next_u64() % limit
    }

    async fn produce(&self, producer: u64) {
        let mut next = Identity { id: producer.cast_signed(), epoch: 0, sequence: 0 };
        let mut window = VecDeque::new();
        let mut value = 1 + producer * VALUES;
        loop {
            if producer == PRODUCERS - 1 && window.is_empty() {
                next = match self.below(3) {
                    0 => Identity { id: next.id, epoch: next.epoch + 1, sequence: 0 },
                    _ => Identity { id: next.id + 1, epoch: 0, sequence: 0 },
                };
            }
            for _ in (0..=self.below(6)).take(IN_FLIGHT_MAX - window.len()) {
                let identity = if producer == 0 { Identity::NOT_IDEMPOTENT } else { next };
                let batch = identity.batch(self.time, value).build();
                window.push_back(Some(PendingBatch { value, batch }));
                next.sequence += 1;
                value += 1;
            }
            self.send(producer, &mut window).await;
            while window.front() == Some(&None) {
                window.pop_front();
            }
            _ = timeout(Duration::from_millis(self.below(1_000)), self.wake.notified()).await;
        }
    }

    /// Sends the batches one after the other, and takes out those that are acknowledged.
    async fn send(&self, producer: u64, window: &mut VecDeque<Option<PendingBatch>>) {
        let target = self.target();
        let Some((connection, topic)) = target.connect(producer, self.below(6)).await else {
            return;
        };
        let pace = 1 + self.below(15);
        let send = async |at: u64, slot: &mut Option<PendingBatch>| {
            let PendingBatch { value, batch } = slot.clone()?;
            sleep(Duration::from_millis(at * pace)).await;
            let response =
                connection.call(&request(topic, -1, batch).into(), Duration::from_secs(10)).await;
            let response = response.inspect_err(|_| connection.close()).ok()?;
            let row = ProduceResponse::try_from(response)
                .unwrap()
                .responses
                .remove(0)
                .partition_responses
                .remove(0);
            let code = ErrorCode::from_code(row.error_code);
            assert!(code == ErrorCode::None || code.is_retriable(), "{value} got {row:?}");
            slot.take_if(|_| code == ErrorCode::None)?;
            *target.progress.lock().unwrap().entry(producer).or_default() += 1;
            let other = self.acknowledged.lock().unwrap().insert(row.base_offset, value);
            assert_eq!(other, None, "{value} was acknowledged at the same offset");
            Some(())
        };
        join_all((0..).zip(window).map(|(at, slot)| send(at, slot))).await;
    }
}

/// Checks that a log has every acknowledged record at its offset, and the values of each
/// idempotent producer once, in order and without a gap.
pub fn check(held: &Records, acknowledged: &Records) {
    for (offset, value) in acknowledged {
        assert_eq!(held.get(offset), Some(value), "the acknowledged record at offset {offset}");
    }
    for producer in 1..PRODUCERS {
        let own = held.iter().filter(|(_, value)| **value / VALUES == producer);
        for ((offset, value), expected) in own.zip(1 + producer * VALUES..) {
            assert_eq!(*value, expected, "doubled or out of order at offset {offset}");
        }
    }
}
