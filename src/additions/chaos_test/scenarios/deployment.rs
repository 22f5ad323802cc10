//! The scenario in which a further instance shares the partitions, as in every deployment.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use client::admin::group::description::MemberDescription;
use client::wait::Wait;
use protocol::error_code::ErrorCode;

use super::groups::idle_partitions;
use super::{Miss, kills};
use crate::history::event::{Event, FaultKind};
use crate::history::requests::has_error;
use crate::history::{History, now_ms};
use crate::progress::EXITS_MAX;
use crate::stage::{RECOVERY_TIMEOUT, Stage, Standstill};

/// How long the instances work side by side, once all partitions have shown progress.
const SHARED_TIME: Duration = Duration::from_millis(1500);

/// A further instance may be so many times slower to start than the first was.
const START_FACTOR: u32 = 3;

const TRANSACTIONS_INTERVAL: Duration = Duration::from_millis(250);

const SAME_MEMBER: &str = "it cannot run twice, because its instances have one \
                           group.instance.id: put {instance} into that";
const SAME_PRODUCER: &str = "it cannot run twice, because its instances have one \
                             transactional.id: put {instance} into that";
const KEEPS_EXITING: &str = "it cannot run twice, because it then keeps exiting: give each \
                             instance its own port and files by {instance}";
const DOES_NOT_WORK: &str = "it cannot run twice, because a second instance takes on no work: \
                             give each its own locks and files by {instance}";

/// The errors by which Kafka says that two clients have one identity, each with its reason.
const CLASHES: [(ErrorCode, &str); 4] = [
    (ErrorCode::FencedInstanceId, SAME_MEMBER),
    (ErrorCode::UnreleasedInstanceId, SAME_MEMBER),
    (ErrorCode::ProducerFenced, SAME_PRODUCER),
    (ErrorCode::InvalidProducerEpoch, SAME_PRODUCER),
];

struct Deployment<'a> {
    stage: &'a Stage<'a>,
    /// The numbers of the instance that is replaced, and of the further one.
    first: usize,
    spare: usize,
    /// How many members the groups have without the further instance.
    members: usize,
}

/// A deployment that is rolled back, so that a process gets the partitions again that it has given
/// up, and then one that replaces that process.
///
/// If the work stalls, the instances stay as they are until the round is judged, because the next
/// rebalance could hide that.
pub async fn deploy(stage: &Stage<'_>) -> Result<()> {
    stage.refresh().await?;
    stage.has_dead_members.set(false);
    let deployment = Deployment {
        stage,
        first: stage.application(|application| application.first_instance()),
        spare: stage.application(|application| application.spare_instance()),
        members: stage.members.get().0,
    };
    for leaver in [deployment.spare, deployment.first] {
        if !Box::pin(deployment.join(leaver == deployment.spare)).await? {
            return Ok(());
        }
        Box::pin(deployment.leave(leaver)).await?;
        let first_record = stage.history(|history| history.inputs.len());
        if !await_all_partitions(stage, first_record, || false).await {
            return Ok(());
        }
    }
    Box::pin(deployment.leave(deployment.spare)).await?;
    deployment.start(deployment.first, "was started again");
    Ok(())
}

impl Deployment<'_> {
    fn start(&self, instance: usize, predicate: &str) {
        let name = self.stage.plan.instance_name(instance);
        self.stage.note_fault(FaultKind::Group, format!("{name} {predicate}."));
        self.stage.application(|application| application.add_instance(instance));
    }

    /// Starts the further instance, and returns whether all partitions get on while it runs.
    async fn join(&self, is_first_time: bool) -> Result<bool> {
        let stage = self.stage;
        let known: BTreeSet<_> = members(stage).await?.into_iter().map(|own| own.id).collect();
        let began_ms = now_ms();
        self.start(self.spare, "was started, to share the partitions");
        let exits = || stage.history(|history| history.exits_since(began_ms));
        let has_clashed = || stage.history(|history| clash(history, began_ms)).is_some();
        let has_joined = || stage.members.get().0 > self.members;
        let timeout = START_FACTOR * stage.start_time.get() + stage.plan.wait;
        // Only an attempt without an exit shows that both instances have worked.
        while !has_clashed() && exits() < EXITS_MAX {
            let exits_before = exits();
            let is_disturbed = || has_clashed() || exits() > exits_before;
            if !stage.until(timeout, || has_joined() || is_disturbed()).await {
                break;
            }
            let is_stable = || has_joined() && stage.members.get().1;
            stage.until(stage.plan.stuck_after, || is_stable() || is_disturbed()).await;
            let first_record = stage.history(|history| history.inputs.len());
            let is_working = await_all_partitions(stage, first_record, is_disturbed).await;
            if is_working && !stage.until(SHARED_TIME, is_disturbed).await {
                return Ok(true);
            }
            if !is_disturbed() {
                // An instance can join its group, and only then wait for a lock.
                let idle = stage.history(|history| idle_partitions(history, first_record));
                let mut older = members(stage).await?;
                older.retain(|member| known.contains(&member.id));
                let mut partitions = older.iter().flat_map(|member| &member.assignment);
                if is_first_time && !partitions.any(|partition| idle.contains(partition)) {
                    break;
                }
                return Ok(false);
            }
        }
        let reason = if exits() > 0 { KEEPS_EXITING } else { DOES_NOT_WORK };
        bail!(Miss::NoMoment(Box::pin(self.abandon(began_ms)).await?.unwrap_or(reason)))
    }

    /// Removes the further instance of an application that cannot run twice. Returns the reason if
    /// the instances have fenced each other since a time.
    async fn abandon(&self, began_ms: f64) -> Result<Option<&'static str>> {
        let stage = self.stage;
        let name = stage.plan.instance_name(self.spare);
        stage.note_fault(FaultKind::Remark, format!("{name} could not run, and was killed."));
        Box::pin(self.remove(self.spare)).await?;
        let reason = stage.history(|history| clash(history, began_ms));
        if reason.is_some() {
            // The one that is left may be fenced, which never happens to it in production.
            stage.kill(&[]).await?;
            stage
                .record(Event::Excused(stage.history(|history| history.round_inputs().collect())));
        }
        Ok(reason)
    }

    /// Asks an instance to stop, and waits until it has.
    async fn leave(&self, instance: usize) -> Result<()> {
        let stage = self.stage;
        let name = stage.plan.instance_name(instance);
        stage.note_fault(FaultKind::Process, format!("{name} was asked to stop."));
        stage.application(|application| application.ask_instance_to_stop(instance))?;
        kills::await_end(stage, |application| application.is_down(instance)).await;
        Box::pin(self.remove(instance)).await
    }

    /// Kills what is left of an instance, and spares the others its timeouts.
    async fn remove(&self, instance: usize) -> Result<()> {
        let stage = self.stage;
        stage.application(|application| application.remove_instance(instance))?;
        if stage.application(|application| application.live()) == 0 {
            stage.clean_up_after_exit().await;
        } else {
            stage.has_dead_members.set(true);
        }
        abort_stale_transactions(stage).await
    }
}

/// The reason if two instances have used one identity since a time.
fn clash(history: &History, since_ms: f64) -> Option<&'static str> {
    history.requests_since(since_ms).find_map(|request| {
        CLASHES.iter().find(|(code, _)| has_error(request, *code)).map(|(_, reason)| *reason)
    })
}

async fn members(stage: &Stage<'_>) -> Result<Vec<MemberDescription>> {
    let admin = stage.admin.with_timeout(RECOVERY_TIMEOUT);
    let mut members = Vec::new();
    for id in stage.history(|history| history.habits.groups.clone()) {
        let description = Box::pin(admin.group(&id).describe()).await?;
        members.extend(description.into_iter().flat_map(|group| group.members));
    }
    Ok(members)
}

/// Waits until the application has got past a record from a number on in each partition, and
/// returns whether it has.
async fn await_all_partitions(
    stage: &Stage<'_>,
    first: usize,
    is_pointless: impl Fn() -> bool,
) -> bool {
    let has_worked = |history: &History| idle_partitions(history, first).is_empty();
    let began = Instant::now();
    stage
        .watch_progress(|history, quiet| {
            let is_late = began.elapsed() >= stage.plan.stuck_after;
            if is_late {
                stage.standstill.set(Some(Standstill { steps: history.steps(), duration: quiet }));
            }
            is_late || has_worked(history) || is_pointless()
        })
        .await;
    stage.history(has_worked)
}

/// No request says which instance has sent it. But the transaction of one that has ended stays
/// open for longer than a commit takes.
async fn abort_stale_transactions(stage: &Stage<'_>) -> Result<()> {
    if !stage.history(|history| history.habits.commits_in_transactions) {
        return Ok(());
    }
    let timeout = stage
        .history(|history| history.usual_latency() + history.commit_delay().unwrap_or_default());
    let wait = Wait::new(timeout, TRANSACTIONS_INTERVAL);
    let mut open = stage.open_transactions().await?;
    while !open.is_empty() && wait.pause().await {
        open = &open & &stage.open_transactions().await?;
    }
    for (id, _) in open {
        stage.abort_orphaned(Some(id)).await;
    }
    Ok(())
}
