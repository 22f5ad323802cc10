//! What the source's responses mean for one partition.

use protocol::messages::describe_mirror_details_response::{
    DescribedMirror, DescribedMirrorPartition, DescribedMirrorTopic,
};
use protocol::messages::list_mirrors_response::ListedMirror;
use protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use uuid::Uuid;

use super::*;

fn partition(topic: &str, id: u128, index: i32) -> SourcePartition {
    SourcePartition::new(
        TopicName::from(topic),
        TopicId(Uuid::from_u128(id)),
        PartitionIndex(index),
    )
}

fn topic(name: &str, id: u128, code: ErrorCode, leaders: &[(i32, i32)]) -> MetadataResponseTopic {
    MetadataResponseTopic {
        error_code: code.code(),
        name: Some(name.to_owned()),
        topic_id: Uuid::from_u128(id),
        partitions: (0..)
            .zip(leaders)
            .map(|(index, (leader, epoch))| MetadataResponsePartition {
                partition_index: index,
                leader_id: *leader,
                leader_epoch: *epoch,
                ..MetadataResponsePartition::default()
            })
            .collect(),
        ..MetadataResponseTopic::default()
    }
}

fn scan(topics: Vec<MetadataResponseTopic>) -> MetadataScan {
    let cluster_id = Some("source".to_owned());
    MetadataScan::new(MetadataResponse { topics, cluster_id, ..MetadataResponse::default() })
}

fn described(mirror: &str, rows: &[(&str, i32, MirroringState, i32)]) -> DescribedMirror {
    DescribedMirror {
        mirror_name: mirror.to_owned(),
        topics: rows
            .iter()
            .map(|(topic, index, state, epoch)| DescribedMirrorTopic {
                topic_name: (*topic).to_owned(),
                partitions: vec![DescribedMirrorPartition {
                    partition_index: *index,
                    state: state.name().to_owned(),
                    last_mirror_epoch: *epoch,
                    ..DescribedMirrorPartition::default()
                }],
                ..DescribedMirrorTopic::default()
            })
            .collect(),
        ..DescribedMirror::default()
    }
}

#[test]
fn existing_topic_has_leaders_and_epochs() {
    let scan = scan(vec![topic("a", 1, ErrorCode::None, &[(4, 7), (-1, 8)])]);
    let leader = scan.leader(&partition("a", 1, 0)).unwrap();
    assert_eq!(leader, SourceLeader { broker: Some(4), epoch: LeaderEpoch(7) });
    let none = scan.leader(&partition("a", 1, 1)).unwrap();
    assert_eq!(none, SourceLeader { broker: None, epoch: LeaderEpoch(8) });
    let facts = scan.facts(&partition("a", 1, 0)).unwrap();
    assert_eq!(facts.leader_epoch, LeaderEpoch(7));
    assert_eq!(facts.last_mirror_epoch, LeaderEpoch::NONE);
    assert_eq!(scan.partition_count(&TopicName::from("a"), TopicId(Uuid::from_u128(1))), Some(2));
    assert_eq!(scan.partition_count(&TopicName::from("a"), TopicId(Uuid::from_u128(2))), None);
}

#[test]
fn a_missing_topic_is_distinguished_from_another_one() {
    let scan = scan(vec![
        topic("gone", 0, ErrorCode::UnknownTopicOrPartition, &[]),
        topic("again", 2, ErrorCode::None, &[(1, 0)]),
        topic("old", 0, ErrorCode::None, &[(1, 0)]),
        topic("secret", 0, ErrorCode::TopicAuthorizationFailed, &[]),
    ]);
    assert_eq!(scan.leader(&partition("gone", 1, 0)), Err(TopicFault::Missing));
    assert_eq!(scan.leader(&partition("never-requested", 1, 0)), Err(TopicFault::Missing));
    let found = TopicId(Uuid::from_u128(2));
    assert_eq!(
        scan.leader(&partition("again", 1, 0)),
        Err(TopicFault::Failed(SourceError::TopicRecreated { found }))
    );
    // Without topic ids, a recreated topic cannot be detected.
    assert!(scan.leader(&partition("old", 1, 0)).is_ok());
    let permission = "DESCRIBE on topic secret".to_owned();
    assert_eq!(
        scan.leader(&partition("secret", 1, 0)),
        Err(TopicFault::Failed(SourceError::NotAuthorized { permission }))
    );
    assert!(matches!(
        scan.leader(&partition("again", 2, 1)),
        Err(TopicFault::Failed(SourceError::Other { .. }))
    ));
    let listing = scan.listing();
    assert_eq!(listing.topics.len(), 2);
    assert_eq!(listing.refused.len(), 2);
}

#[test]
fn a_missing_topic_is_confirmed_by_a_second_broker() {
    const GONE: ErrorCode = ErrorCode::UnknownTopicOrPartition;
    let opinion = |code: ErrorCode| MetadataResponse {
        topics: ["gone", "new"]
            .map(|name| topic(name, 1, if name == "gone" { GONE } else { code }, &[(1, 0)]))
            .to_vec(),
        ..MetadataResponse::default()
    };
    let [gone, new] = ["gone", "new"].map(TopicName::from);
    let mut scan = scan(opinion(GONE).topics);
    // Any broker may have sent the first response, and the same one may send the next.
    scan.add_broker_response(opinion(GONE));
    assert_eq!(scan.missing(&gone), Some(Missing { is_confirmed: false }));
    assert_eq!(scan.unconfirmed(), [gone.clone(), new.clone()]);
    scan.add_broker_response(opinion(ErrorCode::None));
    assert_eq!(scan.missing(&gone), Some(Missing { is_confirmed: true }));
    assert_eq!(scan.missing(&new), None, "only one broker was behind");
    assert!(scan.leader(&partition("new", 1, 0)).is_ok());
    assert!(scan.unconfirmed().is_empty());
}

#[test]
fn brokers_without_any_topics_do_not_confirm_a_missing_topic() {
    let response = || MetadataResponse {
        topics: vec![topic("a", 0, ErrorCode::UnknownTopicOrPartition, &[])],
        ..MetadataResponse::default()
    };
    let mut scan = MetadataScan::new(response());
    for _ in 0..3 {
        scan.add_broker_response(response());
    }
    assert_eq!(scan.missing(&TopicName::from("a")), Some(Missing { is_confirmed: false }));
}

#[test]
fn largest_last_mirror_epoch_wins_and_an_active_mirror_is_a_loop() {
    let list = ListMirrorsResponse {
        mirrors: [("back", "ours"), ("other", "theirs"), ("dr", "ours")]
            .map(|(name, source)| ListedMirror {
                mirror_name: name.to_owned(),
                source_cluster_id: source.to_owned(),
                ..ListedMirror::default()
            })
            .to_vec(),
        ..ListMirrorsResponse::default()
    };
    assert_eq!(mirrors_copying_from(&list, "ours").unwrap(), ["back", "dr"]);
    let described = DescribeMirrorDetailsResponse {
        mirrors: vec![
            described(
                "back",
                &[("a", 0, MirroringState::Stopped, 5), ("b", 0, MirroringState::Stopped, 2)],
            ),
            described(
                "dr",
                &[("a", 0, MirroringState::Stopped, 3), ("b", 0, MirroringState::Mirroring, -1)],
            ),
        ],
        ..DescribeMirrorDetailsResponse::default()
    };
    let mirrors = SourceMirrors::new(&described);
    let topics = ["a", "b"].map(|name| topic(name, 1, ErrorCode::None, &[(1, 9)]));
    let scan = scan(topics.to_vec()).with_mirrors(mirrors);
    let facts = scan.facts(&partition("a", 1, 0)).unwrap();
    assert_eq!((facts.last_mirror_epoch, facts.mirroring_from_us), (LeaderEpoch(5), None));
    let facts = scan.facts(&partition("b", 1, 0)).unwrap();
    assert_eq!(facts.last_mirror_epoch, LeaderEpoch(2));
    assert_eq!(facts.mirroring_from_us.as_deref(), Some("dr"));
}

#[test]
fn refused_describe_mirrors_is_an_error_not_an_empty_result() {
    let refused = DescribeMirrorDetailsResponse {
        mirrors: vec![DescribedMirror {
            error_code: MirrorErrorCode::MirrorAuthorizationFailed.code(),
            ..DescribedMirror::default()
        }],
        ..DescribeMirrorDetailsResponse::default()
    };
    let mirrors = SourceMirrors::new(&refused);
    assert!(matches!(mirrors, Err(SourceError::NotAuthorized { .. })));
    let scan = scan(vec![topic("a", 1, ErrorCode::None, &[(1, 0)])]).with_mirrors(mirrors);
    assert!(scan.facts(&partition("a", 1, 0)).is_err());
    assert!(scan.leader(&partition("a", 1, 0)).is_ok());
    let off = ListMirrorsResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        ..ListMirrorsResponse::default()
    };
    assert_eq!(mirrors_copying_from(&off, "ours"), Ok(Vec::new()));
}

#[test]
fn first_id_of_a_topic_that_had_none_is_accepted_and_a_second_is_not() {
    use raft::{MetadataRecord, MirrorSourceTopicId, TopicRecord};
    let id = |number| TopicId(Uuid::from_u128(number));
    let source_id = |source_id| {
        MetadataRecord::MirrorSourceTopicId(MirrorSourceTopicId { topic_id: id(1), source_id })
    };
    let scanned = |image: &MetadataImage, found| {
        scan(vec![topic("a", found, ErrorCode::None, &[(2, 5)])]).with_local_ids(image)
    };
    let mut image = MetadataImage::default();
    let destination = partition("a", 1, 0);
    let created = TopicRecord { name: TopicName::from("a"), topic_id: id(1) };
    image.replay_batch(&[MetadataRecord::Topic(created), source_id(TopicId::ZERO)]).unwrap();
    let first = scanned(&image, 7);
    assert_eq!(*first.first_ids(), BTreeMap::from([(id(1), id(7))]));
    assert!(!first.facts(&destination).unwrap().is_same_topic, "only the logs can show that");

    image.replay(&source_id(id(7))).unwrap();
    assert!(scanned(&image, 7).facts(&destination).unwrap().is_same_topic);
    let recreated = TopicFault::Failed(SourceError::TopicRecreated { found: id(8) });
    assert_eq!(scanned(&image, 8).leader(&destination), Err(recreated));
}
