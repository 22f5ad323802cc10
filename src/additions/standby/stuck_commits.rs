//! Finds the forwarded commits that cannot end, because the source has lost their transactions.
//!
//! The standby learns the outcome of a forwarded commit from the markers that it copies. If those
//! never come, only a failover ends the transaction. A restore could neither copy its records nor
//! read the offsets of its groups.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::Result;
use client::admin::{Admin, transactions};
use operations::admin::MirrorAdmin;

/// The filter with which Heliograph lists the forwarded commits that await their outcome.
const AWAITING_SOURCE: &str = "AwaitingSource";

/// A commit that the source can still end takes far less time than this.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);

/// The topics in which such commits have records, or in which their groups' offsets wait for them.
pub async fn affected_topics(admin: &MirrorAdmin) -> Result<BTreeSet<String>> {
    let standby = admin.patient();
    let earlier = awaiting_source(&standby).await?;
    if earlier.is_empty() {
        return Ok(BTreeSet::new());
    }
    tokio::time::sleep(COMMIT_TIMEOUT).await;
    let mut stuck = awaiting_source(&standby).await?;
    stuck.retain(|producer, _| earlier.contains_key(producer));
    let mut topics: BTreeSet<_> = stuck.into_values().flatten().collect();
    if topics.remove(crate::backfill::OFFSETS_TOPIC) {
        for listing in standby.groups().await? {
            let group = standby.group(&listing.id).of_type(&listing.group_type);
            let pending = group.pending_partitions().await?;
            topics.extend(pending.iter().map(|id| id.topic.to_string()));
        }
    }
    Ok(topics)
}

/// The topics of the commits that await their outcome, by producer id and epoch.
async fn awaiting_source(standby: &Admin) -> Result<BTreeMap<(i64, i16), Vec<String>>> {
    let mut topics_by_producer = BTreeMap::new();
    for transaction in Box::pin(transactions::in_state(standby, AWAITING_SOURCE)).await? {
        let topics = transaction.topics.into_iter().map(|topic| topic.topic).collect();
        topics_by_producer.insert((transaction.producer_id, transaction.producer_epoch), topics);
    }
    Ok(topics_by_producer)
}
