//! How members join, stay and leave: the checks of their ids and epochs, and their timeouts.

use std::collections::BTreeSet;

use protocol::error_code::ErrorCode;

use super::member::{AWAY_EPOCH, JOIN_EPOCH, LEAVE_EPOCH, MemberProgress, MemberState};
use super::{Duty, GroupKind, GroupRefusal, MemberOf, ModernGroup, Protocol};
use crate::groups::commands::Committer;
use crate::groups::{Context, GroupTimer};

/// The first version of OffsetCommit that has member epochs.
const MEMBER_EPOCH_VERSION: i16 = 9;

/// The sender of a heartbeat.
#[derive(Clone, Copy)]
pub(in crate::groups) struct HeartbeatSender<'a> {
    pub group_id: &'a str,
    pub id: &'a str,
    pub client_id: &'a str,
    pub instance_id: Option<&'a str>,
    pub rack_id: Option<&'a str>,
    pub epoch: i32,
}

impl HeartbeatSender<'_> {
    /// Checks the fields that the heartbeats of all kinds of group have.
    pub(in crate::groups) fn validate(self) -> Result<(), GroupRefusal> {
        invalid_if(is_blank(self.id), "MemberId can't be empty.")?;
        invalid_if(is_blank(self.group_id), "GroupId can't be empty.")?;
        invalid_if(self.instance_id.is_some_and(is_blank), "InstanceId can't be empty.")?;
        invalid_if(self.rack_id.is_some_and(is_blank), "RackId can't be empty.")?;
        invalid_if(self.epoch < AWAY_EPOCH, "MemberEpoch is invalid.")?;
        invalid_if(
            self.epoch == AWAY_EPOCH && self.instance_id.is_none(),
            "InstanceId can't be null.",
        )
    }
}

/// Refuses a request with INVALID_REQUEST if the condition holds.
pub(in crate::groups) fn invalid_if(condition: bool, message: &str) -> Result<(), GroupRefusal> {
    if condition {
        Err(GroupRefusal(ErrorCode::InvalidRequest, message.to_owned()))
    } else {
        Ok(())
    }
}

impl<P: Protocol> ModernGroup<P> {
    /// Finds the existing member that the sender of a request is, or would replace. A static
    /// member is found by its instance id, and any other by its member id.
    pub(in crate::groups) fn predecessor(
        &self,
        id: &str,
        instance_id: Option<&str>,
    ) -> Option<&MemberOf<P>> {
        let member_id = self.static_member(instance_id).map_or(id, String::as_str);
        self.members().get(member_id)
    }

    /// Refuses a new member if the group is full.
    pub(in crate::groups) fn check_room(
        &self,
        cx: &Context<'_>,
        is_new: bool,
    ) -> Result<(), GroupRefusal> {
        let max = match P::KIND {
            GroupKind::Consumer => cx.config.consumer.group_size_max,
            GroupKind::Share => cx.config.share_group_size_max,
            GroupKind::Streams => cx.config.streams_group_size_max,
        };
        if is_new && self.members.len() >= max {
            let kind = P::KIND.name();
            let message =
                format!("The {kind} group has reached its maximum capacity of {max} members.");
            return Err(GroupRefusal(ErrorCode::GroupMaxSizeReached, message));
        }
        Ok(())
    }

    /// Checks that the sender may join or continue. A member that missed the response with its new
    /// epoch may continue, unless it reports a partition that it no longer holds.
    pub(in crate::groups) fn identify(
        &mut self,
        cx: &mut Context<'_>,
        HeartbeatSender { id, client_id, instance_id, epoch, .. }: HeartbeatSender<'_>,
        owned: Option<&BTreeSet<P::Item>>,
    ) -> Result<(), GroupRefusal> {
        if epoch == JOIN_EPOCH {
            self.take_over(cx, id, instance_id)?;
            if !self.members.contains_key(id) {
                cx.report_cause(&self.id, || format!("{client_id} joined"));
            }
            return Ok(());
        }
        let known = &self.member(id, instance_id)?.progress;
        let is_held = |partition| known.assignment_epoch(partition).is_some();
        let has_missed_response = epoch == known.previous_epoch
            && owned.is_some_and(|partitions| partitions.iter().all(is_held));
        if epoch == known.epoch || has_missed_response {
            return Ok(());
        }
        // Kafka's tests compare the wording.
        let message = format!(
            "The {} group member has a {} member epoch ({epoch}) than the one known by the group \
             coordinator ({}). The member must abandon all its partitions and rejoin.",
            P::KIND.name(),
            if epoch > known.epoch { "greater" } else { "smaller" },
            known.epoch
        );
        Err(GroupRefusal(ErrorCode::FencedMemberEpoch, message))
    }

    /// Lets a joining static member replace the previous member with the same instance id. Fails
    /// if that member has not left.
    fn take_over(
        &mut self,
        cx: &mut Context<'_>,
        id: &str,
        instance_id: Option<&str>,
    ) -> Result<(), GroupRefusal> {
        let Some(old_id) = self.static_member(instance_id).cloned() else { return Ok(()) };
        let old = &self.members()[&old_id];
        let has_left = old.progress.epoch == AWAY_EPOCH;
        // A classic member does not announce that it leaves, so it can always be replaced.
        let is_classic = P::classic_session_timeout_ms(&old.profile).is_some();
        if has_left || is_classic {
            self.replace_member(cx, &old_id, id);
        } else if old_id != id {
            let message = format!("Member {old_id} has this instance id, and has not left.");
            return Err(GroupRefusal(ErrorCode::UnreleasedInstanceId, message));
        }
        Ok(())
    }

    /// Stores a member's progress towards its target assignment. Starts the rebalance timeout if
    /// the member must revoke partitions and is not a classic member, and cancels it otherwise.
    pub(in crate::groups) fn step(
        &mut self,
        cx: &mut Context<'_>,
        id: &str,
        next: MemberProgress<P::Item>,
    ) {
        let is_classic = P::classic_session_timeout_ms(&self.members[id].profile).is_some();
        let must_revoke = next.state == MemberState::Unrevoked && !is_classic;
        let before = &self.members[id].progress;
        debug_assert!(
            next.held()
                .filter(|item| P::is_exclusive(item) && before.assignment_epoch(item).is_none())
                .all(|item| !self.is_held(item)),
            "a partition or active task is assigned only after its previous owner has given it up"
        );
        let has_moved = *before != next;
        self.set_progress(id, next);
        self.set_duty(cx, id, must_revoke.then_some(Duty::Revoke));
        if has_moved {
            self.report_if_settled(cx);
        }
    }

    /// Renews a member's session, and returns whether the response must contain its assignment.
    /// `epoch` is the one in the request, and `before` is the member's progress before the
    /// request.
    pub(in crate::groups) fn end_heartbeat(
        &mut self,
        cx: &mut Context<'_>,
        id: &str,
        epoch: i32,
        before: &MemberProgress<P::Item>,
    ) -> bool {
        let progress = &self.members[id].progress;
        let has_changed = !before.assigned.keys().eq(progress.assigned.keys());
        if epoch != JOIN_EPOCH && progress.epoch != before.epoch {
            // Keep accepting the epoch that the member has sent, because the member may miss
            // several responses in a row.
            self.set_progress(id, MemberProgress { previous_epoch: epoch, ..progress.clone() });
        }
        self.touch(cx, id);
        has_changed || epoch == JOIN_EPOCH || epoch != before.epoch
    }

    pub(in crate::groups) fn leave(
        &mut self,
        cx: &mut Context<'_>,
        HeartbeatSender { id, instance_id, epoch, .. }: HeartbeatSender<'_>,
    ) -> Result<(), GroupRefusal> {
        let member = self.member(id, instance_id)?;
        if epoch == LEAVE_EPOCH {
            self.remove_member(cx, id);
        } else {
            // A static member keeps its partitions until its session times out.
            self.set_progress(id, member.progress.inherited(AWAY_EPOCH));
            self.set_duty(cx, id, None);
        }
        Ok(())
    }

    /// Restarts a member's session timeout.
    pub(in crate::groups) fn touch(&self, cx: &mut Context<'_>, id: &str) {
        let classic = P::classic_session_timeout_ms(&self.members[id].profile);
        let timeout_ms = classic.unwrap_or_else(|| self.timing(cx).session_timeout_ms);
        let timer = GroupTimer::Member { group_id: self.id.clone(), member_id: id.to_owned() };
        cx.set_timer(timer, timeout_ms);
    }

    /// The member that a request comes from.
    pub(in crate::groups) fn member(
        &self,
        id: &str,
        instance_id: Option<&str>,
    ) -> Result<&MemberOf<P>, GroupRefusal> {
        if let Some(instance_id) = instance_id {
            let Some(known) = self.static_members.get(instance_id) else {
                let message = format!("Instance id {instance_id} is unknown.");
                return Err(GroupRefusal(ErrorCode::UnknownMemberId, message));
            };
            if known != id {
                let message = format!("Member {known} has the instance id {instance_id} now.");
                return Err(GroupRefusal(ErrorCode::FencedInstanceId, message));
            }
        }
        self.members.get(id).ok_or_else(|| {
            let message = format!("Member {id} is not a member of group {}.", self.id);
            GroupRefusal(ErrorCode::UnknownMemberId, message)
        })
    }

    /// Removes a member for good; its partitions are reassigned to the others.
    pub(in crate::groups) fn remove_member(&mut self, cx: &mut Context<'_>, id: &str) {
        self.detach_member(cx, id);
        P::on_member_removed(self);
    }

    /// Removes a member without calling [`Protocol::on_member_removed`]. That hook visits every
    /// remaining member, so a caller that removes several members calls it once, at the end.
    pub(in crate::groups) fn detach_member(&mut self, cx: &mut Context<'_>, id: &str) {
        self.report_member(cx, id, "left");
        self.cancel_timers(cx, id);
        self.take_member(id);
        self.raise_epoch();
        self.report_if_settled(cx);
    }

    /// Gives the place and the partitions of a static member to its successor.
    pub(in crate::groups) fn replace_member(
        &mut self,
        cx: &mut Context<'_>,
        old_id: &str,
        new_id: &str,
    ) {
        self.cancel_timers(cx, old_id);
        let Some(old) = self.take_member(old_id) else { return };
        if self.members.contains_key(new_id) {
            self.remove_member(cx, new_id);
        }
        self.set_profile(new_id, old.profile);
        self.set_target(new_id, old.target);
        self.set_progress(new_id, old.progress.inherited(0));
    }

    /// Starts or ends a member's rebalance timeout.
    pub(in crate::groups) fn set_duty(
        &mut self,
        cx: &mut Context<'_>,
        id: &str,
        duty: Option<Duty>,
    ) {
        let timer = GroupTimer::Rebalance { group_id: self.id.clone(), member_id: id.to_owned() };
        if let Some(duty) = duty {
            self.duties.insert(id.to_owned(), duty);
            cx.set_timer(timer, P::rebalance_timeout_ms(&self.members[id].profile));
        } else if self.duties.remove(id).is_some() {
            cx.cancel_timer(timer);
        }
    }

    fn cancel_timers(&mut self, cx: &mut Context<'_>, id: &str) {
        self.set_duty(cx, id, None);
        cx.cancel_timer(GroupTimer::Member {
            group_id: self.id.clone(),
            member_id: id.to_owned(),
        });
    }

    /// Sets the timers of a group that was loaded or converted.
    pub(in crate::groups) fn start_timers(&mut self, cx: &mut Context<'_>) {
        for id in self.members.keys().cloned().collect::<Vec<_>>() {
            self.touch(cx, &id);
            let member = &self.members[&id];
            let is_classic = P::classic_session_timeout_ms(&member.profile).is_some();
            if member.progress.state == MemberState::Unrevoked && !is_classic {
                self.set_duty(cx, &id, Some(Duty::Revoke));
            }
        }
    }

    /// Checks the member and the epoch in an offset commit. A commit with an earlier epoch is
    /// valid if the member has held all of the commit's partitions since that epoch.
    pub(in crate::groups) fn check_commit(
        &self,
        committer: &Committer<'_>,
        mut partitions: impl Iterator<Item = P::Item>,
    ) -> Result<(), ErrorCode> {
        let &Committer { member_id, generation: epoch, is_transactional, .. } = committer;
        let is_anonymous = member_id.is_empty() && committer.instance_id.is_none();
        if epoch < 0 && (self.is_empty() || (is_transactional && is_anonymous)) {
            return Ok(());
        }
        let member = self.members.get(member_id).ok_or(ErrorCode::UnknownMemberId)?;
        let has_epochs = is_transactional || committer.api_version >= MEMBER_EPOCH_VERSION;
        let is_classic = P::classic_session_timeout_ms(&member.profile).is_some();
        if !is_classic && !has_epochs {
            return Err(ErrorCode::UnsupportedVersion);
        }
        let progress = &member.progress;
        let was_held =
            |partition| progress.assignment_epoch(&partition).is_some_and(|since| since <= epoch);
        if epoch == progress.epoch || (epoch < progress.epoch && partitions.all(was_held)) {
            return Ok(());
        }
        Err(stale_code::<P>(member))
    }

    /// Checks the member epoch in an OffsetFetch request. Admin clients name no member, and always
    /// pass.
    pub(in crate::groups) fn check_fetch(
        &self,
        member_id: Option<&str>,
        epoch: i32,
    ) -> Result<(), ErrorCode> {
        if member_id.is_none() && epoch < 0 {
            return Ok(());
        }
        let member = member_id.and_then(|id| self.members.get(id));
        let member = member.ok_or(ErrorCode::UnknownMemberId)?;
        if epoch == member.progress.epoch { Ok(()) } else { Err(stale_code::<P>(member)) }
    }
}

/// The error code for a request with the wrong epoch, in the protocol that the member speaks.
fn stale_code<P: Protocol>(member: &MemberOf<P>) -> ErrorCode {
    match P::classic_session_timeout_ms(&member.profile) {
        Some(_) => ErrorCode::IllegalGeneration,
        None => ErrorCode::StaleMemberEpoch,
    }
}

fn is_blank(text: &str) -> bool {
    text.trim().is_empty()
}
