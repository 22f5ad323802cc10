//! Keeps a consumer out of its group if a mirror's source owns all that it subscribes to. It would
//! otherwise process records and then fail to commit them, which stalls or kills most clients.

use std::collections::BTreeSet;
use std::sync::Arc;

use mirror::offset_ownership::{Applicant, Ruling, rule_on_join};
use protocol::error_code::ErrorCode;
use protocol::ids::TopicId;
use raft::MetadataImage;
use uuid::Uuid;

use super::{
    Requester, are_all_copies, is_running, partitions_of, register_consumer, remove_member, stored,
};
use crate::api::groups::GroupError;
use crate::host::Host;
use crate::host::copied_groups::{ConsumerId, JoinObjection};
use crate::request::context::RequestContext;

/// For how long a consumer goes on waiting after the source has returned, or a drain has ended. A
/// source that is failing often comes back for a moment.
const WAIT_TIMEOUT_MS: i64 = 60_000;

const REFUSED_PREFIX: &str = "refused:";

const REFUSAL_MESSAGE: &str = "This group belongs to the source of a mirror. Use another \
    group.id for a trial, or move the group with kafka-mirrors --stop --groups. If its topics \
    have been stopped meanwhile, restart this consumer.";

const RETRY_MESSAGE: &str = "This group belongs to the source of a mirror. The consumer gets its \
    partitions once the group or its topics have moved.";

/// A consumer's request to join a group, or to read other topics in it.
pub(in crate::api::groups) struct Join<'a> {
    pub group: &'a str,
    /// Empty in a classic consumer's first request.
    pub member_id: &'a str,
    pub kind: JoinKind,
    pub topics: &'a [String],
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::api::groups) enum JoinKind {
    /// A classic consumer or a streams client, or a consumer that begins at epoch 0.
    New,
    NewShare,
    /// A classic member that has an id. It has given up its partitions, or soon does.
    Rejoin,
    /// A member's heartbeat that names its topics. It keeps its partitions until it is removed.
    Heartbeat,
}

/// Whether [`check`] can object to this consumer, whatever it subscribes to.
pub(in crate::api::groups) fn may_object(
    context: &RequestContext,
    group: &str,
    member_id: &str,
) -> bool {
    let host = &context.broker.host;
    let image = host.image();
    host.copied_groups.is_selected(&image, group)
        || host.copied_groups.has_join_objections()
        || image.refused_members.get(group, member_id).is_some()
}

/// Checks a join. Most name no topic that has ever been mirrored, and cost no more than that.
pub(in crate::api::groups) async fn check(
    context: &RequestContext,
    join: Join<'_>,
) -> Result<(), GroupError> {
    let image = context.broker.host.image();
    let is_mirrored = |name: &String| {
        let topic = image.topics.by_name(name);
        topic.is_some_and(|topic| topic.was_mirrored())
    };
    if !join.topics.iter().any(is_mirrored) {
        return Ok(());
    }

    let ruling = Box::pin(rule(context, &join)).await?;
    match ruling {
        Ruling::Accept => Box::pin(note_admission(context, &join)).await,
        Ruling::Refuse => Box::pin(store_refusal(&context.broker.host, &join)).await,
        Ruling::Retry => {}
    }

    match ruling {
        Ruling::Accept => Ok(()),
        Ruling::Retry | Ruling::Refuse if join.kind == JoinKind::Heartbeat => {
            if let Some(topic) = join.topics.iter().find_map(|name| image.topics.id_of(name)) {
                Box::pin(stored::let_wait(context, join.group, topic)).await;
            }
            Box::pin(remove_member(context, join.group, join.member_id)).await?;
            Err(ErrorCode::UnknownMemberId.into())
        }
        Ruling::Retry => Err(GroupError::new(Ruling::Retry.code(), RETRY_MESSAGE)),
        Ruling::Refuse => Err(GroupError::new(Ruling::Refuse.code(), REFUSAL_MESSAGE)),
    }
}

async fn rule(context: &RequestContext, join: &Join<'_>) -> Result<Ruling, ErrorCode> {
    let host = &context.broker.host;
    let image = host.image();
    let copied_groups = &host.copied_groups;
    let consumer = if join.member_id.is_empty() {
        register_consumer(context)
    } else {
        Some(ConsumerId::Member(join.member_id.to_owned()))
    };
    let Some(consumer) = consumer else { return Ok(Ruling::Accept) };

    let partitions = partitions_of(&image, join.topics.iter().map(String::as_str));
    let topics: BTreeSet<TopicId> = partitions.iter().map(|id| id.topic_id).collect();
    let earlier = copied_groups
        .join_objection(&image, join.group, &consumer)
        .or_else(|| Some((host.clock.now(), stored_refusal(host, join)?)));
    let earlier = earlier.filter(|(_, objection)| !objection.topics.is_disjoint(&topics));
    let applicant = match &earlier {
        Some((_, objection)) if objection.ruling == Ruling::Refuse => Applicant::Refused,
        Some((time, _)) if host.clock.now().0 - time.0 < WAIT_TIMEOUT_MS => Applicant::Patient,
        _ if matches!(join.kind, JoinKind::Rejoin | JoinKind::Heartbeat) => Applicant::Patient,
        _ if stored::get(host, join.group, &stored::waiting_name(context)).is_some() => {
            Applicant::Patient
        }
        _ => Applicant::New,
    };

    if !are_all_copies(&image, &partitions) {
        let is_refused = applicant == Applicant::Refused;
        return Ok(if is_refused { Ruling::Refuse } else { Ruling::Accept });
    }

    let requester = if join.kind == JoinKind::NewShare {
        Requester::ShareMember
    } else {
        Requester::Consumer(&consumer)
    };
    let objections =
        Box::pin(super::check(context, join.group, requester, partitions.clone())).await?;
    let mut commits: Vec<Ruling> = partitions
        .iter()
        .map(|id| objections.get(id).copied().unwrap_or(Ruling::Accept))
        .collect();
    if applicant == Applicant::New
        && rule_on_join(applicant, &commits) == Ruling::Refuse
        && !is_shown_by_source(context, join.group, partitions[0].topic_id)
    {
        commits.fill(Ruling::Retry);
    }
    let ruling = rule_on_join(applicant, &commits);

    // The timeout counts from the last real reason to wait.
    let is_indulged = ruling == Ruling::Retry && !commits.contains(&Ruling::Retry);
    if !is_indulged || earlier.is_none() {
        let objection = objection(&image, join.group, ruling, topics);
        copied_groups.record_join(join.group, &consumer, objection, host.clock.now());
    }
    Ok(ruling)
}

/// Commits are also refused if the source rejects the mirror's login or hides the group. That may
/// be the very failure for which the consumers have moved, so they must not be turned away.
fn is_shown_by_source(context: &RequestContext, group: &str, topic: TopicId) -> bool {
    let host = &context.broker.host;
    let image = host.image();
    let member = image.topics.by_id(topic).and_then(|topic| topic.mirror.as_ref());
    let last =
        member.and_then(|member| host.copied_groups.last_ruling(&image, group, &member.mirror));
    // A ruling is forgotten when the mirror copies the group, which the source has then shown.
    last.is_none_or(|(_, judgement)| judgement.is_shown)
}

/// Extends the refusal of a connection to a member id. A classic consumer that is given this id is
/// recognised after it has reconnected.
pub(in crate::api::groups) fn refuse_member_id(context: &RequestContext, group: &str, id: &str) {
    let host = &context.broker.host;
    let refusal = register_consumer(context)
        .and_then(|consumer| host.copied_groups.join_objection(&host.image(), group, &consumer));
    let objection = refusal.map(|(_, objection)| objection);
    let member = ConsumerId::Member(id.to_owned());
    host.copied_groups.record_join(group, &member, objection, host.clock.now());
}

/// The member id for a classic consumer that is refused. No coordinator makes one of this form.
pub(in crate::api::groups) fn refused_member_id(fresh_id: Uuid) -> String {
    format!("{REFUSED_PREFIX}{fresh_id}")
}

pub(in crate::api::groups) fn is_refused_member_id(member_id: &str) -> bool {
    member_id.strip_prefix(REFUSED_PREFIX).is_some_and(|id| Uuid::try_parse(id).is_ok())
}

/// The refusal of a member that any coordinator has stored, unless its group has moved since.
fn stored_refusal(host: &Host, join: &Join<'_>) -> Option<JoinObjection> {
    let entry = stored::get(host, join.group, join.member_id)?;
    Some(JoinObjection {
        ruling: Ruling::Refuse,
        topics: BTreeSet::from([entry.topic_id]),
        mirror: entry.mirror,
        move_number: entry.move_number,
    })
}

/// Has the controller store a member's refusal.
async fn store_refusal(host: &Arc<Host>, join: &Join<'_>) {
    let member = ConsumerId::Member(join.member_id.to_owned());
    let refusal = host.copied_groups.join_objection(&host.image(), join.group, &member);
    if let Some(topic) = refusal.and_then(|(_, refusal)| refusal.topics.first().copied()) {
        stored::add(host, join.group, vec![(join.member_id.to_owned(), topic)]).await;
    }
}

/// Erases what is known of a consumer that can join. The refusal of one whose group has moved
/// would otherwise count again once the mirror is deleted.
async fn note_admission(context: &RequestContext, join: &Join<'_>) {
    let host = &context.broker.host;
    let image = host.image();
    let member = ConsumerId::Member(join.member_id.to_owned());
    if join.kind == JoinKind::New {
        // It begins at the stored offsets.
        host.copied_groups.forget_refusals(join.group, &member, |_| true);
    }

    let mut ended = Vec::new();
    if let Some(entry) = image.refused_members.get(join.group, join.member_id)
        && !stored::applies(host, entry)
    {
        host.copied_groups.record_join(join.group, &member, None, host.clock.now());
        ended.push(entry.clone());
    }
    if let Some(entry) = image.refused_members.get(join.group, &stored::waiting_name(context))
        && !(is_running(&image, entry.topic_id) && stored::applies(host, entry))
    {
        ended.push(entry.clone());
    }
    stored::lift(host, ended).await;
}

fn objection(
    image: &MetadataImage,
    group: &str,
    ruling: Ruling,
    topics: BTreeSet<TopicId>,
) -> Option<JoinObjection> {
    let mirror = image.topics.by_id(*topics.first()?)?.mirror.as_ref()?.mirror.clone();
    let move_number = image.group_move(&mirror, group).number;
    (ruling != Ruling::Accept).then_some(JoinObjection { ruling, topics, mirror, move_number })
}
