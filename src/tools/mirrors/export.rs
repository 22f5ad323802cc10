//! `--start --discard-local-records --export FILE`: saves the records that a start discards. The
//! steps run in an order that loses no record, even if clients are still writing:
//!
//! 1. Start the topics so that nothing may be truncated. They take no writes from then on, and a
//!    partition that would have to truncate becomes FAILED with all its records.
//! 2. Save the records that those partitions would lose, except those that are copied again.
//! 3. Once the file is on disk, start the same topics so that the records may be truncated.
//!
//! If the records cannot be saved, the topics are stopped again, and so writable as before. Those
//! with an open transaction are not: a stop aborts it, even if its commit was acknowledged.

pub(super) mod file;
pub(super) mod lost;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};
use client::mirrors::admin::{MirrorAdmin, TopicOutcome, TopicPreview};
use client::mirrors::outcome::{OperationError, succeeded};
use client::mirrors::request::{LocalRecordsPolicy, TopicRequest, TopicSelector};
use client::mirrors::rows::PartitionRow;
use client::mirrors::start::{self, Verdict};
use client::text::plural;
use client::topic::{Isolation, PartitionReader, Topic};
use mirror::MirroringState;
use protocol::batch::RecordBatch;

use self::file::ExportFile;
use self::lost::LostRecords;
use super::Printout;
use crate::interrupt::Interrupt;
use crate::progress::Progress;

/// How long partitions may take to compare their log with the source's.
const COMPARISON_DEADLINE: Duration = Duration::from_secs(60);
/// How long the second start may take to reach every partition.
const TRUNCATION_DEADLINE: Duration = Duration::from_secs(30);
/// How long a topic may take to report its open transactions after a failure.
const CHECK_DEADLINE: Duration = Duration::from_secs(10);
/// Polling interval for states.
const PAUSE: Duration = Duration::from_millis(100);
/// Interval between lines of progress.
const LINE_PERIOD: Duration = Duration::from_secs(10);

/// What the start would remove, by topic.
type Previews = BTreeMap<String, TopicPreview>;

/// Saves the records to a new file, and starts the topics.
pub(super) async fn start(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    path: &Path,
) -> Result<Printout> {
    let file = ExportFile::create(path)?;
    let interrupt = Interrupt::listen(|| {})?;
    let mirror = request.mirror;
    let consent = LocalRecordsPolicy::Discard;
    let previews = match start::judge(admin, request, consent).await? {
        Verdict::Allowed(previews) => previews,
        Verdict::Blocked(previews) => {
            return Ok(Printout::new(mirror, OperationError::Blocked(previews, consent).into()));
        }
    };
    let names: Vec<&str> = previews.iter().map(|one| one.outcome.topic.as_str()).collect();
    let before = Before {
        existing: admin.existing(&names).await?,
        rows: admin.describe(Some(mirror)).await?,
    };
    let previews: Previews =
        previews.into_iter().map(|one| (one.outcome.topic.clone(), one)).collect();
    let outcomes = admin.start(request, LocalRecordsPolicy::Keep).await?;
    let started = start::outcome_after(previews.values(), request.topics, &outcomes);
    let mut outcome = Printout::new(mirror, started);
    if outcome.started.is_empty() {
        return Ok(outcome);
    }
    let was_stopped = |row: &PartitionRow| row.is(MirroringState::Stopped);
    // Only these can have records of their own.
    let will_truncate =
        |row: &PartitionRow| previews.get(&row.topic).is_some_and(|it| !it.truncations.is_empty());
    let written =
        before.started(&outcomes, |row| was_stopped(row) || is_blocked(row) || will_truncate(row));
    let saved = tokio::select! {
        saved = save(admin, mirror, &written, &previews, file) => saved,
        () = interrupt.received() => Err(anyhow!("interrupted")),
    };
    let Saved { records, open, blocked } = match saved {
        Ok(saved) => saved,
        // The clients may have left, so the topics must not become writable in both clusters.
        Err(error) if request.redirect_clients && outcome.failures.is_empty() => bail!(
            "The export failed: {error:#}\nNothing was discarded. Clients are redirected, so the \
             topics stay read-only here. Run the command again."
        ),
        Err(error) => {
            let to_stop = before.started(&outcomes, was_stopped);
            return Err(go_back(admin, mirror, to_stop, error).await);
        }
    };
    let saved = format!("Saved {} to {}\n", plural(records, "record"), path.display());
    outcome.output.insert_str(0, &saved);
    if open > 0 {
        outcome.notes.push(format!(
            "{open} of them belong to open transactions, which may never have been committed."
        ));
    }
    if previews.values().any(|preview| preview.copied_again.minimum() > 0) {
        outcome
            .notes
            .push("Records that are copied again from the source are not among them.".into());
    }
    if diverges_earlier(admin, request, &before, &previews).await? {
        outcome.failures.push(
            "Nothing was discarded: the source lost more records during the export.\n\
             Export again, to another file."
                .to_owned(),
        );
        return Ok(outcome);
    }
    outcome.failures.extend(truncate(admin, mirror, &blocked).await?);
    Ok(outcome)
}

/// Whether a topic that was already blocked would now lose records that were not saved. Clients
/// cannot add any, but a source that has lost records may lose more.
async fn diverges_earlier(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    before: &Before,
    saved: &Previews,
) -> Result<bool> {
    let blocked = before.rows.iter().filter(|row| is_blocked(row));
    let blocked: BTreeSet<&String> = blocked.map(|row| &row.topic).collect();
    if !saved.keys().any(|topic| blocked.contains(topic)) {
        return Ok(false);
    }
    let previews = admin.preview_start(request).await?;
    Ok(previews.iter().filter(|now| blocked.contains(&now.outcome.topic)).any(|now| {
        let saved_from = |partition| saved.get(&now.outcome.topic)?.truncations.get(partition);
        now.truncations.iter().any(|(at, offset)| saved_from(at).is_none_or(|from| offset < from))
    }))
}

/// The cluster before the first start.
struct Before {
    /// Those of the requested topics that existed.
    existing: BTreeSet<String>,
    /// The partitions of the mirror.
    rows: Vec<PartitionRow>,
}

impl Before {
    /// The started topics that were ordinary ones, as all are when a cluster first mirrors back,
    /// and those with a partition that was in a certain state.
    fn started(
        &self,
        outcomes: &[TopicOutcome],
        was: impl Fn(&PartitionRow) -> bool,
    ) -> Vec<String> {
        let is_wanted = |name: &&str| {
            let mut rows = self.rows.iter().filter(|row| row.topic == **name).peekable();
            let is_new_here = rows.peek().is_none();
            rows.any(&was) || is_new_here && self.existing.contains(*name)
        };
        succeeded(outcomes).into_iter().filter(is_wanted).map(str::to_owned).collect()
    }
}

/// What is in the file.
struct Saved {
    records: u64,
    /// How many of them belong to open transactions.
    open: u64,
    /// The partitions that have to truncate them.
    blocked: Vec<PartitionRow>,
}

/// Saves the records that partitions have to truncate.
async fn save(
    admin: &MirrorAdmin,
    mirror: &str,
    topics: &[String],
    previews: &Previews,
    mut file: ExportFile,
) -> Result<Saved> {
    let blocked = blocked(admin, mirror, topics).await?;
    let (total, mut open) = (i64::try_from(blocked.len())?, 0);
    let mut progress = Progress::new("saved", LINE_PERIOD, |line| eprint!("{line}"));
    for (row, done) in blocked.iter().zip(0..) {
        let (name, partition) = (&row.topic, row.partition);
        let topic = Topic::open(admin.client(), name).await?;
        let preview = previews.get(name);
        let truncation = preview.and_then(|it| it.truncations.get(&partition)).copied();
        // Without a truncation so far, only writes since then can block the start.
        let from = truncation.unwrap_or(row.last_mirrored_offset + 1);
        let end = topic.end(partition, Isolation::Uncommitted).await?.max(row.destination_offset);
        let show = |next| {
            let text = format!("looking for transactions in {name}-{partition}: {next} of {end}");
            progress.show(done, total, &text);
        };
        let lost = LostRecords::find(&topic, partition, from..end, show).await?;
        let deleted = preview.and_then(|it| it.deletions.get(&partition)).cloned().unwrap_or(0..0);
        save_deleted(&topic, partition, &deleted, lost.range.start, &mut file).await?;
        let mut reader =
            PartitionReader::new(&topic, partition, lost.range.clone(), Isolation::Uncommitted);
        while let Some(batch) = reader.next().await? {
            let header = &batch.header;
            let first = lost.first_in(header);
            let is_deleted = header.base_offset.0 < deleted.end && lost.is_committed(header);
            if first.is_none() && !is_deleted {
                continue;
            }
            let is_saved =
                |offset| first.is_some_and(|it| offset >= it) || deleted.contains(&offset);
            let saved = save_batch(Some(&mut file), (name, partition), &batch, is_saved)?;
            open += if lost.is_open(header) { saved } else { 0 };
            let next = batch.header.next_offset().0;
            let text = format!("{} records; {name}-{partition}: {next} of {end}", file.records());
            progress.show(done, total, &text);
        }
    }
    progress.finish();
    let records = file.records();
    file.finish()?;
    Ok(Saved { records, open, blocked })
}

/// Saves the committed records at offsets that the source has deleted, from the batches that end
/// at `limit` or below.
async fn save_deleted(
    topic: &Topic,
    partition: i32,
    deleted: &Range<i64>,
    limit: i64,
    file: &mut ExportFile,
) -> Result<()> {
    if deleted.is_empty() {
        return Ok(());
    }
    let offsets = deleted.start.max(topic.start(partition).await?)..deleted.end.min(limit);
    let mut reader = PartitionReader::new(topic, partition, offsets, Isolation::Committed);
    while let Some(batch) = reader.next().await? {
        if !batch.header.is_control() && batch.header.next_offset().0 <= limit {
            save_batch(Some(&mut *file), (topic.name(), partition), &batch, |at| {
                deleted.contains(&at)
            })?;
        }
    }
    Ok(())
}

/// Counts the records whose offsets `is_saved` accepts, and saves them if there is a file.
pub(super) fn save_batch(
    mut file: Option<&mut ExportFile>,
    (topic, partition): (&str, i32),
    batch: &RecordBatch,
    is_saved: impl Fn(i64) -> bool,
) -> Result<u64> {
    batch.verify_crc()?;
    let mut count = 0;
    for record in batch.records()? {
        let record = record?;
        if is_saved(record.offset.0) {
            count += 1;
            file.iter_mut().try_for_each(|file| file.write(topic, partition, &record))?;
        }
    }
    Ok(count)
}

/// Waits until every partition has compared its log, and returns those that would have to
/// truncate.
async fn blocked(
    admin: &MirrorAdmin,
    mirror: &str,
    topics: &[String],
) -> Result<Vec<PartitionRow>> {
    let until = Instant::now() + COMPARISON_DEADLINE;
    loop {
        let mut rows = admin.describe(Some(mirror)).await?;
        rows.retain(|row| topics.contains(&row.topic));
        let is_copying = |row: &PartitionRow| {
            row.is(MirroringState::Mirroring) || row.is(MirroringState::EpochFencing)
        };
        let waiting = rows.iter().find(|row| !is_copying(row) && !is_blocked(row));
        let Some(waiting) = waiting else {
            rows.retain(is_blocked);
            return Ok(rows);
        };
        if Instant::now() > until {
            let PartitionRow { topic, partition, state, .. } = waiting;
            let reason = waiting.reason.as_deref().unwrap_or("it was not compared in time");
            bail!("{topic}-{partition} is {state}: {reason}");
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Permanently FAILED, like a partition that is not allowed to truncate.
fn is_blocked(row: &PartitionRow) -> bool {
    row.is(MirroringState::Failed) && row.attempt < 0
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

/// Makes the topics writable again after a failure, unless that would abort a transaction.
async fn go_back(
    admin: &MirrorAdmin,
    mirror: &str,
    started: Vec<String>,
    mut error: anyhow::Error,
) -> anyhow::Error {
    let mut topics = Vec::new();
    for name in started {
        let is_open = tokio::time::timeout(CHECK_DEADLINE, has_open_transaction(admin, &name));
        if matches!(is_open.await, Ok(Ok(false))) {
            topics.push(name);
        } else {
            error = error.context(format!(
                "{name} stays read-only, because a transaction may be open in it (export again, \
                 or run --stop, which aborts it)"
            ));
        }
    }
    let names = topics.join(", ");
    let topics = TopicSelector::names(topics);
    if topics.literals.is_empty() {
        return error.context("the records were not saved");
    }
    let stopped = admin.stop(&TopicRequest::new(mirror, &topics)).await;
    let failed = match stopped {
        Ok(outcomes) => outcomes.iter().find_map(TopicOutcome::failure_line),
        Err(error) => Some(format!("{error:#}")),
    };
    error.context(match failed {
        None => format!("the records were not saved, so none was discarded; stopped [{names}]"),
        Some(failed) => format!(
            "the records were not saved, so none was discarded; [{names}] could not be stopped \
             again ({failed}), so run --stop"
        ),
    })
}

/// Starts the topics of these partitions again, now with permission to truncate, and waits until
/// they do. Returns a line for each partition that does not.
async fn truncate(
    admin: &MirrorAdmin,
    mirror: &str,
    blocked: &[PartitionRow],
) -> Result<Vec<String>> {
    if blocked.is_empty() {
        return Ok(Vec::new());
    }
    let mut literals: Vec<String> = blocked.iter().map(|row| row.topic.clone()).collect();
    literals.dedup();
    let topics = TopicSelector::names(literals);
    let request = TopicRequest::new(mirror, &topics);
    let outcomes = admin.start(&request, LocalRecordsPolicy::Discard).await?;
    let failures: Vec<String> = outcomes.iter().filter_map(TopicOutcome::failure_line).collect();
    let until = Instant::now() + TRUNCATION_DEADLINE;
    loop {
        let mut rows = admin.describe(Some(mirror)).await?;
        let was_blocked = |row: &PartitionRow| {
            blocked.iter().any(|one| (&one.topic, one.partition) == (&row.topic, row.partition))
        };
        rows.retain(|row| is_blocked(row) && was_blocked(row));
        if rows.is_empty() || !failures.is_empty() || Instant::now() > until {
            let line = |row: &PartitionRow| {
                let reason = row.reason.as_deref().unwrap_or("no reason is given");
                format!(
                    "{}-{} is still blocked, with all its records: {reason}. --stop makes it \
                     writable again.",
                    row.topic, row.partition
                )
            };
            return Ok(failures.into_iter().chain(rows.iter().map(line)).collect());
        }
        tokio::time::sleep(PAUSE).await;
    }
}
