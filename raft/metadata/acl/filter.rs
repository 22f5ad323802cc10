//! Selects ACLs by the filters of DescribeAcls and DeleteAcls.

use protocol::messages::delete_acls_request::DeleteAclsFilter;

use super::{Acl, AclsImage, Operation, PatternType, Permission, ResourceType, WILDCARD};
use crate::metadata::error::Error;

/// In a filter, the number that matches every value.
const ANY: i8 = 1;

/// The pattern type that selects all ACLs which apply to a resource of the given name.
const MATCH: i8 = 2;

/// Decodes the number in a request's field.
pub(super) fn known<T>(field: &str, code: i8, decode: fn(i8) -> Option<T>) -> Result<T, Error> {
    decode(code).ok_or_else(|| Error::InvalidRequest {
        reason: format!("{code} is not a valid {field} of an ACL."),
    })
}

fn known_or_any<T>(
    field: &str,
    code: i8,
    decode: fn(i8) -> Option<T>,
) -> Result<Option<T>, Error> {
    (code != ANY).then(|| known(field, code, decode)).transpose()
}

/// Returns the test of whether an ACL matches a filter, apart from its name.
pub(super) fn matcher(filter: &DeleteAclsFilter) -> Result<impl Fn(&Acl) -> bool, Error> {
    let pattern_type =
        if filter.pattern_type_filter == MATCH { ANY } else { filter.pattern_type_filter };
    let pattern_type = known_or_any("pattern type", pattern_type, PatternType::from_code)?;
    let resource_type =
        known_or_any("resource type", filter.resource_type_filter, ResourceType::from_code)?;
    let operation = known_or_any("operation", filter.operation, Operation::from_code)?;
    let permission =
        known_or_any("permission type", filter.permission_type, Permission::from_code)?;
    Ok(move |acl: &Acl| {
        let is_known_to_kafka = acl.resource_type != ResourceType::ClusterMirror;
        resource_type.map_or(is_known_to_kafka, |wanted| wanted == acl.resource_type)
            && pattern_type.is_none_or(|wanted| wanted == acl.pattern_type)
            && operation.is_none_or(|wanted| wanted == acl.operation)
            && permission.is_none_or(|wanted| wanted == acl.permission)
            && filter.principal_filter.as_ref().is_none_or(|wanted| *wanted == acl.principal)
            && filter.host_filter.as_ref().is_none_or(|wanted| *wanted == acl.host)
    })
}

impl AclsImage {
    /// The ACLs that match a filter, sorted.
    ///
    /// The ACLs of mirrors match only if the filter names their type: Kafka's Java client rejects
    /// a whole response that has a resource type it does not know.
    ///
    /// Adds the number of ACLs that it has read to `examined`.
    pub(super) fn matching<'a>(
        &'a self,
        filter: &'a DeleteAclsFilter,
        examined: &mut usize,
    ) -> Result<Vec<&'a Acl>, Error> {
        let is_match_filter = filter.pattern_type_filter == MATCH;
        let matches = matcher(filter)?;

        let candidates: Box<dyn Iterator<Item = &Acl>> =
            match (&filter.resource_name_filter, &filter.principal_filter) {
                (Some(name), _) if is_match_filter => Box::new(self.applying_to(name)),
                (Some(name), _) => Box::new(self.named(name)),
                (None, Some(principal)) => Box::new(self.of_principal(principal, None)),
                (None, None) => Box::new(self.iter()),
            };
        let mut found: Vec<_> =
            candidates.inspect(|_| *examined += 1).filter(|acl| matches(acl)).collect();

        found.sort_unstable();
        found.dedup();
        Ok(found)
    }
}

impl Acl {
    /// Whether its pattern matches the name of a resource.
    pub fn applies_to(&self, name: &str) -> bool {
        match self.pattern_type {
            PatternType::Literal => self.name == name || self.name == WILDCARD,
            PatternType::Prefixed => name.starts_with(&self.name),
        }
    }
}
