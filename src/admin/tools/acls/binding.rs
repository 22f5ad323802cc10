//! The parts of an ACL, with their numbers on the wire and their names in Kafka's output.
//! Resources and entries hold numbers, so that those of a newer broker can still be listed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Debug};

use clap::ValueEnum;
use client::admin::acls::{Acl, AclOperation};
use client::upper_snake_case;
use wording::text::printable;

/// The entries of each resource.
pub type Acls = BTreeMap<AclResource, BTreeSet<AclEntry>>;

/// A resource pattern, or a filter for patterns.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct AclResource {
    pub resource_type: i8,
    pub name: String,
    pub pattern_type: i8,
}

/// Who may or may not do what, and from where.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct AclEntry {
    pub principal: String,
    pub host: String,
    pub operation: i8,
    pub permission: i8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ResourceType {
    Topic = 2,
    Group = 3,
    Cluster = 4,
    TransactionalId = 5,
    DelegationToken = 6,
    User = 7,
    ClusterMirror = 8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum PatternType {
    Any = 1,
    Match = 2,
    Literal = 3,
    Prefixed = 4,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Permission {
    Deny = 2,
    Allow = 3,
}

impl ResourceType {
    /// The operations that have a meaning for it.
    pub fn operations(self) -> &'static [AclOperation] {
        use AclOperation::*;
        match self {
            ResourceType::Topic => {
                &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs, All]
            }
            ResourceType::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs, All],
            ResourceType::Cluster => &[
                Create,
                Alter,
                Describe,
                ClusterAction,
                DescribeConfigs,
                AlterConfigs,
                IdempotentWrite,
                All,
            ],
            ResourceType::TransactionalId => &[Write, Describe, TwoPhaseCommit, All],
            ResourceType::DelegationToken => &[Describe, All],
            ResourceType::User => &[CreateTokens, DescribeTokens, All],
            ResourceType::ClusterMirror => {
                &[Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs, All]
            }
        }
    }
}

/// Reads `DescribeConfigs` or `DESCRIBE_CONFIGS`, in any case.
pub fn operation(text: &str) -> Result<AclOperation, &'static str> {
    let name = text.trim().replace('_', "");
    let mut all = AclOperation::VARIANTS.into_iter();
    let found = all.find(|operation| format!("{operation:?}").eq_ignore_ascii_case(&name));
    found.ok_or("no such operation")
}

/// For example, "the ACL ALLOW User:alice READ on TOPIC orders".
pub fn summary(acl: &Acl) -> String {
    let is_prefix = acl.pattern_type == PatternType::Prefixed as i8;
    let host = if acl.host == "*" { String::new() } else { format!(" from {}", acl.host) };
    format!(
        "the ACL {} {}{host} {} on {} {}{}",
        name(acl.permission, |permission: Permission| permission as i8),
        acl.principal,
        name_among(&AclOperation::VARIANTS, acl.operation, |operation| operation as i8),
        name(acl.resource_type, |kind: ResourceType| kind as i8),
        if is_prefix { "prefix " } else { "" },
        acl.name
    )
}

/// Reads `TYPE:NAME`.
pub fn principal(text: &str) -> Result<String, &'static str> {
    text.contains(':').then(|| text.trim().to_owned()).ok_or("write TYPE:NAME, as in User:alice")
}

fn name<T: ValueEnum + Debug + Copy>(code: i8, code_of: fn(T) -> i8) -> String {
    name_among(T::value_variants(), code, code_of)
}

fn name_among<T: Debug + Copy>(variants: &[T], code: i8, code_of: fn(T) -> i8) -> String {
    let known = variants.iter().find(|variant| code_of(**variant) == code);
    known.map_or_else(|| "UNKNOWN".to_owned(), |known| upper_snake_case(&format!("{known:?}")))
}

impl fmt::Display for AclResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "ResourcePattern(resourceType={}, name={}, patternType={})",
            name(self.resource_type, |resource_type: ResourceType| resource_type as i8),
            printable(&self.name),
            name(self.pattern_type, |pattern_type: PatternType| pattern_type as i8),
        )
    }
}

impl fmt::Display for AclEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "(principal={}, host={}, operation={}, permissionType={})",
            printable(&self.principal),
            printable(&self.host),
            name_among(&AclOperation::VARIANTS, self.operation, |operation| operation as i8),
            name(self.permission, |permission: Permission| permission as i8),
        )
    }
}
