//! The commands of the scripts: each builds a request, decides, replays and prints.

use std::collections::BTreeMap;

use mirror::problem::Problem;
use protocol::ids::{
    BrokerEpoch, DirectoryId, NodeId, PartitionIndex, TimestampMs, TopicId, TopicIdPartition,
    TopicName,
};
use protocol::messages::*;
use uuid::Uuid;

use super::arguments::{Arguments, numbers, parse};
use super::{Script, log_ends, reassignments, show, standby};
use crate::metadata::cluster::RegistrationArgs;
use crate::metadata::decision::Decision;
use crate::metadata::error::Error;
use crate::metadata::features::{bootstrap_records, registration_features};
use crate::metadata::image::ExplicitSettings;
use crate::metadata::internal_topics::{CONSUMER_OFFSETS, MIRROR_STATE};
use crate::metadata::mirrors::StartArgs;
use crate::metadata::quotas::MutationAllowance;
use crate::metadata::standby::reports::{with_checkpoints, with_missed_swaps};
use crate::metadata::topics::{Authority, CreationArgs, InternalTopic, TopicDefaults};

const KEYS: [&str; 35] = [
    "logs",
    "complete",
    "report",
    "incomplete_leader",
    "keep",
    "redirect",
    "running",
    "version",
    "phase",
    "dir",
    "incarnation",
    "epoch",
    "prev",
    "without",
    "offset",
    "partitions",
    "rf",
    "assign",
    "config",
    "id",
    "as",
    "by",
    "isr",
    "leader_epoch",
    "partition_epoch",
    "epochs",
    "source",
    "include",
    "exclude",
    "pattern",
    "lme",
    "lmo",
    "state_rf",
    "seed",
    "cluster",
];

/// The offsets topic where a creation does not specify it.
const OFFSETS_TOPIC: InternalTopic = InternalTopic {
    name: CONSUMER_OFFSETS,
    partitions: 2,
    replication_factor: 3,
    brokers_min: i16::MAX,
    segment_bytes: Some(104_857_600),
    min_isr: None,
};

pub(super) fn run(script: &mut Script, line: &str) -> Vec<String> {
    let args = Arguments::new(line, &KEYS);
    match line.split_whitespace().next().expect("a command has a name") {
        "boot" => script.apply(bootstrap_records("here", uuid::Uuid::from_u128(1))),
        "brokers" => brokers(script, &args),
        "register" => register(script, &args),
        "heartbeat" => heartbeat(script, &args),
        "fence" => fence(script, &args),
        "unregister" => {
            let request = UnregisterBrokerRequest { broker_id: args.number(0) };
            let decision = script.image.decide_unregister_broker(&request);
            finish(script, decision, |_| Vec::new())
        }
        "preferred" => {
            let decision = script.image.decide_preferred_leaders(100);
            finish(script, Ok(decision), |moved| vec![format!("= {moved} moved")])
        }
        "leaderless" => {
            let decision = script.image.decide_leaderless_partitions(100);
            finish(script, Ok(decision), |changed| vec![format!("= {changed} elected")])
        }
        "log-end" => log_ends::report(script, &args),
        "survivors" => log_ends::elect_survivors(script),
        "elect" => elect(script, &args),
        "reassign" => reassignments::alter(script, &args),
        "reassignments" => reassignments::list(script, &args),
        "features" => features(script, &args),
        "create" => create(script, &args),
        "offsets-topic" => offsets_topic(script, &args),
        "delete" => delete(script, &args),
        "grow" => grow(script, &args),
        "isr" => isr(script, &args),
        "bump" => bump(script, &args),
        "alter" => alter(script, &args),
        "ids" => producer_ids(script, &args),
        "mirror" => mirror(script, &args),
        "unmirror" => unmirror(script, &args),
        "source" => source(script, &args),
        "source-id" => source_id(script, &args),
        "start" => start(script, &args),
        "stop" => stop(script, &args),
        "pause" => pause(script, &args),
        "resume" => resume(script, &args),
        "stopped" => stopped(script, &args),
        "event" => event(script, &args),
        "show" => match args.word(0) {
            "brokers" => show::brokers(&script.image),
            "topics" => show::topics(&script.image),
            "mirrors" => show::mirrors(&script.image),
            other => panic!("nothing to show of '{other}'"),
        },
        other => standby::run(script, other, &args),
    }
}

pub(super) fn finish<T>(
    script: &mut Script,
    decision: Result<Decision<T>, Error>,
    show_response: impl FnOnce(T) -> Vec<String>,
) -> Vec<String> {
    match decision {
        Err(error) => vec![refused(error.code(), &error.to_string())],
        Ok(decision) => {
            let mut lines = script.apply(decision.records);
            lines.extend(show_response(decision.response));
            lines
        }
    }
}

fn refused(code: i16, message: &str) -> String {
    format!("! {code} {message}")
}

pub(super) fn outcome(name: &str, code: i16, message: Option<&str>) -> String {
    match (code, message) {
        (0, None) => format!("= {name} ok"),
        (0, Some(note)) => format!("= {name} ok: {note}"),
        (code, message) => format!("! {name} {code} {}", message.unwrap_or("")),
    }
}

fn authority(args: &Arguments<'_>) -> Authority {
    if args.text("as") == Some("mirror") { Authority::Mirror } else { Authority::Client }
}

/// Registers brokers at epochs 100 + id and unfences them, without output.
fn brokers(script: &mut Script, args: &Arguments<'_>) -> Vec<String> {
    for word in &args.words {
        let id: i64 = parse(word);
        let epoch = 100 + id;
        run(script, &format!("register {id} dir={id} incarnation={epoch} epoch={epoch}"));
        run(script, &format!("heartbeat {id} offset={epoch}"));
    }
    Vec::new()
}

fn register(script: &mut Script, args: &Arguments<'_>) -> Vec<String> {
    let broker_epoch = args.get("epoch").expect("an epoch");
    let mut features = registration_features();
    features.retain(|feature| args.text("without") != Some(&feature.name));

    let complete = args.text("complete").into_iter().flat_map(|names| names.split(','));
    let topics = &script.image.topics;
    let id_of = |name: &str| {
        let mut swaps = topics.iter().filter_map(|topic| topic.swap.as_ref());
        let swap = swaps.find(|swap| swap.staging_name.as_str() == name);
        script.image.logs().id_of(name).or(swap.map(|swap| swap.staging_id))
    };
    let complete = complete.map(|name| broker_registration_request::CompleteTopic {
        topic_id: id_of(name).unwrap_or(TopicId::ZERO).0,
        log_incarnation: args.get("logs").unwrap_or(0),
        partitions: vec![0, 1],
    });

    let request = BrokerRegistrationRequest {
        complete_replicas: complete.collect(),
        broker_id: args.number(0),
        cluster_id: args.text("cluster").unwrap_or("here").to_owned(),
        incarnation_id: Uuid::from_u128(args.get("incarnation").expect("an incarnation")),
        listeners: vec![broker_registration_request::Listener {
            name: "PLAINTEXT".to_owned(),
            host: "localhost".to_owned(),
            port: 9092,
            security_protocol: 0,
        }],
        features,
        previous_broker_epoch: args.get("prev").unwrap_or(-1),
        ..BrokerRegistrationRequest::default()
    };
    let registration = RegistrationArgs {
        directory_id: DirectoryId(Uuid::from_u128(args.get("dir").expect("a directory"))),
        broker_epoch: BrokerEpoch(broker_epoch),
        session_alive: args.has("alive"),
    };

    let request = with_missed_swaps(&script.image, request);
    let decision = script.image.decide_register_broker(&request, registration);
    finish(script, decision, |response| vec![format!("= epoch {}", response.broker_epoch)])
}

/// `features upgrade|downgrade|unsafe|NUMBER [validate] NAME:LEVEL…`
fn features(script: &mut Script, args: &Arguments<'_>) -> Vec<String> {
    let upgrade_type = match args.word(0) {
        "upgrade" => 1,
        "downgrade" => 2,
        "unsafe" => 3,
        other => parse(other),
    };
    let update = |(name, level): (&str, &str)| update_features_request::FeatureUpdateKey {
        feature: name.to_owned(),
        max_version_level: parse(level),
        upgrade_type,
        ..Default::default()
    };
    let request = UpdateFeaturesRequest {
        feature_updates: args.words.iter().filter_map(|w| w.split_once(':')).map(update).collect(),
        validate_only: args.has("validate"),
        ..UpdateFeaturesRequest::default()
    };
    let decision = script.image.decide_update_features(&request, 2);
    finish(script, decision, |_| vec!["= ok".to_owned()])
}

/// `report=TOPIC:FAULT` and `incomplete_leader=TOPIC:EPOCH` are about the topic's first partition.
fn heartbeat(script: &mut Script, args: &Arguments<'_>) -> Vec<String> {
    let reports =
        args.text("report").and_then(|text| text.split_once(':')).map(|(name, fault)| {
            let faults =
                ["healthy", "offline", "incomplete", "damaged", "full"].into_iter().zip(0..);
            broker_heartbeat_request::ReplicaReport {
                topic_id: script.image.topics.id_of(name).unwrap_or(TopicId::ZERO).0,
                partition_index: 0,
                fault: faults.collect::<BTreeMap<_, _>>()[fault],
                ..Default::default()
            }
        });
    let leader = args.text("incomplete_leader").and_then(|text| text.split_once(':'));
    let leader = leader.map(|(name, epoch)| broker_heartbeat_request::IncompleteLeader {
        topic_id: topic_id(script, name).0,
        partition_index: 0,
        leader_epoch: epoch.parse().expect("an epoch is a number"),
    });
    let id = args.number(0);
    let known = script.image.cluster.broker(NodeId(id)).map_or(-1, |broker| broker.epoch.0);
    let request = BrokerHeartbeatRequest {
        broker_id: id,
        broker_epoch: args.get("epoch").unwrap_or(known),
        current_metadata_offset: args.get("offset").unwrap_or(i64::MAX),
        replica_reports: reports.into_iter().collect(),
        incomplete_leaders: leader.into_iter().collect(),
        want_fence: args.has("fence"),
        want_shut_down: args.has("shutdown"),
        ..BrokerHeartbeatRequest::default()
    };
    let decision = script.image.decide_heartbeat(&request);
    finish(script, decision, |r| {
        vec![format!(
            "= caught_up={} fenced={} should_shut_down={}",
            r.is_caught_up, r.is_fenced, r.should_shut_down
        )]
    })
}

fn fence(script: &mut Script, args: &Arguments<'_>) -> Vec<String> {
    let id = NodeId(args.number(0));
    let known = script.image.cluster.broker(id).map_or(BrokerEpoch::NONE, |broker| broker.epoch);
    let epoch = args.get("epoch").map_or(known, BrokerEpoch);
    let decision = script.image.decide_fence_broker(id, epoch);
    finish(script, decision, |()| Vec::new())
}

fn create(script: &mut Script, args: &Arguments<'_>) -> Vec<String> {
    let configs = args.texts("config");
    let configs = configs.iter().map(|pair| {
        let (name, value) = pair.split_once(':').expect("config=key:value");
        create_topics_request::CreatableTopicConfig {
            name: name.to_owned(),
            value: Some(value.to_owned()),
        }
    });
    let assignments = args.text("assign").unwrap_or("").split(';').filter(|p| !p.is_empty());
    let assignments = assignments.zip(0..).map(|(brokers, partition_index)| {
        create_topics_request::CreatableReplicaAssignment {
            partition_index,
            broker_ids: numbers(brokers),
        }
    });
    let topic = create_topics_request::CreatableTopic {
        name: String::new(),
        num_partitions: args.get("partitions").unwrap_or(-1),
        replication_factor: args.get("rf").unwrap_or(-1),
        assignments: assignments.collect(),
        configs: configs.collect(),
        mirror_info: args
            .get("id")
            .map(|id| create_topics_request::MirrorInfo { topic_id: Uuid::from_u128(id) }),
    };
    let names = args.words.iter().filter(|word| **word != "validate");
    let request = CreateTopicsRequest {
        topics: names
            .map(|name| create_topics_request::CreatableTopic {
                name: (*name).to_owned(),
                ..topic.clone()
            })
            .collect(),
        validate_only: args.has("validate"),
        ..CreateTopicsRequest::default()
    };
    let topic_ids = script.fresh_ids(request.topics.len());
    let creation = CreationArgs {
        defaults: TopicDefaults { partitions: 1, replication_factor: 3 },
        mirror_replication_factor: None,
        internal: &[OFFSETS_TOPIC],
        topic_ids: &topic_ids,
        seed: args.get("seed").unwrap_or(0),
    };
    let decision =
        script.image.decide_create_topics(&request, creation, MutationAllowance::UNLIMITED);
    finish(script, Ok(decision), |response| {
        let result = |t: &create_topics_response::CreatableTopicResult| {
            outcome(&t.name, t.error_code, t.error_message.as_deref())
        };
        response.topics.iter().map(result).collect()
    })
}

fn offsets_topic(script: &mut Script, args: &Arguments<'_>) -> Vec<String> {
    let topic = InternalTopic {
        partitions: args.get("partitions").unwrap_or(1),
        replication_factor: args.get("rf").unwrap_or(3),
        ..OFFSETS_TOPIC
    };
    let id = script.fresh_ids(1)[0];
    let decision = script.image.decide_create_internal_topic(topic, id, 0);
    finish(script, decision, |id| vec![format!("= id {}", show::short(id))])
}

fn delete(script: &mut Script, args: &Arguments<'_>) -> Vec<String> {
    let by_name = args.words.iter().map(|name| delete_topics_request::DeleteTopicState {
        name: Some((*name).to_owned()),
        topic_id: Uuid::nil(),
    });
    let by_id = args.texts("id");
    let by_id = by_id.iter().map(|id| delete_topics_request::DeleteTopicState {
        name: None,
        topic_id: Uuid::from_u128(parse(id)),
    });
    let request =
        DeleteTopicsRequest { topics: by_name.chain(by_id).collect(), ..Default::default() };
    let decision =
        script.image.decide_delete_topics(&request, authority(args), MutationAllowance::UNLIMITED);
    finish(script, Ok(decision), |response| {
        let result = |t: &delete_topics_response::DeletableTopicResult| {
            let name = t.name.as_deref().unwrap_or("?");
            outcome(name, t.error_code, t.error_message.as_deref())
        };
        response.responses.iter().map(result).collect()
    })
}

fn grow(script: &mut Script, args: &Arguments<'_>) -> Vec<String> {
    let assignments = args.text("assign").map(|text| {
        let lists = text.split(';').map(numbers);
        lists
            .map(|broker_ids| create_partitions_request::CreatePartitionsAssignment { broker_ids })
            .collect()
    });
    let request = CreatePartitionsRequest {
        topics: vec![create_partitions_request::CreatePartitionsTopic {
            name: args.word(0).to_owned(),
            count: args.number(1),
            assignments,
        }],
        ..CreatePartitionsRequest::default()
    };
    let authority = authority(args);
    let decision = script.image.decide_create_partitions(
        &request,
        authority,
        0,
        MutationAllowance::UNLIMITED,
    );
    finish(script, Ok(decision), |response| {
        let result = |t: &create_partitions_response::CreatePartitionsTopicResult| {
            outcome(&t.name, t.error_code, t.error_message.as_deref())
        };
        response.results.iter().map(result).collect()
    })
}

/// `elect preferred|unclean [TOPIC PARTITION…]`; without a topic, everywhere.
fn elect(script: &mut Script, args: &Arguments<'_>) -> Vec<String> {
    let listed = args.words.get(1).map(|topic| {
        let partitions = args.words[2..].iter().map(|partition| parse(partition)).collect();
        vec![elect_leaders_request::TopicPartitions { topic: (*topic).to_owned(), partitions }]
    });
    let request = ElectLeadersRequest {
        election_type: match args.word(0) {
            "preferred" => 0,
            "unclean" => 1,
            other => parse(other),
        },
        topic_partitions: listed,
        ..ElectLeadersRequest::default()
    };
    let decision = script.image.decide_elect_leaders(&request);
    finish(script, decision, |response| {
        let results = response.replica_election_results.iter().flat_map(|topic| {
            topic.partition_result.iter().map(|result| {
                let name = format!("{}-{}", topic.topic, result.partition_id);
                outcome(&name, result.error_code, result.error_message.as_deref())
            })
        });
        results.collect()
    })
}

pub(super) fn topic_id(script: &Script, name: &str) -> TopicId {
    script.image.logs().by_name(name).map_or(TopicId(Uuid::from_u128(0xffff)), |topic| topic.id)
}

fn isr(script: &mut Script, args: &Arguments<'_>) -> Vec<String> {
    let id = topic_id(script, args.word(0));
    let index = PartitionIndex(args.number(1));
    let topic = script.image.logs().by_id(id);
    let image = topic.and_then(|topic| topic.partitions.get(&index)).cloned();
    let broker: i32 = args.get("by").expect("by=broker");
    let registered =
        |id: i32| script.image.cluster.broker(NodeId(id)).map_or(-1, |broker| broker.epoch.0);

    let isr: Vec<i32> = numbers(args.text("isr").expect("isr=ids"));
    let epochs: Vec<i64> = match args.text("epochs") {
        Some(text) => numbers(text),
        None => isr.iter().map(|id| registered(*id)).collect(),
    };
    let states = isr.iter().zip(epochs).map(|(broker_id, broker_epoch)| {
        alter_partition_request::BrokerState { broker_id: *broker_id, broker_epoch }
    });

    let partition = alter_partition_request::PartitionData {
        partition_index: index.0,
        leader_epoch: args
            .get("leader_epoch")
            .unwrap_or_else(|| image.as_ref().map_or(0, |p| p.leader_epoch.0)),
        new_isr_with_epochs: states.collect(),
        partition_epoch: args
            .get("partition_epoch")
            .unwrap_or_else(|| image.as_ref().map_or(0, |p| p.partition_epoch.0)),
        ..Default::default()
    };
    let request = AlterPartitionRequest {
        broker_id: broker,
        broker_epoch: args.get("epoch").unwrap_or_else(|| registered(broker)),
        topics: vec![alter_partition_request::TopicData {
            topic_id: id.0,
            partitions: vec![partition],
        }],
    };

    let decision = script.image.decide_alter_partition(&request);
    finish(script, decision, |response| {
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        let line = |p: &alter_partition_response::PartitionData| {
            if p.error_code != 0 {
                return format!("! {}", p.error_code);
            }
            format!("= isr={:?} epoch={}/{}", p.isr, p.leader_epoch, p.partition_epoch)
        };
        partitions.map(line).collect()
    })
}

fn bump(script: &mut Script, args: &Arguments<'_>) -> Vec<String> {
    let request = BumpLeaderEpochsRequest {
        topics: vec![bump_leader_epochs_request::BumpTopic {
            topic_id: topic_id(script, args.word(0)).0,
            partitions: vec![bump_leader_epochs_request::BumpPartition {
                partition_index: args.number(1),
                min_leader_epoch: args.number(2),
            }],
        }],
    };
    let decision = script.image.decide_bump_leader_epochs(&request);
    finish(script, Ok(decision), |response| {
        let line = |t: &bump_leader_epochs_response::BumpTopicResult| {
            format!("= '{}' {}", t.topic_name, t.partitions[0].error_code)
        };
        response.topics.iter().map(line).collect()
    })
}

fn alter(script: &mut Script, args: &Arguments<'_>) -> Vec<String> {
    let resource_type = match args.word(0) {
        "topic" => 2,
        "broker" => 4,
        "mirror" => 64,
        other => parse(other),
    };
    let name = if args.word(1) == "default" { "" } else { args.word(1) };
    let entry = |word: &&str| {
        let (operation, rest) = word.split_once(':').expect("operation:key=value");
        let (key, value) = rest.split_once('=').map_or((rest, None), |(k, v)| (k, Some(v)));
        let codes = ["set", "delete", "append", "subtract"];
        let code = codes.iter().position(|known| *known == operation).unwrap_or(9);
        incremental_alter_configs_request::AlterableConfig {
            name: key.to_owned(),
            config_operation: i8::try_from(code).expect("a small number"),
            value: value.map(str::to_owned),
        }
    };
    let request = IncrementalAlterConfigsRequest {
        resources: vec![incremental_alter_configs_request::AlterConfigsResource {
            resource_type,
            resource_name: name.to_owned(),
            configs: args.words[2..].iter().map(entry).collect(),
        }],
        validate_only: false,
    };
    let decision = script.image.decide_incremental_alter_configs(&request, authority(args), &[]);
    finish(script, Ok(decision), |response| {
        let result = |r: &incremental_alter_configs_response::AlterConfigsResourceResponse| {
            outcome(&r.resource_name, r.error_code, r.error_message.as_deref())
        };
        response.responses.iter().map(result).collect()
    })
}

fn producer_ids(script: &mut Script, args: &Arguments<'_>) -> Vec<String> {
    let broker_id = args.number(0);
    let known = script.image.cluster.broker(NodeId(broker_id)).map_or(-1, |b| b.epoch.0);
    let broker_epoch = args.get("epoch").unwrap_or(known);
    let request = AllocateProducerIdsRequest { broker_id, broker_epoch };
    let decision = script.image.decide_allocate_producer_ids(&request);
    finish(script, decision, |r| {
        vec![format!("= {} ids from {}", r.producer_id_len, r.producer_id_start)]
    })
}

fn mirror(script: &mut Script, args: &Arguments<'_>) -> Vec<String> {
    let config = args.words[1..].iter().map(|word| {
        let (name, value) = word.split_once('=').map_or((*word, None), |(k, v)| (k, Some(v)));
        create_mirror_request::CreatableMirrorConfig {
            name: name.to_owned(),
            value: value.map(str::to_owned),
        }
    });
    let request = CreateMirrorRequest {
        mirror_name: args.word(0).to_owned(),
        config: config.collect(),
        source_cluster_id: args.text("source").map(str::to_owned),
    };
    let state_topic = InternalTopic {
        name: MIRROR_STATE,
        partitions: 2,
        replication_factor: args.get("state_rf").unwrap_or(3),
        brokers_min: 1,
        segment_bytes: None,
        min_isr: None,
    };
    let topic_id = TopicId(Uuid::from_u128(900));
    let decision = script.image.decide_create_mirror(&request, state_topic, topic_id, 0);
    finish(script, decision, |_| vec!["= created".to_owned()])
}

fn unmirror(script: &mut Script, args: &Arguments<'_>) -> Vec<String> {
    let request = DeleteMirrorRequest { mirror_name: args.word(0).to_owned() };
    let decision = script.image.decide_delete_mirror(&request);
    finish(script, decision, |_| vec!["= deleted".to_owned()])
}

fn source(script: &mut Script, args: &Arguments<'_>) -> Vec<String> {
    let request = RecordSourceClusterIdRequest {
        mirror: args.word(0).to_owned(),
        cluster_id: args.word(1).to_owned(),
        is_rebuilt: false,
    };
    let decision = script.image.decide_record_source_cluster_id(&request);
    finish(script, decision, |_| vec!["= known".to_owned()])
}

/// `source-id MIRROR TOPIC ID`.
fn source_id(script: &mut Script, args: &Arguments<'_>) -> Vec<String> {
    let request = RecordMirrorStatusRequest {
        mirror: args.word(0).to_owned(),
        source_topic_ids: vec![record_mirror_status_request::SourceTopicId {
            topic_id: topic_id(script, args.word(1)).0,
            source_id: Uuid::from_u128(parse(args.word(2))),
        }],
        ..Default::default()
    };
    let decision = script.image.decide_record_mirror_status(&request);
    finish(script, decision, |_| Vec::new())
}

/// `start MIRROR NAME[:ID[:PARTITIONS]]… [config=NAME:KEY:VALUE] [offset=NAME:START…]
/// [as=mirror]`.
fn start(script: &mut Script, args: &Arguments<'_>) -> Vec<String> {
    let topics = args.words[1..].iter().map(|word| {
        let mut parts = word.split(':');
        start_mirror_topics_request::StartMirrorTopic {
            topic_name: parts.next().unwrap_or_default().to_owned(),
            topic_id: Uuid::from_u128(parts.next().map_or(0, parse)),
            num_partitions: parts.next().map_or(1, parse),
        }
    });
    let request = StartMirroringRequest {
        mirror_name: args.word(0).to_owned(),
        topics: topics.collect(),
        include_patterns: args.texts("include"),
        exclude_patterns: args.texts("exclude"),
        redirect_clients: args.text("redirect").is_some(),
        running_topics: args.texts("running"),
        keep_local_records: args.text("keep").is_some(),
        copy_starts: args
            .texts("offset")
            .iter()
            .map(|text| {
                let mut parts = text.split(':');
                let name = parts.next().unwrap_or_default().to_owned();
                start_mirroring_request::CopyStart { name, offsets: parts.map(parse).collect() }
            })
            .collect(),
        ..StartMirroringRequest::default()
    };
    let mut configs: BTreeMap<TopicName, ExplicitSettings> = BTreeMap::new();
    for text in args.texts("config") {
        let parts: Vec<&str> = text.split(':').collect();
        let settings = configs.entry(TopicName::from(parts[0])).or_default();
        settings.insert(parts[1].to_owned(), parts[2].to_owned());
    }
    let topic_ids = script.fresh_ids(request.topics.len());
    let start = StartArgs {
        replication_factor: (args.text("rf") != Some("unset"))
            .then(|| args.get("rf").unwrap_or(2)),
        topic_ids: &topic_ids,
        configs: &configs,
        seed: 0,
    };
    let decision = script.image.decide_start_as(authority(args), &request, start);
    finish(script, decision, |response| {
        let result = |t: &start_mirror_topics_response::MirrorTopicResult| {
            let note = t.notes.first().map(|note| Problem::decode(note).to_string());
            outcome(&t.name, t.error_code, t.error_message.as_deref().or(note.as_deref()))
        };
        response.topics.iter().map(result).collect()
    })
}

/// The topics of a command as `NAME[:ID]`.
pub(super) fn named_topics(args: &Arguments<'_>) -> impl Iterator<Item = (Uuid, String)> {
    args.words[1..].iter().map(|word| {
        let (name, id) = word.split_once(':').unwrap_or((word, "0"));
        (Uuid::from_u128(parse(id)), name.to_owned())
    })
}

fn stop(script: &mut Script, args: &Arguments<'_>) -> Vec<String> {
    let topics = named_topics(args).map(|(topic_id, topic_name)| {
        stop_mirror_topics_request::StopMirrorTopic { topic_id, topic_name }
    });
    let request = StopMirroringRequest {
        mirror_name: args.word(0).to_owned(),
        topics: topics.collect(),
        patterns: args.texts("pattern"),
        redirect_clients: args.text("redirect").is_some(),
        ..StopMirroringRequest::default()
    };
    let decision = script.image.decide_stop_mirror_topics(&request);
    finish(script, decision, |response| {
        let result = |t: &stop_mirror_topics_response::MirrorTopicResult| {
            outcome(&t.name, t.error_code, t.error_message.as_deref())
        };
        response.topics.iter().map(result).collect()
    })
}

fn pause(script: &mut Script, args: &Arguments<'_>) -> Vec<String> {
    let topics = named_topics(args).map(|(topic_id, topic_name)| {
        pause_mirror_topics_request::PauseMirrorTopic { topic_id, topic_name }
    });
    let request = PauseMirrorTopicsRequest {
        mirror_name: args.word(0).to_owned(),
        topics: topics.collect(),
    };
    let decision = script.image.decide_pause_mirror_topics(&request);
    finish(script, decision, |response| {
        let result = |t: &pause_mirror_topics_response::MirrorTopicResult| {
            outcome(&t.name, t.error_code, t.error_message.as_deref())
        };
        response.topics.iter().map(result).collect()
    })
}

fn resume(script: &mut Script, args: &Arguments<'_>) -> Vec<String> {
    let topics = named_topics(args).map(|(topic_id, topic_name)| {
        resume_mirror_topics_request::ResumeMirrorTopic { topic_id, topic_name }
    });
    let request = ResumeMirrorTopicsRequest {
        mirror_name: args.word(0).to_owned(),
        topics: topics.collect(),
    };
    let decision = script.image.decide_resume_mirror_topics(&request);
    finish(script, decision, |response| {
        let result = |t: &resume_mirror_topics_response::MirrorTopicResult| {
            outcome(&t.name, t.error_code, t.error_message.as_deref())
        };
        response.topics.iter().map(result).collect()
    })
}

fn stopped(script: &mut Script, args: &Arguments<'_>) -> Vec<String> {
    let id = topic_id(script, args.word(1));
    let partition = args.number(2);
    let at = TopicIdPartition { topic_id: id, partition: PartitionIndex(partition) };
    let found = script.image.logs().partition(at);
    let (leader, epoch) =
        found.map_or((-1, 0), |found| (found.leader_id().0, found.leader_epoch.0));

    let request = RecordMirrorStopsRequest {
        broker_id: args.get("by").unwrap_or(leader),
        mirror: args.word(0).to_owned(),
        topics: vec![record_mirror_stops_request::StoppedTopic {
            topic_id: id.0,
            partitions: vec![record_mirror_stops_request::StoppedPartition {
                partition,
                leader_epoch: args.get("epoch").unwrap_or(epoch),
                last_mirror_epoch: args.get("lme").unwrap_or(-1),
                last_mirrored_offset: args.get("lmo").unwrap_or(-1),
                source_end: args.get("source-end").unwrap_or(-1),
                log_start: 0,
                log_end: args.get("offset").unwrap_or(-1),
            }],
        }],
    };

    let decision = script.image.decide_record_mirror_stops(&request, TimestampMs(1_000));
    let decision = decision.map(|decided| with_checkpoints(&script.image, decided));
    finish(script, decision, |response| {
        vec![format!("= {}", response.topics[0].partitions[0].error_code)]
    })
}

/// `event TOPIC KIND TIME` for partition 0.
fn event(script: &mut Script, args: &Arguments<'_>) -> Vec<String> {
    let event = record_mirror_events_request::PartitionEvent {
        topic_id: topic_id(script, args.word(0)).0,
        kind: args.number(1),
        time_ms: args.number(2),
        offset: args.get("offset").unwrap_or(-1),
        ..Default::default()
    };
    let request =
        RecordMirrorEventsRequest { broker_id: args.get("by").unwrap_or(1), events: vec![event] };
    let decision = script.image.decide_record_mirror_events(&request);
    finish(script, Ok(decision), |response| vec![format!("= {}", response.results[0].error_code)])
}
