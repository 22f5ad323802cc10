//! The topics and groups that have left a mirror's source, and whose ACLs no longer follow it.

use std::collections::BTreeSet;
use std::ops::Bound;

use super::{Acl, PatternType, ResourceType, WILDCARD, applies_to_any};
use crate::metadata::image::MetadataImage;

/// A mirror's stopped topics, and the groups that a command has moved to this cluster.
#[derive(Debug)]
pub struct MovedResources<'a> {
    topics: BTreeSet<&'a str>,
    groups: BTreeSet<String>,
}

impl MetadataImage {
    /// What has moved from a mirror's source to this cluster.
    pub fn moved_resources<'a>(&'a self, mirror: &'a str) -> MovedResources<'a> {
        let (topics, _) = self.topics_by_stop(mirror);
        MovedResources { topics, groups: self.moved_groups(mirror).into_iter().collect() }
    }
}

impl MovedResources<'_> {
    /// Whether the ACL applies to any of them, so that no sync deletes it.
    pub fn depend_on(&self, acl: &Acl) -> bool {
        let from = if acl.name == WILDCARD { "" } else { acl.name.as_str() };
        let first = self.groups.range::<str, _>((Bound::Included(from), Bound::Unbounded)).next();
        let is_on_group = acl.resource_type == ResourceType::Group
            && first.is_some_and(|group| acl.applies_to(group));
        is_on_group || applies_to_any(acl, &self.topics)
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
    use crate::metadata::acl::{ACL_INCLUDE, Operation, Permission};
    use crate::metadata::records::{ConfigRecord, MetadataRecord, MirrorGroupMove, ResourceKind};

    /// Copies ACLs that let users read groups, and returns the users who then have one.
    fn sync(image: &mut MetadataImage, acls: &[(&str, &str, PatternType)]) -> String {
        let acls = acls.iter().map(|(user, group, pattern_type)| SourceAcl {
            resource_type: ResourceType::Group.code(),
            resource_name: (*group).to_owned(),
            pattern_type: pattern_type.code(),
            principal: format!("User:{user}"),
            host: "*".to_owned(),
            operation: Operation::Read.code(),
            permission_type: Permission::Allow.code(),
        });
        let request = RecordMirrorAclsRequest {
            mirror: "m".to_owned(),
            rules: vec!["*".to_owned()],
            acls: acls.collect(),
            ..RecordMirrorAclsRequest::default()
        };
        let decision = image.decide_record_mirror_acls(&request).unwrap();
        image.replay_batch(&decision.records).unwrap();

        let users: BTreeSet<_> = image.acls.iter().map(|acl| &acl.principal[5..]).collect();
        users.into_iter().collect::<Vec<_>>().join(" ")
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
        let before = [("a", "billing", Literal), ("b", "bill", Prefixed), ("c", "audit", Literal)];
        let after = [("d", "billing", Literal), ("e", "audit", Literal)];
        assert_eq!(sync(&mut image, &before), "a b c");

        move_billing(&mut image, 1, true);
        assert_eq!(sync(&mut image, &after), "a b e");

        move_billing(&mut image, 2, false);
        assert_eq!(sync(&mut image, &after), "d e");
    }
}
