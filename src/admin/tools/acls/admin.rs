//! Sends the ACL tool's requests; prints nothing.

use std::collections::BTreeSet;

use anyhow::Result;
use client::admin::acls::{ANY, Acl};
use client::admin::{Admin, CONNECT_TIMEOUT};
use client::check_code;
use net::Dialect;
use protocol::messages::create_acls_request::AclCreation;
use protocol::messages::delete_acls_request::DeleteAclsFilter;
use protocol::messages::{CreateAclsRequest, DeleteAclsRequest};

use super::binding::{AclEntry, AclResource, Acls, ResourceType};
use crate::cluster::{call, wait_for};

/// The ACLs of the resources that match the filter.
pub async fn describe(admin: &Admin, filter: &AclResource) -> Result<Acls> {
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

/// The denials that mirrors apply from their sources: to the topics among the filters, or to all.
pub async fn source_denials(admin: &Admin, filters: &[AclResource]) -> Result<Acls> {
    let mut denials = Acls::new();
    if admin.client().dialect(CONNECT_TIMEOUT).await? != Dialect::Heliograph {
        return Ok(denials);
    }

    let topics = filters.iter().filter(|filter| filter.resource_type == ResourceType::Topic as i8);
    let names = topics.map(|filter| Some(filter.name.clone()));
    let names: Vec<_> = names.chain(filters.is_empty().then_some(None)).collect();
    for name in names {
        denials.extend(by_resource(wait_for(admin.source_denials(name)).await?));
    }
    Ok(denials)
}

async fn find(
    admin: &Admin,
    resource_type: i8,
    name: Option<String>,
    pattern_type: i8,
) -> Result<Acls> {
    Ok(by_resource(wait_for(admin.acls(resource_type, name, pattern_type)).await?))
}

fn by_resource(found: BTreeSet<Acl>) -> Acls {
    let mut acls = Acls::new();
    for acl in found {
        let Acl { resource_type, name, pattern_type, principal, host, operation, permission } =
            acl;
        let entries = acls.entry(AclResource { resource_type, name, pattern_type }).or_default();
        entries.insert(AclEntry { principal, host, operation, permission });
    }
    acls
}

/// Adds entries to a resource.
pub async fn create(
    admin: &Admin,
    resource: &AclResource,
    entries: &BTreeSet<AclEntry>,
) -> Result<()> {
    let creations = entries.iter().map(|entry| AclCreation {
        resource_type: resource.resource_type,
        resource_name: resource.name.clone(),
        resource_pattern_type: resource.pattern_type,
        principal: entry.principal.clone(),
        host: entry.host.clone(),
        operation: entry.operation,
        permission_type: entry.permission,
    });
    let response =
        call(admin, CreateAclsRequest { creations: creations.collect(), copied_by_mirror: None })
            .await?;
    for result in &response.results {
        check_code(result.error_code, result.error_message.as_deref())?;
    }
    Ok(())
}

/// Removes these entries, or all if there are none, and returns how many were removed.
pub async fn delete(
    admin: &Admin,
    filter: &AclResource,
    entries: &BTreeSet<AclEntry>,
) -> Result<usize> {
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
    let response = call(admin, DeleteAclsRequest { filters: filters.collect() }).await?;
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
