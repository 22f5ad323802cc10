//! Asks the source whether it has one group, for a client that wants to change the group's offsets
//! here. The periodic copy cannot tell: it may not have run yet, and a paused mirror makes none.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mirror::offset_ownership::SourceGroup;
use mirror::problem::Problem;
use net::Client;
use protocol::api::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::ids::TopicId;
use protocol::messages::FindCoordinatorRequest;
use protocol::messages::move_mirror_groups_response::GroupComparison;
use protocol::messages::offset_fetch_response::OffsetFetchResponseTopics;
use raft::MetadataImage;

use super::MirrorHandle;
use super::context::MirrorContext;
use super::error::Error;
use super::offsets::{groups, owners, share_groups};
use super::source::allowance::Allowance;
use super::source::scan::metadata_request;
use crate::host::Host;

/// The client's heartbeats wait behind its commit, so this is far below any session timeout.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The first version of FindCoordinator that takes a list of keys (KIP-699).
const MANY_KEYS_VERSION: i16 = 4;

/// Looks up a group at the mirror's source. If `is_share`, its start offsets count.
pub(crate) async fn find_group(
    host: &Host,
    mirror: &MirrorHandle,
    group: &str,
    is_share: bool,
) -> SourceGroup {
    if !Box::pin(mirror.source_responds(host)).await {
        return SourceGroup::Silent;
    }
    // Clients must not multiply the attempts of a login that the source refuses.
    if !mirror.shared().is_source_usable() {
        return SourceGroup::Hidden;
    }
    let Some(client) = mirror.own_client(TIMEOUT).await else {
        return SourceGroup::Silent;
    };

    let image = host.image();
    let query = Box::pin(query(&client, &image, &mirror.shared().name, group, is_share));
    match tokio::time::timeout(TIMEOUT, query).await {
        Ok(Ok(found)) => found,
        Ok(Err(_)) | Err(_) => SourceGroup::Silent,
    }
}

/// Compares the offsets of some groups on the two clusters.
///
/// # Errors
/// Either cluster does not show all of them.
pub(crate) async fn compare_groups(
    host: &Arc<Host>,
    mirror: &MirrorHandle,
    groups: &[String],
) -> Result<Vec<GroupComparison>, Error> {
    let client = mirror.own_client(TIMEOUT).await.ok_or(Problem::Restarting)?;
    let context =
        MirrorContext { host: Arc::clone(host), shared: Arc::clone(mirror.shared()), client };
    let (mut comparisons, shares) = Box::pin(owners::compare(&context, groups)).await?;

    // The source's lists leave out the groups that the mirror's user may not see.
    let image = host.image();
    let mirrored = image.mirror_topics(context.mirror());
    let topics: BTreeMap<&str, TopicId> = mirrored.map(|topic| (&*topic.name, topic.id)).collect();
    let ids = image.by_source_id(topics.values().copied());
    for comparison in &mut comparisons {
        // Only a drain needs this, and a failback may compare very many groups.
        if comparison.has_moved {
            continue;
        }

        let group = comparison.group_id.clone();
        let is_share = shares.contains(&group);
        match Box::pin(fetch_group(&context.client, &group, is_share, &|_| true)).await? {
            Ok(found) => {
                comparison.reads_other_topics = found.iter().any(|topic| {
                    !topics.contains_key(topic.name.as_str())
                        && !ids.contains_key(&TopicId(topic.topic_id))
                        && topic.partitions.iter().any(|commit| commit.committed_offset >= 0)
                });
            }
            Err(SourceGroup::Absent) => {}
            Err(SourceGroup::Hidden) => return Err(Problem::GroupDenied { group }.into()),
            Err(SourceGroup::Present | SourceGroup::Silent) => {
                return Err(Problem::SourceOffsetsIncomplete.into());
            }
        }
    }
    Ok(comparisons)
}

async fn query(
    client: &Client,
    image: &MetadataImage,
    mirror: &str,
    group: &str,
    is_share: bool,
) -> Result<SourceGroup, Error> {
    let topics = owners::running_topics(image, mirror);
    let is_wanted = |topic: &str| topics.contains_key(topic);
    let found = match fetch_group(client, group, is_share, &is_wanted).await? {
        Ok(found) => found,
        Err(presence) => return Ok(presence),
    };

    let ids = image.by_source_id(topics.values().copied());
    let offsets = groups::mirrored(found, &topics, &ids);
    Ok(if offsets.is_empty() { SourceGroup::Absent } else { SourceGroup::Present })
}

/// A group's offsets at the source, or what the source says instead. Of a share group, only those
/// in the wanted topics are read.
async fn fetch_group(
    client: &Client,
    group: &str,
    is_share: bool,
    is_wanted: &(dyn Fn(&str) -> bool + Sync),
) -> Result<Result<Vec<OffsetFetchResponseTopics>, SourceGroup>, Error> {
    let versions = client.versions(TIMEOUT).await?;
    if is_share && versions.pick(ApiKey::DescribeShareGroupOffsets).is_none() {
        return Ok(Err(SourceGroup::Absent));
    }

    let request = if versions.pick(ApiKey::FindCoordinator) >= Some(MANY_KEYS_VERSION) {
        FindCoordinatorRequest::for_group(group)
    } else {
        FindCoordinatorRequest { key: group.to_owned(), ..Default::default() }
    };
    let response = client.ask_any(request, TIMEOUT).await?;
    let (code, broker) = match response.coordinators.first() {
        Some(coordinator) => (coordinator.error_code, coordinator.node_id),
        None => (response.error_code, response.node_id),
    };
    if code != 0 {
        return Ok(Err(presence_after(ErrorCode::from_code(code))));
    }
    // The layout of the next request depends on the versions, which only a connection shows.
    if !client.view().brokers.contains_key(&broker)
        || client.reconnecting(broker, 0).open_connection().is_none()
    {
        client.call(broker, metadata_request(Some(&[])), TIMEOUT).await?;
    }

    let names = [group.to_owned()];
    let allowance = Allowance::of(client);
    let mut fetched = if is_share {
        share_groups::fetch(client, broker, &names, is_wanted, None, &allowance).await?
    } else {
        groups::fetch(client, broker, &names, &|_| true, &allowance).await?
    };
    let Some(fetched) = fetched.pop() else { return Ok(Err(SourceGroup::Silent)) };
    let code = groups::group_code(&fetched);
    Ok(if code.is_none() { Ok(fetched.topics) } else { Err(presence_after(code)) })
}

/// What an error of the source says about a group.
fn presence_after(code: ErrorCode) -> SourceGroup {
    match code {
        ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion => SourceGroup::Absent,
        code if code.is_retriable() => SourceGroup::Silent,
        _ => SourceGroup::Hidden,
    }
}
