//! Keeps a copy from being more open than its source. The source's denials of reading are recorded
//! before a topic starts, so that it is never readable without them, and then by every sync. If
//! this cluster could not enforce them, or the source hides them, a start is refused.

use config::ListenerKind;
use mirror::acl_rules::AclRules;
use mirror::problem::Problem;
use mirror::verdict::waivers::{self, is_waived};
use net::Dialect;
use protocol::messages::record_mirror_acls_request::DenialChange;
use protocol::messages::{DescribeAclsRequest, RecordMirrorAclsRequest};
use raft::acl::{Acl, Permission, ResourceType};
use raft::{MetadataImage, TopicImage};

use super::acls;
use crate::host::Host;
use crate::mirrors::context::MirrorContext;
use crate::mirrors::error::Error;
use crate::mirrors::guard;
use crate::mirrors::source::SOURCE_TIMEOUT;
use crate::mirrors::source::scan::TopicListing;

/// Whether this cluster has no authorizer although it has users to tell apart, and its operator
/// has not accepted that all of them can read what the mirror copies.
pub(crate) fn lacks_authorizer(host: &Host, image: &MetadataImage, mirror: &str) -> bool {
    let node = &host.config;
    let mut listeners = node.listeners.iter();
    let is_shared = listeners.any(|listener| {
        listener.kind == ListenerKind::Broker
            && (config::needs_login(node, listener) || !listener.bind.is_loopback())
    });

    node.authorizer.is_none()
        && is_shared
        && !node.mirror.allows_open_listeners
        && !has_waiver(host, image, mirror, waivers::AUTHORIZER)
}

/// The developer who runs `dev --mirror-from` has chosen its users, so that needs no waiver.
fn has_waiver(host: &Host, image: &MetadataImage, mirror: &str, check: &str) -> bool {
    host.peers.neighbours().confinement_of(mirror).is_some()
        || image.mirror_config(mirror).is_ok_and(|config| is_waived(&config.check_exclude, check))
}

fn applies_denials(host: &Host, image: &MetadataImage) -> bool {
    host.config.authorizer.is_some() && image.has_mirror_ownership_formats()
}

/// Whether [`check_start`] needs the source at all.
pub(crate) fn concerns(host: &Host, mirror: &str) -> bool {
    let image = host.image();
    applies_denials(host, &image) || lacks_authorizer(host, &image, mirror)
}

/// Which topics a start is about to copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StartedTopics {
    AllNew,
    SomeExisting,
}

/// Checks that topics may start, and returns the denials that must be recorded first.
///
/// # Errors
/// Their copies would be more open than the source, or the source does not respond.
pub(crate) async fn check_start(
    context: &MirrorContext,
    topics: StartedTopics,
) -> Result<Vec<DenialChange>, Error> {
    let host = &context.host;
    let mirror = context.mirror();
    let image = host.image();
    if lacks_authorizer(host, &image, mirror) {
        return match acls::describe_matching(context, denials_on_topics()).await {
            // Only an authorizer can deny the request. A source that lacks the request, such as
            // Event Hubs, restricts access in its own way.
            Ok(_) | Err(Error::Problem(Problem::ClusterDenied | Problem::SourceAclsUnknown)) => {
                Err(Problem::StartNeedsAuthorizer.into())
            }
            Err(Error::Problem(Problem::NoSourceAuthorizer)) => Ok(Vec::new()),
            Err(error) => Err(error),
        };
    }
    if !applies_denials(host, &image) {
        return Ok(Vec::new());
    }

    // If the mirror copies ACLs, a new topic is closed until a sync has listed them.
    let stay_closed = topics == StartedTopics::AllNew && !image.acl_rules(mirror).is_empty();
    let may_start_without = stay_closed || has_waiver(host, &image, mirror, waivers::ACLS);
    let compare = |at_source: Vec<Acl>| Ok(image.denial_changes(mirror, &at_source, |_| true)?);
    match read_all(context).await.and_then(compare) {
        // Only a sync removes denials, once it knows that the source has lost no data.
        Ok(changes) => Ok(changes.into_iter().filter(|change| !change.is_removed).collect()),
        // Such a source never has any to apply, and the verdict says so.
        Err(Error::Problem(Problem::SourceAclsUnknown)) => Ok(Vec::new()),
        Err(Error::Problem(_)) if may_start_without => Ok(Vec::new()),
        Err(Error::Problem(cause)) => {
            Err(Problem::StartNeedsDenials { cause: cause.into() }.into())
        }
        Err(error @ Error::Network(_)) => Err(error),
    }
}

/// Checks that topics may start, and records the denials that they need.
///
/// # Errors
/// As [`check_start`], or the controller does not respond.
pub(crate) async fn prepare_start(
    context: &MirrorContext,
    topics: StartedTopics,
) -> Result<(), Error> {
    let additions = check_start(context, topics).await?;
    record(context, additions).await
}

/// Whether an error of [`check_start`] lasts until the operator acts.
pub(crate) fn is_refusal(error: &Error) -> bool {
    matches!(
        error,
        Error::Problem(Problem::StartNeedsAuthorizer | Problem::StartNeedsDenials { .. })
    )
}

/// Prepares the start of topics that the mirror has discovered. A mirror that is already copying
/// refuses none, and is only NOT READY: the offsets of all groups would wait for a missing topic.
pub(super) async fn prepare_discovery(context: &MirrorContext) -> Result<(), Error> {
    let image = context.host.image();
    let is_copying = image.mirror_topics(context.mirror()).any(|topic| topic.is_running());
    match prepare_start(context, StartedTopics::AllNew).await {
        Err(error) if is_copying && is_refusal(&error) => Ok(()),
        result => result,
    }
}

/// Brings the mirror's denials up to date. No error removes one.
pub(super) async fn sync(context: &MirrorContext) -> Result<(), Error> {
    let host = &context.host;
    let image = host.image();
    if !applies_denials(host, &image) {
        return Ok(());
    }

    let listing = context.shared.inventory.load_full();
    let found = read_all(context).await.and_then(|at_source| {
        Ok((changes(context, &image, &at_source, listing.as_deref())?, at_source))
    });
    let (changed, at_source) = match found {
        Err(Error::Problem(Problem::SourceAclsUnknown)) => return Ok(()),
        Err(Error::Problem(_)) if has_waiver(host, &image, context.mirror(), waivers::ACLS) => {
            return Ok(());
        }
        found => found?,
    };

    // A new denial opens nothing, so it is safe even if the source has lost data.
    let (removals, additions): (Vec<_>, Vec<_>) =
        changed.into_iter().partition(|change| change.is_removed);
    record(context, additions).await?;
    if removals.is_empty() {
        return Ok(());
    }

    // Since the topics were listed, one may have been deleted together with its denials.
    let (_, scan) = Box::pin(guard::list_source(context)).await?;
    let confirmed = changes(context, &image, &at_source, Some(&scan.listing()))?;
    let _permit = guard::permit_change(context).await?;
    record(context, confirmed).await
}

async fn record(context: &MirrorContext, denial_changes: Vec<DenialChange>) -> Result<(), Error> {
    if denial_changes.is_empty() {
        return Ok(());
    }

    let mirror = context.mirror();
    let changes = denial_changes.len();
    let request = RecordMirrorAclsRequest {
        mirror: mirror.to_owned(),
        denial_changes,
        ..RecordMirrorAclsRequest::default()
    };
    acls::submit(context, request).await?;
    tracing::info!(mirror, changes, "applied the source's denials of reading");
    Ok(())
}

/// `before` is an image from before the source is queried, so that only a denial which is older
/// than the response can be removed.
fn changes(
    context: &MirrorContext,
    before: &MetadataImage,
    at_source: &[Acl],
    listing: Option<&TopicListing>,
) -> Result<Vec<DenialChange>, Error> {
    let is_at_source = |topic: &TopicImage| {
        let listed = listing.and_then(|listing| listing.topics.get(&topic.name));
        listed.is_some_and(|listed| before.may_be_same_topic(topic.id, listed.topic_id))
    };
    Ok(before.denial_changes(context.mirror(), at_source, is_at_source)?)
}

/// The source's denials on topics.
async fn read_all(context: &MirrorContext) -> Result<Vec<Acl>, Error> {
    let mut at_source = match read(context, denials_on_topics()).await {
        Err(Error::Problem(Problem::NoSourceAuthorizer)) => Vec::new(),
        read => read?,
    };
    // The source may itself be a copy, whose denials are not among its ACLs.
    if context.client.dialect(SOURCE_TIMEOUT).await? == Dialect::Heliograph {
        let copied_by_mirror = Some(String::new());
        let inherited = DescribeAclsRequest { copied_by_mirror, ..denials_on_topics() };
        match read(context, inherited).await {
            Err(Error::Problem(Problem::NoSourceAuthorizer)) => {}
            read => at_source.extend(read?),
        }
    }

    Ok(at_source)
}

fn denials_on_topics() -> DescribeAclsRequest {
    DescribeAclsRequest {
        resource_type_filter: ResourceType::Topic.code(),
        permission_type: Permission::Deny.code(),
        ..acls::any_acl()
    }
}

async fn read(context: &MirrorContext, filter: DescribeAclsRequest) -> Result<Vec<Acl>, Error> {
    let all = AclRules::parse(&["*".to_owned()])?;
    let selection = acls::select(acls::describe_matching(context, filter).await?, &all)?;
    Ok(selection.selected.iter().filter_map(|acl| Acl::try_from(acl).ok()).collect())
}
