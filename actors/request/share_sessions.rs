//! Share sessions: the partitions that each member of a share group fetches from this node. A
//! session ends at the latest when its connection closes, which releases the member's locks.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinator::shares::ShareKey;
use net::task;
use net::{Budget, BudgetOwner, Grant};
use parking_lot::Mutex;
use protocol::error_code::ErrorCode;
use protocol::messages::ShareFetchRequest;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::limits::sizes::CONNECTION_SHARE_SESSIONS_MAX;
use crate::shares::SharePartitions;

/// The session epochs that open and close a session.
pub(crate) const OPEN: i32 = 0;
pub(crate) const CLOSE: i32 = -1;

/// The memory that is charged for a partition in a session, not counting the group id.
const PARTITION_BYTES: usize = 512;

/// A member of a share group. It has at most one session on a node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SessionMember {
    pub group: Arc<str>,
    pub id: Arc<str>,
}

pub(crate) fn member_of(request: &ShareFetchRequest) -> SessionMember {
    SessionMember {
        group: request.group_id.as_deref().unwrap_or_default().into(),
        id: request.member_id.as_deref().unwrap_or_default().into(),
    }
}

impl SessionMember {
    fn share_key(&self, SessionPartition { topic_id, index }: SessionPartition) -> ShareKey {
        ShareKey { group: Arc::clone(&self.group), topic_id, partition: index }
    }

    /// The memory that is charged for each partition. It includes the group id, because the name
    /// of each share partition's actor contains that id.
    fn bytes_per_partition(&self) -> usize {
        PARTITION_BYTES + self.group.len()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SessionPartition {
    topic_id: Uuid,
    index: i32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Interest {
    Fetched,
    /// The member no longer fetches the partition, but may still hold locks on its records.
    Forgotten,
}

#[derive(Debug)]
struct ShareSession {
    next_epoch: i32,
    partitions: BTreeMap<SessionPartition, Interest>,
    ended: CancellationToken,
    disconnected: Arc<CancellationToken>,
    memory: Grant,
    _slot: Grant,
}

impl ShareSession {
    /// Marks a partition as fetched, and charges `bytes` if it is new to the session.
    fn add(&mut self, partition: SessionPartition, bytes: usize) -> Result<(), ErrorCode> {
        if !self.partitions.contains_key(&partition) {
            if self.memory.account().room() < bytes {
                return Err(ErrorCode::ShareSessionLimitReached);
            }
            self.memory.set(self.memory.amount() + bytes);
        }
        self.partitions.insert(partition, Interest::Fetched);
        Ok(())
    }

    fn forget(&mut self, partition: SessionPartition) {
        if let Some(interest) = self.partitions.get_mut(&partition) {
            *interest = Interest::Forgotten;
        }
    }
}

/// The share sessions of a node. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct ShareSessions {
    sessions: Arc<Mutex<BTreeMap<SessionMember, ShareSession>>>,
    /// The budget of sessions. An account that holds the maximum does not lock out other accounts.
    slots: Budget,
    memory: Budget,
    pub(crate) partitions: SharePartitions,
}

impl ShareSessions {
    pub(crate) fn new(slots: Budget, memory: Budget) -> ShareSessions {
        ShareSessions {
            sessions: Arc::default(),
            slots,
            memory,
            partitions: SharePartitions::default(),
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.sessions.lock().len()
    }

    /// Opens a session. It replaces the member's previous session, and takes over its locks.
    pub(crate) fn open(
        &self,
        member: &SessionMember,
        owner: BudgetOwner,
        disconnected: Arc<CancellationToken>,
    ) -> Result<(), ErrorCode> {
        let mut sessions = self.sessions.lock();
        let (member, mut partitions) = match sessions.remove_entry(member) {
            Some((member, previous)) => {
                previous.ended.cancel();
                (member, previous.partitions)
            }
            None => (member.clone(), BTreeMap::new()),
        };
        for interest in partitions.values_mut() {
            *interest = Interest::Forgotten;
        }
        let bytes = (partitions.len() + 1) * member.bytes_per_partition();
        let on_same_connection =
            sessions.values().filter(|session| Arc::ptr_eq(&session.disconnected, &disconnected));
        if let Some(memory) = self.memory.account(owner.clone()).try_take(bytes)
            && let Some(slot) = self.slots.account(owner).try_take(1)
            && on_same_connection.count() < CONNECTION_SHARE_SESSIONS_MAX
        {
            let ended = CancellationToken::new();
            let session = ShareSession {
                next_epoch: OPEN,
                partitions,
                ended,
                disconnected,
                memory,
                _slot: slot,
            };
            self.close_when_disconnected(member.clone(), &session);
            sessions.insert(member, session);
            Ok(())
        } else {
            self.release_locks(&member, &partitions);
            Err(ErrorCode::ShareSessionLimitReached)
        }
    }

    /// Checks a request's session epoch. If `is_fetch` is set, also adds the request's partitions
    /// to the session. Returns a token that is cancelled when the session ends.
    pub(crate) fn resume(
        &self,
        member: &SessionMember,
        request: &ShareFetchRequest,
        is_fetch: bool,
    ) -> Result<CancellationToken, ErrorCode> {
        let mut sessions = self.sessions.lock();
        let session = sessions.get_mut(member).ok_or(ErrorCode::ShareSessionNotFound)?;
        let epoch = request.share_session_epoch;
        if epoch != session.next_epoch && epoch != CLOSE {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        session.next_epoch = session.next_epoch.checked_add(1).unwrap_or(1);
        if is_fetch {
            for topic in &request.topics {
                for index in topic.partitions.iter().map(|partition| partition.partition_index) {
                    let partition = SessionPartition { topic_id: topic.topic_id, index };
                    session.add(partition, member.bytes_per_partition())?;
                }
            }
        }
        for topic in &request.forgotten_topics_data {
            for &index in &topic.partitions {
                session.forget(SessionPartition { topic_id: topic.topic_id, index });
            }
        }
        Ok(session.ended.clone())
    }

    /// The number of partitions in the sender's session, which a request covers implicitly.
    pub(crate) fn implied_entries(&self, request: &ShareFetchRequest) -> usize {
        let member = member_of(request);
        self.sessions.lock().get(&member).map_or(0, |session| session.partitions.len())
    }

    /// The partitions that a member fetches.
    pub(crate) fn fetched(&self, member: &SessionMember) -> Vec<ShareKey> {
        let sessions = self.sessions.lock();
        let partitions = sessions.get(member).into_iter().flat_map(|session| &session.partitions);
        partitions
            .filter(|(_, interest)| **interest == Interest::Fetched)
            .map(|(partition, _)| member.share_key(*partition))
            .collect()
    }

    /// Ends the session that `ended` belongs to, and releases the member's records.
    pub(crate) fn close(&self, member: &SessionMember, ended: &CancellationToken) {
        let mut sessions = self.sessions.lock();
        if !ended.is_cancelled()
            && let Some(session) = sessions.remove(member)
        {
            ended.cancel();
            self.release_locks(member, &session.partitions);
        }
    }

    fn close_when_disconnected(&self, member: SessionMember, session: &ShareSession) {
        let sessions = self.clone();
        let ended = session.ended.clone();
        let disconnected = Arc::clone(&session.disconnected);
        task::spawn(async move {
            ended.run_until_cancelled(disconnected.cancelled()).await;
            sessions.close(&member, &ended);
        });
    }

    fn release_locks(
        &self,
        member: &SessionMember,
        partitions: &BTreeMap<SessionPartition, Interest>,
    ) {
        for partition in partitions.keys() {
            self.partitions.release(&member.share_key(*partition), &member.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};

    use super::*;

    #[tokio::test]
    async fn share_sessions_are_limited_per_connection_and_per_account() {
        let sessions = ShareSessions::new(Budget::new(21), Budget::new(usize::MAX));
        let open_all = |group: &str, user: &str| {
            let connection = Arc::default();
            let owner = BudgetOwner::Principal(user.into());
            let members =
                (0..99).map(|id| SessionMember { group: group.into(), id: id.to_string().into() });
            members
                .filter(|member| {
                    sessions.open(member, owner.clone(), Arc::clone(&connection)).is_ok()
                })
                .count()
        };
        assert_eq!([open_all("a", "eve"), open_all("b", "eve"), open_all("c", "bob")], [16, 5, 7]);
    }

    #[tokio::test]
    async fn reopened_session_still_counts_earlier_partitions_but_does_not_fetch_them() {
        let sessions = ShareSessions::new(Budget::new(1), Budget::new(usize::MAX));
        let empty = ShareFetchRequest::default();
        let topic =
            FetchTopic { partitions: vec![FetchPartition::default()], ..Default::default() };
        let member = member_of(&empty);
        for topics in [vec![topic], Vec::new()] {
            let request = ShareFetchRequest { topics, ..empty.clone() };
            sessions.open(&member, BudgetOwner::Process, Arc::default()).unwrap();
            sessions.resume(&member, &request, true).unwrap();
            assert_eq!(sessions.implied_entries(&empty), 1);
            assert_eq!(sessions.fetched(&member).len(), request.topics.len());
        }
    }
}
