//! Says which topics belong to the source of a mirror that forwards writes. Clients take this
//! cluster for that source, so a change that reached only the copy would mislead them.

use crate::metadata::image::{MetadataImage, TopicImage};
use crate::metadata::mirror_name::MirrorName;
use crate::metadata::records::ResourceKind;

impl MetadataImage {
    /// Whether a mirror forwards writes, and has not failed over.
    pub fn is_forwarding(&self, mirror: &str) -> bool {
        let mut topics = self.protected_topics(mirror).peekable();
        config::standby::forwards_writes(self.configs.settings(ResourceKind::Mirror, mirror))
            && (topics.peek().is_none() || topics.any(|topic| self.forwards_writes(topic.id)))
    }

    /// The mirror that forwards a topic's writes. The copy of a deleted topic is not stopped by a
    /// failover, but has no such mirror afterwards.
    pub fn forwarding_mirror<'a>(&self, topic: &'a TopicImage) -> Option<&'a MirrorName> {
        let mirror = &topic.mirror.as_ref()?.mirror;
        let has_failed_over = || self.is_deleted_copy(topic) && !self.is_forwarding(mirror);
        (self.forwards_writes(topic.id) && !has_failed_over()).then_some(mirror)
    }
}
