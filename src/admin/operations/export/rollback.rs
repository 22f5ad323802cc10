//! Stops topics again after a failed export, so that they are writable as before.

use std::time::Duration;

use client::Result;
use client::topic::{Isolation, Topic};

use crate::admin::{MirrorAdmin, TopicOutcome};
use crate::request::{TopicRequest, TopicSelector};

/// How long a topic may take to report its open transactions.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// What has become of the topics that were writable before a failed export.
#[derive(Debug, Default)]
pub struct Rollback {
    /// The topics that stay read-only, because a transaction may be open in them. A stop would
    /// abort that transaction, even if its commit was acknowledged.
    pub read_only: Vec<String>,
    /// The topics whose stop was requested.
    pub stopped: Vec<String>,
    pub failure: Option<StopFailure>,
}

/// Why topics could not be stopped again.
#[derive(Debug)]
pub enum StopFailure {
    Request(client::Error),
    /// The first topic that the cluster refused.
    Topic(TopicOutcome),
}

/// Stops those of the topics that are known to have no open transaction.
pub async fn roll_back(admin: &MirrorAdmin, mirror: &str, topics: Vec<String>) -> Rollback {
    let mut rollback = Rollback::default();
    for name in topics {
        let is_open = tokio::time::timeout(CHECK_TIMEOUT, has_open_transaction(admin, &name));
        if matches!(is_open.await, Ok(Ok(false))) {
            rollback.stopped.push(name);
        } else {
            rollback.read_only.push(name);
        }
    }
    if !rollback.stopped.is_empty() {
        let topics = TopicSelector::names(rollback.stopped.clone());
        rollback.failure = match admin.stop(&TopicRequest::new(mirror, &topics)).await {
            Ok(outcomes) => {
                let refused = outcomes.into_iter().find(|outcome| outcome.failure.is_some());
                refused.map(StopFailure::Topic)
            }
            Err(error) => Some(StopFailure::Request(error)),
        };
    }
    rollback
}

/// Whether a transaction is open in a partition that has a leader.
async fn has_open_transaction(admin: &MirrorAdmin, name: &str) -> Result<bool> {
    let topic = Topic::open(admin.client(), name).await?;
    for partition in topic.partitions() {
        let end = topic.end(partition, Isolation::Uncommitted).await?;
        if topic.end(partition, Isolation::Committed).await? < end {
            return Ok(true);
        }
    }
    Ok(false)
}
