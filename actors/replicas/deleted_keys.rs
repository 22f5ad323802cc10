//! Removes the keys from a compacted copy that its source has deleted, if their tombstones expired
//! before they were copied. It decides what each replica does; `deleted_keys/comparison.rs` reads
//! the logs.
//!
//! 1. The fetcher records a suspicion before it appends holes (`partition/mirror/holes.rs`).
//! 2. The leader catches up, and compares its log with the source's.
//! 3. If keys differ, the controller begins a repair. The leader then sets their records aside,
//!    and removes them in place. No offset changes, and the log serves its readers all the time.
//! 4. The leader clears the suspicion. Each follower compares its log with the leader's in the
//!    same way, also after a stop. One that was away does not rejoin the ISR before it has.
//!
//! A transaction whose marker has expired is removed in the same way. If the source seems to have
//! lost a record, the controller stores that, and a removal needs `mirror.follow.truncation`.

mod comparison;

use std::sync::Arc;
use std::time::Duration;

use mirror::MirroringState;
use mirror::deleted_keys::{MissedOffsets, Reference};
use mirror::problem::Problem;
use protocol::ids::{LeaderEpoch, NodeId, Offset, TopicIdPartition};
use protocol::messages::record_mirror_events_request::PartitionEvent;
use ractor::RpcReplyPort;
use raft::{
    MetadataImage, MirrorDesired, MirrorEventKind, MirrorName, MirrorRole, PartitionImage,
    ResourceKind,
};
use tokio::sync::{Semaphore, oneshot};

use self::comparison::{Comparison, Difference, LeaderReader, Removal};
use super::{ReplicasMsg, ReplicasState};
use crate::host::Host;
use crate::partition::PartitionHandle;
use crate::partition::mirror::services::{LogReader, MirrorServices, SourcePartition};
use crate::partition::mirror::{MirrorInput, holes};
use crate::runtime::retries::Retries;
use crate::runtime::tasks::AbortOnDrop;

/// The pauses while the partition does not copy, or has not caught up.
const WAITS: Retries = Retries::doubling_ms(100, 3_000);

/// The pauses after a comparison has failed. Each new one reads the logs from their start.
const RETRIES: Retries = Retries::doubling_ms(500, 60_000);

/// How many comparisons in a row may fail before that is reported.
const FAILURES_MAX: u32 = 2;

/// The pause before a copy that cannot be repaired is compared again.
const OBSTACLE_PAUSE: Duration = Duration::from_secs(3_600);

/// What a replica has to do. Its work ends as soon as the image asks for something else.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Duty {
    CompareWithSource {
        mirror: MirrorName,
        leader_epoch: LeaderEpoch,
        /// Whether the operator lets the copy follow what may be a loss at the source.
        has_consent: bool,
    },
    CompareWithLeader {
        leader: (NodeId, LeaderEpoch),
        repair: i32,
    },
    /// A stop has interrupted the repair before any replica had ended it, so this leader's log is
    /// the one that counts.
    KeepLog {
        repair: i32,
    },
    /// For the leader, for the end of a pause, or until the topic is compacted here too.
    Wait,
}

fn duty(host: &Host, image: &MetadataImage, id: TopicIdPartition) -> Option<Duty> {
    let me = host.node_id();
    let partition = image.logs().partition(id)?;
    let is_awaited = partition.key_repair.awaits(me);
    let is_suspected = partition.history.may_lack_tombstones && partition.leader == Some(me);
    if !is_awaited && !is_suspected {
        return None;
    }

    // A log that clients cannot find by its name passes its suspicion on to the one it replaces.
    let topic = image.topics.by_name(&image.logs().by_id(id.topic_id)?.name)?;
    let leader_epoch = partition.leader_epoch;
    let repair = partition.key_repair.number;
    if partition.leader != Some(me) {
        let leader = partition.leader.filter(|_| partition.is_behind_key_repair(me));
        return Some(leader.map_or(Duty::Wait, |leader| Duty::CompareWithLeader {
            leader: (leader, leader_epoch),
            repair,
        }));
    }

    let is_compacted = holes::source_may_compact(host.settings().topic(&topic.name));
    match topic.mirror_role(partition) {
        MirrorRole::Mirroring { mirror, desired: MirrorDesired::Active, .. }
            if is_compacted || is_awaited =>
        {
            let settings = image.configs.settings(ResourceKind::Mirror, &mirror);
            let has_consent = config::follows_truncation(settings);
            Some(Duty::CompareWithSource { mirror, leader_epoch, has_consent })
        }
        MirrorRole::Mirroring { .. } => Some(Duty::Wait),
        MirrorRole::Stopped { .. } | MirrorRole::Ordinary { .. } => {
            // Otherwise this replica removes the keys as soon as a repaired one leads.
            let is_first = partition.key_repair.repaired.is_empty();
            (is_awaited && is_first).then_some(Duty::KeepLog { repair })
        }
    }
}

/// Whether this node leads a partition that is asked to copy.
fn copies(host: &Host, image: &MetadataImage, id: TopicIdPartition) -> bool {
    let leader = image.logs().partition(id).and_then(|partition| partition.leader);
    leader == Some(host.node_id())
        && matches!(
            image.mirror_of(id.topic_id, id.partition),
            Some(MirrorRole::Mirroring { desired: MirrorDesired::Active, .. })
        )
}

/// Starts the task of a replica that has a duty.
pub(super) fn start_if_due(
    state: &mut ReplicasState,
    image: &MetadataImage,
    id: TopicIdPartition,
) {
    let Some(partition) = state.partitions.get(&id) else { return };
    if !copies(&state.host, image, id) {
        partition.shared().holes.on_copying_ended();
    }
    if state.key_repairs.contains_key(&id) || duty(&state.host, image, id).is_none() {
        return;
    }

    let host = Arc::clone(&state.host);
    let services = Arc::clone(&state.mirror_services);
    let task = state.tasks.spawn(async move {
        let next_duty = || duty(&host, &host.image(), id);
        while let Some(duty) = next_duty() {
            let repair =
                KeyRepair { host: &host, services: &*services, partition: &partition, duty };
            Box::pin(repair.run()).await;
            partition.shared().holes.set_obstacle(None);
        }
        ReplicasMsg::KeyRepairEnded(id)
    });
    state.key_repairs.insert(id, AbortOnDrop::new(task));
}

/// One replica's work on one duty.
struct KeyRepair<'a> {
    host: &'a Arc<Host>,
    services: &'a dyn MirrorServices,
    partition: &'a PartitionHandle,
    duty: Duty,
}

impl KeyRepair<'_> {
    /// Returns when the replica has another duty, or none.
    async fn run(&self) {
        let mut retries = RETRIES;

        while self.is_current(&self.host.image()) {
            let result = match &self.duty {
                Duty::CompareWithSource { mirror, .. } => {
                    Box::pin(self.compare_with_source(mirror)).await
                }
                Duty::CompareWithLeader { leader, repair } => {
                    Box::pin(self.compare_with_leader(*leader, *repair)).await
                }
                Duty::KeepLog { repair } => Box::pin(self.keep_log(*repair)).await,
                Duty::Wait => return self.until_replaced().await,
            };
            let Err(cause) = result else {
                retries.reset();
                continue;
            };

            let partition = self.id();
            if retries.failures() >= FAILURES_MAX {
                let topic = &self.partition.shared().topic;
                tracing::warn!(%partition, %topic, %cause, "the repair of keys is retried");
                let problem = Problem::KeyRepairFailed { cause: cause.into() };
                self.partition.shared().holes.set_obstacle(Some(problem));
            } else {
                tracing::debug!(%partition, %cause, "the repair of keys is retried");
            }
            self.unless_replaced(retries.wait()).await;
        }
    }

    async fn compare_with_source(&self, mirror: &MirrorName) -> Result<(), Problem> {
        let image = self.host.image();
        let Some(topic) = image.logs().by_id(self.id().topic_id) else { return Ok(()) };
        let copied = SourcePartition::of(&image, topic, self.id().partition);
        drop(image);
        let mut source =
            self.services.source_reader(mirror, copied.clone()).ok_or(Problem::Restarting)?;

        let settled = self.unless_replaced(self.until_settled(&mut *source)).await;
        let Some(responses) = settled else { return Ok(()) };
        let here = self.host.settings().topic(&self.partition.shared().topic).delete_retention_ms;
        let retention_ms = self.services.tombstone_retention_ms(mirror, copied.topic).await?;
        if !retention_ms.is_some_and(|retention_ms| self.is_too_young_to_differ(retention_ms)) {
            let missed = self.missed_offsets(retention_ms.unwrap_or(here));
            let permits = &self.host.mirror_permits.source_key_comparisons;
            if !self.compare(&mut *source, Reference::Source, missed, permits).await? {
                return Ok(());
            }
        }

        if let Some(repair) = self.awaiting_repair() {
            self.record_repaired(repair).await?;
        }
        let holes = &self.partition.shared().holes;
        holes.set_obstacle(None);
        holes.clear(self.host, self.id(), responses).await.map_err(Problem::other)
    }

    /// Waits until the partition has caught up without copying further holes, which would only
    /// call for another comparison. Returns how many responses have had holes.
    async fn until_settled(&self, source: &mut dyn LogReader) -> u64 {
        let holes = &self.partition.shared().holes;
        let mut waits = WAITS;

        loop {
            let responses = holes.responses().await;
            if self.is_mirroring().await
                && comparison::catch_up(self.partition, source).await.is_ok()
                && holes.responses().await == responses
            {
                return responses;
            }
            waits.wait().await;
        }
    }

    /// Whether the whole copy is younger than the source keeps tombstones, so that it need not be
    /// read twice. A key that was copied was not compacted yet, and only that starts the time of
    /// its tombstone. Half of the time is left for a compaction that was already running.
    fn is_too_young_to_differ(&self, retention_ms: i64) -> bool {
        let began = self.partition.shared().holes.first_copy_began();
        let Some(began) = began.filter(|_| self.awaiting_repair().is_none()) else { return false };

        let age_ms = self.host.clock.wall_time().0 - began.0;
        (0..retention_ms / 2).contains(&age_ms)
    }

    /// A leader that has yet to end an earlier repair also needs the holes that explained that.
    fn missed_offsets(&self, retention_ms: i64) -> MissedOffsets {
        if self.has_consent() {
            return MissedOffsets::default();
        }

        let repair = self.stored();
        let from =
            if repair.awaits(self.host.node_id()) { Offset::ZERO } else { repair.holes_from };
        MissedOffsets { from, retention_ms, seen_end: self.partition.shared().holes.seen_end() }
    }

    fn has_consent(&self) -> bool {
        matches!(self.duty, Duty::CompareWithSource { has_consent: true, .. })
    }

    async fn compare_with_leader(
        &self,
        leader: (NodeId, LeaderEpoch),
        repair: i32,
    ) -> Result<(), Problem> {
        let mut reader = LeaderReader { host: self.host, partition: self.partition, leader };
        let permits = &self.host.mirror_permits.leader_key_comparisons;

        if self.compare(&mut reader, Reference::Leader, MissedOffsets::default(), permits).await? {
            self.record_repaired(repair).await?;
        }
        Ok(())
    }

    async fn keep_log(&self, repair: i32) -> Result<(), Problem> {
        let holes = &self.partition.shared().holes;
        holes.suspect(self.host, self.id(), None).await.map_err(Problem::other)?;

        self.record_repaired(repair).await
    }

    /// Compares the log with `other`, and removes the deleted keys. Returns whether it has come
    /// to its end. Only a removal outlasts the duty, so that the next duty sees its result.
    async fn compare(
        &self,
        other: &mut dyn LogReader,
        reference: Reference,
        missed: MissedOffsets,
        permits: &Semaphore,
    ) -> Result<bool, Problem> {
        let Some(permit) = self.unless_replaced(permits.acquire()).await else { return Ok(false) };
        let begun = Comparison::begin(self.partition, other, reference, missed);
        let begun = self.unless_replaced(begun).await;
        let Some(mut comparison) = begun.transpose()? else { return Ok(false) };

        let obstacle = loop {
            let found = self.unless_replaced(comparison.next_difference(self.host, other)).await;
            let removal = match found.transpose()? {
                None => return Ok(false),
                Some(Difference::None) => return Ok(true),
                Some(Difference::Lost(offset)) => {
                    self.record_loss(offset).await?;
                    break Problem::KeysLostAtSource { offset: offset.0 };
                }
                Some(Difference::Removable(removal)) => removal,
            };

            if reference == Reference::Source {
                if !self.is_mirroring().await {
                    return Ok(false);
                }
                if let Some(obstacle) = self.obstacle_to_removal() {
                    break obstacle;
                }
                self.begin_repair(&removal).await?;
            }
            comparison.remove(removal).await?;
        };

        drop((permit, comparison));
        self.wait_at(obstacle).await;
        Ok(false)
    }

    /// Shows an obstacle until the next comparison is due, or until level 2 can store the result.
    async fn wait_at(&self, obstacle: Problem) {
        let topic = &self.partition.shared().topic;
        tracing::warn!(partition = %self.id(), %topic, %obstacle, "the copy cannot be repaired");
        let needs_upgrade = obstacle == Problem::KeyRepairNeedsUpgrade
            || !self.host.image().has_mirror_protection_formats();
        self.partition.shared().holes.set_obstacle(Some(obstacle));

        let is_over = |image: &MetadataImage| {
            !self.is_current(image) || (needs_upgrade && image.has_mirror_protection_formats())
        };
        if self.host.wait_for_image(OBSTACLE_PAUSE, is_over).await {
            self.partition.shared().holes.set_obstacle(None);
        }
    }

    /// Before level 2, the controller can neither track a repair nor remember a loss.
    fn obstacle_to_removal(&self) -> Option<Problem> {
        if !self.host.image().has_mirror_protection_formats() {
            return Some(Problem::KeyRepairNeedsUpgrade);
        }
        let lost = self.stored().lost.filter(|_| !self.has_consent());
        lost.map(|offset| Problem::KeysLostAtSource { offset: offset.0 })
    }

    /// Has the controller remember a loss, because later holes would make it look like a deletion.
    async fn record_loss(&self, offset: Offset) -> Result<(), Problem> {
        if self.obstacle_to_removal().is_some() {
            return Ok(());
        }

        let event = PartitionEvent { offset: offset.0, ..self.event(MirrorEventKind::KeysLost) };
        let is_stored = |partition: &PartitionImage| partition.key_repair.lost.is_some();
        holes::record(self.host, self.id(), event, is_stored).await.map_err(Problem::other)
    }

    /// Has the controller mark all replicas, before the leader's log changes.
    async fn begin_repair(&self, removal: &Removal) -> Result<(), Problem> {
        let last = self.stored().number;
        let offset = match removal {
            Removal::Records(offsets) => i64::try_from(offsets.len()).unwrap_or(i64::MAX),
            Removal::Transactions(_) => 0,
        };

        let event = PartitionEvent { offset, ..self.event(MirrorEventKind::KeysDiffer) };
        let has_begun = |partition: &PartitionImage| partition.key_repair.number > last;
        holes::record(self.host, self.id(), event, has_begun).await.map_err(Problem::other)
    }

    async fn record_repaired(&self, repair: i32) -> Result<(), Problem> {
        let me = self.host.node_id();
        let offset = i64::from(repair);
        let event = PartitionEvent { offset, ..self.event(MirrorEventKind::ReplicaRepaired) };

        let is_over = |partition: &PartitionImage| {
            partition.key_repair.number != repair || !partition.key_repair.awaits(me)
        };
        holes::record(self.host, self.id(), event, is_over).await.map_err(Problem::other)
    }

    /// The number of the repair that waits for this replica.
    fn awaiting_repair(&self) -> Option<i32> {
        let repair = self.stored();
        repair.awaits(self.host.node_id()).then_some(repair.number)
    }

    /// What the controller has stored of the partition's repairs.
    fn stored(&self) -> raft::KeyRepair {
        let image = self.host.image();
        let partition = image.logs().partition(self.id());
        partition.map(|partition| partition.key_repair.clone()).unwrap_or_default()
    }

    /// A partition whose source has lost the end of its log is FAILED, and is not compared.
    async fn is_mirroring(&self) -> bool {
        let (sender, report) = oneshot::channel();
        self.partition.mirror(MirrorInput::Describe(RpcReplyPort::from(sender)));
        report.await.is_ok_and(|report| report.state == MirroringState::Mirroring)
    }

    fn id(&self) -> TopicIdPartition {
        self.partition.shared().id()
    }

    fn event(&self, kind: MirrorEventKind) -> PartitionEvent {
        kind.event(self.id(), self.host.clock.wall_time())
    }

    fn is_current(&self, image: &MetadataImage) -> bool {
        duty(self.host, image, self.id()).as_ref() == Some(&self.duty)
    }

    async fn until_replaced(&self) {
        self.host.until_image(|image| !self.is_current(image)).await;
    }

    /// The result of `work`; `None` if the duty has changed first.
    async fn unless_replaced<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.until_replaced() => None,
            result = work => Some(result),
        }
    }
}
