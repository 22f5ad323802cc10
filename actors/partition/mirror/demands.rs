//! Translates a partition's role in the metadata image into the inputs of its state machine.

use mirror::{ControllerRecord, DesiredState};
use protocol::ids::{LeaderEpoch, Offset};
use raft::{MirrorDesired, MirrorName, MirrorRole, MirrorStop};

use crate::host::Host;

/// What the image demands of a mirror partition; `None` for an ordinary one.
pub(super) fn mirroring_of(
    host: &Host,
    role: &MirrorRole,
) -> Option<(MirrorName, DesiredState, ControllerRecord)> {
    match role {
        MirrorRole::Ordinary { .. } => None,
        MirrorRole::Mirroring { mirror, desired, adopted, keeps_local_records, last_stop } => {
            let stop = last_stop.as_deref().filter(|stop| stop.was_mirrored());
            // Everything in a topic that the mirror created came from the source, until a stop.
            let mirrored_before = stop.is_some() || (last_stop.is_none() && !adopted);
            let keeps_local_records = *keeps_local_records;
            let record = record_of(stop, mirrored_before, false);
            let has_same_source = |stop: &MirrorStop| match stop.source_cluster_id.as_deref() {
                Some(id) => host.image().mirrors.source_cluster_id(mirror) == Some(id),
                None => stop.mirror == *mirror,
            };
            let is_same_source = stop.is_some_and(has_same_source);
            let pushed = last_stop.as_deref().filter(|it| has_same_source(it));
            let pushed = pushed.and_then(|it| Some(it.push_back.as_ref()?.pushed));
            let record =
                ControllerRecord { keeps_local_records, is_same_source, pushed, ..record };
            let desired = match desired {
                MirrorDesired::Active => DesiredState::Active,
                MirrorDesired::Paused => DesiredState::Paused,
                MirrorDesired::Stopped => DesiredState::Stopped,
            };
            Some((mirror.clone(), desired, record))
        }
        MirrorRole::Stopped { mirror, stop } => {
            let record = record_of(Some(stop), true, true);
            Some((mirror.clone(), DesiredState::Stopped, record))
        }
    }
}

fn record_of(stop: Option<&MirrorStop>, mirrored_before: bool, stopped: bool) -> ControllerRecord {
    ControllerRecord {
        mirrored_before,
        nothing_mirrored: stop.is_some_and(|stop| stop.last_mirror_epoch == LeaderEpoch::NONE),
        stopped,
        last_mirror_epoch: stop.map_or(LeaderEpoch::NONE, |stop| stop.last_mirror_epoch),
        last_mirrored_offset: stop.map_or(Offset::NONE, |stop| stop.last_mirrored_offset),
        keeps_local_records: false,
        stop_leader_epoch: stop.map_or(LeaderEpoch::NONE, |stop| stop.leader_epoch),
        is_same_source: true,
        pushed: None,
    }
}
