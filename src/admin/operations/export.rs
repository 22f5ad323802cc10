//! Starts topics, and saves the records that this discards. The steps run in an order that loses
//! no record, even if clients are still writing:
//!
//! 1. Start the topics so that nothing may be truncated. They take no writes from then on, and a
//!    partition that would have to truncate is blocked: it becomes FAILED with all its records.
//! 2. Save the records that those partitions would lose, except those that are copied again. A
//!    partition that is being copied can lose only older records, which its source never had.
//! 3. Once the records are durable, start the same topics so that they may be truncated.
//!
//! If the records cannot be saved, the topics are stopped again (`rollback`).

mod error;
pub mod file;
pub mod lost;
mod rollback;
mod saver;
pub mod sink;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::Result;
use client::wait::Wait;
use mirror::MirroringState;
use mirror::problem::Problem;
use protocol::ids::TopicPartition;

pub use self::error::Error;
use self::rollback::roll_back;
pub use self::rollback::{Rollback, StopFailure};
pub use self::saver::{ExportEvent, ExportPosition, Saved};
use self::saver::{Previews, Saver};
use self::sink::Sink;
use super::admin::{MirrorAdmin, TopicOutcome, TopicPreview};
use super::outcome::{OperationError, RecordedChange, TopicsOutcome, succeeded};
use super::request::{LocalRecordsPolicy, TopicRequest, TopicSelector};
use super::rows::{PartitionRow, Retries};
use super::start::{self, outcome_with_rewinds};

/// How long partitions may take to compare their log with the source's.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the first fetches are awaited. A slow source is no reason to fail the export.
const FIRST_FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the second start may take to reach every partition.
const TRUNCATION_TIMEOUT: Duration = Duration::from_secs(30);
/// Polling interval for states.
const PAUSE: Duration = Duration::from_millis(100);

/// The result of [`start`].
#[derive(Debug)]
pub struct Report {
    /// The outcome of the first start.
    pub outcome: TopicsOutcome,
    /// `None` if no topic was started.
    pub export: Option<Export>,
}

/// An export whose records are durable.
#[derive(Debug)]
pub struct Export {
    pub saved: Saved,
    /// Whether further records are removed without being saved, because they are copied again.
    pub has_records_copied_again: bool,
    pub truncation: Truncation,
}

/// What has happened to the saved records in the logs.
#[derive(Debug)]
pub enum Truncation {
    /// Nothing was discarded, because the source has lost more records during the export.
    Withheld,
    /// The records are discarded, except in these topics and partitions.
    Requested { refused: Vec<TopicOutcome>, still_blocked: Vec<PartitionRow> },
}

/// Why [`start`] has failed.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Client(#[from] client::Error),
    /// Nothing was discarded.
    #[error("the records were not saved: {cause}")]
    NotSaved { cause: SaveError, rollback: Box<Rollback> },
    /// Nothing was discarded, and the topics stay read-only. Clients may have left for the source,
    /// and the topics must not become writable in both clusters.
    #[error("the records were not saved, and clients are redirected: {0}")]
    NotSavedAfterRedirect(SaveError),
}

/// Why the records were not saved.
#[derive(Debug, thiserror::Error)]
pub enum SaveError {
    #[error(transparent)]
    Export(#[from] Error),
    #[error(
        "{partition} is {state}: {}",
        reason.as_ref().map_or("it was not compared in time".to_owned(), ToString::to_string)
    )]
    NotCompared { partition: TopicPartition, state: String, reason: Option<Box<Problem>> },
    #[error("interrupted")]
    Cancelled,
}

/// Saves the records that the start discards to `sink`, and starts the topics. If `cancelled`
/// completes before the records are saved, the export fails and is rolled back.
pub async fn start(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    sink: Box<dyn Sink>,
    cancelled: impl Future<Output = ()>,
    on_event: &dyn Fn(ExportEvent<'_>),
) -> Result<Report, StartError> {
    let mirror = request.mirror;
    let previews = start::preview_before_start(admin, request).await?;
    if start::is_blocked(&previews, LocalRecordsPolicy::Discard) {
        let outcome = OperationError::Blocked(previews, LocalRecordsPolicy::Discard).into();
        return Ok(Report { outcome, export: None });
    }
    let before = Before::read(admin, mirror, previews).await?;
    let outcomes = admin.start(request, LocalRecordsPolicy::Keep).await?;
    let outcome = outcome_with_rewinds(before.previews.values(), request.topics, &outcomes);
    if !matches!(outcome.change, Some(RecordedChange::Started(_))) {
        return Ok(Report { outcome, export: None });
    }

    let started = || succeeded(&outcomes).into_iter().map(str::to_owned);
    let save = async {
        let topics: Vec<_> =
            started().filter(|topic| before.may_have_own_records(topic)).collect();
        let mut blocked = wait_until_compared(admin, mirror, &topics).await?;
        add_outdated_copies(admin, mirror, &mut blocked).await?;
        blocked.retain(|row| is_blocked(row) || before.has_deletions(row));
        let saver = Saver::new(admin.client(), sink, on_event);
        let saved = saver.save_all(&blocked, &before.previews).await?;
        Ok((saved, blocked))
    };
    let result = tokio::select! {
        biased;
        () = cancelled => Err(SaveError::Cancelled),
        result = Box::pin(save) => result,
    };
    let (saved, blocked) = match result {
        Ok(saved_and_blocked) => saved_and_blocked,
        Err(cause) if request.redirect_clients && outcome.failures.is_empty() => {
            return Err(StartError::NotSavedAfterRedirect(cause));
        }
        Err(cause) => {
            let topics = started().filter(|topic| before.was_writable(topic)).collect();
            let rollback = Box::new(roll_back(admin, mirror, topics).await);
            return Err(StartError::NotSaved { cause, rollback });
        }
    };

    let truncation = if would_lose_unsaved_records(admin, request, &before).await? {
        Truncation::Withheld
    } else {
        truncate(admin, mirror, &blocked).await?
    };
    let has_records_copied_again = blocked.iter().any(PartitionRow::is_outdated_copy)
        || before.previews.values().any(|preview| preview.copied_again.minimum() > 0);
    Ok(Report { outcome, export: Some(Export { saved, has_records_copied_again, truncation }) })
}

/// The cluster before the first start.
struct Before {
    previews: Previews,
    /// The requested topics that existed.
    existing: BTreeSet<String>,
    /// The partitions of the mirror.
    rows: Vec<PartitionRow>,
}

impl Before {
    async fn read(
        admin: &MirrorAdmin,
        mirror: &str,
        previews: Vec<TopicPreview>,
    ) -> Result<Before> {
        let names: Vec<_> =
            previews.iter().map(|preview| preview.outcome.topic.as_str()).collect();
        let existing = admin.existing(&names).await?;
        let rows = admin.describe(Some(mirror)).await?;
        let by_topic =
            previews.into_iter().map(|preview| (preview.outcome.topic.clone(), preview));
        Ok(Before { previews: by_topic.collect(), existing, rows })
    }

    fn rows_of(&self, topic: &str) -> impl Iterator<Item = &PartitionRow> {
        self.rows.iter().filter(move |row| row.topic == topic)
    }

    fn was_in_mirror(&self, topic: &str) -> bool {
        self.rows_of(topic).next().is_some()
    }

    /// Whether the topic had a stopped partition, or was an ordinary topic. All topics are
    /// ordinary ones when a cluster mirrors back for the first time.
    fn was_writable(&self, topic: &str) -> bool {
        let was_ordinary = !self.was_in_mirror(topic) && self.existing.contains(topic);
        was_ordinary || self.rows_of(topic).any(|row| row.is(MirroringState::Stopped))
    }

    /// Whether the topic can have records that the source lacks.
    fn may_have_own_records(&self, topic: &str) -> bool {
        let will_truncate =
            self.previews.get(topic).is_some_and(|preview| !preview.truncations.is_empty());
        self.was_writable(topic)
            || self.rows_of(topic).any(is_blocked)
            || (will_truncate && self.was_in_mirror(topic))
    }

    /// Whether the start deletes records at the beginning of a partition.
    fn has_deletions(&self, row: &PartitionRow) -> bool {
        let preview = self.previews.get(&row.topic);
        let deleted = preview.and_then(|preview| preview.deletions.get(&row.partition));
        deleted.is_some_and(|offsets| !offsets.is_empty())
    }

    /// Whether a new preview truncates a partition below the offset from which it was saved.
    fn is_exceeded_by(&self, new: &TopicPreview) -> bool {
        let old = self.previews.get(&new.outcome.topic);
        new.truncations.iter().any(|(partition, offset)| {
            let saved_from = old.and_then(|old| old.truncations.get(partition));
            saved_from.is_none_or(|saved_from| offset < saved_from)
        })
    }
}

/// Whether a partition is permanently FAILED, as when it would have to truncate but may not.
pub fn is_blocked(row: &PartitionRow) -> bool {
    row.is(MirroringState::Failed) && row.retries == Retries::Never
}

/// Waits until every partition has compared its log with the source's, and returns the
/// partitions.
async fn wait_until_compared(
    admin: &MirrorAdmin,
    mirror: &str,
    topics: &[String],
) -> Result<Vec<PartitionRow>, SaveError> {
    let describe = || async {
        let mut rows = admin.describe(Some(mirror)).await?;
        rows.retain(|row| topics.contains(&row.topic));
        Ok::<_, Error>(rows)
    };
    let wait = Wait::new(COMPARISON_TIMEOUT, PAUSE);
    let rows = wait.try_until(describe, |rows| rows.iter().all(is_compared)).await?;
    if let Some(waiting) = rows.iter().find(|row| !is_compared(row)) {
        return Err(SaveError::NotCompared {
            partition: TopicPartition::new(&waiting.topic, waiting.partition),
            state: waiting.state.to_string(),
            reason: waiting.reason.clone().map(Box::new),
        });
    }
    Ok(rows)
}

/// Waits for the first fetch of the `compared` partitions, because only that shows whether a
/// compacted copy is outdated. Replaces the rows of those that are, and so have become blocked.
async fn add_outdated_copies(
    admin: &MirrorAdmin,
    mirror: &str,
    compared: &mut [PartitionRow],
) -> Result<(), Error> {
    let mut unfetched: Vec<_> =
        compared.iter_mut().filter(|row| !is_blocked(row) && row.lag != Some(0)).collect();
    let wait = Wait::new(FIRST_FETCH_TIMEOUT, PAUSE);
    while !unfetched.is_empty() && wait.pause().await {
        let rows = admin.describe(Some(mirror)).await?;
        let mut latest: BTreeMap<_, _> =
            rows.into_iter().map(|row| ((row.topic.clone(), row.partition), row)).collect();
        unfetched.retain_mut(|row| {
            let Some(new) = latest.remove(&(row.topic.clone(), row.partition)) else {
                return false;
            };
            let ends = row.destination.end_offset.zip(new.destination.end_offset);
            let is_fetched = new.lag == Some(0) || ends.is_some_and(|(old, new)| new > old);
            let is_waiting = !is_fetched && !new.is(MirroringState::Failed);
            if new.is_outdated_copy() {
                **row = new;
            }
            is_waiting
        });
    }
    Ok(())
}

/// Whether a partition has compared its log with the source's.
fn is_compared(row: &PartitionRow) -> bool {
    row.is(MirroringState::Mirroring) || row.is(MirroringState::EpochFencing) || is_blocked(row)
}

/// Whether a topic that was already blocked would now lose records that were not saved. Clients
/// cannot add any, but a source that has lost records may lose more.
async fn would_lose_unsaved_records(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    before: &Before,
) -> Result<bool> {
    let blocked = before.rows.iter().filter(|row| is_blocked(row));
    let blocked: BTreeSet<&String> = blocked.map(|row| &row.topic).collect();
    if !before.previews.keys().any(|topic| blocked.contains(topic)) {
        return Ok(false);
    }
    let mut previews = admin.preview_start(request).await?;
    previews.retain(|preview| blocked.contains(&preview.outcome.topic));
    Ok(previews.iter().any(|preview| before.is_exceeded_by(preview)))
}

/// Starts the topics of the blocked partitions again, now with permission to truncate, and waits
/// until they have done so.
async fn truncate(
    admin: &MirrorAdmin,
    mirror: &str,
    blocked: &[PartitionRow],
) -> Result<Truncation> {
    if blocked.is_empty() {
        return Ok(Truncation::Requested { refused: Vec::new(), still_blocked: Vec::new() });
    }
    let mut names: Vec<String> = blocked.iter().map(|row| row.topic.clone()).collect();
    names.dedup();
    let topics = TopicSelector::names(names);
    let request = TopicRequest::new(mirror, &topics);
    let mut refused = admin.start(&request, LocalRecordsPolicy::Discard).await?;
    refused.retain(|outcome| outcome.failure.is_some());
    let is_still_blocked = |row: &PartitionRow| {
        is_blocked(row)
            && blocked.iter().any(|old| old.topic == row.topic && old.partition == row.partition)
    };
    let is_over = |rows: &Vec<_>| !refused.is_empty() || !rows.iter().any(is_still_blocked);
    let wait = Wait::new(TRUNCATION_TIMEOUT, PAUSE);
    let mut still_blocked = wait.try_until(|| admin.describe(Some(mirror)), is_over).await?;
    still_blocked.retain(is_still_blocked);
    Ok(Truncation::Requested { refused, still_blocked })
}
