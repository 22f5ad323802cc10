//! Copies the ACLs that `mirror.acl.include` selects. Any error leaves the ACLs here as they are:
//! it never counts as an empty list. Unlike other steps it includes paused topics, because clients
//! still read them.

use std::collections::BTreeSet;

use mirror::acl_rules::AclRules;
use mirror::problem::Problem;
use mirror::sync_step::SyncStep;
use protocol::error_code::ErrorCode;
use protocol::ids::TopicName;
use protocol::messages::record_mirror_acls_request::SourceAcl;
use protocol::messages::{DescribeAclsRequest, DescribeAclsResponse, RecordMirrorAclsRequest};
use raft::MetadataImage;
use raft::acl::closed_copies::{lifted_denials, placeholders_for};
use raft::acl::{Acl, Permission, ResourceType};

use super::denials;
use crate::host::controller_client;
use crate::mirrors::context::{CALL_TIMEOUT, MirrorContext};
use crate::mirrors::error::Error;
use crate::mirrors::guard::{self, ChangePermit};
use crate::mirrors::offsets::owners;
use crate::mirrors::source::{self, SOURCE_TIMEOUT};
use crate::mirrors::sync_status::StepResult;

/// In a filter, the number that matches every value.
const ANY: i8 = 1;

/// Bounds the memory for a source's ACLs, whose response names each resource only once.
const SELECTED_BYTES_MAX: usize = 32 << 20;

/// The result of applying a mirror's rules to the source's ACLs.
pub(in crate::mirrors) struct AclSelection {
    pub(in crate::mirrors) selected: Vec<SourceAcl>,
    /// The denials that the rules leave out.
    omitted: Vec<Acl>,
    /// The number of ACLs that are invalid on this cluster.
    pub(in crate::mirrors) invalid: usize,
}

/// Runs the step and records its result. `source` is the outcome of checking the source's id.
pub(super) async fn sync(context: &MirrorContext, source: Result<(), &Error>) {
    let host = &context.host;
    let mirror = context.mirror();
    let status = &context.shared.syncs;
    let image = host.image();
    // The denials come first, because the ACLs make new topics readable.
    let denied = match source {
        Ok(()) => Box::pin(denials::sync(context)).await,
        Err(error) => Err(error.clone()),
    };
    if image.acl_rules(mirror).is_empty() {
        // The verdict already reports a source that is down, or that hides its ACLs.
        let is_reported = |error: &Error| {
            source.is_err() || matches!(error, Error::Problem(Problem::ClusterDenied))
        };
        return match denied {
            Err(error) if !is_reported(&error) => {
                status.record(mirror, SyncStep::Acls, host.clock.wall_time(), Err(error));
            }
            Ok(()) | Err(_) => status.remove(SyncStep::Acls),
        };
    }
    if image.has_failed_over(mirror) {
        return status.skip(SyncStep::Acls);
    }
    let copied = match (source, denied) {
        (Ok(()), Ok(())) => copy(context, &image, NewTopics::Open).await,
        // No topic is opened without its denials, but revocations must still arrive.
        (Ok(()), Err(error)) => copy(context, &image, NewTopics::KeepClosed).await.and(Err(error)),
        (Err(error), _) => Err(error.clone()),
    };
    let is_enforced = host.config.authorizer.is_some();
    let result = match (copied, image.acls.pending_topics(mirror).next()) {
        (Ok(_), _) if !is_enforced => Err(Problem::AclsNotEnforced.into()),
        (Err(error), Some(topic)) if is_enforced => Err(Problem::TopicAwaitsAcls {
            topic: topic.to_string(),
            cause: error.problem().into(),
        }
        .into()),
        (result, _) => result,
    };
    status.record(mirror, SyncStep::Acls, host.clock.wall_time(), result);
}

/// What a copy of ACLs does with the topics that wait for it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NewTopics {
    Open,
    KeepClosed,
}

/// `before` is an image from before the source is queried, so the response covers all topics that
/// wait for their ACLs in that image.
async fn copy(context: &MirrorContext, before: &MetadataImage, waiting: NewTopics) -> StepResult {
    let host = &context.host;
    let mirror = context.mirror();
    let rules = before.acl_rules(mirror);
    let selection = AclRules::parse(&rules)?;
    let AclSelection { selected: acls, omitted, invalid } =
        select(describe(context).await?, &selection)?;
    let theirs: BTreeSet<_> = acls.iter().filter_map(|acl| Acl::try_from(acl).ok()).collect();
    let new = before.acls.pending_topics(mirror).filter_map(|topic| before.topics.id_of(topic));
    let new_topics = new.filter(|_| waiting == NewTopics::Open).map(|id| id.0).collect();
    let mut request = RecordMirrorAclsRequest {
        mirror: mirror.to_owned(),
        rules,
        new_topics,
        acls,
        ..RecordMirrorAclsRequest::default()
    };
    let spared = Box::pin(spare_moved_groups(context, &theirs, &mut request)).await;
    let closing = Box::pin(keep_copies_closed(context, &theirs, &mut request)).await?;

    // The source's response may be older than an ACL that a failback has handed over meanwhile.
    let mut after = MetadataImage::clone(&host.image());
    let earlier: BTreeSet<_> = before.acls.copied_by(mirror).collect();
    let handed_over = after.acls.copied_by(mirror).filter(|acl| !earlier.contains(acl));
    request.acls.extend(handed_over.cloned().map(SourceAcl::from));

    // Most syncs find no difference, and need not occupy the controller.
    let changes = match after.decide_record_mirror_acls(&request) {
        // Valid ACLs under the current rules are only refused for their size.
        Err(_) if after.acl_rules(mirror) == request.rules => Err(Problem::TooManyAcls.into()),
        changes => changes.map_err(Error::from),
    }?;
    if !changes.records.is_empty() {
        let permit = guard::permit_change(context).await?;
        apply(context, permit, request).await?;
        tracing::info!(mirror, changes = changes.records.len(), "copied the source's ACLs");
        after.replay_batch(&changes.records)?;
    }
    spared?;

    let theirs: BTreeSet<_> =
        after.with_denials_divided(mirror, theirs.into_iter().collect()).into_iter().collect();
    let kept = after.acls.copied_by(mirror).filter(|acl| !theirs.contains(*acl));
    let kept = kept.filter(|acl| !closing.contains(*acl)).count();
    let missing = after.count_missing_denials(mirror, &theirs, &omitted);
    let selected_denials = theirs.iter().filter(|acl| {
        acl.permission == Permission::Deny && acl.resource_type == ResourceType::Topic
    });
    let late = selected_denials.filter(|acl| !after.acls.contains(acl)).count();
    let notes = [
        (missing > 0).then_some(Problem::DenialsOmitted { count: missing }),
        (late > 0).then_some(Problem::DenialsOnStoppedTopics { count: late }),
        (invalid > 0).then_some(Problem::InvalidAclsSkipped { count: invalid }),
        (kept > 0).then_some(Problem::DeletedAclsKept { count: kept }),
    ];
    Ok(Problem::several(notes.into_iter().flatten()))
}

/// Adds to the request the ACLs without which its deletions would open a copy, and returns them.
async fn keep_copies_closed(
    context: &MirrorContext,
    theirs: &BTreeSet<Acl>,
    request: &mut RecordMirrorAclsRequest,
) -> Result<BTreeSet<Acl>, Error> {
    let host = &context.host;
    let mut closing = lifted_denials(&host.image(), context.mirror(), theirs);
    if !closing.is_empty() {
        // The topics are listed after the ACLs, because both are often deleted together.
        let names: BTreeSet<_> = closing.iter().map(|acl| acl.name.as_str()).collect();
        let names: Vec<_> = names.into_iter().map(TopicName::from).collect();
        let scan = source::scan(&context.client, Some(&names), SOURCE_TIMEOUT).await?;
        let listing = scan.listing();
        let image = host.image();
        closing.retain(|denial| {
            let name = TopicName::from(denial.name.as_str());
            let topics = image.topics.id_of(&name).zip(listing.topics.get(&name));
            topics.is_none_or(|(id, listed)| !image.may_be_same_topic(id, listed.topic_id))
        });
        request.acls.extend(closing.iter().cloned().map(SourceAcl::from));
    }

    let authorizer = host.config.authorizer.as_ref();
    if authorizer.is_some_and(|authorizer| authorizer.allow_everyone_if_no_acl_found) {
        let placeholders = placeholders_for(&host.image(), request)?;
        request.acls.extend(placeholders.iter().cloned().map(SourceAcl::from));
        closing.extend(placeholders);
    }
    Ok(closing)
}

/// Names in the request the groups that have moved without a command, if their ACLs would change.
///
/// # Errors
/// Their coordinators do not respond, and the source has deleted ACLs of groups, or added denials.
/// The request then leaves those for later, and still makes all other changes.
async fn spare_moved_groups(
    context: &MirrorContext,
    theirs: &BTreeSet<Acl>,
    request: &mut RecordMirrorAclsRequest,
) -> Result<(), Error> {
    let image = context.host.image();
    let moved = image.moved_resources(context.mirror());
    let may_change =
        |acl: &Acl| acl.resource_type == ResourceType::Group && !moved.have_group_of(acl);
    let copies = image.acls.copied_by(context.mirror());
    let deleted: Vec<Acl> =
        copies.filter(|acl| may_change(acl) && !theirs.contains(*acl)).cloned().collect();
    let added = theirs.iter().filter(|acl| may_change(acl) && !image.acls.contains(acl));
    let changing: Vec<Acl> = added.chain(&deleted).cloned().collect();

    let is_permission = |acl: &Acl| acl.permission == Permission::Allow;
    match owners::moved_by_commit(context, &changing).await {
        Ok(groups) => request.moved_groups = groups,
        Err(_) if deleted.is_empty() && changing.iter().all(is_permission) => {}
        Err(error) => {
            // A permission must not arrive without the denial that limits it.
            if changing.iter().any(|acl| !is_permission(acl) && !deleted.contains(acl)) {
                let is_new = |acl: Acl| changing.contains(&acl);
                request.acls.retain(|acl| !Acl::try_from(acl).is_ok_and(is_new));
            }
            request.acls.extend(deleted.into_iter().map(SourceAcl::from));
            return Err(error);
        }
    }
    Ok(())
}

async fn apply(
    context: &MirrorContext,
    _permit: ChangePermit,
    request: RecordMirrorAclsRequest,
) -> Result<(), Error> {
    submit(context, request).await
}

pub(super) async fn submit(
    context: &MirrorContext,
    request: RecordMirrorAclsRequest,
) -> Result<(), Error> {
    let response = controller_client::ask(&context.host, request, CALL_TIMEOUT).await?;
    if response.error_code != 0 {
        let message = response.error_message.unwrap_or_default();
        return Err(Problem::CommandRefused { message }.into());
    }

    Ok(())
}

pub(in crate::mirrors) async fn describe(
    context: &MirrorContext,
) -> Result<DescribeAclsResponse, Error> {
    describe_matching(context, any_acl()).await
}

pub(super) fn any_acl() -> DescribeAclsRequest {
    DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
        copied_by_mirror: None,
    }
}

pub(super) async fn describe_matching(
    context: &MirrorContext,
    filter: DescribeAclsRequest,
) -> Result<DescribeAclsResponse, Error> {
    let response = match context.client.ask_any(filter, SOURCE_TIMEOUT).await {
        Err(net::Error::Unsupported { .. }) => return Err(Problem::SourceAclsUnknown.into()),
        response => response?,
    };
    match ErrorCode::from_code(response.error_code) {
        ErrorCode::None => Ok(response),
        ErrorCode::UnsupportedVersion => Err(Problem::SourceAclsUnknown.into()),
        ErrorCode::SecurityDisabled => Err(Problem::NoSourceAuthorizer.into()),
        ErrorCode::ClusterAuthorizationFailed => Err(Problem::ClusterDenied.into()),
        code => Err(Problem::AclsNotListed { code }.into()),
    }
}

/// Applies a mirror's rules to the source's ACLs.
pub(in crate::mirrors) fn select(
    response: DescribeAclsResponse,
    rules: &AclRules,
) -> Result<AclSelection, Error> {
    let mut selected = Vec::new();
    let mut invalid = 0;
    let mut bytes = 0;
    let mut omitted = Vec::new();
    let mut omitted_bytes = 0;
    for resource in response.resources {
        for entry in resource.acls {
            let theirs = SourceAcl {
                resource_type: resource.resource_type,
                resource_name: resource.resource_name.clone(),
                pattern_type: resource.pattern_type,
                principal: entry.principal,
                host: entry.host,
                operation: entry.operation,
                permission_type: entry.permission_type,
            };
            match Acl::try_from(&theirs) {
                Ok(acl) if rules.select(acl.as_name()) => {
                    bytes += acl.encoded_bytes_max();
                    selected.push(theirs);
                }
                Ok(acl)
                    if acl.permission == Permission::Deny
                        && omitted_bytes < SELECTED_BYTES_MAX =>
                {
                    omitted_bytes += acl.encoded_bytes_max();
                    omitted.push(acl);
                }
                Ok(_) => {}
                Err(_) => invalid += 1,
            }
            if bytes > SELECTED_BYTES_MAX {
                return Err(Problem::TooManyAcls.into());
            }
        }
    }
    Ok(AclSelection { selected, omitted, invalid })
}
