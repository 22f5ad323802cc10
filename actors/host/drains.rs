//! Tracks the topics and groups that an operator is draining. The tool keeps renewing a short
//! lease on every broker. If the tool is killed, the lease expires, so nothing is stored or
//! cleaned up.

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

/// The most runs that can lease one topic or group at a time. A further one replaces the oldest.
const RUNS_MAX: usize = 8;

/// The leases of drains on this broker. Each run of a drain has its own, so that the late request
/// of a killed run cannot change the lease of the next one.
#[derive(Debug, Default)]
pub struct Drains {
    leases: Mutex<BTreeMap<TopicId, Vec<DrainLease>>>,
    /// By mirror and group.
    group_leases: Mutex<BTreeMap<(String, String), Vec<DrainLease>>>,
    changed: Notify,
}

/// The terms of a requested lease.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaseTerms {
    /// Identifies one run of a drain.
    pub(crate) run_id: i64,
    /// Orders the requests of that run.
    pub(crate) sequence: i32,
    /// Zero releases the lease.
    pub(crate) duration: Duration,
    /// Whether writes wait for the topic's stop, instead of being forwarded.
    pub(crate) holds_writes: bool,
}

#[derive(Debug)]
struct DrainLease {
    terms: LeaseTerms,
    until: Instant,
    /// The mirror whose bootstrap port refuses connections during the drain.
    closed_port: Option<MirrorName>,
}

impl Drains {
    /// Whether a drain of the topic is running now.
    pub fn is_draining(&self, topic: TopicId) -> bool {
        self.find(topic, |_| Some(())).is_some()
    }

    /// Whether a drain of one of the mirror's groups is running now.
    pub fn is_draining_group(&self, mirror: &str, group: &str) -> bool {
        let leases = self.group_leases.lock();
        let runs = leases.get(&(mirror.to_owned(), group.to_owned()));
        runs.is_some_and(|runs| runs.iter().any(|lease| lease.until > Instant::now()))
    }

    /// Whether a run's lease on the topic closes a bootstrap port; `None` if it has no lease.
    pub(crate) fn closes_port(&self, topic: TopicId, run_id: i64) -> Option<bool> {
        self.find(topic, |lease| {
            (lease.terms.run_id == run_id).then_some(lease.closed_port.is_some())
        })
    }

    /// Whether writes to the topic wait for its stop, instead of being forwarded.
    pub(crate) fn holds_writes(&self, topic: TopicId) -> bool {
        self.find(topic, |lease| lease.terms.holds_writes.then_some(())).is_some()
    }

    /// Whether the mirror's new transactions wait for its stop.
    pub(crate) fn holds_transactions(&self, image: &MetadataImage, mirror: &str) -> bool {
        self.leases.lock().iter().any(|(topic, runs)| {
            runs.iter().any(|lease| lease.terms.holds_writes && lease.until > Instant::now())
                && image
                    .topics
                    .by_id(*topic)
                    .and_then(|topic| topic.mirror.as_ref())
                    .is_some_and(|member| *member.mirror == *mirror)
        })
    }

    /// The first result of `select` among the topic's leases that have not expired.
    fn find<T>(&self, topic: TopicId, select: impl Fn(&DrainLease) -> Option<T>) -> Option<T> {
        let leases = self.leases.lock();
        leases.get(&topic)?.iter().filter(|lease| lease.until > Instant::now()).find_map(select)
    }

    /// Grants, renews or releases a run's leases. Each topic comes with the mirror whose bootstrap
    /// port is to be closed, if any.
    pub(crate) fn lease(
        &self,
        topics: impl IntoIterator<Item = (TopicId, Option<MirrorName>)>,
        terms: LeaseTerms,
    ) {
        renew(&mut self.leases.lock(), topics, terms);
        self.changed.notify_waiters();
    }

    /// Grants, renews or releases a run's leases on groups of a mirror.
    pub(crate) fn lease_groups(&self, mirror: &str, groups: &[String], terms: LeaseTerms) {
        let groups = groups.iter().map(|group| ((mirror.to_owned(), group.clone()), None));
        renew(&mut self.group_leases.lock(), groups, terms);
    }

    /// Where a mirror's bootstrap port leads now, if it has one.
    pub(crate) fn bootstrap_target(
        &self,
        image: &MetadataImage,
        mirror: &str,
    ) -> Option<BootstrapTarget> {
        image.bootstrap_port(mirror)?;
        if image.mirrors.port_leads_to_destination(mirror) {
            Some(BootstrapTarget::Destination)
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
        let closing =
            leases.values().flatten().filter(|lease| lease.closed_port.as_deref() == Some(mirror));
        closing.map(|lease| lease.until).max().filter(|until| *until > Instant::now())
    }
}

/// Replaces a run's leases on some topics or groups, and forgets all that have expired.
fn renew<K: Ord>(
    leases: &mut BTreeMap<K, Vec<DrainLease>>,
    leased: impl IntoIterator<Item = (K, Option<MirrorName>)>,
    terms: LeaseTerms,
) {
    let now = Instant::now();
    let until = now + terms.duration.min(LEASE_MAX);
    for (key, closed_port) in leased {
        let runs = leases.entry(key).or_default();
        match runs.iter().position(|lease| lease.terms.run_id == terms.run_id) {
            Some(own) if runs[own].terms.sequence > terms.sequence => continue,
            Some(own) => drop(runs.remove(own)),
            None if runs.len() == RUNS_MAX => drop(runs.remove(0)),
            None => {}
        }
        runs.push(DrainLease { terms, until, closed_port });
    }
    leases.retain(|_, runs| {
        runs.retain(|lease| lease.until > now);
        !runs.is_empty()
    });
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn terms(run_id: i64, sequence: i32, duration: Duration) -> LeaseTerms {
        LeaseTerms { run_id, sequence, duration, holds_writes: false }
    }

    #[tokio::test(start_paused = true)]
    async fn late_request_does_not_end_a_hold() {
        let drains = Drains::default();
        let topic = TopicId(Uuid::from_u128(1));
        let lease = |terms| drains.lease([(topic, None)], terms);
        lease(LeaseTerms { holds_writes: true, ..terms(2, 5, LEASE_MAX) });
        lease(terms(1, 9, LEASE_MAX));
        assert!(drains.holds_writes(topic), "after the renewal of a killed run");
        lease(terms(1, 10, Duration::ZERO));
        assert!(drains.holds_writes(topic), "after the release of a killed run");
        lease(terms(2, 4, LEASE_MAX));
        assert!(drains.holds_writes(topic), "after an older renewal of the same run");
        lease(terms(2, 6, LEASE_MAX));
        assert!(!drains.holds_writes(topic));
    }

    #[tokio::test(start_paused = true)]
    async fn topic_keeps_only_the_leases_of_the_latest_runs() {
        let drains = Drains::default();
        let topic = TopicId(Uuid::from_u128(1));
        for run_id in 0..100 {
            drains.lease([(topic, None)], terms(run_id, 0, LEASE_MAX));
        }
        assert_eq!(drains.leases.lock()[&topic].len(), RUNS_MAX);
        assert_eq!(drains.closes_port(topic, 99), Some(false));
    }

    #[tokio::test(start_paused = true)]
    async fn leases_end_separately_when_released_or_not_renewed() {
        let drains = Drains::default();
        let began = Instant::now();
        let topics @ [released, short, long] = [1, 2, 3].map(|id| TopicId(Uuid::from_u128(id)));
        let draining = || topics.map(|topic| drains.is_draining(topic));
        let port = || Some(MirrorName::from("m"));
        let lease = Duration::from_secs(5);
        drains.lease([(released, port()), (short, port())], terms(1, 0, lease));
        drains.lease([(long, None)], terms(1, 0, Duration::MAX));
        drains.lease([(released, port())], terms(1, 1, Duration::ZERO));
        assert_eq!((draining(), drains.closed_until("other")), ([false, true, true], None));
        drains.wait_for("m", || drains.closed_until("m").is_none()).await;
        assert_eq!((draining(), began.elapsed()), ([false, false, true], lease));
        tokio::time::sleep(LEASE_MAX).await;
        assert_eq!(draining(), [false; 3]);
    }
}
