//! PauseMirrorTopics and ResumeMirrorTopics. The broker that gets the request checks the actual
//! states; the controller changes the desired ones.

use mirror::MirroringState;
use protocol::error_code::MirrorErrorCode;
use protocol::messages::pause_mirror_topics_response::MirrorTopicResult;
use protocol::messages::{
    PauseMirrorTopicsRequest, PauseMirrorTopicsResponse, ResumeMirrorTopicsRequest,
    ResumeMirrorTopicsResponse,
};
use raft::MirrorDesired;

use super::{admin, retry, states, wait_for_desired};
use crate::request::context::RequestContext;

/// Handles a PauseMirrorTopics request. Only what is being copied can be paused.
pub async fn pause(
    context: &RequestContext,
    mut request: PauseMirrorTopicsRequest,
) -> PauseMirrorTopicsResponse {
    let mirror_name = request.mirror_name.clone();
    let names = request.topics.iter().map(|topic| topic.topic_name.as_str());
    let unfit =
        states::unfit(context, &mirror_name, names, MirrorDesired::Active, accepts_pause).await;
    request.topics.retain(|topic| !unfit.contains_key(&topic.topic_name));
    let decided: PauseMirrorTopicsResponse = admin::forward(context, request).await;
    let mut response = PauseMirrorTopicsResponse { mirror_name, ..decided };
    let done = response.topics.iter().filter(|topic| topic.error_code == 0);
    let paused: Vec<&str> = done.map(|topic| topic.name.as_str()).collect();
    wait_for_desired(context, &paused, MirrorDesired::Paused).await;
    for (name, (partition, state)) in unfit {
        let message = format!(
            "Partition {partition} of topic '{name}' is {state}: wait until every partition is \
             MIRRORING, or stop mirroring the topic."
        );
        let error_code = MirrorErrorCode::InvalidMirrorStates.code();
        response.topics.push(MirrorTopicResult { name, error_code, error_message: Some(message) });
    }
    response
}

fn accepts_pause(state: MirroringState) -> bool {
    matches!(state, MirroringState::Mirroring | MirroringState::Pausing | MirroringState::Paused)
}

/// Handles a ResumeMirrorTopics request. A paused topic resumes whatever its partitions do: one
/// that has failed retries at once, also if its topic was not paused.
pub async fn resume(
    context: &RequestContext,
    request: ResumeMirrorTopicsRequest,
) -> ResumeMirrorTopicsResponse {
    let mirror_name = request.mirror_name.clone();
    let requested = request.topics.iter().map(|topic| &topic.topic_name);
    let to_retry = retry::already_active(context, &mirror_name, requested);
    let decided: ResumeMirrorTopicsResponse = admin::forward(context, request).await;
    retry::everywhere(context, to_retry, false).await;
    let response = ResumeMirrorTopicsResponse { mirror_name, ..decided };
    let done = response.topics.iter().filter(|topic| topic.error_code == 0);
    let resumed: Vec<&str> = done.map(|topic| topic.name.as_str()).collect();
    wait_for_desired(context, &resumed, MirrorDesired::Active).await;
    response
}
