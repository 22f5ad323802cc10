//! Sends the ACL tool's requests; prints nothing.

use std::collections::BTreeSet;

use anyhow::Result;
use client::admin::{Admin, CONNECT_TIMEOUT};
use client::check_code;
use net::Dialect;
use protocol::messages::create_acls_request::AclCreation;
use protocol::messages::delete_acls_request::DeleteAclsFilter;
use protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsRequest, DescribeAclsResponse,
};

use super::binding::{Acls, Entry, Resource, ResourceType};
use crate::cluster::call;

/// In a filter, matches every type, operation or permission.
const ANY: i8 = 1;

/// The ACLs of the resources that match the filter.
pub async fn describe(admin: &Admin, filter: &Resource) -> Result<Acls> {
    find(admin, filter.resource_type, Some(filter.name.clone()), filter.pattern_type).await
}

/// All ACLs. Heliograph lists those of mirrors only on request, because Kafka's Java client fails
/// on a resource type that it does not know.
pub async fn describe_all(admin: &Admin) -> Result<Acls> {
    let mut acls = find(admin, ANY, None, ANY).await?;
    if admin.client().dialect(CONNECT_TIMEOUT).await? == Dialect::Heliograph {
        acls.extend(find(admin, ResourceType::ClusterMirror as i8, None, ANY).await?);
    }
    Ok(acls)
}

/// A short phrase for each ACL of a type that Kafka knows, except those of one principal.
pub async fn summaries(admin: &Admin, except: Option<&str>) -> Result<BTreeSet<String>> {
    let mut summaries = BTreeSet::new();
    for (resource, entries) in find(admin, ANY, None, ANY).await? {
        let others = entries.iter().filter(|entry| Some(entry.principal.as_str()) != except);
        summaries.extend(others.map(|entry| entry.summary(&resource)));
    }
    Ok(summaries)
}

async fn find(
    admin: &Admin,
    resource_type_filter: i8,
    resource_name_filter: Option<String>,
    pattern_type_filter: i8,
) -> Result<Acls> {
    let request = DescribeAclsRequest {
        resource_type_filter,
        resource_name_filter,
        pattern_type_filter,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    };
    let response: DescribeAclsResponse = call(admin, request).await?;
    check_code(response.error_code, response.error_message.as_deref())?;
    let mut acls = Acls::new();
    for found in response.resources {
        let resource = Resource {
            resource_type: found.resource_type,
            name: found.resource_name,
            pattern_type: found.pattern_type,
        };
        acls.entry(resource).or_default().extend(found.acls.into_iter().map(|acl| Entry {
            principal: acl.principal,
            host: acl.host,
            operation: acl.operation,
            permission: acl.permission_type,
        }));
    }
    Ok(acls)
}

/// Adds entries to a resource.
pub async fn create(admin: &Admin, resource: &Resource, entries: &BTreeSet<Entry>) -> Result<()> {
    let creations = entries.iter().map(|entry| AclCreation {
        resource_type: resource.resource_type,
        resource_name: resource.name.clone(),
        resource_pattern_type: resource.pattern_type,
        principal: entry.principal.clone(),
        host: entry.host.clone(),
        operation: entry.operation,
        permission_type: entry.permission,
    });
    let response: CreateAclsResponse =
        call(admin, CreateAclsRequest { creations: creations.collect() }).await?;
    let mut results = response.results.iter();
    Ok(results.try_for_each(|it| check_code(it.error_code, it.error_message.as_deref()))?)
}

/// Removes these entries, or all if there are none, and returns how many were removed.
pub async fn delete(admin: &Admin, filter: &Resource, entries: &BTreeSet<Entry>) -> Result<usize> {
    let entries = entries.iter().map(Some).chain(entries.is_empty().then_some(None));
    let filters = entries.map(|entry| DeleteAclsFilter {
        resource_type_filter: filter.resource_type,
        resource_name_filter: Some(filter.name.clone()),
        pattern_type_filter: filter.pattern_type,
        principal_filter: entry.map(|entry| entry.principal.clone()),
        host_filter: entry.map(|entry| entry.host.clone()),
        operation: entry.map_or(ANY, |entry| entry.operation),
        permission_type: entry.map_or(ANY, |entry| entry.permission),
    });
    let response: DeleteAclsResponse =
        call(admin, DeleteAclsRequest { filters: filters.collect() }).await?;
    let mut removed = 0;
    for result in response.filter_results {
        check_code(result.error_code, result.error_message.as_deref())?;
        for acl in result.matching_acls {
            check_code(acl.error_code, acl.error_message.as_deref())?;
            removed += 1;
        }
    }
    Ok(removed)
}
