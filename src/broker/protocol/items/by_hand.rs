//! The refusals that marks cannot express. The generated code calls `refuse_<api>` for each
//! response whose table says `refusal by-hand`, and `merge_<api>` if its request is divisible.

use std::collections::{BTreeMap, BTreeSet};

use super::{ItemRefusal, each};
use crate::error_code::ErrorCode;
use crate::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AlterUserScramCredentialsRequest,
    AlterUserScramCredentialsResponse, DescribeLogDirsRequest, DescribeLogDirsResponse,
    MetadataRequest, MetadataResponse,
};

/// First version of AddPartitionsToTxn with an error code for the whole response.
const ADD_PARTITIONS_CODE_FROM: i16 = 4;

/// First version of DescribeLogDirs with an error code for the whole response.
const LOG_DIRS_CODE_FROM: i16 = 3;

/// The code at the top has one use: it sends clients back to their bootstrap servers.
pub(super) fn refuse_metadata(
    request: &MetadataRequest,
    refusal: ItemRefusal<'_>,
) -> MetadataResponse {
    let mut response = MetadataResponse::default();
    if refusal.code == ErrorCode::RebootstrapRequired.code() {
        response.error_code = refusal.code;
    }
    each(request.topics.iter().flatten(), &mut response.topics, |topic, result| {
        // Requests may omit the name two versions earlier than responses.
        result.name = Some(topic.name.clone().unwrap_or_default());
        result.topic_id = topic.topic_id;
        result.error_code = refusal.code;
    });
    response
}

pub(super) fn merge_metadata(response: &mut MetadataResponse, more: MetadataResponse) {
    if response.error_code == 0 {
        response.error_code = more.error_code;
    }
    // In version 0, a request that has no topic left gets all of them.
    let refused: BTreeSet<_> =
        more.topics.iter().map(|topic| (&topic.name, topic.topic_id)).collect();
    response.topics.retain(|topic| !refused.contains(&(&topic.name, topic.topic_id)));
    response.topics.extend(more.topics);
}

/// Early versions have codes only for directories, and clients take an empty list for a denial.
pub(super) fn refuse_describe_log_dirs(
    _: &DescribeLogDirsRequest,
    ItemRefusal { code, version, .. }: ItemRefusal<'_>,
) -> DescribeLogDirsResponse {
    let mut response = DescribeLogDirsResponse { error_code: code, ..Default::default() };
    if version < LOG_DIRS_CODE_FROM && code != ErrorCode::ClusterAuthorizationFailed.code() {
        each([code], &mut response.results, |code, result| result.error_code = code);
    }
    response
}

/// A client gets one result for each partition, however often it names one.
pub(super) fn refuse_add_partitions_to_txn(
    request: &AddPartitionsToTxnRequest,
    ItemRefusal { code, version, .. }: ItemRefusal<'_>,
) -> AddPartitionsToTxnResponse {
    let mut response = AddPartitionsToTxnResponse::default();
    if version >= ADD_PARTITIONS_CODE_FROM {
        response.error_code = code;
    }
    let mut topics: BTreeMap<&String, BTreeSet<i32>> = BTreeMap::new();
    for topic in request.v3_and_below_topics.iter().filter(|topic| !topic.partitions.is_empty()) {
        topics.entry(&topic.name).or_default().extend(&topic.partitions);
    }
    each(topics, &mut response.results_by_topic_v3_and_below, |(name, indexes), topic| {
        topic.name.clone_from(name);
        each(indexes, &mut topic.results_by_partition, |index, result| {
            result.partition_index = index;
            result.partition_error_code = code;
        });
    });
    response
}

/// Each user gets one result for all of their changes.
pub(super) fn refuse_alter_user_scram_credentials(
    request: &AlterUserScramCredentialsRequest,
    refusal: ItemRefusal<'_>,
) -> AlterUserScramCredentialsResponse {
    let mut users: BTreeSet<_> = request.deletions.iter().map(|deletion| &deletion.name).collect();
    users.extend(request.upsertions.iter().map(|upsertion| &upsertion.name));
    let mut response = AlterUserScramCredentialsResponse::default();
    each(users, &mut response.results, |user, result| {
        result.user.clone_from(user);
        result.error_code = refusal.code;
        result.error_message = Some(refusal.message.into());
    });
    response
}
