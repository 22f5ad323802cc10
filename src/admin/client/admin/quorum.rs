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
