//! The clients of `--check`: for each partition of a temporary topic, an idempotent producer with
//! acks=all and a consumer. They record what they observe, and judge nothing.

use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use client::admin::Admin;
use client::admin::topics::new_topic;
use client::settings::ClientSettings;
use client::topic::{self, Isolation, PartitionReader, Topic};
use futures_util::future::try_join_all;
use net::task;
use protocol::batch::BatchBuilder;
use protocol::error_code::ErrorCode;
use protocol::ids::{ProducerEpoch, ProducerId, Sequence};
use protocol::messages::create_topics_request::CreatableTopic;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::verdict::Verdict;
use crate::chaos::processes::CLIENT_ID;
use crate::workload::{WorkloadEntry, WorkloadHistory, WorkloadWriter, entries, read_back};

const BATCH_RECORDS: u8 = 2;
/// Values are not padded.
const VALUE_BYTES: usize = 0;
/// Between the batches of a partition, and between attempts.
const PAUSE: Duration = Duration::from_millis(20);
/// How long a cluster without faults may refuse a request.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Dropping it ends the clients.
pub struct Workload {
    bootstrap: String,
    settings: ClientSettings,
    name: String,
    finishing: CancellationToken,
    partitions: Vec<AbortOnDropHandle<(i32, WorkloadHistory)>>,
    _leader_trackers: [AbortOnDropHandle<()>; 2],
}

impl Workload {
    /// Creates the topic, with two leaders on each broker, and starts the clients.
    pub async fn start(status: &chaos_api::Status, settings: ClientSettings) -> Result<Workload> {
        let bootstrap: Vec<String> =
            status.nodes.iter().filter_map(|node| node.address.clone()).collect();
        ensure!(!bootstrap.is_empty(), "--check needs the URL of a process with a broker");
        let bootstrap = bootstrap.join(",");
        let admin = Admin::fail_fast(settings.client(&bootstrap));
        let brokers = i16::try_from(admin.brokers().await?.len())?;
        let (id, epoch) = admin.producer_id().await?;
        let name = format!("{CLIENT_ID}-{:08x}", RandomState::new().hash_one(0) >> 32);
        let definition = durable_topic(&name, brokers);
        let count = definition.num_partitions;
        let writing = Topic::create(admin.client(), definition).await?;
        // On the producers' connections, long polls would delay the writes.
        let reading = Topic::find(&settings.client(&bootstrap), &name, count).await?;
        let finishing = CancellationToken::new();
        let mut partitions = Vec::new();
        for partition in 0..count {
            let writer = WorkloadWriter::new(&writing, partition, VALUE_BYTES);
            let producer = Producer { writer, id, epoch, sequence: Sequence(0) };
            let observing = task::spawn(observe(producer, reading.clone(), finishing.clone()));
            partitions.push(AbortOnDropHandle::new(observing));
        }
        let trackers = [writing, reading]
            .map(|topic| AbortOnDropHandle::new(task::spawn(topic.track_leaders())));
        Ok(Workload {
            bootstrap,
            settings,
            name,
            finishing,
            partitions,
            _leader_trackers: trackers,
        })
    }

    /// Ends the clients and reads the topic back. Call it once all faults are undone.
    pub async fn finish(&mut self) -> Result<Verdict> {
        self.judge().await.with_context(|| format!("no verdict on topic {}", self.name))
    }

    async fn judge(&mut self) -> Result<Verdict> {
        self.finishing.cancel();
        let finished =
            timeout(RECOVERY_TIMEOUT, try_join_all(std::mem::take(&mut self.partitions)));
        let mut histories = finished.await.map_err(|_| {
            anyhow!("a partition still refuses writes {RECOVERY_TIMEOUT:?} after the last fault")
        })??;
        histories.sort_by_key(|(partition, _)| *partition);
        let client = self.settings.client(&self.bootstrap);
        let topic = Topic::find(&client, &self.name, i32::try_from(histories.len())?).await?;
        let mut verdict = Verdict::new(&self.name);
        for (partition, history) in histories {
            // The high watermark of a new leader may lag, which would look like a loss.
            let written = history.acknowledged.last().map_or(0, |(offset, _)| offset + 1);
            let log = read_back(&topic, partition, VALUE_BYTES, written).await?;
            verdict.add(partition, &history, &log);
        }
        Ok(verdict)
    }

    pub async fn delete_topic(&self) -> Result<()> {
        Ok(topic::delete(&self.settings.client(&self.bootstrap), &self.name).await?)
    }
}

/// Overrides every default of the cluster under which records may legitimately disappear.
fn durable_topic(name: &str, brokers: i16) -> CreatableTopic {
    let settings = [
        ("min.insync.replicas", if brokers > 1 { "2" } else { "1" }),
        ("unclean.leader.election.enable", "false"),
        ("cleanup.policy", "delete"),
        ("retention.ms", "-1"),
        ("retention.bytes", "-1"),
    ];
    new_topic(name, 2 * i32::from(brokers), brokers.min(3), &settings)
}

async fn observe(
    mut producer: Producer,
    reading: Topic,
    finishing: CancellationToken,
) -> (i32, WorkloadHistory) {
    let partition = producer.writer.partition;
    let mut consumed = Vec::new();
    tokio::select! {
        () = producer.run(&finishing) => {}
        () = consume(&reading, partition, &mut consumed) => {}
    }
    (partition, WorkloadHistory { consumed, ..producer.writer.history })
}

/// Follows the end of a partition for ever.
async fn consume(topic: &Topic, partition: i32, consumed: &mut Vec<WorkloadEntry>) {
    let mut reader = PartitionReader::new(topic, partition, 0..i64::MAX, Isolation::Uncommitted);
    loop {
        match topic.unless_leader_moves(partition, reader.next()).await {
            Some(Ok(Some(batch))) => consumed.extend(entries(partition, VALUE_BYTES, &batch)),
            // If the log was truncated below this position, the verdict shows dirty reads.
            _ => sleep(PAUSE).await,
        }
    }
}

/// Has one batch in flight.
struct Producer {
    writer: WorkloadWriter,
    id: ProducerId,
    epoch: ProducerEpoch,
    sequence: Sequence,
}

impl Producer {
    /// Ends with a batch that was sent after the last fault, and so marks the end of the log.
    async fn run(&mut self, finishing: &CancellationToken) {
        let mut is_last = false;
        while !is_last {
            is_last = finishing.is_cancelled();
            let began = Instant::now();
            while !self.write_batch().await {
                // Start a new sequence, as Kafka's producers do (KIP-360).
                self.epoch = ProducerEpoch(self.epoch.0.saturating_add(1));
                self.sequence = Sequence(0);
                sleep(Duration::from_secs(1)).await;
            }
            let history = &mut self.writer.history;
            history.longest_outage = history.longest_outage.max(began.elapsed());
            sleep(PAUSE).await;
        }
    }

    /// Repeats a new batch until it is acknowledged. False if the leader rejects its sequence
    /// number, as it does after losing the batches before it.
    async fn write_batch(&mut self) -> bool {
        let batch = BatchBuilder::new().producer(self.id, self.epoch, self.sequence);
        let batch = self.writer.next_batch(batch, BATCH_RECORDS);
        loop {
            let Err(error) = self.writer.send(&batch).await else {
                self.sequence = self.sequence.plus(BATCH_RECORDS.into());
                return true;
            };
            let code = error.code();
            if let Some(ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId) = code
            {
                return false;
            }
            sleep(PAUSE).await;
        }
    }
}
