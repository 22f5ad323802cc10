//! The bytes of every record, pinned: a difference here is a new format.

use bincode::Options;
use mirror::offset_ownership::left_behind::{LeftBehind, LeftOffset};
use mirror::standby::positions::{Point, Translation};
use protocol::ids::{Offset, TimestampMs, TopicIdPartition};

use super::*;
use crate::metadata::acl::{Operation, PatternType, Permission, ResourceType};
use crate::metadata::quotas::{EntityName, QuotaEntity, QuotaKey, QuotaValue};
use crate::metadata::standby::records::{LogSwap, Staging, StagingStart, Swap};

/// One of each record, with no field at its default.
#[expect(clippy::too_many_lines, reason = "a flat list of one literal for each variant")]
pub(crate) fn one_of_each() -> Vec<MetadataRecord> {
    let topic_id = TopicId(Uuid::from_u128(7));
    let partition = PartitionIndex(2);
    let mirror = MirrorName::from("m");
    vec![
        MetadataRecord::ClusterCreated(ClusterCreated {
            cluster_id: "c".to_owned(),
            instance_id: Uuid::from_u128(1),
        }),
        MetadataRecord::FeatureLevel(FeatureLevel { name: "mirror.version".to_owned(), level: 1 }),
        MetadataRecord::RegisterBroker(registration()),
        MetadataRecord::BrokerChanged(BrokerChanged {
            id: NodeId(1),
            epoch: BrokerEpoch(5),
            fenced: Some(false),
            in_controlled_shutdown: None,
        }),
        MetadataRecord::UnregisterBroker(UnregisterBroker {
            id: NodeId(9),
            epoch: BrokerEpoch(5),
        }),
        MetadataRecord::Topic(TopicRecord { name: TopicName::from("t"), topic_id }),
        MetadataRecord::RemoveTopic(RemoveTopic { topic_id: TopicId(Uuid::from_u128(8)) }),
        MetadataRecord::Partition(PartitionRecord {
            topic_id,
            partition,
            replicas: vec![NodeId(1), NodeId(2)],
            isr: vec![NodeId(1)],
            eligibility: Eligibility {
                elr: vec![NodeId(2)],
                last_known_elr: vec![LastKnownReplica {
                    broker: NodeId(2),
                    directory_id: DirectoryId(Uuid::from_u128(11)),
                }],
                emptied: vec![NodeId(2)],
                faults: vec![(NodeId(2), ReplicaFault::Offline)],
                may_truncate: vec![(NodeId(2), TruncationCause::UncleanElection)],
                log_ends: vec![(NodeId(2), LogEnd { epoch: LeaderEpoch(2), offset: Offset(9) })],
                survivors: vec![NodeId(2)],
                passed_over: vec![NodeId(2)],
                awaited: vec![NodeId(2)],
                from_before_rebuild: vec![NodeId(2)],
            },
            leader: Some(NodeId(1)),
            leader_epoch: LeaderEpoch(3),
            partition_epoch: PartitionEpoch(4),
            reassignment: Some(Box::new(Reassignment {
                adding: vec![NodeId(2)],
                removing: vec![NodeId(1)],
            })),
        }),
        MetadataRecord::PartitionChange(PartitionChange {
            isr: Some(vec![NodeId(1), NodeId(2)]),
            leader: Some(None),
            min_leader_epoch: Some(LeaderEpoch(20)),
            reassignment: Some(None),
            ..PartitionChange::new(topic_id, partition)
        }),
        MetadataRecord::ClearElr,
        MetadataRecord::MirrorSourceTopicId(MirrorSourceTopicId {
            topic_id,
            source_id: TopicId::ZERO,
        }),
        MetadataRecord::Config(ConfigRecord {
            resource: ResourceKind::Mirror,
            name: "m".to_owned(),
            key: "bootstrap.servers".to_owned(),
            value: Some("h:1".to_owned()),
        }),
        MetadataRecord::Acl(acl()),
        MetadataRecord::RemoveAcl(acl()),
        MetadataRecord::MirrorAcl(MirrorAcl { mirror: mirror.clone(), acl: acl(), is_copy: true }),
        MetadataRecord::TopicAwaitsAcls(TopicAwaitsAcls {
            topic: TopicName::from("t"),
            mirror: Some(mirror.clone()),
        }),
        MetadataRecord::MirrorDenial(MirrorDenial {
            mirror: mirror.clone(),
            denial: acl(),
            is_removed: true,
        }),
        MetadataRecord::KeptDenials(KeptDenials { topics: vec![topic_id], denials: vec![acl()] }),
        MetadataRecord::ClientQuota(ClientQuota {
            entity: QuotaEntity {
                user: EntityName::Exact("u".into()),
                client_id: EntityName::Default,
                ip: EntityName::Absent,
            },
            key: QuotaKey::ConsumerByteRate,
            value: Some(QuotaValue(1024.0)),
        }),
        MetadataRecord::ProducerIds(ProducerIds {
            broker: NodeId(1),
            broker_epoch: BrokerEpoch(5),
            next_producer_id: ProducerId(1000),
        }),
        MetadataRecord::MirrorHold(MirrorHold { mirror: mirror.clone(), is_held: true }),
        MetadataRecord::MirrorGroupMove(MirrorGroupMove {
            mirror: mirror.clone(),
            group: "g".to_owned(),
            number: 1,
            is_to_destination: true,
        }),
        left_behind(&mirror, topic_id),
        MetadataRecord::MirrorRefusedMember(MirrorRefusedMember {
            mirror: mirror.clone(),
            group: "g".to_owned(),
            member_id: "c".to_owned(),
            move_number: 1,
            topic_id,
            is_lifted: false,
        }),
        MetadataRecord::MirrorTopicLoss(MirrorTopicLoss { topic_id, loss: 3 }),
        MetadataRecord::MirrorPolicyChange(MirrorPolicyChange {
            topic_id,
            change: Some(mirror::deletion::PolicyChange {
                former: "delete".to_owned(),
                wanted: "compact".to_owned(),
            }),
        }),
        MetadataRecord::MirrorTopicReturned(MirrorTopicReturned { topic_id }),
        MetadataRecord::MirrorSourceEnd(MirrorSourceEnd {
            partition: TopicIdPartition { topic_id, partition },
            end: Some(SourceEnd {
                offset: Offset(9),
                time: TimestampMs(5),
                copy_incomplete: true,
            }),
        }),
        MetadataRecord::MirrorOffsetsCopied(MirrorOffsetsCopied {
            topic_id,
            time: Some(TimestampMs(5)),
        }),
        MetadataRecord::MirrorStoppedPatterns(MirrorStoppedPatterns {
            mirror: mirror.clone(),
            patterns: vec![".*".to_owned()],
        }),
        MetadataRecord::MirrorClientsRedirected(MirrorClientsRedirected {
            mirror: mirror.clone(),
            leads_to_destination: true,
        }),
        MetadataRecord::MirrorStatus(MirrorStatus {
            mirror: mirror.clone(),
            timeline: Some(mirror::protection::Timeline {
                protected_ms: Some(1),
                lapsed_ms: Some(2),
                source_written_ms: None,
            }),
            comparison: Some(b"{}".to_vec()),
        }),
        MetadataRecord::MirrorQuota(MirrorQuota {
            mirror: mirror.clone(),
            quota: ClientQuota {
                entity: Default::default(),
                key: QuotaKey::ConsumerByteRate,
                value: Some(QuotaValue(1024.0)),
            },
        }),
        MetadataRecord::MirrorSourceClusterId(MirrorSourceClusterId {
            mirror: mirror.clone(),
            cluster_id: "s".to_owned(),
        }),
        MetadataRecord::MirrorTopicState(MirrorTopicState {
            topic_id,
            mirror: mirror.clone(),
            desired: MirrorDesired::Stopped,
            adopted: true,
            incarnation: MirrorIncarnation(4),
            log_incarnation: MirrorIncarnation(3),
            keeps_local_records: true,
            is_drained: false,
            is_automatic: false,
        }),
        MetadataRecord::MirrorTopicRemoved(MirrorTopicRemoved {
            topic_id,
            log_incarnation: MirrorIncarnation(5),
        }),
        MetadataRecord::MirrorPartitionStopped(MirrorPartitionStopped {
            topic_id,
            partition,
            stop: MirrorStop {
                mirror: mirror.clone(),
                source_cluster_id: Some("s".to_owned()),
                leader_epoch: LeaderEpoch(21),
                last_mirror_epoch: LeaderEpoch(6),
                last_mirrored_offset: Offset(99),
                source_end: Offset(101),
                log_start: Offset(7),
                log_end: Offset(103),
                failover: Failover {
                    time: TimestampMs(8),
                    log_start: Offset(5),
                    log_end: Offset(9),
                },
                is_complete: false,
                backfill: None,
            },
        }),
        MetadataRecord::MirrorPartitionStarted(MirrorPartitionStarted { topic_id, partition }),
        MetadataRecord::MirrorTopicListing(MirrorTopicListing {
            mirror,
            topic: TopicName::from("t"),
            listing: Some(Listing::Excluded),
        }),
        MetadataRecord::RequestCompleted(RequestCompleted {
            request_id: Uuid::from_u128(14),
            response: vec![1, 2, 255],
        }),
        MetadataRecord::Scram(ScramRecord {
            user: "u".to_owned(),
            mechanism: ScramMechanism::Sha512,
            credential: Some(ScramCredential {
                iterations: 4096,
                salt: vec![1],
                stored_key: vec![2],
                server_key: vec![3],
            }),
        }),
        MetadataRecord::DeletedMirrorTopics(DeletedMirrorTopics {
            last_incarnation: MirrorIncarnation(6),
            last_leader_epoch: LeaderEpoch(14),
        }),
        MetadataRecord::MirrorPartitionHistory(MirrorPartitionHistory {
            topic_id,
            partition,
            history: MirrorHistory {
                truncations: vec![Truncation {
                    number: 3,
                    offset: Offset(70),
                    leader_epoch: LeaderEpoch(4),
                    first_discarded_epoch: LeaderEpoch(5),
                    last_discarded_epoch: LeaderEpoch(6),
                    time: TimestampMs(7),
                    swap: Some(LogSwap {
                        translation: Translation::new(
                            70,
                            [Point { old: 80, new: 82 }],
                            [("g", Point { old: 5, new: 9 })],
                        )
                        .into(),
                        leader_epoch: LeaderEpoch(7),
                    }),
                }],
                stopped_at: TimestampMs(8),
                has_copied_offsets: true,
                fetched_at: TimestampMs(9),
                may_lack_tombstones: true,
                survivor_election: Some(SurvivorElection {
                    time: TimestampMs(6),
                    log_end: Offset(9),
                }),
                copy_start: Offset(10),
                is_swapped: true,
                verified_end: Offset(90),
                has_truncated_swap: true,
            },
        }),
        MetadataRecord::MirrorKeyRepair(MirrorKeyRepair {
            topic_id,
            partition,
            repair: KeyRepair {
                number: 3,
                is_running: true,
                repaired: vec![NodeId(1)],
                holes_from: Offset(4),
                lost: Some(Offset(2)),
                removed: 5,
                began_at: TimestampMs(6),
            },
        }),
        MetadataRecord::MirrorPartitionRestore(MirrorPartitionRestore {
            topic_id,
            partition,
            restore: None,
        }),
        MetadataRecord::Staging(StagingRecord {
            topic_id,
            staging: Staging {
                live_id: TopicId(Uuid::from_u128(8)),
                live_name: TopicName::from("t"),
                source_id: TopicId(Uuid::from_u128(9)),
                run_id: 3,
                is_sealed: true,
                seal_number: 4,
                partitions: vec![StagingStart { divergence: Offset(6), first_offset: Offset(5) }],
            },
        }),
        MetadataRecord::Swap(SwapRecord {
            topic_id,
            swap: Swap {
                staging_id: TopicId(Uuid::from_u128(8)),
                staging_name: TopicName::from("t+2"),
                first_incarnation: MirrorIncarnation(1),
                run_id: 3,
            },
        }),
    ]
}

fn acl() -> Acl {
    Acl {
        resource_type: ResourceType::ClusterMirror,
        pattern_type: PatternType::Prefixed,
        name: "m".to_owned(),
        principal: "User:a".to_owned(),
        host: "*".to_owned(),
        operation: Operation::Alter,
        permission: Permission::Deny,
    }
}

pub(crate) fn registration() -> BrokerRegistration {
    BrokerRegistration {
        id: NodeId(1),
        directory_id: DirectoryId(Uuid::from_u128(11)),
        incarnation_id: Uuid::from_u128(12),
        epoch: BrokerEpoch(5),
        listeners: vec![AdvertisedListener {
            name: "PLAINTEXT".to_owned(),
            host: "localhost".to_owned(),
            port: 9092,
            security_protocol: 0,
        }],
        rack: Some("r".to_owned()),
        log_dirs: vec![DirectoryId(Uuid::from_u128(13))],
        features: vec![SupportedFeature {
            name: "mirror.version".to_owned(),
            min_level: 0,
            max_level: 1,
        }],
        fenced: true,
        in_controlled_shutdown: false,
    }
}

/// The codec of the controller log's envelopes.
fn codec() -> impl Options {
    bincode::DefaultOptions::new()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn record_bytes_stay_what_they_are() {
    let mut text = String::new();
    for record in one_of_each() {
        let bytes = codec().serialize(&record).expect("a record serializes");
        let debug = format!("{record:?}");
        let name = debug.split('(').next().expect("a variant has a name");
        text.push_str(&format!("{name} {}\n", hex(&bytes)));
    }
    crate::GOLDEN.check("record_bytes_v1.txt", &text);
}

fn left_behind(mirror: &MirrorName, topic_id: TopicId) -> MetadataRecord {
    let id = TopicIdPartition { topic_id, partition: PartitionIndex(2) };
    let offset = LeftOffset { offset: 9, ownership_number: 1, is_gap: true };
    let left = LeftBehind { offsets: [(id, offset)].into(), clashing: [topic_id].into() };
    let group = "g".to_owned();
    MetadataRecord::MirrorLeftBehind(MirrorLeftBehind { mirror: mirror.clone(), group, left })
}

#[test]
fn every_record_reads_back() {
    for record in one_of_each() {
        let bytes = codec().serialize(&record).expect("a record serializes");
        let back: MetadataRecord = codec().deserialize(&bytes).expect("its bytes deserialize");
        assert_eq!(back, record);
    }
}
