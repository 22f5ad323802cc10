//! The means to produce the standby's records to the source, and to move the groups there. A
//! backfill is a client of both clusters. Unless the operator chooses otherwise, it deletes
//! nothing at the source but its own padding. The phases of [`crate::failback`] use these parts,
//! roughly in this order:
//!
//! - `checkpoint`: each partition's progress, which the standby stores for later runs.
//! - `comparison`: where the logs diverge, and which records only the source has.
//! - `differences`: what the standby has deleted, and the source still has.
//! - `exports`: saves those records to a file.
//! - `repetitions`: leaves out the transactions that applications have repeated at the source.
//! - `settings` and `padding`: prepare the topics that the source has lost.
//! - `staging`: the standby's hidden copies of the source's logs, which will replace its own.
//! - `records`: copies the committed records, in passes over all partitions.
//! - `losses`: rewinds the checkpoints whenever the source has lost records.
//! - `groups`: translates the groups' offsets by the `rules`, and commits them at the source.
//! - `staying_topics`: refuses to go on if a changed topic would stay on the standby.
//!
//! A *filler* is an abort marker that uses up one offset at the source, so that the next record
//! keeps its offset. *Padding* consists of empty records that are written and then deleted, to
//! move a log's start.

pub(crate) mod checkpoint;
pub(crate) mod comparison;
pub(crate) mod concurrency;
pub(crate) mod context;
pub mod differences;
mod error;
mod event;
pub(crate) mod exports;
pub(crate) mod groups;
pub(crate) mod losses;
mod notes;
mod offsets;
mod options;
pub(crate) mod padding;
pub(crate) mod records;
pub(crate) mod repetitions;
mod report;
mod rereading;
mod rules;
pub(crate) mod settings;
pub(crate) mod staging;
pub(crate) mod staying_topics;
mod tail;
pub(crate) mod topics;

use std::cell::RefCell;
use std::time::Duration;

use client::admin::Admin;
use client::admin::group::standby::GroupHandles;
use client::admin::transactions::hanging::OpenTransaction;
use operations::admin::MirrorAdmin;
use operations::source::check_cluster;
use protocol::api::ApiKey;
use protocol::ids::TimestampMs;

pub use self::checkpoint::mapping::MappedRange;
use self::checkpoint::store::CheckpointStore;
use self::checkpoint::{Fillers, ProducerIds};
pub use self::checkpoint::{Shift, backfilled_offsets};
pub use self::comparison::outcomes::Disagreement;
use self::comparison::{LogComparison, transactions};
use self::context::BackfillContext;
use self::differences::{ChangeSubject, LogDifference};
pub use self::error::Error;
pub(crate) use self::error::Result;
use self::event::Events;
pub use self::event::{BackfillEvent, PassProgress, ProgressStep};
pub use self::exports::DivergedLogs;
pub(crate) use self::groups::conflicts::OFFSETS_TOPIC;
use self::groups::lost_offsets::{self, GroupsBeyondEnd};
pub(crate) use self::groups::search::group_patterns;
use self::groups::search::{PendingOffsets, find_groups};
use self::groups::source_offsets::ListedConflicts;
pub use self::groups::{BackfillGroup, Obstacle};
use self::groups::{moves, source_offsets};
pub use self::offsets::{LogOffset, SourceOffset, StandbyOffset};
pub use self::options::{BackfillCluster, BackfillOptions};
use self::records::pass;
pub use self::report::{BackfillReport, Cost, OffsetConflict, PartitionReport, Warnings};
pub(crate) use self::rules::choice::is_progress;
pub use self::rules::placement::GroupPlacement;
pub(crate) use self::settings::{is_relaxed, with_policy};
pub use self::staging::compacted::RecordSet;
pub use self::staging::discards::{DiscardedRange, Discards};
use self::staying_topics::StayingTopics;
use self::topics::partition::PartitionPair;
pub use self::topics::partition::Totals;
use crate::codes::FailbackNote;
pub use crate::codes::{Blocker, FailbackPermission as Permission};
use crate::requests::staging::RunStaging;

/// A run gives up if the source loses records in more passes than this in a row.
const LOSSES_MAX: usize = 3;

/// The topics that one run copies, opened on both clusters. It may be dropped at any point, and a
/// later run continues its work. Its methods are the steps that several phases need.
pub(crate) struct Backfill<'a> {
    pub context: BackfillContext<'a>,
    /// Sorted by topic and index.
    pub partitions: Vec<PartitionPair>,
    pub staying_topics: StayingTopics,
    /// Marks the checkpoints and the staging topics as this run's; 0 until it has taken them over.
    pub run_id: i64,
    pub groups_beyond_end: GroupsBeyondEnd,
    /// The groups as their last move has left them.
    pub groups: Vec<BackfillGroup>,
    pub records_exported: u64,
    offset_conflicts: Vec<OffsetConflict>,
}

impl<'a> Backfill<'a> {
    /// Opens the selected topics on both clusters and reads their checkpoints. Changes nothing.
    /// `now` is needed to find the records that the source would refuse as too old.
    pub async fn open(
        admin: &'a MirrorAdmin,
        source: Admin,
        options: BackfillOptions,
        now: TimestampMs,
        on_event: &'a dyn Fn(BackfillEvent<'_>),
    ) -> Result<Backfill<'a>> {
        let opening = Backfill::open_topics(admin, source, options, now, on_event);
        let mut backfill = Box::pin(opening).await?;
        Box::pin(pass::check_standby_logs(&backfill.partitions, |_| true)).await?;
        backfill.staying_topics.warn(&backfill.context).await?;
        backfill.warn_of_expired_tombstones().await?;
        Ok(backfill)
    }

    async fn open_topics(
        admin: &'a MirrorAdmin,
        source: Admin,
        options: BackfillOptions,
        now: TimestampMs,
        on_event: &'a dyn Fn(BackfillEvent<'_>),
    ) -> Result<Backfill<'a>> {
        if admin.is_foreign().await? {
            return Err(Error::Client(client::Error::NeedsHeliograph(ApiKey::UpdateBackfill)));
        }
        let all_rows = admin.describe(Some(&options.mirror)).await?;
        let rows = topics::selected(&options, all_rows.clone())?;
        topics::wait_for_source(&source).await?;
        if !options.accepts_new_cluster {
            check_cluster(admin, &options.mirror, source.client()).await?;
        }
        let standby = admin.patient();
        let mut partitions =
            Box::pin(topics::open(&standby, &source, &rows, &options, now)).await?;
        let store = CheckpointStore::new(admin, &options);
        store.load(&mut partitions).await?;
        let mut context = BackfillContext {
            options,
            events: Events(on_event),
            admin,
            store,
            standby_groups: GroupHandles::new(&standby),
            source_groups: GroupHandles::new(&source),
            standby,
            source,
            opened_at: now,
            forwards_transactions: false,
            warnings: RefCell::default(),
        };
        let settings = context.mirror_settings(&[config::standby::TRANSACTIONAL_IDS]).await?;
        context.forwards_transactions = !config::standby::transactional_ids(&settings).is_empty();
        Ok(Backfill {
            context,
            partitions,
            staying_topics: StayingTopics::new(&all_rows, &rows),
            run_id: 0,
            groups_beyond_end: GroupsBeyondEnd::default(),
            groups: Vec::new(),
            records_exported: 0,
            offset_conflicts: Vec::new(),
        })
    }

    async fn warn_of_expired_tombstones(&self) -> Result<()> {
        let settings = self.context.mirror_settings(&["mirror.keep.tombstones"]).await?;
        let stopped = self
            .partitions
            .iter()
            .filter(|partition| partition.index() == 0 && !partition.is_frozen);
        let compacted =
            stopped.filter(|partition| partition.topic.is_compacted && !partition.topic.is_lost);
        let names: Vec<_> = compacted.map(|partition| partition.topic.name().to_owned()).collect();
        if !names.is_empty() && !config::keeps_tombstones(&settings) {
            self.context.warn(FailbackNote::TombstonesNotKept { topics: names });
        }
        Ok(())
    }

    /// Reports what a run would do, why it would be refused, and how these `subjects` would still
    /// differ. Changes nothing.
    pub async fn dry_run(
        mut self,
        subjects: &[ChangeSubject],
    ) -> Result<(BackfillReport, Vec<LogDifference>)> {
        let preview = transactions::preview_transactions(&self.context, &self.partitions);
        let ends = Box::pin(preview).await?;
        let mut comparison = Box::pin(LogComparison::make(&mut self, ends)).await?;
        let Backfill { context, partitions, .. } = &mut self;
        // An open transaction is only a warning here, because the real run waits for it.
        if let Some(id) = comparison.open_transaction.take() {
            let topic = id.topic.to_string();
            let partition = id.partition.0;
            context.warn(FailbackNote::TransactionStillOpen { topic, partition });
        }
        let mut refusals = comparison.refusals();
        comparison.apply_to(partitions);
        let step = context.events.begin(ProgressStep::ReadingSource);
        let differences = Box::pin(differences::find(context, partitions, subjects)).await?;
        drop(step);
        refusals.extend(Box::pin(repetitions::decide(context, partitions, None)).await?);
        Box::pin(pass::count_all(context, partitions)).await?;
        let round_trip = Box::pin(records::estimate::measure_round_trip(&context.source)).await?;
        let choice = self.compare_offsets(PendingOffsets::Ignore, ListedConflicts::All);
        let (mut groups, refusal) = Box::pin(choice).await?;
        refusals.extend(refusal);
        let lowering = lost_offsets::preview(&self.context, &self.partitions, &groups);
        let mut against_lowering = Box::pin(lowering).await?;
        against_lowering.retain(|blocker| !refusals.contains(blocker));
        refusals.extend(against_lowering);
        if refusals.is_empty() {
            Box::pin(moves::preview_moves(&self.context, &self.partitions, &mut groups)).await?;
            Box::pin(moves::note_staying_readers(&self.context, &self.partitions, &groups))
                .await?;
        }
        self.groups = groups;
        Ok((BackfillReport { refusals, round_trip, ..self.report() }, differences))
    }

    /// Waits for the source's transactions, of which only the `confirmed` ones may hang, and then
    /// compares the clusters.
    pub async fn compare(&mut self, confirmed: &[OpenTransaction]) -> Result<LogComparison> {
        let wait = transactions::wait_for_transactions(&self.context, &self.partitions, confirmed);
        let ends = Box::pin(wait).await?;
        Box::pin(LogComparison::make(self, ends)).await
    }

    /// Finds the groups, and decides which cluster's offsets count for each. There is a refusal if
    /// groups have worked on both clusters, and the operator has not chosen.
    pub async fn choose_offsets(
        &mut self,
        pending: PendingOffsets,
    ) -> Result<(Vec<BackfillGroup>, Option<Blocker>)> {
        Box::pin(self.compare_offsets(pending, ListedConflicts::Present)).await
    }

    /// The refusal that [`Self::choose_offsets`] would return now, or once the groups that run on
    /// the standby have read on.
    pub async fn foresee_choice(&mut self) -> Result<Option<Blocker>> {
        let choice = self.compare_offsets(PendingOffsets::Ignore, ListedConflicts::Undecided);
        Ok(Box::pin(choice).await?.1)
    }

    async fn compare_offsets(
        &mut self,
        pending: PendingOffsets,
        listed: ListedConflicts,
    ) -> Result<(Vec<BackfillGroup>, Option<Blocker>)> {
        let Backfill { context, partitions, offset_conflicts, .. } = self;
        let mut groups = find_groups(context, partitions, pending).await?;
        let comparison = source_offsets::compare_offsets(context, partitions, &mut groups, listed);
        *offset_conflicts = Box::pin(comparison).await?;
        let is_open = context.options.preferred_offsets.is_none() && !offset_conflicts.is_empty();
        Ok((groups, is_open.then(|| OffsetConflict::blocker(offset_conflicts))))
    }

    /// Producer ids that no other run has.
    pub async fn new_producer_ids(&self) -> Result<ProducerIds> {
        let (issued, _epoch) =
            self.context.source.producer_id().await.map_err(Error::at_source)?;
        Ok(ProducerIds::derive(issued, self.context.opened_at))
    }

    /// Stores the checkpoints of a comparison as this run's, and lowers the offsets of groups that
    /// are beyond the source's end. A partition keeps the producer ids of earlier runs if it can.
    pub async fn prepare_first_write(&mut self, new_ids: ProducerIds) -> Result<()> {
        let Backfill { context, partitions, .. } = self;
        let starts = context.source_starts(&topics::ids(partitions)).await?;
        for PartitionPair { id, topic, checkpoint, .. } in &mut *partitions {
            if checkpoint.is_new() {
                checkpoint.began_ms = topic.opened_ms;
            }
            // The source still remembers the sequences of batches that its retention has deleted,
            // and could take new batches for duplicates. A new producer id avoids that.
            if starts[id] > checkpoint.after_last {
                checkpoint.renew_producer_id();
            }
            checkpoint.producer_ids.get_or_insert(new_ids);
            checkpoint.run = self.run_id;
            checkpoint.source = Some(topic.source_identity.clone());
        }
        context.store.save(partitions).await?;
        Box::pin(self.groups_beyond_end.lower(context, partitions)).await
    }

    /// Backfills what is committed now, and whatever the source has lost. Returns whether there
    /// was anything.
    pub async fn copy_records(&mut self) -> Result<bool> {
        let mut losses = 0;
        loop {
            match Box::pin(pass::make_pass(self)).await {
                Err(error) if error.is_loss_at_source() && losses < LOSSES_MAX => losses += 1,
                result => return Ok(result? || losses > 0),
            }
            Box::pin(self.recheck_source()).await?;
        }
    }

    /// Compares all logs with the source's again, and rewinds the checkpoints to what it still
    /// has. What needs the operator, such as another export, is left to the next run.
    pub async fn recheck_source(&mut self) -> Result<()> {
        let losses = |partitions: &[PartitionPair]| {
            partitions
                .iter()
                .map(|partition| partition.checkpoint.known_offsets.losses())
                .collect::<Vec<_>>()
        };
        let losses_before = losses(&self.partitions);
        let comparison = Box::pin(self.compare(&[])).await?;
        let is_rewound = losses(&self.partitions) != losses_before;
        match (comparison.refusals(), comparison.records_to_export) {
            (refusals, _) if !refusals.is_empty() => return Err(Error::Refused(refusals)),
            (_, 0) => comparison.apply_to(&mut self.partitions),
            _ if is_rewound => return Err(Error::SourceLostRecords),
            (_, records) => return Err(Error::ForeignWriter { records }),
        }
        let producer_ids = self.new_producer_ids().await?;
        Box::pin(self.prepare_first_write(producer_ids)).await
    }

    /// A client for this run's staging topics.
    pub fn staging(&self) -> RunStaging<'_> {
        RunStaging::new(self.context.admin, &self.context.options.mirror, self.run_id)
    }

    /// Sums up what the run has done so far.
    pub fn report(&self) -> BackfillReport {
        let lacks_filler_permission = topics::of(&self.partitions)
            .any(|topic| topic.fillers == Fillers::Never(Shift::NoPermission));
        let mut warnings = self.context.warnings.borrow().clone();
        warnings.notes.extend(self.groups_beyond_end.warning());
        BackfillReport {
            refusals: Vec::new(),
            lacks_filler_permission,
            topics: topics::of(&self.partitions).cloned().collect(),
            partitions: self.partitions.iter().map(PartitionReport::new).collect(),
            groups: self.groups.clone(),
            offset_conflicts: self.offset_conflicts.clone(),
            records_exported: self.records_exported,
            round_trip: Duration::ZERO,
            warnings,
        }
    }
}
