//! The values of a streams group's records.

use bytes::Bytes;
use protocol::messages::streams_group_current_member_assignment_value::TaskIds;
use protocol::messages::{
    StreamsGroupCurrentMemberAssignmentValue as ProgressValue,
    StreamsGroupMetadataValue as EpochValue,
    StreamsGroupTargetAssignmentMemberValue as TargetValue,
    streams_group_target_assignment_member_value as target,
};

use super::{Role, StreamsGroup, Task, Tasks};
use crate::groups::modern::member::{Held, MemberState, Progress};
use crate::groups::modern::records::{Key, Stored, value};
use crate::machine::UnreadableRecord;

/// The validated topology epoch of a group whose topics do not fit.
const NOT_VALIDATED: i32 = -1;

/// In streams groups, the states of members are numbered from here.
const FIRST_STATE: i8 = 1;

pub(super) fn encode(group: &StreamsGroup, key: &Key) -> Option<Bytes> {
    let streams = &group.protocol;
    Some(match key {
        Key::Epoch => value(&EpochValue {
            epoch: group.epoch,
            metadata_hash: group.metadata_hash,
            validated_topology_epoch: if streams.is_ready {
                streams.topology.epoch
            } else {
                NOT_VALIDATED
            },
            last_assignment_configs: Some(streams.assignment_configs.clone()),
            ..EpochValue::default()
        }),
        Key::Topics => value(&streams.topology),
        Key::Target(id) => {
            let tasks = &group.members().get(id)?.target;
            let entry =
                |(subtopology_id, partitions)| target::TaskIds { subtopology_id, partitions };
            value(&TargetValue {
                active_tasks: Role::Active.list(tasks).map(entry).collect(),
                standby_tasks: Role::Standby.list(tasks).map(entry).collect(),
                warmup_tasks: Vec::new(),
            })
        }
        Key::Progress(id) => {
            let progress = &group.members().get(id)?.progress;
            value(&ProgressValue {
                member_epoch: progress.epoch,
                previous_member_epoch: progress.previous_epoch,
                state: progress.state.code() + FIRST_STATE,
                active_tasks: stored(Role::Active, &progress.assigned),
                standby_tasks: stored(Role::Standby, &progress.assigned),
                active_tasks_pending_revocation: stored(Role::Active, &progress.revoking),
                standby_tasks_pending_revocation: stored(Role::Standby, &progress.revoking),
                ..ProgressValue::default()
            })
        }
        Key::Profile(_) | Key::Regex(_) | Key::AssignmentEpoch | Key::Classic => return None,
    })
}

pub(super) fn replay(
    group: &mut StreamsGroup,
    key: Key,
    value: Stored<'_>,
) -> Result<(), UnreadableRecord> {
    match key {
        Key::Epoch => {
            let value: EpochValue = value.read()?;
            (group.epoch, group.metadata_hash) = (value.epoch, value.metadata_hash);
            group.protocol.is_ready = value.validated_topology_epoch != NOT_VALIDATED;
            group.protocol.assignment_configs = value.last_assignment_configs.unwrap_or_default();
        }
        Key::Topics => group.protocol.topology = value.read()?,
        Key::Target(id) => {
            let (value, mut tasks) = (value.read::<TargetValue>()?, Tasks::new());
            for (role, list) in
                [(Role::Active, value.active_tasks), (Role::Standby, value.standby_tasks)]
            {
                for it in list {
                    tasks
                        .extend(it.partitions.iter().map(|at| role.task(&it.subtopology_id, *at)));
                }
            }
            group.set_target(&id, tasks);
        }
        Key::Progress(id) => {
            let value: ProgressValue = value.read()?;
            let epoch = value.member_epoch;
            let progress = Progress {
                epoch,
                previous_epoch: value.previous_member_epoch,
                state: MemberState::from_code(value.state.wrapping_sub(FIRST_STATE)),
                assigned: loaded(&value.active_tasks, &value.standby_tasks, epoch),
                revoking: loaded(
                    &value.active_tasks_pending_revocation,
                    &value.standby_tasks_pending_revocation,
                    epoch,
                ),
            };
            group.set_progress(&id, progress);
        }
        Key::Profile(_) | Key::Regex(_) | Key::AssignmentEpoch | Key::Classic => {}
    }
    Ok(())
}

/// Only active tasks commit offsets, so only their epochs are stored.
fn stored(role: Role, held: &Held<Task>) -> Vec<TaskIds> {
    let entries = role.list(held.keys()).map(|(subtopology_id, partitions)| {
        let epochs = partitions.iter().map(|at| held[&role.task(&subtopology_id, *at)]);
        let assignment_epochs = Some(epochs.filter(|_| role == Role::Active).collect());
        TaskIds { subtopology_id, partitions, assignment_epochs }
    });
    entries.collect()
}

fn loaded(active: &[TaskIds], standby: &[TaskIds], member_epoch: i32) -> Held<Task> {
    let mut held = Held::new();
    for (role, list) in [(Role::Active, active), (Role::Standby, standby)] {
        for it in list {
            let epochs = it.assignment_epochs.iter().flatten().copied();
            let epochs = epochs.chain(std::iter::repeat(member_epoch.max(0)));
            held.extend(
                it.partitions.iter().map(|at| role.task(&it.subtopology_id, *at)).zip(epochs),
            );
        }
    }
    held
}
