//! Finds the forwarded commits that cannot end, because the source has lost their transactions.
//!
//! The standby learns the outcome of a forwarded commit from the markers that it copies. If those
//! never come, only a failover ends the transaction. A restore could neither copy its records nor
//! read the offsets of its groups.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::Result;
use client::admin::Admin;
use client::admin::transactions::{self, IfUnchecked};
use config::standby::TRANSACTIONAL_IDS;
use net::CoordinatorKind;
use operations::admin::MirrorAdmin;

use crate::settings::{read_list, waives_coordinator_check};

/// The filter with which Heliograph lists the forwarded commits that await their outcome.
const AWAITING_SOURCE: &str = "AwaitingSource";

/// A commit that the source can still end takes far less time than this.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);

/// The topics in which such commits have records, or in which their groups' offsets wait for them.
pub async fn affected_topics(admin: &MirrorAdmin, mirror: &str) -> Result<BTreeSet<String>> {
    let standby = admin.patient();
    // A commit can outlast the setting, so the transactions are listed even without it.
    let forwards = !read_list(&standby, mirror, TRANSACTIONAL_IDS).await?.is_empty();
    let must_check = forwards
        && !waives_coordinator_check(&standby, mirror, CoordinatorKind::Transaction).await?;
    let if_unchecked = if must_check { IfUnchecked::Fail } else { IfUnchecked::Proceed };

    let earlier = awaiting_source(&standby, if_unchecked).await?;
    if earlier.is_empty() {
        return Ok(BTreeSet::new());
    }
    tokio::time::sleep(COMMIT_TIMEOUT).await;
    let mut stuck = awaiting_source(&standby, if_unchecked).await?;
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
async fn awaiting_source(
    standby: &Admin,
    if_unchecked: IfUnchecked,
) -> Result<BTreeMap<(i64, i16), Vec<String>>> {
    let mut topics_by_producer = BTreeMap::new();
    let awaiting = transactions::in_state(standby, AWAITING_SOURCE, if_unchecked);
    for transaction in Box::pin(awaiting).await? {
        let topics = transaction.topics.into_iter().map(|topic| topic.topic).collect();
        topics_by_producer.insert((transaction.producer_id, transaction.producer_epoch), topics);
    }
    Ok(topics_by_producer)
}
