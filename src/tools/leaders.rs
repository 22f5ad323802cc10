//! Gets an offset for each of some partitions from its leader. A partition that fails does not
//! fail the others.

use std::collections::BTreeMap;
use std::time::Instant;

use client::admin::topics::find;
use client::admin::{Admin, RETRY_PAUSE};
use client::{Error, Result, check_code};
use futures_util::future::{LocalBoxFuture, join_all};
use protocol::ids::TopicPartition;

/// A leader's response: an error code and an offset for each partition.
pub type LeaderResponse = BTreeMap<TopicPartition, (i16, i64)>;

/// Sends one request to a broker, for the partitions that it leads.
type Call<'a> =
    dyn Fn(i32, Vec<TopicPartition>) -> LocalBoxFuture<'a, Result<LeaderResponse>> + 'a;

/// The offset of each partition, or why there is none. Partitions without a leader or with a
/// retriable error are retried until the timeout.
pub async fn call_leaders(
    admin: &Admin,
    mut pending: Vec<TopicPartition>,
    call: &Call<'_>,
) -> Result<BTreeMap<TopicPartition, Result<i64, String>>> {
    let (started, mut notice) = (Instant::now(), admin.retry_notice());
    let mut results = BTreeMap::new();
    loop {
        let topics = admin.all_topics().await?;
        let mut retries = Vec::new();
        let mut failed = |partition: &TopicPartition, reason: String, is_retriable: bool| {
            if is_retriable {
                retries.push((partition.clone(), reason.clone()));
            }
            Err(reason)
        };
        let mut by_leader: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
        for partition in pending {
            let known = find(&topics, &partition.topic).map_or(&[][..], |it| &it.partitions);
            let found = known.iter().find(|it| it.index == partition.partition.0);
            let reason = match found.map(|it| it.leader) {
                Some(Some(leader)) => {
                    by_leader.entry(leader).or_default().push(partition);
                    continue;
                }
                Some(None) => "The partition has no leader.",
                None => "The partition does not exist, or you may not describe its topic.",
            };
            results.insert(partition.clone(), failed(&partition, reason.into(), found.is_some()));
        }
        let calls = by_leader.iter().map(|(leader, led)| call(*leader, led.clone()));
        for (led, response) in by_leader.values().zip(join_all(calls).await) {
            for partition in led {
                let result = match response.as_ref().map(|it| offset(it, partition)) {
                    Ok(Ok(offset)) => Ok(offset),
                    Ok(Err(error)) => failed(partition, error.to_string(), error.is_retriable()),
                    Err(error) => failed(partition, error.to_string(), error.is_retriable()),
                };
                results.insert(partition.clone(), result);
            }
        }
        let retry = retries.first().filter(|_| started.elapsed() < admin.timeout());
        let Some((partition, reason)) = retry else { return Ok(results) };
        notice.failed(&format!("{partition}: {reason}"));
        pending = retries.into_iter().map(|(partition, _)| partition).collect();
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

fn offset(response: &LeaderResponse, partition: &TopicPartition) -> Result<i64> {
    let missing = || Error::Malformed("The response has no result for the partition.".into());
    let (code, offset) = response.get(partition).ok_or_else(missing)?;
    check_code(*code, None).map(|()| *offset)
}
