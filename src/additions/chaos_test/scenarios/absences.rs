//! The scenarios in which much happens while the application is down.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use client::topic::Topic;
use humantime::format_duration;

use super::{Miss, await_commit};
use crate::history::event::{Event, FaultKind, InputKind};
use crate::history::{History, now_ms};
use crate::inputs::topic::InputWriter;
use crate::progress::{EXITS_MAX, RoundProgress};
use crate::stage::{RECOVERY_TIMEOUT, Stage};

/// Each partition gets more than the 500 records that a Java consumer takes at once.
const BACKLOG_RECORDS: usize = 2000;

const DELETED_RECORDS: usize = 24;

/// The application must go on, whether it then begins at the start or at the end.
pub async fn retention(stage: &Stage<'_>) -> Result<()> {
    let admin = stage.admin.with_timeout(RECOVERY_TIMEOUT);
    let names: Vec<_> = stage.plan.input_topics().map(str::to_owned).collect();
    let settings = Box::pin(admin.topic_settings(&names)).await?;
    let mut policies =
        settings.values().filter_map(|own| own.get("cleanup.policy")?.value.as_ref());
    ensure!(
        policies.all(|policy| policy.contains("delete")),
        Miss::NoMoment("its input is only compacted")
    );
    // What it would read again after its restart must not be deleted.
    await_commit(stage, 0).await;
    // A freeze would not do: a fetch that is waiting at a broker would still get the records.
    stage.kill(&[]).await?;
    let mut writer = InputWriter::new(stage).await?;
    writer.write(&writer.unusual(DELETED_RECORDS, InputKind::Deleted)).await?;
    let ends =
        stage.history(|history| History::ends(history.inputs[history.round.first..].iter()));
    for (partition, end) in &ends {
        Box::pin(admin.retry(|| async {
            let topic = Topic::open(admin.client(), &partition.topic).await?;
            topic.delete_below(partition.partition.0, *end).await
        }))
        .await?;
    }
    let sentence =
        "While the application was down, retention deleted the records at its position.";
    stage.note_fault(FaultKind::Input, sentence);
    let started_ms = now_ms();
    stage.undo_all().await?;
    // A consumer that begins at the end would skip what is written before it has got there.
    let has_reacted = |history: &History| {
        ends.iter().all(|(partition, end)| history.positions.get(partition) >= Some(&Some(*end)))
            || history.exits_since(started_ms) >= EXITS_MAX
    };
    stage.until_history(stage.plan.stuck_after, has_reacted).await;
    Ok(())
}

/// A consumer is out of its group once a batch takes longer than its `max.poll.interval.ms`. It
/// then cannot commit, and gets the same batch again.
pub async fn backlog(stage: &Stage<'_>) -> Result<()> {
    let wait = stage.plan.wait;
    let stuck_after = stage.plan.stuck_after;
    stage.kill(&[]).await?;
    stage.write_valid(BACKLOG_RECORDS).await?;
    let sentence = format!("The application was started with {BACKLOG_RECORDS} records waiting.");
    stage.note_fault(FaultKind::Input, sentence);
    let started_ms = now_ms();
    stage.undo_all().await?;
    stage.until_history(stuck_after, |history| history.has_delivery_since(started_ms)).await;
    let began = Instant::now();
    let delivered_ms = now_ms();
    let interval = stage.history(|history| history.habits.poll_interval);
    // How long it must keep its partitions to count as healthy without a commit.
    let trial = interval.filter(|interval| *interval <= stuck_after).unwrap_or(wait) + wait;
    // Its first batch can be small, so only a later commit shows that it copes.
    let is_healthy = |history: &History| {
        let commit_ms = history.last_commit_ms();
        let due_ms = delivered_ms + wait.as_secs_f64() * 1000.0;
        let batch_ms = commit_ms.max(delivered_ms);
        commit_ms > due_ms.max(history.rebalanced_ms)
            || (now_ms() - batch_ms >= trial.as_secs_f64() * 1000.0
                && history.is_calm_since(delivered_ms)
                && history.steps() > 0)
    };
    let is_done = |history: &History| history.progress() != RoundProgress::Behind;
    stage
        .watch_progress(|history, quiet| {
            is_done(history) || is_healthy(history) || quiet >= stuck_after
        })
        .await;
    if stage.history(is_done) {
        return Ok(());
    }
    stage.record(Event::CutShort);
    let is_healthy = stage.history(is_healthy);
    // A large batch can show nothing for a long time, and still end within the interval.
    let is_undecided = stage.history(|history| history.is_calm_since(delivered_ms))
        && interval.is_some_and(|interval| interval > began.elapsed());
    if is_healthy || is_undecided {
        let warning = stage.history(|history| pace_warning(history, began.elapsed()));
        if let Some(warning) = warning {
            stage.warn(warning);
        }
        let ahead = |history: &History| {
            history.round_inputs().filter(|record| !history.is_passed(*record)).collect()
        };
        stage.record(Event::Excused(stage.history(ahead)));
        // What it is already past still needs its results.
        stage.watch_progress(|history, quiet| history.is_caught_up() || quiet >= 3 * wait).await;
        stage.refresh().await?;
        ensure!(is_healthy, Miss::NoMoment("it was still in one batch after --stuck-after"));
    }
    Ok(())
}

/// Says how large a batch may be, if the test has not seen the current one end.
fn pace_warning(history: &History, elapsed: Duration) -> Option<String> {
    let interval = history.habits.poll_interval.filter(|interval| *interval > elapsed)?;
    let finished = history.round_inputs().filter(|record| history.has_results(*record)).count();
    let allowed = finished as f64 * interval.div_duration_f64(elapsed);
    let is_open = history.commits_offsets()
        && now_ms() - history.last_commit_ms() > history.plan.wait.as_secs_f64() * 1000.0;
    (is_open && finished > 0).then(|| {
        format!(
            "In backlog, the application finished {finished} records in {} s, and was still in \
             one batch. At that pace, a batch of more than {allowed:.0} records outlasts \
             its max.poll.interval.ms of {}, and is never committed.",
            elapsed.as_secs(),
            format_duration(interval)
        )
    })
}
