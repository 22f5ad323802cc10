//! Finds the topic names that belong to a mirror that forwards writes.

use mirror::patterns::TopicPatterns;
use raft::{MetadataImage, MirrorName};

/// The mirrors that forward writes and have not failed over, with their patterns. A matching topic
/// must be created at the source: created here, it would take writes that never get there.
pub struct ReservedNames(Vec<(MirrorName, TopicPatterns)>);

impl ReservedNames {
    pub fn new(image: &MetadataImage) -> ReservedNames {
        let forwarding = image.mirror_names().filter(|name| image.is_forwarding(name));
        let with_patterns = forwarding.filter_map(|mirror| {
            let patterns = image.topic_patterns(&mirror)?;
            Some((mirror, patterns))
        });
        ReservedNames(with_patterns.collect())
    }

    /// The first mirror whose patterns match the name.
    pub fn mirror_of(&self, topic: &str) -> Option<&MirrorName> {
        let (mirror, _) = self.0.iter().find(|(_, patterns)| patterns.matches(topic))?;
        (!raft::is_internal(topic)).then_some(mirror)
    }
}

#[cfg(test)]
mod tests {
    use protocol::ids::TopicName;
    use raft::MirrorDesired;

    use super::*;
    use crate::mirrors::unmirrored::tests::{image, setting, state_of_orders};

    #[test]
    fn forwarding_mirror_reserves_even_deleted_names_until_all_its_topics_are_stopped() {
        let mut image = image();
        let names = ["orders-new", "orders-deleted-here", "payments"].map(TopicName::from);
        let mut free_after = |record| {
            image.replay(&record).unwrap();
            let reserved = ReservedNames::new(&image);
            names.iter().filter(|name| reserved.mirror_of(name).is_none()).collect::<Vec<_>>()
        };
        assert_eq!(free_after(setting("mirror.writes", "forward")), [&names[2]]);
        assert_eq!(free_after(state_of_orders(MirrorDesired::Paused)), [&names[2]]);
        assert_eq!(free_after(state_of_orders(MirrorDesired::Stopped)), names.each_ref());
    }
}
