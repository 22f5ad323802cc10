//! Stores the offsets that a mirror has copied from its source.

use protocol::ids::TimestampMs;
use protocol::messages::OffsetCommitRequest;

use super::offsets::{self, CommitSender};
use super::{GroupMachine, GroupResponse, standby};
use crate::machine::{CoordinatorEffect, Effects, RequestId};

impl GroupMachine {
    /// Checks the copies like a commit, and leaves out those that a standby knows to be outdated.
    pub(super) fn on_copy(
        &mut self,
        now: TimestampMs,
        to: RequestId,
        request: OffsetCommitRequest,
    ) -> Effects<Self> {
        let outdated = match standby::outdated_copies(self, &request) {
            Ok(outdated) => outdated,
            Err(why) => {
                return vec![CoordinatorEffect::Reply {
                    to,
                    response: GroupResponse::Standby(why),
                }];
            }
        };
        let group_id = request.group_id.clone();
        let (groups, mut cx) = self.split(now);
        let mut commit = offsets::check(groups, &mut cx, request, i16::MAX, CommitSender::Mirror);
        let mut out = cx.out;

        commit.offsets.retain(|(place, _)| !outdated.contains(place));
        standby::remove_lost_offsets(self, &group_id, &mut commit);
        let needs_sync = standby::removes_floor(self, &group_id, &commit);

        let (_, mut cx) = self.split(now);
        offsets::store(&mut cx, &group_id, to, commit, None);
        let stored = cx.out;
        if needs_sync {
            self.standby.sync_appends(&stored);
        }
        out.extend(stored);
        out
    }
}
