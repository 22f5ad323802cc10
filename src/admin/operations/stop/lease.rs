//! Holds the lease of a drain. While it lasts, writes and consumers that come early get an error
//! that clients retry, and a bootstrap port that is about to be redirected refuses connections.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use protocol::messages::LeaseMirrorDrainRequest;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::admin::{MirrorAdmin, stop_request};
use crate::request::TopicRequest;

/// How long the lease outlives a tool that is killed.
const LEASE_MS: i32 = 5_000;
const RENEWAL_PAUSE: Duration = Duration::from_secs(1);
/// Leaves time for another attempt before the lease runs out.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Runs `work` with the topics leased. While `hold_writes` is true, writes are not forwarded.
pub(super) async fn hold<T>(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    hold_writes: &watch::Sender<bool>,
    work: impl Future<Output = T>,
) -> T {
    let stop = stop_request(request);
    let request = LeaseMirrorDrainRequest {
        mirror_name: stop.mirror_name,
        topics: stop.topics,
        patterns: stop.patterns,
        closes_port: stop.redirect_clients,
        ..LeaseMirrorDrainRequest::default()
    };
    keep(Lease::new(admin, request), hold_writes, work).await
}

/// Runs `work` with groups of a mirror leased.
pub(crate) async fn hold_groups<T>(
    admin: &MirrorAdmin,
    mirror: &str,
    groups: &[String],
    work: impl Future<Output = T>,
) -> T {
    let request = LeaseMirrorDrainRequest {
        mirror_name: mirror.to_owned(),
        group_ids: groups.to_vec(),
        ..LeaseMirrorDrainRequest::default()
    };
    keep(Lease::new(admin, request), &watch::Sender::new(false), work).await
}

async fn keep<T>(
    mut lease: Lease,
    hold_writes: &watch::Sender<bool>,
    work: impl Future<Output = T>,
) -> T {
    let mut changes = hold_writes.subscribe();
    lease.renew().await;
    let renewals = async {
        loop {
            let _ = timeout(RENEWAL_PAUSE, changes.changed()).await;
            lease.request.hold_writes = *hold_writes.borrow();
            lease.renew().await;
        }
    };
    let result = tokio::select! {
        biased;
        result = work => result,
        never = renewals => never,
    };
    lease.release().await;
    result
}

/// The lease of one run of a drain.
struct Lease {
    admin: MirrorAdmin,
    /// Each renewal sends this request with the next sequence number.
    request: LeaseMirrorDrainRequest,
}

impl Lease {
    fn new(admin: &MirrorAdmin, mut request: LeaseMirrorDrainRequest) -> Lease {
        request.run_id = RandomState::new().hash_one(std::process::id()).cast_signed();
        // On a shared connection, renewals would wait behind the checks of a slow source.
        Lease { admin: MirrorAdmin::new(admin.client().with_own_connections()), request }
    }

    async fn renew(&mut self) {
        self.request.lease_ms = LEASE_MS;
        self.send().await;
    }

    async fn release(&mut self) {
        self.request.lease_ms = 0;
        self.request.hold_writes = false;
        self.send().await;
    }

    /// Ignores errors. The drain itself reports what is wrong with the request or the cluster, and
    /// it loses no record without a lease, because it sees the clients that reach the source.
    async fn send(&mut self) {
        self.request.sequence = self.request.sequence.saturating_add(1);
        let sending = self.admin.send(self.request.clone());
        drop(timeout(TIMEOUT, Box::pin(sending)).await);
    }
}
