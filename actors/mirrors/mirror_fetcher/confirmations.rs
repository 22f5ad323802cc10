//! Tells each partition when a fetch has shown that the source still continues its log. Only a
//! partition that was compared is fetched, so every fetch without an error shows that.

use std::time::Duration;

use protocol::ids::TopicIdPartition;
use tokio::time::Instant;

use super::MirrorFetcherState;
use crate::partition::mirror::confirmation::ConfirmingFetch;

/// How often the partitions that responses leave out are confirmed at most. A busy partition
/// causes many responses, and each would otherwise visit all the idle ones.
const IDLE_INTERVAL: Duration = Duration::from_millis(100);

/// Notes that a request sent at `sent_at` has fetched a partition without an error.
pub(super) fn confirm(fetcher: &MirrorFetcherState, id: TopicIdPartition, sent_at: Instant) {
    if let Some(fetched) = fetcher.engine.partition(id)
        && let Some(partition) = fetcher.running.get(&id)
    {
        let source_epoch = fetched.source_epoch();
        let fetch = ConfirmingFetch { sent_at, broker: fetcher.id.broker, source_epoch };
        partition.shared().confirmation.set(fetch);
    }
}

/// Confirms the partitions of the session that the last response has left out as unchanged.
pub(super) fn confirm_idle_partitions(fetcher: &mut MirrorFetcherState) {
    let sent_at = fetcher.link.requested_at;
    if fetcher.link.idle_confirmed_at.is_some_and(|last| sent_at < last + IDLE_INTERVAL) {
        return;
    }
    fetcher.link.idle_confirmed_at = Some(sent_at);

    for &id in fetcher.partitions.keys() {
        if fetcher.session.is_fetching(id) && fetcher.engine.awaits(id, fetcher.ticket) {
            confirm(fetcher, id, sent_at);
        }
    }
}
