//! One process of the application, which works as Kafka Streams does with `exactly_once_v2`. Each
//! of its tasks either copies inputs to a repartition topic, or counts the records of that topic
//! in a changelog. One transaction covers all its tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use actors::runtime::entropy::Entropy;
use protocol::control::TransactionEnd;
use protocol::error_code::ErrorCode;
use protocol::ids::TopicPartition;
use tokio::time::{Instant, sleep, timeout};

use super::clusters::{COPIES, COUNTS, STATUS};
use super::history::{Commit, History, Transaction, Value};
use super::story::StoryEvent;
use crate::harness::clients::transactional_producer::{Member, Output};
use crate::harness::mirroring::clients::GROUP;
use crate::harness::mirroring::connection::{Connection, Producer};
use crate::harness::mirroring::group_requests::is_loss_of_membership;
use crate::harness::mirroring::site::{Records, TOPIC};

pub const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(300);
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(2);

/// What the instances share with the story.
#[derive(Default)]
pub struct Shared {
    pub history: History,
    /// The inputs from this offset on count as not yet written, so that the story sets the pace.
    pub input_end: i64,
    /// Whether each transaction is aborted, instead of a few.
    pub aborts_all: bool,
    /// Whether each transaction also writes to the compacted topic.
    pub writes_status: bool,
    /// For each task, the offset up to which its work is known to be committed.
    pub progress: BTreeMap<TopicPartition, i64>,
    /// The instance that has last restored each task.
    owners: BTreeMap<TopicPartition, String>,
}

pub struct Task {
    position: i64,
    count: u64,
}

pub struct Instance {
    pub connection: Connection,
    pub random: Entropy,
    pub shared: Arc<Mutex<Shared>>,
    /// `None` if its tasks are fixed, so that only its transactional id fences it.
    pub member: Option<Member>,
    pub assigned: BTreeSet<TopicPartition>,
    /// The assigned tasks whose state is restored.
    pub tasks: BTreeMap<TopicPartition, Task>,
}

impl Instance {
    pub async fn run(mut self) {
        let mut producer = Producer::start(self.connection.clone()).await;
        let mut heartbeat_at = Instant::now();
        loop {
            if Instant::now() >= heartbeat_at {
                self.send_heartbeat().await;
                heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
            }
            // A task that waits for another's transaction must not cost the membership.
            _ = timeout(HEARTBEAT_INTERVAL, Box::pin(self.restore_tasks())).await;
            let inputs = Box::pin(self.poll()).await;
            if !inputs.is_empty()
                && let Err(code) = Box::pin(self.process(&mut producer, inputs)).await
            {
                assert!(is_fencing(code), "{code:?} is fatal to {}", self.connection.name);
                self.record(StoryEvent::ProducerFenced);
                self.tasks.clear();
                producer = Producer::start(self.connection.clone()).await;
            }
            for (input, task) in &self.tasks {
                let mut shared = self.shared();
                let progress = shared.progress.entry(input.clone()).or_default();
                *progress = task.position.max(*progress);
            }
            sleep(Duration::from_millis(self.random.next_u64() % 80)).await;
        }
    }

    fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap()
    }

    fn record(&self, event: StoryEvent) {
        self.shared().history.events.insert(event);
    }

    /// No heartbeat is sent during a transaction, so a long one turns this instance into a zombie.
    async fn send_heartbeat(&mut self) {
        let Some(member) = &mut self.member else { return };
        self.connection.send_heartbeat(member, &[TOPIC, COPIES], &mut self.assigned).await;
        self.tasks.retain(|input, _| self.assigned.contains(input));
    }

    async fn restore_tasks(&mut self) {
        for input in &self.assigned {
            if self.tasks.contains_key(input) {
                continue;
            }
            let position = self.connection.stable_offset(GROUP, input).await;
            let mut count = 0;
            if input.topic.as_str() == COPIES {
                let changelog = TopicPartition::new(COUNTS, input.partition.0);
                let end = self.connection.end_offset(&changelog).await;
                let records = self.connection.read_all(&changelog).await;
                let last = records.into_iter().rfind(|(offset, _)| *offset < end);
                count = last.map_or(0, |(_, value)| Value::decode(value).count);
            }
            self.connection.note(&format!("resumes {input} at {position} with the count {count}"));
            self.tasks.insert(input.clone(), Task { position, count });
            let previous =
                self.shared().owners.insert(input.clone(), self.connection.name.clone());
            if position > 0 && previous.is_some_and(|name| name != self.connection.name) {
                self.record(StoryEvent::TaskMoved);
            }
        }
    }

    async fn poll(&mut self) -> BTreeMap<TopicPartition, Records> {
        let input_end = self.shared().input_end;
        let mut inputs = BTreeMap::new();
        for (input, task) in &mut self.tasks {
            let end = match input.topic.as_str() {
                TOPIC => input_end,
                _ => self.connection.log(input).await.last_stable_offset().0,
            };
            if task.position < end {
                let (mut records, next) = self.connection.fetch(input, task.position).await;
                records.retain(|offset, _| *offset < end);
                task.position = next.min(end);
                inputs.extend((!records.is_empty()).then(|| (input.clone(), records)));
            }
        }
        inputs
    }

    /// Adds a transaction to the history, and returns its number and its records.
    fn transform(&mut self, inputs: &BTreeMap<TopicPartition, Records>) -> (u64, Vec<Output>) {
        let transaction = u64::try_from(self.shared().history.transactions.len()).unwrap() + 1;
        let mut outputs = Vec::new();
        for (origin, records) in inputs {
            let task = self.tasks.get_mut(origin).unwrap();
            for input in records.values().map(|value| Value::decode(*value).input) {
                let (topic, index) = if origin.topic.as_str() == TOPIC {
                    (COPIES, i32::from(input % 2 == 1))
                } else {
                    task.count += 1;
                    (COUNTS, origin.partition.0)
                };
                let value = Value { transaction, count: task.count, input };
                outputs.push(Output::new(topic, index, value.encode()));
            }
        }
        let entry = Transaction { outputs: outputs.clone(), ..Default::default() };
        self.shared().history.transactions.insert(transaction, entry);
        if self.shared().writes_status {
            outputs.push(Output {
                key: Some(transaction),
                ..Output::new(STATUS, 0, 2 * transaction)
            });
        }
        (transaction, outputs)
    }

    /// Runs one transaction. After an error, the producer is unusable.
    async fn process(
        &mut self,
        producer: &mut Producer,
        inputs: BTreeMap<TopicPartition, Records>,
    ) -> Result<(), ErrorCode> {
        let (number, outputs) = self.transform(&inputs);
        let with_position = |input: TopicPartition| (input.clone(), self.tasks[&input].position);
        let offsets: Vec<_> = inputs.into_keys().map(with_position).collect();
        let values: Vec<_> = outputs.iter().map(|output| output.value).collect();
        self.connection.note(&format!("transaction {number} has {values:?} and {offsets:?}"));
        let aborts = self.shared().aborts_all || self.random.next_u64().is_multiple_of(12);
        match self.write(producer, &outputs, &offsets).await {
            Ok(()) if !aborts => return self.commit(producer, number).await,
            Ok(()) | Err(ErrorCode::RequestTimedOut | ErrorCode::IllegalGeneration) => {}
            Err(code) if is_loss_of_membership(code) => {
                self.record(StoryEvent::ZombieRefused);
            }
            Err(code) => return Err(code),
        }
        self.tasks.clear();
        producer.end(TransactionEnd::Abort).await
    }

    async fn write(
        &self,
        producer: &mut Producer,
        outputs: &[Output],
        offsets: &[(TopicPartition, i64)],
    ) -> Result<(), ErrorCode> {
        let request_size =
            if self.random.next_u64().is_multiple_of(3) { 2 } else { outputs.len() };
        for chunk in outputs.chunks(request_size) {
            let Ok(result) = timeout(DELIVERY_TIMEOUT, Box::pin(producer.send(chunk))).await
            else {
                self.connection.disconnect();
                return Err(ErrorCode::RequestTimedOut);
            };
            result?;
        }
        producer.send_offsets(self.member.as_ref(), offsets).await
    }

    async fn commit(&self, producer: &mut Producer, number: u64) -> Result<(), ErrorCode> {
        let set =
            |commit| self.shared().history.transactions.get_mut(&number).unwrap().commit = commit;
        let id = producer.id;
        set(Commit::Requested);
        producer.end(TransactionEnd::Commit).await?;
        set(Commit::Acknowledged);
        self.connection.note(&format!("transaction {number} is committed"));
        // A failover changes the id too.
        let has_ended = self
            .shared()
            .history
            .events
            .iter()
            .any(|event| matches!(event, StoryEvent::Ending(_)));
        if producer.id != id && !has_ended {
            self.record(StoryEvent::EpochsExhausted);
        }
        Ok(())
    }
}

/// Whether Kafka Streams recovers from this error with a new producer.
pub fn is_fencing(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::ProducerFenced
            | ErrorCode::InvalidProducerEpoch
            | ErrorCode::InvalidProducerIdMapping
    )
}
