//! Maps requests to the decisions of the raft crate, and its refusals to responses that the caller
//! understands. Pure: time and randomness come in [`Inputs`].

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use config::{BrokerConfig, DynamicConfig};
use net::BudgetOwner;
use protocol::Reader;
use protocol::api::{ApiKey, Request, Response};
use protocol::ids::{
    BrokerEpoch, DirectoryId, NodeId, TimestampMs, TopicId, TopicIdPartition, TopicName,
};
use protocol::messages::forward_request::TopicConfigs;
use protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerRegistrationRequest, BrokerRegistrationResponse,
    ElectLeadersRequest, ForwardRequest, ForwardResponse,
};
use raft::standby::decisions::with_consequences;
use raft::standby::reports::{with_checkpoints, with_missed_swaps};
use raft::{
    Authority, CreationArgs, Decision, ExplicitSettings, InternalTopic, MetadataImage,
    MetadataRecord, MutationAllowance, RegistrationArgs, RequestCompleted, StartArgs,
    TopicDefaults,
};

use super::requests::Decidable;
use super::standby;
use crate::error::{ActorRefusal, Error};
use crate::host::controller_client::{codec_error, mirror_sizes};

/// The inputs of a decision besides the image and the request.
#[derive(Debug, Clone)]
pub struct Inputs {
    /// The deciding node's settings.
    pub config: Arc<BrokerConfig>,
    /// The nodes that vote.
    pub voters: Vec<NodeId>,
    /// New ids, one for each topic of the request and one for an internal topic.
    pub topic_ids: Vec<TopicId>,
    /// The seed for replica placement.
    pub seed: u64,
    /// The wall time.
    pub now: TimestampMs,
    /// The broker epoch for a registration.
    pub broker_epoch: BrokerEpoch,
    /// Whether the registering broker's earlier session has not expired.
    pub session_alive: bool,
    /// The mutations that the client's quota still allows.
    pub mutations: MutationAllowance,
}

/// A request to the controller, taken out of its envelope if a broker forwarded it.
#[derive(Debug)]
pub struct IncomingRequest {
    request: Request,
    /// The envelope without its body; `None` if it was not forwarded.
    forward: Option<ForwardRequest>,
}

impl IncomingRequest {
    /// Opens the envelope.
    ///
    /// # Errors
    /// It contains no valid request.
    pub fn open(request: Request) -> Result<IncomingRequest, Error> {
        let Request::Forward(mut forward) = request else {
            return Ok(IncomingRequest { request, forward: None });
        };
        let key =
            ApiKey::from_i16(forward.api_key).filter(|key| *key != ApiKey::Forward).ok_or_else(
                || ActorRefusal::UnknownRequest("this request cannot be forwarded".to_owned()),
            )?;
        let mut reader = Reader::new(std::mem::take(&mut forward.body)).with_legal_budget();
        let request =
            Request::decode(key, forward.api_version, &mut reader).map_err(codec_error)?;
        Ok(IncomingRequest { request, forward: Some(forward) })
    }

    /// The request itself.
    pub fn request(&self) -> &Request {
        &self.request
    }

    /// The envelope that the forwarding broker added; `None` if the request was not forwarded.
    pub fn envelope(&self) -> Option<&ForwardRequest> {
        self.forward.as_ref()
    }

    /// The owner of the budget that the request is charged to.
    pub(super) fn owner(&self) -> BudgetOwner {
        let principal = self.envelope().and_then(|envelope| envelope.principal.as_deref());
        principal.map_or(BudgetOwner::Process, |name| BudgetOwner::Principal(name.into()))
    }

    /// How many new topic ids it may need: one for each of its topics, and one for an internal
    /// topic.
    pub fn topic_ids(&self) -> usize {
        1 + match &self.request {
            Request::CreateTopics(request) => request.topics.len(),
            Request::StartMirroring(request) => request.topics.len(),
            Request::PreviewMirrorStart(request) => request.topics.len(),
            other => standby::decide::new_topics(other),
        }
    }
}

/// Decides on a request.
///
/// # Errors
/// The request is not for the controller.
pub fn decide(
    image: &MetadataImage,
    incoming: &IncomingRequest,
    inputs: &Inputs,
) -> Result<Decision<Response>, Error> {
    let Some(forward) = &incoming.forward else {
        return decide_request(image, &incoming.request, inputs, &ForwardRequest::default());
    };
    let request_id = forward.request_id;
    if let Some(stored) = image.responses.get(request_id) {
        // The request was carried out before, and only the response was lost.
        let response = ForwardResponse { error_code: 0, body: Bytes::copy_from_slice(stored) };
        return Ok(Decision::unchanged(response.into()));
    }
    let Decision { mut records, response } =
        decide_request(image, &incoming.request, inputs, forward)?;
    let mut body = BytesMut::new();
    response.encode(forward.api_version, &mut body).map_err(codec_error)?;
    if !records.is_empty() && !request_id.is_nil() {
        let completed = RequestCompleted { request_id, response: body.to_vec() };
        records.push(MetadataRecord::RequestCompleted(completed));
    }
    let response = ForwardResponse { error_code: 0, body: body.freeze() };
    Ok(Decision::new(records, response.into()))
}

#[expect(clippy::too_many_lines, reason = "one flat match over all requests")]
fn decide_request(
    image: &MetadataImage,
    whole: &Request,
    inputs: &Inputs,
    forward: &ForwardRequest,
) -> Result<Decision<Response>, Error> {
    if let Some(decision) = standby::decide::decide(image, whole, inputs) {
        return Ok(decision);
    }
    let Some(request) = Decidable::of(whole) else {
        let why = format!("{:?} is not a request for the controller", whole.api_key());
        return Err(ActorRefusal::UnknownRequest(why).into());
    };
    let authority = if forward.for_mirror { Authority::Mirror } else { Authority::Client };

    let Decision { records, response } = match request {
        Decidable::BrokerRegistration(request) => {
            to_response(whole, register(image, request, inputs))
        }
        Decidable::BrokerHeartbeat(request) => to_response(whole, image.decide_heartbeat(request)),
        Decidable::AlterPartition(request) => {
            to_response(whole, image.decide_alter_partition(request))
        }
        Decidable::AllocateProducerIds(request) => {
            to_response(whole, image.decide_allocate_producer_ids(request))
        }
        Decidable::AlterUserScramCredentials(request) => {
            image.scram.decide_alter(request).map(Response::from)
        }
        Decidable::BumpLeaderEpochs(request) => {
            image.decide_bump_leader_epochs(request).map(Response::from)
        }
        Decidable::RecordMirrorAcls(request) => {
            to_response(whole, image.decide_record_mirror_acls(request))
        }
        Decidable::RecordMirrorQuotas(request) => {
            to_response(whole, image.decide_record_mirror_quotas(request))
        }
        Decidable::RecordMirrorStatus(request) => {
            to_response(whole, image.decide_record_mirror_status(request))
        }
        Decidable::RecordMirrorEvents(request) => {
            image.decide_record_mirror_events(request).map(Response::from)
        }
        Decidable::RecordMirrorStops(request) => {
            let stops = image.decide_record_mirror_stops(request, inputs.now);
            to_response(whole, stops.map(|decided| with_checkpoints(image, decided)))
        }
        Decidable::RecordSourceClusterId(request) => {
            to_response(whole, image.decide_record_source_cluster_id(request))
        }
        Decidable::CreateTopics(request) => {
            let args = CreationArgs {
                defaults: defaults(inputs),
                mirror_replication_factor: configured_factor(&inputs.config, forward),
                internal: &internal_topics(&inputs.config, forward),
                topic_ids: &inputs.topic_ids,
                seed: inputs.seed,
            };
            image.decide_create_topics(request, args, inputs.mutations).map(Response::from)
        }
        Decidable::CreateAcls(request) => image.decide_create_acls(request).map(Response::from),
        Decidable::DeleteAcls(request) => image.decide_delete_acls(request).map(Response::from),
        Decidable::DeleteTopics(request) => {
            image.decide_delete_topics(request, authority, inputs.mutations).map(Response::from)
        }
        Decidable::CreatePartitions(request) => image
            .decide_create_partitions(request, authority, inputs.seed, inputs.mutations)
            .map(Response::from),
        Decidable::IncrementalAlterConfigs(request) => image
            .decide_incremental_alter_configs(request, authority, &inputs.voters)
            .map(Into::into),
        Decidable::AlterClientQuotas(request) => {
            image.decide_alter_quotas(request).map(Into::into)
        }
        Decidable::AlterConfigs(request) => {
            image.decide_alter_configs(request, &inputs.voters).map(Response::from)
        }
        // The refusals of these two list no partitions.
        Decidable::ElectLeaders(request) => {
            let empty = ElectLeadersRequest::default().into();
            to_response(&empty, image.decide_elect_leaders(request))
        }
        Decidable::AlterPartitionReassignments(request) => {
            let empty = AlterPartitionReassignmentsRequest::default().into();
            to_response(&empty, image.decide_alter_reassignments(request))
        }
        Decidable::ListPartitionReassignments(request) => {
            Decision::unchanged(image.list_reassignments(request).into())
        }
        Decidable::UnregisterBroker(request) => {
            to_response(whole, image.decide_unregister_broker(request))
        }
        Decidable::UpdateFeatures(request) => {
            to_response(whole, image.decide_update_features(request, own_min_isr(&inputs.config)))
        }
        Decidable::CreateMirror(request) => {
            let topic = mirror_state_topic(&inputs.config, forward);
            let seed = inputs.seed;
            let topic_id = inputs.topic_ids.first().copied().unwrap_or(TopicId::ZERO);
            to_response(whole, image.decide_create_mirror(request, topic, topic_id, seed))
        }
        Decidable::DeleteMirror(request) => {
            to_response(whole, image.decide_delete_mirror(request))
        }
        Decidable::StartMirroring(request) => {
            let configs = topic_configs(&forward.topic_configs);
            let args = start_args(inputs, forward, &configs);
            to_response(whole, image.decide_start_as(authority, request, args))
        }
        Decidable::PreviewMirrorStart(request) => {
            let configs = topic_configs(&forward.topic_configs);
            let args = start_args(inputs, forward, &configs);
            to_response(whole, image.preview_mirror_start(request, args).map(Decision::unchanged))
        }
        Decidable::PreviewMirrorStop(request) => {
            to_response(whole, image.preview_mirror_stop(request).map(Decision::unchanged))
        }
        Decidable::StopMirroring(request) => {
            to_response(whole, image.decide_stop_mirror_topics(request))
        }
        Decidable::MoveMirrorGroups(request) => {
            to_response(whole, image.decide_move_mirror_groups(request))
        }
        Decidable::PauseMirrorTopics(request) => {
            to_response(whole, image.decide_pause_mirror_topics(request))
        }
        Decidable::ResumeMirrorTopics(request) => {
            to_response(whole, image.decide_resume_mirror_topics(request))
        }
    };

    Ok(Decision::new(with_consequences(image, records), response))
}

/// The `min.insync.replicas` in a controller's file, which becomes the cluster's default.
pub fn own_min_isr(config: &BrokerConfig) -> usize {
    DynamicConfig::at_start(config).topic_defaults.min_insync_replicas
}

/// The id of the log directory of a registering broker.
pub fn directory_of(registration: &BrokerRegistrationRequest) -> DirectoryId {
    DirectoryId(registration.log_dirs.first().copied().unwrap_or_default())
}

fn register(
    image: &MetadataImage,
    request: &BrokerRegistrationRequest,
    inputs: &Inputs,
) -> Result<Decision<BrokerRegistrationResponse>, raft::Error> {
    let args = RegistrationArgs {
        directory_id: directory_of(request),
        broker_epoch: inputs.broker_epoch,
        session_alive: inputs.session_alive,
    };

    let request = with_missed_swaps(image, request.clone());
    let registered = image.decide_register_broker(&request, args).inspect_err(|error| {
        // The response only has room for a code.
        tracing::warn!(%error, "a registration was refused");
    })?;

    let partitions =
        registered.records.iter().filter(|record| leaves_no_eligible(image, record)).count();
    if partitions > 0 {
        tracing::warn!(
            broker = request.broker_id,
            partitions,
            "the last eligible replica may have lost records. The last leader continues with what \
             it has. If its disk is gone, bring that back, or let another replica lead: \
             kafka-leader-election --election-type unclean"
        );
    }
    Ok(registered)
}

/// Whether a record leaves a partition with an empty ISR and an empty ELR.
fn leaves_no_eligible(image: &MetadataImage, record: &MetadataRecord) -> bool {
    let MetadataRecord::PartitionChange(change) = record else { return false };
    let id = TopicIdPartition { topic_id: change.topic_id, partition: change.partition };
    let isr = change.isr.as_ref().or(image.logs().partition(id).map(|known| &known.isr));
    isr.is_some_and(Vec::is_empty)
        && change.eligibility.as_ref().is_some_and(|eligibility| eligibility.elr.is_empty())
}

/// Converts a decision or a refusal to a response.
pub(super) fn to_response<R: Into<Response>>(
    request: &Request,
    decided: Result<Decision<R>, raft::Error>,
) -> Decision<Response> {
    match decided {
        Ok(decision) => decision.map(Into::into),
        Err(error) => Decision::unchanged(request.refused_whole(error.code(), &error.to_string())),
    }
}

fn start_args<'a>(
    inputs: &'a Inputs,
    forward: &ForwardRequest,
    configs: &'a BTreeMap<TopicName, ExplicitSettings>,
) -> StartArgs<'a> {
    StartArgs {
        replication_factor: configured_factor(&inputs.config, forward),
        topic_ids: &inputs.topic_ids,
        configs,
        seed: inputs.seed,
    }
}

fn defaults(inputs: &Inputs) -> TopicDefaults {
    TopicDefaults {
        partitions: inputs.config.num_partitions,
        replication_factor: to_factor(inputs.config.default_replication_factor),
    }
}

fn configured_factor(config: &BrokerConfig, forward: &ForwardRequest) -> Option<i16> {
    explicit_size(config, forward, "default.replication.factor").map(to_factor)
}

/// One of the [`mirror_sizes`]: the forwarding broker's, else this node's.
fn explicit_size(config: &BrokerConfig, forward: &ForwardRequest, name: &str) -> Option<i32> {
    let own = mirror_sizes(config);
    forward.sizes.iter().chain(&own).find(|size| size.name == name).map(|size| size.value.max(1))
}

fn to_factor(configured: i32) -> i16 {
    i16::try_from(configured).unwrap_or(i16::MAX)
}

/// The internal topics in which coordinators keep their state.
fn internal_topics(config: &BrokerConfig, forward: &ForwardRequest) -> [InternalTopic; 4] {
    // Any client may cause the creation of the first three, once the first broker is up. The
    // number of dedicated controllers says too little about how many will follow.
    let brokers_min =
        if config.roles.broker { brokers_expected(config, forward) } else { i16::MAX };
    let groups = &config.groups;
    let transactions = &config.transactions;
    let min_isr = explicit_size(config, forward, "transaction.state.log.min.isr");
    let share_min_isr = explicit_size(config, forward, "share.coordinator.state.topic.min.isr");
    [
        InternalTopic {
            name: raft::CONSUMER_OFFSETS,
            partitions: groups.offsets_topic_num_partitions,
            replication_factor: to_factor(groups.offsets_topic_replication_factor),
            brokers_min,
            segment_bytes: Some(groups.offsets_topic_segment_bytes),
            min_isr: None,
        },
        InternalTopic {
            name: raft::TRANSACTION_STATE,
            partitions: transactions.topic_num_partitions,
            replication_factor: to_factor(transactions.topic_replication_factor),
            brokers_min,
            segment_bytes: Some(transactions.topic_segment_bytes),
            min_isr: Some(min_isr.unwrap_or(transactions.topic_min_isr)),
        },
        InternalTopic {
            name: raft::SHARE_GROUP_STATE,
            partitions: groups.share.topic_num_partitions,
            replication_factor: to_factor(groups.share.topic_replication_factor),
            brokers_min,
            segment_bytes: Some(groups.share.topic_segment_bytes),
            min_isr: Some(share_min_isr.unwrap_or(groups.share.topic_min_isr)),
        },
        mirror_state_topic(config, forward),
    ]
}

/// How many brokers the cluster will have at least, judging by the settings.
fn brokers_expected(config: &BrokerConfig, forward: &ForwardRequest) -> i16 {
    let offsets =
        explicit_size(config, forward, "offsets.topic.replication.factor").map(to_factor);
    let controllers = config.voters.len().max(config.discovery.bootstrap_servers.len());
    let voters = i16::try_from(controllers).unwrap_or(i16::MAX);
    offsets.unwrap_or(voters).max(configured_factor(config, forward).unwrap_or(1))
}

fn mirror_state_topic(config: &BrokerConfig, forward: &ForwardRequest) -> InternalTopic {
    let size = |name, default| explicit_size(config, forward, name).unwrap_or(default);
    let replicas = size("mirror.topic.replication.factor", config.mirror.topic_replication_factor);
    InternalTopic {
        name: raft::MIRROR_STATE,
        partitions: size("mirror.topic.num.partitions", config.mirror.topic_num_partitions),
        replication_factor: to_factor(replicas),
        brokers_min: brokers_expected(config, forward),
        segment_bytes: None,
        min_isr: None,
    }
}

fn topic_configs(forwarded: &[TopicConfigs]) -> BTreeMap<TopicName, ExplicitSettings> {
    forwarded
        .iter()
        .map(|topic| {
            let settings = topic
                .configs
                .iter()
                .map(|config| (config.name.clone(), config.value.clone()))
                .collect();
            (TopicName::from(topic.topic.as_str()), settings)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use protocol::messages::create_partitions_request::CreatePartitionsTopic;
    use protocol::messages::create_topics_request::CreatableTopic;
    use protocol::messages::{
        BrokerHeartbeatRequest, BrokerRegistrationRequest, CreatePartitionsRequest,
        CreateTopicsRequest, DeleteTopicsRequest, broker_registration_request,
        delete_topics_request,
    };
    use uuid::Uuid;

    use super::*;

    /// A controller with one active broker.
    struct Controller {
        image: MetadataImage,
        ids: u128,
    }

    impl Controller {
        fn start() -> Controller {
            let mut image = MetadataImage::default();
            image
                .replay_batch(&raft::bootstrap_records("here", uuid::Uuid::from_u128(1)))
                .unwrap();
            let mut controller = Controller { image, ids: 100 };
            let listeners = vec![broker_registration_request::Listener::default()];
            let registration = BrokerRegistrationRequest {
                broker_id: 1,
                cluster_id: "here".to_owned(),
                listeners,
                features: raft::registration_features(),
                ..BrokerRegistrationRequest::default()
            };
            controller.respond(registration.into());
            let heartbeat = BrokerHeartbeatRequest {
                broker_id: 1,
                broker_epoch: 5,
                current_metadata_offset: 9,
                ..BrokerHeartbeatRequest::default()
            };
            controller.respond(heartbeat.into());
            assert!(controller.image.cluster.is_active(NodeId(1)));
            controller
        }

        /// Decides on a request and applies its records.
        fn respond(&mut self, request: Request) -> Response {
            let text = "node.id=1\nprocess.roles=broker,controller\nlog.dirs=/tmp/none\n\
                        listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0\n\
                        controller.listener.names=CONTROLLER\n\
                        controller.quorum.voters=1@127.0.0.1:9093\n";
            let properties = config::parse_properties(text).unwrap();
            let config = BrokerConfig::from_settings(properties, config::Profile::Dev).unwrap();
            self.ids += 10;
            let inputs = Inputs {
                config: Arc::new(config),
                voters: vec![NodeId(1)],
                topic_ids: (0..10).map(|n| TopicId(Uuid::from_u128(self.ids + n))).collect(),
                seed: 0,
                now: TimestampMs(0),
                broker_epoch: BrokerEpoch(5),
                session_alive: false,
                mutations: MutationAllowance::UNLIMITED,
            };
            let incoming = IncomingRequest::open(request).unwrap();
            let decision = decide(&self.image, &incoming, &inputs).unwrap();
            self.image.replay_batch(&decision.records).unwrap();
            decision.response
        }

        /// Decides on a request that a broker forwards.
        fn forwarded(&mut self, request_id: u128, request: &Request) -> Response {
            let key = request.api_key();
            let version = *key.versions().end();
            let mut body = BytesMut::new();
            request.encode(version, &mut body).unwrap();
            let forward = ForwardRequest {
                api_key: key.as_i16(),
                api_version: version,
                body: body.freeze(),
                request_id: Uuid::from_u128(request_id),
                ..ForwardRequest::default()
            };
            let Response::Forward(forwarded) = self.respond(forward.into()) else {
                panic!("a forwarded request gets a Forward response");
            };
            Response::decode(key, version, &mut Reader::new(forwarded.body)).unwrap()
        }
    }

    /// A broker resends a request if the response was lost, perhaps to a new controller that only
    /// knows of it from a snapshot.
    #[test]
    fn repeated_request_gets_its_first_response() {
        let topics =
            vec![CreatableTopic { name: "t".to_owned(), num_partitions: 1, ..Default::default() }];
        let topics = topics.into_iter().map(|t| CreatableTopic { replication_factor: 1, ..t });
        let create = CreateTopicsRequest { topics: topics.collect(), ..Default::default() };
        let growth =
            vec![CreatePartitionsTopic { name: "t".to_owned(), count: 2, assignments: None }];
        let grow = CreatePartitionsRequest { topics: growth, ..Default::default() };
        let name = Some("t".to_owned());
        let gone = vec![delete_topics_request::DeleteTopicState { name, ..Default::default() }];
        let delete = DeleteTopicsRequest { topics: gone, ..Default::default() };
        let requests: [(Request, &str); 3] = [
            (create.into(), "error_code: 36"),
            (grow.into(), "error_code: 37"),
            (delete.into(), "error_code: 3,"),
        ];

        let mut controller = Controller::start();
        for ((request, refusal), id) in requests.into_iter().zip(1..) {
            let first = controller.forwarded(id, &request);
            assert!(format!("{first:?}").contains("error_code: 0"), "{first:?}");
            let done = controller.image.clone();
            assert_eq!(controller.forwarded(id, &request), first);
            controller.image = MetadataImage::try_from(done.to_records()).unwrap();
            assert_eq!(controller.forwarded(id, &request), first);
            assert_eq!(controller.image, done, "it was applied once");

            let other = format!("{:?}", controller.forwarded(id + 100, &request));
            assert!(other.contains(refusal), "{other}");
            assert_eq!(controller.image, done, "a refusal is not stored");
        }
    }

    #[test]
    fn internal_topics_get_one_replica_only_if_no_more_brokers_are_expected() {
        let image = Controller::start().image;
        for (more, is_created) in [
            ("", true),
            ("offsets.topic.replication.factor=1", true),
            ("offsets.topic.replication.factor=3", false),
            ("controller.quorum.voters=1@a:2,2@b:2,3@c:2", false),
        ] {
            let text = format!(
                "node.id=1\nprocess.roles=broker,controller\nlisteners=PLAINTEXT://:1,C://:2\n\
                 controller.listener.names=C\ncontroller.quorum.voters=1@a:2\n{more}"
            );
            let properties = config::parse_properties(&text).unwrap();
            let config = BrokerConfig::from_settings(properties, config::Profile::Server).unwrap();
            for topic in internal_topics(&config, &ForwardRequest::default()) {
                let created = image.decide_create_internal_topic(topic, TopicId(Uuid::max()), 0);
                assert_eq!(created.is_ok(), is_created, "{} with {more}", topic.name);
            }
        }
    }

    #[test]
    fn mirror_sizes_of_the_forwarding_broker_take_precedence() {
        let config = |more: &str| {
            let text = format!(
                "node.id=1\nprocess.roles=controller\nlisteners=C://:2\n\
                 controller.listener.names=C\ncontroller.quorum.voters=1@a:2\n{more}"
            );
            let properties = config::parse_properties(&text).unwrap();
            BrokerConfig::from_settings(properties, config::Profile::Server).unwrap()
        };
        let own = config("default.replication.factor=1\nmirror.topic.num.partitions=7");
        let sizes = mirror_sizes(&config("default.replication.factor=3"));
        let forward = ForwardRequest { sizes, ..ForwardRequest::default() };
        assert_eq!(configured_factor(&own, &forward), Some(3));
        let states = mirror_state_topic(&own, &forward);
        assert_eq!((states.brokers_min, states.partitions), (3, 7));
    }
}
