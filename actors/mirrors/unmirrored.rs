//! Finds what a mirror should copy but does not: partitions added at the source, and new topics
//! that match its patterns. It compares a listing with the image and sends no requests.

use config::MirrorConfig;
use mirror::patterns::TopicPatterns;
use protocol::ids::TopicName;
use raft::{Listing, MetadataImage, MirrorName, ResourceKind};

use super::source::survey::{ListedTopic, TopicListing};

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

/// The mirrors that forward writes and have not failed over, with their patterns. A matching topic
/// must be created at the source: created here, it would take writes that never get there.
pub struct ReservedNames(Vec<(MirrorName, TopicPatterns)>);

impl ReservedNames {
    pub fn new(image: &MetadataImage) -> ReservedNames {
        let forwarding = image.mirror_names().filter(|name| is_forwarding(image, name));
        let with_patterns = forwarding.filter_map(|mirror| {
            let config = image.mirror_config(&mirror).ok()?;
            Some((
                mirror,
                TopicPatterns::new(&config.topics_include, &config.topics_exclude).ok()?,
            ))
        });
        ReservedNames(with_patterns.collect())
    }

    /// The first mirror whose patterns match the name.
    pub fn mirror_of(&self, topic: &str) -> Option<&MirrorName> {
        let (mirror, _) = self.0.iter().find(|(_, patterns)| patterns.matches(topic))?;
        (!raft::is_internal(topic)).then_some(mirror)
    }
}

/// Whether a mirror forwards writes, and has not failed over.
pub fn is_forwarding(image: &MetadataImage, mirror: &str) -> bool {
    let mut topics = image.mirror_topics(mirror).peekable();
    config::forwards_writes(image.configs.settings(ResourceKind::Mirror, mirror))
        && (topics.peek().is_none() || topics.any(|topic| image.forwards_writes(topic.id)))
}

/// A message for topics that are not mirrored, and one for those that lack partitions.
pub fn problems(source: &TopicListing, image: &MetadataImage, mirror: &str) -> Vec<String> {
    let Ok(config) = image.mirror_config(mirror) else {
        return Vec::new();
    };
    let mut problems = Vec::new();
    if let Ok(patterns) = TopicPatterns::new(&config.topics_include, &config.topics_exclude) {
        let new = new_topics(source, image, mirror, &patterns);
        let topics: Vec<String> = new.into_iter().map(|(name, _)| name.to_string()).collect();
        if !topics.is_empty() {
            let names = some_of(&topics);
            problems.push(format!("new topics at the source are not mirrored yet: {names}"));
        }
    }
    let (ordinary, mirrored) = taken(source, image, mirror, &config);
    if !mirrored.is_empty() {
        let names = some_of(&mirrored);
        problems.push(format!(
            "topics at the source are not mirrored, because other mirrors have topics with their \
             names: {names}"
        ));
    }
    if !ordinary.is_empty() {
        let names = some_of(&ordinary);
        problems.push(format!(
            "new topics at the source are not mirrored, because the standby has other topics \
             with their names; exclude them, or delete the standby's topics, which loses their \
             records: {names}"
        ));
    }
    let lacking = image.active_topics(mirror).filter_map(|topic| {
        let (listed, count) = (source.topics.get(&topic.name)?, topic.partition_count());
        (count < listed.partitions)
            .then(|| format!("{} ({count} of {})", topic.name, listed.partitions))
    });
    let partitions: Vec<String> = lacking.collect();
    if !partitions.is_empty() {
        let names = some_of(&partitions);
        problems.push(format!("partitions added at the source are not mirrored yet: {names}"));
    }
    problems
}

/// Local topics whose names the mirror should copy: ordinary ones, perhaps created by a client
/// that was too early, and those that belong to another mirror.
fn taken(
    source: &TopicListing,
    image: &MetadataImage,
    mirror: &str,
    config: &MirrorConfig,
) -> (Vec<String>, Vec<String>) {
    let patterns = TopicPatterns::new(&config.topics_include, &config.topics_exclude).ok();
    let (mut ordinary, mut mirrored) = (Vec::new(), Vec::new());
    for (name, listed) in &source.topics {
        let Some(here) = image.topics.by_name(name) else { continue };
        let is_meant = patterns.as_ref().is_some_and(|patterns| patterns.matches(name));
        // With the same id, the source's is a copy of the one here.
        if !is_meant || listed.internal || here.id == listed.topic_id {
            continue;
        }
        match &here.mirror {
            None if image.mirrors.listing(mirror, name).is_none() => {
                ordinary.push(name.to_string());
            }
            Some(held) if *held.mirror != *mirror => {
                mirrored.push(format!("{name} ({})", held.mirror));
            }
            None | Some(_) => {}
        }
    }
    (ordinary, mirrored)
}

fn some_of(names: &[String]) -> String {
    let mut text = names.iter().take(NAMES_MAX).cloned().collect::<Vec<_>>().join(", ");
    if names.len() > NAMES_MAX {
        text.push_str(&format!(" and {} more", names.len() - NAMES_MAX));
    }
    text
}

#[cfg(test)]
mod tests {
    use protocol::ids::{
        LeaderEpoch, MirrorIncarnation, NodeId, PartitionEpoch, PartitionIndex, TopicId,
    };
    use raft::{
        ConfigRecord, MetadataRecord, MirrorDesired, MirrorName, MirrorTopicListing,
        MirrorTopicState, PartitionRecord, ResourceKind, TopicRecord,
    };
    use uuid::Uuid;

    use super::*;

    fn setting(key: &str, value: &str) -> MetadataRecord {
        MetadataRecord::Config(ConfigRecord {
            resource: ResourceKind::Mirror,
            name: "dr".to_owned(),
            key: key.to_owned(),
            value: Some(value.to_owned()),
        })
    }

    fn state_of_orders(desired: MirrorDesired) -> MetadataRecord {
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
    fn image() -> MetadataImage {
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
        let same = listing(&[("orders", 2), ("payments", 9), ("orders-deleted-here", 1)]);
        assert_eq!(problems(&same, &image, "dr"), [""; 0]);
        assert_eq!(problems(&same, &image, "no-such-mirror"), [""; 0]);
        let more = problems(&listing(&[("orders", 5), ("orders-eu", 1)]), &image, "dr");
        assert!(more[0].ends_with("not mirrored yet: orders-eu"), "{more:?}");
        assert!(more[1].ends_with("not mirrored yet: orders (2 of 5)"), "{more:?}");
    }

    #[test]
    fn forwarding_mirror_reserves_even_deleted_names_until_all_its_topics_are_stopped() {
        let mut image = image();
        let names = ["orders-new", "orders-deleted-here", "payments"].map(TopicName::from);
        let mut free_after = |record| {
            image.replay(&record).unwrap();
            let reserved = ReservedNames::new(&image);
            Vec::from_iter(names.iter().filter(|name| reserved.mirror_of(name).is_none()))
        };
        assert_eq!(free_after(setting("mirror.writes", "forward")), [&names[2]]);
        assert_eq!(free_after(state_of_orders(MirrorDesired::Paused)), [&names[2]]);
        assert_eq!(free_after(state_of_orders(MirrorDesired::Stopped)), names.each_ref());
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
        assert!(mirrored.ends_with("names: orders-of-another-mirror (other)"), "{found:?}");
        assert!(ordinary.ends_with("loses their records: orders-local"), "{found:?}");
    }

    #[test]
    fn long_name_list_is_abbreviated_with_a_count() {
        let names: Vec<String> = (0..13).map(|index| format!("t{index}")).collect();
        assert!(some_of(&names).ends_with("t9 and 3 more"));
    }
}
