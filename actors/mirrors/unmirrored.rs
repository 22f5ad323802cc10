//! Finds what a mirror should copy but does not: partitions added at the source, and new topics
//! that match its patterns. It compares a listing with the image and sends no requests.

use mirror::patterns::TopicPatterns;
use mirror::problem::{Item, List, Problem};
use protocol::ids::TopicName;
use raft::{Listing, MetadataImage};

use super::source::scan::{ListedTopic, TopicListing};

/// Names per message; the rest are only counted.
const NAMES_MAX: usize = 10;

/// Topics of the source that match the mirror's patterns and do not exist here, by name.
pub fn new_topics<'a>(
    source: &'a TopicListing,
    image: &MetadataImage,
    mirror: &str,
    patterns: &TopicPatterns,
) -> Vec<(&'a TopicName, &'a ListedTopic)> {
    let is_excluded =
        |name: &TopicName| image.mirrors.listing(mirror, name) == Some(Listing::Excluded);
    let new = source.topics.iter().filter(|(name, listed)| {
        image.topics.by_name(name).is_none()
            && patterns.matches(name)
            && !listed.internal
            && !is_excluded(name)
    });
    new.collect()
}

/// A problem for topics that are not mirrored, and one for those that lack partitions.
pub fn problems(source: &TopicListing, image: &MetadataImage, mirror: &str) -> Vec<Problem> {
    let Ok(config) = image.mirror_config(mirror) else {
        return Vec::new();
    };
    let mut problems = Vec::new();
    if let Ok(patterns) = TopicPatterns::new(&config.topics_include, &config.topics_exclude) {
        let new = new_topics(source, image, mirror, &patterns);
        let names = new.into_iter().map(|(name, _)| name.to_string());
        problems.extend(abbreviated(names).map(|topics| Problem::NewTopics { topics }));
        let (ordinary, mirrored) = name_conflicts(source, image, mirror, &patterns);
        problems.extend(
            abbreviated(mirrored).map(|topics| Problem::NewTopicsInOtherMirrors { topics }),
        );
        problems
            .extend(abbreviated(ordinary).map(|topics| Problem::NewTopicNamesTaken { topics }));
        let deleted = deleted_copies(source, image, mirror, &patterns);
        problems
            .extend(abbreviated(deleted).map(|topics| Problem::DeletedCopiesLeftOut { topics }));
    }
    let lacking = image.followed_topics(mirror).filter_map(|topic| {
        let total = source.topics.get(&topic.name)?.partitions;
        let mirrored = topic.partition_count();
        (mirrored < total).then(|| Item::PartitionCount {
            topic: topic.name.to_string(),
            mirrored,
            total,
        })
    });
    problems.extend(abbreviated(lacking).map(|topics| Problem::NewPartitions { topics }));
    problems
}

/// Topics of the source that match the mirror's patterns, but that it does not discover again
/// because somebody has deleted their copies.
fn deleted_copies(
    source: &TopicListing,
    image: &MetadataImage,
    mirror: &str,
    patterns: &TopicPatterns,
) -> Vec<String> {
    let deleted = source.topics.keys().filter(|name| {
        image.mirrors.listing(mirror, name) == Some(Listing::Excluded) && patterns.matches(name)
    });
    deleted.map(ToString::to_string).collect()
}

/// Local topics whose names the mirror should copy: ordinary ones, perhaps created by a client
/// that was too early, and those that belong to another mirror.
fn name_conflicts(
    source: &TopicListing,
    image: &MetadataImage,
    mirror: &str,
    patterns: &TopicPatterns,
) -> (Vec<String>, Vec<Item>) {
    let mut ordinary = Vec::new();
    let mut mirrored = Vec::new();
    for (name, listed) in &source.topics {
        let Some(destination) = image.topics.by_name(name) else { continue };
        // If the ids are equal, the source's topic is a copy of the one here.
        if !patterns.matches(name) || listed.internal || destination.id == listed.topic_id {
            continue;
        }
        match &destination.mirror {
            None if image.mirrors.listing(mirror, name).is_none() => {
                ordinary.push(name.to_string());
            }
            Some(member) if *member.mirror != *mirror => {
                mirrored.push(Item::TopicInMirror {
                    topic: name.to_string(),
                    mirror: member.mirror.to_string(),
                });
            }
            None | Some(_) => {}
        }
    }
    (ordinary, mirrored)
}

fn abbreviated<T>(names: impl IntoIterator<Item = T>) -> Option<List<T>> {
    List::first(NAMES_MAX, names).non_empty()
}

#[cfg(test)]
pub(super) mod tests {
    use protocol::ids::{
        LeaderEpoch, MirrorIncarnation, NodeId, PartitionEpoch, PartitionIndex, TopicId,
    };
    use raft::{
        ConfigRecord, MetadataRecord, MirrorDesired, MirrorName, MirrorTopicListing,
        MirrorTopicState, PartitionRecord, ResourceKind, TopicRecord,
    };
    use uuid::Uuid;

    use super::*;

    pub(in crate::mirrors) fn setting(key: &str, value: &str) -> MetadataRecord {
        MetadataRecord::Config(ConfigRecord {
            resource: ResourceKind::Mirror,
            name: "dr".to_owned(),
            key: key.to_owned(),
            value: Some(value.to_owned()),
        })
    }

    pub(in crate::mirrors) fn state_of_orders(desired: MirrorDesired) -> MetadataRecord {
        MetadataRecord::MirrorTopicState(MirrorTopicState {
            topic_id: TopicId(Uuid::from_u128(1)),
            mirror: MirrorName::from("dr"),
            desired,
            adopted: false,
            incarnation: MirrorIncarnation(1),
            log_incarnation: MirrorIncarnation(1),
            keeps_local_records: false,
            is_drained: false,
            is_automatic: false,
        })
    }

    /// A mirror of `orders`, which has two partitions here, with the pattern `orders.*`.
    pub(in crate::mirrors) fn image() -> MetadataImage {
        let topic_id = TopicId(Uuid::from_u128(1));
        let mirror = MirrorName::from("dr");
        let partition = |index| {
            MetadataRecord::Partition(PartitionRecord {
                topic_id,
                partition: PartitionIndex(index),
                replicas: vec![NodeId(1)],
                isr: vec![NodeId(1)],
                eligibility: raft::Eligibility::default(),
                leader: None,
                leader_epoch: LeaderEpoch(0),
                partition_epoch: PartitionEpoch(0),
                reassignment: None,
            })
        };
        let records = [
            setting("bootstrap.servers", "h:1"),
            setting("mirror.topics.include", "orders.*"),
            MetadataRecord::Topic(TopicRecord { name: TopicName::from("orders"), topic_id }),
            partition(0),
            partition(1),
            state_of_orders(MirrorDesired::Active),
            MetadataRecord::MirrorTopicListing(MirrorTopicListing {
                mirror,
                topic: TopicName::from("orders-deleted-here"),
                listing: Some(Listing::Excluded),
            }),
        ];
        let mut image = MetadataImage::default();
        records.iter().for_each(|record| image.replay(record).unwrap());
        image
    }

    fn listing(topics: &[(&str, i32)]) -> TopicListing {
        let topics = topics.iter().map(|(name, partitions)| {
            let topic_id = TopicId::ZERO;
            let listed = ListedTopic { topic_id, partitions: *partitions, internal: false };
            (TopicName::from(*name), listed)
        });
        TopicListing { topics: topics.collect(), ..TopicListing::default() }
    }

    #[test]
    fn only_topics_and_partitions_selected_by_the_mirror_are_reported() {
        let image = image();
        let same = listing(&[("orders", 2), ("payments", 9)]);
        assert_eq!(problems(&same, &image, "dr"), []);
        assert_eq!(problems(&same, &image, "no-such-mirror"), []);
        let more = problems(&listing(&[("orders", 5), ("orders-eu", 1)]), &image, "dr");
        assert!(more[0].to_string().ends_with("not mirrored yet: orders-eu"), "{more:?}");
        assert!(more[1].to_string().ends_with("not mirrored yet: orders (2 of 5)"), "{more:?}");
    }

    #[test]
    fn deleted_copy_is_reported_until_its_name_is_excluded() {
        let mut image = image();
        let source = listing(&[("orders", 2), ("orders-deleted-here", 1)]);
        let topics = List::complete(["orders-deleted-here".to_owned()]);
        assert_eq!(problems(&source, &image, "dr"), [Problem::DeletedCopiesLeftOut { topics }]);
        image.replay(&setting("mirror.topics.exclude", ".*-here")).unwrap();
        assert_eq!(problems(&source, &image, "dr"), []);
    }

    #[test]
    fn topic_whose_name_exists_locally_is_not_reported() {
        let mut image = image();
        let topic = |name: &str, id| {
            let topic_id = TopicId(Uuid::from_u128(id));
            MetadataRecord::Topic(TopicRecord { name: TopicName::from(name), topic_id })
        };
        let records = [
            topic("orders-local", 2),
            topic("orders-of-another-mirror", 3),
            MetadataRecord::MirrorTopicState(MirrorTopicState {
                topic_id: TopicId(Uuid::from_u128(3)),
                mirror: MirrorName::from("other"),
                desired: MirrorDesired::Active,
                adopted: false,
                incarnation: MirrorIncarnation(2),
                log_incarnation: MirrorIncarnation(2),
                keeps_local_records: false,
                is_drained: false,
                is_automatic: false,
            }),
        ];
        records.iter().for_each(|record| image.replay(record).unwrap());
        let source = listing(&[("orders-local", 1), ("orders-of-another-mirror", 1)]);
        let found = problems(&source, &image, "dr");
        let [mirrored, ordinary] = &found[..] else { panic!("{found:?}") };
        assert!(
            mirrored.to_string().ends_with("names: orders-of-another-mirror (other)"),
            "{found:?}"
        );
        assert!(ordinary.to_string().ends_with("loses their records: orders-local"), "{found:?}");
    }

    #[test]
    fn long_name_list_is_abbreviated_with_a_count() {
        let names: Vec<String> = (0..13).map(|index| format!("t{index}")).collect();
        let problem = Problem::NewTopics { topics: abbreviated(names).unwrap() };
        assert!(problem.to_string().ends_with("t9 and 3 more"));
    }
}
