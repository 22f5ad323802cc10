//! The ACLs that mirrors copy from their sources, and the denials that they apply from there.
//!
//! A mirror deletes only ACLs that it copied, and only if no other mirror has copied them too. An
//! ACL that a client creates here, before or after a copy, belongs to this cluster. So do the ACLs
//! of stopped topics and moved groups, and all of them once every topic is stopped or the mirror
//! is deleted. If the source deletes a pattern that also reaches what has not moved, an ACL for
//! each name that has moved replaces it. A client can hand an ACL over to a mirror, as a failback
//! does with those that it takes to the source.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config::schema::split_list;
use imbl::OrdSet;
use protocol::ids::{TopicId, TopicName};
use protocol::messages::create_acls_request::AclCreation;
use protocol::messages::record_mirror_acls_request::{DenialChange, SourceAcl};
use protocol::messages::{RecordMirrorAclsRequest, RecordMirrorAclsResponse};

use super::denials::{addition, bounded};
use super::image::EVERYONE;
use super::{
    ACL_INCLUDE, Acl, AclCaller, AclsImage, MirrorAcl, MirrorDenial, MovedResources, Operation,
    Operations, Permission, ResourceType, TopicAwaitsAcls, applies_to_any,
};
use crate::metadata::decision::Decision;
use crate::metadata::error::Error;
use crate::metadata::image::{MetadataImage, Site, TopicImage};
use crate::metadata::mirror_name::MirrorName;
use crate::metadata::records::{MetadataRecord, MirrorDesired, ResourceKind};

/// One sync is one Raft entry, so that no permission is in force without the denials beside it.
/// This is enough for about 100,000 changes.
const CHANGES_BYTES_MAX: usize = 8 << 20;

/// Bounds the ACLs for single topics that stand for a source's denials with patterns.
const DIVIDED_BYTES_MAX: usize = CHANGES_BYTES_MAX / 4;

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

    /// The record that makes an existing ACL a copy, unless the mirror copies no ACLs.
    pub(super) fn hand_over_acl(&self, mirror: &str, acl: &Acl) -> Option<MetadataRecord> {
        let is_local = self.acls.contains(acl) && self.acls.copiers(acl).next().is_none();
        (is_local && !self.acl_rules(mirror).is_empty())
            .then(|| claim(&MirrorName::from(mirror), acl))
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

    /// What commands have moved from a mirror's source to this cluster.
    pub fn moved_resources<'a>(&'a self, mirror: &'a str) -> MovedResources<'a> {
        let (topics, mut remaining_topics) = self.topics_by_stop(mirror);
        if !remaining_topics.is_empty() {
            // Clients can still read the copies of deleted topics.
            let deleted = self.mirror_topics(mirror).filter(|topic| self.is_deleted_copy(topic));
            remaining_topics.extend(deleted.map(|topic| topic.name.as_str()));
        }
        let groups = self.moved_groups(mirror).into_iter().collect();
        MovedResources { topics, groups, remaining_topics }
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
        let source_acls = request.acls.iter().map(Acl::try_from).collect::<Result<_, _>>()?;
        let source_acls: BTreeSet<Acl> =
            self.with_denials_divided(&mirror, source_acls).into_iter().collect();
        let acls = &self.acls;
        let moved = self.moved_resources(&mirror).with_groups(&request.moved_groups);
        let removed = acls.copied_by(&mirror).filter(|acl| !source_acls.contains(*acl));
        let removed: Vec<_> = removed.filter(|acl| !moved.depend_on(acl)).collect();
        let remainders = removed.iter().flat_map(|acl| moved.remainder_of(acl));
        let remainders = remainders.filter(|acl| !acls.contains(acl));
        let added = self.acls_to_copy(&mirror, &source_acls, &moved).into_iter().cloned();

        let size = |acl: &Acl| acl.encoded_bytes_max() + mirror.len();
        let mut bytes: usize = removed.iter().copied().map(size).sum();
        let mut records = Vec::new();
        for acl in added.chain(remainders) {
            bytes += size(&acl);
            if bytes > CHANGES_BYTES_MAX {
                break;
            }
            records.push(claim(&mirror, &acl));
        }
        if bytes > CHANGES_BYTES_MAX {
            return invalid(format!("Too many ACLs differ: select fewer with '{ACL_INCLUDE}'."));
        }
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

    /// A source's ACLs as its mirror follows them. A new denial whose pattern would lock a user
    /// out of a stopped topic becomes one for each topic, so that those for the copies can be in
    /// force alone. If these were too many, it stays whole.
    pub fn with_denials_divided(&self, mirror: &str, source_acls: Vec<Acl>) -> Vec<Acl> {
        // A forwarding mirror also checks requests for topics that only the source has.
        if self.mirror_policy(mirror).writes == Site::Source {
            return source_acls;
        }

        let MovedResources { topics: stopped, remaining_topics, .. } =
            self.moved_resources(mirror);
        let all: BTreeSet<&str> = stopped.union(&remaining_topics).copied().collect();
        let must_be_divided = |acl: &Acl| {
            acl.permission == Permission::Deny
                && applies_to_any(acl, &remaining_topics)
                && !self.acls.contains(acl)
                && acl.reach(ResourceType::Topic, &stopped).any(|topic| self.locks_out(acl, topic))
        };

        let mut bytes = 0;
        let mut divided = Vec::new();
        for acl in source_acls {
            if bytes <= DIVIDED_BYTES_MAX && must_be_divided(&acl) {
                let topics = acl.reach(ResourceType::Topic, &all);
                let parts: Vec<_> = topics.map(|topic| acl.narrowed_to(topic)).collect();
                bytes += parts.iter().map(Acl::encoded_bytes_max).sum::<usize>();
                if bytes <= DIVIDED_BYTES_MAX {
                    divided.extend(parts);
                    continue;
                }
            }
            divided.push(acl);
        }
        divided
    }

    /// Whether a denial would take away a permission on a topic.
    fn locks_out(&self, denial: &Acl, topic: &str) -> bool {
        denial.principal == EVERYONE
            || Grants::of(self.acls.applying_to(topic)).are_limited_by(denial)
    }

    /// The source's ACLs that the mirror has yet to claim, unless they are for what has moved.
    fn acls_to_copy<'a>(
        &self,
        mirror: &MirrorName,
        source_acls: &'a BTreeSet<Acl>,
        moved: &MovedResources<'_>,
    ) -> Vec<&'a Acl> {
        let acls = &self.acls;
        let (stopped, mirrored) = self.topics_by_stop(mirror);
        let is_of_stopped =
            |acl: &Acl| applies_to_any(acl, &stopped) && !applies_to_any(acl, &mirrored);
        // A new permission for a prefix also reaches stopped topics, so the denials that limit it
        // are copied too. But no existing permission is taken away: a denial may be meant to close
        // only the source's topic, or its group.
        let new =
            source_acls.iter().filter(|acl| applies_to_any(acl, &stopped) && !acls.contains(acl));
        let new = Grants::of(new.filter(|acl| !is_of_stopped(acl)));
        let reaches_moved_group = |acl: &Acl| moved.groups_of(acl).next().is_some();
        let of_moved_groups = Grants::of(acls.iter().filter(|acl| reaches_moved_group(acl)));

        let wanted = source_acls.iter().filter(|acl| {
            let copiers: Vec<_> = acls.copiers(acl).collect();
            let is_local = copiers.is_empty() && acls.contains(acl);
            let is_exception = new.are_limited_by(acl)
                && !acl.reach(ResourceType::Topic, &stopped).any(|one| self.locks_out(acl, one));
            let locks_out = of_moved_groups.are_limited_by(acl)
                || (acl.permission == Permission::Deny && acl.principal == EVERYONE);
            let disturbs_group =
                moved.have_group_of(acl) || (locks_out && reaches_moved_group(acl));
            let is_wanted = (!is_of_stopped(acl) || is_exception) && !disturbs_group;
            !is_local && is_wanted && !copiers.contains(&mirror)
        });
        wanted.collect()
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

    /// Whether any topic may be closed to somebody by a mirror's source.
    pub fn has_source_denials(&self) -> bool {
        !self.denials.is_empty()
    }

    /// Whether a mirror's source keeps the caller from reading a topic.
    pub fn is_denied_by_source(&self, caller: AclCaller<'_>, topic: &str) -> bool {
        if self.denials.is_empty() {
            return false;
        }
        let denials = self.topics.by_name(topic).and_then(|topic| self.denials_for(topic));
        denials.is_some_and(|denials| denials.has_acl_for(caller, ResourceType::Topic, topic))
    }

    /// Whether a denial of reading is in force on a mirror's running topics, also as an ACL.
    pub fn applies_denial(&self, mirror: &str, denial: &Acl) -> bool {
        let denials = self.denials.of_mirrors.get(mirror);
        denials.is_some_and(|denials| denials.contains(denial)) || self.acls.implies(denial)
    }

    /// Whether a stopped topic keeps a denial from its source that no ACL repeats.
    pub fn keeps_denials(&self, topic: &TopicImage) -> bool {
        !topic.is_running() && self.denials_on(topic).any(|denial| !self.acls.implies(&denial))
    }

    /// Whether a stopped topic keeps this denial, as DeleteAcls would report it.
    pub fn keeps_denial(&self, denial: &Acl) -> bool {
        let stopped = self.topics.by_name(&denial.name).filter(|topic| !topic.is_running());
        stopped.is_some_and(|topic| self.denials_on(topic).any(|kept| kept == *denial))
    }

    fn denials_for(&self, topic: &TopicImage) -> Option<&Arc<AclsImage>> {
        match &topic.mirror {
            Some(member) if topic.is_running() => self.denials.of_mirrors.get(&member.mirror),
            Some(_) | None => self.denials.kept.get(&topic.id),
        }
    }

    /// The denials that are in force on a topic, each with the topic's literal name.
    pub(super) fn denials_on<'a>(
        &'a self,
        topic: &'a TopicImage,
    ) -> impl Iterator<Item = Acl> + 'a {
        let denials = self.denials_for(topic).into_iter();
        let applying = denials.flat_map(move |denials| denials.applying_to(&topic.name));
        applying.map(move |denial| denial.narrowed_to(&topic.name))
    }

    /// Makes the present denials of a topic's mirror its own. It needs none if this cluster's
    /// ACLs say the same, so that deleting such an ACL is enough to admit its user.
    pub(crate) fn keep_denials(&mut self, topic_id: TopicId) {
        let Some(topic) = self.topics.by_id(topic_id) else { return };
        let Some(member) = &topic.mirror else { return };
        let needed = self.denials.of_mirrors.get(&member.mirror).filter(|denials| {
            let mut applying = denials.applying_to(&topic.name);
            applying.any(|denial| !self.acls.implies(&denial.narrowed_to(&topic.name)))
        });

        match needed.cloned() {
            Some(denials) => self.denials.kept.insert(topic_id, denials),
            None => self.denials.kept.remove(&topic_id),
        };
    }

    /// A topic that was stopped while it waited for its ACLs gets its denials with them.
    pub(crate) fn replay_topic_awaits_acls(&mut self, record: &TopicAwaitsAcls) {
        Arc::make_mut(&mut self.acls).set_awaiting(&record.topic, record.mirror.as_ref());
        let stopped = self.topics.by_name(&record.topic).filter(|topic| !topic.is_running());
        if let Some(topic_id) = stopped.map(|topic| topic.id)
            && record.mirror.is_none()
        {
            self.keep_denials(topic_id);
        }
    }

    /// The changes after which a mirror has the denials of reading among its source's `acls`.
    /// The copy of a topic that is gone there keeps its denials. Those are often deleted with the
    /// topic, which does not mean that its records have become public.
    ///
    /// # Errors
    /// There are too many (42).
    pub fn denial_changes(
        &self,
        mirror: &str,
        acls: &[Acl],
        is_at_source: impl Fn(&TopicImage) -> bool,
    ) -> Result<Vec<DenialChange>, Error> {
        let at_source = bounded(acls.iter().filter_map(Acl::denial_of_reading))?;
        let present = self.denials.of_mirrors.get(mirror).cloned().unwrap_or_default();
        let orphans = self.mirror_topics(mirror).filter(|topic| {
            topic.is_running() && (!is_at_source(topic) || self.is_gone_at_source(topic.id))
        });
        let retained = orphans.flat_map(|topic| {
            let gone = present.applying_to(&topic.name).filter(|acl| !at_source.contains(*acl));
            gone.map(move |denial| denial.narrowed_to(&topic.name))
        });
        let wanted = bounded(at_source.iter().cloned().chain(retained))?;

        let added = wanted.iter().filter(|denial| !present.contains(denial));
        let removed = present.iter().filter(|denial| !wanted.contains(*denial));
        let removals = removed.map(|denial| DenialChange { is_removed: true, ..addition(denial) });
        Ok(added.map(addition).chain(removals).collect())
    }

    /// Changes a mirror's denials. The request has only differences, so that one which was delayed
    /// cannot remove what a later one has added.
    pub(super) fn decide_denial_changes(
        &self,
        request: &RecordMirrorAclsRequest,
    ) -> Result<Decision<RecordMirrorAclsResponse>, Error> {
        let mirror = self.existing_mirror(&request.mirror)?;
        if !self.has_mirror_ownership_formats() {
            let reason = "The denials of a source need level 3 of heliograph.version.".to_owned();
            return Err(Error::InvalidRequest { reason });
        }

        let mut after = self.denials.clone();
        let mut records = Vec::new();
        for change in &request.denial_changes {
            let denial = Acl::try_from(change)?;
            let exists = after.of_mirrors.get(&mirror).is_some_and(|all| all.contains(&denial));
            if exists == change.is_removed {
                let mirror = mirror.clone();
                let record = MirrorDenial { mirror, denial, is_removed: change.is_removed };
                after.replay_mirror_denial(&record);
                records.push(MetadataRecord::MirrorDenial(record));
            }
        }

        if let Some(denials) = after.of_mirrors.get(&mirror) {
            bounded(denials.iter().cloned())?;
        }
        Ok(Decision::new(records, RecordMirrorAclsResponse::default()))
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

impl From<Acl> for SourceAcl {
    fn from(acl: Acl) -> SourceAcl {
        SourceAcl {
            resource_type: acl.resource_type.code(),
            resource_name: acl.name,
            pattern_type: acl.pattern_type.code(),
            principal: acl.principal,
            host: acl.host,
            operation: acl.operation.code(),
            permission_type: acl.permission.code(),
        }
    }
}
