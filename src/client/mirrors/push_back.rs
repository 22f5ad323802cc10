//! Fails back to a source that cannot mirror. A push-back produces to the source the records that
//! were written to the destination since the mirror stopped, and then moves the groups to the
//! source. It is a client of both clusters, and deletes nothing in either.
//!
//! 1. Take over the checkpoints of earlier runs (`store`).
//! 2. Compare the clusters, and find the reasons to refuse the run (`plan`).
//! 3. Save the records that only the source has (`exports`).
//! 4. Push the committed records (`pass`); in a drain, until the topics are read-only (`drain`).
//!    `steps` plans the writes of each partition, `writer` sends them, and `window` checks them.
//!    The records of transactions that only this cluster has committed go first (`stranded`).
//! 5. Commit the groups' translated offsets at the source (`group_moves`).
//!
//! Steps 4 and 5 move the positions of applications, so both are refused if a topic would stay
//! behind on the destination (`unmirrored`).
//! A dry run makes the same plans, and reports them instead of executing them.

mod activity;
mod catch_up;
mod checkpoint;
mod concurrency;
mod drain;
mod error;
mod event;
mod exports;
mod group;
mod group_moves;
mod group_search;
mod known_offsets;
mod log_offsets;
mod mapping;
mod meter;
mod options;
mod partition;
mod pass;
mod placement;
mod plan;
mod records;
mod refusal;
mod report;
mod requests;
mod source_offsets;
mod steps;
mod store;
mod stranded;
mod survey;
mod topic_pair;
mod topics;
mod translate;
pub(crate) mod unmirrored;
mod window;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mirror::bootstrap::BootstrapTarget;
use mirror::push_back::PushPhase;
use protocol::api::ApiKey;
use protocol::ids::{TimestampMs, TopicId, TopicPartition};

pub use self::activity::Activity;
use self::catch_up::AskOperator;
pub use self::catch_up::{BacklogChoice, GrowingBacklog};
use self::checkpoint::{Fillers, ProducerIds};
pub use self::checkpoint::{Shift, pushed_offsets};
use self::error::Result;
pub use self::error::{Error, SelectionError};
use self::event::Events;
pub use self::event::{Event, Progress, Stage};
pub use self::exports::Exported;
pub use self::group::{BlockedGroups, Group, Obstacle};
use self::group_search::PendingOffsets;
use self::log_offsets::log_offsets;
pub use self::mapping::MappedRange;
pub use self::options::{Cluster, Drain, Options};
use self::partition::Partition;
pub use self::partition::Totals;
pub use self::placement::Placement;
pub use self::refusal::{OffsetConflict, Refusal, Right, StayingTopics};
pub use self::report::{Ending, PartitionReport, Report, TopicReport, Warning};
use self::store::Store;
use super::admin::MirrorAdmin;
use super::export::sink::OpenSink;
use super::source::check_cluster;
use crate::admin::configs::{MIRROR, Resource};
use crate::admin::offsets::{OffsetSpec, topic_names};
use crate::admin::{Admin, TIMEOUT};

/// Kafka's default `transaction.timeout.ms`, plus time for the coordinator to abort.
const TRANSACTION_PATIENCE: Duration = Duration::from_secs(90);
/// The same for Kafka's default `transaction.max.timeout.ms`, if a drain's timeout allows it.
const TRANSACTION_PATIENCE_MAX: Duration = Duration::from_secs(930);

/// One run of a push-back. It may be dropped at any point, and a later run continues its work.
pub struct PushBack<'a> {
    options: &'a Options,
    events: Events<'a>,
    ask_operator: Option<AskOperator<'a>>,
    admin: &'a MirrorAdmin,
    store: Store<'a>,
    /// A client of the destination cluster.
    here: Admin,
    source: Admin,
    /// The selected topics, including those that an earlier run has finished.
    topic_names: Vec<String>,
    /// The partitions to push, sorted by topic and index.
    partitions: Vec<Partition>,
    /// The partitions of the selected topics that an earlier run has finished.
    finished: Vec<Partition>,
    /// The stopped partitions of the mirror that are neither selected nor finished, each with the
    /// end of its log at the failover.
    unselected: BTreeMap<TopicPartition, i64>,
    /// For each topic of the destination, whether it is in any mirror.
    is_mirrored: BTreeMap<TopicId, bool>,
    groups: Vec<Group>,
    /// Whether the mirror has a bootstrap port that leads clients to the destination.
    port_leads_here: bool,
    forwards_transactions: bool,
    records_exported: u64,
    warnings: Vec<Warning>,
}

impl<'a> PushBack<'a> {
    /// Opens the selected topics on both clusters and reads their checkpoints. Changes nothing.
    /// `now` is needed to find the records that the source would refuse as too old.
    pub async fn open(
        admin: &'a MirrorAdmin,
        source: Admin,
        options: &'a Options,
        now: TimestampMs,
        on_event: &'a dyn Fn(Event<'_>),
    ) -> Result<PushBack<'a>> {
        if admin.is_foreign().await? {
            return Err(Error::Client(crate::Error::NeedsHeliograph(ApiKey::UpdatePushBack)));
        }
        let all_rows = admin.describe(Some(&options.mirror)).await?;
        let rows = topics::selected(options, all_rows.clone())?;
        if !source.wait_for_brokers().await.map_err(Error::SourceUnreachable)? {
            return Err(Error::SourceNotReady);
        }
        check_cluster(admin, &options.mirror, source.client()).await?;
        let here = Admin::new(admin.client().clone(), TIMEOUT);
        let mut partitions = Box::pin(topics::open(&here, &source, &rows, options, now)).await?;
        let store = Store::new(admin, &options.mirror);
        store.load(&mut partitions).await?;
        let mirror = Resource { kind: MIRROR, name: options.mirror.clone() };
        let settings = here.settings(&mirror, &[config::TRANSACTIONAL_IDS]).await?;
        let mut ports = rows.iter().flat_map(|row| &row.bootstrap);
        Ok(PushBack {
            options,
            events: Events::new(on_event),
            ask_operator: None,
            admin,
            store,
            here,
            source,
            topic_names: topic_names(partitions.iter().map(|partition| &partition.id)),
            partitions,
            finished: Vec::new(),
            unselected: unmirrored::unselected(&all_rows, &rows),
            is_mirrored: BTreeMap::new(),
            groups: Vec::new(),
            port_leads_here: ports.any(|port| port.leads_to == BootstrapTarget::Here),
            forwards_transactions: !config::transactional_ids(&settings).is_empty(),
            records_exported: 0,
            warnings: Vec::new(),
        })
    }

    /// Reports what [`PushBack::run`] would do, and changes nothing. `will_export` says whether
    /// that run would be given a sink.
    pub async fn dry_run(mut self, will_export: bool) -> Result<Report> {
        Box::pin(self.prepare()).await?;
        if self.partitions.is_empty() {
            return Ok(self.into_report(Ending::Complete));
        }
        let ending = Box::pin(self.preview(will_export)).await?;
        Ok(self.into_report(ending))
    }

    /// Pushes the records and moves the groups. If the source has records of its own, the run
    /// saves them to a sink first, and is refused without one.
    ///
    /// An error means that nothing was changed. Later failures are in [`Report::ending`].
    pub async fn run(mut self, open_sink: Option<OpenSink<'_>>) -> Result<Report> {
        Box::pin(self.prepare()).await?;
        if self.partitions.is_empty() {
            return Ok(self.into_report(Ending::Complete));
        }
        let ending = Box::pin(self.execute(open_sink)).await.unwrap_or_else(Ending::Failed);
        Ok(self.into_report(ending))
    }

    async fn prepare(&mut self) -> Result<()> {
        self.set_finished_topics_aside();
        let mut left_behind = self.options.left_behind.iter();
        if let Some(topic) = left_behind.find(|topic| self.topic_names.contains(topic)) {
            return Err(SelectionError::AlsoLeftBehind { topic: topic.clone() }.into());
        }
        Box::pin(self.check_logs_here(|_| true)).await?;
        self.warn_of_unmirrored_topics().await?;
        self.warn_of_expired_tombstones().await
    }

    /// Finished topics must be left alone, because their applications may run on the source again.
    fn set_finished_topics_aside(&mut self) {
        let selected = std::mem::take(&mut self.partitions);
        let unfinished: BTreeSet<_> = selected
            .iter()
            .filter(|partition| partition.phase != PushPhase::Finished)
            .map(|partition| partition.id.topic.clone())
            .collect();
        (self.partitions, self.finished) =
            selected.into_iter().partition(|partition| unfinished.contains(&partition.id.topic));
    }

    async fn warn_of_expired_tombstones(&mut self) -> Result<()> {
        if config::keeps_tombstones(&self.mirror_settings(&["mirror.keep.tombstones"]).await?) {
            return Ok(());
        }
        let compacted = topics::of(&self.partitions).filter(|topic| topic.is_compacted);
        let names = Vec::from_iter(compacted.map(|topic| topic.name().to_owned()));
        if !names.is_empty() {
            self.warnings.push(Warning::TombstonesNotKept(names));
        }
        Ok(())
    }

    async fn preview(&mut self, will_export: bool) -> Result<Ending> {
        let mut plan = self.plan(Duration::ZERO).await?;
        // An open transaction is only a warning here, because the real run waits for it.
        self.warnings.extend(plan.open_transaction.take().map(Warning::OpenTransaction));
        let mut refusals = plan.refusals(will_export);
        plan.apply_to(&mut self.partitions);
        self.count_all().await?;
        let mut groups = self.find_groups(PendingOffsets::Ignore).await?;
        refusals.extend(self.compare_offsets(&mut groups).await?);
        if refusals.is_empty() {
            Box::pin(self.preview_moves(&mut groups)).await?;
        }
        self.groups = groups;
        Ok(if refusals.is_empty() { self.success() } else { Ending::Refused(refusals) })
    }

    async fn execute(&mut self, open_sink: Option<OpenSink<'_>>) -> Result<Ending> {
        let producer_ids = self.new_producer_ids().await?;
        // The source hands out each producer id once, so the id can identify this run too.
        let run_id = producer_ids.records;
        self.store.take_over(&mut self.partitions, run_id).await?;

        let patience = self.options.drain.map_or(Duration::ZERO, |drain| drain.timeout);
        let patience = patience.clamp(TRANSACTION_PATIENCE, TRANSACTION_PATIENCE_MAX);
        let plan = self.plan(patience).await?;
        let mut refusals = plan.refusals(open_sink.is_some());
        if let Some(open_sink) = open_sink
            && plan.records_to_export > 0
            && refusals.is_empty()
        {
            self.records_exported = Box::pin(self.export_planned(&plan, open_sink()?)).await?;
        }
        plan.apply_to(&mut self.partitions);
        let mut groups = self.find_groups(PendingOffsets::Ignore).await?;
        refusals.extend(self.compare_offsets(&mut groups).await?);
        if !refusals.is_empty() {
            return Ok(Ending::Refused(refusals));
        }

        Box::pin(self.wait_for_pending_offsets(&groups, patience)).await?;
        topics::grow_source(&self.source, &self.partitions).await?;
        self.save_first_checkpoints(run_id, producer_ids).await?;
        if let Some(drain) = self.options.drain {
            Box::pin(self.catch_up()).await?;
            Box::pin(self.drain(drain)).await?;
        } else {
            self.push_all().await?;
        }
        Box::pin(self.hand_over()).await
    }

    async fn new_producer_ids(&self) -> Result<ProducerIds> {
        let new_id = async || self.source.producer_id().await.map(|(id, _epoch)| id.0);
        let (records, fillers) = tokio::try_join!(new_id(), new_id()).map_err(Error::at_source)?;
        Ok(ProducerIds { records, fillers })
    }

    /// Stores a checkpoint of this run for every partition. A partition keeps the producer ids of
    /// earlier runs if it can.
    async fn save_first_checkpoints(&mut self, run_id: i64, new_ids: ProducerIds) -> Result<()> {
        let starts = log_offsets(&self.source, &self.ids(), OffsetSpec::Earliest).await?;
        for Partition { id, checkpoint, .. } in &mut self.partitions {
            // The source remembers the sequences of batches that its retention has deleted.
            let may_have_deleted_batches = starts[id] > checkpoint.after_last;
            if checkpoint.producer_ids.is_none() || may_have_deleted_batches {
                checkpoint.producer_ids = Some(new_ids);
            }
            checkpoint.run = run_id;
        }
        self.store.save(&mut self.partitions).await
    }

    /// Moves the groups once the records are pushed, and finishes a drain.
    async fn hand_over(&mut self) -> Result<Ending> {
        let is_drained = self.options.drain.is_some();
        let pending = if is_drained { PendingOffsets::Await } else { PendingOffsets::Ignore };
        let mut groups = self.find_groups(pending).await?;
        if let Some(refusal) = self.compare_offsets(&mut groups).await? {
            return Ok(Ending::Refused(vec![refusal]));
        }
        Box::pin(self.check_logs_here(|_| true)).await?;
        // Check only after reading the offsets, so that the check covers every write that was made
        // before these offsets were committed.
        Box::pin(self.check_nothing_stays_behind()).await?;
        // Saving fails if another run has fenced this one. A fenced run must not move groups.
        self.save_intent_to_move().await?;
        let moved = Box::pin(self.move_groups(&mut groups)).await;
        // Keep the groups even after a failure, so that the report names those that were moved.
        self.groups = groups;
        moved?;
        self.save_moved_offsets().await?;
        if is_drained {
            self.finish_drain().await?;
        }
        Ok(self.success())
    }

    fn success(&self) -> Ending {
        if self.options.drain.is_some() { Ending::Complete } else { Ending::Undrained }
    }

    fn into_report(self, ending: Ending) -> Report {
        let lacks_filler_right = topics::of(&self.partitions)
            .chain(topics::of(&self.finished))
            .any(|topic| topic.fillers == Fillers::Never(Shift::NoRight));
        Report {
            ending,
            lacks_filler_right,
            topic_names: self.topic_names,
            topics: topics::of(&self.partitions).map(TopicReport::new).collect(),
            partitions: self.partitions.iter().map(PartitionReport::new).collect(),
            finished: self.finished.iter().map(PartitionReport::new).collect(),
            groups: self.groups,
            records_exported: self.records_exported,
            port_leads_here: self.port_leads_here,
            warnings: self.warnings,
        }
    }

    async fn mirror_settings(&self, keys: &[&str]) -> Result<BTreeMap<String, String>> {
        let mirror = Resource { kind: MIRROR, name: self.options.mirror.clone() };
        Ok(self.here.settings(&mirror, keys).await?)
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
