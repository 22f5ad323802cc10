//! DescribeAcls, CreateAcls and DeleteAcls (KIP-140) on an image.

use std::collections::BTreeSet;
use std::sync::Arc;

use ipnet::IpNet;
use protocol::messages::create_acls_request::AclCreation;
use protocol::messages::create_acls_response::AclCreationResult;
use protocol::messages::delete_acls_request::DeleteAclsFilter;
use protocol::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsRequest, DescribeAclsResponse,
};

use super::filter::{known, matcher};
use super::{Acl, CLUSTER_NAME, KeptDenials, Operation, PatternType, Permission, ResourceType};
use crate::metadata::decision::Decision;
use crate::metadata::error::Error;
use crate::metadata::image::{MetadataImage, Owned, TopicImage};
use crate::metadata::records::MetadataRecord;

/// As in Kafka, one request creates or deletes at most this many ACLs.
pub(super) const CHANGES_MAX: usize = 10_000;

/// Once the filters of a request have read this many ACLs, its other filters are refused. A filter
/// without a name or a principal reads all, and the controller decides nothing else meanwhile.
const EXAMINED_MAX: usize = 2_000_000;

/// Bounds the denials of sources in a response.
const LISTED_BYTES_MAX: usize = 32 << 20;

impl MetadataImage {
    /// Lists the ACLs that match the request's filter, grouped by resource pattern.
    pub fn describe_acls(&self, request: DescribeAclsRequest) -> DescribeAclsResponse {
        let filter = DeleteAclsFilter {
            resource_type_filter: request.resource_type_filter,
            resource_name_filter: request.resource_name_filter,
            pattern_type_filter: request.pattern_type_filter,
            principal_filter: request.principal_filter,
            host_filter: request.host_filter,
            operation: request.operation,
            permission_type: request.permission_type,
        };
        let denials;
        let found = if request.copied_by_mirror.as_deref() == Some("") {
            denials = self.describe_denials(&filter);
            denials.as_ref().map(|denials| denials.iter().collect()).map_err(Error::clone)
        } else {
            self.acls.matching(&filter, &mut 0)
        };
        let (error_code, error_message) = status(&found);
        let mut found: Vec<&Acl> = found.unwrap_or_default();
        if let Some(mirror) = request.copied_by_mirror.as_deref().filter(|name| !name.is_empty()) {
            let copies: BTreeSet<_> = self.acls.copied_by(mirror).collect();
            found.retain(|acl| copies.contains(acl));
        }
        let patterns = found.chunk_by(|a, b| {
            (a.resource_type, a.pattern_type, &a.name)
                == (b.resource_type, b.pattern_type, &b.name)
        });
        let resources = patterns.map(|acls| DescribeAclsResource {
            resource_type: acls[0].resource_type.code(),
            resource_name: acls[0].name.clone(),
            pattern_type: acls[0].pattern_type.code(),
            acls: acls.iter().copied().map(description).collect(),
        });
        let resources = resources.collect();
        DescribeAclsResponse { error_code, error_message, resources, ..Default::default() }
    }

    /// Creates ACLs, with one result for each. One that exists already succeeds, and no mirror
    /// deletes it from then on. A request that names a mirror only hands ACLs over to it.
    pub fn decide_create_acls(&self, request: &CreateAclsRequest) -> Decision<CreateAclsResponse> {
        let mut created = BTreeSet::new();
        let mut response = CreateAclsResponse::default();
        for creation in &request.creations {
            let acl = check_count(request.creations.len()).and_then(|()| Acl::try_from(creation));
            let (error_code, error_message) = status(&acl);
            response.results.push(AclCreationResult { error_code, error_message });
            created.extend(acl.ok());
        }
        let records = match &request.copied_by_mirror {
            Some(mirror) => {
                created.iter().filter_map(|acl| self.hand_over_acl(mirror, acl)).collect()
            }
            None => created.into_iter().flat_map(|acl| self.acls.make_local(acl)).collect(),
        };
        Decision::new(records, response)
    }

    /// Deletes the ACLs that match filters, and the denials that stopped topics have kept from
    /// their source. Each filter's result lists all that it matches.
    pub fn decide_delete_acls(&self, request: &DeleteAclsRequest) -> Decision<DeleteAclsResponse> {
        let mut deleted = BTreeSet::new();
        let mut lifted = BTreeSet::new();
        let mut count = 0;
        let mut examined = 0;
        let mut response = DeleteAclsResponse::default();
        let check_not_copied = ownership_check(self);

        for filter in &request.filters {
            let found = check_count(request.filters.len())
                .and_then(|()| check_examined(examined))
                .and_then(|()| self.acls.matching(filter, &mut examined))
                .and_then(|found| check_not_copied(&found).map(|()| found))
                .and_then(|found| {
                    let kept = self.matching_kept_denials(filter, &mut examined)?;
                    let changes = weight(found.iter().copied().chain(&kept));
                    check_count(count + changes).map(|()| (found, kept))
                });
            let (error_code, error_message) = status(&found);
            let (found, kept) = found.unwrap_or_default();
            let all: BTreeSet<&Acl> = found.iter().copied().chain(&kept).collect();
            count += weight(all.iter().copied());
            let matching_acls = all.into_iter().map(deletion).collect();
            let result = DeleteAclsFilterResult { error_code, error_message, matching_acls };
            response.filter_results.push(result);
            deleted.extend(found.into_iter().cloned());
            lifted.extend(kept);
        }

        let mut records: Vec<_> = deleted.into_iter().map(MetadataRecord::RemoveAcl).collect();
        records.extend(self.remove_kept_denials(&lifted));
        Decision::new(records, response)
    }

    /// The denials that match a filter, without those that an ACL repeats.
    pub(super) fn describe_denials(&self, filter: &DeleteAclsFilter) -> Result<Vec<Acl>, Error> {
        self.matching_denials(filter, |_, denial| !self.acls.implies(denial), &mut 0)
    }

    /// The denials of stopped topics that match a filter.
    fn matching_kept_denials(
        &self,
        filter: &DeleteAclsFilter,
        examined: &mut usize,
    ) -> Result<Vec<Acl>, Error> {
        self.matching_denials(filter, |topic, _| !topic.is_running(), examined)
    }

    /// The selected denials that match a filter, as ACLs with literal names. A pattern gives one
    /// for each topic, so only those that are returned count towards the limit of their size.
    pub(super) fn matching_denials(
        &self,
        filter: &DeleteAclsFilter,
        selects: impl Fn(&TopicImage, &Acl) -> bool,
        examined: &mut usize,
    ) -> Result<Vec<Acl>, Error> {
        let too_many = || {
            let reason = "Too many denials from the sources of mirrors match: name a topic.";
            Error::InvalidRequest { reason: reason.to_owned() }
        };
        if self.denials.is_empty() {
            return Ok(Vec::new());
        }
        let matches = matcher(filter)?;
        let topics: Vec<&Arc<TopicImage>> = match &filter.resource_name_filter {
            Some(name) => self.topics.by_name(name).into_iter().collect(),
            None => self.topics.iter_by_name().collect(),
        };
        *examined += topics.len();

        let mut found = BTreeSet::new();
        let mut bytes = 0;
        for topic in topics {
            for denial in self.denials_on(topic) {
                *examined += 1;
                if matches(&denial) && selects(topic, &denial) {
                    bytes += denial.encoded_bytes_max();
                    found.insert(denial);
                }
                if bytes > LISTED_BYTES_MAX || *examined > EXAMINED_MAX {
                    return Err(too_many());
                }
            }
        }
        Ok(found.into_iter().collect())
    }

    /// The records that remove denials, as [`Self::matching_kept_denials`] has found them.
    fn remove_kept_denials(&self, deleted: &BTreeSet<Acl>) -> Vec<MetadataRecord> {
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

/// Returns a check that refuses to delete the ACLs that a mirror's source owns. Such a deletion
/// would succeed, and the next sync would undo it.
fn ownership_check(image: &MetadataImage) -> impl Fn(&[&Acl]) -> Result<(), Error> {
    let mirrors: Vec<_> = image
        .acls
        .copies
        .iter()
        .filter_map(|(mirror, copies)| {
            let refusal = image.check_owned_here(Owned::Acl(mirror)).err()?;
            Some((refusal, copies, image.moved_resources(mirror)))
        })
        .collect();

    move |acls: &[&Acl]| {
        for (refusal, copies, moved) in &mirrors {
            // No sync deletes an ACL of what has moved, so a client must be able to.
            if acls.iter().any(|acl| copies.contains(*acl) && !moved.depend_on(acl)) {
                return Err(refusal.clone());
            }
        }
        Ok(())
    }
}

/// The number of ACLs, with huge ones counted several times, so that the records fit one Raft
/// entry.
fn weight<'a>(acls: impl Iterator<Item = &'a Acl>) -> usize {
    acls.map(|acl| acl.encoded_bytes_max().div_ceil(512)).sum()
}

fn check_count(count: usize) -> Result<(), Error> {
    if count <= CHANGES_MAX {
        return Ok(());
    }
    let reason = format!("One request can change {CHANGES_MAX} ACLs at most: split it.");
    Err(Error::InvalidRequest { reason })
}

fn check_examined(examined: usize) -> Result<(), Error> {
    if examined <= EXAMINED_MAX {
        return Ok(());
    }
    let reason = "Earlier filters have searched too many ACLs: send this one in another request.";
    Err(Error::InvalidRequest { reason: reason.to_owned() })
}

fn status<T>(outcome: &Result<T, Error>) -> (i16, Option<String>) {
    outcome.as_ref().err().map_or((0, None), |error| (error.code(), Some(error.to_string())))
}

fn description(acl: &Acl) -> AclDescription {
    AclDescription {
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation.code(),
        permission_type: acl.permission.code(),
    }
}

fn deletion(acl: &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        error_code: 0,
        error_message: None,
        resource_type: acl.resource_type.code(),
        resource_name: acl.name.clone(),
        pattern_type: acl.pattern_type.code(),
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation.code(),
        permission_type: acl.permission.code(),
    }
}

impl TryFrom<&AclCreation> for Acl {
    type Error = Error;

    fn try_from(new: &AclCreation) -> Result<Acl, Error> {
        let acl = Acl {
            resource_type: known("resource type", new.resource_type, ResourceType::from_code)?,
            pattern_type: known(
                "pattern type",
                new.resource_pattern_type,
                PatternType::from_code,
            )?,
            name: new.resource_name.clone(),
            principal: new.principal.clone(),
            host: new.host.clone(),
            operation: known("operation", new.operation, Operation::from_code)?,
            permission: known("permission type", new.permission_type, Permission::from_code)?,
        };
        let reason = if acl.resource_type == ResourceType::Cluster && acl.name != CLUSTER_NAME {
            "An ACL for the cluster must have the name kafka-cluster."
        } else if acl.name.is_empty() {
            "An ACL needs a resource name; * stands for all."
        } else if !acl.principal.contains(':') {
            "A principal needs a type and a name, such as User:alice."
        } else if acl.host.is_empty() {
            "An ACL needs a host; * stands for all."
        } else if acl.host.contains('/') && acl.host.parse::<IpNet>().is_err() {
            "The host is not a network in CIDR notation, such as 10.0.0.0/8."
        } else {
            return Ok(acl);
        };
        Err(Error::InvalidRequest { reason: reason.to_owned() })
    }
}

impl TryFrom<&DeleteAclsMatchingAcl> for Acl {
    type Error = Error;

    fn try_from(deleted: &DeleteAclsMatchingAcl) -> Result<Acl, Error> {
        Acl::try_from(&AclCreation {
            resource_type: deleted.resource_type,
            resource_name: deleted.resource_name.clone(),
            resource_pattern_type: deleted.pattern_type,
            principal: deleted.principal.clone(),
            host: deleted.host.clone(),
            operation: deleted.operation,
            permission_type: deleted.permission_type,
        })
    }
}
