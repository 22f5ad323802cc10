//! Requests for every API, each with the permissions that it needs. The permissions are written
//! down here independently of the API table. Requests can be repeated, except where they delete a
//! topic.

use protocol::api::{ApiKey, Request};
use protocol::batch::BatchBuilder;
use protocol::ids::{TimestampMs, TopicId};
use protocol::messages::*;
use raft::acl::Operation::{self, *};
use raft::acl::ResourceType::{self, *};

use super::{GROUP, MIRROR, TOPIC, build, each};
use crate::mirroring::commands;

pub type Grant = (ResourceType, Operation);

/// What a request is made from.
pub struct Inputs {
    pub version: i16,
    /// Existing topics. The matrix grants permissions only on the first topic and the first group.
    pub topics: Vec<(String, TopicId)>,
    pub groups: Vec<String>,
}

pub struct Case {
    pub needs: Vec<Grant>,
    /// In a listing, the name that is left out in place of an error.
    pub hides: Option<&'static str>,
    pub to_controller: bool,
    pub request: Request,
}

pub fn case(needs: &[Grant], request: impl Into<Request>) -> Case {
    Case { needs: needs.to_vec(), hides: None, to_controller: false, request: request.into() }
}

pub fn listing(name: &'static str, needs: &[Grant], request: impl Into<Request>) -> Case {
    Case { hides: Some(name), ..case(needs, request) }
}

/// The cases of one version of an API.
pub fn cases(api: ApiKey, of: &Inputs) -> Vec<Case> {
    let areas = [
        records,
        offsets,
        topics,
        metadata,
        groups,
        consumers,
        share_and_streams_members,
        commits,
        start_offsets,
        configs,
        cluster,
        mirrors,
        mirror_extensions,
        nodes,
    ];
    let all = areas.into_iter().flat_map(|area| area(of)).chain(super::transactions::cases(of));
    all.chain(super::shares::cases(of)).filter(|case| case.request.api_key() == api).collect()
}

/// A resource that the matrix's ACLs match, but that does not exist.
pub fn missing(prefix: &str) -> String {
    format!("{prefix}-missing")
}

fn records(of: &Inputs) -> Vec<Case> {
    let mut batch = BatchBuilder::new();
    batch.append(TimestampMs(1), None, Some(b"a record"), &[]);
    let batch = batch.build();
    let produce = |topics: &[(String, TopicId)]| {
        build(|request: &mut ProduceRequest| {
            (request.acks, request.timeout_ms) = (1, 30_000);
            each(&mut request.topic_data, topics, |topic, (name, id)| {
                (topic.name, topic.topic_id) = (name.clone(), id.0);
                each(&mut topic.partition_data, [batch.clone()], |partition, batch| {
                    partition.records = Some(batch)
                });
            });
        })
    };
    let fetch = |topics: &[(String, TopicId)]| {
        build(|request: &mut FetchRequest| {
            each(&mut request.topics, topics, |topic, (name, id)| {
                (topic.topic, topic.topic_id) = (name.clone(), id.0);
                topic.partitions.push(Default::default());
            });
        })
    };
    let mut as_follower = fetch(&of.topics[..1]);
    as_follower.topics[0].partitions[0].partition = 9;
    match of.version {
        ..15 => as_follower.replica_id = 1,
        _ => as_follower.replica_state.replica_id = 1,
    }
    let init = || InitProducerIdRequest { transactional_id: None, ..Default::default() };
    let mut cases = vec![
        case(&[(Topic, Write)], produce(&of.topics)),
        case(&[(Topic, Read)], fetch(&of.topics)),
        case(&[(Cluster, ClusterAction)], as_follower),
        case(&[(Topic, Write)], init()),
        case(&[(Cluster, IdempotentWrite)], init()),
    ];
    if of.version < 13 {
        let unknown = [(missing(TOPIC), TopicId::ZERO)];
        cases.push(case(&[(Topic, Write)], produce(&unknown)));
        cases.push(case(&[(Topic, Read)], fetch(&unknown)));
    }
    cases
}

fn offsets(of: &Inputs) -> Vec<Case> {
    let list = build(|request: &mut ListOffsetsRequest| {
        request.replica_id = -1;
        each(&mut request.topics, &of.topics, |topic, (name, _)| {
            topic.name = name.clone();
            each(&mut topic.partitions, [-1], |partition, latest| partition.timestamp = latest);
        });
    });
    let epochs = |topics: &[(String, TopicId)]| {
        build(|request: &mut OffsetForLeaderEpochRequest| {
            each(&mut request.topics, topics, |topic, (name, _)| {
                (topic.topic, topic.partitions) = (name.clone(), vec![Default::default()]);
            });
        })
    };
    let delete = build(|request: &mut DeleteRecordsRequest| {
        request.timeout_ms = 30_000;
        each(&mut request.topics, &of.topics, |topic, (name, _)| {
            (topic.name, topic.partitions) = (name.clone(), vec![Default::default()]);
        });
    });
    vec![
        case(&[(Topic, Describe)], list),
        case(&[(Topic, Describe)], epochs(&of.topics)),
        case(&[(Cluster, ClusterAction)], epochs(&of.topics[..1])),
        case(&[(Topic, Delete)], delete),
        case(&[(Cluster, Alter)], RepairPartitionRequest::default()),
    ]
}

fn topics(of: &Inputs) -> Vec<Case> {
    let create = |topics: &[(String, TopicId)]| {
        build(|request: &mut CreateTopicsRequest| {
            request.validate_only = true;
            each(&mut request.topics, topics, |topic, (name, _)| {
                (topic.name, topic.num_partitions, topic.replication_factor) =
                    (missing(name), 1, 1);
            });
        })
    };
    let grow = build(|request: &mut CreatePartitionsRequest| {
        (request.validate_only, request.timeout_ms) = (true, 30_000);
        each(&mut request.topics, &of.topics, |topic, (name, _)| {
            (topic.name, topic.count, topic.assignments) = (name.clone(), 3, None);
        });
    });
    let delete = |topics: &[(String, TopicId)]| {
        build(|request: &mut DeleteTopicsRequest| {
            request.timeout_ms = 30_000;
            match of.version {
                ..6 => request.topic_names.extend(topics.iter().map(|(name, _)| name.clone())),
                _ => each(&mut request.topics, topics, |topic, (name, id)| {
                    (topic.name, topic.topic_id) = (id.is_zero().then(|| name.clone()), id.0);
                }),
            }
        })
    };
    let unknown = [(missing(TOPIC), TopicId::ZERO)];
    let mut cases = vec![
        case(&[(Topic, Create)], create(&of.topics)),
        case(&[(Cluster, Create)], create(&of.topics[..1])),
        case(&[(Topic, Alter)], grow),
        case(&[(Topic, Delete)], delete(&of.topics)),
        case(&[(Topic, Describe)], delete(&unknown)),
        case(&[(Cluster, Delete)], delete(&unknown)),
    ];
    if of.version >= 5 {
        let needs = [(Topic, Create), (Topic, DescribeConfigs)];
        cases.push(listing("cleanup.policy", &needs, create(&of.topics[..1])));
    }
    cases
}

fn metadata(of: &Inputs) -> Vec<Case> {
    let all = MetadataRequest {
        topics: (of.version == 0).then(Vec::new),
        allow_auto_topic_creation: true,
        include_topic_authorized_operations: of.version >= 8,
        include_cluster_authorized_operations: (8..=10).contains(&of.version),
    };
    let named = |topics: &[(String, TopicId)]| {
        let mut it = all.clone();
        each(it.topics.insert(Vec::new()), topics, |topic, (name, id)| match of.version {
            13.. if !id.is_zero() => (topic.name, topic.topic_id) = (None, id.0),
            _ => topic.name = Some(name.clone()),
        });
        it
    };
    let partitions = build(|request: &mut DescribeTopicPartitionsRequest| {
        each(&mut request.topics, &of.topics, |topic, (name, _)| topic.name = name.clone());
    });
    // The name is invalid, so that the topic is never created.
    let new = [(format!("{TOPIC}?"), TopicId::ZERO)];
    vec![
        case(&[(Topic, Describe)], named(&of.topics)),
        case(&[(Topic, Describe), (Topic, Create)], named(&new)),
        case(&[(Topic, Describe), (Cluster, Create)], named(&new)),
        listing(TOPIC, &[(Topic, Describe)], all.clone()),
        case(&[(Topic, Describe)], partitions),
        listing(TOPIC, &[(Topic, Describe)], DescribeTopicPartitionsRequest::default()),
    ]
}

fn groups(of: &Inputs) -> Vec<Case> {
    let find = |key_type, keys: &[String]| {
        build(|request: &mut FindCoordinatorRequest| {
            request.key_type = key_type;
            match of.version {
                ..4 => request.key = keys[0].clone(),
                _ => request.coordinator_keys = keys.to_vec(),
            }
        })
    };
    let unknown = || (missing(GROUP), "member".to_owned());
    let join = build(|request: &mut JoinGroupRequest| {
        (request.group_id, request.member_id) = unknown();
        request.session_timeout_ms = 30_000;
    });
    let sync = build(|request: &mut SyncGroupRequest| {
        (request.group_id, request.member_id) = unknown();
        (request.protocol_type, request.protocol_name) =
            (Some("consumer".into()), Some("range".into()));
    });
    let heartbeat =
        build(|request: &mut HeartbeatRequest| (request.group_id, request.member_id) = unknown());
    let leave = build(|request: &mut LeaveGroupRequest| match of.version {
        ..3 => (request.group_id, request.member_id) = unknown(),
        _ => (request.group_id, request.members) = (missing(GROUP), vec![Default::default()]),
    });
    let include_authorized_operations = of.version >= 3;
    let describe =
        DescribeGroupsRequest { groups: of.groups.clone(), include_authorized_operations };
    let groups_names = of.groups.iter().map(|group| missing(group)).collect();
    let mut cases = vec![
        case(&[(Group, Describe)], find(0, &of.groups)),
        case(&[(Group, Read)], join),
        case(&[(Group, Read)], sync),
        case(&[(Group, Read)], heartbeat),
        case(&[(Group, Read)], leave),
        case(&[(Group, Describe)], describe),
        case(&[(Group, Delete)], DeleteGroupsRequest { groups_names }),
        listing(GROUP, &[(Group, Describe)], ListGroupsRequest::default()),
        listing(GROUP, &[(Cluster, Describe)], ListGroupsRequest::default()),
    ];
    if of.version >= 1 {
        cases.push(case(&[(TransactionalId, Describe)], find(1, &of.groups)));
    }
    if of.version >= 7 {
        cases.push(case(&[(Cluster, ClusterAction)], find(3, &[MIRROR.to_owned()])));
    }
    cases
}

fn consumers(of: &Inputs) -> Vec<Case> {
    let heartbeat = build(|request: &mut ConsumerGroupHeartbeatRequest| {
        (request.group_id, request.member_id, request.member_epoch) =
            (missing(GROUP), "member".to_owned(), 1);
        request.subscribed_topic_names = Some(vec![TOPIC.to_owned()]);
    });
    let group_ids = of.groups.clone();
    let describe = ConsumerGroupDescribeRequest { group_ids, include_authorized_operations: true };
    vec![
        case(&[(Group, Read), (Topic, Describe)], heartbeat),
        case(&[(Group, Describe)], describe),
    ]
}

fn share_and_streams_members(of: &Inputs) -> Vec<Case> {
    use protocol::messages::streams_group_heartbeat_request::{Subtopology, Topology};
    let share = build(|request: &mut ShareGroupHeartbeatRequest| {
        (request.group_id, request.member_id, request.member_epoch) =
            (missing(GROUP), "member".to_owned(), 1);
        request.subscribed_topic_names = Some(vec![TOPIC.to_owned()]);
    });
    let streams = build(|request: &mut StreamsGroupHeartbeatRequest| {
        (request.group_id, request.member_id, request.member_epoch) =
            (missing(GROUP), "member".to_owned(), 1);
        let reader = build(|subtopology: &mut Subtopology| {
            subtopology.source_topics = vec![TOPIC.to_owned()]
        });
        request.topology = Some(Topology { epoch: 0, subtopologies: vec![reader] });
    });
    let update = build(|request: &mut StreamsGroupTopologyDescriptionUpdateRequest| {
        request.group_id = GROUP.to_owned()
    });
    vec![
        case(&[(Group, Read), (Topic, Describe)], share),
        case(&[(Group, Read), (Topic, Describe)], streams),
        case(&[(Group, Read)], update),
        case(
            &[(Group, Describe)],
            ShareGroupDescribeRequest { group_ids: of.groups.clone(), ..Default::default() },
        ),
        case(
            &[(Group, Describe)],
            StreamsGroupDescribeRequest { group_ids: of.groups.clone(), ..Default::default() },
        ),
    ]
}

fn commits(of: &Inputs) -> Vec<Case> {
    let commit = build(|request: &mut OffsetCommitRequest| {
        request.group_id = GROUP.to_owned();
        each(&mut request.topics, &of.topics, |topic, (name, id)| {
            (topic.name, topic.topic_id, topic.partitions) =
                (name.clone(), id.0, vec![Default::default()]);
        });
    });
    let delete = build(|request: &mut OffsetDeleteRequest| {
        request.group_id = GROUP.to_owned();
        each(&mut request.topics, &of.topics, |topic, (name, _)| {
            topic.name = name.clone();
            each(&mut topic.partitions, [1], |partition, index| partition.partition_index = index);
        });
    });
    let fetch = |all: bool| {
        build(|request: &mut OffsetFetchRequest| {
            if of.version < 8 {
                request.group_id = GROUP.to_owned();
                each(request.topics.insert(Vec::new()), &of.topics, |topic, (name, _)| {
                    (topic.name, topic.partition_indexes) = (name.clone(), vec![0]);
                });
                request.topics.take_if(|_| all);
                return;
            }
            each(&mut request.groups, &of.groups, |entry, group| {
                entry.group_id = group.clone();
                each(entry.topics.insert(Vec::new()), &of.topics, |topic, (name, id)| {
                    (topic.name, topic.topic_id, topic.partition_indexes) =
                        (name.clone(), id.0, vec![0]);
                });
                entry.topics.take_if(|_| all);
            });
        })
    };
    let describe = [(Group, Describe), (Topic, Describe)];
    let mut cases = vec![
        case(&[(Group, Read), (Topic, Read)], commit),
        case(&[(Group, Delete), (Topic, Read)], delete),
        case(&describe, fetch(false)),
    ];
    cases.extend((of.version >= 2).then(|| listing("committed_offset", &describe, fetch(true))));
    cases
}

fn start_offsets(of: &Inputs) -> Vec<Case> {
    let describe = build(|request: &mut DescribeShareGroupOffsetsRequest| {
        each(&mut request.groups, &of.groups, |entry, group| {
            entry.group_id = format!("{group}-starts");
            each(entry.topics.insert(Vec::new()), &of.topics, |topic, (name, _)| {
                (topic.topic_name, topic.partitions) = (name.clone(), vec![0]);
            });
        });
    });
    let alter = build(|request: &mut AlterShareGroupOffsetsRequest| {
        request.group_id = format!("{GROUP}-starts");
        each(&mut request.topics, &of.topics, |topic, (name, _)| {
            (topic.topic_name, topic.partitions) = (name.clone(), vec![Default::default()]);
        });
    });
    let delete = build(|request: &mut DeleteShareGroupOffsetsRequest| {
        request.group_id = format!("{GROUP}-starts");
        each(&mut request.topics, &of.topics, |topic, (name, _)| topic.topic_name = name.clone());
    });
    vec![
        case(&[(Group, Describe), (Topic, Describe)], describe),
        case(&[(Group, Read), (Topic, Read)], alter),
        case(&[(Group, Delete), (Topic, Read)], delete),
    ]
}

fn configs(of: &Inputs) -> Vec<Case> {
    let topics: Vec<_> = of.topics.iter().map(|(name, _)| name.as_str()).collect();
    let mut cases = Vec::new();
    for (of, kind, names) in [
        (Topic, 2, topics),
        (Cluster, 4, vec![""]),
        (Group, 32, vec![GROUP]),
        (ClusterMirror, 64, vec![MIRROR]),
    ] {
        macro_rules! request {
            ($type:ident $(, $flag:ident)?) => {
                build(|request: &mut $type| {
                    $(request.$flag = true;)?
                    each(&mut request.resources, &names, |resource, name| {
                        resource.resource_type = kind;
                        resource.resource_name = name.to_string();
                    });
                })
            };
        }
        cases.extend([
            case(&[(of, DescribeConfigs)], request!(DescribeConfigsRequest)),
            case(&[(of, AlterConfigs)], request!(AlterConfigsRequest, validate_only)),
            case(&[(of, AlterConfigs)], request!(IncrementalAlterConfigsRequest, validate_only)),
        ]);
    }
    let quotas =
        build(|request: &mut AlterClientQuotasRequest| request.entries.push(Default::default()));
    cases.extend([
        case(&[(Cluster, DescribeConfigs)], ListConfigResourcesRequest::default()),
        case(&[(Cluster, DescribeConfigs)], DescribeClientQuotasRequest::default()),
        case(&[(Cluster, AlterConfigs)], quotas),
    ]);
    cases
}

fn cluster(of: &Inputs) -> Vec<Case> {
    let describe = [(Cluster, Describe)];
    let alter = [(Cluster, Alter)];
    let quorum = build(|request: &mut DescribeQuorumRequest| {
        each(&mut request.topics, ["__cluster_metadata"], |topic, name| {
            (topic.topic_name, topic.partitions) = (name.to_owned(), vec![Default::default()]);
        });
    });
    let elect = build(|request: &mut ElectLeadersRequest| {
        each(request.topic_partitions.insert(Vec::new()), [TOPIC], |topic, name| {
            (topic.topic, topic.partitions) = (name.to_owned(), vec![0]);
        });
    });
    let features = build(|request: &mut UpdateFeaturesRequest| {
        each(&mut request.feature_updates, ["unknown"], |update, name| {
            (update.feature, update.max_version_level) = (name.to_owned(), 1);
        });
    });
    let describe_acls = build(|request: &mut DescribeAclsRequest| {
        (request.resource_type_filter, request.operation, request.permission_type) = (1, 1, 1);
    });
    let credentials = build(|request: &mut AlterUserScramCredentialsRequest| {
        each(&mut request.deletions, ["nobody"], |deletion, name| {
            (deletion.name, deletion.mechanism) = (name.into(), 1)
        });
    });
    let nodes = |endpoint_type| DescribeClusterRequest {
        endpoint_type,
        include_cluster_authorized_operations: true,
        ..Default::default()
    };
    let creations = vec![super::allow("nobody", (Topic, Read))];
    let mut cases = vec![
        case(&describe, quorum.clone()),
        Case { to_controller: true, ..case(&describe, quorum) },
        listing(TOPIC, &describe, DescribeLogDirsRequest { topics: None }),
        case(&describe, ListPartitionReassignmentsRequest::default()),
        case(&describe, describe_acls),
        case(&describe, DescribeUserScramCredentialsRequest::default()),
        case(&alter, CreateAclsRequest { creations, copied_by_mirror: None }),
        case(&alter, super::revoke("unknown")),
        case(&alter, credentials),
        case(&alter, elect),
        case(&alter, cancellation()),
        case(&alter, log_dir_move()),
        case(&alter, features),
        case(&alter, UnregisterBrokerRequest { broker_id: 99 }),
        case(&alter, AddRaftVoterRequest { cluster_id: None, voter_id: -1, ..Default::default() }),
        case(
            &alter,
            RemoveRaftVoterRequest { cluster_id: None, voter_id: -1, ..Default::default() },
        ),
        case(&[], nodes(1)),
        listing("cluster_authorized_operations: 256", &describe, nodes(1)),
    ];
    cases
        .extend((of.version >= 1).then(|| Case { to_controller: true, ..case(&alter, nodes(2)) }));
    cases
}

fn mirrors(_: &Inputs) -> Vec<Case> {
    let name = || missing(MIRROR);
    let describe = [(ClusterMirror, Describe)];
    let change = [(ClusterMirror, Alter), (Topic, AlterConfigs)];
    let named = || {
        build(|request: &mut DescribeMirrorsRequest| {
            request.mirror_names = Some(vec![MIRROR.to_owned()])
        })
    };
    let with_operations =
        DescribeMirrorsRequest { include_authorized_operations: true, ..named() };
    let mut pause = commands::pause(TOPIC);
    let mut resume = commands::resume(TOPIC);
    (pause.mirror_name, resume.mirror_name) = (name(), name());
    let create = CreateMirrorRequest { mirror_name: name(), ..Default::default() };
    vec![
        listing(MIRROR, &describe, ListMirrorsRequest::default()),
        listing(MIRROR, &describe, DescribeMirrorsRequest::default()),
        listing("authorized_operations: 256", &describe, with_operations),
        case(&describe, named()),
        case(&[(ClusterMirror, Create)], create),
        case(&[(ClusterMirror, Alter)], DeleteMirrorRequest { mirror_name: name() }),
        case(&[change[0], change[1], (Topic, Write)], commands::start(&name(), TOPIC)),
        case(&change, commands::stop(&name(), TOPIC)),
        case(&change, pause),
        case(&change, resume),
    ]
}

fn mirror_extensions(of: &Inputs) -> Vec<Case> {
    let name = || missing(MIRROR);
    let to_describe = [(ClusterMirror, Describe)];
    let to_alter = [(ClusterMirror, Alter)];
    let to_stop = [(ClusterMirror, Alter), (Topic, AlterConfigs)];
    let to_start = [(ClusterMirror, Alter), (Topic, AlterConfigs), (Topic, Write)];
    let mirror_names = vec![MIRROR.to_owned()];
    let check_source = |only_below_min_isr| {
        build(|request: &mut CheckMirrorSourceRequest| {
            request.mirror_name = name();
            request.source_check.timeout_ms = 1;
            request.source_check.only_below_min_isr = only_below_min_isr;
        })
    };
    let start = StartMirroringRequest::from(commands::start(&name(), TOPIC));
    let stop = StopMirroringRequest::from(commands::stop(&name(), TOPIC));
    let topics = stop.topics.clone();
    let lease = LeaseMirrorDrainRequest { mirror_name: name(), topics, ..Default::default() };
    let attach = build(|request: &mut AttachMirrorTopicsRequest| {
        request.mirror_name = name();
        each(&mut request.topics, [TOPIC], |topic, name| topic.topic_name = name.to_owned());
    });
    let stage = build(|request: &mut StageMirrorTopicsRequest| {
        request.mirror_name = name();
        each(&mut request.topics, [TOPIC], |topic, name| topic.topic_name = name.to_owned());
    });
    let describe_staged = build(|request: &mut DescribeStagedTopicsRequest| {
        request.mirror_name = name();
        each(&mut request.topics, [TOPIC], |topic, name| topic.topic_name = name.to_owned());
    });
    let swap = build(|request: &mut SwapMirrorTopicsRequest| {
        request.mirror_name = name();
        each(&mut request.topics, [TOPIC], |topic, name| topic.topic_name = name.to_owned());
    });
    let freeze = build(|request: &mut FreezeMirrorTopicsRequest| {
        request.mirror_name = name();
        each(&mut request.topics, [TOPIC], |topic, name| topic.topic_name = name.to_owned());
    });
    let bind = BindMirrorSourceRequest { mirror_name: name(), ..Default::default() };
    let backfill = build(|request: &mut UpdateBackfillRequest| {
        request.mirror_name = name();
        each(&mut request.topics, [TOPIC], |topic, name| topic.topic_name = name.to_owned());
    });
    vec![
        listing(MIRROR, &to_describe, DescribeMirrorDetailsRequest::default()),
        case(&to_describe, DescribeMirrorDetailsRequest { mirror_names, ..Default::default() }),
        case(&to_describe, CheckMirrorRequest { mirror_name: name(), timeout_ms: 0 }),
        listing("is not running", &to_describe, check_source(true)),
        listing("is not running", &to_alter, check_source(false)),
        case(&to_alter, CopyMirrorOffsetsRequest { mirror_name: name(), ..Default::default() }),
        case(&to_alter, CountStopRemovalsRequest { mirror_name: name(), topic_names: Vec::new() }),
        case(&[(ClusterMirror, Alter), (Group, Read)], moving_by_command(name(), of)),
        case(&to_start, start.clone().into_preview()),
        case(&to_start, start),
        case(&to_stop, stop.clone().into_preview()),
        case(&to_stop, stop),
        case(&to_stop, lease),
        case(&[(ClusterMirror, Alter), (Topic, AlterConfigs), (Cluster, Alter)], attach),
        case(&to_stop, backfill),
        case(&to_start, stage),
        case(&to_start, describe_staged),
        case(&[&to_start[..], &[(Group, Read)]].concat(), moving_a_group(swap.clone(), of)),
        case(&to_start, swap),
        case(&to_stop, freeze),
        case(&[(ClusterMirror, Alter), (Cluster, Alter)], bind),
    ]
}

fn moving_by_command(mirror_name: String, of: &Inputs) -> MoveMirrorGroupsRequest {
    let group_ids = vec![of.groups[0].clone()];
    MoveMirrorGroupsRequest { mirror_name, group_ids, ..Default::default() }
}

fn moving_a_group(mut swap: SwapMirrorTopicsRequest, of: &Inputs) -> SwapMirrorTopicsRequest {
    let moved = (of.groups[0].as_str(), mirror::standby::positions::Point { old: 0, new: 5 });
    let translation = mirror::standby::positions::Translation::new(0, [], [moved]);
    each(&mut swap.topics[0].partitions, [translation], |partition, new| {
        partition.translation = new.encode()
    });
    swap
}

fn nodes(_: &Inputs) -> Vec<Case> {
    macro_rules! empty {
        ($($request:ident)*) => {
            [$(case(&[(Cluster, ClusterAction)], $request::default())),*]
        };
    }
    let of_brokers = empty! {
        FindTransactionRequest ResolveTransactionRequest CheckForwardedTransactionsRequest
        LocateOffsetsRequest PreviewTruncationsRequest RetryMirrorTopicsRequest AwaitTopicsRequest
        ReadMirrorStatesRequest WriteMirrorStatesRequest OpenLinkRequest BumpLeaderEpochsRequest
        ProbeRequest ApplyDrainLeaseRequest ScanMirrorLogsRequest DescribeBootstrapPortRequest
        PollSourceSilenceRequest InspectStagingLogsRequest
    };
    let of_controllers = empty! {
        QuorumHelloRequest FetchMetadataRequest RaftRpcRequest ForwardRequest
        BrokerRegistrationRequest RecordMirrorAclsRequest JoinQuorumRequest
        RecordMirrorQuotasRequest RecordMirrorStatusRequest FailOverMirrorRequest
        RecordMirrorEventsRequest RecordMirrorStopsRequest RecordSourceClusterIdRequest
    };
    let broker_id = 1;
    let topics = vec![Default::default()];
    let stale: [Request; 3] = [
        AlterPartitionRequest { broker_id, topics, ..Default::default() }.into(),
        BrokerHeartbeatRequest { broker_id, ..Default::default() }.into(),
        AllocateProducerIdsRequest { broker_id, ..Default::default() }.into(),
    ];
    let stale = stale.map(|request| case(&[(Cluster, ClusterAction)], request));
    let of_controllers =
        of_controllers.into_iter().chain(stale).map(|case| Case { to_controller: true, ..case });
    of_brokers.into_iter().chain(of_controllers).collect()
}

fn cancellation() -> AlterPartitionReassignmentsRequest {
    build(|request: &mut AlterPartitionReassignmentsRequest| {
        each(&mut request.topics, [TOPIC], |topic, name| {
            (topic.name, topic.partitions) = (name.to_owned(), vec![Default::default()]);
        });
    })
}

fn log_dir_move() -> AlterReplicaLogDirsRequest {
    build(|request: &mut AlterReplicaLogDirsRequest| {
        each(&mut request.dirs, ["/nowhere"], |dir, path| {
            dir.path = path.to_owned();
            each(&mut dir.topics, [TOPIC], |topic, name| {
                (topic.name, topic.partitions) = (name.to_owned(), vec![0]);
            });
        });
    })
}
