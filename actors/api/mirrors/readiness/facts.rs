//! Collects the facts for a mirror's verdict, from its description and the metadata image.

use std::collections::BTreeMap;

use config::schema::split_list;
use mirror::DesiredState;
use mirror::loss::TopicLoss;
use mirror::problem::Problem;
use mirror::verdict::Inputs;
use mirror::verdict::comparison::Comparison;
use mirror::verdict::facts::{ClusterFacts, Facts, PartitionFacts};
use mirror::verdict::standby::{StandbyFacts, shows_failback};
use protocol::ids::{PartitionIndex, TopicIdPartition};
use protocol::messages::describe_mirror_details_response::DescribedMirror;
use raft::{MetadataImage, MirrorDesired, ResourceKind, Site};

use crate::api::standby::automatic_failover;
use crate::coordinators::locate::mirror_coordinator;
use crate::host::Host;
use crate::mirrors::check::comparison::{self, security};
use crate::mirrors::check::watch;
use crate::mirrors::standby::coordinators::missing_coordinators;
use crate::mirrors::sync::denials;
use crate::request::broker::Broker;

/// `described` must have all partitions. `fresh` is the result of a comparison that has just run.
pub(super) fn collect<'a>(
    broker: &Broker,
    image: &'a MetadataImage,
    described: &'a DescribedMirror,
    fresh: Option<Result<Comparison, Problem>>,
) -> Inputs<'a> {
    let host = &broker.host;
    let mirror = &described.mirror_name;
    let settings = image.configs.settings(ResourceKind::Mirror, mirror);
    let check_exclude = image.configs.get(ResourceKind::Mirror, mirror, config::CHECK_EXCLUDE);
    let ignored = comparison::patterns(image, mirror, config::CHECK_EXCLUDE);
    let is_checked = |name: &&str| !ignored.matches(name);
    let mut mirror_problems: Vec<_> = described.problems.iter().map(Problem::decode).collect();
    if fresh.is_some() {
        mirror_problems.retain(|problem| !matches!(problem, Problem::CheckFailed { .. }));
    }
    let (comparison, comparison_error) = match fresh {
        Some(Ok(fresh)) => (Some(fresh), None),
        Some(Err(error)) => (comparison::stored(image, mirror), Some(error)),
        None => (comparison::stored(image, mirror), None),
    };
    let created_users =
        comparison.as_ref().map(|comparison| security::created_users(host, image, comparison));
    let topic_problems = described.topics.iter().flat_map(|topic| {
        topic.problems.iter().map(|problem| (topic.topic_name.as_str(), Problem::decode(problem)))
    });
    let recommended = config::standby::recommended_settings().map(|(key, _)| key);
    let closed = image.acls.pending_topics(mirror).filter(|_| host.config.authorizer.is_some());
    let reserved = described.reserved_topics.iter().map(String::as_str);
    let frozen = image.mirror_topics(mirror).filter(|topic| !topic.policy.may_follow_source);

    // The topics that a later run of `dev` has left out are paused on purpose.
    let confinement = host.peers.neighbours().confinement_of(mirror);
    let mut partitions = partitions(image, described);
    if let Some(confinement) = &confinement {
        partitions.retain(|partition| {
            partition.desired != DesiredState::Paused || confinement.matches(partition.topic)
        });
    }

    let facts = Facts {
        now_ms: host.clock.wall_time().0,
        partitions,
        losses: losses(image, mirror),
        frozen_topics: frozen.map(|topic| topic.name.as_str()).collect(),
        mirror_problems,
        topic_problems: topic_problems.collect(),
        syncs: described.syncs.iter().map(Into::into).collect(),
        timeline: image.mirrors.timeline(mirror),
        is_for_development: confinement.is_some(),
        comparison,
        comparison_error,
        check_interval_ms: watch::check_interval(host).as_millis().try_into().unwrap_or(i64::MAX),
        created_users: created_users.unwrap_or_default(),
        check_exclude: check_exclude.map(split_list).unwrap_or_default(),
        cluster: cluster(host, image, mirror),
        certificates: described.certificates.clone(),
        login: security::login_facts(host, image, mirror),
        unset_settings: recommended.filter(|key| !settings.contains_key(*key)).collect(),
        partial_topics: partial_topics(image, described),
        topics_in_no_mirror: unforwarded(image, mirror).into_iter().filter(is_checked).collect(),
        reserved_topics: reserved.filter(is_checked).collect(),
        topics_awaiting_acls: closed.map(|name| name.as_str()).collect(),
        lacks_authorizer: denials::lacks_authorizer(host, image, mirror),
        lacks_ownership_formats: !image.has_mirror_ownership_formats(),
    };
    let standby = StandbyFacts {
        forwards_writes: image.mirror_policy(mirror).writes == Site::Source,
        automatic_failover: automatic_failover::status(broker, mirror),
        refused_ids: described.refused_ids.iter().map(String::as_str).filter(is_checked).collect(),
        missing_coordinators: missing_coordinators(host, image, mirror),
    };

    Inputs { facts, standby }
}

fn losses<'a>(image: &'a MetadataImage, mirror: &'a str) -> BTreeMap<&'a str, TopicLoss> {
    let running = image.mirror_topics(mirror).filter(|topic| topic.is_running());
    let losses =
        running.filter_map(|topic| Some((topic.name.as_str(), image.mirrors.loss(topic.id)?)));
    losses.collect()
}

fn partitions<'a>(
    image: &MetadataImage,
    described: &'a DescribedMirror,
) -> Vec<PartitionFacts<'a>> {
    let excluded = comparison::patterns(image, &described.mirror_name, "mirror.topics.exclude");
    let mut partitions = Vec::new();
    for rows in &described.topics {
        let Some(topic) = image.topics.by_name(&rows.topic_name) else { continue };
        if image.is_deleted_copy(topic) {
            continue;
        }
        let desired = match topic.mirror.as_ref().map(|held| held.desired) {
            Some(MirrorDesired::Active) => DesiredState::Active,
            Some(MirrorDesired::Paused) => DesiredState::Paused,
            Some(MirrorDesired::Stopped) | None => DesiredState::Stopped,
        };
        let is_excluded = if topic.is_running() {
            image.excludes(&described.mirror_name, &excluded, &topic.name)
        } else {
            excluded.matches(&topic.name)
        };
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
                is_failing_back: shows_failback(row),
                progress: row.into(),
                row,
            }
        }));
    }
    partitions
}

fn cluster<'a>(host: &Host, image: &'a MetadataImage, mirror: &'a str) -> ClusterFacts<'a> {
    let mut facts = ClusterFacts {
        lacks_controller: !host.has_quorum_leader(),
        lacks_mirror_coordinator: mirror_coordinator(image, mirror).is_none(),
        topics_below_min_isr: topics_below_min_isr(host, image, mirror),
        ..ClusterFacts::default()
    };
    let settings = host.settings();
    for topic in image.mirror_topics(mirror) {
        // This minimum applies after a failover.
        let configured = settings.topic(&topic.name).min_insync_replicas;
        for partition in topic.partitions.values() {
            facts.full_brokers.extend(image.full_replicas(partition));
            let min_isr = configured.min(partition.replication_factor());
            facts.lacks_space_for_writes |= image.lacks_space_for(partition, min_isr);
        }
    }
    facts
}

/// While a topic is only copied, one replica is enough, so nothing else shows these.
fn topics_below_min_isr<'a>(
    host: &Host,
    image: &'a MetadataImage,
    mirror: &'a str,
) -> Vec<&'a str> {
    let settings = host.settings();
    let topics = image.mirror_topics(mirror).chain(image.topics.by_name(raft::CONSUMER_OFFSETS));
    let affected = topics.filter(|topic| {
        topic.partitions.values().any(|partition| {
            // Full disks have a finding of their own.
            let full = image.full_replicas(partition).filter(|id| !partition.is_in_sync(*id));
            let in_sync = partition.isr.len() + full.count();
            // So has a damaged leader, which keeps its followers from catching up.
            !partition.has_damaged_leader()
                && in_sync < partition.replication_factor()
                && in_sync < settings.topic(&topic.name).min_insync_replicas
        })
    });
    affected.map(|topic| topic.name.as_str()).collect()
}

fn partial_topics<'a>(image: &MetadataImage, described: &'a DescribedMirror) -> Vec<&'a str> {
    let partial = described.topics.iter().filter(|rows| {
        let Some(topic) = image.topics.by_name(&rows.topic_name) else { return false };
        let mut partitions = topic.partitions.values().zip(&rows.partitions);
        let is_late = partitions.any(|(partition, row)| {
            row.log_start_offset > 0 && row.log_start_offset <= partition.history.copy_start.0
        });
        is_late || !image.suspends_retention(topic.id)
    });
    partial.map(|topic| topic.topic_name.as_str()).collect()
}

/// If a mirror forwards writes, the topics that are in no mirror. Their clients may wrongly assume
/// that those writes reach the source too.
fn unforwarded<'a>(image: &'a MetadataImage, mirror: &str) -> Vec<&'a str> {
    if !image.protected_topics(mirror).any(|topic| topic.policy.writes == Site::Source) {
        return Vec::new();
    }
    let local = image.topics.iter_by_name().filter(|topic| topic.mirror.is_none());
    local.map(|topic| topic.name.as_str()).filter(|name| !raft::is_internal(name)).collect()
}
