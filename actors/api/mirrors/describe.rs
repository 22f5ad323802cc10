//! Collects the rows that describe mirrors. A broker queries partition leaders for states and
//! offsets, the mirror coordinators for what no leader knows, and each mirror's own coordinator
//! for problems of the whole mirror. A partition without a leader keeps its row. Brokers send each
//! other DescribeMirrorDetails, with a field that limits the response to what the receiver knows
//! itself.

pub(crate) mod rows;
pub(super) mod summary;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all, join3};
use mirror::describe::{Lag, LagTracker};
use mirror::patterns::PatternSet;
use mirror::problem::Problem;
use mirror::{MirroringState, NEVER_COMPARED};
use protocol::api::{Request, Response};
use protocol::error_code::MirrorErrorCode;
use protocol::ids::{NodeId, Offset, PartitionIndex, TopicIdPartition};
use protocol::messages::describe_mirror_details_response::{
    DescribedMirror, DescribedMirrorPartition, DescribedMirrorTopic, MirrorSync,
};
use protocol::messages::{DescribeMirrorDetailsRequest, DescribeMirrorDetailsResponse};
use ractor::RpcReplyPort;
use raft::{MetadataImage, MirrorRole, PartitionImage};
use tokio::sync::oneshot;

use self::rows::{DescribedRows, row_of, stored_row, with_losses};
use super::source_ends::{self, RefreshScope};
use super::{exposure, topic_notes, write_gaps};
use crate::api::standby;
use crate::coordinators::{locate, mirror_states};
use crate::host::reachability::lost_quorum;
use crate::host::{Host, leader_client};
use crate::mirrors::MirrorHandle;
use crate::mirrors::throttled::is_throttled;
use crate::partition::PartitionHandle;
use crate::partition::min_isr::min_isr_of;
use crate::partition::mirror::services::SourcePartition;
use crate::partition::mirror::{MirrorInput, MirrorReport, own_log};
use crate::request::broker::Broker;
use crate::runtime::join::join_many;

/// Timeout for the report of one partition.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Timeout for the response of another broker.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);

/// Timeout for reading states from the coordinators.
const STATES_TIMEOUT: Duration = Duration::from_secs(3);

/// Information about whole mirrors, by mirror name.
type Overviews = BTreeMap<String, Overview>;

/// Information about a mirror as a whole.
#[derive(Debug, Clone, Default, PartialEq)]
struct Overview {
    problems: Vec<Bytes>,
    syncs: Vec<MirrorSync>,
    /// The topics that have notes, without their partitions, in order of their names.
    topics: Vec<DescribedMirrorTopic>,
}

impl Overview {
    fn is_empty(&self) -> bool {
        self.problems.is_empty() && self.syncs.is_empty() && self.topics.is_empty()
    }
}

/// Describes the mirrors that a request names. It checks no permissions.
pub async fn describe(
    broker: &Arc<Broker>,
    request: DescribeMirrorDetailsRequest,
) -> DescribeMirrorDetailsResponse {
    let host = &broker.host;
    let names = request.mirror_names.clone();
    if request.led_here && request.only_certificates {
        let response = Box::pin(super::certificates::expiring_on_this_broker(host, names)).await;
        return super::reserved_topics::with_own(broker, response);
    }
    if request.led_here {
        return Box::pin(describe_partitions(broker, request)).await;
    }
    let partitions = Box::pin(describe_partitions(broker, request));
    let describing =
        Box::pin(standby::descriptions::with_transactions(host, names.clone(), partitions));
    let probing = Box::pin(exposure::find(host, names.clone()));
    let certificates = Box::pin(super::certificates::query_brokers(host, names));
    let (mut response, exposed, queried) = join3(describing, probing, certificates).await;

    if let Some(problem) = exposed {
        exposure::report(host, &problem, &mut response.mirrors);
    }
    for mirror in response.mirrors.iter_mut().filter(|mirror| mirror.error_code == 0) {
        super::certificates::add_reports(host, &queried, mirror);
    }
    response
}

async fn describe_partitions(
    broker: &Arc<Broker>,
    request: DescribeMirrorDetailsRequest,
) -> DescribeMirrorDetailsResponse {
    let image = broker.host.image();
    let named: BTreeSet<String> = request.mirror_names.iter().cloned().collect();
    let (known, unknown): (Vec<String>, Vec<String>) =
        named.into_iter().partition(|name| image.mirror_exists(name));
    let (mut rows, overviews) = if request.led_here {
        let coordinated = known.iter().filter(|mirror| {
            locate::mirror_coordinator(&image, mirror) == Some(broker.host.node_id())
        });
        source_ends::refresh(broker, &image, &known, refresh_scope(&request)).await;
        (led_here(broker, &image, &known).await, overviews_here(broker, &image, coordinated))
    } else {
        let (rows, mut overviews) = query_brokers(broker, &image, &known, &request).await;
        // If a mirror's coordinator is down, report the problems that this broker knows of.
        let unreported = known.iter().filter(|mirror| !overviews.contains_key(*mirror));
        let here = overviews_here(broker, &image, unreported);
        overviews.extend(here);
        let topics = known.iter().flat_map(|mirror| image.mirror_topics(mirror));
        let lacks_rows = rows.len() < topics.map(|topic| topic.partitions.len()).sum::<usize>();
        let completing = complete(broker, &image, &known, rows, |_, _| true);
        let (rows, lost) = join(completing, Box::pin(lost_quorum(&broker.host, lacks_rows))).await;
        if let Some(lost) = lost {
            for mirror in &known {
                overviews.entry(mirror.clone()).or_default().problems.push(lost.encode());
            }
        }
        (rows, overviews)
    };
    write_gaps::add(broker, &image, &request.write_gap_topics, &mut rows).await;
    let missing = unknown.into_iter().map(|mirror_name| DescribedMirror {
        error_code: MirrorErrorCode::UnknownMirror.code(),
        mirror_name,
        ..DescribedMirror::default()
    });
    let mirrors = nested(&known, rows, overviews).into_iter().chain(missing).collect();
    DescribeMirrorDetailsResponse { mirrors, ..DescribeMirrorDetailsResponse::default() }
}

/// Paused and stopped topics do not matter to a caller that only wants the mirror's protection.
fn refresh_scope(request: &DescribeMirrorDetailsRequest) -> RefreshScope {
    if request.only_protection { RefreshScope::ActiveTopics } else { RefreshScope::AllTopics }
}

/// This node's overviews of mirrors. Mirrors that it knows nothing about are left out.
fn overviews_here<'a>(
    broker: &Broker,
    image: &MetadataImage,
    mirrors: impl Iterator<Item = &'a String>,
) -> Overviews {
    let found = mirrors.filter_map(|mirror| {
        let handle = broker.mirrors.get(mirror.as_str())?;
        handle.probe_soon();
        let steps = handle.shared().syncs.steps().into_iter();
        let syncs = steps.map(|(step, status)| MirrorSync {
            name: step.name().to_owned(),
            last_success_ms: status.last_success.map_or(-1, |time| time.0),
            last_error: status.error.as_ref().map(Problem::encode),
            errors: status.errors,
        });
        let topics = topic_notes::local_notes(&broker.host, image, handle.shared());
        let problems = handle.problems(image).iter().map(Problem::encode).collect();
        let overview = Overview { problems, syncs: syncs.collect(), topics };
        (!overview.is_empty()).then(|| (mirror.clone(), overview))
    });
    found.collect()
}

/// The rows of the partitions that this node leads.
pub async fn led_here(
    broker: &Arc<Broker>,
    image: &MetadataImage,
    mirrors: &[String],
) -> DescribedRows {
    leader_rows(broker, image, mirrors, |_| true).await
}

/// The rows of those partitions that this node leads and `includes` accepts.
async fn leader_rows(
    broker: &Arc<Broker>,
    image: &MetadataImage,
    mirrors: &[String],
    includes: impl Fn(TopicIdPartition) -> bool,
) -> DescribedRows {
    let me = broker.host.node_id();
    let mut reports = Vec::new();
    for mirror in mirrors {
        let offset_topics = PatternSet::new(&image.offset_topics(mirror)).unwrap_or_default();
        for topic in image.mirror_topics(mirror) {
            let is_offset_topic = offset_topics.matches(&topic.name);
            let source_id = image.mirrors.source_topic_id(topic.id);
            let has_own_topic_id = source_id != topic.id;
            for (id, partition) in topic.led_by(me).filter(|(id, _)| includes(*id)) {
                let key = (mirror.clone(), topic.name.to_string(), id.partition);
                let role = topic.mirror_role(partition);
                reports.push(async move {
                    let mut row = report(broker, id, role).await?;
                    row.is_offset_topic = is_offset_topic;
                    row.is_at_copy_limit = is_offset_topic
                        && broker.partitions.get(&id).is_some_and(|partition| {
                            partition.shared().copy_limit.get().0 <= row.destination_offset
                        });
                    let frozen = standby::descriptions::frozen_phase(image, id);
                    row.backfill_phase = frozen.unwrap_or(row.backfill_phase);
                    if has_own_topic_id {
                        row.has_own_topic_id = true;
                        row.source_topic_id = source_id.0;
                    }
                    Some((key, row))
                });
            }
        }
    }

    let rows = join_many(reports).await.into_iter().flatten().collect();
    with_losses(image, rows)
}

async fn report(
    broker: &Arc<Broker>,
    id: TopicIdPartition,
    role: MirrorRole,
) -> Option<DescribedMirrorPartition> {
    let partition = broker
        .partitions
        .get(&id)
        .filter(|handle| handle.shared().is_current(&broker.host.image()))?;
    let mirror = match &role {
        MirrorRole::Mirroring { mirror, .. } | MirrorRole::Stopped { mirror, .. } => {
            broker.mirrors.get(mirror)
        }
        MirrorRole::Ordinary { .. } => None,
    };
    let log_start = || partition.shared().view().map_or(-1, |view| view.log_start().0);
    let earlier_start = log_start();
    let report = current_report(&partition, &broker.host.image()).await?;

    let image = broker.host.image();
    let lag = lag_of(&image, mirror.as_ref(), id, &role, &report, report.log_end);
    let MirrorReport { state, row, high_watermark, failure, mut delayed_deletion, .. } = report;
    // Tools add the waiting records to the log start, and must not get past the source's.
    let log_start_offset = log_start();
    let just_deleted = (log_start_offset - earlier_start).max(0);
    delayed_deletion.records = (delayed_deletion.records - just_deleted).max(0);
    let of_leader = DescribedMirrorPartition {
        backfill_phase: report.standby.backfill_phase.map_or(0, |phase| phase.code()),
        forwarding: report.standby.forwarding,
        high_watermark: high_watermark.0,
        delayed_deletion,
        gaps: partition.shared().view().map(|log| own_log::gaps(&log)).unwrap_or_default(),
        log_start_offset,
        kept_tombstone_bytes: partition
            .shared()
            .view()
            .filter(|_| image.keeps_tombstones(id.topic_id))
            .map_or(0, |view| view.kept_tombstone_bytes().cast_signed()),
        ..DescribedMirrorPartition::default()
    };
    let mut described = row_of(id.partition, &role, state, row.as_ref(), lag, of_leader);
    if let Some(failure) = failure.filter(|_| state == MirroringState::Stopped) {
        described.reason = Some(Problem::FailedBeforeFailover { cause: failure.into() }.encode());
        described.attempt = -1;
    }

    let round_trip = mirror.as_ref().and_then(|mirror| mirror.shared().offsets.round_trip_ms(id));
    described.round_trip_ms = round_trip.unwrap_or(-1);
    let outage = mirror
        .as_ref()
        .and_then(|mirror| crate::mirrors::check::problems::outage(mirror.shared(), id));
    described.outage = outage.filter(|_| should_copy(state)).unwrap_or_default();
    let heard_at = mirror
        .as_ref()
        .and_then(|mirror| mirror.source_heard_at(&image, id, Offset(described.source_offset)));
    described.source_heard_ms = heard_at.map_or(-1, |time| time.0);

    explain_progress(broker, &partition, mirror.as_ref(), id, state, &mut described);
    Some(described)
}

/// Sets the row's reason if something slows or blocks the copy.
fn explain_progress(
    broker: &Broker,
    partition: &PartitionHandle,
    mirror: Option<&MirrorHandle>,
    id: TopicIdPartition,
    state: MirroringState,
    described: &mut DescribedMirrorPartition,
) {
    if state == MirroringState::Mirroring
        && described.lag != 0
        && described.reason.is_none()
        && let Some(mirror) = mirror
    {
        let topic = partition.shared().topic.clone();
        let copied = SourcePartition::new(topic, id.topic_id, id.partition);
        described.reason = lack_of_space(&broker.host.image(), id)
            .or_else(|| throttle(&broker.host, mirror, &copied))
            .map(|problem| problem.encode());
    }

    if let Some(obstacle) = partition.shared().holes.obstacle()
        && matches!(state, MirroringState::Preparing | MirroringState::Mirroring)
    {
        described.reason = Some(obstacle.encode());
    }

    // Say why the leader at the source cannot be reached or sends no records, unless the partition
    // waits for an operator or copies nothing on purpose.
    let obstacle = mirror.and_then(|mirror| {
        let failure = || mirror.fetch_failure(id).filter(|_| state == MirroringState::Mirroring);
        mirror.obstacle(id).or_else(failure)
    });
    if let Some(obstacle) = obstacle.filter(|_| should_copy(state) && described.attempt >= 0) {
        described.reason = Some(obstacle.encode());
    }

    if state == MirroringState::Mirroring && described.reason.is_none() {
        described.reason = held_up_deletion(broker, id).map(|problem| problem.encode());
    }
}

/// Says so if records that the source never had keep a log from following its deletions.
fn held_up_deletion(broker: &Broker, id: TopicIdPartition) -> Option<Problem> {
    let partition = broker.partitions.get(&id)?;
    let log = partition.shared().view()?;
    let is_held_up = partition.shared().older_records.hold_up_deletion(&broker.host, id, &log);
    is_held_up.then_some(Problem::OlderRecordsKept)
}

/// The lag to show for a partition in the state of its report, whose log ends at `log_end` now.
fn lag_of(
    image: &MetadataImage,
    mirror: Option<&MirrorHandle>,
    id: TopicIdPartition,
    role: &MirrorRole,
    report: &MirrorReport,
    log_end: Offset,
) -> Lag {
    let destination_offset = log_end.0;
    let unknown = Lag { destination_offset, ..LagTracker::unknown() };
    let Some(mirror) = mirror else { return unknown };
    let lag_at = |end: Offset| mirror.lag(image, id, end);

    match report.state {
        MirroringState::Mirroring => lag_at(log_end).while_copying(),
        MirroringState::Stopping | MirroringState::Stopped => match last_copied(role, report) {
            // Nothing is known to be a copy, so nothing is missing.
            Some(NEVER_COMPARED) => Lag { lag: 0, lag_ms: 0, ..unknown },
            // Records written here since the stop do not reduce the lag.
            Some(last) => Lag { destination_offset, ..lag_at(Offset(last.0 + 1)) },
            None => lag_at(log_end),
        },
        MirroringState::Preparing
        | MirroringState::EpochFencing
        | MirroringState::Pausing
        | MirroringState::Paused
        | MirroringState::Failed
        | MirroringState::Unknown => {
            if holds_copy(report) {
                lag_at(log_end).while_copying()
            } else {
                unknown
            }
        }
    }
}

/// The last offset that had been copied when the partition stopped, once that is final.
fn last_copied(role: &MirrorRole, report: &MirrorReport) -> Option<Offset> {
    match role {
        MirrorRole::Stopped { stop, .. } if !stop.was_mirrored() => {
            Some(stop.last_mirrored_offset)
        }
        MirrorRole::Stopped { stop, .. } => Some(Offset(stop.missing_from().0 - 1)),
        MirrorRole::Mirroring { .. } | MirrorRole::Ordinary { .. } => {
            let row = report.row.as_ref().filter(|row| row.stop_point_is_final())?;
            Some(row.last_mirrored_offset)
        }
    }
}

fn lack_of_space(image: &MetadataImage, id: TopicIdPartition) -> Option<Problem> {
    let partition = image.logs().partition(id).filter(|_| image.lacks_space(id))?;
    Some(Problem::disks_full(&image.full_replicas(partition).collect()))
}

/// The configured limit on the rate at which a partition is copied, if any.
fn throttle(host: &Host, mirror: &MirrorHandle, partition: &SourcePartition) -> Option<Problem> {
    let rate = host.settings().broker().mirror_throttled_rate;
    if rate < i64::MAX.unsigned_abs() && is_throttled(host, &mirror.shared().name, partition) {
        return Some(Problem::Throttled { broker: host.node_id().0, rate });
    }
    mirror.is_delayed_by_quota().then_some(Problem::DelayedByQuota)
}

/// The report of a partition's leader; `None` if it has none, or is too slow.
pub async fn leader_report(partition: &PartitionHandle) -> Option<MirrorReport> {
    let (sender, reply) = oneshot::channel();
    partition.mirror(MirrorInput::Describe(RpcReplyPort::from(sender)));
    tokio::time::timeout(REPORT_TIMEOUT, reply).await.ok()?.ok()
}

/// Like [`leader_report`], but it saves the message if a published report agrees with `image`.
pub(super) async fn current_report(
    partition: &PartitionHandle,
    image: &MetadataImage,
) -> Option<MirrorReport> {
    match partition.shared().published_report(image) {
        Some(report) => Some(report),
        None => leader_report(partition).await,
    }
}

/// Whether a log that is not stopped was compared with the source's.
pub(super) fn holds_copy(report: &MirrorReport) -> bool {
    match report.state {
        MirroringState::Failed => {
            report.row.as_ref().is_some_and(|row| comes_after_comparison(row.previous))
        }
        state => comes_after_comparison(state),
    }
}

fn comes_after_comparison(state: MirroringState) -> bool {
    matches!(
        state,
        MirroringState::EpochFencing
            | MirroringState::Mirroring
            | MirroringState::Pausing
            | MirroringState::Paused
    )
}

/// Whether a partition in this state copies, or would if nothing were wrong.
pub fn should_copy(state: MirroringState) -> bool {
    match state {
        MirroringState::Preparing
        | MirroringState::EpochFencing
        | MirroringState::Mirroring
        | MirroringState::Failed => true,
        MirroringState::Pausing
        | MirroringState::Paused
        | MirroringState::Stopping
        | MirroringState::Stopped
        | MirroringState::Unknown => false,
    }
}

/// Collects what the leaders of all partitions and the mirrors' coordinators know.
async fn query_brokers(
    broker: &Arc<Broker>,
    image: &MetadataImage,
    mirrors: &[String],
    options: &DescribeMirrorDetailsRequest,
) -> (DescribedRows, Overviews) {
    let leaders = mirrors
        .iter()
        .flat_map(|mirror| image.mirror_topics(mirror))
        .flat_map(|topic| topic.partitions.values())
        .filter_map(|partition| partition.leader);
    let coordinators =
        mirrors.iter().filter_map(|mirror| locate::mirror_coordinator(image, mirror));
    let brokers: BTreeSet<NodeId> = leaders.chain(coordinators).collect();
    let responses =
        brokers.into_iter().map(|node| query_broker(broker, image, mirrors, options, node));
    let mut rows = DescribedRows::new();
    let mut overviews = Overviews::new();
    for (broker_rows, broker_overviews) in join_all(responses).await {
        rows.extend(broker_rows);
        overviews.extend(broker_overviews);
    }
    (rows, overviews)
}

async fn query_broker(
    broker: &Arc<Broker>,
    image: &MetadataImage,
    mirrors: &[String],
    options: &DescribeMirrorDetailsRequest,
    node: NodeId,
) -> (DescribedRows, Overviews) {
    if node == broker.host.node_id() {
        source_ends::refresh(broker, image, mirrors, refresh_scope(options)).await;
        // The caller adds this node's overviews of mirrors that have none.
        return (led_here(broker, image, mirrors).await, Overviews::new());
    }
    let request = DescribeMirrorDetailsRequest {
        mirror_names: mirrors.to_vec(),
        led_here: true,
        write_gap_topics: options.write_gap_topics.clone(),
        only_protection: options.only_protection,
        ..DescribeMirrorDetailsRequest::default()
    };
    let request = Request::from(request);
    let leads = |image: &MetadataImage| works_for_any(image, node, mirrors);
    match leader_client::call(&broker.host, node, request, LEADER_TIMEOUT, leads).await {
        Ok(Response::DescribeMirrorDetails(response)) => flatten_response(response),
        Ok(other) => {
            tracing::error!(%node, key = ?other.api_key(), "an unexpected response type");
            (DescribedRows::new(), Overviews::new())
        }
        Err(error) => {
            tracing::debug!(%node, %error, "a broker did not describe its partitions");
            (DescribedRows::new(), Overviews::new())
        }
    }
}

/// Whether `node` coordinates one of the mirrors, or leads one of their partitions.
fn works_for_any(image: &MetadataImage, node: NodeId, mirrors: &[String]) -> bool {
    mirrors.iter().any(|mirror| {
        locate::mirror_coordinator(image, mirror) == Some(node)
            || image.mirror_topics(mirror).any(|topic| topic.led_by(node).next().is_some())
    })
}

/// Fills in rows from the coordinators' stored states, for partitions that no leader reported or
/// whose leader does not know its state. Keeps only the partitions that `includes` accepts.
async fn complete(
    broker: &Arc<Broker>,
    image: &MetadataImage,
    mirrors: &[String],
    mut rows: DescribedRows,
    includes: impl Fn(TopicIdPartition, &PartitionImage) -> bool,
) -> DescribedRows {
    // Another broker's image may have partitions that this one lacks.
    rows.retain(|(mirror, topic, index), _| {
        let Some(topic) = image.topics.by_name(topic) else { return false };
        let id = TopicIdPartition { topic_id: topic.id, partition: *index };
        topic.mirror.as_ref().is_some_and(|membership| *membership.mirror == *mirror.as_str())
            && topic.partitions.get(index).is_some_and(|partition| includes(id, partition))
    });

    for mirror in mirrors {
        let mut unreported = Vec::new();
        for topic in image.mirror_topics(mirror) {
            for (id, partition) in
                topic.partitions_by_id().filter(|(id, partition)| includes(*id, partition))
            {
                let key = (mirror.clone(), topic.name.to_string(), id.partition);
                if rows.get(&key).is_none_or(|row| !knows_its_row(row)) {
                    unreported.push((key, id, topic.mirror_role(partition)));
                }
            }
        }
        if unreported.is_empty() {
            continue;
        }

        let requested: Vec<TopicIdPartition> = unreported.iter().map(|(_, id, _)| *id).collect();
        let stored = mirror_states::read(&broker.shards, mirror, requested, STATES_TIMEOUT).await;
        for (key, id, role) in unreported {
            let reported = rows.get(&key);
            let mut row = stored_row(id, &role, stored.get(&id), reported);
            if reported.is_none() {
                row.backfill_phase = standby::descriptions::frozen_phase(image, id).unwrap_or(0);
            }
            if !role.is_read_only() {
                let failed = reported.filter(|row| row.attempt < 0);
                row.attempt = failed.map_or(row.attempt, |failed| failed.attempt);
                row.reason = lack_of_space(image, id)
                    .or_else(|| missing_replicas(&broker.host, image, id))
                    .map(|problem| problem.encode())
                    .or_else(|| failed?.reason.clone());
            }
            rows.insert(key, row);
        }
    }

    with_losses(image, rows)
}

/// Why a partition that failed over is not fully writable, if too few replicas are in sync.
fn missing_replicas(host: &Host, image: &MetadataImage, id: TopicIdPartition) -> Option<Problem> {
    let in_sync = image.logs().partition(id)?.isr.len();
    let required = min_isr_of(host, image, id).replicas;
    (in_sync < required).then_some(Problem::BelowMinIsr { replicas: in_sync, required })
}

/// A leader that is still loading does not know its state, and one that is STOPPED keeps no row.
fn knows_its_row(row: &DescribedMirrorPartition) -> bool {
    row.state != MirroringState::Unknown.name() && row.state != MirroringState::Stopped.name()
}

/// Splits a response into its rows and its overviews.
fn flatten_response(response: DescribeMirrorDetailsResponse) -> (DescribedRows, Overviews) {
    let mut rows = DescribedRows::new();
    let mut overviews = Overviews::new();
    for DescribedMirror { mirror_name, problems, syncs, mut topics, .. } in response.mirrors {
        for topic in &mut topics {
            for row in std::mem::take(&mut topic.partitions) {
                let partition = PartitionIndex(row.partition_index);
                rows.insert((mirror_name.clone(), topic.topic_name.clone(), partition), row);
            }
        }
        topics.retain(topic_notes::has_notes);
        let overview = Overview { problems, syncs, topics };
        if !overview.is_empty() {
            overviews.insert(mirror_name, overview);
        }
    }
    (rows, overviews)
}

/// Groups rows by mirror and topic, as a response has them.
fn nested(
    mirrors: &[String],
    rows: DescribedRows,
    mut overviews: Overviews,
) -> Vec<DescribedMirror> {
    let mut nested: BTreeMap<&String, DescribedMirror> = mirrors
        .iter()
        .map(|name| {
            let Overview { problems, syncs, topics } = overviews.remove(name).unwrap_or_default();
            let mirror = DescribedMirror {
                mirror_name: name.clone(),
                problems,
                syncs,
                topics,
                ..DescribedMirror::default()
            };
            (name, mirror)
        })
        .collect();
    for ((mirror, topic, _), row) in rows {
        let Some(described) = nested.get_mut(&mirror) else {
            continue;
        };
        let topics = &mut described.topics;
        let index = match topics.binary_search_by(|other| other.topic_name.cmp(&topic)) {
            Ok(index) => index,
            Err(index) => {
                topics.insert(
                    index,
                    DescribedMirrorTopic { topic_name: topic, ..Default::default() },
                );
                index
            }
        };
        topics[index].partitions.push(row);
    }
    nested.into_values().collect()
}

#[cfg(test)]
mod tests;
