//! Collects the facts for a mirror's verdict, which descriptions, checks and metrics all show. The
//! rules are in `mirror::protection` and `mirror::readiness`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use mirror::protection::{PartitionFacts, Protection, assess};
use mirror::readiness::{
    Comparison, Finding, Readiness, Severity, Subject, of_full_disks, of_offset_sync,
    of_partitions, of_waiting_offsets,
};
use mirror::remedy::{Argument, Remedy};
use mirror::watermarks::OFFSETS_WAIT;
use mirror::{DesiredState, MirroringState};
use protocol::ids::{NodeId, PartitionIndex, TopicIdPartition};
use protocol::messages::describe_mirror_details_response::DescribedMirror;
use protocol::messages::{
    CheckMirrorRequest, CheckMirrorResponse, DescribeMirrorDetailsRequest,
    RecordMirrorStatusRequest,
};
use raft::acl::{Operation, ResourceType};
use raft::{ExplicitSettings, MirrorDesired, ResourceKind};
use tokio::time::{Instant, timeout_at};

use super::admin_listener::{self, WrongListener};
use super::describe::describe;
use super::source_check::TIMEOUT_MAX;
use super::topic_notes::UNCOPIED_SETTINGS;
use crate::coordinators::locate::mirror_coordinator;
use crate::host::Host;
use crate::mirrors::handle::THE_SOURCE;
use crate::mirrors::sync::SyncContext;
use crate::mirrors::sync::comparison::{self, security};
use crate::mirrors::sync::write_rights::NEEDS_WRITE;
use crate::mirrors::sync_status::Step;
use crate::mirrors::{source, watch};
use crate::partition::min_isr::is_under_min_isr;
use crate::request::access::Access;
use crate::request::broker::Broker;
use crate::request::context::RequestContext;

/// A check lists at most this many problems of topics. A description lists all of them.
const TOPIC_PROBLEMS_MAX: usize = 5;

const ONLY_HERE: &str =
    "topics on the standby are in no mirror, so their writes are not forwarded";

/// Why the clusters could not be compared just now.
#[derive(Debug, thiserror::Error)]
pub enum ComparisonError {
    #[error(transparent)]
    WrongListener(#[from] WrongListener),
    #[error("the mirror is not running on broker {0}")]
    NotRunning(NodeId),
    #[error("another check is still waiting for it")]
    Busy,
    #[error(transparent)]
    Settings(#[from] raft::Error),
    #[error(transparent)]
    Source(crate::mirrors::error::Error),
}

/// Handles a CheckMirror request.
pub async fn check(context: &RequestContext, request: CheckMirrorRequest) -> CheckMirrorResponse {
    let mirror = &request.mirror_name;
    let query = DescribeMirrorDetailsRequest {
        mirror_names: vec![mirror.clone()],
        only_protection: true,
        ..Default::default()
    };
    let described = describe(&context.broker, query).await.mirrors.pop();
    let described = described.expect("each requested mirror has an entry");
    if described.error_code != 0 {
        return CheckMirrorResponse { error_code: described.error_code, ..Default::default() };
    }
    let timeout = Duration::from_millis(request.timeout_ms.try_into().unwrap_or(0));
    let fresh = if timeout.is_zero() {
        None
    } else {
        Some(Box::pin(compare(context, mirror, timeout.min(TIMEOUT_MAX))).await)
    };
    let mut readiness = readiness(&context.broker, &described, fresh);
    let access = context.access();
    let image = context.broker.host.image();
    for finding in &mut readiness.findings {
        hide_names(&access, mirror, finding);
        finding.remedy_argument = remedy_argument(&access, &image, mirror, finding);
    }
    readiness.into_wire()
}

/// The state of a mirror's copy and its blockers, from a description of all its partitions.
fn assess_copy(host: &Host, described: &DescribedMirror) -> (Protection, Vec<Finding>) {
    let image = host.image();
    let mirror = &described.mirror_name;
    let now_ms = host.clock.wall_time().0;
    let excluded = comparison::patterns(&image, mirror, "mirror.topics.exclude");
    let mut partitions = Vec::new();
    for rows in &described.topics {
        let Some(topic) = image.topics.by_name(&rows.topic_name) else { continue };
        let desired = match topic.mirror.as_ref().map(|held| held.desired) {
            Some(MirrorDesired::Active) => DesiredState::Active,
            Some(MirrorDesired::Paused) => DesiredState::Paused,
            Some(MirrorDesired::Stopped) | None => DesiredState::Stopped,
        };
        let is_excluded = excluded.matches(&topic.name);
        partitions.extend(rows.partitions.iter().map(|row| {
            let index = PartitionIndex(row.partition_index);
            let partition = topic.partitions.get(&index);
            let lacks_space =
                image.lacks_space(TopicIdPartition { topic_id: topic.id, partition: index });
            let stopped_ms = partition
                .map(|partition| partition.history.stopped_at.0)
                .filter(|time| *time >= 0);
            PartitionFacts {
                topic: &rows.topic_name,
                desired,
                is_excluded,
                lacks_space,
                stopped_ms,
                row,
            }
        }));
    }
    let problem = described
        .problems
        .iter()
        .map(String::as_str)
        .find(|problem| problem.starts_with(THE_SOURCE));
    let found = assess(&partitions, problem, image.mirrors.timeline(mirror), now_ms);
    let found = match config::forwards_writes(image.configs.settings(ResourceKind::Mirror, mirror))
    {
        true => found.with_forwarding(&partitions),
        false => found,
    };
    (found, of_partitions(&partitions, problem))
}

/// The result of a check. Without a `fresh` comparison, it uses the stored one.
pub fn readiness(
    broker: &Broker,
    described: &DescribedMirror,
    fresh: Option<Result<Comparison, ComparisonError>>,
) -> Readiness {
    let host = &broker.host;
    let image = host.image();
    let mirror = &described.mirror_name;
    let now_ms = host.clock.wall_time().0;
    let error = fresh.as_ref().and_then(|fresh| fresh.as_ref().err().map(ToString::to_string));
    let mut compared = fresh.and_then(Result::ok).or_else(|| comparison::stored(&image, mirror));
    if let Some(compared) = &mut compared {
        security::remove_created_users(host, &image, &mut compared.findings);
    }
    let of_source = compared.as_ref().map_or(&[][..], |compared| &compared.findings[..]);
    let (mut protection, mut findings) = assess_copy(host, described);
    protection.automatic_failover = super::automatic_failover::status(broker, mirror);
    findings.extend(security::local_findings(host, &image, mirror, of_source));
    findings.extend(recommendations(image.configs.settings(ResourceKind::Mirror, mirror)));
    findings.extend(partial_copies(&image, described));
    findings.extend(only_here(&image, mirror));
    findings.extend(full_disks(host, &image, mirror));
    findings.extend(missing_coordinators(host, &image, described));
    findings.extend(refused_transactions(&image, described));
    let offsets = described.syncs.iter().find(|sync| sync.name == Step::Groups.name());
    if !protection.state.is_stopped() {
        findings.extend(offsets.and_then(|sync| of_waiting_offsets(sync, now_ms)));
    }
    // While the copy is interrupted, most of these findings would only repeat the reason.
    if protection.is_copying() {
        findings.extend(problems(described, of_source));
        findings.extend(failing_writes(described));
        if !has_blocker(of_source, Subject::Groups) {
            findings.extend(offsets.and_then(|sync| of_offset_sync(sync, now_ms)));
        }
        findings.extend(obstacle_to_stop(host, &image, mirror));
        findings.extend(too_few_replicas(host, &image, mirror));
        if host.config.authorizer.is_some() {
            findings.extend(closed_topics(&image, described, of_source));
        }
        let interval_ms =
            i64::try_from(watch::check_interval(host).as_millis()).unwrap_or(i64::MAX);
        findings.extend(compared.as_ref().and_then(|last| last.staleness(interval_ms, now_ms)));
        let text = "the source could not be checked now, so other findings may be out of date";
        findings.extend(error.as_ref().map(|_| Subject::Copy.finding(Severity::Unknown, text)));
    }
    Readiness::new(protection, findings, compared, error, now_ms)
}

fn has_blocker(findings: &[Finding], subject: Subject) -> bool {
    findings.iter().any(|found| found.subject == subject && found.severity == Severity::Blocker)
}

/// A blocker if this cluster could not carry out a stop now.
fn obstacle_to_stop(host: &Host, image: &raft::MetadataImage, mirror: &str) -> Option<Finding> {
    let text = if !host.has_quorum_leader() {
        "the standby has no active controller, so it could not fail over"
    } else if mirror_coordinator(image, mirror).is_none() {
        "no broker of the standby coordinates the mirror, so it could not fail over"
    } else {
        return None;
    };
    Some(Subject::Copy.finding(Severity::Blocker, text).advise("Restart the nodes that are down."))
}

/// A blocker if a stop would wait, or is waiting, for a transaction coordinator: only that knows
/// which forwarded transactions are committing.
fn missing_coordinators(
    host: &Host,
    image: &raft::MetadataImage,
    described: &DescribedMirror,
) -> Option<Finding> {
    let mut rows = described.topics.iter().flat_map(|topic| &topic.partitions);
    if !image.has_transactional_ids(&described.mirror_name)
        || rows.all(|row| row.state == MirroringState::Stopped.name())
    {
        return None;
    }
    let topic = image.topics.by_name(raft::TRANSACTION_STATE)?;
    let mut names = Vec::new();
    let mut brokers: BTreeSet<NodeId> = BTreeSet::new();
    let needs_election = topic.partitions.values().any(|partition| partition.leader.is_none());
    for (index, partition) in &topic.partitions {
        let id = TopicIdPartition { topic_id: topic.id, partition: *index };
        let has_leader = partition.leader.is_some();
        if !has_leader || (!needs_election && is_under_min_isr(host, image, id)) {
            names.push(format!("{}-{index}", topic.name));
            let replicas = partition.replicas.iter().copied();
            brokers.extend(replicas.filter(|node| !has_leader || !partition.is_in_sync(*node)));
        }
    }
    let (remedy, last_resort) = if needs_election {
        let text = "hold an unclean election. That can lose records, and tear transactions";
        (Remedy::ElectCoordinators, text)
    } else {
        (Remedy::LowerCoordinatorMinIsr, "lower min.insync.replicas of that topic")
    };
    let brokers = Vec::from_iter(brokers.iter().map(ToString::to_string)).join(", ");
    Subject::Transactions
        .finding(
            Severity::Blocker,
            "a failover needs transaction coordinators that are missing on the standby",
        )
        .advise(format!(
            "Bring these brokers back: {brokers}. If you cannot, {last_resort}. Raise \
             min.insync.replicas again once the brokers are replaced."
        ))
        .with_remedy(remedy)
        .about(names)
}

/// The transactional ids whose clients cannot use a forwarding standby.
fn refused_transactions(
    image: &raft::MetadataImage,
    described: &DescribedMirror,
) -> Option<Finding> {
    let ignored = comparison::patterns(image, &described.mirror_name, config::CHECK_EXCLUDE);
    let text =
        "transactional ids were refused, because they do not use Kafka 4's transaction protocol";
    Subject::Transactions
        .finding(Severity::Warning, text)
        .advise(
            "Use a client with Kafka 4's transaction protocol, such as Java's from 4.0 on, or \
             connect these applications to the source. Even with a newer client, a failover \
             aborts Flink's prepared transactions, which can lose Flink's output. If you run \
             Flink, read 'heliograph guide applications'.",
        )
        .about(described.refused_ids.iter().filter(|id| !ignored.matches(id)))
}

/// A blocker if topics could not accept writes after a failover. While they are only copied, one
/// replica is enough, so nothing else shows that.
fn too_few_replicas(host: &Host, image: &raft::MetadataImage, mirror: &str) -> Option<Finding> {
    let settings = host.settings();
    let topics = image.mirror_topics(mirror).chain(image.topics.by_name(raft::CONSUMER_OFFSETS));
    let affected = topics.filter(|topic| {
        topic.partitions.values().any(|partition| {
            // Full disks have a finding of their own.
            let full = image.full_replicas(partition).filter(|id| !partition.is_in_sync(*id));
            let in_sync = partition.isr.len() + full.count();
            in_sync < partition.replication_factor()
                && in_sync < settings.topic(&topic.name).min_insync_replicas
        })
    });
    Subject::Copy
        .finding(
            Severity::Blocker,
            "topics have too few replicas in sync on the standby to accept writes",
        )
        .advise("Restart the nodes that are down, or lower min.insync.replicas.")
        .about(affected.map(|topic| topic.name.as_str()))
}

/// Names the brokers that have no space for the mirror's topics.
fn full_disks(host: &Host, image: &raft::MetadataImage, mirror: &str) -> Option<Finding> {
    let settings = host.settings();
    let mut brokers = BTreeSet::new();
    let mut refuses_writes = false;
    for topic in image.mirror_topics(mirror) {
        // This minimum applies after a failover.
        let configured = settings.topic(&topic.name).min_insync_replicas;
        for partition in topic.partitions.values() {
            brokers.extend(image.full_replicas(partition));
            let min_isr = configured.min(partition.replication_factor());
            refuses_writes |= image.lacks_space_for(partition, min_isr);
        }
    }
    of_full_disks(&brokers, refuses_writes)
}

/// A blocker if topics stay closed to applications, because their ACLs cannot be copied.
fn closed_topics(
    image: &raft::MetadataImage,
    described: &DescribedMirror,
    of_source: &[Finding],
) -> Option<Finding> {
    let sync = described.syncs.iter().find(|sync| sync.name == Step::Acls.name())?;
    sync.last_error.as_ref()?;
    let text = "the source's ACLs cannot be copied, so only super users may use these topics on \
                the standby";
    let mut remedies = of_source.iter().filter_map(|finding| finding.remedy);
    let remedy = remedies.find(|remedy| *remedy == Remedy::AllowCluster);
    let pending = image.acls.pending_topics(&described.mirror_name);
    Finding { remedy, ..Subject::Acls.finding(Severity::Blocker, text) }
        .about(pending.map(|name| name.as_str()))
}

/// The topics that leave out older records on purpose, which their lag does not show.
fn partial_copies(image: &raft::MetadataImage, described: &DescribedMirror) -> Option<Finding> {
    let partial = described.topics.iter().filter(|rows| {
        let Some(topic) = image.topics.by_name(&rows.topic_name) else { return false };
        let mut partitions = topic.partitions.values().zip(&rows.partitions);
        let is_late = partitions.any(|(partition, row)| {
            row.log_start_offset > 0 && row.log_start_offset <= partition.history.copy_start.0
        });
        is_late || !image.suspends_retention(topic.id)
    });
    let text = "topics may lack older records, because of their start position or local retention";
    Subject::Topics.finding(Severity::Warning, text).about(partial.map(|topic| &topic.topic_name))
}

/// If a mirror forwards writes, warns of topics that are in no mirror: their clients may wrongly
/// assume that those writes reach the source too.
fn only_here(image: &raft::MetadataImage, mirror: &str) -> Option<Finding> {
    if !image.mirror_topics(mirror).any(|topic| image.forwards_writes(topic.id)) {
        return None;
    }
    let ignored = comparison::patterns(image, mirror, config::CHECK_EXCLUDE);
    let local = image.topics.iter_by_name().filter(|topic| topic.mirror.is_none());
    let names = local.map(|topic| topic.name.as_str());
    Subject::Topics
        .finding(Severity::Warning, ONLY_HERE)
        .advise(format!(
            "If a listed topic is meant to exist only on the standby, add it to {}.",
            config::CHECK_EXCLUDE
        ))
        .about(names.filter(|name| !raft::is_internal(name) && !ignored.matches(name)))
}

/// Compares the clusters, and has the controller keep the result.
async fn compare(
    context: &RequestContext,
    mirror: &str,
    timeout: Duration,
) -> Result<Comparison, ComparisonError> {
    if context.peer.is_none() && !context.is_from_node() {
        admin_listener::check(context)?;
    }
    let host = &context.broker.host;
    let until = Instant::now() + timeout;
    let not_running = || ComparisonError::NotRunning(host.node_id());
    let handle = context.broker.mirrors.get(mirror).ok_or_else(not_running)?;
    let permit = timeout_at(until, handle.shared().comparisons.acquire()).await;
    let _permit = permit.map_err(|_| ComparisonError::Busy)?;
    // The check has its own connections, so that a stuck request cannot hold up the mirror.
    let config = host.image().mirror_config(mirror)?;
    let client = source::client(host, &config, mirror);
    let sync = SyncContext { host: Arc::clone(host), shared: Arc::clone(handle.shared()), client };
    let fresh = comparison::run(&sync, until).await;
    sync.client.disconnect();
    let fresh = fresh.map_err(ComparisonError::Source)?;
    if comparison::stored(&host.image(), mirror).is_none_or(|stored| fresh.replaces(&stored)) {
        let mirror = mirror.to_owned();
        let comparison = serde_json::to_vec(&fresh).expect("a comparison has no maps").into();
        let status = RecordMirrorStatusRequest { mirror, comparison, ..Default::default() };
        watch::record(host, status).await;
    }
    Ok(fresh)
}

/// Warns of the settings that `standby.properties` recommends and that are not set to any value.
fn recommendations(settings: &ExplicitSettings) -> Option<Finding> {
    Subject::Standby
        .finding(Severity::Warning, "recommended settings are not set")
        .advise("See 'heliograph guide standby.properties'.")
        .about(
            config::standby_settings()
                .map(|(key, _)| key)
                .filter(|key| !settings.contains_key(*key)),
        )
}

/// The problems that the periodic sync has found, unless the comparison's findings explain them.
fn problems(described: &DescribedMirror, of_source: &[Finding]) -> Vec<Finding> {
    let mut topics: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    // The comparison with the source has findings of its own for these problems.
    let is_compared =
        |problem: &str| problem.starts_with(UNCOPIED_SETTINGS) || problem == NEEDS_WRITE;
    for topic in &described.topics {
        for problem in topic.problems.iter().filter(|problem| !is_compared(problem)) {
            topics.entry(problem).or_default().push(&topic.topic_name);
        }
    }
    let warning = |text| Subject::Copy.finding(Severity::Warning, text);
    let topics = topics.into_iter().take(TOPIC_PROBLEMS_MAX);
    let topics =
        topics.filter_map(|(text, names)| warning(format!("{text}. Topics")).about(names));
    let is_explained = |name: &str| {
        [(Step::Topics, Subject::Topics), (Step::Groups, Subject::Groups)]
            .into_iter()
            .any(|(step, subject)| step.name() == name && has_blocker(of_source, subject))
    };
    let syncs = described.syncs.iter().filter(|sync| !is_explained(&sync.name));
    let syncs = syncs.filter_map(|sync| {
        let error = sync.last_error.as_ref().filter(|error| !error.starts_with(OFFSETS_WAIT))?;
        Some(warning(format!("the last sync of {}: {error}", sync.name)))
    });
    topics.chain(syncs).collect()
}

/// The topics whose last forwarded write failed, each with one reason.
fn failing_writes(described: &DescribedMirror) -> Option<Finding> {
    let failing = described.topics.iter().filter_map(|topic| {
        let problem = topic.partitions.iter().find_map(|row| row.forwarding.problem.as_ref())?;
        Some(format!("{} ({problem})", topic.topic_name))
    });
    Subject::Writes.finding(Severity::Warning, "forwarded writes have failed").about(failing)
}

/// What a finding's remedy needs from the mirror's settings, if the caller may see that.
fn remedy_argument(
    access: &Access<'_>,
    image: &raft::MetadataImage,
    mirror: &str,
    finding: &Finding,
) -> Option<String> {
    match finding.remedy?.argument()? {
        Argument::Principal => security::source_principal(image, mirror)
            .filter(|_| access.allows_on_cluster(Operation::Describe)),
        Argument::ExcludedTopics => {
            let excluded = image.mirror_config(mirror).ok()?.topics_exclude.join(",");
            let kind = ResourceType::ClusterMirror;
            access.allows(Operation::DescribeConfigs, kind, mirror).then_some(excluded)
        }
    }
}

/// Removes the names that the caller has no right to see. The finding still counts them.
fn hide_names(access: &Access<'_>, mirror: &str, finding: &mut Finding) {
    if finding.is_missing_coordinator() {
        return;
    }
    // The preview of a stop shows the source's topics and groups to these callers too.
    let may_stop = access.allows(Operation::Alter, ResourceType::ClusterMirror, mirror);
    let describes = |of, name: &str| access.allows(Operation::Describe, of, name);
    finding.names.retain(|name| match finding.subject {
        Subject::Copy | Subject::Writes | Subject::Disks | Subject::Standby => true,
        Subject::Settings => {
            let topic = name.split(' ').next().unwrap_or_default();
            access.allows(Operation::DescribeConfigs, ResourceType::Topic, topic)
        }
        Subject::Topics if finding.text == ONLY_HERE => describes(ResourceType::Topic, name),
        Subject::Topics => may_stop || describes(ResourceType::Topic, name),
        Subject::Groups => may_stop || describes(ResourceType::Group, name),
        Subject::Transactions => describes(ResourceType::TransactionalId, name),
        Subject::Logins | Subject::Acls => access.allows_on_cluster(Operation::Describe),
        Subject::Quotas => access.allows_on_cluster(Operation::DescribeConfigs),
    });
}
