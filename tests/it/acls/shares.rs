//! The cases for fetches of share groups, and for the state of share partitions.

use protocol::messages::*;
use raft::acl::Operation::*;
use raft::acl::ResourceType::*;

use super::cases::{Case, Inputs, case};
use super::{GROUP, build, each};

pub fn cases(of: &Inputs) -> Vec<Case> {
    let fetch = build(|it: &mut ShareFetchRequest| {
        (it.group_id, it.member_id) = (Some(GROUP.into()), Some("fetches".into()));
        each(&mut it.topics, &of.topics, |it, (_, id)| {
            it.topic_id = id.0;
            each(&mut it.partitions, [9], |it, missing| it.partition_index = missing);
        });
    });
    // Topics are checked only within a session, whose requests cannot be repeated.
    let acknowledge = build(|it: &mut ShareAcknowledgeRequest| {
        (it.group_id, it.member_id) = (Some(GROUP.into()), Some("acknowledges".into()));
    });
    macro_rules! state {
        ($request:ty) => {{
            let request = build(|it: &mut $request| {
                it.group_id = GROUP.into();
                each(&mut it.topics, &of.topics[..1], |it, (_, id)| {
                    (it.topic_id, it.partitions) = (id.0, vec![Default::default()]);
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
