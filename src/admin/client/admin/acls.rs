//! Lists and creates a cluster's ACLs.

use std::collections::BTreeSet;

use protocol::messages::create_acls_request::AclCreation;
use protocol::messages::{CreateAclsRequest, DescribeAclsRequest};
use serde::Serialize;

use super::Admin;
use crate::{Result, check_code};

/// In a filter, matches every type, operation or permission.
pub const ANY: i8 = 1;
/// The permission of an ACL that denies.
pub const DENY: i8 = 2;
/// The pattern type of an ACL whose name is a prefix.
pub const PREFIXED: i8 = 4;
/// Well below the number of ACLs that Kafka creates in one request.
const CREATIONS_MAX: usize = 2_000;

/// What an ACL allows or denies. The names and codes are Kafka's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum AclOperation {
    All = 2,
    Read = 3,
    Write = 4,
    Create = 5,
    Delete = 6,
    Alter = 7,
    Describe = 8,
    ClusterAction = 9,
    DescribeConfigs = 10,
    AlterConfigs = 11,
    IdempotentWrite = 12,
    CreateTokens = 13,
    DescribeTokens = 14,
    TwoPhaseCommit = 15,
}

impl AclOperation {
    pub const VARIANTS: [AclOperation; 14] = [
        AclOperation::All,
        AclOperation::Read,
        AclOperation::Write,
        AclOperation::Create,
        AclOperation::Delete,
        AclOperation::Alter,
        AclOperation::Describe,
        AclOperation::ClusterAction,
        AclOperation::DescribeConfigs,
        AclOperation::AlterConfigs,
        AclOperation::IdempotentWrite,
        AclOperation::CreateTokens,
        AclOperation::DescribeTokens,
        AclOperation::TwoPhaseCommit,
    ];

    /// Reads a set of authorized operations (KIP-430), which is negative if it is unknown.
    pub fn is_denied_by(self, bits: i32) -> bool {
        bits >= 0 && bits & (1 << self as i32) == 0
    }
}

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

impl Acl {
    /// Whether its pattern matches the name of a resource.
    pub fn applies_to(&self, name: &str) -> bool {
        if self.pattern_type == PREFIXED {
            name.starts_with(&self.name)
        } else {
            self.name == name || self.name == "*"
        }
    }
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
        self.describe_acls(filter(resource_type, name, pattern_type)).await
    }

    /// The ACLs that a mirror of this Heliograph cluster has copied from its source.
    pub async fn copied_acls(&self, mirror: &str) -> Result<BTreeSet<Acl>> {
        let copied_by_mirror = Some(mirror.to_owned());
        self.describe_acls(DescribeAclsRequest { copied_by_mirror, ..filter(ANY, None, ANY) })
            .await
    }

    /// The denials of reading that the mirrors of this Heliograph cluster apply from their
    /// sources, to one topic or to all. They are not among its ACLs.
    pub async fn source_denials(&self, topic: Option<String>) -> Result<BTreeSet<Acl>> {
        let copied_by_mirror = Some(String::new());
        self.describe_acls(DescribeAclsRequest { copied_by_mirror, ..filter(ANY, topic, ANY) })
            .await
    }

    /// Creates the ACLs that do not exist yet. Those before a failure may have been created.
    pub async fn create_acls(&self, acls: &[Acl]) -> Result<()> {
        self.send_acls(acls, None).await
    }

    /// Lets a mirror of this Heliograph cluster treat existing ACLs as copies from its source.
    pub async fn hand_over_acls(&self, mirror: &str, acls: &[Acl]) -> Result<()> {
        self.send_acls(acls, Some(mirror)).await
    }

    async fn send_acls(&self, acls: &[Acl], mirror: Option<&str>) -> Result<()> {
        for part in acls.chunks(CREATIONS_MAX) {
            let creations = part.iter().cloned().map(|acl| AclCreation {
                resource_type: acl.resource_type,
                resource_name: acl.name,
                resource_pattern_type: acl.pattern_type,
                principal: acl.principal,
                host: acl.host,
                operation: acl.operation,
                permission_type: acl.permission,
            });
            let request = CreateAclsRequest {
                creations: creations.collect(),
                copied_by_mirror: mirror.map(str::to_owned),
            };
            let response = self.send(request).await?;
            for result in response.results {
                check_code(result.error_code, result.error_message.as_deref())?;
            }
        }
        Ok(())
    }

    /// The ACLs that match a [`filter`].
    pub async fn describe_acls(&self, request: DescribeAclsRequest) -> Result<BTreeSet<Acl>> {
        let response = self.send(request).await?;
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

/// The request for all ACLs of some resources. Without a `name`, every name matches.
pub fn filter(resource_type: i8, name: Option<String>, pattern_type: i8) -> DescribeAclsRequest {
    DescribeAclsRequest {
        resource_type_filter: resource_type,
        resource_name_filter: name,
        pattern_type_filter: pattern_type,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
        copied_by_mirror: None,
    }
}
