//! Ends a standby: stops its topics and deletes its mirror. The copies stay as ordinary topics,
//! and the source is not needed.

use std::collections::{BTreeMap, BTreeSet};

use client::Result;
use mirror::MirroringState;
use mirror::problem::Problem;
use operations::admin::MirrorAdmin;
use operations::count::Count;
use operations::outcome::OperationError;
use operations::request::{TopicRequest, TopicSelector};
use operations::rows::PartitionRow;
use operations::stop;
use operations::stop::removals::Removals;
use operations::wait::{WaitOptions, WaitStatus};

use super::writers::Writers;
use crate::codes::StandbyNotice;
use crate::settings::{StoredSettings, alter};

/// Whether a copy has records that the source lacks. A topic gets the first of these that applies
/// to any of its partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Surplus {
    /// The source has lost the topic, or the end of its log.
    LostAtSource,
    /// Applications have written to the copy since a failover.
    WrittenHere,
    /// The copy still has old records that the source has deleted.
    DeletedAtSource,
    /// The copy is not following the source now.
    Unknown,
    None,
}

/// What a removal would leave behind, and whom it would harm.
pub struct RemovalPlan {
    mirror: String,
    /// Every topic of the mirror.
    pub copies: BTreeMap<String, Surplus>,
    /// The topics in which retention would delete records at once. It is suspended while a topic
    /// is mirrored.
    pub expiring: BTreeSet<String>,
    /// The running topics for which that could not be found out.
    uncounted: BTreeSet<String>,
    pub writers: Writers,
    bootstrap_port: Option<u16>,
    is_failing_back: bool,
}

impl Surplus {
    fn of(row: &PartitionRow) -> Surplus {
        let PartitionRow { destination, stop, .. } = row;
        let is_written = row.is(MirroringState::Stopped)
            && destination.end_offset > stop.failover.log_end_offset;
        let has_own_records = matches!(
            row.reason,
            Some(Problem::StartWouldRemoveRecords { .. } | Problem::NeverMirrored { .. })
        );
        if row.loss.is_some() || row.reason.as_ref().is_some_and(is_loss) {
            Surplus::LostAtSource
        } else if is_written || has_own_records {
            Surplus::WrittenHere
        } else if destination.delayed_deletion.is_some() || destination.gaps.is_some() {
            Surplus::DeletedAtSource
        } else if row.is(MirroringState::Mirroring) && row.lag.is_some() {
            Surplus::None
        } else {
            Surplus::Unknown
        }
    }
}

/// Only a mirror with a deletion delay records its losses, and only at its next sync.
fn is_loss(reason: &Problem) -> bool {
    if let Problem::FailedBeforeFailover { cause } = reason {
        return is_loss(cause);
    }
    matches!(
        reason,
        Problem::TopicDeleted
            | Problem::TopicRecreated { .. }
            | Problem::ClusterChanged { .. }
            | Problem::Diverged { .. }
            | Problem::KeysLostAtSource { .. }
    )
}

impl RemovalPlan {
    /// Changes nothing.
    pub async fn new(admin: &MirrorAdmin, mirror: &str) -> Result<RemovalPlan> {
        let writers = Writers::find(admin, mirror, |_| true).await?;
        let settings = StoredSettings::of(admin, mirror).await?.readable();
        let rows = admin.describe(Some(mirror)).await?;
        let mut copies = BTreeMap::new();
        for row in &rows {
            let surplus = copies.entry(row.topic.clone()).or_insert(Surplus::None);
            *surplus = Surplus::of(row).min(*surplus);
        }
        let running = rows.iter().filter(|row| !row.is(MirroringState::Stopped));
        let running: BTreeSet<_> = running.map(|row| row.topic.as_str()).collect();
        let removals = Removals::count(admin, mirror, &running, &running).await;
        if let Some(error) = removals.errors.first()
            && running.iter().any(|topic| copies[*topic] == Surplus::LostAtSource)
        {
            let message = format!("cannot find out what retention would delete: {error}");
            return Err(client::Error::Failed(message));
        }
        let expiring = rows.iter().filter(|row| removals.expired(row).minimum() > 0);
        let uncounted = rows.iter().filter(|row| {
            !removals.errors.is_empty()
                && running.contains(row.topic.as_str())
                && !matches!(removals.expired(row), Count::Exact(_))
        });
        let uncounted = uncounted.map(|row| row.topic.clone()).collect();
        Ok(RemovalPlan {
            mirror: mirror.to_owned(),
            copies,
            expiring: expiring.map(|row| row.topic.clone()).collect(),
            uncounted,
            writers,
            bootstrap_port: config::bootstrap_port(&settings),
            is_failing_back: rows.iter().any(PartitionRow::is_failing_back),
        })
    }

    /// The topics of one kind.
    pub fn topics(&self, surplus: Surplus) -> Vec<String> {
        let matching = self.copies.iter().filter(|(_, kind)| **kind == surplus);
        matching.map(|(topic, _)| topic.clone()).collect()
    }

    /// All reasons to refuse a removal that is not forced.
    pub fn refusals(&self) -> Vec<StandbyNotice> {
        let mut topics =
            [Surplus::LostAtSource, Surplus::Unknown].map(|surplus| self.topics(surplus)).concat();
        let mut unchecked = topics.clone();
        topics.retain(|topic| self.expiring.contains(topic));
        unchecked.retain(|topic| self.uncounted.contains(topic) && !self.expiring.contains(topic));

        let reasons = [
            self.bootstrap_port.map(|port| StandbyNotice::RemovalClosesPort { port: port.into() }),
            self.is_failing_back.then_some(StandbyNotice::RemovalEndsFailback),
            (!topics.is_empty()).then_some(StandbyNotice::RemovalExpiresLastCopy { topics }),
            (!unchecked.is_empty())
                .then_some(StandbyNotice::RemovalUnchecked { topics: unchecked }),
        ];
        self.writers.refusals().into_iter().chain(reasons.into_iter().flatten()).collect()
    }

    /// Removes the mirror, unless it returns reasons why some topics have not stopped.
    pub async fn apply(
        &self,
        admin: &MirrorAdmin,
        options: WaitOptions<WaitStatus>,
    ) -> Result<Vec<OperationError>> {
        let mirror = &self.mirror;
        if !self.copies.is_empty() {
            // A pattern does not stop the copies of deleted topics.
            let literals = self.copies.keys().cloned().collect();
            let everything = TopicSelector { literals, ..TopicSelector::parse(".*") };
            let request = TopicRequest::new(mirror, &everything);
            let failures = Box::pin(stop::run(admin, &request, options)).await?.outcome.failures;
            if !failures.is_empty() {
                return Ok(failures);
            }
        }
        if self.bootstrap_port.is_some() {
            alter(admin, mirror, vec![(config::BOOTSTRAP_PORT.to_owned(), None)]).await?;
        }
        admin.delete(mirror).await?;
        Ok(Vec::new())
    }
}
