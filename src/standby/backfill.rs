//! Produces to the source the records that were written to the destination since the mirror
//! stopped, and then moves the groups to the source. A backfill is a client of both clusters, and
//! deletes nothing at the source but its own padding. It also restores what the source has lost,
//! from stopped topics or from frozen copies. [`crate::failback`] calls its steps:
//!
//! 1. [`Backfill::begin`] takes over from earlier runs (`checkpoint`), compares the clusters, and
//!    saves the records that only the source has (`plan`).
//!    [`Backfill::pad`] then prepares the partitions that get a whole log (`padding`).
//! 2. [`Backfill::copy`] backfills the committed records (`records`). Those of transactions that
//!    only the destination has committed go first.
//! 3. [`Backfill::drain`] goes on backfilling until the topics are read-only.
//! 4. [`Backfill::hand_over`] commits the groups' translated offsets at the source (`groups`).
//!
//! A run that ends with mirroring also calls [`Backfill::stage`] before it copies, and
//! [`Backfill::swap`] at its end (`staging`). Only that swap removes anything on the standby.
//!
//! Whenever the source has lost records, the checkpoints go back to what it still has (`losses`).
//!
//! Some applications store their positions as records. So every step fails if a topic that has
//! changed since the failover would stay on the standby. A dry run makes the same plans, and
//! reports them instead of executing them.

mod checkpoint;
mod concurrency;
mod error;
mod event;
mod groups;
mod losses;
mod notes;
mod offsets;
mod options;
mod padding;
mod plan;
mod records;
mod report;
mod rereading;
mod settings;
mod staging;
mod topics;

use std::collections::BTreeMap;
use std::time::Duration;

use client::admin::configs::{MIRROR, Resource};
use client::admin::group::GroupHandles;
use client::admin::offsets::{OffsetSpec, topic_names};
use client::admin::transactions::OpenTransaction;
use client::admin::{Admin, TIMEOUT};
use operations::admin::MirrorAdmin;
use operations::export::sink::OpenSink;
use operations::source::check_cluster;
use protocol::api::ApiKey;
use protocol::ids::{TimestampMs, TopicId, TopicPartition};

pub use self::checkpoint::mapping::MappedRange;
use self::checkpoint::store::Store;
use self::checkpoint::{Fillers, ProducerIds};
pub use self::checkpoint::{Shift, backfilled_offsets};
use self::error::Result;
pub use self::error::{Error, SelectionError};
use self::event::Events;
pub use self::event::{Event, Progress, ProgressStep};
pub(crate) use self::groups::choice::is_progress;
pub(crate) use self::groups::conflicts::OFFSETS_TOPIC;
use self::groups::lost_offsets::GroupsBeyondEnd;
pub use self::groups::placement::Placement;
pub use self::groups::positions::{PartitionPositions, Positions};
use self::groups::search::PendingOffsets;
pub(crate) use self::groups::search::group_patterns;
pub use self::groups::{BlockedGroups, Group, Obstacle};
pub use self::offsets::{LogOffset, SourceOffset, StandbyOffset};
use self::offsets::{SourceOffsets, StandbyOffsets};
pub use self::options::{Cluster, Drain, Options};
pub use self::plan::exports::{Exported, export_source_records, export_standby_records};
pub use self::plan::outcomes::Disagreement;
pub(crate) use self::plan::unmirrored;
pub use self::records::activity::Activity;
pub use self::records::catch_up::{BacklogChoice, GrowingBacklog};
pub use self::report::{
    Cost, Ending, OffsetConflict, PartitionReport, Report, TopicReport, Warning,
};
pub(crate) use self::settings::is_relaxed;
use self::staging::Staged;
pub use self::staging::discards::{DiscardedRange, Discards};
pub(crate) use self::staging::{missing_space, needed_space};
use self::topics::log_offsets::log_offsets;
use self::topics::partition::Partition;
pub use self::topics::partition::Totals;
use crate::applications::SCHEMAS_TOPIC;
pub use crate::codes::{Blocker, FailbackPermission as Permission};

/// One run of a backfill. It may be dropped at any point, and a later run continues its work.
pub struct Backfill<'a> {
    options: &'a Options,
    events: Events<'a>,
    admin: &'a MirrorAdmin,
    store: Store<'a>,
    /// Set by [`Backfill::begin`].
    run_id: i64,
    opened_at: TimestampMs,
    staged: Staged,
    /// A client of the destination cluster.
    destination: Admin,
    source: Admin,
    destination_groups: GroupHandles,
    source_groups: GroupHandles,
    topic_names: Vec<String>,
    /// The partitions to backfill, sorted by topic and index.
    partitions: Vec<Partition>,
    /// The stopped partitions of the mirror that are not selected, each with the end of its log
    /// at the failover.
    unselected: StandbyOffsets,
    /// For each topic of the destination, whether it is in any mirror.
    is_mirrored: BTreeMap<TopicId, bool>,
    groups: Vec<Group>,
    groups_beyond_end: GroupsBeyondEnd,
    offset_conflicts: Vec<OffsetConflict>,
    forwards_transactions: bool,
    records_exported: u64,
    /// Only a dry run measures it.
    round_trip: Duration,
    warnings: Vec<Warning>,
}

impl<'a> Backfill<'a> {
    /// Opens the selected topics on both clusters and reads their checkpoints. Changes nothing.
    /// `now` is needed to find the records that the source would refuse as too old.
    pub async fn open(
        admin: &'a MirrorAdmin,
        source: Admin,
        options: &'a Options,
        now: TimestampMs,
        on_event: &'a dyn Fn(Event<'_>),
    ) -> Result<Backfill<'a>> {
        let opening = Backfill::open_topics(admin, source, options, now, on_event);
        let mut backfill = Box::pin(opening).await?;
        Box::pin(backfill.check_logs_at_destination(|_| true)).await?;
        backfill.warn_of_unmirrored_topics().await?;
        backfill.warn_of_expired_tombstones().await?;
        Ok(backfill)
    }

    async fn open_topics(
        admin: &'a MirrorAdmin,
        source: Admin,
        options: &'a Options,
        now: TimestampMs,
        on_event: &'a dyn Fn(Event<'_>),
    ) -> Result<Backfill<'a>> {
        if admin.is_foreign().await? {
            return Err(Error::Client(client::Error::NeedsHeliograph(ApiKey::UpdateBackfill)));
        }
        let all_rows = admin.describe(Some(&options.mirror)).await?;
        let rows = topics::selected(options, all_rows.clone())?;
        if !source.wait_for_brokers().await.map_err(Error::SourceUnreachable)? {
            return Err(Error::SourceNotReady);
        }
        if !options.accepts_new_cluster {
            check_cluster(admin, &options.mirror, source.client()).await?;
        }
        let destination = Admin::new(admin.client().clone(), TIMEOUT);
        let mut partitions =
            Box::pin(topics::open(&destination, &source, &rows, options, now)).await?;
        let store = Store::new(admin, &options.mirror, options.is_restore);
        store.load(&mut partitions).await?;
        let mirror = Resource { kind: MIRROR, name: options.mirror.clone() };
        let settings = destination.settings(&mirror, &[config::TRANSACTIONAL_IDS]).await?;
        Ok(Backfill {
            options,
            events: Events::new(on_event),
            admin,
            store,
            run_id: 0,
            opened_at: now,
            staged: Staged::default(),
            destination_groups: GroupHandles::new(&destination),
            source_groups: GroupHandles::new(&source),
            destination,
            source,
            topic_names: topic_names(partitions.iter().map(|partition| &partition.id)),
            partitions,
            unselected: unmirrored::unselected(&all_rows, &rows),
            is_mirrored: BTreeMap::new(),
            groups: Vec::new(),
            groups_beyond_end: GroupsBeyondEnd::default(),
            offset_conflicts: Vec::new(),
            forwards_transactions: !config::transactional_ids(&settings).is_empty(),
            records_exported: 0,
            round_trip: Duration::ZERO,
            warnings: Vec::new(),
        })
    }

    /// The number of records that [`Backfill::begin`] has saved.
    pub fn records_exported(&self) -> u64 {
        self.records_exported
    }

    /// Reports what the steps would do, and changes nothing.
    pub async fn dry_run(mut self) -> Report {
        let result = Box::pin(self.preview()).await;
        self.report(result)
    }

    async fn warn_of_expired_tombstones(&mut self) -> Result<()> {
        if config::keeps_tombstones(&self.mirror_settings(&["mirror.keep.tombstones"]).await?) {
            return Ok(());
        }
        let compacted = topics::of(&self.partitions)
            .filter(|topic| topic.is_compacted && !topic.is_lost && !self.options.is_restore);
        let names = Vec::from_iter(compacted.map(|topic| topic.name().to_owned()));
        if !names.is_empty() {
            self.warnings.push(Warning::TombstonesNotKept(names));
        }
        Ok(())
    }

    async fn preview(&mut self) -> Result<()> {
        let mut plan = self.plan_dry_run().await?;
        // An open transaction is only a warning here, because the real run waits for it.
        self.warnings.extend(plan.open_transaction.take().map(Warning::OpenTransaction));
        let mut refusals = plan.refusals();
        plan.apply_to(&mut self.partitions);
        self.count_all().await?;
        self.round_trip = Box::pin(records::estimate::measure_round_trip(&self.source)).await?;
        let mut groups = self.find_groups(PendingOffsets::Ignore).await?;
        refusals.extend(Box::pin(self.compare_offsets(&mut groups)).await?);
        if refusals.is_empty() {
            Box::pin(self.preview_moves(&mut groups)).await?;
        }
        self.groups = groups;
        if refusals.is_empty() { Ok(()) } else { Err(Error::Refused(refusals)) }
    }

    /// Fences earlier runs, saves the records that only the source has, and stores the first
    /// checkpoints. The sink is opened only if there are such records. It aborts the hanging
    /// transactions that the operator has `confirmed`.
    pub async fn begin(
        &mut self,
        confirmed: &[OpenTransaction],
        open_sink: OpenSink<'_>,
    ) -> Result<()> {
        let producer_ids = self.new_producer_ids().await?;
        // No other run has this producer id, so it can identify this run too.
        let run_id = producer_ids.records;
        self.run_id = run_id;
        topics::check_none_is_missing(&self.partitions)?;
        self.store.take_over(&mut self.partitions, run_id).await?;

        let mut plan = self.plan(confirmed).await?;
        if plan.refusals().is_empty() {
            plan = Box::pin(self.export_and_abort(plan, open_sink)).await?;
        }
        let mut refusals = plan.refusals();
        plan.apply_to(&mut self.partitions);
        let mut groups = self.find_groups(PendingOffsets::Ignore).await?;
        refusals.extend(Box::pin(self.compare_offsets(&mut groups)).await?);
        if !refusals.is_empty() {
            return Err(Error::Refused(refusals));
        }

        Box::pin(self.wait_for_pending_offsets(&groups, self.transaction_timeout())).await?;
        topics::grow_source(&self.source, &self.partitions).await?;
        self.save_first_checkpoints(run_id, producer_ids).await?;
        Box::pin(self.lower_lost_offsets()).await?;
        Box::pin(self.delete_returned_padding(|_| true)).await
    }

    /// Refuses a pass up to `ends` that would add schemas to the source's own. They may have been
    /// registered after the plan was made.
    async fn check_schemas(&self, ends: &StandbyOffsets) -> Result<()> {
        if self.options.is_forced {
            return Ok(());
        }
        for partition in &self.partitions {
            if partition.id.topic.as_str() == SCHEMAS_TOPIC
                && partition.checkpoint.has_exported()
                && records::steps::has_records(partition, ends[&partition.id]).await?
            {
                return Err(Error::Refused(vec![Blocker::ConflictingSchemas]));
            }
        }
        Ok(())
    }

    async fn new_producer_ids(&self) -> Result<ProducerIds> {
        let (issued, _epoch) = self.source.producer_id().await.map_err(Error::at_source)?;
        Ok(ProducerIds::derive(issued, self.opened_at))
    }

    /// Stores a checkpoint of this run for every partition. A partition keeps the producer ids of
    /// earlier runs if it can.
    async fn save_first_checkpoints(&mut self, run_id: i64, new_ids: ProducerIds) -> Result<()> {
        let starts = self.source_log_offsets(&self.ids(), OffsetSpec::Earliest).await?;
        for Partition { id, topic, checkpoint, .. } in &mut self.partitions {
            if checkpoint.is_new() {
                checkpoint.began_ms = topic.opened_ms;
            }
            // The source still remembers the sequences of batches that its retention has deleted,
            // and could take new batches for duplicates. A new producer id avoids that.
            if starts[id] > checkpoint.after_last {
                checkpoint.renew_producer_id();
            }
            checkpoint.producer_ids.get_or_insert(new_ids);
            checkpoint.run = run_id;
            checkpoint.source = Some(topic.source_identity.clone());
        }
        self.store.save(&mut self.partitions).await
    }

    /// Moves the groups once the records are backfilled.
    pub async fn hand_over(&mut self) -> Result<()> {
        // For a partition without new records, a pass compares only the end offset. The swap
        // compares the content too, so a run without staging topics has to do that now.
        if !self.is_staged() {
            Box::pin(losses::check_all(&self.partitions)).await?;
        }
        Box::pin(self.delete_returned_padding(Partition::follows_loss)).await?;
        let is_drained = self.options.drain.is_some();
        let pending = if is_drained { PendingOffsets::Await } else { PendingOffsets::Ignore };
        let mut groups = self.find_groups(pending).await?;
        if let Some(refusal) = Box::pin(self.compare_offsets(&mut groups)).await? {
            return Err(Error::Refused(vec![refusal]));
        }
        Box::pin(self.check_logs_at_destination(|_| true)).await?;
        // Check only after reading the offsets, so that the check covers every write that was made
        // before these offsets were committed.
        Box::pin(self.check_nothing_stays_behind()).await?;
        let moved = Box::pin(self.move_groups(&mut groups)).await;
        // Keep the groups even after a failure, so that the report names those that were moved.
        self.groups = groups;
        moved?;
        if is_drained {
            self.check_still_drained().await?;
        }
        Ok(())
    }

    /// Sums up the run. `result` is that of its last step.
    pub fn report(&self, result: Result<()>) -> Report {
        let ending = match result {
            Ok(()) if self.options.drain.is_some() => Ending::Complete,
            Ok(()) => Ending::Undrained,
            Err(Error::Refused(refusals)) => Ending::Refused(refusals),
            Err(error) => Ending::Failed(error),
        };
        let lacks_filler_permission = topics::of(&self.partitions)
            .any(|topic| topic.fillers == Fillers::Never(Shift::NoPermission));
        Report {
            ending,
            lacks_filler_permission,
            topics: topics::of(&self.partitions).map(TopicReport::new).collect(),
            partitions: self.partitions.iter().map(PartitionReport::new).collect(),
            groups: self.groups.clone(),
            offset_conflicts: self.offset_conflicts.clone(),
            records_exported: self.records_exported,
            round_trip: self.round_trip,
            warnings: [self.warnings.clone(), self.lost_offset_warnings()].concat(),
        }
    }

    async fn mirror_settings(&self, keys: &[&str]) -> Result<BTreeMap<String, String>> {
        let mirror = Resource { kind: MIRROR, name: self.options.mirror.clone() };
        Ok(self.destination.settings(&mirror, keys).await?)
    }

    async fn standby_log_offsets(&self, spec: OffsetSpec) -> Result<StandbyOffsets> {
        log_offsets(&self.destination, &self.ids(), spec).await
    }

    async fn source_log_offsets(
        &self,
        ids: &[TopicPartition],
        spec: OffsetSpec,
    ) -> Result<SourceOffsets> {
        log_offsets(&self.source, ids, spec).await
    }

    fn ids(&self) -> Vec<TopicPartition> {
        self.partitions.iter().map(|partition| partition.id.clone()).collect()
    }

    /// The partitions that the source had when this run began.
    fn ids_at_source(&self) -> Vec<TopicPartition> {
        let existing = self.partitions.iter().filter(|partition| partition.existed_at_source());
        existing.map(|partition| partition.id.clone()).collect()
    }
}
