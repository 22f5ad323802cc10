//! Brings the log up to date with a consumer group, and holds back responses until it is.
//!
//! An append has the current value of every record that the log may lack, so the log always holds
//! a state that the group once had, whichever appends fail. Changes that are made while an append
//! is in progress share the next one.

use std::collections::BTreeSet;

use protocol::error_code::ErrorCode;
use protocol::messages::{
    ConsumerGroupHeartbeatResponse, JoinGroupResponse, LeaveGroupResponse, SyncGroupResponse,
};

use super::Refusal;
use super::records::{self, Key};
use crate::groups::refusals::{join_refusal, sync_refusal};
use crate::groups::{Context, GroupResponse, GroupTimer, Groups, Pending};
use crate::machine::{RequestId, Token, client_code};

/// The pause after a failed append, unless a request comes first.
const RETRY_PAUSE_MS: i32 = 1_000;

/// A response that waits for the log.
#[derive(Debug)]
pub(super) enum PendingReply {
    Heartbeat(ConsumerGroupHeartbeatResponse),
    Join { api_version: i16, response: JoinGroupResponse },
    Sync(SyncGroupResponse),
    Leave(LeaveGroupResponse),
}

impl PendingReply {
    fn after(self, result: Result<(), ErrorCode>) -> GroupResponse {
        match (self, result) {
            (PendingReply::Heartbeat(response), Ok(())) => {
                GroupResponse::ConsumerHeartbeat(response)
            }
            (PendingReply::Join { response, .. }, Ok(())) => GroupResponse::JoinGroup(response),
            (PendingReply::Sync(response), Ok(())) => GroupResponse::SyncGroup(response),
            (PendingReply::Leave(response), Ok(())) => GroupResponse::LeaveGroup(response),
            (PendingReply::Heartbeat(_), Err(code)) => {
                Refusal(code, code.message().to_owned()).into_heartbeat_response()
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
    keys: BTreeSet<Key>,
    replies: Vec<(RequestId, PendingReply)>,
}

impl Batch {
    fn complete(&mut self, cx: &mut Context<'_>, result: Result<(), ErrorCode>) {
        for (to, reply) in self.replies.drain(..) {
            cx.reply(to, reply.after(result));
        }
    }
}

/// What the log lacks of one group. It outlives a group that is deleted or converted.
#[derive(Debug, Default)]
pub(in crate::groups) struct Journal {
    appending: Option<(Token, Batch)>,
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
    pub(super) fn outdate(&mut self, group_id: &str, keys: impl IntoIterator<Item = Key>) {
        self.journals.entry(group_id.to_owned()).or_default().next.keys.extend(keys);
    }

    /// Writes the group's changes, and sends the response once the log has them and all earlier
    /// ones.
    pub(super) fn store(
        &mut self,
        cx: &mut Context<'_>,
        group_id: &str,
        reply: Option<(RequestId, PendingReply)>,
    ) {
        let journal = self.journals.entry(group_id.to_owned()).or_default();
        if let Some(group) = self.consumer.get_mut(group_id) {
            journal.next.keys.append(&mut group.changed);
        }
        match &mut journal.appending {
            Some((_, batch)) if journal.next.keys.is_empty() => batch.replies.extend(reply),
            Some(_) => journal.next.replies.extend(reply),
            None => {
                journal.next.replies.extend(reply);
                self.append_now(cx, group_id);
            }
        }
    }

    /// Appends without waiting for an append in progress, which this one then repeats and
    /// replaces. That keeps it ahead of the records of a classic group or a deletion.
    pub(super) fn append_now(&mut self, cx: &mut Context<'_>, group_id: &str) {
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
        token: Token,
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

    /// Starts the loaded consumer groups, and deletes records that a conversion left behind.
    pub(in crate::groups) fn start_consumer_groups(&mut self, cx: &mut Context<'_>) {
        for group in self.consumer.values_mut() {
            group.changed.clear();
            group.start_timers(cx);
        }
        for group_id in self.journals.keys().cloned().collect::<Vec<_>>() {
            self.append_now(cx, &group_id);
        }
    }

    /// Removes a consumer group from memory, and with the next append from the log.
    pub(super) fn take_consumer_group(&mut self, group_id: &str) -> Option<super::ConsumerGroup> {
        let group = self.consumer.remove(group_id)?;
        self.outdate(group_id, Key::of_group(&group).chain(group.changed.iter().cloned()));
        Some(group)
    }

    /// Deletes a consumer group, if there is one with this id, and evicts its members.
    pub(in crate::groups) fn delete_consumer_group(&mut self, cx: &mut Context<'_>, id: &str) {
        if let Some(group) = self.consumer.get_mut(id) {
            self.has_evicted |= !group.is_empty();
            for member_id in group.members().keys().cloned().collect::<Vec<_>>() {
                group.remove_member(cx, &member_id);
            }
        }
        if self.take_consumer_group(id).is_some() {
            self.append_now(cx, id);
        }
    }
}
