//! Decides which names a caller may see in the problems of a mirror.

use mirror::problem::Permission;
use raft::acl::{Operation, ResourceType};

use crate::request::access::CallerAccess;

/// Whether the caller has a permission that it needs to see a name.
pub fn is_allowed(access: &CallerAccess<'_>, mirror: &str, permission: Permission<'_>) -> bool {
    let describes = |kind, name| access.allows(Operation::Describe, kind, name);
    match permission {
        Permission::AlterMirror => {
            access.allows(Operation::Alter, ResourceType::ClusterMirror, mirror)
        }
        Permission::DescribeTopic(name) => describes(ResourceType::Topic, name),
        Permission::DescribeTopicConfigs(name) => {
            access.allows(Operation::DescribeConfigs, ResourceType::Topic, name)
        }
        Permission::DescribeGroup(name) => describes(ResourceType::Group, name),
        Permission::DescribeTransactionalId(id) => describes(ResourceType::TransactionalId, id),
        Permission::DescribeCluster => access.allows_on_cluster(Operation::Describe),
        Permission::DescribeClusterConfigs => access.allows_on_cluster(Operation::DescribeConfigs),
    }
}
