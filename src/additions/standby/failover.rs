//! Finds out, before a failover, whether the source still works and what the standby would lack.
//! Every query has a short time limit, because applications are waiting.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::wait::Wait;
use client::{Error, Result};
use mirror::MirroringState;
use mirror::bootstrap::BootstrapTarget;
use mirror::describe::LAG_KNOWN_FOR_MS;
use mirror::loss::TopicLoss;
use mirror::problem::Problem;
use operations::admin::MirrorAdmin;
use operations::check::Verdict;
use operations::request::{TopicRequest, TopicSelector};
use operations::rows::PartitionRow;
use operations::stop::report::StopSummary;
use operations::stop::{self, Stopped, source};
use protocol::ids::TopicPartition;
use protocol::messages::check_mirror_source_request::SourceCheck;
use protocol::messages::check_mirror_source_response::SourceStatus;
use tokio::time::timeout;

use crate::codes::StandbyNotice;

/// How long the mirror's own fetches are watched for a sign of a slow source.
const FETCH_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a source that seems alive gets for a second query, in milliseconds.
const SLOW_QUERY_TIMEOUT_MS: i32 = 5_000;
/// After this long, a failover goes on without knowing what it will lose.
const PREVIEW_TIMEOUT: Duration = Duration::from_secs(8);
const POLL_PAUSE: Duration = Duration::from_millis(250);
/// A broker computes the time of a response from its age, so that time varies a little.
const JITTER_MS: i64 = 100;

/// The partitions of a standby, and what stopping all of them takes.
pub struct Standby {
    pub mirror: String,
    /// Without those of `deleted_topics`.
    pub rows: Vec<PartitionRow>,
    /// The topics that a failover leaves read-only, because they were deleted at the source.
    pub deleted_topics: BTreeSet<String>,
    everything: TopicSelector,
}

/// What a failover would do.
pub struct Assessment {
    /// The partitions that would become writable, and can take writes at the source.
    pub working: Vec<TopicPartition>,
    /// The partitions that would become writable, but cannot take writes at the source.
    pub unavailable: Vec<TopicPartition>,
    pub source: SourceHealth,
    pub preview: Stopped,
}

/// The source's condition. If several variants apply, the first one is chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceHealth {
    LostData,
    /// No partition can be read.
    Unreadable,
    /// Some or all partitions cannot take writes.
    Unwritable,
    /// Its brokers work, but its controllers do not respond.
    NoControllers,
    Healthy,
}

impl Assessment {
    /// A failover must be forced while the source is healthy. No verdict prevents it.
    pub fn allows_failover(&self, is_forced: bool) -> bool {
        is_forced || self.source != SourceHealth::Healthy
    }

    /// What the standby would lack; `None` if all its topics have been stopped before.
    pub fn report(&self) -> Option<&StopSummary> {
        self.preview.report.as_ref().filter(|_| self.preview.has_running_topics)
    }
}

/// Whether a switchover may begin with this verdict.
pub fn allows_switchover(verdict: Verdict, is_forced: bool) -> bool {
    verdict == Verdict::Ready || (is_forced && switchover_needs_force(verdict))
}

/// Whether this verdict allows a switchover only if that is forced.
pub fn switchover_needs_force(verdict: Verdict) -> bool {
    match verdict {
        Verdict::NotReady | Verdict::KafkaUnavailable | Verdict::KafkaLostData => true,
        Verdict::Ready | Verdict::FailedOver | Verdict::FailingBack => false,
    }
}

impl Standby {
    /// Describes the mirror. This does not need the source.
    pub async fn describe(admin: &MirrorAdmin, mirror: &str) -> Result<Standby> {
        let mut rows = admin.describe(Some(mirror)).await?;
        let has_lost_data = rows.iter().any(|row| row.loss.is_some_and(TopicLoss::is_disaster));
        let deleted = rows.extract_if(.., |row| row.is_deleted_copy() && !has_lost_data);
        let deleted_topics = deleted.map(|row| row.topic).collect();
        Ok(Standby {
            mirror: mirror.to_owned(),
            rows,
            deleted_topics,
            everything: TopicSelector::parse(".*"),
        })
    }

    /// The request that stops all topics, and turns the bootstrap port if there is one.
    pub fn stop_request(&self) -> TopicRequest<'_> {
        let redirect_clients = self.rows.iter().any(|row| row.mirror_status.bootstrap.is_some());
        TopicRequest { redirect_clients, ..TopicRequest::new(&self.mirror, &self.everything) }
    }

    /// The partitions that a stop would change: those that are not stopped, or are failing back.
    pub fn changed_by_stop(&self) -> impl Iterator<Item = &PartitionRow> {
        self.rows.iter().filter(|row| !row.is(MirroringState::Stopped) || row.is_failing_back())
    }

    /// Whether a stop of all topics is recorded, and no failback has begun since.
    pub fn has_stopped(&self) -> bool {
        self.changed_by_stop().all(|row| row.is(MirroringState::Stopping))
    }

    /// Whether there is a bootstrap port that no stop has turned to the standby.
    pub fn port_leads_to_source(&self) -> bool {
        let mut ports = self.rows.iter().flat_map(|row| &row.mirror_status.bootstrap);
        ports.any(|port| port.leads_to != BootstrapTarget::Destination)
    }

    /// The error of a failover, if the standby has lost its own quorum.
    pub fn lost_quorum(&self) -> Option<StandbyNotice> {
        let cause =
            self.problems().find(|problem| matches!(problem, Problem::QuorumLost { .. }))?;
        Some(StandbyNotice::FailoverLacksQuorum { cause: cause.clone().into() })
    }

    fn problems(&self) -> impl Iterator<Item = &Problem> {
        self.rows.iter().take(1).flat_map(|row| &row.mirror_status.problems)
    }

    fn source_health(&self, is_readable: bool, is_writable: bool) -> SourceHealth {
        let protection = self.rows.first().and_then(|row| row.mirror_status.protection.as_ref());
        if protection.is_some_and(|protection| protection.state == Verdict::KafkaLostData) {
            SourceHealth::LostData
        } else if !is_writable {
            if is_readable { SourceHealth::Unwritable } else { SourceHealth::Unreadable }
        } else if self
            .problems()
            .any(|problem| matches!(problem, Problem::SourceControllersSilent { .. }))
        {
            SourceHealth::NoControllers
        } else {
            SourceHealth::Healthy
        }
    }

    /// The names of the mirror's topics.
    pub fn topics(&self) -> BTreeSet<&str> {
        self.rows.iter().map(|row| row.topic.as_str()).collect()
    }

    /// Queries the source through the standby's brokers. Unless the caller `is_in_a_hurry`, it
    /// gives a slow source a few more seconds.
    pub async fn assess(&self, admin: &MirrorAdmin, is_in_a_hurry: bool) -> Assessment {
        let request = self.stop_request();
        let topics = self.topics();
        // Only by their names can hidden topics be told from deleted ones.
        let names = TopicSelector::names(topics.iter().map(ToString::to_string).collect());
        let query = TopicRequest::new(&self.mirror, &names);
        let (preview, observed) = tokio::join!(
            Box::pin(preview_in_time(admin, &request)),
            Box::pin(source::observe(admin, &query, &topics, Duration::ZERO))
        );
        let mut status = observed.status;
        let mut ends = Ends::of(&status, self.changed_by_stop());
        if !is_in_a_hurry {
            let fetched = self.take_fetched(admin, &mut ends.unknown, status.refuses_connections);
            ends.working.extend(fetched.await);
            if ends.may_be_slow(&status)
                && let Some(later) = query_slow_source(admin, &query).await
            {
                let Ends { working, unknown, deleted } = Ends::of(&later, ends.unknown);
                ends.working.extend(working);
                ends.deleted.extend(deleted);
                ends.unknown = unknown;
                status.partitions.extend(later.partitions);
            }
        }
        let Ends { mut working, unknown: mut unavailable, mut deleted } = ends;
        // A deleted topic says nothing about the source's health, unless nothing else is left.
        if working.is_empty() {
            unavailable.append(&mut deleted);
        }
        let is_readable = !working.is_empty();
        let below = status.partitions.iter().filter(|partition| partition.is_below_min_isr);
        let below: BTreeSet<_> =
            below.map(|partition| (&partition.topic_name, partition.partition_index)).collect();
        unavailable.extend(working.extract_if(.., |row| {
            row.source.outage.as_ref().is_some_and(outlasts_response)
                || below.contains(&(&row.topic, row.partition))
        }));
        let source = self.source_health(is_readable, unavailable.is_empty());
        Assessment {
            working: partitions_of(&working),
            unavailable: partitions_of(&unavailable),
            source,
            preview,
        }
    }

    /// Removes and returns those of the `silent` partitions for which the source has responded to
    /// a fetch since they were described. A distant or busy source misses the query's time limit.
    ///
    /// A source that `refuses_connections` is not slow. But it may only refuse new ones, or those
    /// of one broker, so the wait ends early only if the fetches have failed too.
    async fn take_fetched<'a>(
        &self,
        admin: &MirrorAdmin,
        silent: &mut Vec<&'a PartitionRow>,
        refuses_connections: bool,
    ) -> Vec<&'a PartitionRow> {
        let wait = Wait::new(FETCH_TIMEOUT, POLL_PAUSE);
        let mut fetched = Vec::new();
        let seems_current = |row: &&PartitionRow| {
            let is_cut_off = refuses_connections && row.source.round_trip_ms.is_none();
            row.is(MirroringState::Mirroring) && row.lag.is_some() && !is_cut_off
        };
        while silent.iter().any(seems_current) && wait.pause().await {
            // A standby that is slow to describe many partitions must not make Kafka seem dead.
            let describing =
                timeout(PREVIEW_TIMEOUT, Box::pin(admin.describe(Some(&self.mirror))));
            let Ok(Ok(rows)) = describing.await else { continue };
            let current = rows.iter().filter(seems_current);
            let heard_ms: BTreeMap<_, _> =
                current.map(|row| ((&row.topic, row.partition), row.source.heard_ms)).collect();
            if !silent.iter().any(|row| heard_ms.contains_key(&(&row.topic, row.partition))) {
                break;
            }
            fetched.extend(silent.extract_if(.., |row| {
                let latest = heard_ms.get(&(&row.topic, row.partition)).copied().flatten();
                latest.is_some_and(|latest| {
                    row.source.heard_ms.is_none_or(|earlier| latest - earlier > JITTER_MS)
                })
            }));
        }
        fetched
    }
}

/// Partitions, sorted by what the source has said about their ends.
#[derive(Default)]
struct Ends<'a> {
    working: Vec<&'a PartitionRow>,
    unknown: Vec<&'a PartitionRow>,
    deleted: Vec<&'a PartitionRow>,
}

impl<'a> Ends<'a> {
    fn of(status: &SourceStatus, rows: impl IntoIterator<Item = &'a PartitionRow>) -> Ends<'a> {
        let offsets = source::ends(status);
        let has_responded = status.heard_ms >= 0 && status.errors.is_empty();
        // A source that turns the mirror away may well serve its applications.
        let is_refused = status.errors.iter().map(Problem::decode).any(|error| {
            matches!(error, Problem::NotAuthorized { .. } | Problem::NotAuthenticated { .. })
        });

        let mut ends = Ends::default();
        for row in rows {
            match offsets.get(&(row.topic.as_str(), row.partition)) {
                Some(0..) => ends.working.push(row),
                None if is_refused => ends.working.push(row),
                None if has_responded => ends.deleted.push(row),
                Some(_) | None => ends.unknown.push(row),
            }
        }
        ends
    }

    /// Whether the source may only have been too slow to report on a partition that no fetch can
    /// vouch for. A source that has been silent towards all running fetches gets no more time.
    fn may_be_slow(&self, status: &SourceStatus) -> bool {
        let is_untested =
            !status.refuses_connections && self.unknown.iter().copied().all(is_unwatched);
        let may_be_alive = status.heard_ms >= 0 || !self.working.is_empty() || is_untested;
        let is_undecided = |row: &&PartitionRow| {
            let was_fetched = row.is(MirroringState::Mirroring) && row.lag.is_some();
            row.source.outage.is_none() && !was_fetched
        };
        may_be_alive && self.unknown.iter().any(is_undecided)
    }
}

/// Whether a copy has had no chance to notice a silence of its source: it does not fetch, as when
/// it is paused, or has only just begun to.
fn is_unwatched(row: &PartitionRow) -> bool {
    let has_just_begun = row.lag.is_none()
        && row.reason.is_none()
        && row.source.age_ms.is_none_or(|age_ms| age_ms < LAG_KNOWN_FOR_MS);
    row.source.outage.is_none()
        && !row.has_left_source()
        && (has_just_begun || !row.is(MirroringState::Mirroring))
}

/// Queries the source again, with more time. Returns `None` if the standby does not respond.
async fn query_slow_source(admin: &MirrorAdmin, query: &TopicRequest<'_>) -> Option<SourceStatus> {
    let check = SourceCheck { timeout_ms: SLOW_QUERY_TIMEOUT_MS, ..SourceCheck::default() };
    timeout(PREVIEW_TIMEOUT, Box::pin(admin.check_source(query, check))).await.ok()?.ok()
}

/// Whether the cause of an outage can still hold although the partition's leader has responded
/// since. The brokers notice the end of a silence only with their next probe.
fn outlasts_response(cause: &Problem) -> bool {
    !matches!(
        cause,
        Problem::SourceBrokersSilent
            | Problem::SourceLeadersMissing { .. }
            | Problem::SourceLeadersSilent { .. }
    )
}

/// A preview that fails or is slow must not prevent a failover, so its error is only reported.
async fn preview_in_time(admin: &MirrorAdmin, request: &TopicRequest<'_>) -> Stopped {
    let preview = timeout(PREVIEW_TIMEOUT, Box::pin(stop::preview_losses(admin, request))).await;
    let preview = preview.unwrap_or_else(|_| Err(Error::Failed("the count took too long".into())));
    preview.unwrap_or_else(|error| Stopped { check_error: Some(error), ..Stopped::default() })
}

fn partitions_of(rows: &[&PartitionRow]) -> Vec<TopicPartition> {
    rows.iter().map(|row| TopicPartition::new(&row.topic, row.partition)).collect()
}
