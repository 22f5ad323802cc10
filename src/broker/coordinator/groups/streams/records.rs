//! Encodes and replays the group records that have a special layout for streams groups.

use bytes::Bytes;
use protocol::messages::streams_group_current_member_assignment_value::TaskIds;
use protocol::messages::{
    StreamsGroupCurrentMemberAssignmentValue as ProgressValue,
    StreamsGroupMetadataValue as EpochValue,
    StreamsGroupTargetAssignmentMemberValue as TargetValue,
    streams_group_target_assignment_member_value as target,
};

use super::{Role, StreamsGroup, Task, Tasks};
use crate::groups::modern::member::{Held, MemberProgress, MemberState};
use crate::groups::modern::records::{EncodedValue, GroupRecordKey, value};
use crate::machine::UnreadableRecord;

/// The validated topology epoch of a group whose topics do not match its topology.
const NOT_VALIDATED: i32 = -1;

/// Kafka numbers the states of members from 1 in streams groups, but from 0 in other groups.
const FIRST_STATE: i8 = 1;

pub(super) fn encode(group: &StreamsGroup, key: &GroupRecordKey) -> Option<Bytes> {
    let streams = &group.protocol;
    Some(match key {
        GroupRecordKey::Epoch => value(&EpochValue {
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
        GroupRecordKey::Topics => value(&streams.topology),
        GroupRecordKey::Target(id) => {
            let tasks = &group.members().get(id)?.target;
            let entry =
                |(subtopology_id, partitions)| target::TaskIds { subtopology_id, partitions };
            value(&TargetValue {
                active_tasks: Role::Active.list(tasks).map(entry).collect(),
                standby_tasks: Role::Standby.list(tasks).map(entry).collect(),
                warmup_tasks: Vec::new(),
            })
        }
        GroupRecordKey::Progress(id) => {
            let progress = &group.members().get(id)?.progress;
            value(&ProgressValue {
                member_epoch: progress.epoch,
                previous_member_epoch: progress.previous_epoch,
                state: progress.state.code() + FIRST_STATE,
                active_tasks: encode_tasks(Role::Active, &progress.assigned),
                standby_tasks: encode_tasks(Role::Standby, &progress.assigned),
                active_tasks_pending_revocation: encode_tasks(Role::Active, &progress.revoking),
                standby_tasks_pending_revocation: encode_tasks(Role::Standby, &progress.revoking),
                ..ProgressValue::default()
            })
        }
        GroupRecordKey::Profile(_)
        | GroupRecordKey::Regex(_)
        | GroupRecordKey::AssignmentEpoch
        | GroupRecordKey::Classic => return None,
    })
}

pub(super) fn replay(
    group: &mut StreamsGroup,
    key: GroupRecordKey,
    value: EncodedValue<'_>,
) -> Result<(), UnreadableRecord> {
    match key {
        GroupRecordKey::Epoch => {
            let value: EpochValue = value.read()?;
            group.epoch = value.epoch;
            group.metadata_hash = value.metadata_hash;
            group.protocol.is_ready = value.validated_topology_epoch != NOT_VALIDATED;
            group.protocol.assignment_configs = value.last_assignment_configs.unwrap_or_default();
        }
        GroupRecordKey::Topics => group.protocol.topology = value.read()?,
        GroupRecordKey::Target(id) => group.set_target(&id, decode_target(value.read()?)),
        GroupRecordKey::Progress(id) => {
            let value: ProgressValue = value.read()?;
            let epoch = value.member_epoch;
            let progress = MemberProgress {
                epoch,
                previous_epoch: value.previous_member_epoch,
                state: MemberState::from_code(value.state.wrapping_sub(FIRST_STATE)),
                assigned: decode_tasks(&value.active_tasks, &value.standby_tasks, epoch),
                revoking: decode_tasks(
                    &value.active_tasks_pending_revocation,
                    &value.standby_tasks_pending_revocation,
                    epoch,
                ),
            };
            group.set_progress(&id, progress);
        }
        GroupRecordKey::Profile(_)
        | GroupRecordKey::Regex(_)
        | GroupRecordKey::AssignmentEpoch
        | GroupRecordKey::Classic => {}
    }
    Ok(())
}

fn decode_target(value: TargetValue) -> Tasks {
    let mut tasks = Tasks::new();
    for (role, list) in [(Role::Active, value.active_tasks), (Role::Standby, value.standby_tasks)]
    {
        for target::TaskIds { subtopology_id, partitions } in list {
            tasks.extend(partitions.iter().map(|index| role.task(&subtopology_id, *index)));
        }
    }
    tasks
}

/// Only active tasks commit offsets, so only their epochs are stored.
fn encode_tasks(role: Role, held: &Held<Task>) -> Vec<TaskIds> {
    let entries = role.list(held.keys()).map(|(subtopology_id, partitions)| {
        let epoch_of = |index: &i32| held[&role.task(&subtopology_id, *index)];
        let epochs = match role {
            Role::Active => partitions.iter().map(epoch_of).collect(),
            Role::Standby => Vec::new(),
        };
        TaskIds { subtopology_id, partitions, assignment_epochs: Some(epochs) }
    });
    entries.collect()
}

/// A task without a stored epoch counts as assigned in `member_epoch`.
fn decode_tasks(active: &[TaskIds], standby: &[TaskIds], member_epoch: i32) -> Held<Task> {
    let mut held = Held::new();
    for (role, list) in [(Role::Active, active), (Role::Standby, standby)] {
        for TaskIds { subtopology_id, partitions, assignment_epochs } in list {
            let tasks = partitions.iter().map(|index| role.task(subtopology_id, *index));
            let stored_epochs = assignment_epochs.iter().flatten().copied();
            let epochs = stored_epochs.chain(std::iter::repeat(member_epoch.max(0)));
            held.extend(tasks.zip(epochs));
        }
    }
    held
}
