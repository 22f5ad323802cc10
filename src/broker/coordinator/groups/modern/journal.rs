//! Brings the log up to date with a modern group, and holds back responses until it is.
//!
//! An append has the current value of every record that the log may lack, so the log always holds
//! a state that the group once had, whichever appends fail. Changes that are made while an append
//! is in progress share the next one.

use std::collections::BTreeSet;

use protocol::error_code::ErrorCode;
use protocol::messages::{
    ConsumerGroupHeartbeatResponse, JoinGroupResponse, LeaveGroupResponse, SyncGroupResponse,
};

use super::records::{self, GroupRecordKey};
use super::{GroupKind, GroupRefusal};
use crate::groups::refusals::{join_refusal, sync_refusal};
use crate::groups::{Context, GroupResponse, GroupTimer, Groups, Pending};
use crate::machine::{EffectToken, RequestId, client_code};

/// The pause after a failed append, unless a request comes first.
const RETRY_PAUSE_MS: i32 = 1_000;

/// A response that waits for the log.
#[derive(Debug)]
pub(in crate::groups) enum PendingReply {
    Heartbeat(ConsumerGroupHeartbeatResponse),
    Join {
        api_version: i16,
        response: JoinGroupResponse,
    },
    Sync(SyncGroupResponse),
    Leave(LeaveGroupResponse),
    /// One whose errors are [`GroupResponse::Refused`].
    Other(GroupResponse),
}

impl PendingReply {
    fn after(self, result: Result<(), ErrorCode>) -> GroupResponse {
        match (self, result) {
            (PendingReply::Other(response), Ok(())) => response,
            (PendingReply::Other(_), Err(code)) => {
                GroupResponse::Refused(code, code.message().to_owned())
            }
            (PendingReply::Heartbeat(response), Ok(())) => {
                GroupResponse::ConsumerHeartbeat(response)
            }
            (PendingReply::Join { response, .. }, Ok(())) => GroupResponse::JoinGroup(response),
            (PendingReply::Sync(response), Ok(())) => GroupResponse::SyncGroup(response),
            (PendingReply::Leave(response), Ok(())) => GroupResponse::LeaveGroup(response),
            (PendingReply::Heartbeat(_), Err(code)) => {
                GroupRefusal(code, code.message().to_owned()).into_heartbeat_response()
            }
            (PendingReply::Join { api_version, .. }, Err(code)) => {
                join_refusal(api_version, "", code)
            }
            (PendingReply::Sync(_), Err(code)) => sync_refusal(code),
            (PendingReply::Leave(_), Err(code)) => GroupResponse::LeaveGroup(LeaveGroupResponse {
                error_code: code.code(),
                ..LeaveGroupResponse::default()
            }),
        }
    }
}

/// Outdated records, and the responses that wait for them.
#[derive(Debug, Default)]
struct Batch {
    keys: BTreeSet<(GroupKind, GroupRecordKey)>,
    replies: Vec<(RequestId, PendingReply)>,
}

impl Batch {
    fn complete(&mut self, cx: &mut Context<'_>, result: Result<(), ErrorCode>) {
        for (to, reply) in self.replies.drain(..) {
            cx.reply(to, reply.after(result));
        }
    }
}

/// One group's changes that are not in the log yet. The journal outlives a group that is deleted
/// or converted.
#[derive(Debug, Default)]
pub(in crate::groups) struct Journal {
    appending: Option<(EffectToken, Batch)>,
    next: Batch,
}

impl Journal {
    pub(in crate::groups) fn refuse_all(&mut self, cx: &mut Context<'_>, code: ErrorCode) {
        if let Some((_, batch)) = &mut self.appending {
            batch.complete(cx, Err(code));
        }
        self.next.complete(cx, Err(code));
    }
}

impl Groups {
    /// Notes records to write with the next append.
    pub(in crate::groups) fn outdate(
        &mut self,
        group_id: &str,
        kind: GroupKind,
        keys: Vec<GroupRecordKey>,
    ) {
        let keys = keys.into_iter().map(|key| (kind, key));
        self.journals.entry(group_id.to_owned()).or_default().next.keys.extend(keys);
    }

    /// Writes the group's changes, and sends the response once the log has them and all earlier
    /// ones.
    pub(in crate::groups) fn store(
        &mut self,
        cx: &mut Context<'_>,
        group_id: &str,
        reply: Option<(RequestId, PendingReply)>,
    ) {
        if let Some(group) = self.modern_mut(group_id) {
            let kind = group.kind();
            let keys: Vec<_> = group.take_changed().into_iter().collect();
            self.outdate(group_id, kind, keys);
        }
        let journal = self.journals.entry(group_id.to_owned()).or_default();
        match &mut journal.appending {
            Some((_, batch)) if journal.next.keys.is_empty() => batch.replies.extend(reply),
            Some(_) => journal.next.replies.extend(reply),
            None => {
                journal.next.replies.extend(reply);
                self.append_now(cx, group_id);
            }
        }
    }

    /// Like [`Groups::store`], but a refusal is sent at once.
    pub(in crate::groups) fn respond(
        &mut self,
        cx: &mut Context<'_>,
        group_id: &str,
        to: RequestId,
        result: Result<GroupResponse, GroupRefusal>,
    ) {
        match result {
            Ok(response) => self.store(cx, group_id, Some((to, PendingReply::Other(response)))),
            Err(GroupRefusal(code, message)) => {
                cx.reply(to, GroupResponse::Refused(code, message));
                self.store(cx, group_id, None);
            }
        }
    }

    /// Appends without waiting for an append in progress, which this one then repeats and
    /// replaces. That keeps it ahead of the records of a classic group or a deletion.
    pub(in crate::groups) fn append_now(&mut self, cx: &mut Context<'_>, group_id: &str) {
        let Some(Journal { appending, mut next }) = self.journals.remove(group_id) else { return };
        let mut batch = appending.map(|(_, batch)| batch).unwrap_or_default();
        batch.keys.append(&mut next.keys);
        batch.replies.append(&mut next.replies);
        if batch.keys.is_empty() {
            return batch.complete(cx, Ok(()));
        }
        let records = records::encode(self, group_id, &batch.keys);
        let token = cx.append(records, Pending::Journal { group_id: group_id.to_owned() });
        self.journals
            .insert(group_id.to_owned(), Journal { appending: Some((token, batch)), next });
    }

    pub(in crate::groups) fn on_journal_appended(
        &mut self,
        cx: &mut Context<'_>,
        group_id: &str,
        token: EffectToken,
        result: Result<(), ErrorCode>,
    ) {
        let Some(journal) = self.journals.get_mut(group_id) else { return };
        let Some((_, mut batch)) = journal.appending.take_if(|(last, _)| *last == token) else {
            return;
        };
        batch.complete(cx, result.map_err(client_code));
        match result {
            Ok(()) => self.append_now(cx, group_id),
            Err(code) => {
                journal.refuse_all(cx, client_code(code));
                journal.next.keys.append(&mut batch.keys);
                cx.set_timer(GroupTimer::Retry { group_id: group_id.to_owned() }, RETRY_PAUSE_MS);
            }
        }
    }

    pub(in crate::groups) fn on_retry_timeout(&mut self, cx: &mut Context<'_>, group_id: &str) {
        self.store(cx, group_id, None);
    }

    /// Starts the loaded modern groups, and deletes records that a conversion left behind.
    pub(in crate::groups) fn start_modern(&mut self, cx: &mut Context<'_>) {
        for group_id in self.ids().cloned().collect::<Vec<_>>() {
            if let Some(group) = self.modern_mut(&group_id) {
                group.on_loaded(cx);
            }
        }
        for group_id in self.journals.keys().cloned().collect::<Vec<_>>() {
            self.append_now(cx, &group_id);
        }
    }

    /// Removes a group from memory, and with the next append from the log. Returns whether there
    /// was one.
    pub(in crate::groups) fn remove_modern(&mut self, group_id: &str) -> bool {
        let Some(group) = self.modern(group_id) else { return false };
        self.outdate(group_id, group.kind(), group.keys());
        self.consumer.remove(group_id);
        self.share.remove(group_id);
        self.streams.remove(group_id);
        true
    }

    /// Deletes a modern group, if there is one with this id, and evicts its members.
    pub(in crate::groups) fn delete_modern(&mut self, cx: &mut Context<'_>, id: &str) {
        self.has_evicted |= self.modern_mut(id).is_some_and(|group| group.expel_all(cx));
        if self.remove_modern(id) {
            self.append_now(cx, id);
        }
    }
}
