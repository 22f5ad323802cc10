//! Starts mirroring from the source again after a failover, and checks beforehand that it can.

use operations::admin::{MirrorAdmin, TopicOutcome, TopicPreview};
use operations::request::TopicRequest;

use super::blocker::Blocker;
use super::error::{Error, RunFailure, refuse_if_any};
use super::operator::{FailbackEvent, Operator};
use super::options::Goal;
use super::run::{FailbackRun, RunResult};
use crate::backfill;
use crate::requests::staging::is_fenced;

/// Fails if starting the topics would fail or lose records, so that no application is stopped in
/// vain.
pub(super) async fn check_can_start<O: Operator>(
    run: &FailbackRun<'_, O>,
    lost_topics: &[String],
) -> RunResult<O, Vec<TopicPreview>> {
    let FailbackRun { scope, options, .. } = run;
    let previews = match Box::pin(preview(run, lost_topics)).await {
        // The backfill needs only the operator's own connection to the source.
        Err(failure) if options.goal == Goal::Copied => {
            run.show(FailbackEvent::CannotResumeYet(Box::new(failure)));
            Vec::new()
        }
        result => result?,
    };
    refuse_if_any(scope.staying_topics_in(&previews))?;
    if options.goal == Goal::Mirroring {
        let topics = scope.uncopied_topics(&previews);
        if !topics.is_empty() {
            return Err(Error::Blocked(vec![Blocker::UncopiedRecords { topics }]));
        }
    }
    Ok(previews)
}

/// Leaves out the topics whose logs the source no longer has.
async fn preview<O>(
    run: &FailbackRun<'_, O>,
    lost: &[String],
) -> Result<Vec<TopicPreview>, RunFailure> {
    let result = run.admin.preview_start(&run.scope.start_request(&run.options.mirror)).await;
    let mut previews = result.map_err(RunFailure::of_preview)?;
    let gone = [lost, &run.scope.deleted_topics].concat();
    previews.retain(|preview| !gone.contains(&preview.outcome.topic));
    let failed = run.scope.unstartable_topics(&previews);
    if failed.is_empty() { Ok(previews) } else { Err(RunFailure::CannotMirror(failed)) }
}

/// Starts the topics. Fails if somebody has failed over again since this run has begun.
pub(super) async fn start_topics<E>(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
) -> Result<Vec<TopicOutcome>, Error<E>> {
    match admin.start_unless_stopped(request).await {
        Err(error) if is_fenced(&error) => Err(backfill::Error::Fenced.into()),
        outcomes => Ok(outcomes?),
    }
}
