//! The members of the Raft group, and the steps that change them. Every step is for the leader,
//! and returns once it is committed. The caller decides who joins and who leaves.

use std::collections::BTreeSet;

use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};

use super::member::QuorumMember;
use super::{Consensus, Error, RaftId, leadership, lease, stopped};

impl Consensus {
    /// Adds a member that gets the log but has no vote. Does not wait until it has caught up: see
    /// [`Metrics::matched`](super::Metrics::matched).
    ///
    /// # Errors
    /// [`Error::NotLeader`], [`Error::Membership`], [`Error::Stopped`].
    pub async fn add_learner(&self, id: RaftId, member: QuorumMember) -> Result<(), Error> {
        self.change(ChangeMembers::AddNodes([(id, member)].into())).await
    }

    /// Replaces what the log records about a member.
    ///
    /// # Errors
    /// As [`Consensus::add_learner`].
    pub async fn update_member(&self, id: RaftId, member: QuorumMember) -> Result<(), Error> {
        self.change(ChangeMembers::SetNodes([(id, member)].into())).await
    }

    /// Replaces the voters by `voters`, each of which must be a member already. Former voters
    /// leave the group. Adding or removing one voter takes one entry. Any other change takes two,
    /// between which the old and the new voters both have to agree.
    ///
    /// # Errors
    /// As [`Consensus::add_learner`].
    pub async fn set_voters(&self, voters: BTreeSet<RaftId>) -> Result<(), Error> {
        self.shared.feed.forget_observers(&self.metrics().members);
        self.change(ChangeMembers::ReplaceAllVoters(voters)).await
    }

    /// Ends a change that was interrupted: completes a change of the voters that is in the log,
    /// and removes all learners.
    ///
    /// # Errors
    /// As [`Consensus::add_learner`].
    pub async fn settle_members(&self) -> Result<(), Error> {
        let metrics = self.metrics();
        if !metrics.is_changing {
            return Ok(());
        }
        let learners = metrics.members.into_keys().filter(|id| !metrics.voters.contains(id));
        let learners = ChangeMembers::RemoveNodes(learners.collect());
        self.change(ChangeMembers::ReplaceAllVoters(metrics.voters)).await?;
        self.change(learners).await
    }

    /// If this member leads: itself, and the voters that have recently responded to it.
    #[must_use]
    pub fn live_voters(&self) -> BTreeSet<RaftId> {
        let metrics = self.shared.raft.metrics().borrow_watched().clone();
        let others = leadership::live_followers(&metrics, self.shared.timing.election_max);
        others.into_iter().map(|(id, _)| id).chain([self.raft_id()]).collect()
    }

    /// Asks a voter to take over the leadership, without waiting for its election.
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub async fn hand_over(&self, successor: RaftId) -> Result<(), Error> {
        let trigger = self.shared.raft.trigger();
        let requested = self.unless_crashed(trigger.transfer_leader(successor)).await?;
        requested.map_err(|fatal| stopped(&fatal))
    }

    async fn change(&self, change: ChangeMembers<RaftId, QuorumMember>) -> Result<(), Error> {
        let raft = &self.shared.raft;
        let timing = self.shared.timing;
        let changed = self.unless_crashed(async move {
            let outcome = Box::pin(raft.change_membership(change.clone(), false)).await;
            if let Err(RaftError::APIError(refusal)) = &outcome
                && lease::renew_after(refusal, raft, timing).await
            {
                return Box::pin(raft.change_membership(change, false)).await;
            }
            outcome
        });
        Box::pin(changed).await?.map(drop).map_err(|error| match error {
            RaftError::APIError(
                ClientWriteError::ForwardToLeader(forward)
                | ClientWriteError::LogEntryDiscarded(forward),
            ) => Error::NotLeader { leader: forward.leader_node.map(|leader| leader.node_id) },
            RaftError::APIError(ClientWriteError::ChangeMembershipError(refused)) => {
                Error::Membership { reason: refused.to_string() }
            }
            RaftError::APIError(ClientWriteError::PreconditionFailed(refused)) => {
                Error::Membership { reason: refused.to_string() }
            }
            RaftError::Fatal(fatal) => stopped(&fatal),
        })
    }
}
