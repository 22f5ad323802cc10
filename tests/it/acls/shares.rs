//! The cases for fetches of share groups, and for the state of share partitions.

use protocol::messages::*;
use raft::acl::Operation::*;
use raft::acl::ResourceType::*;

use super::cases::{Case, Inputs, case};
use super::{GROUP, build, each};

pub fn cases(of: &Inputs) -> Vec<Case> {
    let fetch = build(|request: &mut ShareFetchRequest| {
        (request.group_id, request.member_id) = (Some(GROUP.into()), Some("fetches".into()));
        each(&mut request.topics, &of.topics, |topic, (_, id)| {
            topic.topic_id = id.0;
            each(&mut topic.partitions, [9], |partition, missing| {
                partition.partition_index = missing
            });
        });
    });
    // Topics are checked only within a session, whose requests cannot be repeated.
    let acknowledge = build(|request: &mut ShareAcknowledgeRequest| {
        (request.group_id, request.member_id) = (Some(GROUP.into()), Some("acknowledges".into()));
    });
    macro_rules! state {
        ($request:ty) => {{
            let request = build(|request: &mut $request| {
                request.group_id = GROUP.into();
                each(&mut request.topics, &of.topics[..1], |topic, (_, id)| {
                    (topic.topic_id, topic.partitions) = (id.0, vec![Default::default()]);
                });
            });
            case(&[(Cluster, ClusterAction)], request)
        }};
    }
    vec![
        case(&[(Group, Read), (Topic, Read)], fetch),
        case(&[(Group, Read)], acknowledge),
        state!(InitializeShareGroupStateRequest),
        state!(ReadShareGroupStateRequest),
        state!(WriteShareGroupStateRequest),
        state!(DeleteShareGroupStateRequest),
        state!(ReadShareGroupStateSummaryRequest),
    ]
}
