//! Keeps the history up to date, and the application running, while a scenario waits.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use chaos::{EventFilter, RequestEntry, RequestFilter};
use client::admin::fetch::{self, FetchOptions, Isolation, Position};
use client::admin::offsets::Offsets;
use futures_util::future::try_join_all;
use protocol::ids::TopicPartition;
use protocol::record::Record;
use tokio::time::sleep;

use super::{CLIENT_ID, POLL_INTERVAL, Stage};
use crate::application::Application;
use crate::encoding::Decoder;
use crate::history::{Number, Sink, now_ms};
use crate::process::Process;

const GROUPS_INTERVAL: Duration = Duration::from_millis(100);
const RESULTS_INTERVAL: Duration = Duration::from_millis(500);

/// How long `--results` may keep failing, for example while its database is locked.
const RESULTS_FAILURE_MS: f64 = 5000.0;

const FETCH: FetchOptions = FetchOptions {
    isolation: Isolation::Committed,
    wait: Duration::from_millis(50),
    bytes_max: 64 << 20,
    partition_bytes_max: 16 << 20,
};

/// A result that the readers of its topic could not decode. It ends the run.
#[derive(Debug, thiserror::Error)]
#[error("the result {place} cannot be decoded, although its topic has a value_schema: {reason}")]
struct Undecodable {
    place: String,
    reason: schemas::Error,
}

/// What has been read from one cluster.
#[derive(Debug, Default)]
pub struct Observation {
    /// When a scenario has last asked for fresh data.
    asked_ms: Cell<f64>,
    /// When the last complete reading of each began.
    journal_ms: Cell<f64>,
    topics_ms: Cell<f64>,
    commits_ms: Cell<f64>,
    results_ms: Cell<f64>,
    last_error: RefCell<String>,
    /// The partitions in which the application has chosen its position.
    pub positioned: RefCell<BTreeSet<TopicPartition>>,
    /// When a group has last begun or ended a rebalance.
    pub rebalanced_ms: Cell<f64>,
    /// The members of all the application's groups, and whether each group is stable.
    pub members: Cell<(usize, bool)>,
    /// How many members one instance has; 0 until that is known.
    pub members_per_instance: Cell<usize>,
}

impl Observation {
    /// Asks for fresh data, and returns the time.
    pub(super) fn ask(&self) -> f64 {
        self.asked_ms.set(now_ms());
        self.asked_ms.get()
    }

    pub(super) fn is_as_new_as(&self, time_ms: f64) -> bool {
        let all = [&self.journal_ms, &self.topics_ms, &self.commits_ms, &self.results_ms];
        all.iter().all(|read_ms| read_ms.get() >= time_ms)
    }

    pub(super) fn last_error(&self) -> String {
        self.last_error.borrow().clone()
    }

    /// Notes the outcome of a reading. Errors are normal while a fault lasts.
    async fn attempt(
        &self,
        read_ms: &Cell<f64>,
        reading: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let began_ms = now_ms();
        let outcome = Box::pin(reading).await;
        match &outcome {
            Ok(()) => read_ms.set(began_ms),
            Err(error) => *self.last_error.borrow_mut() = format!("{error:#}"),
        }
        outcome
    }
}

/// The journal also has our own requests, and the writes of the schema registry.
fn is_from_application(request: &RequestEntry) -> bool {
    let stores_schema = request.api == "Produce"
        && request.partitions.iter().any(|it| it.topic == registry::TOPIC);
    request.client_id != CLIENT_ID && !stores_schema
}

impl Stage<'_> {
    /// Runs `work`, and meanwhile supervises the application and observes it.
    pub async fn observing<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        tokio::select! {
            biased;
            Err(error) = Box::pin(self.follow_journal()) => Err(error),
            Err(error) = Box::pin(self.supervise()) => Err(error),
            Err(error) = Box::pin(self.follow_results()) => Err(error),
            Err(error) = Box::pin(self.follow_topics()) => Err(error),
            never = Box::pin(self.follow_groups()) => match never {},
            outcome = Box::pin(work) => outcome,
        }
    }

    async fn supervise(&self) -> Result<Infallible> {
        loop {
            if self.application(Application::reap) {
                self.has_dead_members.set(true);
                if self.application(|it| it.live()) == 0 && self.application(|it| it.has_due()) {
                    self.clean_up_after_exit().await;
                }
            }
            self.application(Application::start_due)?;
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn follow_journal(&self) -> Result<Infallible> {
        let (chaos, observation) = (self.cluster.nodes.chaos(), &self.observation);
        let (kind, api) = ("rebalance,rebalance-end", "ListOffsets,Fetch,ShareFetch");
        let mut rebalances = EventFilter { kind: Some(kind.into()), ..Default::default() };
        let mut lookups = RequestFilter { api: Some(api.into()), ..Default::default() };
        let mut requests = RequestFilter::default();
        // What a cluster has seen before a failover is over.
        requests.after =
            Some(chaos.requests(&RequestFilter { last: Some(0), ..requests.clone() })?.next);
        lookups.after = requests.after;
        loop {
            let began_ms = now_ms();
            let page = chaos.requests(&requests)?;
            ensure!(!page.dropped, "the journal has dropped requests before they were read");
            requests.after = Some(page.next);
            let theirs = page.entries.into_iter().filter(is_from_application);
            theirs.for_each(|request| self.subject.history.borrow_mut().add_request(request));

            let page = chaos.requests(&lookups)?;
            lookups.after = Some(page.next);
            let theirs = page.entries.into_iter().filter(is_from_application);
            let entries = theirs.flat_map(|it| it.partitions).filter(|it| it.error.is_none());
            let places =
                entries.filter_map(|it| Some(TopicPartition::new(&*it.topic, it.partition?)));
            observation.positioned.borrow_mut().extend(places);

            let page = chaos.events(&rebalances)?;
            rebalances.after = Some(page.next);
            let theirs = page
                .entries
                .iter()
                .filter(|event| self.history(|it| it.habits.owns(event.group.as_ref())));
            theirs.for_each(|event| observation.rebalanced_ms.set(event.time_ms));
            observation.journal_ms.set(began_ms);
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn follow_groups(&self) -> Infallible {
        let observation = &self.observation;
        loop {
            observation.attempt(&observation.commits_ms, self.read_groups()).await.ok();
            let accounted =
                observation.members_per_instance.get() * self.application(|it| it.live());
            if self.has_dead_members.get() && (1..observation.members.get().0).contains(&accounted)
            {
                self.expire_members().await;
            }
            let is_asked = || observation.asked_ms.get() > observation.commits_ms.get();
            sleep(POLL_INTERVAL).await;
            self.until(GROUPS_INTERVAL, is_asked).await;
        }
    }

    /// If several groups read a partition, the application is as far as the slowest that runs.
    async fn read_groups(&self) -> Result<()> {
        let (mut running, mut stopped) = (Offsets::new(), Offsets::new());
        let (mut members, mut is_stable) = (0, true);
        for id in self.history(|history| history.habits.groups.clone()) {
            let group = self.admin.group(&id);
            let Some(description) = group.describe().await? else { continue };
            members += description.members.len();
            is_stable &= matches!(&*description.state, "Stable" | "Empty");
            for (at, commit) in group.of_type(description.group_type).committed(false).await? {
                let (offsets, choose): (_, fn(i64, i64) -> i64) = match description.members.len() {
                    0 => (&mut stopped, i64::max),
                    _ => (&mut running, i64::min),
                };
                let offset = offsets.entry(at).or_insert(commit.offset);
                *offset = choose(*offset, commit.offset);
            }
        }
        stopped.append(&mut running);
        self.observation.members.set((members, is_stable));
        let history = &mut *self.subject.history.borrow_mut();
        let has_changed = std::mem::replace(&mut history.commits, stopped) != history.commits;
        let lag = history.current().filter(|number| !history.is_committed(*number)).count();
        let samples = &mut *self.subject.lag.borrow_mut();
        if has_changed || samples.last().is_none_or(|(_, last, _)| *last != lag) {
            samples.push((now_ms(), lag, has_changed));
        }
        Ok(())
    }

    /// Reads the output while it is written, so that neither compaction nor retention hides any.
    async fn follow_topics(&self) -> Result<Infallible> {
        let (options, observation) = (self.subject.options, &self.observation);
        let (topics, mut positions) =
            ([&*options.output, &options.dead_letters].concat(), Offsets::new());
        if topics.is_empty() {
            observation.topics_ms.set(f64::INFINITY);
            return std::future::pending().await;
        }
        let add = |at: &TopicPartition, record: &Record, number| {
            let history = &mut *self.subject.history.borrow_mut();
            match options.output.iter().position(|topic| topic == at.topic.as_str()) {
                Some(index) => history.sinks[index].add(number, (at.partition.0, record.offset.0)),
                None => drop(history.dead_letters.insert(number)),
            }
        };
        let mut decoder = Decoder::default();
        loop {
            let reading = self.read_ids(&topics, &mut positions, &mut decoder, &add);
            match observation.attempt(&observation.topics_ms, reading).await {
                Ok(()) => sleep(POLL_INTERVAL).await,
                Err(error) if error.is::<Undecodable>() => return Err(error),
                Err(_) => sleep(GROUPS_INTERVAL).await,
            }
        }
    }

    /// Reads the committed records of some topics from `positions` on, and passes each of their
    /// ids to `add`.
    pub async fn read_ids(
        &self,
        topics: &[String],
        positions: &mut Offsets,
        decoder: &mut Decoder,
        add: &dyn Fn(&TopicPartition, &Record, Number),
    ) -> Result<()> {
        let mut by_leader: BTreeMap<i32, Vec<Position>> = BTreeMap::new();
        let described = self.admin.topics_once(topics, false).await?;
        ensure!(described.len() == topics.len(), "one of {} is missing", topics.join(", "));
        for topic in described {
            for partition in topic.topic_partitions() {
                let leader = topic.leader(partition.partition.0);
                let leader = leader.with_context(|| format!("{partition} has no leader"))?;
                let offset = positions.get(&partition).copied().unwrap_or(0);
                by_leader.entry(leader).or_default().push(Position {
                    partition,
                    topic_id: topic.id,
                    offset,
                });
            }
        }
        let fetches =
            by_leader.iter().map(|(leader, from)| self.admin.fetch(*leader, from, FETCH));
        for (position, fetched) in try_join_all(fetches).await?.into_iter().flatten() {
            let (fetched, mut records) = (fetched?, Vec::new());
            for batch in &fetched.batches {
                records.extend(fetch::records(&position, batch)?.collect::<Result<Vec<_>, _>>()?);
            }
            decoder.learn(self.cluster, &records).await?;
            for record in &records {
                let numbers = self.ids_in(&position.partition, record, decoder)?;
                numbers.into_iter().for_each(|number| add(&position.partition, record, number));
            }
            positions.insert(position.partition, fetched.next_offset);
        }
        Ok(())
    }

    /// Searches both a record's bytes and its decoded form, in which a number has its digits.
    fn ids_in(
        &self,
        at: &TopicPartition,
        record: &Record,
        decoder: &Decoder,
    ) -> Result<BTreeSet<Number>, Undecodable> {
        let mut decoded = Vec::from_iter(record.key.iter().flat_map(|key| decoder.decode(key)));
        let needs_schema = self.subject.encoded_output.iter().any(|it| it == at.topic.as_str());
        match record.value.as_ref().map(|value| decoder.decode(value)) {
            Some(Ok(text)) => decoded.push(text),
            Some(Err(reason)) if needs_schema => {
                return Err(Undecodable { place: format!("{at}@{}", record.offset.0), reason });
            }
            Some(Err(_)) | None => {}
        }
        let headers = record.headers.iter().flat_map(|header| &header.value);
        let parts = record.key.iter().chain(&record.value).chain(headers).map(|part| &part[..]);
        Ok(self.subject.ids.find(parts.chain(decoded.iter().map(String::as_bytes))))
    }

    async fn follow_results(&self) -> Result<Infallible> {
        let observation = &self.observation;
        let Some(command) = &self.subject.options.results else {
            observation.results_ms.set(f64::INFINITY);
            return std::future::pending().await;
        };
        // Before it has had input, the application may not have created its table.
        self.until(Duration::MAX, || observation.asked_ms.get() > 0.0).await;
        let mut succeeded_ms = now_ms();
        loop {
            if observation
                .attempt(&observation.results_ms, self.read_results(command))
                .await
                .is_ok()
            {
                succeeded_ms = now_ms();
                let is_asked = || observation.asked_ms.get() > observation.results_ms.get();
                self.until(RESULTS_INTERVAL, is_asked).await;
                continue;
            }
            let is_needed = observation.asked_ms.get() > observation.results_ms.get();
            if is_needed && now_ms() - succeeded_ms > RESULTS_FAILURE_MS {
                bail!("{}", observation.last_error());
            }
            sleep(RESULTS_INTERVAL).await;
        }
    }

    async fn read_results(&self, command: &str) -> Result<()> {
        let finished = Process::run(&mut self.shell(command)).await.context("--results failed")?;
        let (status, last_lines) = (finished.status, finished.last_lines().join("\n"));
        ensure!(status.success(), "--results failed ({status})\n{last_lines}");
        let mut printed = Sink::default();
        for (line, position) in finished.output.split(|byte| *byte == b'\n').zip(0..) {
            let numbers = self.subject.ids.find([line]);
            numbers.into_iter().for_each(|number| printed.add(number, (0, position)));
        }
        let history = &mut *self.subject.history.borrow_mut();
        history.sinks.last_mut().expect("the command is the last sink").results = printed.results;
        Ok(())
    }
}
