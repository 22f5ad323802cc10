//! Queries a mirror's source for a client of this cluster, under the mirror's login. A client must
//! not wait for a source that is known to be down.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use mirror::loss::Presence;
use mirror::problem::Problem;
use protocol::ids::{TopicId, TopicName};

use super::RunningMirrors;
use super::context::MirrorContext;
use super::error::Error;
use super::source::{self, check_cluster};
use crate::host::Host;

/// Timeout for one request to the source.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);

/// How long a request waits for a query of the source. Clients usually give up after 30 s.
pub(crate) const QUERY_WAIT: Duration = Duration::from_secs(10);

/// The context of a running mirror whose source may respond.
pub(crate) async fn context(
    host: &Arc<Host>,
    mirrors: &RunningMirrors,
    mirror: &str,
) -> Result<MirrorContext, Error> {
    if let Some(handle) = mirrors.get(mirror)
        && !host.image().is_mirror_held(mirror)
        && handle.shared().unreachable_since().is_some()
    {
        handle.probe_soon();
        return Err(Problem::SourceUnreachable.into());
    }
    context_despite_outage(host, mirrors, mirror).await
}

/// Like [`context`], but also for a source that was down at the last attempt. It may have returned
/// since, so the client connects at once.
pub(super) async fn context_despite_outage(
    host: &Arc<Host>,
    mirrors: &RunningMirrors,
    mirror: &str,
) -> Result<MirrorContext, Error> {
    let running = mirrors.get(mirror).filter(|_| !host.image().is_mirror_held(mirror));
    let handle = running.ok_or(Problem::NotRunning)?;
    let shared = Arc::clone(handle.shared());

    // Clients must not multiply the attempts of a login that the source refuses.
    if let Some(reason) = shared.refusal.load_full() {
        return Err(mirror::SourceError::Other { reason: reason.to_string() }.into());
    }

    let client = handle.source_client(TIMEOUT).await.ok_or(Problem::Restarting)?;
    Ok(MirrorContext { host: Arc::clone(host), shared, client })
}

/// The names for which the source confirms that it has no topic.
pub(crate) async fn missing_topics(
    context: &MirrorContext,
    mut names: BTreeSet<TopicName>,
) -> Result<BTreeSet<TopicName>, Error> {
    let MirrorContext { host, shared, client } = context;
    let scan = source::scan(client, Some(&names.clone().into_iter().collect::<Vec<_>>()), TIMEOUT)
        .await?;
    check_cluster(host, &shared.name, scan.cluster_id.as_deref())?;

    let brokers = client.view().brokers.len();
    names.retain(|name| scan.presence(name, TopicId::ZERO, brokers) == Presence::Missing);
    Ok(names)
}
