//! Describes the quorum of a cluster's controllers.

use protocol::messages::describe_quorum_response::{Node, PartitionData};
use protocol::messages::{DescribeQuorumRequest, describe_quorum_request};

use super::Admin;
use crate::{Result, check_code, only};

const METADATA_TOPIC: &str = "__cluster_metadata";

/// The state of the metadata log, and the addresses of its voters. Waits for a leader.
pub async fn describe(admin: &Admin) -> Result<(PartitionData, Vec<Node>)> {
    admin.retry(|| describe_once(admin)).await
}

/// The time on the active controller's clock, which reports itself as caught up just now. Returns
/// `None` if the cluster does not tell it, or not to this user.
pub async fn controller_time_ms(admin: &Admin) -> Option<i64> {
    let (log, _) = describe(admin).await.ok()?;
    let leader = log.current_voters.iter().find(|voter| voter.replica_id == log.leader_id)?;
    Some(leader.last_caught_up_timestamp).filter(|time_ms| *time_ms >= 0)
}

async fn describe_once(admin: &Admin) -> Result<(PartitionData, Vec<Node>)> {
    let topics = vec![describe_quorum_request::TopicData {
        topic_name: METADATA_TOPIC.to_owned(),
        partitions: vec![describe_quorum_request::PartitionData { partition_index: 0 }],
    }];
    let response = admin.send(DescribeQuorumRequest { topics }).await?;
    check_code(response.error_code, response.error_message.as_deref())?;
    let topic = only(METADATA_TOPIC, response.topics)?;
    let log = only(METADATA_TOPIC, topic.partitions)?;
    check_code(log.error_code, log.error_message.as_deref())?;
    Ok((log, response.nodes))
}
