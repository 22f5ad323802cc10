//! The topics and groups that have left a mirror's source, and whose ACLs no longer follow it.

use std::collections::BTreeSet;
use std::ops::Bound;

use super::{Acl, PatternType, Permission, ResourceType, WILDCARD, applies_to_any};

/// A mirror's stopped topics, and the groups that a command has moved to this cluster.
#[derive(Debug)]
pub struct MovedResources<'a> {
    pub(super) topics: BTreeSet<&'a str>,
    pub(super) groups: BTreeSet<String>,
}

impl MovedResources<'_> {
    /// Whether one of them needs the ACL as it is, so that no sync deletes it.
    pub fn depend_on(&self, acl: &Acl) -> bool {
        self.have_group_of(acl) || applies_to_any(acl, &self.topics)
    }

    /// The moved groups that the ACL applies to.
    pub(super) fn groups_of(&self, acl: &Acl) -> impl Iterator<Item = &String> {
        let from = if acl.name == WILDCARD { "" } else { acl.name.as_str() };
        let groups = self.groups.range::<str, _>((Bound::Included(from), Bound::Unbounded));
        let is_on_groups = acl.resource_type == ResourceType::Group;
        groups.take_while(move |group| is_on_groups && acl.applies_to(group))
    }

    /// What remains of a permission that the source has revoked: its part for each moved group.
    pub(super) fn remainder_of(&self, acl: &Acl) -> impl Iterator<Item = Acl> {
        let groups = self.groups_of(acl).take_while(move |_| acl.permission == Permission::Allow);
        groups.map(move |group| acl.narrowed_to(group))
    }

    /// Whether the ACL applies to nothing but a moved group, so that no sync creates it.
    pub fn have_group_of(&self, acl: &Acl) -> bool {
        acl.resource_type == ResourceType::Group
            && acl.pattern_type == PatternType::Literal
            && acl.name != WILDCARD
            && self.groups.contains(&acl.name)
    }
}

#[cfg(test)]
mod tests {
    use protocol::messages::RecordMirrorAclsRequest;
    use protocol::messages::record_mirror_acls_request::SourceAcl;

    use super::*;
    use crate::metadata::acl::{ACL_INCLUDE, Operation};
    use crate::metadata::image::MetadataImage;
    use crate::metadata::records::{ConfigRecord, MetadataRecord, MirrorGroupMove, ResourceKind};

    /// Copies ACLs for reading groups, and returns the users and names that then have one. The
    /// ACLs of a user whose name begins with `!` deny.
    fn sync(image: &mut MetadataImage, acls: &[(&str, &str, PatternType)]) -> String {
        let acls = acls.iter().map(|(user, group, pattern_type)| SourceAcl {
            resource_type: ResourceType::Group.code(),
            resource_name: (*group).to_owned(),
            pattern_type: pattern_type.code(),
            principal: format!("User:{}", user.trim_start_matches('!')),
            host: "*".to_owned(),
            operation: Operation::Read.code(),
            permission_type: if user.starts_with('!') {
                Permission::Deny
            } else {
                Permission::Allow
            }
            .code(),
        });
        let request = RecordMirrorAclsRequest {
            mirror: "m".to_owned(),
            rules: vec!["*".to_owned()],
            acls: acls.collect(),
            ..RecordMirrorAclsRequest::default()
        };
        let decision = image.decide_record_mirror_acls(&request).unwrap();
        image.replay_batch(&decision.records).unwrap();

        let show = |acl: &Acl| format!("{}:{}", &acl.principal[5..], acl.name);
        let mut shown: Vec<_> = image.acls.iter().map(show).collect();
        shown.sort();
        shown.join(" ")
    }

    fn move_billing(image: &mut MetadataImage, number: i32, is_to_destination: bool) {
        let group = "billing".to_owned();
        let record = MirrorGroupMove { mirror: "m".into(), group, number, is_to_destination };
        image.replay(&MetadataRecord::MirrorGroupMove(record)).unwrap();
    }

    #[test]
    fn acls_of_a_moved_group_follow_the_source_only_once_it_has_returned() {
        use PatternType::{Literal, Prefixed};
        let mut image = MetadataImage::default();
        let rules = ConfigRecord {
            resource: ResourceKind::Mirror,
            name: "m".to_owned(),
            key: ACL_INCLUDE.to_owned(),
            value: Some("*".to_owned()),
        };
        image.replay(&MetadataRecord::Config(rules)).unwrap();
        let before = [
            ("a", "billing", Literal),
            ("b", "bill", Prefixed),
            ("c", "audit", Literal),
            ("!d", "*", Literal),
        ];
        let after = [("!a", "*", Literal), ("e", "billing", Literal), ("f", "audit", Literal)];
        assert_eq!(sync(&mut image, &before), "a:billing b:bill c:audit d:*");

        move_billing(&mut image, 1, true);
        for _ in 0..2 {
            assert_eq!(sync(&mut image, &after), "a:billing b:billing f:audit");
        }

        move_billing(&mut image, 2, false);
        assert_eq!(sync(&mut image, &after), "a:* e:billing f:audit");
    }
}
