//! Finds out whether mirrored groups have members at the source, for an automatic failover. Unlike
//! a drain's check, it still queries the remaining brokers while others are down.

use futures_util::future::join_all;
use mirror::automatic_failover::Members;
use mirror::patterns::TopicPatterns;
use tokio::time::timeout_at;

use super::{SourceChecker, Topics};
use crate::mirrors::error::Error;
use crate::mirrors::source::allowance::Allowance;

impl SourceChecker<'_> {
    /// Queries every broker of the source about the groups that read the running topics.
    pub(in crate::mirrors) async fn members(&self) -> Members {
        self.find_members().await.unwrap_or_else(|error| {
            tracing::debug!(mirror = %self.shared.name, %error, "could not list group members");
            if is_outage(&error) { Members::SourceFailing } else { Members::Hidden }
        })
    }

    async fn find_members(&self) -> Result<Members, Error> {
        let image = self.host.image();
        let config = image.mirror_config(&self.shared.name)?;
        let included = TopicPatterns::new(&config.groups_include, &config.groups_exclude)?;
        let topics: Topics =
            image.active_topics(&self.shared.name).map(|it| (it.name.clone(), it.id)).collect();
        let metadata = self.metadata(Some(&topics)).await?;
        let allowance = Allowance::of(&self.client);
        let queries = Vec::from_iter(metadata.brokers.iter().map(|broker| {
            let query = self.groups_of(broker.node_id, &included, &metadata, &topics, &allowance);
            timeout_at(self.until, query)
        }));
        let mut failure = None;
        for result in join_all(queries).await {
            match result.unwrap_or(Err(Error::GroupsTimedOut)) {
                Ok(groups) if groups.iter().any(|group| group.has_members) => {
                    return Ok(Members::Present);
                }
                Ok(_) => {}
                Err(error) => failure = Some(error),
            }
        }
        let mut partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
        if partitions.any(|partition| partition.leader_id < 0) {
            return Ok(Members::SourceFailing);
        }
        failure.map_or(Ok(Members::Absent), Err)
    }
}

/// Whether an error shows that brokers are down, rather than that they refuse the mirror.
fn is_outage(error: &Error) -> bool {
    use net::Error::{Disconnected, Io, TimedOut, UnknownBroker, Unreachable};
    if let Error::Network(cause) = error {
        return matches!(
            **cause,
            Io(_)
                | Unreachable { .. }
                | Disconnected { .. }
                | TimedOut { .. }
                | UnknownBroker { .. }
        );
    }
    matches!(error, Error::GroupsTimedOut | Error::SourceUnreachable | Error::SourceTimedOut)
        || matches!(error, Error::GroupsNotListedForCheck(code) if code.is_retriable())
}
