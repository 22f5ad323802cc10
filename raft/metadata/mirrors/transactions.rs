//! The controller's rules for a mirror that forwards transactions.

use std::collections::BTreeSet;

use config::TRANSACTIONAL_IDS;

use super::patterns::Patterns;
use crate::metadata::error::Error;
use crate::metadata::image::{ExplicitSettings, MetadataImage, TopicImage};
use crate::metadata::records::{MetadataRecord, MirrorDesired, ResourceKind};

impl MetadataImage {
    /// Whether a mirror has `mirror.transactional.ids`, whatever the state of its topics.
    pub fn has_transactional_ids(&self, mirror: &str) -> bool {
        !config::transactional_ids(self.configs.settings(ResourceKind::Mirror, mirror)).is_empty()
    }

    /// Whether a mirror has a topic that is not to be stopped, or is waiting to discover its first.
    pub fn is_mirror_running(&self, mirror: &str) -> bool {
        let mut topics = self.mirror_topics(mirror).peekable();
        if topics.peek().is_none() {
            return self.mirror_config(mirror).is_ok_and(|it| !it.topics_include.is_empty());
        }
        topics.any(|topic| is_running(topic))
    }

    /// Whether writes to a topic go to the source of this mirror.
    pub fn is_forwarded_by(&self, mirror: &str, topic: &str) -> bool {
        self.topics.by_name(topic).is_some_and(|topic| {
            topic.mirror.as_ref().is_some_and(|member| *member.mirror == *mirror)
                && self.forwards_writes(topic.id)
        })
    }

    /// Two sources would issue the same producer ids. In `__consumer_offsets`, the marker of one
    /// producer would then commit the offsets of another.
    pub(crate) fn check_transactional_ids(
        &self,
        mirror: &str,
        settings: &ExplicitSettings,
    ) -> Result<(), Error> {
        if config::transactional_ids(settings).is_empty() {
            return Ok(());
        }
        let mut others = self.mirror_names().filter(|other| **other != *mirror);
        others.find(|other| self.has_transactional_ids(other)).map_or(Ok(()), |other| {
            let reason = format!(
                "Only one mirror of a cluster can forward transactions, and '{other}' does. Make \
                 {TRANSACTIONAL_IDS} empty for one of the two mirrors."
            );
            Err(Error::InvalidConfig { reason })
        })
    }

    /// Checks the records of a stop. No transaction can span both clusters, so all topics fail
    /// over together. Only those that the mirror excludes may leave it alone.
    pub(super) fn check_stopped_together(
        &self,
        mirror: &str,
        records: &[MetadataRecord],
    ) -> Result<(), Error> {
        if !self.has_transactional_ids(mirror) {
            return Ok(());
        }
        let ids = BTreeSet::from_iter(records.iter().filter_map(|record| {
            let MetadataRecord::MirrorTopicState(state) = record else { return None };
            Some(state.topic_id)
        }));
        let running = self.mirror_topics(mirror).filter(|topic| is_running(topic));
        let (stopped, left): (Vec<_>, Vec<_>) = running.partition(|topic| ids.contains(&topic.id));
        let Some(left) = left.first() else { return Ok(()) };
        let excluded = Patterns::new(&self.mirror_config(mirror)?.topics_exclude)?;
        if stopped.iter().all(|topic| excluded.matches(&topic.name)) {
            return Ok(());
        }
        let reason = format!(
            "Mirror '{mirror}' forwards transactions, so its topics must be stopped together, but \
             '{}' would keep running. Stop all topics with the pattern '.*'. To take a single \
             topic out of the mirror, add it to mirror.topics.exclude first.",
            left.name
        );
        Err(Error::InvalidRequest { reason })
    }
}

fn is_running(topic: &TopicImage) -> bool {
    topic.mirror.as_ref().is_some_and(|member| member.desired != MirrorDesired::Stopped)
}
