//! Lists a cluster's ACLs.

use std::collections::BTreeSet;

use protocol::messages::{DescribeAclsRequest, DescribeAclsResponse};

use super::Admin;
use crate::{Result, check_code};

/// In a filter, matches every type, operation or permission.
pub const ANY: i8 = 1;

/// One ACL. It holds the numbers of the protocol, so that those of a newer broker are kept.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Acl {
    pub resource_type: i8,
    pub name: String,
    pub pattern_type: i8,
    pub principal: String,
    pub host: String,
    pub operation: i8,
    pub permission: i8,
}

impl Admin {
    /// The ACLs of the resources that match the filter. Without a `name`, every name matches.
    ///
    /// # Errors
    /// The request fails or is denied, or the cluster has no authorizer.
    pub async fn acls(
        &self,
        resource_type: i8,
        name: Option<String>,
        pattern_type: i8,
    ) -> Result<BTreeSet<Acl>> {
        let request = DescribeAclsRequest {
            resource_type_filter: resource_type,
            resource_name_filter: name,
            pattern_type_filter: pattern_type,
            principal_filter: None,
            host_filter: None,
            operation: ANY,
            permission_type: ANY,
        };
        let response: DescribeAclsResponse = self.send(request).await?;
        check_code(response.error_code, response.error_message.as_deref())?;
        let mut acls = BTreeSet::new();
        for resource in response.resources {
            acls.extend(resource.acls.into_iter().map(|entry| Acl {
                resource_type: resource.resource_type,
                name: resource.resource_name.clone(),
                pattern_type: resource.pattern_type,
                principal: entry.principal,
                host: entry.host,
                operation: entry.operation,
                permission: entry.permission_type,
            }));
        }
        Ok(acls)
    }
}
