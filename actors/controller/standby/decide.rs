//! The requests that the controller decides on only for a standby, and their decisions.

use protocol::api::{Request, Response};
use raft::{Decision, MetadataImage};

use crate::controller::decide::{Inputs, to_response};
use crate::controller::requests::decidable;

decidable! {
    FailOverMirror(FailOverMirrorRequest),
    AttachMirrorTopics(AttachMirrorTopicsRequest),
    UpdateBackfill(UpdateBackfillRequest),
    StageMirrorTopics(StageMirrorTopicsRequest),
    SwapMirrorTopics(SwapMirrorTopicsRequest),
    BindMirrorSource(BindMirrorSourceRequest),
    FreezeMirrorTopics(FreezeMirrorTopicsRequest),
}

/// Decides on a request. Returns `None` if it is not one of the standby's.
pub(in crate::controller) fn decide(
    image: &MetadataImage,
    whole: &Request,
    inputs: &Inputs,
) -> Option<Decision<Response>> {
    Some(match Decidable::of(whole)? {
        Decidable::FailOverMirror(request) => {
            to_response(whole, image.decide_fail_over_mirror(request))
        }
        Decidable::AttachMirrorTopics(request) => {
            to_response(whole, image.decide_attach_mirror_topics(request))
        }
        Decidable::UpdateBackfill(request) => {
            to_response(whole, image.decide_update_backfill(request))
        }
        Decidable::StageMirrorTopics(request) => {
            let ids = &inputs.topic_ids;
            let seed = inputs.seed;
            to_response(whole, image.decide_stage_mirror_topics(request, ids, seed, inputs.now))
        }
        Decidable::SwapMirrorTopics(request) => {
            to_response(whole, image.decide_swap_mirror_topics(request, inputs.now))
        }
        Decidable::BindMirrorSource(request) => {
            to_response(whole, image.decide_bind_mirror_source(request))
        }
        Decidable::FreezeMirrorTopics(request) => {
            to_response(whole, image.decide_freeze_mirror_topics(request))
        }
    })
}

/// How many topics a request of the standby may create.
pub(in crate::controller) fn new_topics(request: &Request) -> usize {
    let Request::StageMirrorTopics(request) = request else { return 0 };
    request.topics.len()
}
