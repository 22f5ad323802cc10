//! Turns a response into the one that Kafka sends with an error: the fields beside the code have
//! only their defaults.

use protocol::api::Response;
use protocol::error_code::ErrorCode;
use protocol::messages::fetch_response::PartitionData;
use protocol::messages::metadata_response::MetadataResponseTopic;
use protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;

/// Puts the error wherever the response has a result.
pub fn insert(response: &mut Response, error: ErrorCode) {
    let error_code = error.code();
    match response {
        Response::Metadata(body) => {
            for topic in &mut body.topics {
                let name = topic.name.take();
                *topic = MetadataResponseTopic { name, error_code, ..Default::default() };
            }
        }
        Response::Fetch(body) => {
            for data in body.responses.iter_mut().flat_map(|topic| &mut topic.partitions) {
                let partition_index = data.partition_index;
                *data = PartitionData { partition_index, error_code, ..Default::default() };
            }
        }
        Response::ListOffsets(body) => {
            for result in body.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
                (result.error_code, result.offset, result.leader_epoch) = (error_code, -1, -1);
            }
        }
        Response::OffsetForLeaderEpoch(body) => {
            for end in body.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
                (end.error_code, end.end_offset, end.leader_epoch) = (error_code, -1, -1);
            }
        }
        Response::DescribeConfigs(body) => {
            for result in &mut body.results {
                (result.error_code, result.configs) = (error_code, Vec::new());
            }
        }
        Response::OffsetFetch(body) => {
            body.groups.iter_mut().for_each(|group| insert_in_group(group, error));
        }
        Response::ListGroups(body) => (body.error_code, body.groups) = (error_code, Vec::new()),
        Response::ListMirrors(body) => (body.error_code, body.mirrors) = (error_code, Vec::new()),
        other => panic!("no error can be inserted into {:?}", other.api_key()),
    }
}

/// A coordinator that is loading fails the whole group. Other errors are those of its partitions.
fn insert_in_group(group: &mut OffsetFetchResponseGroup, error: ErrorCode) {
    if error == ErrorCode::CoordinatorLoadInProgress {
        (group.error_code, group.topics) = (error.code(), Vec::new());
    }
    for offset in group.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        (offset.error_code, offset.committed_offset) = (error.code(), -1);
    }
}
