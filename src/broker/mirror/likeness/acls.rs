//! Which differences in ACLs hold up a planned move.

use std::collections::BTreeSet;

use super::{Description, Difference, Direction, Entry, Exemption, Name, Origin, Pair};
use crate::acl_rules::{AclName, AclRules, CLUSTER, CLUSTER_MIRROR, DENY, TOPIC, WILDCARD};

/// The ACLs that a move concerns.
#[derive(Debug)]
pub struct AclScope<'a> {
    /// The mirror's `mirror.acl.include`.
    pub rules: &'a AclRules,
    /// The topics that move.
    pub topics: Vec<&'a str>,
    /// Whether the source has those topics from the destination, and so has had its applications'
    /// permissions for all names too.
    pub was_source: bool,
}

/// A scope, and the principals that have ACLs on the destination's mirrors.
#[derive(Debug)]
pub struct AclSelection<'a> {
    scope: AclScope<'a>,
    operators: BTreeSet<&'a str>,
}

/// The ACLs that only one cluster has.
pub fn compare<'a>(
    direction: Direction,
    scope: AclScope<'a>,
    source: impl Iterator<Item = AclName<'a>>,
    destination: impl Iterator<Item = (AclName<'a>, Origin)>,
) -> Vec<Difference<AclName<'a>, ()>> {
    let source: Description<AclName<'a>> = source.map(|acl| (acl, Entry::new(()))).collect();
    let destination: Description<AclName<'a>> =
        destination.map(|(acl, origin)| (acl, Entry { value: (), origin })).collect();
    let on_mirrors = destination.keys().filter(|acl| acl.resource_type == CLUSTER_MIRROR);
    let mut operators: BTreeSet<_> = on_mirrors.map(|acl| acl.principal).collect();
    operators.remove("User:*");
    super::compare(direction, &AclSelection { scope, operators }, &source, &destination)
}

impl<'a> Name for AclName<'a> {
    type Value = ();
    type Selection = AclSelection<'a>;

    fn is_same((): (), (): ()) -> bool {
        true
    }

    fn exemption(&self, selection: &AclSelection<'a>, pair: Pair<()>) -> Option<Exemption> {
        let AclSelection { scope, operators } = selection;
        if !scope.rules.select(*self) {
            return Some(Exemption::Excluded);
        }
        let is_for_all = self.name == WILDCARD;
        let concerns_move = self.resource_type != TOPIC
            || is_for_all
            || scope.topics.iter().any(|topic| self.applies_to(topic));
        if !concerns_move {
            return Some(Exemption::Elsewhere);
        }

        match pair.destination.map(|entry| entry.origin) {
            // In a failback, the source may have revoked a copied ACL only because its
            // application had left.
            None | Some(Origin::Copy) => {
                (pair.direction == Direction::ToDestination).then_some(Exemption::Pending)
            }
            Some(Origin::Own) => Some(Exemption::Own),
            // Nothing shows since when the destination has it. These are the kinds that its
            // administrators and tools need.
            Some(Origin::Unknown | Origin::Default) => {
                let is_broad =
                    (is_for_all && !scope.was_source) || operators.contains(self.principal);
                let is_own =
                    self.resource_type == CLUSTER || (is_broad && self.permission != DENY);
                is_own.then_some(Exemption::Own)
            }
        }
    }
}
