//! Tries the samples one at a time on an application that keeps exiting. In a batch of several,
//! nothing shows which record makes it exit, or whether it can handle any.

use std::time::Duration;

use anyhow::Result;
use client::admin::group::commits::{Commits, Committer, GroupCommit};

use super::settling::EXITS_AT_ONE_RECORD_MAX;
use crate::history::History;
use crate::history::event::{Event, InputKind};
use crate::inputs::topic::{InputWriter, Order};
use crate::judge::first_round::is_handled;
use crate::stage::Stage;

/// Each trial can cost a restart.
const TRIALS_MAX: usize = 20;

/// How long the application must live on after it has committed a record.
const SURVIVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trial {
    Handled,
    Exited,
    /// It has filtered the record out, or has not got to it.
    Inconclusive,
}

/// If one sample is handled and another is not, the last round has only a record of the latter.
pub async fn run(stage: &Stage<'_>) -> Result<()> {
    if stage.subject.samples.len() < 2 || stage.plan.requests.is_some() {
        return Ok(());
    }
    let note = "The application keeps exiting, so the test tries its samples one at a time.";
    stage.record(Event::Waiting(note.to_owned()));
    let mut has_handled = false;
    let mut suspect = None;
    let mut last = Trial::Exited;
    for sample in stage.history(trial_order) {
        if last != Trial::Handled && !skip_input(stage).await? {
            return Ok(());
        }
        last = try_sample(stage, sample, 1).await?;
        has_handled |= last == Trial::Handled;
        if last == Trial::Exited {
            suspect.get_or_insert(sample);
        }
        if let Some(suspect) = suspect.filter(|_| has_handled) {
            if skip_input(stage).await? {
                try_sample(stage, suspect, EXITS_AT_ONE_RECORD_MAX).await?;
            }
            break;
        }
    }
    Ok(())
}

/// The order of the file, in which a sample can depend on an earlier one. Of many samples, only a
/// few of those that have had results are needed.
fn trial_order(history: &History) -> Vec<usize> {
    let mut has_results = vec![false; history.samples];
    for number in history.results.iter().flat_map(|results| results.by_record.keys()) {
        if let Some(sample) = history.inputs[*number].kind.sample() {
            has_results[sample] = true;
        }
    }
    let first_without = has_results.iter().position(|has_result| !has_result).unwrap_or(0);
    (first_without.saturating_sub(2)..history.samples).take(TRIALS_MAX).collect()
}

/// Begins a round with one record, and waits until the application has finished that, or has
/// exited `exits_max` times.
async fn try_sample(stage: &Stage<'_>, sample: usize, exits_max: usize) -> Result<Trial> {
    let plan = stage.plan;
    stage.begin_round();
    let (record, began_ms) =
        stage.history(|history| (history.round.first, history.round.began_ms));
    let mut writer = InputWriter::new(stage).await?;
    writer.write(&[Order { kind: InputKind::Valid(sample), topic_partition: None }]).await?;
    stage
        .watch_progress(|history, quiet| {
            let needed = match (history.is_committed(record), is_handled(history, record)) {
                (true, true) => SURVIVAL,
                (true, false) | (false, true) => plan.wait,
                (false, false) => plan.stuck_after,
            };
            quiet >= needed || history.exits_since(began_ms) >= exits_max
        })
        .await;
    stage.refresh().await?;
    Ok(if stage.history(|history| is_handled(history, record)) {
        Trial::Handled
    } else if stage.history(|history| history.exits_since(began_ms)) > 0 {
        Trial::Exited
    } else {
        Trial::Inconclusive
    })
}

/// Restarts the application behind all its input. Returns whether its groups could be moved, which
/// a share group cannot.
async fn skip_input(stage: &Stage<'_>) -> Result<bool> {
    stage.kill(&[]).await?;
    let ends = stage.history(|history| History::ends(history.inputs.iter()));
    stage.record(Event::Skipped(ends.clone().into_iter().collect()));
    let mut commits = Commits::new();
    for (partition, offset) in ends {
        commits.insert(partition, GroupCommit { offset, leader_epoch: -1 });
    }
    let mut is_moved = true;
    for name in stage.history(|history| history.habits.groups.clone()) {
        let group = stage.admin.with_timeout(stage.plan.stuck_after).group(&name);
        is_moved &= Box::pin(group.commit(&Committer::OUTSIDER, &commits)).await.is_ok();
    }
    stage.undo_all().await?;
    Ok(is_moved)
}
