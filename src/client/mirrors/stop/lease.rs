//! Holds the lease of a drain. While it lasts, writes that come early get an error that clients
//! retry, and a bootstrap port that is about to be redirected refuses connections.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

use crate::mirrors::admin::MirrorAdmin;
use crate::mirrors::request::TopicRequest;

/// How long the lease outlives a tool that is killed.
const LEASE_MS: i32 = 5_000;
const RENEWAL_PAUSE: Duration = Duration::from_secs(1);
/// Leaves time for another attempt before the lease runs out.
const DEADLINE: Duration = Duration::from_secs(2);

/// Runs `work` with the topics leased. While `hold_writes` is true, writes are not forwarded.
pub(super) async fn hold<T>(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    hold_writes: &watch::Sender<bool>,
    work: impl Future<Output = T>,
) -> T {
    // On a shared connection, renewals would wait behind the checks of a slow source.
    let admin = &MirrorAdmin::new(admin.client().with_own_connections());
    // The drain reports what is wrong with the request or the cluster, and loses no record without
    // a lease: it sees the clients that reach the source.
    let lease = |ms| async move {
        let holds = *hold_writes.borrow();
        drop(timeout(DEADLINE, Box::pin(admin.lease_drain(request, ms, holds))).await);
    };
    lease(LEASE_MS).await;
    let mut changes = hold_writes.subscribe();
    let renewals = async {
        loop {
            let _ = timeout(RENEWAL_PAUSE, changes.changed()).await;
            lease(LEASE_MS).await;
        }
    };
    let result = tokio::select! {
        biased;
        result = work => result,
        never = renewals => never,
    };
    lease(0).await;
    result
}
