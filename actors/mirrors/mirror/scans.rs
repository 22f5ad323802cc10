//! Scans of the source, each shared by all queries that arrived before it. Decides when one
//! begins and who gets its result; `upkeep.rs` and `fetching.rs` act on it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use mirror::retry::PROBE_BACKOFF;
use mirror::truncation::CommonPrefix;
use mirror::{SourceError, SourceFacts};
use protocol::ids::{LeaderEpoch, TimestampMs, TopicIdPartition, TopicName};
use storage::ReadView;
use tokio::time::Instant;

use super::{MirrorMsg, MirrorState, REFRESH_MIN, REQUEST_TIMEOUT, Reply, source_error};
use crate::mirrors::context::MirrorContext;
use crate::mirrors::source::partition_log::SourcePartitionLog;
use crate::mirrors::source::scan::{MetadataScan, Missing, TopicFault};
use crate::mirrors::source::{self, CallError};
use crate::partition::mirror::MirrorInput;
use crate::partition::mirror::services::SourcePartition;
use crate::runtime::mailbox::respond;
use crate::runtime::tasks::AbortOnDrop;

/// Timeout for one scan.
const SCAN_TIMEOUT: Duration = Duration::from_secs(10);

/// Minimum interval between scans, so that concurrent queries share one.
const SCAN_PAUSE: Duration = Duration::from_millis(20);

/// How long a topic must be missing before it counts as deleted.
const DELETION_DELAY: Duration = Duration::from_secs(1);

/// The longer delay that applies if only one broker of the source can be queried, or no broker
/// knows any of the topics. Such brokers may have just restarted, and have outdated metadata.
const UNCONFIRMED_DELETION_DELAY: Duration = Duration::from_secs(30);

/// While an operator watches, at most this many failures lengthen the next pause, which keeps it
/// at a few seconds.
const WATCHED_FAILURES: u32 = 2;

/// A query that waits for the next scan.
#[derive(Debug)]
pub enum ScanQuery {
    Facts { partition: SourcePartition, reply: Reply<SourceFacts> },
    EpochEnd(EpochQuery),
    Log { partition: SourcePartition, reply: Reply<SourcePartitionLog> },
    Probe { reply: Reply<()> },
}

/// A query for the newest epoch that a log here has in common with the source's.
#[derive(Debug)]
pub struct EpochQuery {
    pub partition: SourcePartition,
    /// The epoch to begin with.
    pub epoch: LeaderEpoch,
    /// As in [`mirror::MirrorEffect::CompareLogs`].
    pub backfilled_epoch: LeaderEpoch,
    /// The log here.
    pub log: Arc<ReadView>,
    pub reply: Reply<CommonPrefix>,
}

/// The scans of the source.
#[derive(Debug, Default)]
pub(super) struct Scans {
    /// The last successful scan.
    pub(super) latest: Option<MetadataScan>,
    running: Option<Running>,
    /// Queries that wait for the next scan.
    waiting: Vec<ScanQuery>,
    /// When the next scan begins, if scheduled.
    next_at: Option<Instant>,
    last_began: Option<Instant>,
    number: u64,
    failures: u32,
    /// Topics that were missing in the last scan.
    missing: BTreeMap<TopicName, Absence>,
    /// Partitions that wait because of a temporary error, since the last successful scan.
    delayed: BTreeSet<TopicIdPartition>,
}

/// A topic that seems to be missing at the source.
#[derive(Debug, Clone, Copy)]
struct Absence {
    since: Instant,
    is_confirmed: bool,
}

impl Absence {
    /// Whether the topic counts as deleted, for good.
    fn is_final(self, now: Instant) -> bool {
        let pause = if self.is_confirmed { DELETION_DELAY } else { UNCONFIRMED_DELETION_DELAY };
        now.saturating_duration_since(self.since) >= pause
    }
}

#[derive(Debug)]
struct Running {
    queries: Vec<ScanQuery>,
    began: TimestampMs,
    _task: AbortOnDrop,
}

impl ScanQuery {
    fn partition(&self) -> Option<&SourcePartition> {
        match self {
            ScanQuery::Facts { partition, .. }
            | ScanQuery::Log { partition, .. }
            | ScanQuery::EpochEnd(EpochQuery { partition, .. }) => Some(partition),
            ScanQuery::Probe { .. } => None,
        }
    }

    fn refuse(self, error: SourceError) {
        match self {
            ScanQuery::Facts { reply, .. } => respond(reply, Err(error)),
            ScanQuery::EpochEnd(EpochQuery { reply, .. }) => respond(reply, Err(error)),
            ScanQuery::Log { reply, .. } => respond(reply, Err(error)),
            ScanQuery::Probe { reply } => respond(reply, Err(error)),
        }
    }
}

impl Scans {
    /// Whether a topic counts as deleted.
    pub(super) fn is_deleted(&self, topic: &TopicName) -> bool {
        self.missing.get(topic).is_some_and(|absence| absence.is_final(Instant::now()))
    }

    /// Records whether a scan found a topic.
    fn record(&mut self, topic: &TopicName, missing: Option<Missing>) {
        let Some(Missing { is_confirmed }) = missing else {
            self.missing.remove(topic);
            return;
        };
        let first = Absence { since: Instant::now(), is_confirmed };
        let absence = self.missing.entry(topic.clone()).or_insert(first);
        absence.is_confirmed = is_confirmed;
    }

    /// Discards everything that may come from another cluster. Pending queries wait for the next
    /// scan.
    pub(super) fn forget(&mut self) {
        self.latest = None;
        self.missing.clear();
        self.failures = 0;
        self.last_began = None;
        self.abandon();
    }

    /// Ends the running scan. Its queries wait for the next one.
    pub(super) fn abandon(&mut self) {
        // A scan that was scheduled while another ran has no timer, and would block all later
        // ones.
        self.next_at = None;
        self.number += 1;
        if let Some(running) = self.running.take() {
            self.waiting.extend(running.queries);
        }
    }
}

impl MirrorState {
    pub(super) fn enqueue(&mut self, query: ScanQuery) {
        self.scans.waiting.push(query);
        self.request_scan();
    }

    /// Scans the source as soon as possible.
    pub(super) fn request_scan(&mut self) {
        let began = self.scans.last_began;
        let due_at = began.map_or_else(Instant::now, |began| began + SCAN_PAUSE);
        self.schedule_scan(due_at);
    }

    /// An operator is watching a mirror whose source does not respond: retries, and keeps the
    /// following backoff short.
    pub(super) fn on_probe_soon(&mut self) {
        let began = self.scans.last_began;
        if self.scans.running.is_none() && began.is_none_or(|began| began.elapsed() >= REFRESH_MIN)
        {
            self.scans.failures = self.scans.failures.min(WATCHED_FAILURES);
            self.request_scan();
        }
    }

    /// Scans the source after a delay, unless a scan runs earlier.
    pub(super) fn request_scan_in(&mut self, pause: Duration) {
        self.schedule_scan(Instant::now() + self.host.entropy.jitter(pause));
    }

    fn schedule_scan(&mut self, due_at: Instant) {
        if self.scans.next_at.is_some_and(|next| next <= due_at) {
            return;
        }
        self.scans.next_at = Some(due_at);
        if self.scans.running.is_some() {
            return;
        }
        let pause = due_at.saturating_duration_since(Instant::now());
        if pause.is_zero() {
            self.begin_scan();
        } else {
            self.tasks.send_after(pause, MirrorMsg::ScanTimeout);
        }
    }

    pub(super) fn on_scan_timeout(&mut self) {
        let due = self.scans.next_at.is_some_and(|due_at| due_at <= Instant::now());
        if due && self.scans.running.is_none() {
            self.begin_scan();
        }
    }

    pub(super) fn schedule_refresh(&self) {
        let interval = self.host.config.mirror.metadata_refresh_interval.max(REFRESH_MIN);
        self.tasks.send_after(self.host.entropy.jitter(interval), MirrorMsg::RefreshTimeout);
    }

    pub(super) fn on_refresh_timeout(&mut self) {
        self.recorded_cluster_id = None;
        self.release_partitions_not_led();
        self.refresh();
        // The coordinator has just requested a scan.
        if !self.shared.is_coordinated_by(&self.host)
            && self.shared.is_source_usable()
            && !self.unfetched_partitions().is_empty()
        {
            self.request_scan();
        }
        self.query_paused_ends();
        self.schedule_refresh();
    }

    fn begin_scan(&mut self) {
        let queries = std::mem::take(&mut self.scans.waiting);
        let needs_mirrors = queries.iter().any(|query| matches!(query, ScanQuery::Facts { .. }));
        let image = self.host.image();
        let topics = self.topics_to_scan(&queries);
        let ours = image.cluster.id().filter(|_| needs_mirrors).map(str::to_owned);
        self.scans.number += 1;
        self.scans.next_at = None;
        self.scans.last_began = Some(Instant::now());
        let number = self.scans.number;
        let client = self.client.clone();
        let task = self.tasks.spawn(async move {
            let outcome = source::scan_with_mirrors(client, topics, ours, SCAN_TIMEOUT).await;
            MirrorMsg::Scanned { number, outcome }
        });
        let began = self.host.clock.now();
        self.scans.running = Some(Running { queries, began, _task: AbortOnDrop::new(task) });
    }

    /// Active topics with a partition led here, and those being fetched or queried.
    fn topics_to_scan(&self, queries: &[ScanQuery]) -> Vec<TopicName> {
        let image = self.host.image();
        let me = self.host.node_id();
        let active = image.active_topics(&self.shared.name);
        let active = active.filter(|topic| topic.led_by(me).next().is_some());
        let mut topics: BTreeSet<TopicName> = active.map(|topic| topic.name.clone()).collect();
        topics.extend(queries.iter().filter_map(|query| Some(query.partition()?.topic.clone())));
        topics.extend(self.fetching.topics());
        topics.into_iter().collect()
    }

    pub(super) fn on_scanned(&mut self, number: u64, outcome: Result<MetadataScan, CallError>) {
        if number != self.scans.number {
            return;
        }
        let Some(Running { queries, began, .. }) = self.scans.running.take() else {
            return;
        };
        match outcome {
            Ok(scan) => self.on_source_responded(scan, queries),
            Err(CallError::Link(why)) => self.on_source_unreachable(&why, began, queries),
            Err(CallError::Source(error)) => self.on_source_refused(&error, queries),
        }
        if let Some(due_at) = self.scans.next_at.take() {
            self.schedule_scan(due_at);
        } else if !self.scans.waiting.is_empty() {
            self.request_scan();
        }
    }

    fn on_source_responded(&mut self, scan: MetadataScan, queries: Vec<ScanQuery>) {
        self.scans.failures = 0;
        self.shared.offsets.clear_obstacles(std::mem::take(&mut self.scans.delayed).into_iter());
        // Partitions that failed under the previous settings try again at once.
        let was_refused = self.shared.set_refusal(None) || self.scans.latest.is_none();
        if was_refused && self.shared.unreachable_since().is_none() {
            self.announce_reached();
        }
        self.on_source_reached();
        if let Err(error) = self.check_and_record_cluster_id(&scan) {
            self.scans.latest = None;
            for query in queries {
                query.refuse(error.clone());
            }
            self.fail_all(&error);
            return;
        }
        for topic in scan.topic_names() {
            let missing = scan.missing(topic);
            self.scans.record(topic, missing);
        }
        let image = self.host.image();
        // A topic that exists here may be scanned only now and then, when it is queried.
        self.scans
            .missing
            .retain(|topic, _| scan.covers(topic) || image.topics.id_of(topic).is_some());
        self.scans.latest = Some(scan.with_local_ids(&image));
        for query in queries {
            self.respond_to(query);
        }
        self.reassign_all();
        self.announce_gone_topics();
    }

    /// The partitions of active topics that are led here, but not fetched.
    fn unfetched_partitions(&self) -> Vec<SourcePartition> {
        let image = self.host.image();
        let mut unfetched = Vec::new();
        for topic in image.active_topics(&self.shared.name) {
            let led = topic.led_by(self.host.node_id()).map(|(id, _)| id);
            let ids = led.filter(|id| !self.fetching.contains(*id));
            unfetched.extend(ids.map(|id| SourcePartition::of(&image, topic, id.partition)));
        }
        unfetched
    }

    /// A partition that has failed permanently sends no queries, so it would not notice by itself
    /// that its topic is gone.
    fn announce_gone_topics(&self) {
        let Some(scan) = &self.scans.latest else { return };
        for partition in self.unfetched_partitions() {
            let error = match scan.leader(&partition) {
                Err(TopicFault::Failed(error @ SourceError::TopicRecreated { .. })) => error,
                Err(TopicFault::Missing) if self.scans.is_deleted(&partition.topic) => {
                    SourceError::TopicDeleted
                }
                Ok(_) | Err(TopicFault::Failed(_) | TopicFault::Missing) => continue,
            };
            if let Some(handle) = self.partitions.get(&partition.id()) {
                handle.mirror(MirrorInput::TopicGone(error));
            }
        }
    }

    /// A refused login is logged once, like an unreachable source, although it is tried again.
    fn on_source_refused(&mut self, error: &SourceError, queries: Vec<ScanQuery>) {
        self.scans.failures = 0;
        self.on_source_reached();
        for query in queries {
            self.refuse(query, error.clone());
        }
        if matches!(error, SourceError::Temporary { .. }) {
            return self.request_scan_in(super::TEMPORARY_ERROR_PAUSE);
        }
        let SourceError::NotAuthenticated { reason } = error else {
            tracing::warn!(mirror = %self.shared.name, ?error, "the source refused");
            return;
        };
        if !self.shared.set_refusal(Some(reason.clone())) {
            tracing::warn!(mirror = %self.shared.name, reason, "the source refuses the login");
        }
        self.fail_unassigned(error);
    }

    fn on_source_unreachable(&mut self, why: &str, began: TimestampMs, queries: Vec<ScanQuery>) {
        self.scans.failures = self.scans.failures.saturating_add(1);
        self.shared.set_refusal(None);
        let since = self.mark_unreachable(began);
        if self.scans.failures == 1 {
            tracing::warn!(mirror = %self.shared.name, why, "the source does not answer");
        }
        let error = SourceError::Unreachable { since };
        for query in queries {
            query.refuse(error.clone());
        }
        self.notify_all_unreachable(since);
        let seed = u64::from(self.host.node_id().0.unsigned_abs());
        self.request_scan_in(PROBE_BACKOFF.delay(self.scans.failures, seed));
    }

    fn respond_to(&mut self, query: ScanQuery) {
        let Some(scan) = &self.scans.latest else {
            return query.refuse(SourceError::NotLeader);
        };
        match query {
            ScanQuery::Probe { reply } => respond(reply, Ok(())),
            ScanQuery::Facts { partition, reply } => match scan.facts(&partition) {
                // Our cluster id was unknown, so the scan left out the source's mirrors.
                Ok(_) if !scan.knows_mirrors() && self.host.image().cluster.id().is_some() => {
                    self.enqueue(ScanQuery::Facts { partition, reply });
                }
                Ok(facts) => respond(reply, Ok(facts)),
                Err(fault) => {
                    self.respond_with_fault(fault, ScanQuery::Facts { partition, reply })
                }
            },
            ScanQuery::EpochEnd(query) => match self.source_log(scan, &query.partition) {
                Ok(Some(source)) => self.query_epoch_end(source, query),
                Ok(None) => respond(query.reply, Err(SourceError::NotLeader)),
                Err(fault) => self.respond_with_fault(fault, ScanQuery::EpochEnd(query)),
            },
            ScanQuery::Log { partition, reply } => match self.source_log(scan, &partition) {
                Ok(source) => respond(reply, source.ok_or(SourceError::NotLeader)),
                Err(fault) => self.respond_with_fault(fault, ScanQuery::Log { partition, reply }),
            },
        }
    }

    /// A partition's log at its leader; `None` while it has no leader.
    fn source_log(
        &self,
        scan: &MetadataScan,
        partition: &SourcePartition,
    ) -> Result<Option<SourcePartitionLog>, TopicFault> {
        let Some(leader) = scan.leader(partition)?.broker else { return Ok(None) };
        Ok(Some(SourcePartitionLog {
            client: self.context().client,
            partition: SourcePartition {
                source_id: scan.source_id(partition),
                ..partition.clone()
            },
            leader,
            timeout: REQUEST_TIMEOUT,
            samples: Arc::clone(&self.host.mirror_permits.source_samples),
        }))
    }

    /// A missing topic is checked again before it counts as deleted. Until then the result is
    /// `NotLeader`, which callers retry without failing.
    fn respond_with_fault(&mut self, fault: TopicFault, query: ScanQuery) {
        match fault {
            TopicFault::Failed(error) => self.refuse(query, error),
            TopicFault::Missing => match query.partition() {
                Some(partition) if !self.scans.is_deleted(&partition.topic) => {
                    query.refuse(SourceError::NotLeader);
                    self.recheck_missing_topics();
                }
                Some(_) | None => query.refuse(SourceError::TopicDeleted),
            },
        }
    }

    fn refuse(&mut self, query: ScanQuery, error: SourceError) {
        if let (Some(partition), SourceError::Temporary { .. }) = (query.partition(), &error) {
            self.record_temporary_error(partition.id(), &error);
        }
        query.refuse(error);
    }

    /// Shows a temporary error in the description of a partition, until the next successful scan.
    pub(super) fn record_temporary_error(&mut self, id: TopicIdPartition, error: &SourceError) {
        self.scans.delayed.insert(id);
        self.shared.offsets.set_obstacle([id].into_iter(), error.problem());
    }

    /// Schedules another scan for missing topics.
    pub(super) fn recheck_missing_topics(&mut self) {
        // Without jitter, because the scan must not come before the delay is over.
        self.schedule_scan(Instant::now() + DELETION_DELAY);
    }

    fn query_epoch_end(&mut self, source: SourcePartitionLog, query: EpochQuery) {
        let EpochQuery { partition, epoch, backfilled_epoch, log, reply } = query;
        let id = partition.id();
        let MirrorContext { host, shared, .. } = self.context();

        self.tasks.spawn_background(async move {
            let end = source.common_prefix(&log, epoch, backfilled_epoch).await;
            let end = end.map_err(|failure| match failure {
                // Only this broker is down; the retry finds the new leader.
                CallError::Link(why) if shared.unreachable_since().is_none() => {
                    let reason = source::unreachable_leader(&why);
                    let error = SourceError::LeaderUnreachable { reason };
                    shared.offsets.set_obstacle([id].into_iter(), error.problem());
                    error
                }
                CallError::Source(error @ SourceError::Temporary { .. }) => {
                    shared.offsets.set_obstacle([id].into_iter(), error.problem());
                    error
                }
                failure => source_error(&host, &shared, failure),
            });
            respond(reply, end);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_topic_counts_as_deleted_once_that_is_certain() {
        let since = Instant::now();
        let cases = [(true, 0, false), (true, 1, true), (false, 29, false), (false, 30, true)];
        for (is_confirmed, seconds, expected) in cases {
            let now = since + Duration::from_secs(seconds);
            let absence = Absence { since, is_confirmed };
            assert_eq!(absence.is_final(now), expected, "{absence:?} after {seconds} s");
        }
    }
}
