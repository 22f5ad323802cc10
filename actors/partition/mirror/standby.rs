//! The standby's part of the runner of a mirror's state machine. Above all, it carries out a
//! stop's wait for the coordinators of forwarded transactions, and appends their commits.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use mirror::{DesiredState, PartitionMirror};
use protocol::control::{EndTransactionMarker, TransactionEnd, end_transaction_marker};
use protocol::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicPartition};
use replica::{Leader, MirroringEvent};
use tokio::time::Instant;

use super::{MirrorInput, MirrorRunner};
use crate::partition::append::ControlPlan;
use crate::partition::standby::report::PartitionStandbyReport;
use crate::partition::{PartitionMsg, PartitionState};
use crate::runtime::retries::Retries;

/// How long one attempt waits for the transaction coordinators.
const COORDINATORS_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn report(partition: &PartitionState) -> PartitionStandbyReport {
    PartitionStandbyReport {
        backfill_phase: partition.replica.leader().and_then(Leader::backfill_phase),
        forwarding: partition.forwarding_status(),
    }
}

/// Publishes what follows from the machine's new state, before its effects are carried out.
pub(super) fn after_transition(runner: &MirrorRunner, machine: &PartitionMirror) {
    publish_copy_end(runner, machine);
    give_up_lost_tail(runner, machine);
}

/// Spawns a task that waits a moment for the coordinators to finish, and reports how far they are.
pub(in crate::partition) fn check_coordinators(
    partition: &PartitionState,
    leader_epoch: LeaderEpoch,
) {
    let Some(runner) = &partition.mirror else { return };
    let topic_partition =
        TopicPartition::new(runner.shared.topic.clone(), runner.shared.partition.0);
    let services = Arc::clone(&partition.standby_services);
    let generation = runner.generation;

    runner.tasks.spawn(async move {
        let mut retries = Retries::doubling_ms(5, 100);
        let end = Instant::now() + COORDINATORS_TIMEOUT;
        let awaited = loop {
            let awaited = services.awaited_coordinator(topic_partition.clone()).await;
            if awaited.is_none() || !retries.wait_before(end).await {
                break awaited;
            }
        };

        let event = MirroringEvent::CoordinatorsChecked { leader_epoch, awaited };
        PartitionMsg::Mirror(MirrorInput::Outcome { generation, event })
    });
}

/// Appends the COMMIT marker of a forwarded transaction that is still open. It has the last
/// coordinator epoch of the source, which would fence ours.
pub(in crate::partition) fn append_commit(
    partition: &PartitionState,
    producer: ProducerId,
    epoch: ProducerEpoch,
    plan: &ControlPlan,
) {
    let mut open =
        partition.lease.view.abort_markers(partition.host.clock.wall_time()).into_iter();
    let own = open.find(|marker| (marker.producer_id, marker.producer_epoch) == (producer, epoch));

    if let Some(abort) = own {
        let producer_epoch = ProducerEpoch(epoch.0.saturating_add(1));
        let end = TransactionEnd::Commit;
        let commit = EndTransactionMarker { end, producer_epoch, ..abort };
        // The coordinator repeats its request until it finds the marker in the log.
        drop(partition.append_control(end_transaction_marker(&commit), plan));
    }
}

/// Lets the coordinators that wait for a marker know once none will be copied any more.
fn publish_copy_end(runner: &MirrorRunner, machine: &PartitionMirror) {
    let has_ended = machine.is_ending_transactions();
    if !runner.shared.standby.has_copy_ended.swap(has_ended, Ordering::AcqRel) && has_ended {
        runner.shared.waiters.wake_all();
    }
}

/// Ends the wait for a lost tail if only an operator can make the partition copy again. The tools
/// with which the operator does that need the log's end.
fn give_up_lost_tail(runner: &MirrorRunner, machine: &PartitionMirror) {
    if runner.desired != DesiredState::Active || machine.row().is_some_and(|row| row.attempt < 0) {
        runner.shared.standby.lost_tail.limit_to(Offset::ZERO);
    }
}
