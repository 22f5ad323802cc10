//! The topics and groups that have left a mirror's source, and whose ACLs no longer follow it.

use std::borrow::Borrow;
use std::collections::BTreeSet;
use std::ops::Bound;

use super::{Acl, PatternType, Permission, ResourceType, WILDCARD, applies_to_any};

/// A mirror's stopped topics, and the groups that have moved to this cluster.
#[derive(Debug)]
pub struct MovedResources<'a> {
    pub(super) topics: BTreeSet<&'a str>,
    pub(super) groups: BTreeSet<String>,
    /// The copies that a change of the source's ACLs must still reach.
    pub(super) remaining_topics: BTreeSet<&'a str>,
}

impl MovedResources<'_> {
    /// Adds groups that have moved by committing here. Only their coordinators know that.
    #[must_use]
    pub fn with_groups(mut self, groups: &[String]) -> Self {
        self.groups.extend(groups.iter().cloned());
        self
    }

    /// Whether the ACL is for what has moved and for no remaining copy, so that no sync deletes
    /// it.
    pub fn depend_on(&self, acl: &Acl) -> bool {
        self.have_group_of(acl)
            || (applies_to_any(acl, &self.topics) && !applies_to_any(acl, &self.remaining_topics))
    }

    /// The moved groups that the ACL applies to.
    pub(super) fn groups_of(&self, acl: &Acl) -> impl Iterator<Item = &str> {
        acl.reach(ResourceType::Group, &self.groups)
    }

    /// What remains of an ACL that the source has deleted: its part for each stopped topic, and
    /// that of a permission for each moved group.
    pub(super) fn remainder_of(&self, acl: &Acl) -> Vec<Acl> {
        let groups = self.groups_of(acl).take_while(|_| acl.permission == Permission::Allow);
        let mut remainder: Vec<_> = groups.map(|group| acl.narrowed_to(group)).collect();
        let topics = acl.reach(ResourceType::Topic, &self.topics);
        remainder.extend(topics.map(|topic| acl.narrowed_to(topic)));
        remainder
    }

    /// Whether the ACL applies to nothing but a moved group, so that no sync creates it.
    pub fn have_group_of(&self, acl: &Acl) -> bool {
        acl.resource_type == ResourceType::Group
            && acl.pattern_type == PatternType::Literal
            && acl.name != WILDCARD
            && self.groups.contains(&acl.name)
    }
}

impl Acl {
    /// Those of some resources of one type that it applies to.
    pub fn reach<'n, Name: Borrow<str> + Ord>(
        &self,
        resource_type: ResourceType,
        names: &'n BTreeSet<Name>,
    ) -> impl Iterator<Item = &'n str> {
        let from = if self.name == WILDCARD { "" } else { self.name.as_str() };
        let names = names.range::<str, _>((Bound::Included(from), Bound::Unbounded));
        let is_of_type = self.resource_type == resource_type;
        names
            .map(<Name as Borrow<str>>::borrow)
            .take_while(move |name| is_of_type && self.applies_to(name))
    }
}

#[cfg(test)]
mod tests;
