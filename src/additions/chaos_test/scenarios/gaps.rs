//! Kills the application when a commit has passed a record that has no result. That is no finding
//! in itself, because the application may keep the record elsewhere. Only a loss is.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use tokio::time::Instant;

use super::{ATTEMPTS, await_work};
use crate::history::event::FaultKind;
use crate::history::requests::is_commit;
use crate::history::{History, now_ms};
use crate::inputs::Pace;
use crate::stage::Stage;

/// How long an application is watched that finishes its records in order.
const SHORT_WATCH: Duration = Duration::from_millis(2500);

/// Any other is watched for this many of its usual intervals between commits, within two limits.
const COMMITS_WATCHED: u32 = 5;
const LONG_WATCH_MIN: Duration = Duration::from_secs(8);
const LONG_WATCH_MAX: Duration = Duration::from_secs(30);

/// Once its commits have stopped at this many overtaken records, it is not watched any longer.
const RESPECTED_ENOUGH: usize = 2;

/// How often the results are read while no commit comes.
const READING_INTERVAL: Duration = Duration::from_millis(200);

/// Watches the application at work, unless an earlier kill of this round has hit that moment.
pub async fn watch_and_kill(stage: &Stage<'_>) -> Result<()> {
    if !stage.history(History::has_ids) || stage.history(has_committed_gap) {
        return Ok(());
    }
    let kills = async {
        // A slow record can end between the reading of the results and the kill.
        for _ in 0..ATTEMPTS {
            if !await_work(stage).await || !await_committed_gap(stage).await? {
                break;
            }
            let sentence = "The application was killed, when a commit had passed a record that \
                            had no result yet.";
            stage.note_fault(FaultKind::Process, sentence);
            stage.kill(&[]).await?;
            let has_hit = stage.history(has_committed_gap);
            stage.undo_all().await?;
            if has_hit {
                break;
            }
        }
        Ok(())
    };
    stage.feeding(Pace::Steady, kills).await
}

fn has_committed_gap(history: &History) -> bool {
    history.missing().any(|number| history.is_committed(number))
}

/// Reads the results after each commit. Returns whether one has passed a record without a result.
async fn await_committed_gap(stage: &Stage<'_>) -> Result<bool> {
    let began = Instant::now();
    let mut timeout = SHORT_WATCH;
    let mut respected = BTreeSet::new();
    while began.elapsed() < timeout && respected.len() < RESPECTED_ENOUGH {
        let read_ms = now_ms();
        stage.refresh().await?;
        let mut gaps = stage.history(|history| history.gaps(read_ms));
        if gaps.is_any_committed && stage.history(|history| history.habits.commits_in_transactions)
        {
            // The results of a transaction appear a moment after its commit.
            stage.refresh().await?;
            gaps = stage.history(|history| history.gaps(read_ms));
        }
        if gaps.is_any_committed {
            return Ok(true);
        }
        if gaps.is_any_overtaken && !can_hold_a_call(stage) {
            let interval = stage.history(History::commit_delay).unwrap_or_default();
            timeout = (COMMITS_WATCHED * interval).clamp(LONG_WATCH_MIN, LONG_WATCH_MAX);
        }
        respected.extend(gaps.respected);
        let has_commit = |history: &History| history.requests_since(read_ms).any(is_commit);
        stage.until_history(READING_INTERVAL, has_commit).await;
    }
    Ok(false)
}

/// Whether another scenario of the run causes that moment, which is quicker than to wait for it.
fn can_hold_a_call(stage: &Stage<'_>) -> bool {
    let kills = stage.plan.scenarios.iter().filter(|scenario| scenario.is_kill);
    let mut dependencies = kills.filter_map(|scenario| scenario.dependency);
    dependencies.any(|index| {
        stage.subject.dependencies[index].gate.kinds().iter().any(|kind| kind.is_work)
    })
}
