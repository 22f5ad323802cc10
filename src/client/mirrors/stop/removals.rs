//! What a stop removes here, as the partitions' leaders count it: the records of open
//! transactions, and those past the retention. Also the transactions that it tears apart.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::messages::count_stop_removals_response::{
    PartitionRemoval, StopRemovals, TornTransaction,
};
use serde_json::{Value, json};

use crate::mirrors::admin::MirrorAdmin;
use crate::mirrors::count::Count;
use crate::mirrors::problems::some_of;
use crate::mirrors::rows::PartitionRow;

/// Longer than a broker waits for the leaders, which it queries twice.
const DEADLINE: Duration = Duration::from_secs(12);

/// The leaders' figures.
#[derive(Default)]
pub struct Removals {
    partitions: BTreeMap<String, BTreeMap<i32, PartitionRemoval>>,
    /// By producer id.
    torn: BTreeMap<i64, Vec<TornTransaction>>,
    errors: Vec<String>,
}

impl From<StopRemovals> for Removals {
    fn from(found: StopRemovals) -> Removals {
        let mut removals = Removals { errors: found.errors, ..Removals::default() };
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
    /// Has the leaders count, before a stop or after it. Only the `running` topics get a figure
    /// for retention: in those that were stopped earlier, it has been at work since.
    pub async fn count(
        admin: &MirrorAdmin,
        mirror: &str,
        topics: &BTreeSet<&str>,
        running: &BTreeSet<&str>,
    ) -> Removals {
        if topics.is_empty() {
            return Removals::default();
        }
        let failed = |error| StopRemovals { errors: vec![error], ..StopRemovals::default() };
        let mut found =
            match tokio::time::timeout(DEADLINE, admin.check_stop(mirror, topics)).await {
                Ok(Ok(found)) => found,
                Ok(Err(error)) => failed(format!("{error:#}")),
                Err(_) => failed("the cluster does not answer".to_owned()),
            };
        for it in found.partitions.iter_mut().filter(|it| !running.contains(&*it.topic_name)) {
            it.records_expired = -1;
        }
        found.into()
    }

    fn of(&self, row: &PartitionRow) -> Option<&PartitionRemoval> {
        self.partitions.get(&row.topic)?.get(&row.partition)
    }

    /// The producers whose transactions are known to be open at the end of a partition's copy.
    pub fn producers(&self, row: &PartitionRow) -> impl Iterator<Item = i64> {
        self.of(row).into_iter().flat_map(|it| &it.aborted_transactions).map(|it| it.producer_id)
    }

    /// The records of those transactions. The stop has stored the producers `recorded`; retention
    /// may have deleted all of their records since.
    pub fn aborted(&self, row: &PartitionRow, recorded: &[i64]) -> Count {
        let Some(found) = self.of(row) else { return Count::AtLeast(0) };
        let transactions = &found.aborted_transactions;
        let counted: BTreeSet<i64> = self.producers(row).collect();
        let is_exact = transactions.iter().all(|it| !it.is_minimum)
            && recorded.iter().all(|id| counted.contains(id));
        Count::new(transactions.iter().map(|it| it.records).sum(), is_exact)
    }

    /// The offsets that retention deletes once it applies.
    pub fn expired(&self, row: &PartitionRow) -> Count {
        let count = |it: &PartitionRemoval| Count::new(it.records_expired, !it.is_expired_minimum);
        self.of(row).map_or(Count::Unknown, count)
    }

    /// A line for each producer with a torn transaction, and one if a count has failed.
    pub fn warnings(&self) -> Vec<String> {
        let torn = self.torn.iter().map(|(producer, commits)| {
            let (is_certain, committed, aborted) = summary(commits);
            let is = if is_certain { "is" } else { "may be" };
            format!(
                "a transaction of producer id {producer} {is} torn by the stop: committed in {}, \
                 and aborted in {}. If its application repeats it, the committed part is there \
                 twice; if not, the aborted part is missing.",
                some_of(&committed),
                some_of(&aborted)
            )
        });
        let error = self.errors.first().map(|error| {
            format!(
                "aborted records, torn transactions and what retention deletes may be missing \
                 from this summary: {error}"
            )
        });
        torn.chain(error).collect()
    }

    /// The torn transactions for scripts.
    pub fn torn_json(&self) -> Value {
        let torn = self.torn.iter().map(|(producer, commits)| {
            let (is_certain, committed, aborted) = summary(commits);
            json!({
                "producerId": producer,
                "certain": is_certain,
                "committedIn": committed,
                "abortedIn": aborted,
            })
        });
        torn.collect()
    }
}

/// Whether a producer's transaction is certainly torn, where it is committed and where aborted.
fn summary(commits: &[TornTransaction]) -> (bool, Vec<&str>, Vec<&str>) {
    let committed: BTreeSet<&str> = commits.iter().map(|it| it.committed_in.as_str()).collect();
    let aborted = commits.iter().flat_map(|it| &it.aborted_in).map(String::as_str);
    let aborted: BTreeSet<&str> = aborted.collect();
    (commits.iter().any(|it| it.is_certain), Vec::from_iter(committed), Vec::from_iter(aborted))
}
