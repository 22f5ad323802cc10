//! Has the controller store what a coordinator has decided about a consumer, so that the next one
//! knows it too. That needs level 3 of `heliograph.version`. An entry's name says what it means:
//!
//! | Name | Meaning |
//! |---|---|
//! | a member id | its join was refused |
//! | `member:ID:TOPIC` | that member's commit in the topic was refused |
//! | `client:CLIENT:TOPIC` | the same for a consumer that uses `assign()` |
//! | `waits:CLIENT` | the client was a member, and is no trial when it joins again |
//!
//! A client is named by its address and its client id, because nothing else outlasts a connection.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use protocol::batch::crc32c;
use protocol::ids::TopicId;
use protocol::messages::RecordMirrorStatusRequest;
use protocol::messages::record_mirror_status_request::RefusedMember;
use raft::{MetadataImage, MirrorName, MirrorRefusedMember};

use crate::host::Host;
use crate::host::copied_groups::ConsumerId;
use crate::mirrors::history;
use crate::request::context::RequestContext;

/// How long this node's metadata may take to show what the controller has stored.
const SEEN_TIMEOUT: Duration = Duration::from_secs(1);

/// The limit for a group's id and an entry's name together, both of which clients invent.
const NAMES_BYTES_MAX: usize = 1_024;

pub(super) fn waiting_name(context: &RequestContext) -> String {
    format!("waits:{}", client_name(context))
}

/// What precedes the topic's id in the names of a member's refused commits, or else the client's.
pub(super) fn commit_prefix(context: &RequestContext, consumer: Option<&ConsumerId>) -> String {
    match consumer {
        Some(ConsumerId::Member(id)) => format!("member:{id}:"),
        Some(ConsumerId::Connection(_)) | None => format!("client:{}:", client_name(context)),
    }
}

fn client_name(context: &RequestContext) -> String {
    let client_id = context.client_id.as_deref().unwrap_or_default();
    format!("{}/{:08x}", context.session.address, crc32c(client_id.as_bytes()))
}

/// Whether the entry's group has not moved since.
pub(super) fn applies(host: &Host, entry: &MirrorRefusedMember) -> bool {
    host.copied_groups.still_applies(&host.image(), &entry.group, &entry.mirror, entry.move_number)
}

/// The entry with this name, if it applies.
pub(super) fn get(host: &Host, group: &str, name: &str) -> Option<MirrorRefusedMember> {
    host.image().refused_members.get(group, name).filter(|entry| applies(host, entry)).cloned()
}

/// Stores those entries that are missing, each with its topic.
pub(super) async fn add(host: &Arc<Host>, group: &str, entries: Vec<(String, TopicId)>) {
    let image = host.image();
    let mut changes = Vec::new();
    for (name, topic_id) in entries {
        let member = image.topics.by_id(topic_id).and_then(|topic| topic.mirror.as_ref());
        if let Some(member) = member
            && group.len() + name.len() <= NAMES_BYTES_MAX
            && get(host, group, &name).is_none()
        {
            changes.push(MirrorRefusedMember {
                mirror: member.mirror.clone(),
                group: group.to_owned(),
                member_id: name,
                move_number: image.group_move(&member.mirror, group).number,
                topic_id,
                is_lifted: false,
            });
        }
    }
    Box::pin(record(host, changes)).await;
}

/// Stores that the client, whose member is about to be removed, waits for its group instead of
/// being refused. Returns whether that is stored.
pub(super) async fn let_wait(context: &RequestContext, group: &str, topic: TopicId) -> bool {
    let host = &context.broker.host;
    let name = waiting_name(context);
    add(host, group, vec![(name.clone(), topic)]).await;
    get(host, group, &name).is_some()
}

/// Erases entries.
pub(super) async fn lift(host: &Arc<Host>, mut entries: Vec<MirrorRefusedMember>) {
    for entry in &mut entries {
        entry.is_lifted = true;
    }
    Box::pin(record(host, entries)).await;
}

/// Best effort: the consumer's next request tries again.
async fn record(host: &Arc<Host>, mut changes: Vec<MirrorRefusedMember>) {
    let image = host.image();
    changes.retain(|change| image.mirror_exists(&change.mirror));
    if changes.is_empty() || !image.has_mirror_ownership_formats() {
        return;
    }

    let mut by_mirror: BTreeMap<MirrorName, Vec<RefusedMember>> = BTreeMap::new();
    for change in &changes {
        by_mirror.entry(change.mirror.clone()).or_default().push(RefusedMember {
            group: change.group.clone(),
            member_id: change.member_id.clone(),
            move_number: change.move_number,
            topic_id: change.topic_id.0,
            is_lifted: change.is_lifted,
        });
    }
    for (mirror, refused_members) in by_mirror {
        let mirror = mirror.to_string();
        let status = RecordMirrorStatusRequest { mirror, refused_members, ..Default::default() };
        history::record_status(host, status).await;
    }

    let is_seen = |image: &MetadataImage| {
        changes.iter().all(|change| {
            let stored = image.refused_members.get(&change.group, &change.member_id);
            stored.map_or(change.is_lifted, |stored| stored == change)
        })
    };
    host.wait_for_image(SEEN_TIMEOUT, is_seen).await;
}
