//! An idempotent producer and a group's consumer that know only the mirror's bootstrap port, and
//! run through the failover. An error that ends one of them ends the demo.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use client::admin::{Admin, TIMEOUT};
use client::member::assignor::Assignor;
use client::member::{Protocol, classic};
use client::producer::record::ProducerRecord;
use client::producer::{ACKS_ALL, Producer, ProducerSettings};
use client::settings::ClientSettings;
use net::{BoxFuture, BoxedStream, Client, ClientOptions, Connector, TcpConnector};
use protocol::compression::Compression;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::consumer::{Consumer, PollResult};
use crate::workload;

/// The pause between writes, between polls, and before a write is retried.
const PERIOD: Duration = Duration::from_millis(20);

const PRODUCER: ProducerSettings = ProducerSettings {
    record_bytes_max: 1 << 10,
    batch_bytes_max: 1 << 10,
    sticky_bytes: 1 << 10,
    ignore_keys: false,
    acks: ACKS_ALL,
    is_idempotent: true,
    compression: Compression::None,
    linger: Duration::ZERO,
    retries: u32::MAX,
    retry_backoff: PERIOD,
    request_timeout: Duration::from_secs(5),
    delivery_timeout: TIMEOUT,
    metadata_age_max: TIMEOUT,
};

/// Both clients. Their topic has one partition, and the group has the topic's name.
pub struct Application<'a> {
    topic: &'a str,
    client: Client,
    firewall: Arc<Firewall>,
    progress: watch::Sender<Progress>,
    stop: CancellationToken,
}

/// What the clients have done. Records are numbered from 0.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    /// How many records were acknowledged.
    pub written: u64,
    /// The last record that the consumer has committed.
    pub committed: u64,
    /// The records that the consumer has read.
    pub read: BTreeSet<u64>,
    /// The time between acknowledged writes.
    pub producer_pause: Pause,
    /// The time between commits of records.
    pub consumer_pause: Pause,
}

/// Measures the time between a client's successes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pause {
    since: Option<Instant>,
    pub longest: Duration,
}

impl Pause {
    fn end(&mut self) {
        let since = self.since.replace(Instant::now());
        self.longest = self.longest.max(since.map_or(Duration::ZERO, |since| since.elapsed()));
    }
}

impl<'a> Application<'a> {
    /// The producer continues after the records that an earlier one has `written`.
    pub fn new(bootstrap: &str, topic: &'a str, written: u64) -> Application<'a> {
        let firewall = Arc::<Firewall>::default();
        let options = ClientSettings::plain("heliograph-demo").options(bootstrap);
        let client = Client::new(ClientOptions { connector: firewall.clone(), ..options });
        let progress = watch::Sender::new(Progress { written, ..Progress::default() });
        Application { topic, client, firewall, progress, stop: CancellationToken::new() }
    }

    /// Runs both clients until `steps` ends or stops them.
    pub async fn during<T>(&self, steps: impl Future<Output = Result<T>>) -> Result<T> {
        let producer = async { Box::pin(self.produce()).await.context("the producer failed") };
        let consumer = async { Box::pin(self.consume()).await.context("the consumer failed") };
        let steps = async { steps.await.inspect(|_| self.stop()) };
        let ((), (), outcome) = tokio::try_join!(producer, consumer, steps)?;
        Ok(outcome)
    }

    /// Makes both clients end cleanly, after their current write or poll.
    pub fn stop(&self) {
        self.stop.cancel();
    }

    pub fn progress(&self) -> Progress {
        self.progress.borrow().clone()
    }

    /// Waits until the consumer has committed a record that was sent after this call.
    pub async fn until_working(&self) -> Result<Progress> {
        let mut progress = self.progress.subscribe();
        let in_flight = progress.borrow().written;
        let working = progress.wait_for(|progress| progress.committed > in_flight);
        let working = tokio::time::timeout(TIMEOUT, working).await;
        Ok(working.context("no record gets from the producer to the consumer")??.clone())
    }

    /// Forgets the pauses so far.
    pub fn reset_pauses(&self) {
        self.progress.send_modify(|progress| {
            progress.producer_pause.longest = Duration::ZERO;
            progress.consumer_pause.longest = Duration::ZERO;
        });
    }

    /// Cuts the clients off from the brokers that they use: a live source would keep them.
    pub fn cut_link(&self) {
        let brokers = self.client.view().brokers.into_values();
        let addresses = brokers.map(|broker| format!("{}:{}", broker.host, broker.port));
        self.firewall.blocked.get_or_init(|| addresses.collect());
        self.client.disconnect();
    }

    async fn produce(&self) -> client::Result<()> {
        let admin = Admin::new(self.client.clone(), TIMEOUT);
        let mut producer = Producer::new(admin, self.topic, PRODUCER);
        while !self.stop.is_cancelled() {
            let value = Some(workload::value(0, self.progress.borrow().written, 0).into());
            let timestamp = tools::now();
            let headers = Vec::new();
            producer
                .enqueue(vec![ProducerRecord { timestamp, headers, key: None, value }])
                .await?;
            while !producer.is_empty() {
                producer.send().await?;
            }
            self.progress.send_modify(|progress| {
                progress.written += 1;
                progress.producer_pause.end();
            });
            tokio::time::sleep(PERIOD).await;
        }
        Ok(())
    }

    async fn consume(&self) -> client::Result<()> {
        // Every Kafka that --source may name has this protocol.
        let protocol = Protocol::Classic(classic::Settings {
            // Kafka's minimum: the failback waits until the session on the source has expired.
            session_timeout: Duration::from_secs(6),
            heartbeat_interval: Duration::from_millis(100),
            assignors: vec![Assignor::Range],
        });
        let admin = Admin::new(self.client.clone(), TIMEOUT);
        let consumer = Consumer {
            admin,
            group: self.topic,
            topic: self.topic,
            period: PERIOD,
            stop: self.stop.clone(),
        };
        consumer
            .run(protocol, |polled| {
                self.progress.send_modify(|progress| progress.on_poll(&polled))
            })
            .await
    }
}

impl Progress {
    fn on_poll(&mut self, polled: &PollResult) {
        let entries = polled.batches.iter().flat_map(|(start, batch)| {
            workload::entries(0, 0, batch).into_iter().filter(move |(offset, _)| offset >= start)
        });
        for (_, number) in entries {
            self.read.insert(number);
            if polled.is_committed {
                self.committed = number;
                self.consumer_pause.end();
            }
        }
    }
}

/// Opens TCP connections, except to some addresses.
#[derive(Default)]
struct Firewall {
    /// Each is `host:port`, without the brackets of IPv6.
    blocked: OnceLock<BTreeSet<String>>,
}

impl Connector for Firewall {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        if self.blocked.get().is_some_and(|all| all.contains(&address.replace(['[', ']'], ""))) {
            return Box::pin(std::future::ready(Err(io::ErrorKind::ConnectionRefused.into())));
        }
        TcpConnector.connect(address)
    }
}
