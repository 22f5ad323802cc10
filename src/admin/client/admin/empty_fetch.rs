//! Applies the rule of [`mirror::empty_fetch`] for one reader: queries the leader for the facts
//! that the rule needs, and keeps the time.

use std::ops::Range;
use std::time::Duration;

use mirror::empty_fetch::{
    Cause, EmptyFetch, EmptyFetchRule, LocalLog, LogFacts, ReaderStep, shows_compaction,
};
use protocol::api::ApiKey;
use protocol::batch::{self, BatchHeader};
use protocol::error_code::ErrorCode;
use protocol::ids::TopicPartition;
use protocol::messages::ListOffsetsRequest;
use protocol::messages::list_offsets_response::ListOffsetsPartitionResponse;
use protocol::queries::{EARLIEST, EARLIEST_LOCAL, EARLIEST_LOCAL_VERSION, MAX_TIMESTAMP};
use tokio::time::Instant;

use super::Admin;
use super::fetch::{self, FetchOptions, Isolation, ReadPosition};
use crate::{Error, Result, check, only};

const CLEANUP_POLICY: &str = "cleanup.policy";

/// The fetch that looks for gaps at the start of a log, where compaction has removed the most, and
/// for a record at its end.
const SAMPLE: FetchOptions = FetchOptions {
    isolation: Isolation::Uncommitted,
    wait: Duration::ZERO,
    bytes_max: 256 * 1024,
    partition_bytes_max: 256 * 1024,
};

/// The empty responses that one reader has had.
#[derive(Debug)]
pub struct EmptyFetches {
    rule: EmptyFetchRule,
    /// When the current offset had its first.
    since: Option<Instant>,
}

impl EmptyFetches {
    /// The reader fails once an offset has had only empty responses for `timeout`.
    pub fn new(timeout: Duration) -> EmptyFetches {
        EmptyFetches { rule: EmptyFetchRule::new(timeout), since: None }
    }

    /// The size of the next fetch.
    pub fn fetch_bytes(&self, wanted: i32) -> i32 {
        self.rule.fetch_bytes(wanted)
    }

    /// Takes a response with a batch.
    pub fn on_batch(&mut self) {
        self.rule.on_batch();
        self.since = None;
    }

    /// Takes an empty response of `leader`, and returns the offset to fetch next: a higher one if
    /// there are no records below it, or else the same one, after a pause.
    pub async fn on_empty(
        &mut self,
        admin: &Admin,
        leader: i32,
        position: &ReadPosition,
        empty: &EmptyFetch,
    ) -> Result<i64> {
        let since = *self.since.get_or_insert_with(Instant::now);
        let facts = match self.rule.in_question(empty) {
            Some(offsets) => Box::pin(log_facts(admin, leader, position, offsets)).await.map(Some),
            None => Ok(None),
        };

        let known = facts.as_ref().ok().copied().flatten();
        match self.rule.on_empty(empty, known, since.elapsed()) {
            ReaderStep::SkipTo(offset) => {
                self.since = None;
                Ok(offset)
            }
            ReaderStep::Retry(pause) => {
                tokio::time::sleep(pause).await;
                Ok(position.offset)
            }
            ReaderStep::Fail(cause) => Err(failure(position, cause, facts.err())),
        }
    }
}

fn failure(position: &ReadPosition, cause: Cause, query_error: Option<Error>) -> Error {
    let ReadPosition { partition, offset, .. } = position;
    let detail = query_error.map(|error| format!(" ({error})")).unwrap_or_default();
    Error::Failed(format!("{partition}: {}{detail}", cause.describe(*offset)))
}

async fn log_facts(
    admin: &Admin,
    leader: i32,
    position: &ReadPosition,
    offsets: Range<i64>,
) -> Result<LogFacts> {
    let partition = &position.partition;
    let local = refused_as_none(local_log(admin, leader, partition, &offsets).await)?.flatten();
    let Some(mut local) = local.filter(|local| local.start <= offsets.start && !local.has_record)
    else {
        return Ok(LogFacts { is_compacted: false, local });
    };

    let last = Box::pin(headers_at(admin, leader, position, offsets.end - 1)).await?;
    local.has_record = last
        .iter()
        .any(|batch| batch.base_offset.0 < offsets.end && batch.next_offset().0 > offsets.start);

    let has_policy = refused_as_none(has_compact_policy(admin, leader, partition).await)?;
    let is_compacted =
        has_policy == Some(true) || Box::pin(begins_with_gaps(admin, leader, position)).await?;
    Ok(LogFacts { is_compacted, local: Some(local) })
}

async fn has_compact_policy(
    admin: &Admin,
    leader: i32,
    partition: &TopicPartition,
) -> Result<bool> {
    let names = [partition.topic.to_string()];
    let topics = admin.topic_settings_at(Some(leader), &names, Some(&[CLEANUP_POLICY])).await?;

    let policy = topics.get(&names[0]).and_then(|settings| settings.get(CLEANUP_POLICY));
    let policy = policy.and_then(|setting| setting.value.as_deref()).unwrap_or_default();
    Ok(policy.split(',').any(|policy| policy.trim() == "compact"))
}

/// Returns `None` for a broker that is too old: it would mistake the queries for timestamps.
async fn local_log(
    admin: &Admin,
    leader: i32,
    partition: &TopicPartition,
    offsets: &Range<i64>,
) -> Result<Option<LocalLog>> {
    let link = admin.client.reconnecting(leader, 0);
    let connection = link.connection(admin.attempt_timeout()).await?;
    if connection.version(ApiKey::ListOffsets) < Some(EARLIEST_LOCAL_VERSION) {
        return Ok(None);
    }

    let newest = list_offset(admin, leader, partition, MAX_TIMESTAMP).await?;
    let start = list_offset(admin, leader, partition, EARLIEST_LOCAL).await?.offset;
    let has_record = newest.timestamp >= 0 && offsets.contains(&newest.offset);
    Ok((start >= 0).then_some(LocalLog { start, has_record }))
}

async fn begins_with_gaps(admin: &Admin, leader: i32, position: &ReadPosition) -> Result<bool> {
    let start = list_offset(admin, leader, &position.partition, EARLIEST).await?.offset;
    Ok(start >= 0 && shows_compaction(start, headers_at(admin, leader, position, start).await?))
}

/// The batches that one fetch returns for another offset of the partition.
async fn headers_at(
    admin: &Admin,
    leader: i32,
    position: &ReadPosition,
    offset: i64,
) -> Result<Vec<BatchHeader>> {
    let position = ReadPosition { offset, ..position.clone() };
    let response = admin.call(leader, fetch::request(&[position], SAMPLE)).await?;

    let partitions = response.responses.into_iter().flat_map(|topic| topic.partitions);
    let batches = partitions.filter_map(|data| data.records).flat_map(batch::split);
    Ok(batches.map_while(|batch| Some(batch.ok()?.header)).collect())
}

async fn list_offset(
    admin: &Admin,
    leader: i32,
    partition: &TopicPartition,
    timestamp: i64,
) -> Result<ListOffsetsPartitionResponse> {
    let topic = partition.topic.as_str();
    let request = ListOffsetsRequest {
        timeout_ms: 10_000,
        ..ListOffsetsRequest::for_partitions([(topic, partition.partition.0)], timestamp)
    };
    let response = admin.call(leader, request).await?;

    let result = only(topic, only(topic, response.topics)?.partitions)?;
    check(partition, result.error_code, None)?;
    Ok(result)
}

/// A question that the broker will never answer gives no evidence, but another one still may.
fn refused_as_none<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.is_unsupported() || error.code().is_some_and(is_refusal) => Ok(None),
        Err(error) => Err(error),
    }
}

fn is_refusal(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::TopicAuthorizationFailed
            | ErrorCode::ClusterAuthorizationFailed
            | ErrorCode::InvalidRequest
    )
}
