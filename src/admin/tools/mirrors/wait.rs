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
    printout: &mut Printout,
) -> Result<()> {
    let started: Vec<_> = printout.started.iter().map(String::as_str).collect();
    for found in unmatched::find(admin, request, &started).await? {
        let explanation = wording::unmatched::explanation(&found);
        if !waits {
            printout.notes.add([explanation]);
            continue;
        }
        printout.failures.add_uncoded([format!(
            "{} Nothing was copied for this pattern. It is saved for future topics; to remove \
             it, run --stop --topics '{}'.",
            explanation, found.pattern
        )]);
    }
    Ok(())
}

/// Waits for the topics that `printout` says were started, and adds the result to it.
pub(super) async fn until_caught_up(
    admin: &MirrorAdmin,
    mirror: &str,
    mut printout: Printout,
    verbosity: Verbosity,
) -> Result<Printout> {
    let topics = &printout.started;
    let options = with_verbosity("caught up", Duration::MAX, verbosity);
    let Some(caught_up) = catch_up::wait(admin, mirror, topics, options).await? else {
        let failure =
            "Interrupted. Mirroring continues by itself; run --describe to see its progress.";
        printout.failures.add_uncoded([failure.to_owned()]);
        return Ok(printout);
    };
    tokio::select! {
        // Best effort: the topics have already caught up.
        errors = catch_up::copy_group_offsets(admin, mirror, topics) => {
            let causes = errors.into_iter().map(Box::new);
            printout.notes.add(causes.map(|cause| Notice::MirrorProblem { cause }));
        }
        () = interrupted() => {}
    }
    printout.output.push_str(&table(
        wording::wait::summary(&caught_up.topics),
        &[0],
        terminal_width(),
    ));
    printout.failures.add_uncoded(wording::wait::failures(&caught_up));
    Ok(printout)
}
