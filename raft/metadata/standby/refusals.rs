//! Refuses the changes of clients that a mirror which forwards writes does not pass on to its
//! source. They would reach only the copy, and the next sync would undo them.

use super::error::StandbyError;
use crate::metadata::acl::{Acl, applies_to_any};
use crate::metadata::error::Error;
use crate::metadata::image::{MetadataImage, TopicImage};
use crate::metadata::mirror_name::MirrorName;
use crate::metadata::topics::Authority;

/// A recorded loss is enough for a request that names the topic's id. Its name could also mean
/// a new topic that the source has by now.
pub(crate) fn check_deletion<'a>(
    image: &MetadataImage,
    topic: &'a TopicImage,
    is_named: bool,
    authority: Authority,
) -> Result<&'a TopicImage, Error> {
    let is_gone =
        authority == Authority::Mirror || (!is_named && image.is_gone_at_source(topic.id));
    match image.forwarding_mirror(topic) {
        Some(mirror) if !is_gone => {
            let refusal =
                StandbyError::TopicAtSource { topic: topic.name.clone(), mirror: mirror.clone() };
            Err(refusal.into())
        }
        Some(_) | None => Ok(topic),
    }
}

/// Refuses a client's new partitions for a topic whose writes are forwarded.
pub(crate) fn check_growth(image: &MetadataImage, topic: &TopicImage) -> Result<(), Error> {
    if let Some(mirror) = image.forwarding_mirror(topic).cloned() {
        let what = "the partitions of this topic";
        return Err(StandbyError::CopiedFromSource { what, mirror }.into());
    }
    Ok(())
}

/// Refuses to remove a quota that `mirror` has copied, if that mirror forwards writes.
pub(crate) fn check_quota_removal(
    image: &MetadataImage,
    mirror: &MirrorName,
) -> Result<(), Error> {
    if image.is_forwarding(mirror) {
        let refusal =
            StandbyError::CopiedFromSource { what: "this quota", mirror: mirror.clone() };
        return Err(refusal.into());
    }
    Ok(())
}

/// Returns a check that refuses to delete the ACLs that follow the source of a forwarding
/// mirror. Such a deletion would succeed, and the next sync would undo it.
pub(crate) fn acl_deletion_check(image: &MetadataImage) -> impl Fn(&[&Acl]) -> Result<(), Error> {
    let forwarding = image.acls.copies.iter().filter(|(mirror, _)| image.is_forwarding(mirror));
    let mirrors: Vec<_> = forwarding
        .map(|(mirror, copies)| (mirror, copies, image.topics_by_stop(mirror).0))
        .collect();
    move |acls: &[&Acl]| {
        for (mirror, copies, stopped) in &mirrors {
            // No sync deletes an ACL of a stopped topic, so a client must be able to.
            if acls.iter().any(|acl| copies.contains(*acl) && !applies_to_any(acl, stopped)) {
                return Err(StandbyError::CopiedAcl { mirror: MirrorName::clone(mirror) }.into());
            }
        }
        Ok(())
    }
}
