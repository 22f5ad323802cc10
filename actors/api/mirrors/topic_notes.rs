//! The topic-level parts of a mirror's description: when their offsets were copied, and problems
//! that last beyond a stop.

use std::collections::BTreeMap;

use chrono::{DateTime, SecondsFormat};
use mirror::deletion::CLEANUP_POLICY;
use mirror::problem::{Item, List, Problem};
use protocol::ids::TimestampMs;
use protocol::messages::describe_mirror_details_response::DescribedMirrorTopic;
use raft::{ExplicitSettings, MetadataImage, ReplicaFault, ResourceKind, Site, TopicImage};

use crate::host::Host;
use crate::mirrors::delayed_settings::DelayedSettings;
use crate::mirrors::settings::{Retention, differences, effective};
use crate::mirrors::shared::MirrorShared;
use crate::mirrors::sync_status::TopicStatus;
use crate::partition::mirror::holes::source_may_compact;

/// The recorded time of a fetch can be this old without any interruption.
const FETCH_AGE_MAX_MS: i64 = 5_000;

/// How long a description mentions that a repair has removed records.
const REMOVAL_SHOWN_MS: i64 = 7 * 24 * 3_600_000;

/// How long after a stop a description names the groups whose consumers were refused before it.
const REFUSAL_SHOWN_MS: i64 = 10 * 60_000;

/// The notes that this node has: topics without their partitions, in order of their names. Only a
/// mirror's coordinator knows about settings and offsets.
pub(super) fn local_notes(
    host: &Host,
    image: &MetadataImage,
    mirror: &MirrorShared,
) -> Vec<DescribedMirrorTopic> {
    let settings = host.settings();
    // Most topics have the same settings.
    let mut values: BTreeMap<&ExplicitSettings, ExplicitSettings> = BTreeMap::new();
    let mut notes = Vec::new();
    for topic in image.mirror_topics(&mirror.name) {
        let mut status = mirror.syncs.topic(topic.id);
        let mut stay_refused = None;
        if !topic.is_running() {
            stay_refused =
                refused_before_stop(image, mirror, topic, &status, host.clock.wall_time());
            status.groups_on_trial.clear();
        }

        let mut problems = group_problems(&status);
        problems.extend(stay_refused);
        problems.extend(missing_after_election(image, mirror, topic));
        problems.extend(unrepaired_damage(topic));
        problems.extend(image.keeps_denials(topic).then_some(Problem::DenialsKept));
        problems.extend(removed_keys(topic, host.clock.wall_time()));
        match &status.uncopied_settings {
            Some(Ok(theirs)) => {
                let explicit = image.configs.topic_settings(&topic.name);
                let ours = values
                    .entry(explicit)
                    .or_insert_with(|| effective(explicit, settings.broker()));
                let is_copy = topic.is_read_only() && image.suspends_retention(topic.id);
                let retention = if is_copy { Retention::Suspended } else { Retention::InForce };
                let found = List::complete(differences(ours, theirs, retention)).non_empty();
                problems.extend(found.map(|settings| Problem::SettingsNotCopied { settings }));
            }
            Some(Err(error)) => {
                problems.push(Problem::SettingsCopyFailed { cause: error.clone().into() });
            }
            None => {}
        }
        if topic.policy.writes == Site::Source
            && !image.is_deleted_copy(topic)
            && mirror.syncs.is_write_denied(&topic.name)
        {
            problems.push(Problem::WritingDenied);
        }
        problems.extend(delayed(host, image, mirror, topic, &status.delayed_settings));
        problems.extend(unsettled_policy(image, topic));
        let config = settings.topic(&topic.name);
        if source_may_compact(config)
            && topic.partitions.values().any(|partition| partition.may_keep_deleted_keys())
        {
            problems.push(Problem::MayLackTombstones);
        } else if source_may_compact(config)
            && interruption_ms(topic, host.clock.wall_time())
                > config.delete_retention_ms.max(FETCH_AGE_MAX_MS)
        {
            problems.push(Problem::TombstonesExpiring);
        }

        let copied_at = status.offsets_copied_at.or(image.last_known.offset_copy(topic.id));
        notes.push(DescribedMirrorTopic {
            topic_name: topic.name.to_string(),
            partitions: Vec::new(),
            offsets_copied_ms: copied_at.map_or(-1, |time| time.0),
            problems: problems.iter().map(Problem::encode).collect(),
        });
    }

    notes.retain(has_notes);
    notes.sort_by(|left, right| left.topic_name.cmp(&right.topic_name));
    notes
}

/// Whether there is anything to report about a topic as a whole.
pub(super) fn has_notes(topic: &DescribedMirrorTopic) -> bool {
    topic.offsets_copied_ms != -1 || !topic.problems.is_empty()
}

/// The problems that the last copy of offsets found with the topic's groups.
fn group_problems(status: &TopicStatus) -> Vec<Problem> {
    let behind = &status.groups_behind_start;
    // Their offsets are higher here only because they were raised to the log's start.
    let ahead = status.groups_ahead.iter().filter(|name| !behind.contains_key(*name));
    let behind = behind
        .iter()
        .map(|(group, records)| Item::GroupBehind { group: group.clone(), records: *records });
    let problems = [
        abbreviated(&status.groups_in_use).map(|groups| Problem::GroupsInUse { groups }),
        abbreviated(&status.groups_on_trial).map(|groups| Problem::CommitsRefused { groups }),
        abbreviated(ahead).map(|groups| Problem::GroupsAhead { groups }),
        abbreviated(&status.groups_vanished).map(|groups| Problem::GroupsVanished { groups }),
        abbreviated(&status.groups_at_log_start)
            .map(|groups| Problem::GroupsAtLogStart { groups }),
        List::abbreviated(behind).non_empty().map(|groups| Problem::GroupsBehindStart { groups }),
    ];
    problems.into_iter().flatten().collect()
}

/// Names the groups whose consumers may have to be restarted after a topic's stop.
fn refused_before_stop(
    image: &MetadataImage,
    mirror: &MirrorShared,
    topic: &TopicImage,
    status: &TopicStatus,
    now: TimestampMs,
) -> Option<Problem> {
    let is_recent = topic.is_read_only() || now.0 - topic.last_stop_time().0 < REFUSAL_SHOWN_MS;
    let groups = status.groups_on_trial.iter();
    let groups = groups
        .filter(|group| is_recent && !image.group_move(&mirror.name, group).is_to_destination);
    Some(Problem::ConsumersStayRefused { groups: abbreviated(groups)? })
}

fn abbreviated<'a>(groups: impl IntoIterator<Item = &'a String>) -> Option<List<String>> {
    List::abbreviated(groups.into_iter().cloned()).non_empty()
}

/// Says which copied records may be missing, until the mirror has caught up with its source again.
fn missing_after_election(
    image: &MetadataImage,
    mirror: &MirrorShared,
    topic: &TopicImage,
) -> Option<Problem> {
    let complete_ms = image.mirrors.timeline(&mirror.name).protected_ms;
    let places = topic.partitions.iter().filter_map(|(index, partition)| {
        let election = partition.history.survivor_election?;
        let place = Item::PartitionTail { partition: index.0, offset: election.log_end.0 };
        (complete_ms < Some(election.time.0)).then_some(place)
    });
    Some(Problem::SurvivorLeads { partitions: List::abbreviated(places).non_empty()? })
}

/// Names the partitions whose leader is damaged, or has lost records and not copied them again. A
/// damaged leader that has a healthy in-sync replica gives up its leadership instead.
fn unrepaired_damage(topic: &TopicImage) -> Option<Problem> {
    let damaged = topic.partitions.iter().filter(|(_, partition)| {
        let fault = partition.leader.and_then(|leader| partition.fault_of(leader));
        matches!(fault, Some(ReplicaFault::Damaged | ReplicaFault::Incomplete))
    });
    let partitions = List::abbreviated(damaged.map(|(index, _)| index.0)).non_empty()?;
    Some(Problem::CopyDamaged { partitions })
}

/// Counts what was removed from the partitions that were repaired lately. An operator may have to
/// fetch it back, because a loss at the source can look like a deletion.
fn removed_keys(topic: &TopicImage, now: TimestampMs) -> Option<Problem> {
    let repairs = topic.partitions.values().map(|partition| &partition.key_repair);
    let recent = repairs.filter(|repair| now.0 - repair.began_at.0 < REMOVAL_SHOWN_MS);
    let records: i64 = recent.map(|repair| repair.removed).sum();
    (records > 0).then_some(Problem::KeysRemoved { records })
}

/// The longest time for which a partition of a compacted topic has not been fetched, measured
/// until now or until its stop.
fn interruption_ms(topic: &TopicImage, now: TimestampMs) -> i64 {
    let interruptions = topic.partitions.values().filter_map(|partition| {
        let fetched_at = partition.history.fetched_at;
        let stopped_at = partition.history.stopped_at;
        if topic.mirror_role(partition).is_read_only() {
            (fetched_at > stopped_at).then_some(now.0 - fetched_at.0)
        } else {
            (fetched_at != TimestampMs::NONE).then_some(stopped_at.0 - fetched_at.0)
        }
    });
    interruptions.max().unwrap_or(0)
}

/// Names the source's cleanup policy, if a stop has left the topic without one.
fn unsettled_policy(image: &MetadataImage, topic: &TopicImage) -> Option<Problem> {
    let change = image.last_known.policy_change(topic.id).filter(|_| !topic.is_running())?;
    let ours = image.configs.topic_settings(&topic.name).get(CLEANUP_POLICY)?;
    ours.is_empty().then(|| Problem::PolicyUnsettled { policy: change.wanted.clone() })
}

/// Reports the source's settings that the deletion delay holds back.
fn delayed(
    host: &Host,
    image: &MetadataImage,
    mirror: &MirrorShared,
    topic: &TopicImage,
    settings: &DelayedSettings,
) -> Option<Problem> {
    if settings.is_empty() {
        return None;
    }
    let ours = effective(image.configs.topic_settings(&topic.name), host.settings().broker());
    let delay_ms =
        config::deletion_delay_ms(image.configs.settings(ResourceKind::Mirror, &mirror.name));
    settings.describe(topic, &ours, |seen_at| {
        let due =
            (host.clock.wall_time().0 - host.clock.now().0 + seen_at.0).saturating_add(delay_ms);
        let due = DateTime::from_timestamp_millis(due).unwrap_or(DateTime::<chrono::Utc>::MAX_UTC);
        due.to_rfc3339_opts(SecondsFormat::Secs, true)
    })
}
