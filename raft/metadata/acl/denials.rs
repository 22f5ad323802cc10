//! The denials of reading that mirrors apply from their sources, whatever `mirror.acl.include`
//! selects. A denial grants nothing, so it needs no trust in the source.
//!
//! They are kept apart from the ACLs. As an ACL, a denial would close its topic to everybody under
//! `allow.everyone.if.no.acl.found`, and its pattern would reach this cluster's own topics.
//!
//! A running topic follows the denials of its mirror. A stop leaves it with those of that moment,
//! which then belong to this cluster: only DeleteAcls removes them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use protocol::ids::TopicId;
use protocol::messages::create_acls_request::AclCreation;
use protocol::messages::delete_acls_request::DeleteAclsFilter;
use protocol::messages::record_mirror_acls_request::DenialChange;
use protocol::messages::{RecordMirrorAclsRequest, RecordMirrorAclsResponse};
use serde::{Deserialize, Serialize};

use super::{
    Acl, AclCaller, AclsImage, Operation, PatternType, Permission, ResourceType, TopicAwaitsAcls,
};
use crate::metadata::decision::Decision;
use crate::metadata::error::Error;
use crate::metadata::image::{MetadataImage, TopicImage};
use crate::metadata::mirror_name::MirrorName;
use crate::metadata::records::MetadataRecord;

/// Bounds what a source can make this cluster store. This is enough for about 50,000 denials.
const DENIALS_BYTES_MAX: usize = 4 << 20;

/// A mirror's source has begun or ceased to deny reading. Written from level 3 on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorDenial {
    pub mirror: MirrorName,
    /// Denies READ on topics. Its pattern reaches only the mirror's running topics.
    pub denial: Acl,
    pub is_removed: bool,
}

/// All denials that each of some stopped topics keeps. Written from level 3 on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptDenials {
    pub topics: Vec<TopicId>,
    pub denials: Vec<Acl>,
}

/// The denials of all sources. It has no empty sets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DenialsImage {
    of_mirrors: OrdMap<MirrorName, Arc<AclsImage>>,
    /// Topics that stop together share one set, so a wildcard is not stored for each of them.
    kept: OrdMap<TopicId, Arc<AclsImage>>,
}

impl DenialsImage {
    fn is_empty(&self) -> bool {
        self.of_mirrors.is_empty() && self.kept.is_empty()
    }

    pub(crate) fn replay_mirror_denial(&mut self, record: &MirrorDenial) {
        let mut denials = self.of_mirrors.remove(&record.mirror).unwrap_or_default();
        if record.is_removed {
            Arc::make_mut(&mut denials).remove(&record.denial);
        } else {
            Arc::make_mut(&mut denials).insert(&record.denial);
        }

        if denials.iter().next().is_some() {
            self.of_mirrors.insert(record.mirror.clone(), denials);
        }
    }

    pub(crate) fn replay_kept(&mut self, record: &KeptDenials) {
        let denials = Arc::new(index(&record.denials));
        for &topic in &record.topics {
            if record.denials.is_empty() {
                self.forget_topic(topic);
            } else {
                self.kept.insert(topic, Arc::clone(&denials));
            }
        }
    }

    pub(crate) fn forget_topic(&mut self, topic: TopicId) {
        self.kept.remove(&topic);
    }

    pub(crate) fn forget_mirror(&mut self, mirror: &str) {
        self.of_mirrors.remove(mirror);
    }

    /// The records that build this part of the image. They must follow the topics and settings.
    pub(crate) fn to_records(&self) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        for (mirror, denials) in &self.of_mirrors {
            records.extend(denials.iter().map(|denial| {
                let mirror = mirror.clone();
                let record = MirrorDenial { mirror, denial: denial.clone(), is_removed: false };
                MetadataRecord::MirrorDenial(record)
            }));
        }

        // Pointers only save comparisons: equal images must give equal records.
        let mut positions: BTreeMap<*const AclsImage, usize> = BTreeMap::new();
        let mut by_content: BTreeMap<Vec<&Acl>, usize> = BTreeMap::new();
        let mut kept: Vec<KeptDenials> = Vec::new();
        for (topic, denials) in &self.kept {
            let position = *positions.entry(Arc::as_ptr(denials)).or_insert_with(|| {
                *by_content.entry(denials.iter().collect()).or_insert_with(|| {
                    let denials = denials.iter().cloned().collect();
                    kept.push(KeptDenials { topics: Vec::new(), denials });
                    kept.len() - 1
                })
            });
            kept[position].topics.push(*topic);
        }
        records.extend(kept.into_iter().map(MetadataRecord::KeptDenials));
        records
    }
}

impl Acl {
    /// The part of it that denies reading topics, if it has one.
    pub fn denial_of_reading(&self) -> Option<Acl> {
        let denies_reading = self.resource_type == ResourceType::Topic
            && self.permission == Permission::Deny
            && [Operation::Read, Operation::All].contains(&self.operation);
        denies_reading.then(|| Acl { operation: Operation::Read, ..self.clone() })
    }

    fn narrowed_to(&self, topic: &str) -> Acl {
        Acl { pattern_type: PatternType::Literal, name: topic.to_owned(), ..self.clone() }
    }
}

impl MetadataImage {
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
    fn denials_on<'a>(&'a self, topic: &'a TopicImage) -> impl Iterator<Item = Acl> + 'a {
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
    /// A copy that the source does not list keeps its denials: those of a deleted topic are often
    /// deleted with it, which does not mean that its records have become public.
    ///
    /// # Errors
    /// There are too many (42).
    pub fn denial_changes(
        &self,
        mirror: &str,
        acls: &[Acl],
        is_listed: impl Fn(&str) -> bool,
    ) -> Result<Vec<DenialChange>, Error> {
        let at_source = bounded(acls.iter().filter_map(Acl::denial_of_reading))?;
        let present = self.denials.of_mirrors.get(mirror).cloned().unwrap_or_default();
        let unlisted = self.mirror_topics(mirror).filter(|topic| !is_listed(&topic.name));
        let retained = unlisted.filter(|topic| topic.is_running()).flat_map(|topic| {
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

    /// The denials that match a filter, without those that an ACL repeats.
    pub(super) fn describe_denials(&self, filter: &DeleteAclsFilter) -> Result<Vec<Acl>, Error> {
        let mut found = self.matching_denials(filter, |_| true, &mut 0)?;
        found.retain(|denial| !self.acls.implies(denial));
        Ok(found)
    }

    /// The denials on the selected topics that match a filter, as ACLs with literal names.
    pub(super) fn matching_denials(
        &self,
        filter: &DeleteAclsFilter,
        selects: impl Fn(&TopicImage) -> bool,
        examined: &mut usize,
    ) -> Result<Vec<Acl>, Error> {
        if self.denials.is_empty() {
            return Ok(Vec::new());
        }
        let topics: Vec<&Arc<TopicImage>> = match &filter.resource_name_filter {
            Some(name) => self.topics.by_name(name).into_iter().collect(),
            None => self.topics.iter_by_name().collect(),
        };
        *examined += topics.len();

        let selected = topics.into_iter().filter(|topic| selects(topic));
        let denials = bounded(selected.flat_map(|topic| self.denials_on(topic)))?;
        *examined += denials.len();
        Ok(index(&denials).matching(filter, &mut 0)?.into_iter().cloned().collect())
    }

    /// The records that remove denials, as [`Self::matching_denials`] has found them.
    pub(super) fn remove_kept_denials(&self, deleted: &BTreeSet<Acl>) -> Vec<MetadataRecord> {
        let names: BTreeSet<&str> = deleted.iter().map(|denial| denial.name.as_str()).collect();
        let topics = names.into_iter().filter_map(|name| self.topics.by_name(name));
        let records = topics.map(|topic| {
            let remaining = self.denials_on(topic).filter(|denial| !deleted.contains(denial));
            let record = KeptDenials { topics: vec![topic.id], denials: remaining.collect() };
            MetadataRecord::KeptDenials(record)
        });
        records.collect()
    }
}

fn index<'a>(acls: impl IntoIterator<Item = &'a Acl>) -> AclsImage {
    let mut index = AclsImage::default();
    for acl in acls {
        index.insert(acl);
    }
    index
}

/// Collects denials, unless they take too much space.
fn bounded(denials: impl Iterator<Item = Acl>) -> Result<BTreeSet<Acl>, Error> {
    let mut collected = BTreeSet::new();
    let mut bytes = 0;
    for denial in denials {
        bytes += denial.encoded_bytes_max();
        if bytes > DENIALS_BYTES_MAX {
            let reason = "The source has too many ACLs that deny reading.".to_owned();
            return Err(Error::InvalidRequest { reason });
        }
        collected.insert(denial);
    }
    Ok(collected)
}

fn addition(denial: &Acl) -> DenialChange {
    DenialChange {
        topic_name: denial.name.clone(),
        pattern_type: denial.pattern_type.code(),
        principal: denial.principal.clone(),
        host: denial.host.clone(),
        is_removed: false,
    }
}

impl TryFrom<&DenialChange> for Acl {
    type Error = Error;

    fn try_from(change: &DenialChange) -> Result<Acl, Error> {
        Acl::try_from(&AclCreation {
            resource_type: ResourceType::Topic.code(),
            resource_name: change.topic_name.clone(),
            resource_pattern_type: change.pattern_type,
            principal: change.principal.clone(),
            host: change.host.clone(),
            operation: Operation::Read.code(),
            permission_type: Permission::Deny.code(),
        })
    }
}

#[cfg(test)]
mod tests;
