//! The members of a classic group, with the counts that each join needs. Without them, a rebalance
//! would visit all members once for every member.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;

use super::group::ClassicMember;

/// The members by id. They are read as a map, and changed only here.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Members {
    by_id: BTreeMap<String, ClassicMember>,
    /// How many members wait for the response to a JoinGroup.
    joining: usize,
    /// How many members support each protocol; never 0.
    supporters: BTreeMap<String, usize>,
}

impl Deref for Members {
    type Target = BTreeMap<String, ClassicMember>;

    fn deref(&self) -> &Self::Target {
        &self.by_id
    }
}

impl Members {
    /// How many members wait for the response to a JoinGroup.
    pub(super) fn joining(&self) -> usize {
        self.joining
    }

    /// Whether every member supports a protocol.
    pub(super) fn all_support(&self, protocol: &str) -> bool {
        self.supporters.get(protocol).copied().unwrap_or(0) == self.by_id.len()
    }

    /// Adds a member, or replaces the one with its id.
    pub(super) fn insert(&mut self, member: ClassicMember) {
        self.remove(&member.id);

        self.joining += usize::from(member.is_joining());
        for name in protocol_names(&member) {
            *self.supporters.entry(name.to_owned()).or_default() += 1;
        }
        self.by_id.insert(member.id.clone(), member);
    }

    pub(super) fn remove(&mut self, id: &str) -> Option<ClassicMember> {
        let member = self.by_id.remove(id)?;

        self.joining -= usize::from(member.is_joining());
        for name in protocol_names(&member) {
            let count = self.supporters.get_mut(name).expect("a member's protocols are counted");
            *count -= 1;
            if *count == 0 {
                self.supporters.remove(name);
            }
        }
        Some(member)
    }

    /// Changes a member, if it exists. Its id and its protocols have to stay as they are.
    pub(super) fn update<T>(
        &mut self,
        id: &str,
        change: impl FnOnce(&mut ClassicMember) -> T,
    ) -> Option<T> {
        let member = self.by_id.get_mut(id)?;

        self.joining -= usize::from(member.is_joining());
        let result = change(member);
        self.joining += usize::from(member.is_joining());
        Some(result)
    }

    /// Like [`Members::update`], for every member.
    pub(super) fn update_all(&mut self, change: impl FnMut(&mut ClassicMember)) {
        self.by_id.values_mut().for_each(change);
        self.joining = self.by_id.values().filter(|member| member.is_joining()).count();
    }

    /// Asserts that the counts are those of the members.
    #[cfg(test)]
    pub(super) fn check_invariants(&self) {
        let mut counted = Members::default();
        self.by_id.values().cloned().for_each(|member| counted.insert(member));
        assert_eq!(*self, counted);
    }
}

/// A client may name a protocol twice, which must not count as two supporters.
fn protocol_names(member: &ClassicMember) -> BTreeSet<&str> {
    member.protocols.iter().map(|(name, _)| name.as_str()).collect()
}
