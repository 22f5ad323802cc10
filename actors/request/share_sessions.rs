//! Share sessions: the partitions that each member of a share group fetches from this node. A
//! session ends with its connection at the latest, and the member's locks with it.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinator::shares::ShareKey;
use net::{Budget, Grant, Owner};
use parking_lot::Mutex;
use protocol::error_code::ErrorCode;
use protocol::messages::ShareFetchRequest;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::shares::SharePartitions;

/// The session epochs that open and close a session.
pub(crate) const OPEN: i32 = 0;
pub(crate) const CLOSE: i32 = -1;

/// The memory for all sessions, and the price of a partition in one.
const BYTES_MAX: usize = 256 * 1024 * 1024;
const PARTITION_BYTES: usize = 512;

/// The most sessions of one connection. Clients open one.
const PER_CONNECTION_MAX: usize = 16;

/// A group's id and a member's.
pub(crate) type Member = (Arc<str>, Arc<str>);

pub(crate) fn member_of(request: &ShareFetchRequest) -> Member {
    [&request.group_id, &request.member_id]
        .map(|id| id.as_deref().unwrap_or_default().into())
        .into()
}

fn key_of((group, _): &Member, (topic_id, partition): (Uuid, i32)) -> ShareKey {
    ShareKey { group: Arc::clone(group), topic_id, partition }
}

#[derive(Debug)]
struct ShareSession {
    next_epoch: i32,
    /// Whether each is still fetched. The member may hold records of the others too.
    partitions: BTreeMap<(Uuid, i32), bool>,
    ended: CancellationToken,
    disconnected: Arc<CancellationToken>,
    memory: Grant,
    _slot: Grant,
}

/// The share sessions of a node. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct ShareSessions {
    sessions: Arc<Mutex<BTreeMap<Member, ShareSession>>>,
    budget: Arc<Budget>,
    /// Counts sessions, so that an account with the maximum does not lock out the others.
    slots: Arc<Budget>,
    pub(crate) partitions: SharePartitions,
}

impl ShareSessions {
    pub(crate) fn new(count_max: usize) -> ShareSessions {
        let budget = Arc::new(Budget::new(BYTES_MAX));
        ShareSessions {
            sessions: Arc::default(),
            budget,
            slots: Arc::new(Budget::new(count_max)),
            partitions: SharePartitions::default(),
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.sessions.lock().len()
    }

    /// Opens a session, in place of the member's previous one. Its locks last until this one ends.
    pub(crate) fn open(
        &self,
        member: &Member,
        owner: Owner,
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
        partitions.values_mut().for_each(|is_fetched| *is_fetched = false);
        let price = (partitions.len() + 1) * (PARTITION_BYTES + member.0.len());
        let memory = self.budget.account(owner.clone()).try_take(price);
        let siblings = sessions.values().filter(|it| Arc::ptr_eq(&it.disconnected, &disconnected));
        let slot = self.slots.account(owner).try_take(1);
        let Some((memory, _slot)) =
            memory.zip(slot).filter(|_| siblings.count() < PER_CONNECTION_MAX)
        else {
            for id in partitions.keys() {
                self.partitions.release(&key_of(&member, *id), &member.1);
            }
            return Err(ErrorCode::ShareSessionLimitReached);
        };
        let session = ShareSession {
            next_epoch: OPEN,
            partitions,
            ended: CancellationToken::new(),
            disconnected: Arc::clone(&disconnected),
            memory,
            _slot,
        };
        let (this, ended) = (self.clone(), session.ended.clone());
        sessions.insert(member.clone(), session);
        tokio::spawn(async move {
            ended.run_until_cancelled(disconnected.cancelled()).await;
            this.close(&member, &ended);
        });
        Ok(())
    }

    /// Checks a request's epoch, and applies its partitions if it `fetches`. Returns a token that
    /// is cancelled when the session ends.
    pub(crate) fn resume(
        &self,
        member: &Member,
        request: &ShareFetchRequest,
        fetches: bool,
    ) -> Result<CancellationToken, ErrorCode> {
        let mut sessions = self.sessions.lock();
        let session = sessions.get_mut(member).ok_or(ErrorCode::ShareSessionNotFound)?;
        if ![session.next_epoch, CLOSE].contains(&request.share_session_epoch) {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        session.next_epoch = session.next_epoch.checked_add(1).unwrap_or(1);
        for topic in request.topics.iter().filter(|_| fetches) {
            for key in topic.partitions.iter().map(|it| (topic.topic_id, it.partition_index)) {
                if !session.partitions.contains_key(&key) {
                    // The name of the partition's actor repeats the group's id.
                    let price = PARTITION_BYTES + member.0.len();
                    if session.memory.account().room() < price {
                        return Err(ErrorCode::ShareSessionLimitReached);
                    }
                    session.memory.set(session.memory.amount() + price);
                }
                session.partitions.insert(key, true);
            }
        }
        for topic in &request.forgotten_topics_data {
            for index in &topic.partitions {
                session.partitions.entry((topic.topic_id, *index)).and_modify(|it| *it = false);
            }
        }
        Ok(session.ended.clone())
    }

    /// How many partitions a request involves without naming them.
    pub(crate) fn implied_entries(&self, request: &ShareFetchRequest) -> usize {
        let member = member_of(request);
        self.sessions.lock().get(&member).map_or(0, |it| it.partitions.len())
    }

    /// The partitions that a member fetches.
    pub(crate) fn fetched(&self, member: &Member) -> Vec<ShareKey> {
        let sessions = self.sessions.lock();
        let partitions = sessions.get(member).into_iter().flat_map(|it| &it.partitions);
        partitions
            .filter(|(_, is_fetched)| **is_fetched)
            .map(|(id, _)| key_of(member, *id))
            .collect()
    }

    /// Ends the session that `ended` belongs to, and releases the member's records.
    pub(crate) fn close(&self, member: &Member, ended: &CancellationToken) {
        let mut sessions = self.sessions.lock();
        if !ended.is_cancelled()
            && let Some(session) = sessions.remove(member)
        {
            ended.cancel();
            for id in session.partitions.keys() {
                self.partitions.release(&key_of(member, *id), &member.1);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};

    use super::*;

    #[tokio::test]
    async fn neither_a_connection_nor_an_account_takes_all_sessions() {
        let sessions = ShareSessions::new(21);
        let open_all = |group: &str, user: &str| {
            let (connection, owner) = (Arc::default(), Owner::Principal(user.into()));
            let members = (0..99).map(|id| (group.into(), id.to_string().into()));
            members
                .filter(|it| sessions.open(it, owner.clone(), Arc::clone(&connection)).is_ok())
                .count()
        };
        assert_eq!([open_all("a", "eve"), open_all("b", "eve"), open_all("c", "bob")], [16, 5, 7]);
    }

    #[tokio::test]
    async fn reopened_session_pays_for_earlier_partitions_but_does_not_fetch_them() {
        let (sessions, empty) = (ShareSessions::new(1), ShareFetchRequest::default());
        let topic =
            FetchTopic { partitions: vec![FetchPartition::default()], ..Default::default() };
        let member = member_of(&empty);
        for topics in [vec![topic], Vec::new()] {
            let request = ShareFetchRequest { topics, ..empty.clone() };
            sessions.open(&member, Owner::Process, Arc::default()).unwrap();
            sessions.resume(&member, &request, true).unwrap();
            assert_eq!(sessions.implied_entries(&empty), 1);
            assert_eq!(sessions.fetched(&member).len(), request.topics.len());
        }
    }
}
