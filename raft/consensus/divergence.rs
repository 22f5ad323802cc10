//! Detects that a leader's history contradicts what this member knows to be committed.
//!
//! Raft rules that out only as long as no voter loses state. A voter that was restored from a
//! snapshot of its disk has lost some, and can elect a leader that lacks committed entries.
//! openraft assumes that whatever is committed matches, so this member would apply the leader's
//! entries on top of other ones.

use super::type_config::{LogId, Vote};

/// The state that a member has durably accepted.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Accepted {
    pub(crate) vote: Option<Vote>,
    /// The last entry known to be committed.
    pub(crate) committed: Option<LogId>,
}

impl Accepted {
    /// Whether `leader`, whose log has `entries`, cannot be part of the same history. A deposed
    /// leader proves nothing: it may lack what was committed after its term.
    pub(crate) fn contradicts(
        &self,
        leader: &Vote,
        mut entries: impl Iterator<Item = LogId>,
    ) -> bool {
        let Some(own) = self.vote.filter(|own| own.leader_id.term <= leader.leader_id.term) else {
            return false;
        };
        let has_two_leaders = own.committed
            && own.leader_id.term == leader.leader_id.term
            && own.leader_id != leader.leader_id;
        has_two_leaders
            || self
                .committed
                .is_some_and(|committed| entries.any(|entry| conflicts(committed, entry)))
    }
}

/// Whether two entries cannot be in the same log, where terms never fall as indexes rise.
fn conflicts(committed: LogId, entry: LogId) -> bool {
    let ours = committed.leader_id.term;
    let theirs = entry.leader_id.term;
    (entry.index <= committed.index && theirs > ours)
        || (entry.index >= committed.index && theirs < ours)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::RaftId;
    use crate::consensus::type_config::CommittedLeader;

    fn entry(term: u64, index: u64) -> LogId {
        LogId { leader_id: CommittedLeader::new(term), index }
    }

    /// Member 1 leads in term 3, and entry 10 of term 2 is committed.
    fn contradicts(term: u64, leader: u64, entries: &[LogId]) -> bool {
        let vote = Some(Vote::new_committed(3, RaftId(1)));
        let accepted = Accepted { vote, committed: Some(entry(2, 10)) };
        accepted.contradicts(&Vote::new_committed(term, RaftId(leader)), entries.iter().copied())
    }

    #[test]
    fn entries_that_fit_the_committed_one_are_accepted() {
        assert!(!contradicts(3, 1, &[entry(1, 4), entry(2, 9), entry(2, 10), entry(3, 11)]));
        assert!(!contradicts(4, 2, &[entry(2, 10), entry(4, 11)]));
    }

    #[test]
    fn other_term_in_place_of_a_committed_entry_is_a_contradiction() {
        for replaced in [entry(4, 9), entry(4, 10), entry(1, 10), entry(1, 11)] {
            assert!(contradicts(4, 2, &[entry(1, 4), replaced]), "{replaced}");
        }
    }

    #[test]
    fn second_leader_of_a_term_is_a_contradiction() {
        assert!(contradicts(3, 2, &[]));
        let loser = Accepted { vote: Some(Vote::new(3, RaftId(1))), committed: None };
        assert!(!loser.contradicts(&Vote::new_committed(3, RaftId(2)), [].into_iter()));
    }

    #[test]
    fn deposed_leader_may_lack_committed_entries() {
        assert!(!contradicts(1, 2, &[entry(1, 11)]));
    }
}
