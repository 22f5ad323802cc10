//! The followers' side of the replication throttle. While the node's rate is used up, a fetcher
//! leaves its throttled partitions out of its requests, and goes on with the others.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use net::BoxFuture;
use protocol::ids::{PartitionIndex, TopicId, TopicIdPartition};
use protocol::messages::FetchResponse;
use raft::MetadataImage;
use tokio::task::JoinHandle;

use crate::host::Host;
use crate::host::replication_throttle::{ReplicaThrottle, limits_followers};
use crate::replicas::fetch_session::FetchSession;
use crate::runtime::tasks::AbortOnDrop;

/// The longest wait of throttled partitions before they are checked again.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// The throttled partitions of one fetcher.
#[derive(Debug, Default)]
pub(super) struct FollowerThrottle {
    /// The partitions that have to wait for the rate.
    throttled: BTreeSet<TopicIdPartition>,
    /// The image that they were found in; `None` after the fetcher's partitions changed.
    image_version: Option<u64>,
    /// Wakes the fetcher, while partitions are held back.
    waker: Option<AbortOnDrop>,
}

impl FollowerThrottle {
    /// The fetcher has gained or lost a partition.
    pub(super) fn on_assignment(&mut self) {
        self.image_version = None;
    }

    /// The fetcher was woken.
    pub(super) fn on_woken(&mut self) {
        self.waker = None;
    }

    /// Pauses or resumes the throttled ones among `followers` before a request. If they are
    /// paused, `wake_after` is given a future that ends once the rate allows more, or the image
    /// changes: a follower that has joined the ISR must not wait any longer.
    pub(super) fn hold_back(
        &mut self,
        host: &Arc<Host>,
        followers: impl FnOnce() -> Vec<TopicIdPartition>,
        session: &mut FetchSession,
        wake_after: impl FnOnce(BoxFuture<'static, ()>) -> JoinHandle<()>,
    ) {
        let version = host.image_version();
        if self.image_version.replace(version) != Some(version) {
            for id in std::mem::take(&mut self.throttled) {
                session.release(id);
            }
            if limits_followers(host) {
                let is_throttled = |id: &TopicIdPartition| {
                    ReplicaThrottle::of_follower(host, *id)
                        .is_some_and(|throttle| throttle.may_delay())
                };
                self.throttled = followers().into_iter().filter(is_throttled).collect();
            }
        }
        let holds = !self.throttled.is_empty() && host.follower_rate.allowance().is_none();
        for &id in &self.throttled {
            if holds {
                session.hold(id);
            } else {
                session.release(id);
            }
        }
        if !holds {
            self.waker = None;
        } else if self.waker.is_none() {
            let waiting = Arc::clone(host);
            let task = wake_after(Box::pin(async move {
                let has_changed = |_: &MetadataImage| waiting.image_version() != version;
                tokio::select! {
                    biased;
                    () = waiting.follower_rate.ready() => {}
                    _ = waiting.wait_for_image(WAIT_MAX, has_changed) => {}
                }
            }));
            self.waker = Some(AbortOnDrop::new(task));
        }
    }
}

/// Counts the records that a response has for throttled replicas.
pub(super) fn count(host: &Host, response: &FetchResponse) {
    if !limits_followers(host) {
        return;
    }
    for topic in &response.responses {
        for data in &topic.partitions {
            let partition = PartitionIndex(data.partition_index);
            let id = TopicIdPartition { topic_id: TopicId(topic.topic_id), partition };
            count_bytes(host, id, data.records.as_ref().map_or(0, bytes::Bytes::len));
        }
    }
}

/// Counts bytes that a partition has received, if its replica is throttled.
pub(super) fn count_bytes(host: &Host, id: TopicIdPartition, bytes: usize) {
    if let Some(throttle) = ReplicaThrottle::of_follower(host, id) {
        throttle.spend(bytes);
    }
}
