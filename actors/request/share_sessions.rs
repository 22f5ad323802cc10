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

use crate::shares::SharePartitions;

/// The session epochs that open and close a session.
pub(crate) const OPEN: i32 = 0;
pub(crate) const CLOSE: i32 = -1;

/// The memory for all sessions, and the price of a partition in one.
const BYTES_MAX: usize = 256 * 1024 * 1024;
const PARTITION_BYTES: usize = 512;

/// A group's id and a member's.
pub(crate) type Member = (Arc<str>, Arc<str>);

#[derive(Debug)]
struct ShareSession {
    next_epoch: i32,
    /// Whether each is still fetched. The member may hold records of the others too.
    partitions: BTreeMap<ShareKey, bool>,
    ended: CancellationToken,
    memory: Grant,
}

/// The share sessions of a node. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct ShareSessions {
    sessions: Arc<Mutex<BTreeMap<Member, ShareSession>>>,
    budget: Arc<Budget>,
    count_max: usize,
    pub(crate) partitions: SharePartitions,
}

impl ShareSessions {
    pub(crate) fn new(count_max: usize) -> ShareSessions {
        let budget = Arc::new(Budget::new(BYTES_MAX));
        ShareSessions {
            sessions: Arc::default(),
            budget,
            count_max,
            partitions: SharePartitions::default(),
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.sessions.lock().len()
    }

    /// Opens a session, in place of the member's previous one. Its locks remain.
    pub(crate) fn open(
        &self,
        member: &Member,
        owner: Owner,
        disconnected: CancellationToken,
    ) -> Result<(), ErrorCode> {
        let mut sessions = self.sessions.lock();
        sessions.remove(member).iter().for_each(|previous| previous.ended.cancel());
        let memory = self.budget.account(owner).try_take(PARTITION_BYTES + member.0.len());
        let memory = memory.filter(|_| sessions.len() < self.count_max);
        let session = ShareSession {
            next_epoch: OPEN,
            partitions: BTreeMap::new(),
            ended: CancellationToken::new(),
            memory: memory.ok_or(ErrorCode::ShareSessionLimitReached)?,
        };
        let (this, member, ended) = (self.clone(), member.clone(), session.ended.clone());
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
        // The keys of a session share one copy of the group's id.
        let found = sessions.range_mut(member..=member).next();
        let ((group, _), session) = found.ok_or(ErrorCode::ShareSessionNotFound)?;
        if ![session.next_epoch, CLOSE].contains(&request.share_session_epoch) {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        session.next_epoch = session.next_epoch.checked_add(1).unwrap_or(1);
        let key = |topic_id, partition| ShareKey { group: Arc::clone(group), topic_id, partition };
        for topic in request.topics.iter().filter(|_| fetches) {
            for key in topic.partitions.iter().map(|it| key(topic.topic_id, it.partition_index)) {
                if !session.partitions.contains_key(&key) {
                    // The name of the partition's actor repeats the group's id.
                    let price = PARTITION_BYTES + group.len();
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
                session.partitions.entry(key(topic.topic_id, *index)).and_modify(|it| *it = false);
            }
        }
        Ok(session.ended.clone())
    }

    /// The partitions that a member fetches.
    pub(crate) fn fetched(&self, member: &Member) -> Vec<ShareKey> {
        let sessions = self.sessions.lock();
        let partitions = sessions.get(member).into_iter().flat_map(|it| &it.partitions);
        partitions.filter(|(_, is_fetched)| **is_fetched).map(|(key, _)| key.clone()).collect()
    }

    /// Ends the session that `ended` belongs to, and releases the member's records.
    pub(crate) fn close(&self, member: &Member, ended: &CancellationToken) {
        let mut sessions = self.sessions.lock();
        if !ended.is_cancelled()
            && let Some(session) = sessions.remove(member)
        {
            ended.cancel();
            session.partitions.keys().for_each(|key| self.partitions.release(key, &member.1));
        }
    }
}
