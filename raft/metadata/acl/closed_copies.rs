//! The ACLs that a mirror keeps beyond its source's, so that a deletion there opens no copy.
//!
//! Under `allow.everyone.if.no.acl.found`, a topic without any ACL is open to everybody. Its
//! source may have deleted the topic, may have ACLs that the mirror does not select, or may lack
//! that setting, which it does not reveal. So a placeholder replaces the last ACL of a copy.
//!
//! These count as copied ACLs, so a sync deletes them once they are no longer needed.

use std::collections::BTreeSet;

use config::PLACEHOLDER_PRINCIPAL;
use protocol::messages::RecordMirrorAclsRequest;

use super::{Acl, AclsImage, Operation, PatternType, Permission, ResourceType, WILDCARD};
use crate::metadata::error::Error;
use crate::metadata::image::MetadataImage;
use crate::metadata::records::MetadataRecord;

/// An ACL that grants nothing and takes nothing away, but counts as found.
fn placeholder(topic: &str) -> Acl {
    Acl {
        resource_type: ResourceType::Topic,
        pattern_type: PatternType::Literal,
        name: topic.to_owned(),
        principal: PLACEHOLDER_PRINCIPAL.to_owned(),
        host: WILDCARD.to_owned(),
        operation: Operation::Alter,
        permission: Permission::Deny,
    }
}

impl AclsImage {
    /// Whether a placeholder closes the topic to all whom no other ACL admits.
    pub fn has_placeholder(&self, topic: &str) -> bool {
        self.contains(&placeholder(topic))
    }
}

/// The copied denials that are not among the source's ACLs any longer, as one ACL for each
/// running topic that they reach. The copy of a deleted topic needs them still. Denials of
/// reading are left out if the mirror keeps them apart from the ACLs.
pub fn lifted_denials(
    image: &MetadataImage,
    mirror: &str,
    source_acls: &BTreeSet<Acl>,
) -> BTreeSet<Acl> {
    let running = running_names(image, mirror);
    let lifted = image.acls.copied_by(mirror).filter(|acl| {
        let is_kept_apart =
            acl.operation == Operation::Read && image.has_mirror_ownership_formats();
        acl.permission == Permission::Deny
            && acl.principal != PLACEHOLDER_PRINCIPAL
            && !is_kept_apart
            && !source_acls.contains(*acl)
    });

    let mut denials = BTreeSet::new();
    for acl in lifted {
        let topics = acl.reach(ResourceType::Topic, &running);
        denials.extend(topics.map(|topic| acl.narrowed_to(topic)));
    }
    denials
}

/// The placeholders for the running topics whose last ACL the request would delete.
///
/// # Errors
/// As [`MetadataImage::decide_record_mirror_acls`].
pub fn placeholders_for(
    image: &MetadataImage,
    request: &RecordMirrorAclsRequest,
) -> Result<Vec<Acl>, Error> {
    let running = running_names(image, &request.mirror);
    let mut after = AclsImage::clone(&image.acls);
    let mut affected = BTreeSet::new();
    for record in image.decide_record_mirror_acls(request)?.records {
        if let MetadataRecord::RemoveAcl(acl) = &record {
            affected.extend(acl.reach(ResourceType::Topic, &running));
            after.remove(acl);
        } else if let MetadataRecord::MirrorAcl(copy) = &record {
            after.replay_mirror_acl(copy);
        }
    }

    affected.retain(|topic| {
        !after.applying_to(topic).any(|acl| acl.resource_type == ResourceType::Topic)
    });
    Ok(affected.into_iter().map(placeholder).collect())
}

fn running_names<'a>(image: &'a MetadataImage, mirror: &'a str) -> BTreeSet<&'a str> {
    let running = image.mirror_topics(mirror).filter(|topic| topic.is_running());
    running.map(|topic| topic.name.as_str()).collect()
}
