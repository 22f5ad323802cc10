//! Finds out whether a stopping partition still has to wait for forwarded transactions.

use std::sync::Arc;

use protocol::ids::{PartitionIndex, TopicPartition};

use crate::coordinators::standby::unfinished;
use crate::host::Host;
use crate::runtime::batcher::{Batcher, RequestBatch};

/// The partition of `__transaction_state` whose coordinator a stopping partition still waits for.
type AwaitedCoordinator = Option<PartitionIndex>;

/// Combines the concurrent checks of many partitions into one request to each broker.
#[derive(Debug, Clone, Default)]
pub(in crate::mirrors) struct TransactionChecks {
    batcher: Batcher<(), (), AwaitedCoordinator, TopicPartition>,
}

impl TransactionChecks {
    pub async fn awaited_coordinator(
        self,
        host: Arc<Host>,
        partition: TopicPartition,
    ) -> AwaitedCoordinator {
        let send = move |(), batch| check_batch(Arc::clone(&host), batch);
        // Without a result, not even the first coordinator is known to have finished.
        self.batcher.submit((), partition, (), send).await.unwrap_or(Some(PartitionIndex(0)))
    }
}

/// Queries all brokers for unfinished forwarded transactions in the partitions of a batch.
async fn check_batch(
    host: Arc<Host>,
    mut batch: RequestBatch<(), AwaitedCoordinator, TopicPartition>,
) {
    let stopping: Vec<_> = batch.items().into_iter().map(|(partition, ())| partition).collect();
    let awaited = unfinished::check_everywhere(&host, &stopping).await.awaited_coordinators;
    for (partition, coordinator) in stopping.into_iter().zip(awaited) {
        batch.reply(partition, (coordinator >= 0).then_some(PartitionIndex(coordinator)));
    }
}
