//! Tests of the image: equal logs give equal images, snapshots are complete, deltas cover all
//! changes.

use mirror::epochs;
use protocol::ids::{
    LeaderEpoch, MirrorIncarnation, NodeId, PartitionEpoch, PartitionIndex, TopicId,
    TopicIdPartition, TopicName,
};
use protocol::messages::BumpLeaderEpochsRequest;
use protocol::messages::bump_leader_epochs_request::{BumpPartition, BumpTopic};

use super::*;
use crate::metadata::mirror_name::MirrorName;
use crate::metadata::records::tests::one_of_each;
use crate::metadata::records::{
    ConfigRecord, MirrorDesired, MirrorTopicState, PartitionChange, PartitionRecord, ReplicaFault,
    ResourceKind, TopicRecord,
};

fn applied(records: &[MetadataRecord]) -> MetadataImage {
    let mut image = MetadataImage::default();
    for record in records {
        image.replay(record).expect("the log is sound");
    }
    image
}

/// One of each record in an order a log could hold, except those that remove or hide its subjects.
fn log() -> Vec<MetadataRecord> {
    one_of_each()
        .into_iter()
        .filter(|record| {
            !matches!(
                record,
                MetadataRecord::RemoveTopic(_)
                    | MetadataRecord::UnregisterBroker(_)
                    | MetadataRecord::Staging(_)
            )
        })
        .collect()
}

#[test]
fn two_replays_give_equal_images() {
    assert_eq!(applied(&log()), applied(&log()));
}

#[test]
fn a_snapshot_holds_the_whole_image() {
    for end in 0..=log().len() {
        let image = applied(&log()[..end]);
        let bytes = bincode::serialize(&image).expect("an image serializes");
        let back: MetadataImage = bincode::deserialize(&bytes).expect("its bytes deserialize");
        assert_eq!(back, image, "after {end} records");
    }
}

#[test]
fn only_a_replica_without_a_fault_can_take_over() {
    let image = applied(&log());
    let (_, known) = image.topics.partitions().next().expect("the log makes a partition");
    let [in_sync, lagging, unknown] = [1, 2, 3].map(NodeId);
    let mut partition = PartitionImage::clone(known);
    (partition.replicas, partition.isr) = (vec![in_sync, lagging], vec![in_sync]);
    partition.eligibility.faults.clear();
    assert!(partition.can_take_over(in_sync, |_| true));
    assert!(!partition.can_take_over(in_sync, |_| false));
    assert!(!partition.can_take_over(lagging, |_| true));
    assert!(partition.can_take_over_later(in_sync) && partition.can_take_over_later(lagging));
    assert!(!partition.can_take_over_later(unknown));
    for fault in [ReplicaFault::Offline, ReplicaFault::Incomplete, ReplicaFault::Damaged] {
        partition.eligibility.faults = vec![(in_sync, fault), (lagging, fault)];
        assert!(!partition.can_take_over(in_sync, |_| true), "{fault:?}");
        assert_eq!(partition.can_take_over_later(lagging), fault != ReplicaFault::Damaged);
    }
}

#[test]
fn a_leader_epoch_never_begins_again_below_zero() {
    let mut image = applied(&log());
    let (at, known) = image.topics.partitions().next().expect("the log makes a partition");
    let mut last = PartitionRecord {
        topic_id: at.topic_id,
        partition: at.partition,
        replicas: known.replicas.clone(),
        isr: known.isr.clone(),
        eligibility: crate::Eligibility::default(),
        leader: known.leader,
        leader_epoch: LeaderEpoch(epochs::BUMP_MAX - 1),
        partition_epoch: PartitionEpoch(i32::MAX),
        reassignment: None,
    };
    image.replay(&MetadataRecord::Partition(last.clone())).expect("the log is sound");
    let bump = |image: &MetadataImage, min: i32| {
        let partitions =
            vec![BumpPartition { partition_index: at.partition.0, min_leader_epoch: min }];
        let topics = vec![BumpTopic { topic_id: at.topic_id.0, partitions }];
        let decided = image.decide_bump_leader_epochs(&BumpLeaderEpochsRequest { topics });
        (decided.response.topics[0].partitions[0].error_code, decided.records.len())
    };
    assert_eq!(bump(&image, epochs::BUMP_MAX - 1), (0, 1));
    assert_eq!(bump(&image, epochs::BUMP_MAX), (42, 0));
    assert_eq!(bump(&image, i32::MAX), (42, 0));

    // A log from before that limit existed may hold the highest possible epoch.
    last.leader_epoch = LeaderEpoch(i32::MAX);
    image.replay(&MetadataRecord::Partition(last)).expect("the log is sound");
    let elected = PartitionChange {
        leader: Some(None),
        min_leader_epoch: Some(LeaderEpoch(i32::MAX)),
        ..PartitionChange::new(at.topic_id, at.partition)
    };
    image.replay(&MetadataRecord::PartitionChange(elected)).expect("the log is sound");
    let now = image.topics.partition(at).expect("it is still there");
    assert_eq!((now.leader_epoch.0, now.partition_epoch.0), (i32::MAX, i32::MAX));
}

/// A snapshot may skip over the deletion of a mirror topic and its next start.
#[test]
fn a_topic_that_came_back_under_its_id_is_another_one() {
    let topic_id = TopicId(uuid::Uuid::from_u128(7));
    let at = TopicIdPartition { topic_id, partition: PartitionIndex(0) };
    let name = TopicName::from("t");
    let topic = |membership: Option<(i64, bool)>| {
        let mut records =
            vec![MetadataRecord::Topic(TopicRecord { name: name.clone(), topic_id })];
        records.push(MetadataRecord::Partition(PartitionRecord {
            topic_id,
            partition: at.partition,
            replicas: vec![NodeId(1)],
            isr: vec![NodeId(1)],
            eligibility: crate::Eligibility::default(),
            leader: None,
            leader_epoch: LeaderEpoch(0),
            partition_epoch: PartitionEpoch(0),
            reassignment: None,
        }));
        records.extend(membership.map(|(incarnation, adopted)| {
            MetadataRecord::MirrorTopicState(MirrorTopicState {
                topic_id,
                mirror: MirrorName::from("m"),
                desired: MirrorDesired::Active,
                adopted,
                incarnation: MirrorIncarnation(incarnation),
                log_incarnation: if adopted {
                    MirrorIncarnation::NONE
                } else {
                    MirrorIncarnation(incarnation)
                },
                keeps_local_records: false,
                is_drained: false,
                is_automatic: false,
            })
        }));
        applied(&records)
    };
    let cases = [
        // A mirror topic, deleted and started again; a local topic, deleted and then mirrored; the
        // reverse.
        (Some((1, false)), Some((2, false)), true),
        (None, Some((2, false)), true),
        (Some((2, false)), None, true),
        // A local topic that a mirror adopted.
        (None, Some((2, true)), false),
    ];
    for (before, after, is_another) in cases {
        let delta = MetadataDelta::between(&topic(before), &topic(after));
        let removed =
            (delta.removed_topics.get(&topic_id), delta.removed_partitions.contains(&at));
        let expected = (is_another.then_some(&name), is_another);
        assert_eq!(removed, expected, "{before:?} {after:?}");
        assert!(delta.topics.contains(&topic_id) && delta.partitions.contains(&at));
    }
}

#[test]
fn a_delta_covers_the_difference_of_its_images() {
    let mut image = MetadataImage::default();
    let mut merged = MetadataDelta::default();
    let start = image.clone();
    for record in log() {
        let before = image.clone();
        let delta = image.replay_batch(std::slice::from_ref(&record)).expect("the log is sound");
        let between = MetadataDelta::between(&before, &image);
        assert!(between.partitions.is_subset(&delta.partitions), "{record:?}");
        assert!(between.topics.is_subset(&delta.topics), "{record:?}");
        assert!(between.mirrors.is_subset(&delta.mirrors), "{record:?}");
        assert!(between.configs.is_subset(&delta.configs), "{record:?}");
        assert!(between.brokers.is_subset(&delta.brokers), "{record:?}");
        merged.merge(delta);
    }
    let between = MetadataDelta::between(&start, &image);
    assert!(between.partitions.is_subset(&merged.partitions));
    assert_eq!(between.brokers, merged.brokers);
}

#[test]
fn secrets_stay_out_of_debug_output() {
    let record = MetadataRecord::Config(ConfigRecord {
        resource: ResourceKind::Mirror,
        name: "standby".to_owned(),
        key: "sasl.jaas.config".to_owned(),
        value: Some("hunter2".to_owned()),
    });
    let text = format!("{record:?} {:?}", applied(std::slice::from_ref(&record)));
    assert_eq!(text.matches("sasl.jaas.config").count(), 2, "{text}");
    assert!(!text.contains("hunter2"), "{text}");
}
