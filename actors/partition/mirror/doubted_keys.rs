//! Compares the keys of a compacted copy that has failed because of a loss at its source, and now
//! seems to agree with it. The source may have compacted away all that it wrote in place of the
//! lost records, and forgotten their epoch. Then only the keys still show the loss.

use std::sync::Arc;

use bytes::Bytes;
use mirror::SourceError;
use mirror::deleted_keys::{
    ComparisonError, ComparisonStep, KeyComparison, MissedOffsets, Reference,
};
use mirror::key_fate::Outcome;
use mirror::problem::Problem;
use mirror::truncation::CommonPrefix;
use protocol::ids::Offset;
use protocol::messages::record_mirror_events_request::PartitionEvent;
use raft::{MirrorEventKind, MirrorName, PartitionImage};
use storage::ReadView;

use super::holes::{self, Holes, source_may_compact};
use super::own_keys::{read_own, sort_space};
use super::services::{MirrorServices, SourcePartition, read_patiently};
use crate::host::Host;
use crate::runtime::runtimes::run_blocking;

/// The second half of such a partition's comparison. It changes no log.
pub(super) struct DoubtedKeys {
    pub(super) host: Arc<Host>,
    pub(super) services: Arc<dyn MirrorServices>,
    pub(super) holes: Arc<Holes>,
    pub(super) view: Arc<ReadView>,
    pub(super) mirror: MirrorName,
    pub(super) source: SourcePartition,
    /// Whether the operator lets the copy follow a loss.
    pub(super) has_consent: bool,
}

impl DoubtedKeys {
    /// Adds what the keys show to the result of the records' comparison.
    ///
    /// # Errors
    /// A log could not be read to its end, or the controller has not responded.
    pub(super) async fn check(&self, prefix: CommonPrefix) -> Result<CommonPrefix, SourceError> {
        let is_compacted = source_may_compact(self.host.settings().topic(&self.source.topic));
        if !is_compacted || !prefix.is_proven || prefix.end < self.view.log_end() {
            return Ok(prefix);
        }

        let failure = |cause: Problem| SourceError::Other { reason: cause.to_string() };
        let lost_key =
            if self.has_consent { None } else { self.find_lost().await.map_err(failure)? };
        // Consent, now or later, leaves these keys to the repair, and the copy is not ready
        // before.
        if self.has_consent || lost_key.is_some() {
            let recorded = self.holes.suspect(&self.host, self.source.id(), None).await;
            recorded.map_err(Problem::other).map_err(failure)?;
        }
        if let Some(offset) = lost_key {
            self.record_loss(offset).await.map_err(failure)?;
        }
        Ok(CommonPrefix { lost_key, ..prefix })
    }

    /// A stop ends the failure. After the next start, the repair must not take these keys for
    /// deleted ones. Before level 2, it removes none.
    async fn record_loss(&self, offset: Offset) -> Result<(), Problem> {
        if !self.host.image().has_mirror_protection_formats() {
            return Ok(());
        }

        let id = self.source.id();
        let event = MirrorEventKind::KeysLost.event(id, self.host.clock.wall_time());
        let event = PartitionEvent { offset: offset.0, ..event };
        let is_stored = |partition: &PartitionImage| partition.key_repair.lost.is_some();
        holes::record(&self.host, id, event, is_stored).await.map_err(Problem::other)
    }

    async fn find_lost(&self) -> Result<Option<Offset>, Problem> {
        let _permit = self.host.mirror_permits.source_key_comparisons.acquire().await;
        let source = self.services.source_reader(&self.mirror, self.source.clone());
        let mut source = source.ok_or(Problem::Restarting)?;
        let theirs = source.offsets().await?;
        let end = self.view.log_end();
        if theirs.end.min(self.view.high_watermark()) < end {
            return Err(Problem::other(format!("a high watermark is still below offset {end}")));
        }

        let start = self.view.log_start();
        let space = sort_space(&self.view);
        let missed = MissedOffsets::default();
        let mut rules =
            Box::new(KeyComparison::new(Reference::DoubtedSource, start, theirs, missed, space));
        let mut step = ComparisonStep::Continue;

        loop {
            let feed: Feed = match step {
                // The copy stands still, so it lacks the source's later offsets.
                ComparisonStep::ReadOwn(from) if from >= end => {
                    Box::new(|rules: &mut KeyComparison| {
                        text(rules.on_own(Bytes::new(), |_| Outcome::Committed))
                    })
                }
                ComparisonStep::ReadOwn(from) => {
                    let view = Arc::clone(&self.view);
                    Box::new(move |rules: &mut KeyComparison| {
                        read_own(rules, &view, from, Offset::ZERO)
                    })
                }
                ComparisonStep::ReadOther(from) => {
                    let (batches, their_end) = read_patiently(&mut *source, from).await?;
                    Box::new(move |rules: &mut KeyComparison| {
                        text(rules.on_other(batches, their_end))
                    })
                }
                ComparisonStep::CatchUp => {
                    // This fails if the source's leader has changed.
                    let theirs = source.offsets().await?;
                    let now = self.host.clock.wall_time();
                    Box::new(move |rules: &mut KeyComparison| {
                        text(rules.on_caught_up(theirs, now))
                    })
                }
                // The fetcher brings the tombstones of these records, or the repair removes them.
                ComparisonStep::Continue | ComparisonStep::Remove(_) => {
                    Box::new(|_: &mut KeyComparison| Ok(()))
                }
                ComparisonStep::Lost(offset) => return Ok(Some(offset)),
                ComparisonStep::Done => return Ok(None),
            };

            let advanced = run_blocking(move || {
                feed(&mut rules)?;
                text(rules.next_step()).map(|step| (step, rules))
            });
            (step, rules) = advanced.await.map_err(Problem::other)?.map_err(Problem::other)?;
            tokio::task::yield_now().await;
        }
    }
}

/// Passes a comparison what it has asked for. May block.
type Feed = Box<dyn FnOnce(&mut KeyComparison) -> Result<(), String> + Send>;

fn text<T>(result: Result<T, ComparisonError>) -> Result<T, String> {
    result.map_err(|error| error.to_string())
}
