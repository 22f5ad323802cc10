//! Picks out the requests in which a standby has a say, and serves them. The handlers of the
//! coordinator see no queue, no seal and no version of a forwarded change.

use protocol::error_code::ErrorCode;
use protocol::ids::TimestampMs;

use super::forwarding::{copies, enqueue, queue_of};
use super::seals::names_sealed_topic;
use crate::groups::{GroupCommand, GroupMachine, GroupResponse};
use crate::machine::{CoordinatorEffect, Effects, RequestId};

/// Whether a request has to go through [`handle`]. On a cluster that was never a standby, none
/// does.
pub fn is_involved(machine: &GroupMachine, command: &GroupCommand) -> bool {
    if queue_of(machine, command).is_some() || names_sealed_topic(machine, command) {
        return true;
    }

    if let GroupCommand::CopyOffsets(request) = command {
        copies::may_meet_forwarding(machine, request)
    } else if let GroupCommand::FetchOffsets(request) | GroupCommand::FetchStableOffsets(request) =
        command
    {
        machine.standby.has_versions(&request.group_id)
    } else {
        false
    }
}

/// Serves a request, behind the earlier ones of its group if it must not overtake them.
pub fn handle(
    machine: &mut GroupMachine,
    now: TimestampMs,
    to: RequestId,
    command: GroupCommand,
) -> Effects<GroupMachine> {
    match queue_of(machine, &command) {
        Some(group_id) => enqueue(machine, now, &group_id, to, command),
        None => serve(machine, now, to, command),
    }
}

/// Serves a request that needs no call to the source, and whose turn has come.
pub(super) fn serve(
    machine: &mut GroupMachine,
    now: TimestampMs,
    to: RequestId,
    command: GroupCommand,
) -> Effects<GroupMachine> {
    if names_sealed_topic(machine, &command) {
        return fail(to, ErrorCode::CoordinatorLoadInProgress);
    }
    if let GroupCommand::CopyOffsets(request) = command {
        return copies::store(machine, now, to, request).unwrap_or_else(|code| fail(to, code));
    }

    let mut effects = machine.handle_here(now, to, command);
    for effect in &mut effects {
        if let CoordinatorEffect::Reply {
            response: GroupResponse::FetchOffsets(fetched), ..
        } = effect
        {
            machine.standby.add_versions(fetched);
        }
    }
    effects
}

/// Fails a request as a whole.
pub(super) fn fail(to: RequestId, code: ErrorCode) -> Effects<GroupMachine> {
    vec![CoordinatorEffect::Reply { to, response: GroupResponse::Failed(code) }]
}
