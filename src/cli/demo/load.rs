//! The load: one writer per partition, each with one batch in flight. A write without a response
//! is not retried, so no value is written twice.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use client::topic::Topic;
use protocol::batch::BatchBuilder;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;

use crate::workload::{Entry, Writer};

/// Bytes of a value.
pub const VALUE_BYTES: usize = 1024;
/// Records per batch, in a burst and under steady load.
const BURST_RECORDS: u8 = 64;
const STEADY_RECORDS: u8 = 16;
/// Interval between batches of a partition under steady load.
const STEADY_PERIOD: Duration = Duration::from_millis(100);
/// Pause after a failed write.
const PAUSE: Duration = Duration::from_millis(50);

/// How fast the load writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// As fast as possible.
    Burst,
    /// One batch per interval.
    Steady,
    /// No more writes.
    Stopped,
}

/// What the load wrote and the cluster acknowledged, by partition.
pub type Acknowledged = BTreeMap<i32, Vec<Entry>>;

/// A running load.
#[derive(Debug)]
pub struct Load {
    pace: watch::Sender<Pace>,
    counters: Arc<Counters>,
    writers: BTreeMap<i32, JoinHandle<Vec<Entry>>>,
}

#[derive(Debug, Default)]
struct Counters {
    records: AtomicU64,
    bytes: AtomicU64,
}

impl Load {
    /// Starts writing to every partition of the topic, at full speed.
    pub fn start(topic: &Topic) -> Load {
        let pace = watch::Sender::new(Pace::Burst);
        let counters = Arc::<Counters>::default();
        let writers = topic.partitions().into_iter().map(|partition| {
            let writer = Writer::new(topic, partition, VALUE_BYTES);
            (partition, tokio::spawn(run(writer, pace.subscribe(), Arc::clone(&counters))))
        });
        Load { writers: writers.collect(), pace, counters }
    }

    /// Changes the pace.
    pub fn set_pace(&self, pace: Pace) {
        self.pace.send_replace(pace);
    }

    /// Records acknowledged so far.
    pub fn records(&self) -> u64 {
        self.counters.records.load(Ordering::Relaxed)
    }

    /// Bytes of batches acknowledged so far.
    pub fn bytes(&self) -> u64 {
        self.counters.bytes.load(Ordering::Relaxed)
    }

    /// Stops the load. Writes still without a response count as not acknowledged.
    pub async fn stop(self) -> Acknowledged {
        self.set_pace(Pace::Stopped);
        let mut acknowledged = Acknowledged::new();
        for (partition, writer) in self.writers {
            acknowledged.insert(partition, writer.await.expect("a writer does not panic"));
        }
        acknowledged
    }
}

/// Writes one partition, and returns what was acknowledged.
async fn run(
    mut writer: Writer,
    pace: watch::Receiver<Pace>,
    counters: Arc<Counters>,
) -> Vec<Entry> {
    let mut stopped = pace.clone();
    tokio::select! {
        () = write_until_stopped(&mut writer, &pace, &counters) => {}
        _ = stopped.wait_for(|pace| *pace == Pace::Stopped) => {}
    }
    writer.history.acknowledged
}

async fn write_until_stopped(
    writer: &mut Writer,
    pace: &watch::Receiver<Pace>,
    counters: &Counters,
) {
    let mut ticks = tokio::time::interval(STEADY_PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let pace = *pace.borrow();
        let records = match pace {
            Pace::Burst => BURST_RECORDS,
            Pace::Steady => {
                ticks.tick().await;
                STEADY_RECORDS
            }
            Pace::Stopped => return,
        };
        let batch = writer.next_batch(BatchBuilder::new(), records);
        if let Err(error) = writer.send(&batch).await {
            tracing::debug!(partition = writer.partition, %error, "a write failed");
            tokio::time::sleep(PAUSE).await;
            writer.topic.refresh().await;
            continue;
        }
        let bytes = u64::try_from(batch.bytes.len()).unwrap_or(u64::MAX);
        counters.records.fetch_add(records.into(), Ordering::Relaxed);
        counters.bytes.fetch_add(bytes, Ordering::Relaxed);
    }
}
