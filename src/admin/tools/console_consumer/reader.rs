//! Fetches the assigned partitions from their leaders, prints their records, and commits. A
//! partition's position moves only once its records have been written to standard output.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use client::admin::fetch::{self, FetchOptions, Fetched, ReadPosition};
use client::admin::group::GroupClient;
use client::admin::group::commits::{Commits, Committer, GroupCommit};
use client::admin::offsets::{OffsetMap, OffsetSpec, topic_names};
use client::admin::topics::{TopicDescription, find};
use client::admin::{Admin, RETRY_PAUSE};
use client::member::{Assignment, ConsumerClient};
use client::notice::RetryNotice;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use protocol::error_code::ErrorCode;
use protocol::ids::TopicPartition;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

use super::formatter::Formatter;
use super::output;
use crate::cluster::warn;
use crate::interrupt::Interrupt;

/// Text is written once it has reached this size.
const WRITE_BYTES: usize = 64 * 1024;
/// How long a commit waits for the heartbeat that brings the member's new epoch.
const EPOCH_WAIT_MAX: Duration = Duration::from_secs(10);

/// Where to begin, how to fetch, and when to stop.
#[derive(Debug)]
pub struct ReaderSettings {
    /// Where to start without a valid offset; `None` makes that an error.
    pub reset: Option<OffsetSpec>,
    /// `--offset`.
    pub first_offset: Option<i64>,
    pub fetch: FetchOptions,
    /// `None` if nothing is committed.
    pub commit_interval: Option<Duration>,
    pub count_max: usize,
    pub idle_max: Option<Duration>,
    pub skip_errors: bool,
}

/// Reads and prints.
pub struct ConsoleReader {
    admin: Admin,
    group: Option<GroupClient>,
    committer: watch::Receiver<Committer>,
    settings: ReaderSettings,
    formatter: Formatter,
    cursors: BTreeMap<TopicPartition, Cursor>,
    /// The offsets that the coordinator is known to have.
    committed: Commits,
    topics: Vec<TopicDescription>,
    metadata: Metadata,
    requests: FuturesUnordered<LocalBoxFuture<'static, Reply>>,
    /// The brokers with a request in flight.
    busy: BTreeSet<i32>,
    /// Counts fetches, so that each starts with another partition.
    fetches: usize,
    count: usize,
    last_record: Instant,
    is_output_closed: bool,
    notice: RetryNotice,
}

/// How far a partition has been read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cursor {
    /// The offset is still being requested from the leader.
    Seeking(OffsetSpec),
    At(GroupCommit),
}

/// Whether the known leaders can be relied on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Metadata {
    Current,
    Stale,
    Requested,
}

enum Reply {
    Topics(client::Result<Vec<TopicDescription>>),
    Offsets(i32, OffsetSpec, client::Result<OffsetMap>),
    Records(i32, client::Result<Vec<(ReadPosition, client::Result<Fetched>)>>),
    /// The pause after a broker's failure is over.
    Rested(i32),
}

/// Lines that are not written yet, and for each where it ends and the position after it.
#[derive(Default)]
struct Page {
    text: Vec<u8>,
    ends: Vec<(usize, GroupCommit)>,
}

impl ConsoleReader {
    /// A reader without partitions.
    pub fn new(
        admin: Admin,
        member: &ConsumerClient,
        settings: ReaderSettings,
        formatter: Formatter,
    ) -> ConsoleReader {
        ConsoleReader {
            notice: admin.retry_notice(),
            admin,
            group: member.group().cloned(),
            committer: member.committer.subscribe(),
            settings,
            formatter,
            cursors: BTreeMap::new(),
            committed: Commits::new(),
            topics: Vec::new(),
            metadata: Metadata::Current,
            requests: FuturesUnordered::new(),
            busy: BTreeSet::new(),
            fetches: 0,
            count: 0,
            last_record: Instant::now(),
            is_output_closed: false,
        }
    }

    /// How many records it has printed or skipped.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Reads until there is a reason to stop, and then commits, also after an error.
    pub async fn run(
        &mut self,
        mut assignments: mpsc::Receiver<client::Result<Assignment>>,
        interrupt: &Interrupt,
    ) -> Result<()> {
        let outcome = Box::pin(self.read(&mut assignments, interrupt)).await;
        let committed = self.commit().await;
        outcome.and(committed.context("The last offsets were not committed"))
    }

    async fn read(
        &mut self,
        assignments: &mut mpsc::Receiver<client::Result<Assignment>>,
        interrupt: &Interrupt,
    ) -> Result<()> {
        let mut closed = Box::pin(output::closed());
        let interval = self.settings.commit_interval.filter(|_| self.group.is_some());
        let next_commit = || Instant::now() + interval.unwrap_or_default().max(RETRY_PAUSE);
        let mut commit_at = next_commit();
        while !self.is_done() {
            self.send_requests();
            let idle_at = self.last_record + self.settings.idle_max.unwrap_or_default();
            tokio::select! {
                biased;
                () = interrupt.received() => break,
                () = &mut closed => break,
                Some(assignment) = assignments.recv() => self.on_assignment(assignment?).await?,
                () = sleep_until(commit_at), if interval.is_some() => {
                    self.commit_or_warn().await?;
                    commit_at = next_commit();
                }
                Some(reply) = self.requests.next() => self.on_reply(reply).await?,
                () = sleep_until(idle_at), if self.settings.idle_max.is_some() => break,
            }
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        self.is_output_closed || self.count >= self.settings.count_max
    }

    async fn on_assignment(&mut self, assignment: Assignment) -> Result<()> {
        self.commit_or_warn().await?;
        let partitions: BTreeSet<_> = assignment.partitions.into_iter().collect();
        self.cursors.retain(|partition, _| partitions.contains(partition));
        if let Some(group) = self.group.as_ref().filter(|_| partitions.len() > self.cursors.len())
        {
            self.committed = group.committed_stable().await?;
        }
        let reset =
            if assignment.is_discovery { Some(OffsetSpec::Earliest) } else { self.settings.reset };
        for partition in partitions {
            if self.cursors.contains_key(&partition) {
                continue;
            }
            let given =
                self.settings.first_offset.map(|offset| GroupCommit { offset, leader_epoch: -1 });
            let cursor = match (self.committed.get(&partition).copied().or(given), reset) {
                (Some(commit), _) => Cursor::At(commit),
                (None, Some(spec)) => Cursor::Seeking(spec),
                (None, None) => bail!("{partition} has no offset, and auto.offset.reset is none"),
            };
            self.cursors.insert(partition, cursor);
        }
        self.request_metadata(Duration::ZERO);
        assignment.reply.send(()).ok();
        Ok(())
    }

    fn request_metadata(&mut self, pause: Duration) {
        let admin = self.admin.clone();
        let names = topic_names(self.cursors.keys());
        self.metadata = Metadata::Requested;
        self.requests.push(Box::pin(async move {
            sleep(pause).await;
            Reply::Topics(admin.topics_once(&names).await)
        }));
    }

    /// Gives each idle leader a request for its partitions.
    fn send_requests(&mut self) {
        let mut led: BTreeMap<i32, Vec<(ReadPosition, Cursor)>> = BTreeMap::new();
        for (partition, &cursor) in &self.cursors {
            let topic = find(&self.topics, &partition.topic);
            match topic.and_then(|topic| Some((topic.id, topic.leader(partition.partition.0)?))) {
                Some((_, leader)) if self.busy.contains(&leader) => {}
                Some((topic_id, leader)) => {
                    let offset =
                        if let Cursor::At(position) = cursor { position.offset } else { -1 };
                    let position = ReadPosition { partition: partition.clone(), topic_id, offset };
                    led.entry(leader).or_default().push((position, cursor));
                }
                None if self.metadata == Metadata::Current => {
                    self.notice.failed(&format!("{partition} has no leader."));
                    self.metadata = Metadata::Stale;
                }
                None => {}
            }
        }
        for (leader, partitions) in led {
            self.busy.insert(leader);
            let request = self.request(leader, partitions);
            self.requests.push(request);
        }
        if self.metadata == Metadata::Stale {
            self.request_metadata(RETRY_PAUSE);
        }
    }

    /// A ListOffsets if a partition has no offset yet, and otherwise a Fetch.
    fn request(
        &mut self,
        leader: i32,
        mut partitions: Vec<(ReadPosition, Cursor)>,
    ) -> LocalBoxFuture<'static, Reply> {
        let admin = self.admin.clone();
        let options = self.settings.fetch;
        let seeking = partitions.iter().find(|(_, cursor)| matches!(cursor, Cursor::Seeking(_)));
        if let Some(&(_, Cursor::Seeking(spec))) = seeking {
            partitions.retain(|(_, cursor)| *cursor == Cursor::Seeking(spec));
            return Box::pin(async move {
                let partitions: Vec<_> =
                    partitions.iter().map(|(position, _)| &position.partition).collect();
                Reply::Offsets(leader, spec, admin.offsets_at(leader, &partitions, spec).await)
            });
        }
        let mut positions: Vec<ReadPosition> =
            partitions.into_iter().map(|(position, _)| position).collect();
        let first = self.fetches % positions.len();
        positions.rotate_left(first);
        self.fetches += 1;
        async move { Reply::Records(leader, admin.fetch(leader, &positions, options).await) }
            .boxed_local()
    }

    async fn on_reply(&mut self, reply: Reply) -> Result<()> {
        match reply {
            Reply::Topics(Ok(topics)) => {
                self.topics = topics;
                self.metadata = Metadata::Current;
            }
            Reply::Topics(Err(error)) => {
                self.metadata = Metadata::Current;
                self.on_failure(None, error)?;
            }
            Reply::Offsets(leader, spec, Ok(offsets)) => {
                self.busy.remove(&leader);
                for (partition, offset) in offsets {
                    if self.cursors.get(&partition) == Some(&Cursor::Seeking(spec)) {
                        self.cursors.insert(
                            partition,
                            Cursor::At(GroupCommit { offset, leader_epoch: -1 }),
                        );
                    }
                }
            }
            Reply::Records(leader, Ok(results)) => self.on_records(leader, results).await?,
            Reply::Offsets(leader, _, Err(error)) | Reply::Records(leader, Err(error)) => {
                self.on_failure(Some(leader), error)?;
            }
            Reply::Rested(leader) => drop(self.busy.remove(&leader)),
        }
        Ok(())
    }

    /// Unless the error is final, looks up the leaders again and backs off from the broker.
    fn on_failure(&mut self, broker: Option<i32>, error: client::Error) -> Result<()> {
        if !error.is_retriable() {
            return Err(error.into());
        }
        self.notice.failed(&error);
        if self.metadata == Metadata::Current {
            self.metadata = Metadata::Stale;
        }
        if let Some(broker) = broker {
            self.requests
                .push(sleep(RETRY_PAUSE).map(move |()| Reply::Rested(broker)).boxed_local());
        }
        Ok(())
    }

    async fn on_records(
        &mut self,
        leader: i32,
        results: Vec<(ReadPosition, client::Result<Fetched>)>,
    ) -> Result<()> {
        let mut failure = None;
        for (position, result) in results {
            // The partition may have been revoked, or read from another leader meanwhile.
            let cursor = self.cursors.get(&position.partition);
            if self.is_done()
                || !matches!(cursor, Some(Cursor::At(at)) if at.offset == position.offset)
            {
                continue;
            }
            match result {
                Ok(fetched) => self.print(&position, fetched).await?,
                Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
                    self.on_out_of_range(position)?;
                }
                Err(error) if error.is_retriable() => failure = Some(error),
                Err(error) => return Err(error.into()),
            }
        }
        if let Some(error) = failure {
            return self.on_failure(Some(leader), error);
        }
        self.busy.remove(&leader);
        if self.metadata == Metadata::Current {
            self.notice.succeeded();
        }
        Ok(())
    }

    fn on_out_of_range(
        &mut self,
        ReadPosition { partition, offset, .. }: ReadPosition,
    ) -> Result<()> {
        let problem = format!("Offset {offset} is outside the log of {partition}");
        let Some(spec) = self.settings.reset else { bail!(problem) };
        let place = if spec == OffsetSpec::Earliest { "start" } else { "end" };
        warn(&format!("{problem}: continuing at its {place}."));
        self.cursors.insert(partition, Cursor::Seeking(spec));
        Ok(())
    }

    async fn print(&mut self, position: &ReadPosition, fetched: Fetched) -> Result<()> {
        let mut page = Page::default();
        let outcome = self.fill(&mut page, position, &fetched).await;
        // What precedes an unreadable record is still printed.
        self.write(&position.partition, page).await?;
        outcome?;
        // Transaction markers and aborted records after the last printed one are passed too.
        if !self.is_done()
            && let Some(Cursor::At(at)) = self.cursors.get_mut(&position.partition)
        {
            at.offset = fetched.next_offset;
        }
        Ok(())
    }

    /// Formats records into `page`, and writes it whenever it is full.
    async fn fill(
        &mut self,
        page: &mut Page,
        position: &ReadPosition,
        fetched: &Fetched,
    ) -> Result<()> {
        let partition = &position.partition;
        for batch in &fetched.batches {
            for record in fetch::records(position, batch)? {
                if self.is_output_closed || self.count + page.ends.len() >= self.settings.count_max
                {
                    return Ok(());
                }
                let record = record?;
                // An unreachable registry is no reason to skip a record.
                self.formatter.fetch_schemas(&record).await?;
                let line = self.formatter.write(
                    &mut page.text,
                    partition.partition.0,
                    &batch.header,
                    &record,
                );
                if let Err(error) = line {
                    let problem = format!("{partition} at offset {}: {error}", record.offset);
                    if !self.settings.skip_errors {
                        bail!("{problem}. --skip-message-on-error skips such records.");
                    }
                    warn(&format!("Skipped {problem}"));
                }
                let leader_epoch = batch.header.leader_epoch.0;
                page.ends.push((
                    page.text.len(),
                    GroupCommit { offset: record.offset.next().0, leader_epoch },
                ));
                if page.text.len() >= WRITE_BYTES {
                    self.write(partition, std::mem::take(page)).await?;
                }
            }
        }
        Ok(())
    }

    /// Moves the cursor past the lines that were written whole.
    async fn write(&mut self, partition: &TopicPartition, page: Page) -> Result<()> {
        if page.ends.is_empty() {
            return Ok(());
        }
        let (written, outcome) = output::write(page.text).await;
        let whole = &page.ends[..page.ends.partition_point(|(end, _)| *end <= written)];
        if let Some((_, position)) = whole.last() {
            self.cursors.insert(partition.clone(), Cursor::At(*position));
        }
        self.count += whole.len();
        self.last_record = Instant::now();
        match outcome {
            Err(error) if error.kind() == ErrorKind::BrokenPipe => self.is_output_closed = true,
            outcome => outcome.context("cannot write to standard output")?,
        }
        Ok(())
    }

    /// Commits while the tool keeps running. A rebalance or an outage may get in the way of that.
    async fn commit_or_warn(&mut self) -> Result<()> {
        const REBALANCE_CODES: [ErrorCode; 5] = [
            ErrorCode::RebalanceInProgress,
            ErrorCode::IllegalGeneration,
            ErrorCode::UnknownMemberId,
            ErrorCode::FencedMemberEpoch,
            ErrorCode::StaleMemberEpoch,
        ];
        let Err(error) = self.commit().await else { return Ok(()) };
        if !error.is_retriable()
            && !error.code().is_some_and(|code| REBALANCE_CODES.contains(&code))
        {
            return Err(error.into());
        }
        warn(&format!("Offsets were not committed, so records may be read again: {error}"));
        Ok(())
    }

    /// Commits the positions that have moved.
    async fn commit(&mut self) -> client::Result<()> {
        let Some(group) = self.group.as_ref().filter(|_| self.settings.commit_interval.is_some())
        else {
            return Ok(());
        };
        let moved = self.cursors.iter().filter_map(|(partition, cursor)| match cursor {
            Cursor::At(position) if self.committed.get(partition) != Some(position) => {
                Some((partition.clone(), *position))
            }
            Cursor::At(_) | Cursor::Seeking(_) => None,
        });
        let moved: Commits = moved.collect();
        let committer = self.committer.borrow_and_update().clone();
        let mut outcome = Box::pin(group.commit(&committer, &moved)).await;
        if outcome.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::StaleMemberEpoch)) {
            tokio::time::timeout(EPOCH_WAIT_MAX, self.committer.changed()).await.ok();
            let committer = self.committer.borrow().clone();
            outcome = Box::pin(group.commit(&committer, &moved)).await;
        }
        outcome.map(|()| self.committed.extend(moved))
    }
}
