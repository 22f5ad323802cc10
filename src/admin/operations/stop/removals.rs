//! What a stop removes here, as the partitions' leaders count it: the records of open
//! transactions, and those past the retention. Also the transactions that it tears apart.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mirror::problem::Problem;
use protocol::messages::count_stop_removals_response::{
    PartitionRemoval, StopRemovals, TornTransaction,
};
use serde::Serialize;

use crate::admin::MirrorAdmin;
use crate::count::Count;
use crate::rows::PartitionRow;

/// Longer than a broker waits for the leaders, which it queries twice.
const TIMEOUT: Duration = Duration::from_secs(12);

/// The records that a stop removes, as the partitions' leaders have counted them.
#[derive(Default)]
pub struct Removals {
    partitions: BTreeMap<String, BTreeMap<i32, PartitionRemoval>>,
    /// By producer id.
    torn: BTreeMap<i64, Vec<TornTransaction>>,
    /// Why some figures are missing.
    pub errors: Vec<Problem>,
}

/// A producer's transaction that is committed in some partitions and aborted in others.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TornSummary<'a> {
    pub producer_id: i64,
    #[serde(rename = "certain")]
    pub is_certain: bool,
    pub committed_in: Vec<&'a str>,
    pub aborted_in: Vec<&'a str>,
}

impl From<StopRemovals> for Removals {
    fn from(found: StopRemovals) -> Removals {
        let errors = found.errors.iter().map(Problem::decode).collect();
        let mut removals = Removals { errors, ..Removals::default() };
        for partition in found.partitions {
            let topic = removals.partitions.entry(partition.topic_name.clone()).or_default();
            topic.insert(partition.partition_index, partition);
        }
        for torn in found.torn_transactions {
            removals.torn.entry(torn.producer_id).or_default().push(torn);
        }
        removals
    }
}

impl Removals {
    /// Asks the leaders to count, before a stop or after it. Only the `running` topics get a count
    /// of expired records: in topics that were stopped earlier, retention has already run.
    pub async fn count(
        admin: &MirrorAdmin,
        mirror: &str,
        topics: &BTreeSet<&str>,
        running: &BTreeSet<&str>,
    ) -> Removals {
        if topics.is_empty() {
            return Removals::default();
        }
        let mut found =
            match tokio::time::timeout(TIMEOUT, admin.count_stop_removals(mirror, topics)).await {
                Ok(Ok(found)) => found,
                Ok(Err(error)) => failed(format!("{error:#}")),
                Err(_) => failed("the cluster does not answer".to_owned()),
            };
        for partition in found
            .partitions
            .iter_mut()
            .filter(|partition| !running.contains(&*partition.topic_name))
        {
            partition.records_expired = -1;
        }
        found.into()
    }

    fn of(&self, row: &PartitionRow) -> Option<&PartitionRemoval> {
        self.partitions.get(&row.topic)?.get(&row.partition)
    }

    /// The producers whose transactions are known to be open at the end of a partition's copy.
    pub fn producers(&self, row: &PartitionRow) -> impl Iterator<Item = i64> {
        self.of(row)
            .into_iter()
            .flat_map(|removal| &removal.aborted_transactions)
            .map(|transaction| transaction.producer_id)
    }

    /// The number of records in those transactions. `recorded` are the producers that the stop has
    /// stored; retention may have deleted all of their records since.
    pub fn aborted(&self, row: &PartitionRow, recorded: &[i64]) -> Count {
        let Some(found) = self.of(row) else { return Count::AtLeast(0) };
        let transactions = &found.aborted_transactions;
        let counted: BTreeSet<i64> = self.producers(row).collect();
        let is_exact = transactions.iter().all(|transaction| !transaction.is_minimum)
            && recorded.iter().all(|id| counted.contains(id));
        let records = transactions.iter().map(|transaction| transaction.records).sum();
        Count::at_least(records).exact_if(is_exact)
    }

    /// The offsets that retention deletes once it applies.
    pub fn expired(&self, row: &PartitionRow) -> Count {
        self.of(row).map_or(Count::Unknown, |removal: &PartitionRemoval| {
            Count::at_least(removal.records_expired).exact_if(!removal.is_expired_minimum)
        })
    }

    /// The transactions that the stop tears apart, one for each producer.
    pub fn torn(&self) -> impl Iterator<Item = TornSummary<'_>> {
        self.torn.iter().map(|(producer_id, commits)| {
            let committed = commits.iter().map(|commit| commit.committed_in.as_str());
            let aborted = commits.iter().flat_map(|commit| &commit.aborted_in).map(String::as_str);
            TornSummary {
                producer_id: *producer_id,
                is_certain: commits.iter().any(|commit| commit.is_certain),
                committed_in: committed.collect::<BTreeSet<_>>().into_iter().collect(),
                aborted_in: aborted.collect::<BTreeSet<_>>().into_iter().collect(),
            }
        })
    }
}

fn failed(error: String) -> StopRemovals {
    StopRemovals { errors: vec![Problem::other(error).encode()], ..StopRemovals::default() }
}
