//! Remembers the settings of the source's topics. Kafka cannot report which of them have changed,
//! and describing them all is the largest cost of an idle mirror with many topics.
//!
//! Remembered settings can only show that there is nothing to do. Before a sync copies a value or
//! a comparison changes its findings, it reads the settings again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use protocol::ids::TopicId;
use raft::MetadataImage;
use tokio::time::Instant;

use crate::mirrors::source::{SourceSettings, TopicSettings};

/// The settings of this many topics are cheap enough to read every time.
pub(in crate::mirrors) const ALWAYS_READ_TOPICS: usize = 250;

/// Larger settings are not remembered, which limits the memory that a source can occupy.
const TOPIC_BYTES_MAX: usize = 4_096;

/// Whether settings may come from the cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// An operator is waiting for the result, so everything is read now.
    Current,
    /// Periodic work may rely on what earlier syncs have read.
    Recent,
}

#[derive(Debug)]
struct Entry {
    settings: Arc<SourceSettings>,
    read_at: Instant,
}

/// The latest settings of each topic, by its id on this cluster.
#[derive(Debug, Default)]
pub(in crate::mirrors) struct SettingsCache(BTreeMap<TopicId, Entry>);

impl SettingsCache {
    pub(in crate::mirrors) fn get(&self, id: TopicId) -> Option<Arc<SourceSettings>> {
        self.0.get(&id).map(|entry| Arc::clone(&entry.settings))
    }

    /// When a topic's settings were read, if they are remembered.
    pub(super) fn read_at(&self, id: TopicId) -> Option<Instant> {
        self.0.get(&id).map(|entry| entry.read_at)
    }

    pub(in crate::mirrors) fn clear(&mut self) {
        self.0.clear();
    }

    pub(in crate::mirrors) fn retain_topics(&mut self, is_member: impl Fn(TopicId) -> bool) {
        self.0.retain(|id, _| is_member(*id));
    }

    /// Forgets what no sync has renewed, such as the settings of paused topics.
    pub(in crate::mirrors) fn expire(&mut self, age_max: Duration) {
        self.0.retain(|_, entry| entry.read_at.elapsed() <= age_max);
    }

    pub(super) fn update(&mut self, image: &MetadataImage, found: &TopicSettings) {
        // Most topics have the same settings, and share one copy of them.
        let mut distinct: BTreeSet<Arc<SourceSettings>> = BTreeSet::new();
        let read_at = Instant::now();
        for (name, result) in found {
            let Some(id) = image.topics.id_of(name) else { continue };
            let Some(settings) = result.as_ref().ok().filter(|it| is_small(it)) else {
                self.0.remove(&id);
                continue;
            };
            let settings = distinct.take(settings).unwrap_or_else(|| Arc::new(settings.clone()));
            distinct.insert(Arc::clone(&settings));
            self.0.insert(id, Entry { settings, read_at });
        }
    }
}

fn is_small(settings: &SourceSettings) -> bool {
    let sizes = settings.effective.iter().map(|(key, value)| key.len() + value.len());
    sizes.sum::<usize>() <= TOPIC_BYTES_MAX
}
