//! Refreshes source end offsets before partitions are described. Selects the partitions led here
//! whose end no fetch reports, because they are paused, FAILED, throttled or were just stopped.
//! Their mirror queries the source on demand, so that idle partitions cost nothing between
//! descriptions.

use futures_util::future::join_all;
use protocol::ids::{TimestampMs, TopicIdPartition};
use raft::{MetadataImage, TopicImage};

use crate::mirrors::MirrorHandle;
use crate::mirrors::mirror::UnfetchedPartition;
use crate::partition::mirror::services::SourcePartition;
use crate::request::broker::Broker;

/// Fetches report an idle partition's end offset each time their wait at the source expires. This
/// margin is added to that wait, in milliseconds.
const SLACK_MS: i64 = 1_000;

/// An end offset of this age is always queried, however long the fetches wait, because its lag
/// would soon count as unknown.
const AGE_MAX_MS: i64 = 4_000;

/// Which topics of a mirror are refreshed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefreshScope {
    AllTopics,
    /// Leaves out paused and stopped topics.
    ActiveTopics,
}

/// Refreshes the source end offsets of these mirrors. Does not wait for a source that is down.
pub async fn refresh(
    broker: &Broker,
    image: &MetadataImage,
    mirrors: &[String],
    scope: RefreshScope,
) {
    let queries = mirrors.iter().filter_map(|name| {
        let mirror = broker.mirrors.get(name.as_str())?;
        let topics = image
            .mirror_topics(name)
            .filter(|topic| scope == RefreshScope::AllTopics || topic.is_active_in(name));
        let check = EndCheck::new(broker, &mirror);
        let partitions: Vec<_> = topics.flat_map(|topic| check.unfetched(topic)).collect();
        (!partitions.is_empty()).then_some(async move { mirror.refresh_ends(partitions).await })
    });
    join_all(queries).await;
}

/// Finds the partitions of one mirror whose end offsets need to be queried.
pub(super) struct EndCheck<'a> {
    broker: &'a Broker,
    mirror: &'a MirrorHandle,
    now: TimestampMs,
    age_max_ms: i64,
}

impl<'a> EndCheck<'a> {
    pub(super) fn new(broker: &'a Broker, mirror: &'a MirrorHandle) -> EndCheck<'a> {
        let wait_ms = i64::from(mirror.shared().fetch_config(&broker.host).fetch.wait_max_ms);
        let age_max_ms = (wait_ms + SLACK_MS).min(AGE_MAX_MS);
        EndCheck { broker, mirror, now: broker.host.clock.now(), age_max_ms }
    }

    pub(super) fn needs_query(&self, topic: &TopicImage, id: TopicIdPartition) -> bool {
        let offsets = &self.mirror.shared().offsets;
        if topic.is_running() {
            offsets.is_outdated(id, self.now, self.age_max_ms)
        } else {
            // A stopped topic's lag was fixed at the stop.
            offsets.is_missing(id, self.now)
        }
    }

    fn unfetched(&self, topic: &TopicImage) -> impl Iterator<Item = UnfetchedPartition> {
        let led = topic.led_by(self.broker.host.node_id()).map(|(id, _)| id);
        led.filter(|id| self.needs_query(topic, *id)).filter_map(|id| {
            let log_end = self.broker.partitions.get(&id)?.shared().view()?.log_end();
            let partition = SourcePartition::new(topic.name.clone(), topic.id, id.partition);
            Some(UnfetchedPartition { partition, log_end })
        })
    }
}
