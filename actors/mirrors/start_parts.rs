//! Limits the size of the StartMirroring requests that operators and topic discovery send to the
//! controller.

use protocol::messages::StartMirroringRequest;
use raft::{MetadataImage, NEW_PARTITIONS_MAX};

/// Maximum topics per request to the controller.
const TOPICS_MAX: usize = 1_000;

/// Splits a request into parts that the controller can decide at once, so that other requests get
/// their turn in between. A topic too large even for that starts with fewer partitions; its mirror
/// adds the rest, as it does for partitions added at the source.
pub fn parts(
    mut request: StartMirroringRequest,
    image: &MetadataImage,
) -> Vec<StartMirroringRequest> {
    let topics = std::mem::take(&mut request.topics);
    let mut parts = Vec::new();
    let mut part = request.clone();
    let mut partitions = 0;
    for mut topic in topics {
        let current = image
            .topics
            .by_name(&topic.topic_name)
            .map_or(0, |existing| existing.partition_count());
        topic.num_partitions =
            topic.num_partitions.min(current.saturating_add(NEW_PARTITIONS_MAX));
        let changed = i64::from(topic.num_partitions.max(current));
        let full = part.topics.len() == TOPICS_MAX
            || partitions + changed > i64::from(NEW_PARTITIONS_MAX);
        if full && !part.topics.is_empty() {
            parts.push(std::mem::replace(&mut part, request.clone()));
            partitions = 0;
        }
        partitions += changed;
        part.topics.push(topic);
    }
    parts.push(part);
    parts
}

#[cfg(test)]
mod tests {
    use protocol::messages::start_mirror_topics_request::StartMirrorTopic;

    use super::*;

    fn request() -> StartMirroringRequest {
        StartMirroringRequest { include_patterns: vec!["t.*".to_owned()], ..Default::default() }
    }

    #[test]
    fn large_start_is_split_into_parts() {
        let topic = |partitions: i32, name: String| StartMirrorTopic {
            topic_name: name,
            num_partitions: partitions,
            ..StartMirrorTopic::default()
        };
        let sizes = [6_000, 4_000, 1, 50_000, 7].into_iter().chain([1; 1_500]).zip(0..);
        let topics = sizes.map(|(size, n)| topic(size, format!("t{n}"))).collect();
        let request = StartMirroringRequest { topics, ..request() };
        let parts = parts(request, &MetadataImage::default());
        let shapes = parts.iter().map(|part| {
            assert_eq!(part.include_patterns, ["t.*"]);
            (part.topics.len(), part.topics.iter().map(|topic| topic.num_partitions).sum::<i32>())
        });
        let expected = [(2, 10_000), (1, 1), (1, 10_000), (1_000, 1_006), (501, 501)];
        assert_eq!(shapes.collect::<Vec<_>>(), expected);
        assert_eq!(parts[3].topics[0].topic_name, "t4");
    }

    #[test]
    fn start_with_only_patterns_is_one_part() {
        assert_eq!(parts(request(), &MetadataImage::default()).len(), 1);
    }
}
