//! CountStopRemovals: the partitions' leaders count the records that a stop removes, or has
//! removed. If they find aborted transactions, they then search their logs for commits of the same
//! ones. Changes nothing, and never contacts the source.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use mirror::problem::Problem;
use mirror::removal::{AbortedPart, Certainty};
use protocol::ids::{NodeId, Offset, ProducerEpoch, ProducerId, TimestampMs, TopicIdPartition};
use protocol::messages::count_stop_removals_response::{
    AbortedMirrorTransaction, PartitionRemoval, StopRemovals, TornTransaction,
};
use protocol::messages::scan_mirror_logs_request::SoughtTransaction;
use protocol::messages::{
    CountStopRemovalsRequest, CountStopRemovalsResponse, ScanMirrorLogsRequest,
    ScanMirrorLogsResponse,
};
use raft::{MetadataImage, MirrorRole};
use tokio::time::Instant;

use super::describe;
use crate::api::merging;
use crate::host::leader_client;
use crate::partition::mirror::removal::MirrorLog;
use crate::request::broker::Broker;
use crate::runtime::join::join_many;

/// How long a leader reads its logs for one request.
const READ_TIME: Duration = Duration::from_secs(2);

/// Timeout for the response of a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// The search for a commit begins this long before the transaction's oldest aborted record: its
/// other records may be older, and the producer's clock ahead of the source's.
const SEARCH_MARGIN_MS: i64 = 5_000;

/// Handles a CountStopRemovals request.
pub async fn count(
    broker: &Broker,
    request: CountStopRemovalsRequest,
) -> CountStopRemovalsResponse {
    let CountStopRemovalsRequest { mirror_name: mirror, topic_names } = request;
    let topics = merging::names(topic_names);
    let count = ScanMirrorLogsRequest { mirror: mirror.clone(), topics, transactions: Vec::new() };
    let mut removals = query_leaders(broker, count).await;
    let transactions: Vec<_> =
        removals.partitions.iter().flat_map(transactions_to_search_for).collect();
    if !transactions.is_empty() {
        // A transaction may also be committed in a topic that is not stopped with these.
        let image = broker.host.image();
        let topics = image.mirror_topics(&mirror).map(|topic| topic.name.to_string()).collect();
        let found =
            query_leaders(broker, ScanMirrorLogsRequest { mirror, topics, transactions }).await;
        removals.torn_transactions = found.torn_transactions;
        removals.errors.extend(found.errors);
    }
    removals.errors.sort_unstable();
    removals.errors.dedup();
    CountStopRemovalsResponse { removals, ..CountStopRemovalsResponse::default() }
}

/// Handles a ScanMirrorLogs request.
pub async fn scan(broker: &Broker, request: ScanMirrorLogsRequest) -> ScanMirrorLogsResponse {
    ScanMirrorLogsResponse {
        error_code: 0,
        removals: Box::pin(scan_local_logs(broker, request)).await,
    }
}

fn transactions_to_search_for(
    partition: &PartitionRemoval,
) -> impl Iterator<Item = SoughtTransaction> {
    let counted =
        partition.aborted_transactions.iter().filter(|transaction| transaction.records > 0);
    counted.map(|transaction| SoughtTransaction {
        partition: format!("{}-{}", partition.topic_name, partition.partition_index),
        producer_id: transaction.producer_id,
        producer_epoch: transaction.producer_epoch,
        first_timestamp: transaction.first_timestamp,
        last_timestamp: transaction.last_timestamp,
    })
}

async fn query_leaders(broker: &Broker, scan: ScanMirrorLogsRequest) -> StopRemovals {
    let image = broker.host.image();
    let found = scan.topics.iter().filter_map(|name| image.topics.by_name(name));
    let leaders: BTreeSet<Option<NodeId>> = found
        .flat_map(|topic| topic.partitions.values().map(|partition| partition.leader))
        .collect();
    let requests = leaders.into_iter().map(|leader| query_leader(broker, leader, &scan));
    let mut all = StopRemovals::default();
    for response in join_all(requests).await {
        match response {
            Ok(StopRemovals { errors, partitions, torn_transactions }) => {
                all.errors.extend(errors);
                all.partitions.extend(partitions);
                all.torn_transactions.extend(torn_transactions);
            }
            Err(error) => all.errors.push(error.encode()),
        }
    }
    all
}

async fn query_leader(
    broker: &Broker,
    leader: Option<NodeId>,
    scan: &ScanMirrorLogsRequest,
) -> Result<StopRemovals, Problem> {
    let leader = leader.ok_or(Problem::CountLacksLeader)?;
    let leads = |image: &MetadataImage| leader_client::leads_any(image, leader, &scan.topics);
    let called =
        leader_client::call(&broker.host, leader, scan.clone().into(), LEADER_TIMEOUT, leads);
    let response = ScanMirrorLogsResponse::try_from(called.await.map_err(Problem::other)?);
    Ok(response.map_err(Problem::other)?.removals)
}

/// A partition that this broker leads.
struct LedPartition {
    topic: String,
    index: i32,
    log: MirrorLog,
    /// The log start at the stop, or the current one if the partition has not stopped yet. It is
    /// `None` if another broker was the leader at the stop.
    start: Option<Offset>,
    /// The log end at the same time.
    end: Offset,
}

async fn scan_local_logs(broker: &Broker, scan: ScanMirrorLogsRequest) -> StopRemovals {
    let image = broker.host.image();
    let deadline = Instant::now() + READ_TIME;
    let names: BTreeSet<&str> = scan.topics.iter().map(String::as_str).collect();
    let mut led = Vec::new();
    for topic in image.mirror_topics(&scan.mirror).filter(|topic| names.contains(&*topic.name)) {
        let partitions = topic.led_by(broker.host.node_id());
        led.extend(
            partitions
                .map(|(id, partition)| led_partition(broker, id, topic.mirror_role(partition))),
        );
    }
    let led = join_many(led).await;
    broker
        .host
        .mirror_permits
        .record_counts
        .run(net::BudgetOwner::Process, move || read_logs(led, &scan, deadline))
        .await
        .unwrap_or_else(|| StopRemovals {
            errors: vec![Problem::CountInterrupted.encode()],
            ..StopRemovals::default()
        })
}

/// Counts the removed records of each log or, if `scan` names transactions, searches for their
/// commits. A partition is `None` if its leader is not ready. Blocks on the disk.
fn read_logs(
    led: Vec<Option<LedPartition>>,
    scan: &ScanMirrorLogsRequest,
    deadline: Instant,
) -> StopRemovals {
    let mut removals = StopRemovals::default();
    let mut sought = Sought::new();
    for transaction in &scan.transactions {
        sought.entry(ProducerId(transaction.producer_id)).or_default().push(transaction);
    }
    let oldest = scan.transactions.iter().map(|transaction| transaction.first_timestamp).min();
    for partition in led {
        let result = match (partition, oldest) {
            (None, _) => Err(Problem::CountLeaderNotReady),
            (Some(partition), None) => partition.count(deadline, &mut removals),
            (Some(partition), Some(oldest)) => {
                partition.search(&sought, oldest, deadline, &mut removals)
            }
        };
        removals.errors.extend(result.err().as_ref().map(Problem::encode));
    }
    removals.errors.dedup();
    removals
}

async fn led_partition(
    broker: &Broker,
    id: TopicIdPartition,
    role: MirrorRole,
) -> Option<LedPartition> {
    let partition = broker
        .partitions
        .get(&id)
        .filter(|handle| handle.shared().is_current(&broker.host.image()))?;
    let view = partition.shared().view()?;

    let (start, end) = match role {
        MirrorRole::Stopped { stop, .. } => {
            match describe::current_report(&partition, &broker.host.image()).await?.offsets_at_stop
            {
                Some(offsets) => (Some(offsets.start), offsets.end),
                None => (None, stop.last_mirrored_offset.next().max(Offset::ZERO)),
            }
        }
        MirrorRole::Mirroring { .. } | MirrorRole::Ordinary { .. } => {
            (Some(view.log_start()), view.log_end())
        }
    };

    let topic = partition.shared().topic.to_string();
    let index = id.partition.0;
    let log = MirrorLog::new(&broker.host, view);
    Some(LedPartition { topic, index, log, start, end })
}

/// The aborted transactions of each producer.
type Sought<'a> = BTreeMap<ProducerId, Vec<&'a SoughtTransaction>>;

impl LedPartition {
    fn count(self, deadline: Instant, removals: &mut StopRemovals) -> Result<(), Problem> {
        let removal =
            self.log.stop_removal(self.start, self.end, deadline).map_err(Problem::other)?;
        let aborted = removal.aborted.into_iter().map(|(producer, (epoch, records))| {
            let (first, last) = records.times.unwrap_or((TimestampMs::NONE, TimestampMs::NONE));
            AbortedMirrorTransaction {
                producer_id: producer.0,
                producer_epoch: epoch.0,
                records: records.count,
                is_minimum: records.is_minimum,
                first_timestamp: first.0,
                last_timestamp: last.0,
            }
        });
        removals.partitions.push(PartitionRemoval {
            topic_name: self.topic,
            partition_index: self.index,
            records_expired: removal.expired,
            is_expired_minimum: self.start.is_none(),
            aborted_transactions: aborted.collect(),
        });
        Ok(())
    }

    fn search(
        self,
        sought: &Sought<'_>,
        oldest: i64,
        deadline: Instant,
        removals: &mut StopRemovals,
    ) -> Result<(), Problem> {
        let name = format!("{}-{}", self.topic, self.index);
        let mut torn: BTreeMap<ProducerId, (Certainty, BTreeSet<&String>)> = BTreeMap::new();
        let bounds = (TimestampMs(oldest.saturating_sub(SEARCH_MARGIN_MS).max(0)), self.end);
        let is_sought = |producer| sought.contains_key(&producer);
        let searched = (Instant::now() < deadline).then(|| {
            self.log.each_commit(bounds, deadline, is_sought, |producer, commit| {
                let elsewhere = sought[&producer].iter().filter(|other| other.partition != name);
                for transaction in elsewhere {
                    let part = AbortedPart {
                        epoch: ProducerEpoch(transaction.producer_epoch),
                        first: TimestampMs(transaction.first_timestamp),
                        last: TimestampMs(transaction.last_timestamp),
                    };
                    if let Some(certainty) = commit.ends(&part) {
                        let found = torn.entry(producer).or_insert((certainty, BTreeSet::new()));
                        found.0 = found.0.max(certainty);
                        found.1.insert(&transaction.partition);
                    }
                }
            })
        });
        removals.torn_transactions.extend(torn.into_iter().map(|(producer, found)| {
            TornTransaction {
                producer_id: producer.0,
                is_certain: found.0 == Certainty::Certain,
                committed_in: name.clone(),
                aborted_in: found.1.into_iter().cloned().collect(),
            }
        }));
        match searched.transpose().map_err(Problem::other)? {
            Some(true) => Ok(()),
            Some(false) | None => Err(Problem::other("the search for commits took too long")),
        }
    }
}
