//! What the caller of a request may do, by the node's settings and the cluster's ACLs. It knows no
//! API: `authorization` and a few handlers say which permissions a request needs.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use protocol::error_code::ErrorCode;
use protocol::ids::TopicName;
use raft::acl::{AclCaller, AclsImage, CLUSTER_NAME, Operation, Operations, ResourceType};
use raft::{MetadataImage, Site};

use super::context::RequestContext;
use super::listener_purpose::ListenerPurpose;
use super::session::Session;
use crate::limits::log_limit::Shortened;
use crate::runtime::login_threads::PeerKind;

/// How many topics a connection's cache holds. Further ones are looked up every time.
const CACHED_TOPICS_MAX: usize = 256;

/// A denial that keeps occurring is logged once in a period of this length.
const LOG_PERIOD_MS: i64 = 600_000;

/// How many bytes of a name distinguish denials in the log. They are hashed for each denied
/// partition.
const HASHED_BYTES_MAX: usize = 256;

/// A missing permission. It does not name the resource, whose name the caller may not know.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[error("Authorization failed: this needs {operation} on the {resource_type}.")]
pub struct Denial {
    /// The operation that is not allowed.
    pub operation: Operation,
    /// The type of the resource that it was checked on.
    pub resource_type: ResourceType,
}

impl Denial {
    /// Kafka's code. Mirrors have one of their own only in the APIs of KIP-1279.
    pub fn code(self) -> ErrorCode {
        match self.resource_type {
            ResourceType::Topic => ErrorCode::TopicAuthorizationFailed,
            ResourceType::Group => ErrorCode::GroupAuthorizationFailed,
            ResourceType::TransactionalId => ErrorCode::TransactionalIdAuthorizationFailed,
            ResourceType::Cluster | ResourceType::ClusterMirror => {
                ErrorCode::ClusterAuthorizationFailed
            }
            ResourceType::DelegationToken | ResourceType::User => {
                ErrorCode::DelegationTokenAuthorizationFailed
            }
        }
    }
}

/// A connection's permissions on the topics that it produces to or fetches from, so that those
/// requests cost the same with any number of ACLs. Valid for one version of the ACLs and one
/// login. A source's denials also depend on the state of topics, so with any of those it is valid
/// for one image.
#[derive(Debug, Default)]
pub struct AccessCache {
    acls: Weak<AclsImage>,
    image: Option<Weak<MetadataImage>>,
    session: Weak<Session>,
    topics: BTreeMap<TopicName, Operations>,
}

/// The permissions of one caller at one moment.
#[derive(Debug)]
pub struct CallerAccess<'a> {
    context: &'a RequestContext,
    policy: Policy,
}

#[derive(Debug)]
enum Policy {
    /// There is no authorizer, or the caller is a super user or this process.
    Unrestricted,
    /// The node's ACLs may be outdated, so nothing is allowed.
    NotLoaded,
    Acls {
        image: Arc<MetadataImage>,
        without_acl: Operations,
    },
}

impl RequestContext {
    /// The caller's permissions as of now.
    pub fn access(&self) -> CallerAccess<'_> {
        CallerAccess { context: self, policy: self.policy() }
    }

    /// Whether the caller claims to be a node of this cluster, and has the permission to act as
    /// one.
    pub(crate) fn is_from_node(&self) -> bool {
        self.claimed_node.is_some() && self.access().is_node()
    }

    /// Whether a request for offsets comes from a mirror. Brokers send them for no other reason.
    pub(crate) fn is_from_mirror(&self) -> bool {
        self.peer.is_some() || self.is_from_node()
    }

    fn policy(&self) -> Policy {
        let host = &self.broker.host;
        let session = &self.session;
        let Some(config) = &host.config.authorizer else { return Policy::Unrestricted };
        if session.internal || config.super_users.contains(&*session.principal) {
            return Policy::Unrestricted;
        }
        let image = if self.listener == ListenerPurpose::Controller {
            // The published image may lag behind that of a broker that forwards a request.
            if !self.broker.has_loaded_acls.load(Ordering::Acquire) {
                return Policy::NotLoaded;
            }
            host.newest_image()
        } else {
            // These listeners open only once the image has the broker's new registration.
            host.image()
        };
        let is_open = config.allow_everyone_if_no_acl_found;
        let without_acl = if is_open { Operations::ALL } else { Operations::NONE };
        Policy::Acls { image, without_acl }
    }
}

impl CallerAccess<'_> {
    /// Whether the caller may do everything.
    pub fn is_unrestricted(&self) -> bool {
        matches!(self.policy, Policy::Unrestricted)
    }

    /// Whether the caller is refused everything, because the node has not loaded the ACLs.
    pub(crate) fn awaits_acls(&self) -> bool {
        matches!(self.policy, Policy::NotLoaded)
    }

    /// The image that the permissions come from, in which topic ids are to be resolved.
    pub(crate) fn image(&self) -> Arc<MetadataImage> {
        match &self.policy {
            Policy::Acls { image, .. } => Arc::clone(image),
            Policy::Unrestricted | Policy::NotLoaded => self.context.broker.host.image(),
        }
    }

    /// Whether the caller may act as a node of this cluster.
    pub fn is_node(&self) -> bool {
        self.allows_on_cluster(Operation::ClusterAction)
    }

    pub(crate) fn peer_kind(&self) -> PeerKind {
        if self.is_node() { PeerKind::Node } else { PeerKind::Client }
    }

    /// Whether an operation is allowed. It logs nothing: for listings, and for optional
    /// permissions.
    pub fn allows(&self, operation: Operation, resource_type: ResourceType, name: &str) -> bool {
        self.operations(resource_type, name).contains(operation)
    }

    /// [`CallerAccess::allows`] for the cluster.
    pub fn allows_on_cluster(&self, operation: Operation) -> bool {
        self.allows(operation, ResourceType::Cluster, CLUSTER_NAME)
    }

    /// Whether an operation is allowed on some resource of a type, existing or not.
    pub fn allows_on_any(&self, operation: Operation, resource_type: ResourceType) -> bool {
        // No ACL has the empty name, so it stands for the resources that no ACL names.
        self.allows(operation, resource_type, "")
            || matches!(&self.policy, Policy::Acls { image, .. }
                if image.acls.allows_on_any(self.caller(), resource_type, operation))
    }

    /// Whether an operation is allowed on every resource of a type, existing or not.
    pub fn allows_on_all(&self, operation: Operation, resource_type: ResourceType) -> bool {
        self.allows_on_prefix(operation, resource_type, "")
    }

    /// Whether the operation is allowed on every resource whose name begins with `prefix`.
    pub(crate) fn allows_on_prefix(
        &self,
        operation: Operation,
        resource_type: ResourceType,
        prefix: &str,
    ) -> bool {
        let allows = |name: &str| self.allows(operation, resource_type, name);
        let image = self.image();
        let names = image.acls.names_with_prefix(resource_type, prefix);
        // The longer name stands for those that only a prefix matches.
        [prefix].into_iter().chain(names).all(|name| allows(name) && allows(&format!("{name}\0")))
    }

    /// Checks a permission that the request needs.
    ///
    /// # Errors
    /// The caller lacks it. That is logged, at a bounded rate.
    pub fn check(
        &self,
        operation: Operation,
        resource_type: ResourceType,
        name: &str,
    ) -> Result<(), Denial> {
        if self.allows(operation, resource_type, name) {
            return Ok(());
        }
        let host = &self.context.broker.host;
        let AclCaller { principal, address } = self.caller();
        let now = host.clock.now();
        let start = &name[..name.floor_char_boundary(HASHED_BYTES_MAX)];
        let cause = (principal, operation, resource_type, start, now.0 / LOG_PERIOD_MS);
        host.log_limits.denials.admit(cause, now, || {
            let is_topic_read =
                (operation, resource_type) == (Operation::Read, ResourceType::Topic);
            let note = if self.awaits_acls() {
                ": only 'super.users' get in until this node has loaded the ACLs"
            } else if is_topic_read && self.is_denied_by_source(name) {
                ": the source of its mirror has denied that"
            } else {
                ""
            };
            tracing::warn!(
                principal = ?Shortened(principal),
                %address,
                listener = %self.context.listener_name,
                "denied {operation} on {resource_type} {:?}{note}",
                Shortened(name)
            );
        });
        Err(Denial { operation, resource_type })
    }

    /// [`CallerAccess::check`] for the cluster.
    ///
    /// # Errors
    /// The caller lacks the permission.
    pub fn check_cluster(&self, operation: Operation) -> Result<(), Denial> {
        self.check(operation, ResourceType::Cluster, CLUSTER_NAME)
    }

    /// [`CallerAccess::check`] through the connection's cache, for a topic that exists.
    ///
    /// # Errors
    /// The caller lacks the permission.
    pub fn check_cached(&self, operation: Operation, topic: &TopicName) -> Result<(), Denial> {
        if self.cached(topic).is_some_and(|allowed| allowed.contains(operation)) {
            return Ok(());
        }
        self.check(operation, ResourceType::Topic, topic)
    }

    fn cached(&self, topic: &TopicName) -> Option<Operations> {
        let Policy::Acls { image, .. } = &self.policy else { return None };
        let acls = &image.acls;
        let session = &self.context.session;
        let mut cache = self.context.access_cache.as_ref()?.lock();
        let denying = Some(image).filter(|image| image.has_source_denials());
        // A weak pointer keeps its address from being reused.
        if cache.acls.as_ptr() != Arc::as_ptr(acls)
            || cache.image.as_ref().map(Weak::as_ptr) != denying.map(Arc::as_ptr)
            || cache.session.as_ptr() != Arc::as_ptr(session)
        {
            let acls = Arc::downgrade(acls);
            let session = Arc::downgrade(session);
            let image = denying.map(Arc::downgrade);
            *cache = AccessCache { acls, image, session, topics: BTreeMap::new() };
        }
        if let Some(allowed) = cache.topics.get(topic) {
            return Some(*allowed);
        }
        let allowed = self.operations(ResourceType::Topic, topic);
        if cache.topics.len() < CACHED_TOPICS_MAX {
            cache.topics.insert(topic.clone(), allowed);
        }
        Some(allowed)
    }

    /// The authorized operations for a response (KIP-430); none without DESCRIBE.
    pub fn authorized_operations(&self, resource_type: ResourceType, name: &str) -> i32 {
        let allowed = self.operations(resource_type, name);
        if allowed.contains(Operation::Describe) { allowed.bits_for(resource_type) } else { 0 }
    }

    fn operations(&self, resource_type: ResourceType, name: &str) -> Operations {
        let allowed = self.operations_by_acls(resource_type, name);
        if resource_type == ResourceType::Topic && self.is_denied_by_source(name) {
            allowed.without(Operation::Read)
        } else {
            allowed
        }
    }

    fn is_denied_by_source(&self, topic: &str) -> bool {
        matches!(&self.policy, Policy::Acls { image, .. }
            if image.is_denied_by_source(self.caller(), topic))
    }

    fn operations_by_acls(&self, resource_type: ResourceType, name: &str) -> Operations {
        match &self.policy {
            Policy::Unrestricted => Operations::ALL,
            Policy::NotLoaded => Operations::NONE,
            Policy::Acls { image, without_acl } => {
                let found = image.acls.operations(self.caller(), resource_type, name);
                let allowed = found.unwrap_or(*without_acl);
                // The source may have a denial for this topic that is not here yet.
                if resource_type == ResourceType::Topic && image.acls.is_awaited_by(name) {
                    while_awaiting_acls(image, name, allowed)
                } else {
                    allowed
                }
            }
        }
    }

    fn caller(&self) -> AclCaller<'_> {
        let session = &self.context.session;
        AclCaller { principal: &session.principal, address: session.address }
    }
}

/// Nobody may read or write a topic whose ACLs are not copied yet, or have its mirror change it at
/// the source.
fn while_awaiting_acls(image: &MetadataImage, topic: &str, allowed: Operations) -> Operations {
    let allowed = allowed.without(Operation::Read).without(Operation::Write);

    let forwarded =
        image.topics.by_name(topic).filter(|topic| topic.policy.writes == Site::Source);
    if forwarded.is_some_and(|topic| !image.is_gone_at_source(topic.id)) {
        allowed.without(Operation::Delete).without(Operation::Alter)
    } else {
        allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_nodes::TestNodes;

    #[tokio::test]
    async fn cached_permissions_replace_the_lookup_and_survive_other_metadata_changes() {
        let on = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        let mut nodes = TestNodes::start(1, on).await;
        let node = Arc::clone(nodes.node(1));
        let host = [127, 0, 0, 1].into();
        let context = RequestContext::of_client(node, ListenerPurpose::Client, "L".into(), host);
        let may_write = |topic: &str| {
            let request = context.with_request(0, None);
            request.access().check_cached(Operation::Write, &topic.into()).is_ok()
        };
        assert!((0..=CACHED_TOPICS_MAX).all(|number| !may_write(&format!("t{number}"))));
        let cache = context.access_cache.as_ref().unwrap();
        assert_eq!(cache.lock().topics.len(), CACHED_TOPICS_MAX);
        // No ACL allows this, so only the cache can.
        cache.lock().topics.insert("t0".into(), Operations::ALL);
        nodes.create("other", 1, &[1]);
        assert!(may_write("t0"));
    }
}
