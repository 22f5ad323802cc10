//! The denials of reading that mirrors apply from their sources, whatever `mirror.acl.include`
//! selects. A denial grants nothing, so it needs no trust in the source.
//!
//! They are kept apart from the ACLs. As an ACL, a denial would close its topic to everybody under
//! `allow.everyone.if.no.acl.found`, and its pattern would reach this cluster's own topics.
//!
//! A running topic follows the denials of its mirror. A stop leaves it with those of that moment,
//! which then belong to this cluster: only DeleteAcls removes them. `copies.rs` has these rules,
//! and `requests.rs` lists and deletes denials.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use protocol::ids::TopicId;
use protocol::messages::create_acls_request::AclCreation;
use protocol::messages::record_mirror_acls_request::DenialChange;
use serde::{Deserialize, Serialize};

use super::{Acl, AclsImage, Operation, PatternType, Permission, ResourceType};
use crate::metadata::error::Error;
use crate::metadata::mirror_name::MirrorName;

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
    pub(super) of_mirrors: OrdMap<MirrorName, Arc<AclsImage>>,
    /// Topics that stop together share one set, so a wildcard is not stored for each of them.
    pub(super) kept: OrdMap<TopicId, Arc<AclsImage>>,
}

impl DenialsImage {
    pub(super) fn is_empty(&self) -> bool {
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
        let mut denials = AclsImage::default();
        for denial in &record.denials {
            denials.insert(denial);
        }

        let denials = Arc::new(denials);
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

    /// The records that build the denials of mirrors. They must follow the topics and settings.
    pub(crate) fn mirror_records(&self) -> impl Iterator<Item = MirrorDenial> {
        self.of_mirrors.iter().flat_map(|(mirror, denials)| {
            denials.iter().map(move |denial| MirrorDenial {
                mirror: mirror.clone(),
                denial: denial.clone(),
                is_removed: false,
            })
        })
    }

    /// The records that build the denials of stopped topics.
    pub(crate) fn kept_records(&self) -> Vec<KeptDenials> {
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
        kept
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

    pub(super) fn narrowed_to(&self, name: &str) -> Acl {
        Acl { pattern_type: PatternType::Literal, name: name.to_owned(), ..self.clone() }
    }
}

/// Collects denials, unless they take too much space.
pub(super) fn bounded(denials: impl Iterator<Item = Acl>) -> Result<BTreeSet<Acl>, Error> {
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

pub(super) fn addition(denial: &Acl) -> DenialChange {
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
