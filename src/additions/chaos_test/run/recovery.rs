//! Restarts the application after a finding, so that one bug is not charged to later scenarios.

use anyhow::Result;
use client::admin::group::commits::{Commits, Committer, GroupCommit};
use client::admin::offsets::OffsetMap;
use protocol::ids::TopicPartition;

use super::{settling, verification};
use crate::history::History;
use crate::history::event::Event;
use crate::progress::RoundProgress;
use crate::stage::Stage;

/// If the application is stuck, this also skips input, as an operator would: first the bad
/// records, and then those of the whole round.
pub async fn restart(stage: &Stage<'_>) -> Result<()> {
    let is_behind = || stage.history(History::progress) == RoundProgress::Behind;
    let bad_records = stage.history(|history| History::ends(history.bad_records()));
    restart_at(stage, if is_behind() { bad_records } else { OffsetMap::new() }).await?;
    await_work(stage).await;
    if is_behind() {
        let all =
            stage.history(|history| History::ends(history.inputs[history.round.first..].iter()));
        restart_at(stage, all).await?;
    }
    // A round that is not judged shows when it works again.
    stage.begin_round();
    stage.record(Event::FaultEnded);
    stage.write_probes().await?;
    settling::settle(stage).await?;
    if is_behind() || Box::pin(keeps_failing(stage)).await? {
        stage.record(Event::Blocked);
    }
    // What these steps have done to the records or to the invariant is no new finding.
    stage.record(Event::Excused(stage.history(|history| history.valid_from(0).collect())));
    verification::run(stage).await
}

/// The restart itself can cause the bug again, which the next scenario would then be blamed for.
async fn keeps_failing(stage: &Stage<'_>) -> Result<bool> {
    stage.begin_round();
    settling::after_fault(stage).await?;
    Ok(stage.subject.recorder.judge().is_failing())
}

async fn await_work(stage: &Stage<'_>) {
    let timeout = stage.plan.stuck_after;
    stage
        .watch_progress(|history, quiet| {
            history.progress() != RoundProgress::Behind || quiet >= timeout
        })
        .await;
}

/// Raises the offsets of the application's groups while it is down.
async fn restart_at(stage: &Stage<'_>, offsets: OffsetMap) -> Result<()> {
    stage.kill(&[]).await?;
    if !offsets.is_empty() && stage.history(History::has_sent_commit) {
        stage.record(Event::Skipped(offsets.clone().into_iter().collect::<Vec<_>>()));
        for group in stage.history(|history| history.habits.groups.clone()) {
            raise(stage, &group, &offsets).await?;
        }
    }
    stage.undo_all().await
}

async fn raise(stage: &Stage<'_>, group: &str, offsets: &OffsetMap) -> Result<()> {
    let group = stage.admin.with_timeout(stage.plan.stuck_after).group(group);
    let known = Box::pin(group.committed()).await?;
    let is_behind = |(partition, offset): &(&TopicPartition, &i64)| {
        known.keys().any(|other| other.topic == partition.topic)
            && known.get(partition).is_none_or(|commit| commit.offset < **offset)
    };
    let raised = offsets.iter().filter(is_behind).map(|(partition, offset)| {
        (partition.clone(), GroupCommit { offset: *offset, leader_epoch: -1 })
    });
    Ok(Box::pin(group.commit(&Committer::OUTSIDER, &raised.collect::<Commits>())).await?)
}
