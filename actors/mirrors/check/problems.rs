//! What the probes and the watcher have found, as the description of a mirror shows it.

use mirror::problem::{List, Problem};
use protocol::ids::TopicIdPartition;
use protocol::messages::describe_mirror_details_response::SourceOutage;
use raft::{MetadataImage, Site};

use crate::mirrors::shared::MirrorShared;

/// Why and since when a partition that is led here cannot take writes at the source.
pub(crate) fn outage(shared: &MirrorShared, partition: TopicIdPartition) -> Option<SourceOutage> {
    let MirrorShared { check, offsets, clock, .. } = shared;
    let outage = check.availability.lock().outage(partition)?;
    let brokers = check.availability.lock().faulty_brokers.get(&partition).cloned();
    (!outage.is_over(offsets.last_contact(partition))).then(|| SourceOutage {
        cause: Some(outage.fault.problem(&brokers.unwrap_or_default()).encode()),
        since_ms: clock.wall_time().0 - clock.now().0 + outage.since.0,
        duration_ms: outage.duration_ms,
    })
}

/// Reports that the source's controllers do not respond, although its brokers do.
pub(in crate::mirrors) fn silent_controllers(shared: &MirrorShared) -> Option<Problem> {
    let since = shared.check.availability.lock().controllers_silent_since?;
    let seconds = (shared.clock.now().0 - since.0).max(0) / 1_000;
    Some(Problem::SourceControllersSilent { seconds })
}

/// Reports that the periodic check has failed, unless the source is known to be unusable.
pub(in crate::mirrors) fn failed_check(shared: &MirrorShared) -> Option<Problem> {
    let cause = shared.check.failure.lock().clone().filter(|_| shared.is_source_usable())?;
    Some(Problem::CheckFailed { cause: cause.into() })
}

/// Reports the groups that belong to this cluster, those whose commits the source refuses, and the
/// topics that applications still write to at the source after a failover.
pub(in crate::mirrors) fn of_applications(
    shared: &MirrorShared,
    image: &MetadataImage,
) -> Vec<Problem> {
    let mut problems = shared.syncs.own_groups.lock().problems(image, &shared.name);
    if image.mirror_policy(&shared.name).owner == Site::Source {
        problems.extend(shared.syncs.commit_problems.lock().iter().cloned());
    }

    let mut written = shared.check.written_topics.lock().clone();
    written.retain(|name| image.topics.by_name(name).is_some_and(|topic| !topic.is_read_only()));
    let written = List::abbreviated(written).non_empty();
    problems.extend(written.map(|topics| Problem::SourceTopicsInUse { topics }));
    problems
}
