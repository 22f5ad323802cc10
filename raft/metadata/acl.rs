//! Access control lists, with the semantics of Kafka's StandardAuthorizer (KIP-801). This file has
//! their vocabulary and records; the numbers are Kafka's, on the wire and in the metadata log.

pub mod closed_copies;
mod copies;
mod denials;
mod filter;
mod image;
mod moved;
mod requests;

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use mirror::acl_rules::AclName;
use protocol::ids::TopicName;
use serde::{Deserialize, Serialize};

use crate::metadata::mirror_name::MirrorName;
use crate::metadata::numbered::numbered;
pub(crate) use denials::DenialsImage;
pub use denials::{KeptDenials, MirrorDenial};
pub use image::{AclCaller, AclsImage};
pub use moved::MovedResources;

/// The mirror setting that selects the ACLs to copy.
pub const ACL_INCLUDE: &str = "mirror.acl.include";

/// The name of the only resource of type [`ResourceType::Cluster`].
pub const CLUSTER_NAME: &str = "kafka-cluster";

/// As a literal name, all resources of a type. As a host, all addresses.
const WILDCARD: &str = "*";

/// Defines an enum from rows of `number => Variant "KAFKA_NAME"`.
macro_rules! coded {
    ($(#[$doc:meta])* $name:ident { $($code:literal => $variant:ident $text:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name {
            $(#[doc = concat!("Kafka's `", $text, "`.")] $variant,)+
        }

        impl $name {
            /// Every variant.
            pub const VALUES: &[$name] = &[$($name::$variant,)+];

            /// Kafka's number.
            pub const fn code(self) -> i8 {
                match self { $($name::$variant => $code,)+ }
            }

            /// `None` for unknown numbers, and for those that only filters may use.
            pub const fn from_code(code: i8) -> Option<$name> {
                match code { $($code => Some($name::$variant),)+ _ => None }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(match self { $($name::$variant => $text,)+ })
            }
        }

        numbered!($name { $($code => $variant,)+ });
    };
}

coded! {
    /// The type of resource that an ACL protects. Mirrors are from KIP-1279.
    ResourceType {
        2 => Topic "TOPIC",
        3 => Group "GROUP",
        4 => Cluster "CLUSTER",
        5 => TransactionalId "TRANSACTIONAL_ID",
        6 => DelegationToken "DELEGATION_TOKEN",
        7 => User "USER",
        8 => ClusterMirror "CLUSTER_MIRROR",
    }
}

coded! {
    /// How an ACL's name selects resources (KIP-290).
    PatternType {
        3 => Literal "LITERAL",
        4 => Prefixed "PREFIXED",
    }
}

coded! {
    /// An operation on a resource.
    Operation {
        2 => All "ALL",
        3 => Read "READ",
        4 => Write "WRITE",
        5 => Create "CREATE",
        6 => Delete "DELETE",
        7 => Alter "ALTER",
        8 => Describe "DESCRIBE",
        9 => ClusterAction "CLUSTER_ACTION",
        10 => DescribeConfigs "DESCRIBE_CONFIGS",
        11 => AlterConfigs "ALTER_CONFIGS",
        12 => IdempotentWrite "IDEMPOTENT_WRITE",
        13 => CreateTokens "CREATE_TOKENS",
        14 => DescribeTokens "DESCRIBE_TOKENS",
        15 => TwoPhaseCommit "TWO_PHASE_COMMIT",
    }
}

coded! {
    /// Whether an ACL allows or denies. A denial overrides every permission.
    Permission {
        2 => Deny "DENY",
        3 => Allow "ALLOW",
    }
}

/// One ACL. Its fields are its identity: a cluster has no two equal ones.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Acl {
    /// The type of the resources that it applies to.
    pub resource_type: ResourceType,
    /// Whether `name` is a whole name or a prefix.
    pub pattern_type: PatternType,
    /// Never empty. The literal `*` matches every name.
    pub name: String,
    /// Type and name, such as `User:alice`. `User:*` matches everyone.
    pub principal: String,
    /// An IP address, a network in CIDR notation, or `*`. Anything else matches no caller.
    pub host: String,
    /// The operation that is allowed or denied.
    pub operation: Operation,
    /// Whether the operation is allowed or denied.
    pub permission: Permission,
}

impl Acl {
    /// The form in which a mirror selects and compares it.
    pub fn as_name(&self) -> AclName<'_> {
        AclName {
            resource_type: self.resource_type.code(),
            name: &self.name,
            pattern_type: self.pattern_type.code(),
            principal: &self.principal,
            host: &self.host,
            operation: self.operation.code(),
            permission: self.permission.code(),
        }
    }

    /// An upper bound for its size in a record or a message.
    pub fn encoded_bytes_max(&self) -> usize {
        self.name.len() + self.principal.len() + self.host.len() + 20
    }
}

/// Whether the ACL concerns one of the topics.
pub fn applies_to_any<'a>(acl: &'a Acl, topics: &BTreeSet<&'a str>) -> bool {
    first_match(acl, topics).is_some()
}

/// The first of the topics that the ACL concerns. If a name or prefix matches any, it matches the
/// first that does not sort before it.
pub fn first_match<'a>(acl: &'a Acl, topics: &BTreeSet<&'a str>) -> Option<&'a str> {
    let from = if acl.name == WILDCARD { "" } else { acl.name.as_str() };
    let first = topics.range::<&str, _>(from..).next().copied();
    first.filter(|topic| acl.resource_type == ResourceType::Topic && acl.applies_to(topic))
}

/// A mirror has copied an ACL, or has given up its claim to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorAcl {
    pub mirror: MirrorName,
    /// Created if it is missing and `is_copy` is set. This record never deletes it.
    pub acl: Acl,
    /// Whether the mirror deletes it when its source does.
    pub is_copy: bool,
}

/// Whether a new mirror topic is unreadable because its ACLs have not been copied yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicAwaitsAcls {
    pub topic: TopicName,
    /// The mirror that is to copy them; `None` once it has.
    pub mirror: Option<MirrorName>,
}

/// A set of operations. As in responses (KIP-430), each has the bit of its number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Operations(i32);

impl Operations {
    /// The empty set.
    pub const NONE: Operations = Operations(0);
    /// Every operation.
    pub const ALL: Operations = Operations(-1);

    fn of(operations: &[Operation]) -> Operations {
        Operations(operations.iter().fold(0, |bits, operation| bits | 1 << operation.code()))
    }

    /// The operations that an ACL covers. Only a permission implies further operations.
    fn covered_by(operation: Operation, permission: Permission) -> Operations {
        use Operation::*;
        match (operation, permission) {
            (All, _) => Operations::ALL,
            (Read | Write | Delete | Alter, Permission::Allow) => Self::of(&[operation, Describe]),
            (AlterConfigs, Permission::Allow) => Self::of(&[operation, DescribeConfigs]),
            (_, Permission::Allow | Permission::Deny) => Self::of(&[operation]),
        }
    }

    /// Whether `operation` is in the set.
    pub fn contains(self, operation: Operation) -> bool {
        self.0 & (1 << operation.code()) != 0
    }

    /// The set without `operation`.
    #[must_use]
    pub fn without(self, operation: Operation) -> Operations {
        Operations(self.0 & !(1 << operation.code()))
    }

    /// The bits for a response: only the operations that exist for the type of resource.
    pub fn bits_for(self, resource_type: ResourceType) -> i32 {
        use Operation::*;
        let configurable = Self::of(&[Describe, DescribeConfigs, AlterConfigs]).0;
        let existing = match resource_type {
            ResourceType::Topic => {
                configurable | Self::of(&[Read, Write, Create, Delete, Alter]).0
            }
            ResourceType::Group => configurable | Self::of(&[Read, Delete]).0,
            ResourceType::Cluster => {
                configurable | Self::of(&[Create, Alter, ClusterAction, IdempotentWrite]).0
            }
            ResourceType::ClusterMirror => configurable | Self::of(&[Create, Delete, Alter]).0,
            ResourceType::TransactionalId => Self::of(&[Describe, Write, TwoPhaseCommit]).0,
            ResourceType::DelegationToken => Self::of(&[Describe]).0,
            ResourceType::User => Self::of(&[CreateTokens, DescribeTokens]).0,
        };
        self.0 & existing
    }
}
