//! Metadata: brokers, topics, partitions and leaders as seen through the request's listener.
//! Missing topics that are requested by name may be created automatically.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use mirror::names::name_fault;
use protocol::api::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::ids::{NodeId, TopicId, TopicName};
use protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use protocol::messages::{CreateTopicsRequest, MetadataRequest, MetadataResponse};
use raft::acl::{CLUSTER_NAME, Operation, ResourceType};
use raft::{AdvertisedListener, MetadataImage, Site, TopicImage};

use super::await_topics::wait_until_served;
use super::listener_view::{ListenerView, VisiblePartition};
use crate::api::admin;
use crate::api::mirrors::reserved_topics;
use crate::coordinators::locate::automatic_topic;
use crate::request::access::{CallerAccess, Denial};
use crate::request::context::RequestContext;

/// First version that can request topics by id.
const IDS_FROM: i16 = 12;

/// First version with LISTENER_NOT_FOUND.
const LISTENER_CODE_FROM: i16 = 6;

/// In this version, the response already describes the topics that it has created. A group of
/// kafka-go asks once to assign partitions, and again to watch for new ones. It never reads a
/// topic that appears between the two, as ours always would; Kafka's usually takes longer.
const DESCRIBES_CREATED: i16 = 6;

/// How long the response waits for topics it created.
const CREATION_WAIT: Duration = Duration::from_secs(1);

/// The topics that a request selects.
#[derive(Debug, PartialEq, Eq)]
enum Selection {
    All,
    Topics(BTreeSet<TopicKey>),
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum TopicKey {
    Name(TopicName),
    Id(TopicId),
}

/// Handles a Metadata request.
pub async fn metadata(context: &RequestContext, request: MetadataRequest) -> MetadataResponse {
    let image = context.broker.host.image();
    let view = ListenerView::new(&image, &context.listener_name);
    let mut response = MetadataResponse {
        brokers: brokers(context, view),
        cluster_id: image.cluster.id().map(str::to_owned),
        controller_id: view.controller_id(context.broker.host.quorum_leader()),
        ..MetadataResponse::default()
    };
    let Some(mut selection) = selection(&request, context.version) else {
        return MetadataResponse { topics: invalid_topics(request), ..response };
    };

    // As in Kafka, an automatically created topic is still missing in this response. By the time
    // the client retries, the partition leaders know the topic too.
    let access = context.access();
    let creates = creates_topics(context, &request);
    let mut denied = Vec::new();
    if let Selection::Topics(topics) = &mut selection {
        denied.extend(
            topics.extract_if(.., |topic| check(&access, &image, topic, creates).is_err()),
        );
        if creates {
            create_missing(context, &image, topics).await;
        }
        let ids = topics.iter().filter_map(|topic| find(&image, topic)).map(|topic| topic.id);
        if let Some(demoted) = context.demoted_topic_request(ids)
            && context.broker.displaced_clients.sends_back(demoted)
        {
            // The response is complete anyway, for clients that ignore this.
            response.error_code = ErrorCode::RebootstrapRequired.code();
        }
    }

    let describes_created = creates && context.version == DESCRIBES_CREATED;
    let image = if describes_created { context.broker.host.image() } else { Arc::clone(&image) };
    let view = ListenerView::new(&image, &context.listener_name);
    let describe = |topic: &TopicImage| topic_response(context, view, topic);
    let mut topics: Vec<MetadataResponseTopic> = match selection {
        Selection::All => image
            .topics
            .iter_by_name()
            .filter(|topic| access.allows(Operation::Describe, ResourceType::Topic, &topic.name))
            .map(|topic| describe(topic))
            .collect(),
        Selection::Topics(topics) => topics
            .into_iter()
            .map(|topic| match find(&image, &topic) {
                Some(found) if creates && awaits_acls(&access, &image, found) => unknown(topic),
                Some(found) => describe(found),
                None => unknown(topic),
            })
            .collect(),
    };

    if request.include_topic_authorized_operations {
        for topic in &mut topics {
            if let Some(name) = &topic.name {
                topic.topic_authorized_operations =
                    access.authorized_operations(ResourceType::Topic, name);
            }
        }
    }
    topics.extend(denied.into_iter().map(|topic| MetadataResponseTopic {
        error_code: ErrorCode::TopicAuthorizationFailed.code(),
        is_internal: false,
        ..unknown(topic)
    }));
    response.topics = topics;
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations =
            access.authorized_operations(ResourceType::Cluster, CLUSTER_NAME);
    }
    response
}

/// Whether the missing topics that a request names are to be created.
pub(in crate::api) fn creates_topics(context: &RequestContext, request: &MetadataRequest) -> bool {
    request.allow_auto_topic_creation && context.broker.host.config.auto_create_topics_enable
}

/// Whether a new topic whose writes go to the source is closed to the caller until its ACLs are
/// copied. A producer retries while its topic is missing, but gives up if it is denied.
fn awaits_acls(access: &CallerAccess<'_>, image: &MetadataImage, topic: &TopicImage) -> bool {
    image.acls.is_awaited_by(&topic.name)
        && topic.policy.writes == Site::Source
        && !access.allows(Operation::Write, ResourceType::Topic, &topic.name)
}

/// Checks the permissions to a requested topic; `creates` says whether a missing one would be
/// created.
fn check(
    access: &CallerAccess<'_>,
    image: &MetadataImage,
    topic: &TopicKey,
    creates: bool,
) -> Result<(), Denial> {
    let found = find(image, topic);
    let name = match (found, topic) {
        (Some(found), _) => &found.name,
        (None, TopicKey::Name(name)) => name,
        (None, TopicKey::Id(_)) => return Ok(()),
    };
    access.check(Operation::Describe, ResourceType::Topic, name)?;
    if creates && found.is_none() && !access.allows_on_cluster(Operation::Create) {
        access.check(Operation::Create, ResourceType::Topic, name)?;
    }
    Ok(())
}

/// The topics that the request selects; `None` if it breaks the rules of its version.
fn selection(request: &MetadataRequest, version: i16) -> Option<Selection> {
    let Some(topics) = &request.topics else {
        return Some(Selection::All);
    };
    // Version 0 has no null: an empty list means all topics.
    if version == 0 && topics.is_empty() {
        return Some(Selection::All);
    }
    let topics = topics.iter().map(|topic| {
        let id = TopicId(topic.topic_id);
        match &topic.name {
            _ if !id.is_zero() && version >= IDS_FROM => Some(TopicKey::Id(id)),
            Some(name) if id.is_zero() => Some(TopicKey::Name(TopicName::from(name))),
            Some(_) | None => None,
        }
    });
    topics.collect::<Option<BTreeSet<TopicKey>>>().map(Selection::Topics)
}

fn invalid_topics(request: MetadataRequest) -> Vec<MetadataResponseTopic> {
    let topics = request.topics.unwrap_or_default().into_iter();
    let topics = topics.map(|topic| MetadataResponseTopic {
        error_code: ErrorCode::InvalidRequest.code(),
        name: Some(topic.name.unwrap_or_default()),
        topic_id: topic.topic_id,
        ..MetadataResponseTopic::default()
    });
    topics.collect()
}

fn find<'a>(image: &'a MetadataImage, topic: &TopicKey) -> Option<&'a Arc<TopicImage>> {
    match topic {
        TopicKey::Name(name) => image.topics.by_name(name),
        TopicKey::Id(id) => image.topics.by_id(*id),
    }
}

fn unknown(topic: TopicKey) -> MetadataResponseTopic {
    match topic {
        TopicKey::Name(name) => {
            let code = match name_fault(&name) {
                Some(_) => ErrorCode::InvalidTopicException,
                None => ErrorCode::UnknownTopicOrPartition,
            };
            MetadataResponseTopic {
                error_code: code.code(),
                is_internal: raft::is_internal(&name),
                name: Some(name.into()),
                ..MetadataResponseTopic::default()
            }
        }
        TopicKey::Id(id) => MetadataResponseTopic {
            error_code: ErrorCode::UnknownTopicId.code(),
            name: None,
            topic_id: id.0,
            ..MetadataResponseTopic::default()
        },
    }
}

fn topic_response(
    context: &RequestContext,
    view: ListenerView<'_>,
    topic: &TopicImage,
) -> MetadataResponseTopic {
    let partitions = topic.partitions.iter();
    MetadataResponseTopic {
        name: Some(topic.name.to_string()),
        topic_id: topic.id.0,
        is_internal: raft::is_internal(&topic.name),
        partitions: partitions
            .map(|(index, partition)| {
                partition_response(view.partition(*index, partition), context.version)
            })
            .collect(),
        ..MetadataResponseTopic::default()
    }
}

fn partition_response(mut partition: VisiblePartition, version: i16) -> MetadataResponsePartition {
    let mut error = match partition.error {
        ErrorCode::ListenerNotFound if version < LISTENER_CODE_FROM => {
            ErrorCode::LeaderNotAvailable
        }
        error => error,
    };
    if version == 0 {
        // Version 0 has no list of offline replicas, so they are left out.
        let offline = &partition.offline;
        let has_offline = !offline.is_empty();
        partition.replicas.retain(|replica| !offline.contains(replica));
        partition.isr.retain(|replica| !offline.contains(replica));
        if has_offline && error == ErrorCode::None {
            error = ErrorCode::ReplicaNotAvailable;
        }
    }
    MetadataResponsePartition {
        error_code: error.code(),
        partition_index: partition.index,
        leader_id: partition.leader_id,
        leader_epoch: partition.leader_epoch,
        replica_nodes: partition.replicas,
        isr_nodes: partition.isr,
        offline_replicas: partition.offline,
    }
}

/// The unfenced brokers or, if there are none, this one. librdkafka forgets the brokers that are
/// not listed and its bootstrap servers, so after an empty list it would have nobody to query.
fn brokers(context: &RequestContext, view: ListenerView<'_>) -> Vec<MetadataResponseBroker> {
    let mut brokers: Vec<_> = view
        .brokers()
        .map(|(broker, listener)| broker_entry(broker.id, listener, broker.rack.clone()))
        .collect();
    if brokers.is_empty() {
        let host = &context.broker.host;
        let advertised = context.broker.host.advertised();
        let own = advertised.iter().find(|listener| *listener.name == *context.listener_name);
        brokers.extend(
            own.map(|listener| broker_entry(host.node_id(), listener, host.config.rack.clone())),
        );
    }
    brokers
}

fn broker_entry(
    node: NodeId,
    listener: &AdvertisedListener,
    rack: Option<String>,
) -> MetadataResponseBroker {
    let host = listener.host.clone();
    let port = i32::from(listener.port);
    MetadataResponseBroker { node_id: node.0, host, port, rack }
}

/// Creates missing topics and waits briefly, so that the client finds them when it retries. Errors
/// are only logged: the client sees that the topics are still missing.
async fn create_missing(
    context: &RequestContext,
    image: &MetadataImage,
    topics: &BTreeSet<TopicKey>,
) {
    let mut missing: Vec<&TopicName> = topics
        .iter()
        .filter_map(|topic| match topic {
            TopicKey::Name(name) => Some(name),
            TopicKey::Id(_) => None,
        })
        .filter(|name| image.topics.by_name(name).is_none() && name_fault(name).is_none())
        .collect();
    if missing.is_empty() {
        return;
    }

    reserved_topics::refuse_automatic(&context.broker, image, &mut missing);
    if missing.is_empty() {
        return;
    }

    if tokio::time::timeout(CREATION_WAIT, create(context, &missing)).await.is_err() {
        tracing::debug!("topics are still being created");
    }
}

async fn create(context: &RequestContext, names: &[&TopicName]) {
    let topics = names.iter().map(|name| automatic_topic(&context.broker.host.config, name));
    let request = CreateTopicsRequest { topics: topics.collect(), ..Default::default() };
    // In the newest version, topics beyond the client's quota are refused.
    let version = *ApiKey::CreateTopics.versions().end();
    let creator = context.with_request(version, context.client_id.clone());
    let response = admin::forward(&creator, request).await;
    let mut expected = Vec::new();
    for topic in response.topics {
        match ErrorCode::from_code(topic.error_code) {
            ErrorCode::None | ErrorCode::TopicAlreadyExists => expected.push(topic.name),
            code => {
                let why = topic.error_message.unwrap_or_default();
                tracing::info!(topic = topic.name, ?code, why, "the topic was not created");
            }
        }
    }
    let seen =
        |image: &MetadataImage| expected.iter().all(|name| image.topics.by_name(name).is_some());
    context.broker.host.wait_for_image(CREATION_WAIT, seen).await;
    let names: Vec<&str> = expected.iter().map(String::as_str).collect();
    wait_until_served(&context.broker.host, &names, CREATION_WAIT).await;
}

#[cfg(test)]
mod tests {
    use protocol::messages::metadata_request::MetadataRequestTopic;

    use super::*;

    fn request(topics: Option<Vec<MetadataRequestTopic>>) -> MetadataRequest {
        MetadataRequest { topics, ..MetadataRequest::default() }
    }

    fn topic(name: Option<&str>, id: u128) -> MetadataRequestTopic {
        MetadataRequestTopic { topic_id: uuid::Uuid::from_u128(id), name: name.map(str::to_owned) }
    }

    #[test]
    fn empty_topic_list_means_all_topics_only_in_version_0() {
        assert_eq!(selection(&request(Some(Vec::new())), 0), Some(Selection::All));
        let nothing = Selection::Topics(BTreeSet::new());
        assert_eq!(selection(&request(Some(Vec::new())), 1), Some(nothing));
        assert_eq!(selection(&request(None), 1), Some(Selection::All));
    }

    #[test]
    fn topic_ids_are_accepted_from_version_12() {
        let by_id = request(Some(vec![topic(None, 7)]));
        assert_eq!(selection(&by_id, 11), None);
        let id = TopicId(uuid::Uuid::from_u128(7));
        let expected = Selection::Topics(BTreeSet::from([TopicKey::Id(id)]));
        assert_eq!(selection(&by_id, 12), Some(expected));
        assert_eq!(selection(&request(Some(vec![topic(None, 0)])), 12), None);
        assert_eq!(selection(&request(Some(vec![topic(Some("a"), 7)])), 10), None);
    }

    #[test]
    fn a_topic_is_described_once_however_often_it_is_named() {
        let twice = request(Some(vec![topic(Some("a"), 0), topic(Some("a"), 0)]));
        let Some(Selection::Topics(topics)) = selection(&twice, 12) else {
            panic!("topics are named")
        };
        assert_eq!(topics.len(), 1);
    }
}
