//! `--push-back`: produces what was written here since a stop to a source that cannot mirror, and
//! moves the groups there. The tool is a client of both clusters, and deletes nothing in either.
//!
//! 1. Take over the checkpoints of earlier runs (`store`).
//! 2. Count and export the records that only the source has (`survey`).
//! 3. Push the committed records (`partition`); with `--drain`, until the topics are read-only.
//! 4. Commit the groups' translated offsets at the source (`groups`).
//!
//! Steps 3 and 4 move positions, so both refuse while a topic would stay behind (`unmirrored`).

mod checkpoint;
mod drain;
mod groups;
mod known_offsets;
mod mapping;
mod meter;
mod partition;
mod placement;
mod records;
mod report;
mod source_offsets;
mod store;
mod survey;
mod topics;
mod translate;
mod unmirrored;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use client::admin::configs::{MIRROR, Resource};
use client::admin::offsets::{OffsetSpec, Offsets, topic_names};
use client::admin::topics::{ALTER, WRITE};
use client::admin::{Admin, RETRY_PAUSE, TIMEOUT};
use client::mirrors::admin::MirrorAdmin;
use client::mirrors::problems::some_of;
use client::mirrors::push_back::PARTITIONS_MAX;
use client::mirrors::request::TopicSelector;
use client::text::plural;
use client::topic::Isolation;
use futures_util::{StreamExt, TryFutureExt, TryStreamExt, stream};
use mirror::bootstrap::BootstrapTarget;
use mirror::push_back::PushPhase;
use net::Batcher;
use protocol::ids::{TopicId, TopicPartition};

use self::checkpoint::{Checkpoint, Shift};
use self::groups::Group;
pub use self::known_offsets::Cluster;
use self::meter::Meter;
use self::partition::Partition;
use self::store::Store;
use self::survey::Tail;
use super::Printout;
use super::export::file::ExportFile;
use super::source::{check_source, source_client};
use crate::layout::fit;
use crate::progress::with_spinner;
use crate::terminal_width;

/// How long `--drain` must see no new record, unless `--quiet-period` is given.
pub const QUIET_PERIOD: Duration = Duration::from_secs(5);
/// Partitions or groups that are worked on at once. Only the few partitions with a read slot hold
/// much memory, up to 20 MB each.
const CONCURRENCY: usize = net::IN_FLIGHT_MAX;
/// Kafka's default `transaction.timeout.ms`, and time for its coordinator to act on it.
const TRANSACTION_PATIENCE: Duration = Duration::from_secs(90);
const OPEN_TRANSACTION_ADVICE: &str = "It has to end or time out first. If it never does, use \
                                       find-hanging and abort of Kafka's kafka-transactions.sh.";

/// The command line of `--push-back`.
#[derive(Debug, PartialEq)]
pub struct Options {
    pub mirror: String,
    /// The properties of the connection to the source.
    pub config: PathBuf,
    /// All stopped topics by default.
    pub topics: Option<TopicSelector>,
    pub export: Option<PathBuf>,
    pub is_dry_run: bool,
    pub shifts_offsets: bool,
    /// Whose offsets count for groups that have committed on both clusters.
    pub preferred_offsets: Option<Cluster>,
    /// Topics that may stay here although they have changed since the stop.
    pub left_behind: Vec<String>,
    pub rate_mb: Option<u32>,
    pub drain: Option<Drain>,
    /// The options that lead to this cluster, for the commands that are suggested.
    pub connection: String,
}

/// The options of `--drain`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Drain {
    pub quiet_period: Duration,
    pub timeout: Duration,
}

/// One run.
struct PushBack<'a> {
    options: &'a Options,
    store: Store<'a>,
    here: Admin,
    source: Admin,
    /// The selected topics, including those that an earlier run has finished.
    names: Vec<String>,
    /// Sorted.
    partitions: Vec<Partition>,
    /// Those of the selected topics that an earlier run has finished.
    finished: Vec<Partition>,
    /// The stopped partitions of the mirror that are neither selected nor finished, each with the
    /// end of its log at the failover.
    unselected: BTreeMap<TopicPartition, i64>,
    /// For each topic here, whether it is in any mirror.
    is_mirrored: BTreeMap<TopicId, bool>,
    groups: Vec<Group>,
    port_leads_here: bool,
    exported: u64,
    notes: Vec<String>,
}

/// Pushes the topics back, or says what that would do.
pub(super) async fn run(admin: &MirrorAdmin, options: &Options) -> Result<Printout> {
    let no_fillers = options.shifts_offsets.then_some(Shift::Requested);
    let store = Store { admin, mirror: &options.mirror, saves: &Batcher::new(PARTITIONS_MAX) };
    let mut run = with_spinner("Connecting", PushBack::open(store, options, no_fillers)).await?;
    // The applications of finished topics may be running on the source.
    let unfinished = run.partitions.iter().filter(|it| it.phase != PushPhase::Finished);
    let unfinished: BTreeSet<_> = unfinished.map(|it| it.id.topic.clone()).collect();
    let selected = std::mem::take(&mut run.partitions).into_iter();
    (run.partitions, run.finished) =
        selected.partition(|partition| unfinished.contains(&partition.id.topic));
    run.note_unmirrored_topics().await?;
    run.note_expired_tombstones().await?;
    let failures = match options.is_dry_run {
        _ if unfinished.is_empty() => Vec::new(),
        true => Box::pin(run.preview()).await?,
        false => match Box::pin(run.execute()).await {
            Ok(refusals) => refusals,
            Err(error) => vec![format!("The push-back failed: {error:#}")],
        },
    };
    Ok(run.report(failures))
}

/// `--export` alone: saves the records that only the source has, and changes nothing.
pub(super) async fn export(admin: &MirrorAdmin, options: &Options, to: &Path) -> Result<Printout> {
    let mut file = ExportFile::create(to)?;
    let store = Store { admin, mirror: &options.mirror, saves: &Batcher::new(PARTITIONS_MAX) };
    let work = async {
        let mut run = Box::pin(PushBack::open(store, options, Some(Shift::Requested))).await?;
        let (ends, open) = run.locate(Duration::ZERO).await?;
        for some in run.partitions.chunks(CONCURRENCY) {
            let tails = some.iter().map(|it| {
                Tail::open(&it.topic.source, it.index(), it.checkpoint.start..ends[&it.id])
            });
            for (it, tail) in some.iter().zip(concurrently(tails).await?) {
                tail.save(|_, batch| !it.checkpoint.is_pushed(batch), Some(&mut file)).await?;
            }
        }
        for topic in topics::of(&run.partitions) {
            let source = &topic.source;
            for &added in source.listed_partitions().iter().skip(topic.partition_counts().0) {
                let all = 0..source.end(added, Isolation::Uncommitted).await?;
                Tail::open(source, added, all).await?.save(|_, _| true, Some(&mut file)).await?;
            }
        }
        anyhow::Ok(open)
    };
    let open = with_spinner("Reading the source", Box::pin(work)).await?;
    let notes = open.map(|it| format!("{it} Its saved records may never be committed."));
    let records = file.records();
    file.finish()?;
    let output = format!("Saved {} to {}\n", plural(records, "record"), to.display());
    let json = serde_json::json!({ "recordsExported": records });
    Ok(Printout { output, json, notes: Vec::from_iter(notes), ..Printout::default() })
}

impl<'a> PushBack<'a> {
    async fn open(
        store: Store<'a>,
        options: &'a Options,
        no_fillers: Option<Shift>,
    ) -> Result<PushBack<'a>> {
        let admin = store.admin;
        let source = Admin::new(source_client(&options.config, "push-back")?, TIMEOUT);
        let source = source.with_notices(|text| say(&format!("The source: {text}")));
        let all_rows = admin.describe(Some(store.mirror)).await?;
        let rows = topics::selected(options, all_rows.clone())?;
        if !source.wait_for_brokers().await.context("cannot reach the source")? {
            bail!("no broker of the source is ready");
        }
        check_source(admin, store.mirror, source.client(), &options.config).await?;
        let here = Admin::new(admin.client().clone(), TIMEOUT);
        let mut partitions = Box::pin(topics::open((&here, &source), &rows, no_fillers)).await?;
        store.load(&mut partitions).await?;
        let mut ports = rows.iter().flat_map(|row| &row.bootstrap);
        Ok(PushBack {
            names: topic_names(partitions.iter().map(|it| &it.id)),
            port_leads_here: ports.any(|port| port.leads_to == BootstrapTarget::Here),
            options,
            store,
            here,
            source,
            partitions,
            finished: Vec::new(),
            unselected: unmirrored::unselected(&all_rows, &rows),
            is_mirrored: BTreeMap::new(),
            groups: Vec::new(),
            exported: 0,
            notes: Vec::new(),
        })
    }

    async fn note_expired_tombstones(&mut self) -> Result<()> {
        if config::keeps_tombstones(&self.mirror_settings(&["mirror.keep.tombstones"]).await?) {
            return Ok(());
        }
        let compacted = topics::of(&self.partitions).filter(|it| it.is_compacted);
        let names = Vec::from_iter(compacted.map(|it| it.here.name()));
        if !names.is_empty() {
            self.notes.push(format!(
                "Warning: mirror.keep.tombstones is not set. Keys that were deleted here longer \
                 ago than delete.retention.ms may still exist at the source, in {}.",
                some_of(&names)
            ));
        }
        Ok(())
    }

    async fn mirror_settings(&self, keys: &[&str]) -> Result<BTreeMap<String, String>> {
        let mirror = Resource { kind: MIRROR, name: self.options.mirror.clone() };
        Ok(self.here.settings(&mirror, keys).await?)
    }

    /// Returns why the run would be refused.
    async fn preview(&mut self) -> Result<Vec<String>> {
        let mut refusals = self.survey(Duration::ZERO).await?;
        self.push_all().await?;
        let mut groups = self.find_groups(false).await?;
        refusals.extend(self.compare_offsets(&mut groups).await?);
        if refusals.is_empty() {
            Box::pin(self.move_groups(&mut groups)).await?;
        }
        self.groups = groups;
        Ok(refusals)
    }

    /// Returns why the run is refused.
    async fn execute(&mut self) -> Result<Vec<String>> {
        let new_id = async || self.source.producer_id().await.map(|(id, _)| id.0);
        let ids = tokio::try_join!(new_id(), new_id()).context("at the source")?;
        // The source hands out each producer id once, so it can identify this run too.
        self.store.take_over(&mut self.partitions, ids.0).await?;
        let mut refusals = self.survey(TRANSACTION_PATIENCE).await?;
        let mut groups = self.find_groups(false).await?;
        refusals.extend(self.compare_offsets(&mut groups).await?);
        if !refusals.is_empty() {
            return Ok(refusals);
        }
        topics::grow_source(&self.source, &self.partitions).await?;
        let starts = offsets(&self.source, &self.ids(), OffsetSpec::Earliest).await?;
        for Partition { id, checkpoint, .. } in &mut self.partitions {
            // The source remembers the sequences of batches that its retention has deleted.
            checkpoint.producer_ids.take_if(|_| starts[id] > checkpoint.after_last);
            checkpoint.producer_ids.get_or_insert(ids);
            checkpoint.run = ids.0;
        }
        self.store.save(&mut self.partitions).await?;
        self.push_all().await?;
        let drain = self.options.drain;
        if let Some(drain) = drain {
            Box::pin(self.drain(drain)).await?;
        }
        let mut groups = self.find_groups(drain.is_some()).await?;
        if let Some(question) = self.compare_offsets(&mut groups).await? {
            return Ok(vec![question]);
        }
        // After the offsets were read, so that it covers all that was written before them.
        Box::pin(self.check_nothing_stays_behind()).await?;
        // A run that has been fenced must not move groups.
        self.save_intent_to_move().await?;
        let moved = with_spinner("Moving the groups", self.move_groups(&mut groups)).await;
        self.groups = groups;
        moved?;
        self.save_moved_offsets().await?;
        if drain.is_some() {
            if self.groups.iter().any(|it| it.obstacle.is_some() && !it.is_left_out())
                || groups::commits(&self.find_groups(true).await?) != groups::commits(&self.groups)
                || self.unsettled().await?.is_some()
            {
                bail!("a client came back during the last step");
            }
            self.enter(PushPhase::Finished).await?;
        }
        Ok(Vec::new())
    }

    /// Gives new partitions their checkpoints. Returns the source's ends, and a sentence if a
    /// transaction is still open there after `patience`.
    async fn locate(&mut self, patience: Duration) -> Result<(Offsets, Option<String>)> {
        let ids = self.ids_at_source();
        let latest = |isolation| offsets(&self.source, &ids, OffsetSpec::Latest(isolation));
        let (began, mut has_said) = (Instant::now(), false);
        let (mut ends, open) = loop {
            let ends = latest(Isolation::Uncommitted).await.context("at the source")?;
            let stable = latest(Isolation::Committed).await.context("at the source")?;
            let open = ids.iter().find(|id| stable[id] < ends[id]);
            let open = open.map(|id| format!("A transaction is open in {id} at the source."));
            let Some(text) = open.as_ref().filter(|_| began.elapsed() < patience) else {
                break (ends, open);
            };
            if !std::mem::replace(&mut has_said, true) {
                say(&format!("{text} Waiting for its end or its timeout."));
            }
            tokio::time::sleep(RETRY_PAUSE * 5).await;
        };
        for it in &self.partitions {
            ends.entry(it.id.clone()).or_insert(0);
        }
        let new = self.partitions.iter_mut().filter(|it| it.version == 0);
        concurrently(new.map(async |it| {
            let start = survey::common_end(it, ends[&it.id]).await;
            it.checkpoint =
                Checkpoint::new(start.with_context(|| it.id.to_string())?, ends[&it.id]);
            Ok(())
        }))
        .await?;
        Ok((ends, open))
    }

    /// Accounts for all that the source has, and returns why the run may not go on.
    async fn survey(&mut self, patience: Duration) -> Result<Vec<String>> {
        let (ends, open) = Box::pin(self.locate(patience)).await?;
        let counting = concurrently(self.partitions.iter_mut().map(async |it| {
            let read = survey::read_source(it, ends[&it.id]).await;
            let (checkpoint, foreign) = read.with_context(|| it.id.to_string())?;
            // An interrupted run has not verified its last batches.
            if it.checkpoint.records > 0 {
                survey::verify(it).await.with_context(|| it.id.to_string())?;
            }
            it.totals.stranded = survey::stranded(it, None).await?;
            it.totals.only_at_source = foreign;
            let exported_end = if foreign > 0 { ends[&it.id] } else { checkpoint.exported_end };
            Ok(Checkpoint { exported_end, ..checkpoint })
        }));
        let checkpoints = with_spinner("Reading the source", counting).await?;
        let mut refusals = Box::pin(self.missing_rights()).await?;
        let staying = Box::pin(self.why_topics_stay_behind()).await?;
        refusals.extend(staying.map(|reason| format!("Error: {reason}")));
        // The real run waits for the transaction.
        let lines = if self.options.is_dry_run { &mut self.notes } else { &mut refusals };
        lines.extend(open.map(|it| format!("{it} {OPEN_TRANSACTION_ADVICE}")));
        let to_save = |it: &Partition| it.totals.only_at_source + it.totals.stranded;
        let count: u64 = self.partitions.iter().map(to_save).sum();
        match &self.options.export {
            None if count > 0 => refusals.push(format!(
                "Found {} that only the source has. Add --export FILE to save them and go on.",
                plural(count, "record")
            )),
            Some(path) if count > 0 && refusals.is_empty() && !self.options.is_dry_run => {
                let mut file = ExportFile::create_or_confirm(path)?;
                let due = Vec::from_iter(self.partitions.iter().filter(|it| to_save(it) > 0));
                with_spinner("Exporting", export_tails(&due, &ends, &mut file)).await?;
                let records = file.records();
                file.finish()?;
                self.exported = records;
            }
            _ => {}
        }
        self.partitions.iter_mut().zip(checkpoints).for_each(|(it, new)| it.checkpoint = new);
        Ok(refusals)
    }

    /// A line for each right that would be missed only in the middle of the run.
    async fn missing_rights(&self) -> Result<Vec<String>> {
        let grown = topics::of(&self.partitions).filter(|it| it.has_grown());
        let grown = Vec::from_iter(grown.map(|it| it.here.name().to_owned()));
        let denied = [
            ("Write to the topics", self.source.denied_topics(&self.names, WRITE).await?),
            ("Alter the topics", self.source.denied_topics(&grown, ALTER).await?),
            ("Read the groups", self.denied_groups().await?),
        ];
        let denied = denied.into_iter().filter(|(_, names)| !names.is_empty());
        let line = |(right, names): (_, Vec<_>)| {
            format!("Error: the login at the source may not {right} {}.", names.join(", "))
        };
        Ok(denied.map(line).collect())
    }

    /// Pushes what is committed now, and returns whether there was anything.
    async fn push_all(&mut self) -> Result<bool> {
        let (ids, store) = (self.ids(), Some(self.store).filter(|_| !self.options.is_dry_run));
        let ends = offsets(&self.here, &ids, OffsetSpec::Latest(Isolation::Committed)).await?;
        let behind = |it: &Partition| (ends[&it.id] - it.checkpoint.next).max(0);
        let total: i64 = self.partitions.iter().map(behind).sum();
        if store.is_some() && total > 0 {
            // Records can be positions too, as in Kafka Connect's topic of offsets.
            Box::pin(self.check_nothing_stays_behind()).await?;
        }
        let label = if store.is_some() { "pushed" } else { "counted" };
        let meter = Meter::new(label, total, self.options.rate_mb);
        let is_due = |it: &&mut Partition| {
            behind(it) > 0 || it.checkpoint.verified.is_none_or(|at| at.end < it.checkpoint.next)
        };
        concurrently(self.partitions.iter_mut().filter(is_due).map(async |it| {
            it.push(ends[&it.id], store, &meter).await.with_context(|| it.id.to_string())?;
            let Some(store) = store else { return Ok(()) };
            it.checkpoint.verified =
                Some(survey::verify(it).await.with_context(|| it.id.to_string())?);
            it.save(store).await
        }))
        .await?;
        if store.is_some() {
            // Another writer may be in a partition that had nothing to push.
            let ends = offsets(&self.source, &ids, OffsetSpec::Latest(Isolation::Uncommitted));
            let ends = ends.await.context("at the source")?;
            let has_moved = |it: &&mut Partition| ends[&it.id] != it.checkpoint.source_end;
            let store = self.store;
            concurrently(self.partitions.iter_mut().filter(has_moved).map(async |it| {
                it.save(store).await?;
                it.reconcile().await.with_context(|| it.id.to_string())
            }))
            .await?;
        }
        Ok(total > 0)
    }

    fn ids(&self) -> Vec<TopicPartition> {
        self.partitions.iter().map(|it| it.id.clone()).collect()
    }

    /// The partitions that the source had when this run began.
    fn ids_at_source(&self) -> Vec<TopicPartition> {
        let exists = |it: &&Partition| it.topic.source.listed_partitions().contains(&it.index());
        self.partitions.iter().filter(exists).map(|it| it.id.clone()).collect()
    }
}

/// Saves the records that only the source has, in the same order in every run.
async fn export_tails(due: &[&Partition], ends: &Offsets, file: &mut ExportFile) -> Result<()> {
    for some in due.chunks(CONCURRENCY) {
        let tails = concurrently(some.iter().map(|it| survey::source_tail(it, ends[&it.id])));
        for (it, tail) in some.iter().zip(tails.await?) {
            Box::pin(survey::stranded(it, Some(file))).await?;
            survey::save_foreign(it, tail, Some(file)).await?;
        }
    }
    Ok(())
}

/// An offset for every one of the partitions, once they all have leaders.
async fn offsets(admin: &Admin, ids: &[TopicPartition], spec: OffsetSpec) -> Result<Offsets> {
    let began = Instant::now();
    loop {
        let found = Box::pin(admin.offsets(ids, spec)).await?;
        match ids.iter().find(|id| !found.contains_key(id)) {
            None => return Ok(found),
            Some(id) if began.elapsed() > TIMEOUT => bail!("{id} has no leader"),
            Some(_) => tokio::time::sleep(RETRY_PAUSE).await,
        }
    }
}

/// Runs a bounded number of tasks at a time, until one fails. The results keep the tasks' order.
async fn concurrently<T>(
    tasks: impl Iterator<Item = impl Future<Output = Result<T>>>,
) -> Result<Vec<T>> {
    let tasks = tasks.enumerate().map(|(index, task)| task.map_ok(move |done| (index, done)));
    let mut done: Vec<_> = stream::iter(tasks).buffer_unordered(CONCURRENCY).try_collect().await?;
    done.sort_unstable_by_key(|(index, _)| *index);
    Ok(done.into_iter().map(|(_, result)| result).collect())
}

fn say(text: &str) {
    eprint!("{}", fit(text, terminal_width()));
}
