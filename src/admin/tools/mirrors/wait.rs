//! `--wait`: shows the progress of an operation. Ctrl-C ends only the wait; the operation itself
//! continues.

use std::time::Duration;

use anyhow::Result;
use operations::admin::MirrorAdmin;
use operations::notice::Notice;
use operations::request::TopicRequest;
use operations::{catch_up, unmatched};
use wording::importance::Verbosity;

use super::printout::Printout;
use crate::layout::table;
use crate::terminal_width;
use crate::waiting::{interrupted, with_verbosity};

/// Adds the patterns that have started no topic. They are failures if the operator `waits`,
/// because success would then mean that their topics are copied.
pub(super) async fn report_unmatched(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    waits: bool,
    outcome: &mut Printout,
) -> Result<()> {
    let started: Vec<_> = outcome.started.iter().map(String::as_str).collect();
    for found in unmatched::find(admin, request, &started).await? {
        let explanation = wording::unmatched::explanation(&found);
        if !waits {
            outcome.notes.add([explanation]);
            continue;
        }
        outcome.failures.add_uncoded([format!(
            "{} Nothing was copied for this pattern. It is saved for future topics; to remove \
             it, run --stop --topics '{}'.",
            explanation, found.pattern
        )]);
    }
    Ok(())
}

/// Waits for the topics that `outcome` says were started, and adds the result to it.
pub(super) async fn until_caught_up(
    admin: &MirrorAdmin,
    mirror: &str,
    mut outcome: Printout,
    verbosity: Verbosity,
) -> Result<Printout> {
    let topics = &outcome.started;
    let options = with_verbosity("caught up", Duration::MAX, verbosity);
    let Some(caught_up) = catch_up::wait(admin, mirror, topics, options).await? else {
        let failure =
            "Interrupted. Mirroring continues by itself; run --describe to see its progress.";
        outcome.failures.add_uncoded([failure.to_owned()]);
        return Ok(outcome);
    };
    tokio::select! {
        // Best effort: the topics have already caught up.
        errors = catch_up::copy_group_offsets(admin, mirror, topics) => {
            let causes = errors.into_iter().map(Box::new);
            outcome.notes.add(causes.map(|cause| Notice::MirrorProblem { cause }));
        }
        () = interrupted() => {}
    }
    outcome.output.push_str(&table(
        wording::wait::summary(&caught_up.topics),
        &[0],
        terminal_width(),
    ));
    outcome.failures.add_uncoded(wording::wait::failures(&caught_up));
    Ok(outcome)
}
