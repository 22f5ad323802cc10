//! The ACLs that mirrors copy from their sources.
//!
//! A mirror deletes only ACLs that it copied, and only if no other mirror has copied them too. An
//! ACL that a client creates here, before or after a copy, belongs to this cluster. So do the ACLs
//! of stopped topics and moved groups, and all of them once every topic is stopped or the mirror
//! is deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config::schema::split_list;
use imbl::OrdSet;
use protocol::ids::TopicName;
use protocol::messages::create_acls_request::AclCreation;
use protocol::messages::record_mirror_acls_request::SourceAcl;
use protocol::messages::{RecordMirrorAclsRequest, RecordMirrorAclsResponse};

use super::image::EVERYONE;
use super::rules::ACL_INCLUDE;
use super::{
    Acl, AclsImage, MirrorAcl, Operation, Operations, Permission, ResourceType, TopicAwaitsAcls,
    applies_to_any,
};
use crate::metadata::decision::Decision;
use crate::metadata::error::Error;
use crate::metadata::image::MetadataImage;
use crate::metadata::mirror_name::MirrorName;
use crate::metadata::records::{MetadataRecord, MirrorDesired, ResourceKind};

/// One sync is one Raft entry, so that no permission is in force without the denials beside it.
/// This is enough for about 100,000 changes.
const CHANGES_BYTES_MAX: usize = 8 << 20;

/// The record by which a mirror copies an ACL, which it may then delete.
fn claim(mirror: &MirrorName, acl: &Acl) -> MetadataRecord {
    let record = MirrorAcl { mirror: mirror.clone(), acl: acl.clone(), is_copy: true };
    MetadataRecord::MirrorAcl(record)
}

/// The record by which a mirror gives up its claim to an ACL. The ACL itself stays.
fn release(mirror: &MirrorName, acl: &Acl) -> MetadataRecord {
    let record = MirrorAcl { mirror: mirror.clone(), acl: acl.clone(), is_copy: false };
    MetadataRecord::MirrorAcl(record)
}

impl AclsImage {
    /// Whether only super users may read the topic for now.
    pub fn is_awaited_by(&self, topic: &str) -> bool {
        self.pending_topics.contains_key(topic)
    }

    /// The topics that await their ACLs from this mirror.
    pub fn pending_topics<'a>(&'a self, mirror: &'a str) -> impl Iterator<Item = &'a TopicName> {
        self.pending_topics
            .iter()
            .filter(move |(_, from)| ***from == *mirror)
            .map(|(topic, _)| topic)
    }

    /// The ACLs that a mirror has copied, and may delete.
    pub fn copied_by(&self, mirror: &str) -> impl Iterator<Item = &Acl> {
        self.copies.get(mirror).into_iter().flatten()
    }

    fn copiers<'a>(&'a self, acl: &'a Acl) -> impl Iterator<Item = &'a MirrorName> {
        self.copies.iter().filter(move |(_, acls)| acls.contains(acl)).map(|(mirror, _)| mirror)
    }

    /// The records after which the ACL exists, and no mirror deletes it.
    pub(super) fn make_local(&self, acl: Acl) -> Vec<MetadataRecord> {
        if !self.contains(&acl) {
            return vec![MetadataRecord::Acl(acl)];
        }
        self.copiers(&acl).map(|mirror| release(mirror, &acl)).collect()
    }

    pub(crate) fn replay_mirror_acl(&mut self, record: &MirrorAcl) {
        if record.is_copy {
            self.insert(&record.acl);
            self.copies.entry(record.mirror.clone()).or_default().insert(record.acl.clone());
        } else {
            self.forget_copies(&record.acl, |mirror| *mirror == record.mirror);
        }
    }

    pub(super) fn forget_copies(&mut self, acl: &Acl, selects: impl Fn(&MirrorName) -> bool) {
        self.copies.retain(|mirror, acls: &mut OrdSet<Acl>| {
            if selects(mirror) {
                acls.remove(acl);
            }
            !acls.is_empty()
        });
    }

    pub(crate) fn set_awaiting(&mut self, topic: &TopicName, mirror: Option<&MirrorName>) {
        match mirror {
            Some(mirror) => self.pending_topics.insert(topic.clone(), mirror.clone()),
            None => self.pending_topics.remove(topic),
        };
    }

    /// The records that build this part of the image. They must follow the mirrors' settings.
    pub(crate) fn to_records(&self) -> impl Iterator<Item = MetadataRecord> {
        let local = self.iter().filter(|acl| self.copiers(acl).next().is_none());
        let copies = self.copies.iter();
        let copies =
            copies.flat_map(|(mirror, acls)| acls.iter().map(move |acl| claim(mirror, acl)));
        let awaiting = self.pending_topics.iter().map(|(topic, mirror)| {
            let topic = topic.clone();
            let mirror = Some(mirror.clone());
            MetadataRecord::TopicAwaitsAcls(TopicAwaitsAcls { topic, mirror })
        });
        local.cloned().map(MetadataRecord::Acl).chain(copies).chain(awaiting)
    }
}

impl MetadataImage {
    /// The entries of a mirror's `mirror.acl.include`; none if it copies no ACLs.
    pub fn acl_rules(&self, mirror: &str) -> Vec<String> {
        self.configs
            .get(ResourceKind::Mirror, mirror, ACL_INCLUDE)
            .map(split_list)
            .unwrap_or_default()
    }

    /// Whether the mirror has topics, and all of them have been stopped with their ACLs here.
    pub fn has_failed_over(&self, mirror: &str) -> bool {
        let (stopped, mirrored) = self.topics_by_stop(mirror);
        mirrored.is_empty() && !stopped.is_empty()
    }

    /// The topics whose ACLs belong to this cluster, and those whose ACLs follow the source.
    pub fn topics_by_stop<'a>(
        &'a self,
        mirror: &'a str,
    ) -> (BTreeSet<&'a str>, BTreeSet<&'a str>) {
        let mut stopped = BTreeSet::new();
        let mut mirrored = BTreeSet::new();
        for topic in self.protected_topics(mirror) {
            let desired = topic.mirror.as_ref().map(|membership| membership.desired);
            if desired == Some(MirrorDesired::Stopped) && !self.acls.is_awaited_by(&topic.name) {
                stopped.insert(topic.name.as_str());
            } else {
                mirrored.insert(topic.name.as_str());
            };
        }
        (stopped, mirrored)
    }

    /// Brings a mirror's copies up to date with its source's ACLs, and makes new topics readable.
    /// A request with changes of denials does nothing else.
    ///
    /// # Errors
    /// The mirror's rules are not those of the request, an ACL is invalid, or the changes are too
    /// large (42).
    pub fn decide_record_mirror_acls(
        &self,
        request: &RecordMirrorAclsRequest,
    ) -> Result<Decision<RecordMirrorAclsResponse>, Error> {
        if !request.denial_changes.is_empty() {
            return self.decide_denial_changes(request);
        }
        let invalid = |reason: String| Err(Error::InvalidRequest { reason });
        let mirror = MirrorName::from(request.mirror.as_str());
        if request.rules.is_empty() || self.acl_rules(&mirror) != request.rules {
            return invalid(format!("'{ACL_INCLUDE}' has changed in the meantime."));
        }
        if self.has_failed_over(&mirror) {
            return Ok(Decision::unchanged(RecordMirrorAclsResponse::default()));
        }
        let source_acls: BTreeSet<Acl> =
            request.acls.iter().map(Acl::try_from).collect::<Result<_, _>>()?;
        let acls = &self.acls;
        let (stopped, mirrored) = self.topics_by_stop(&mirror);
        let moved = self.moved_resources(&mirror);
        let is_of_stopped =
            |acl: &Acl| applies_to_any(acl, &stopped) && !applies_to_any(acl, &mirrored);
        // A new permission for a prefix also reaches stopped topics, so the denials that limit it
        // are copied too. But no existing permission is taken away: a denial may be meant to close
        // only the source's topic.
        let existing = Grants::of(acls.iter().filter(|acl| applies_to_any(acl, &stopped)));
        let new =
            source_acls.iter().filter(|acl| applies_to_any(acl, &stopped) && !acls.contains(acl));
        let new = Grants::of(new.filter(|acl| !is_of_stopped(acl)));
        let added: Vec<_> = source_acls
            .iter()
            .filter(|acl| {
                let copiers: Vec<_> = acls.copiers(acl).collect();
                let is_local = copiers.is_empty() && acls.contains(acl);
                let is_exception = new.are_limited_by(acl)
                    && !existing.are_limited_by(acl)
                    && acl.principal != EVERYONE;
                let is_wanted = (!is_of_stopped(acl) || is_exception) && !moved.have_group_of(acl);
                !is_local && is_wanted && !copiers.contains(&&mirror)
            })
            .collect();
        let removed = acls.copied_by(&mirror).filter(|acl| !source_acls.contains(*acl));
        let removed: Vec<_> = removed.filter(|acl| !moved.depend_on(acl)).collect();
        let bytes = added.iter().chain(&removed).map(|acl| acl.encoded_bytes_max() + mirror.len());
        if bytes.sum::<usize>() > CHANGES_BYTES_MAX {
            return invalid(format!("Too many ACLs differ: select fewer with '{ACL_INCLUDE}'."));
        }
        let mut records: Vec<_> = added.into_iter().map(|acl| claim(&mirror, acl)).collect();
        records.extend(removed.into_iter().map(|acl| match acls.copiers(acl).count() {
            1 => MetadataRecord::RemoveAcl(acl.clone()),
            _ => release(&mirror, acl),
        }));
        let covered: BTreeSet<_> = request.new_topics.iter().collect();
        for topic in acls.pending_topics(&mirror).cloned() {
            if self.topics.id_of(&topic).is_some_and(|id| covered.contains(&id.0)) {
                records.push(MetadataRecord::TopicAwaitsAcls(TopicAwaitsAcls {
                    topic,
                    mirror: None,
                }));
            }
        }
        Ok(Decision::new(records, RecordMirrorAclsResponse::default()))
    }

    /// How many of a source's `omitted` denials may limit the `selected` permissions there.
    /// Denials on topics count only if they apply to a topic that is being mirrored.
    pub fn count_missing_denials(
        &self,
        mirror: &str,
        selected: &BTreeSet<Acl>,
        omitted: &[Acl],
    ) -> usize {
        let grants = Grants::of(selected.iter());
        let (_, mirrored) = self.topics_by_stop(mirror);
        let types: BTreeSet<_> =
            grants.0.keys().map(|(resource_type, _)| *resource_type).collect();
        let missing = omitted.iter().filter(|acl| {
            let is_for_all = acl.principal == EVERYONE && types.contains(&acl.resource_type);
            (is_for_all || grants.are_limited_by(acl))
                && (acl.resource_type != ResourceType::Topic || applies_to_any(acl, &mirrored))
                && !self.acls.contains(acl)
                && !(acl.operation == Operation::Read && self.applies_denial(mirror, acl))
        });
        missing.count()
    }

    /// After a change of `mirror.acl.include`: without rules, the mirror's copies belong to this
    /// cluster, and no topic waits for more.
    pub(crate) fn on_acl_rules_changed(&mut self, mirror: &str) {
        if !self.acl_rules(mirror).is_empty() {
            return;
        }
        let acls = Arc::make_mut(&mut self.acls);
        acls.copies.remove(mirror);
        for topic in acls.pending_topics(mirror).cloned().collect::<Vec<_>>() {
            acls.pending_topics.remove(&topic);
        }
    }
}

/// The operations that some ACLs allow each principal on any resource of a type.
struct Grants<'a>(BTreeMap<(ResourceType, &'a str), Operations>);

impl<'a> Grants<'a> {
    fn of(acls: impl Iterator<Item = &'a Acl>) -> Grants<'a> {
        let mut grants = Grants(BTreeMap::new());
        for acl in acls.filter(|acl| acl.permission == Permission::Allow) {
            let allowed = grants.0.entry((acl.resource_type, acl.principal.as_str())).or_default();
            allowed.0 |= Operations::covered_by(acl.operation, acl.permission).0;
        }
        grants
    }

    /// Whether the ACL denies something that is granted to its principal or to everyone.
    fn are_limited_by(&self, acl: &'a Acl) -> bool {
        let denied = Operations::covered_by(acl.operation, acl.permission);
        acl.permission == Permission::Deny
            && [acl.principal.as_str(), EVERYONE].into_iter().any(|principal| {
                self.0
                    .get(&(acl.resource_type, principal))
                    .is_some_and(|operations| operations.0 & denied.0 != 0)
            })
    }
}

impl TryFrom<&SourceAcl> for Acl {
    type Error = Error;

    fn try_from(source: &SourceAcl) -> Result<Acl, Error> {
        Acl::try_from(&AclCreation {
            resource_type: source.resource_type,
            resource_name: source.resource_name.clone(),
            resource_pattern_type: source.pattern_type,
            principal: source.principal.clone(),
            host: source.host.clone(),
            operation: source.operation,
            permission_type: source.permission_type,
        })
    }
}
