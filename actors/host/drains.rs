//! Tracks the topics that an operator is draining. The tool keeps renewing a short lease on every
//! broker. If the tool is killed, the lease expires, so nothing has to be stored or cleaned up.

use std::collections::BTreeMap;
use std::time::Duration;

use mirror::bootstrap::BootstrapTarget;
use parking_lot::Mutex;
use protocol::ids::TopicId;
use raft::{MetadataImage, MirrorName};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

/// The longest lease that a request can get.
const LEASE_MAX: Duration = Duration::from_secs(30);

/// The leases of drains on this broker.
#[derive(Debug, Default)]
pub struct Drains {
    leases: Mutex<BTreeMap<TopicId, DrainLease>>,
    changed: Notify,
}

#[derive(Debug)]
struct DrainLease {
    until: Instant,
    /// The mirror whose bootstrap port refuses connections during the drain.
    closed_port: Option<MirrorName>,
    /// Whether writes wait for the topic's stop, instead of being forwarded.
    holds_writes: bool,
}

impl Drains {
    /// Whether a drain of the topic is running now.
    pub fn is_draining(&self, topic: TopicId) -> bool {
        self.closes_port(topic).is_some()
    }

    /// Whether the topic's drain closes a bootstrap port; `None` if no drain is running.
    pub(crate) fn closes_port(&self, topic: TopicId) -> Option<bool> {
        let leases = self.leases.lock();
        let running = leases.get(&topic).filter(|lease| lease.until > Instant::now());
        running.map(|lease| lease.closed_port.is_some())
    }

    /// Whether writes to the topic wait for its stop, instead of being forwarded.
    pub(crate) fn holds_writes(&self, topic: TopicId) -> bool {
        let leases = self.leases.lock();
        leases.get(&topic).is_some_and(|lease| lease.holds_writes && lease.until > Instant::now())
    }

    /// Grants or renews the leases of topics. Each topic comes with the mirror whose bootstrap
    /// port is to be closed, if any. A duration of zero releases the leases.
    pub(crate) fn lease(
        &self,
        topics: impl IntoIterator<Item = (TopicId, Option<MirrorName>)>,
        duration: Duration,
        holds_writes: bool,
    ) {
        let mut leases = self.leases.lock();
        let now = Instant::now();
        let until = now + duration.min(LEASE_MAX);
        for (topic, closed_port) in topics {
            leases.insert(topic, DrainLease { until, closed_port, holds_writes });
        }
        leases.retain(|_, lease| lease.until > now);
        self.changed.notify_waiters();
    }

    /// Where a mirror's bootstrap port leads now, if it has one.
    pub(crate) fn bootstrap_target(
        &self,
        image: &MetadataImage,
        mirror: &str,
    ) -> Option<BootstrapTarget> {
        image.bootstrap_port(mirror)?;
        if image.mirrors.port_leads_here(mirror) {
            Some(BootstrapTarget::Here)
        } else if self.closed_until(mirror).is_some() {
            Some(BootstrapTarget::Nowhere)
        } else {
            Some(BootstrapTarget::Source)
        }
    }

    /// Waits until `condition` holds. It is checked whenever a lease changes, and when the leases
    /// that close the mirror's bootstrap port expire.
    pub(crate) async fn wait_for(&self, mirror: &str, condition: impl Fn() -> bool) {
        loop {
            let changed = self.changed.notified();
            let expiry = self.closed_until(mirror);
            if condition() {
                return;
            }
            tokio::select! {
                biased;
                () = changed => {}
                () = sleep_until(expiry.unwrap_or_else(Instant::now)), if expiry.is_some() => {}
            }
        }
    }

    fn closed_until(&self, mirror: &str) -> Option<Instant> {
        let leases = self.leases.lock();
        let closing = leases.values().filter(|lease| lease.closed_port.as_deref() == Some(mirror));
        closing.map(|lease| lease.until).max().filter(|until| *until > Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn leases_end_separately_when_released_or_not_renewed() {
        let drains = Drains::default();
        let began = Instant::now();
        let topics @ [released, short, long] = [1, 2, 3].map(|id| TopicId(Uuid::from_u128(id)));
        let draining = || topics.map(|topic| drains.is_draining(topic));
        let port = || Some(MirrorName::from("m"));
        let lease = Duration::from_secs(5);
        drains.lease([(released, port()), (short, port())], lease, false);
        drains.lease([(long, None)], Duration::MAX, false);
        drains.lease([(released, port())], Duration::ZERO, false);
        assert_eq!((draining(), drains.closed_until("other")), ([false, true, true], None));
        drains.wait_for("m", || drains.closed_until("m").is_none()).await;
        assert_eq!((draining(), began.elapsed()), ([false, false, true], lease));
        tokio::time::sleep(LEASE_MAX).await;
        assert_eq!(draining(), [false; 3]);
    }
}
